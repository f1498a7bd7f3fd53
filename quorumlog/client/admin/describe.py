"""Descriptions of a cluster and its parts, as values."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from quorumlog.client.admin.topic_limits import Cleanup
from quorumlog.client.base.causes import cause_of
from quorumlog.client.producer.core import POLICY_NAMES
from quorumlog.proto import entry_pb2, service_pb2

SyncPolicy: TypeAlias = Literal["always", "interval", "os"]

_DAY_MS: Final = 86_400_000


@dataclass(frozen=True, slots=True)
class Partition:
    """One partition; offsets from `start_offset` up to, not including, `high_watermark` are readable."""

    partition: int
    start_offset: int
    high_watermark: int

    @property
    def records(self) -> int:
        """How many offsets are readable."""
        return self.high_watermark - self.start_offset


@dataclass(frozen=True, slots=True)
class Archived:
    """The older records of a topic that are kept apart from the log, as they were condensed last."""

    records: int  #: of a compacted topic
    bytes: int
    time_ms: int  #: when that was
    may_be_undone: bool  #: by `quorumlog cluster undo-clean`


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic as one node sees it. Limits are those of each partition; 0: none."""

    name: str
    topic_id: int
    created_ms: int
    partitions: tuple[Partition, ...]
    retention_ms: int = 0  #: since a record was appended
    retention_bytes: int = 0  #: of the newest records, as they are stored
    retention_records: int = 0  #: the newest ones
    cleanup: Cleanup = "delete"  #: "compact": of each key only the newest record stays
    min_compaction_lag_ms: int = 0  #: younger records all stay
    max_compaction_lag_ms: int = 0  #: older ones are compacted, however few they are; 0: no limit
    delete_retention_ms: int = 0  #: so long a deletion stays once it is all that is left of its key
    archived: Archived | None = None
    max_record_bytes: int = 0  #: of key, value and headers; 0: as much as the nodes take
    key_guards: bool = False  #: conditions on a key hold though other keys were written

    @property
    def created(self) -> dt.datetime:
        """When it was created, in UTC."""
        return dt.datetime.fromtimestamp(self.created_ms / 1000, dt.UTC)

    @property
    def records(self) -> int:
        """How many offsets are readable in all partitions."""
        return sum(partition.records for partition in self.partitions)


@dataclass(frozen=True, slots=True)
class PartitionMeasure:
    """A partition as one node stores it: its size, and the times of its first and last record."""

    partition: int
    bytes: int
    first_append_time_ms: int  # 0: there is nothing
    last_append_time_ms: int
    dead_bytes: int = 0  #: still on disk, but no longer readable; not part of `bytes`


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """What a node alone knows of itself."""

    log: tuple[str, ...]  #: the last lines of its log
    files: tuple[str, ...]  #: size in bytes, time of change in seconds since 1970, and name
    platform: str


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting of the cluster (`replicated`), or of one node's configuration.

    `source`: where the value comes from; empty: it is not set.
    """

    key: str
    value: str
    source: str
    help: str
    replicated: bool


@dataclass(frozen=True, slots=True)
class Quota:
    """What each of some clients may do; 0: no limit."""

    clients: str  #: a pattern for the names in their certificates, or for their addresses
    produce_bytes_per_s: int
    consume_bytes_per_s: int
    requests_per_s: int
    max_groups: int  #: consumer groups that it has made
    max_members: int  #: consumers that it has in groups


@dataclass(frozen=True, slots=True)
class NamedProducer:
    """The name of an outbox, and what the cluster keeps for it."""

    name: str
    mark: int  # of the last row; 0: none
    last_ms: int  # when its last transaction was applied; 0: there was none
    identity: str  # the client that may open it; empty: any
    producer_id: int
    epoch: int


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the cluster. A learner gets the log and does not count, until it has caught up."""

    node_id: str
    peer_address: str
    learner: bool
    directory_id: str  # of the data directory that may vote under this name; empty: none has yet
    number: int = 0  # from 1, never used again: for protocols that name nodes by numbers


