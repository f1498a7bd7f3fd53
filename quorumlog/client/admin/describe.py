"""Immutable descriptions of a cluster, its nodes and its topics."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from quorumlog.client.admin.topic_limits import Cleanup
from quorumlog.client.base.causes import cause_of
from quorumlog.client.producer.core import POLICY_NAMES
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.kafka.stored_configs import has_endless_retention

_DAY_MS: Final = 86_400_000


@dataclass(frozen=True, slots=True)
class Partition:
    """A partition's readable offsets: from `start_offset` up to, but excluding, `high_watermark`."""

    partition: int
    start_offset: int
    high_watermark: int
    open_offset: int | None = None  #: Where readers wait for an open Kafka transaction, if there is one.

    @property
    def records(self) -> int:
        """The size of the readable offset range, including gaps left by compaction."""
        return self.high_watermark - self.start_offset


@dataclass(frozen=True, slots=True)
class Archived:
    """The size of a topic's archive files, which hold its older records, and when they were written."""

    records: int  #: The number of records, for a compacted topic.
    bytes: int
    time_ms: int  #: When the last rewrite happened.
    may_be_undone: bool  #: Whether `quorumlog cluster undo-clean` can undo it.


@dataclass(frozen=True, slots=True)
class Tiered:
    """Where a tiered topic's records are stored, as one node saw it within the last seconds."""

    local_bytes: int  #: On each node's disk.
    remote_bytes: int  #: In the object store.
    backlog_bytes: int  #: The part of `local_bytes` that is due for upload.


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic as one node sees it. Retention limits apply per partition, and 0 means no limit."""

    name: str
    topic_id: int
    created_ms: int
    partitions: tuple[Partition, ...]
    retention_ms: int = 0  #: How long a record is retained after it was appended.
    retention_bytes: int = 0  #: How many stored bytes of the newest records are retained.
    retention_records: int = 0  #: How many of the newest records are retained.
    cleanup: Cleanup = "delete"  #: "compact" retains only the newest record of each key.
    min_compaction_lag_ms: int = 0  #: Records younger than this are never compacted.
    max_compaction_lag_ms: int = 0  #: Records older than this are compacted, however few they are.
    delete_retention_ms: int = 0  #: How long a tombstone is retained once it is its key's only record.
    archived: Archived | None = None
    max_record_bytes: int = 0  #: The limit for key, value and headers together; 0 uses the nodes' limit.
    local_retention_ms: int = 0  #: Older records move to the object store.
    local_retention_bytes: int = 0  #: Records before this many bytes move to the object store.
    tiered: Tiered | None = None  #: None unless the topic is tiered, or still has remote records.
    endless_retention: bool = False  #: It has `retention.ms=-1`, which overrides `log.retention_age`.

    @property
    def created(self) -> dt.datetime:
        """The creation time, in UTC."""
        return dt.datetime.fromtimestamp(self.created_ms / 1000, dt.UTC)

    @property
    def records(self) -> int:
        """The sum of `records` over all partitions."""
        return sum(partition.records for partition in self.partitions)


@dataclass(frozen=True, slots=True)
class PartitionMeasure:
    """A partition as one node stores it: its size, and the times of its first and last record."""

    partition: int
    bytes: int
    first_append_time_ms: int  # 0 if the partition is empty
    last_append_time_ms: int
    dead_bytes: int = 0  #: still on disk, but no longer readable; not part of `bytes`


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """Diagnostic information from one node: its recent log lines, its files and its platform."""

    log: tuple[str, ...]  #: The last lines of the node's log output.
    files: tuple[str, ...]  #: Each file's size in bytes, modification time in Unix seconds, and name.
    platform: str


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting of the cluster (`replicated`), or of one node's configuration.

    `source` says where the value comes from, and is empty if the setting is not set.
    """

    key: str
    value: str
    source: str
    help: str
    replicated: bool


@dataclass(frozen=True, slots=True)
class Quota:
    """The limits for each client that matches `clients`. 0 means no limit."""

    clients: str  #: A pattern for certificate names or client addresses.
    produce_bytes_per_s: int
    consume_bytes_per_s: int
    requests_per_s: int
    max_groups: int  #: How many consumer groups a client may create.
    max_members: int  #: How many group members a client may run.