@dataclass(frozen=True, slots=True)
class StopCheck:
    """May a node be stopped now? `reason` says why not, or what will happen."""

    node_id: str
    safe: bool
    reason: str


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """A node as another one sees it; `lag` in entries, known to the leader.

    `refused`: why it gets no connection, when it came last; empty: it was not refused.
    """

    node_id: str
    connected: bool
    state: str
    match_index: int
    lag: int
    refused: str


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """One node. If it is not reachable, `error` says why and the rest is empty."""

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
    members: tuple[Member, ...]  # as of its log
    not_voting: str  # why its votes do not count; empty: they do
    http_address: str = ""  # advertised; empty: nothing is served over HTTP
    clock_ms: int = 0  # its clock when it answered; 0: a node too old to report this and the next fields
    disk_free_bytes: int = 0  # on the log's disk
    disk_total_bytes: int = 0  # 0: not known
    fsync_count: int = 0  # since it started
    fsync_p50_us: int = 0  # the median
    fsync_p99_us: int = 0  # the 99th percentile
    open_files: int = 0  # descriptors of its process
    open_files_max: int = 0  # 0: no limit, or not known
    certificate_expires_ms: int = 0  # 0: plain text
    copies_unnoticed: str = ""  # why a copy of its data directory would not be noticed; empty: it would be
    feature_level_max: int = 0  # the highest that it knows
    key_ids: tuple[str, ...] = ()  # of the encryption keys that it has
    key_id: str = ""  # of the key for new records; empty: they are stored plain
    topics_to_rewrite: int = 0  # that may still have records under an older key


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The cluster as the asked node sees it; `leader_id` is empty if it knows none."""

    cluster: str
    leader_id: str
    term: int
    nodes: tuple[NodeStatus, ...]
    sync_policy: str
    feature_level: int = 0  # which features the log may have; 0: no command was applied yet

    def node(self, node_id: str) -> NodeStatus:
        """Return one node's status. Raises KeyError."""
        for node in self.nodes:
            if node.node_id == node_id:
                return node
        raise KeyError(node_id)

    @property
    def members(self) -> tuple[Member, ...]:
        """The members, as the leader has them, or else the most advanced node that answered."""
        answering = [node for node in self.nodes if node.reachable]
        if not answering:
            return ()
        return max(answering, key=lambda node: (node.node_id == self.leader_id, node.commit_index)).members

    def peer(self, node_id: str) -> PeerStatus | None:
        """Return how the leader sees another node; None if that is not known."""
        leader = next((node for node in self.nodes if node.node_id == self.leader_id), None)
        peers = leader.peers if leader is not None else ()
        return next((peer for peer in peers if peer.node_id == node_id), None)


def topic_description(message: service_pb2.TopicDescription) -> Topic:
    """Return the value for a message."""
    partitions = tuple(
        Partition(each.partition, each.start_offset, each.high_watermark) for each in message.partitions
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
        limits.key_guards,
    )


def _archived(message: service_pb2.Archived) -> Archived:
    return Archived(message.records, message.bytes, message.time_ms, message.may_be_undone)


def cluster_status(message: service_pb2.StatusResponse) -> ClusterStatus:
    """Return the value for a message."""
    return ClusterStatus(
        cluster=message.cluster,
        leader_id=message.leader_id,
        term=message.term,
        nodes=tuple(node_status(node) for node in message.nodes),
        sync_policy=POLICY_NAMES[message.sync_policy],
        feature_level=message.feature_level,
    )


def members_of(messages: Iterable[entry_pb2.Member]) -> tuple[Member, ...]:
    """Return the values for messages."""
    return tuple(
        Member(each.node_id, each.peer_address, each.learner, each.directory_id.hex(), each.number)
        for each in messages
    )


def node_status(message: service_pb2.NodeStatus) -> NodeStatus:
    """Return the value for a message."""
    peers = tuple(
        PeerStatus(each.node_id, each.connected, each.state, each.match_index, each.lag, each.refused)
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
        http_address=message.http_address,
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
    )