@dataclass(frozen=True, slots=True)
class NamedProducer:
    """A named producer's id and epoch, and how far it has committed the rows of its external data source."""

    name: str
    mark: int  #: The mark of the last row; 0 if there is none.
    last_ms: int  #: When its last transaction was committed; 0 if there was none.
    identity: str  #: The client that may open the name; empty allows any client.
    producer_id: int
    epoch: int
    is_kafka: bool = False  #: The name is a transactional id, and `last_ms` is the time of its last request.
    open_since_ms: int = 0  #: When its open Kafka transaction began; 0 if none is open.


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster. A learner replicates the log, but does not vote until it has caught up."""

    node_id: str
    peer_address: str
    learner: bool
    directory_id: str  #: The data directory that may vote under this node id; empty if none is bound yet.
    number: int = 0  #: A number from 1 that is never reused, for protocols with numeric node ids.


@dataclass(frozen=True, slots=True)
class StopCheck:
    """Whether the cluster would stay available if this node stopped now, with an explanation."""

    node_id: str
    safe: bool
    reason: str


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """A node as another node sees it. Only the leader knows `lag`, which is counted in log entries.

    `refused` is the reason why the peer's last connection was refused, or empty if it was accepted.
    """

    node_id: str
    connected: bool
    state: str
    match_index: int
    lag: int
    refused: str
    has_lag: bool = True  #: False if `lag` is unknown: it is then an upper bound on the leader, else 0.


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """The status of one node. If it is unreachable, `error` says why and its state fields are empty."""

    node_id: str
    client_address: str
    peer_address: str
    reachable: bool
    error: str
    role: str
    term: int
    leader_id: str
    commit_index: int
    applied_index: int
    log_start: int
    log_end: int
    durable_index: int
    peers: tuple[PeerStatus, ...]
    log_bytes: int
    segments: int
    version: str
    uptime_ms: int
    alarms: tuple[str, ...]
    members: tuple[Member, ...]  #: The membership according to this node's log.
    not_voting: str  #: Why the node does not vote; empty if it does.
    http_address: str = ""  #: The advertised HTTP address; empty if HTTP is disabled.
    clock_ms: int = 0  #: The node's wall clock.
    disk_free_bytes: int = 0  #: The free space on the log's disk.
    disk_total_bytes: int = 0  #: The size of that disk; 0 if unknown.
    fsync_count: int = 0  #: The number of fsyncs since the node started.
    fsync_p50_us: int = 0  #: The median fsync latency, in microseconds.
    fsync_p99_us: int = 0  #: The 99th percentile of the fsync latency.
    open_files: int = 0  #: The number of open file descriptors.
    open_files_max: int = 0  #: The limit on file descriptors; 0 if unlimited or unknown.
    certificate_expires_ms: int = 0  #: When the node's certificate expires; 0 without TLS.
    copies_unnoticed: str = ""  #: Why a copy of the data directory would go undetected; else empty.
    feature_level_max: int = 0  #: The highest feature level that the node supports.
    key_ids: tuple[str, ...] = ()  #: The encryption keys that the node has.
    key_id: str = ""  #: The key for new records; empty if they are not encrypted.
    topics_to_rewrite: int = 0  #: How many topics may still have records under an older key.
    kafka_addresses: tuple[str, ...] = ()  #: The advertised addresses for Kafka clients, if it serves them.
    stale: str = ""  #: Why the node is not fit to serve reads; empty if it is.
    external_address: str = ""  #: The address for clients outside the cluster's network, if it has one.
    request_budget_bytes: int = 0  #: The memory for requests.
    request_bytes: int = 0  #: How much of that memory is in use.
    requests_waiting: int = 0  #: How many connections and gRPC calls wait for that memory.
    queue_delay_us: int = 0  #: How long the oldest queued request has waited, in microseconds.
    shed_count: int = 0  #: How many requests the node has refused because of overload since it started.
    shortages: tuple[str, ...] = ()  #: Describes the memory or CPU limit, if it is below the minimum.
    disk_free_inodes: int = 0  #: The free inodes on the log's disk.
    disk_total_inodes: int = 0  #: All inodes of that disk; 0 if unknown, or if it has no fixed number.


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The cluster as the responding node sees it. `leader_id` is empty if that node knows no leader."""

    cluster: str
    leader_id: str
    term: int
    nodes: tuple[NodeStatus, ...]
    sync_policy: str
    feature_level: int = 0  #: Determines which features the log may use; 0 before the first command.

    def node(self, node_id: str) -> NodeStatus:
        """Return one node's status. Raises KeyError for an unknown id."""
        for node in self.nodes:
            if node.node_id == node_id:
                return node
        raise KeyError(node_id)

    @property
    def members(self) -> tuple[Member, ...]:
        """The members according to the leader, or else to the most up-to-date node that responded."""
        answering = [node for node in self.nodes if node.reachable]
        if not answering:
            return ()
        return max(answering, key=lambda node: (node.node_id == self.leader_id, node.commit_index)).members

    def peer(self, node_id: str) -> PeerStatus | None:
        """Return the leader's view of another node, or None if it is unknown."""
        leader = next((node for node in self.nodes if node.node_id == self.leader_id), None)
        peers = leader.peers if leader is not None else ()
        return next((peer for peer in peers if peer.node_id == node_id), None)


def topic_description(message: service_pb2.TopicDescription) -> Topic:
    """Convert a protobuf message to a Topic."""
    partitions = tuple(
        Partition(
            each.partition,
            each.start_offset,
            each.high_watermark,
            each.open_offset if each.HasField("open_offset") else None,
        )
        for each in message.partitions
    )
    limits = message.settings
    return Topic(
        message.name,
        message.topic_id,
        message.created_ms,
        partitions,
        limits.retention_ms,
        limits.retention_bytes,
        limits.retention_records,
        "compact" if limits.cleanup == entry_pb2.CLEANUP_COMPACT else "delete",
        limits.min_compaction_lag_ms,
        limits.max_compaction_lag_ms if limits.HasField("max_compaction_lag_ms") else 7 * _DAY_MS,
        limits.delete_retention_ms if limits.HasField("delete_retention_ms") else _DAY_MS,
        _archived(message.archived) if message.HasField("archived") else None,
        limits.max_record_bytes,
        limits.local_retention_ms,
        limits.local_retention_bytes,
        _tiered(message.tiered) if message.HasField("tiered") else None,
        not limits.retention_ms and has_endless_retention(limits.kafka_configs),
    )


def _tiered(message: service_pb2.TieredBytes) -> Tiered:
    return Tiered(message.local_bytes, message.remote_bytes, message.backlog_bytes)


def _archived(message: service_pb2.Archived) -> Archived:
    return Archived(message.records, message.bytes, message.time_ms, message.may_be_undone)


def cluster_status(message: service_pb2.StatusResponse) -> ClusterStatus:
    """Convert a protobuf message to a ClusterStatus."""
    return ClusterStatus(
        cluster=message.cluster,
        leader_id=message.leader_id,
        term=message.term,
        nodes=tuple(node_status(node) for node in message.nodes),
        sync_policy=POLICY_NAMES[message.sync_policy],
        feature_level=message.feature_level,
    )


def members_of(messages: Iterable[entry_pb2.Member]) -> tuple[Member, ...]:
    """Convert protobuf messages to Members."""
    return tuple(
        Member(each.node_id, each.peer_address, each.learner, each.directory_id.hex(), each.number)
        for each in messages
    )


def node_status(message: service_pb2.NodeStatus) -> NodeStatus:
    """Convert a protobuf message to a NodeStatus."""
    peers = tuple(
        PeerStatus(
            each.node_id,
            each.connected,
            each.state,
            each.match_index,
            each.lag,
            each.refused,
            not each.lag_unknown,
        )
        for each in message.peers
    )
    return NodeStatus(
        node_id=message.node_id,
        client_address=message.client_address,
        peer_address=message.peer_address,
        reachable=message.reachable,
        error=cause_of(message.error),
        role=message.role,
        term=message.term,
        leader_id=message.leader_id,
        commit_index=message.commit_index,
        applied_index=message.applied_index,
        log_start=message.log_start,
        log_end=message.log_end,
        durable_index=message.durable_index,
        peers=peers,
        log_bytes=message.log_bytes,
        segments=message.segments,
        version=message.version,
        uptime_ms=message.uptime_ms,
        alarms=tuple(message.alarms),
        members=members_of(message.members),
        not_voting=message.not_voting,
        stale=message.stale,
        external_address=message.external_address,
        http_address=message.http_address,
        kafka_addresses=tuple(message.kafka_addresses),
        clock_ms=message.clock_ms,
        disk_free_bytes=message.disk_free_bytes,
        disk_total_bytes=message.disk_total_bytes,
        fsync_count=message.fsync_count,
        fsync_p50_us=message.fsync_p50_us,
        fsync_p99_us=message.fsync_p99_us,
        open_files=message.open_files,
        open_files_max=message.open_files_max,
        certificate_expires_ms=message.certificate_expires_ms,
        copies_unnoticed=message.copies_unnoticed,
        feature_level_max=message.feature_level_max,
        key_ids=tuple(message.key_ids),
        key_id=message.key_id,
        topics_to_rewrite=message.topics_to_rewrite,
        request_budget_bytes=message.request_budget_bytes,
        request_bytes=message.request_bytes,
        requests_waiting=message.requests_waiting,
        queue_delay_us=message.queue_delay_us,
        shed_count=message.shed_count,
        shortages=tuple(message.shortages),
        disk_free_inodes=message.disk_free_inodes,
        disk_total_inodes=message.disk_total_inodes,
    )
