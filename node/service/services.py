"""Services: the requests that a node answers, and the gate that every call passes first.

A front asks `gate.admit()`, makes a Call, and looks the method up by its full name.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

from quorumlog.node.cleaner.cleaner import Cleaner
from quorumlog.node.config.node_config import Config
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal, shutting_down
from quorumlog.node.service.appending.produce import ProduceService
from quorumlog.node.service.appending.produce_stream import ProduceStreams
from quorumlog.node.service.appending.producers import ProducerService
from quorumlog.node.service.appending.transact import TransactService
from quorumlog.node.service.call import BidirectionalMethod, ServerStreamMethod, UnaryMethod
from quorumlog.node.service.clock_watch import ClockWatch
from quorumlog.node.service.cluster import ClusterService, StatusSource
from quorumlog.node.service.diagnosis import DiagnosisService
from quorumlog.node.service.fetch import FetchService
from quorumlog.node.service.figures import FigureService
from quorumlog.node.service.group.keeper import GroupKeeper
from quorumlog.node.service.group.service import GroupService
from quorumlog.node.service.group.streams import GroupStreams
from quorumlog.node.service.queue.delay_service import DelayService
from quorumlog.node.service.queue.inspection import QueueInspection
from quorumlog.node.service.segment_checksums import SegmentChecksums
from quorumlog.node.service.settings.access import AccessService
from quorumlog.node.service.settings.keys import KeyService
from quorumlog.node.service.settings.quotas import QuotaService
from quorumlog.node.service.settings.settings import SettingsService
from quorumlog.node.service.state_export import StateExport
from quorumlog.node.service.throttle import Throttle
from quorumlog.node.service.topics import TopicService
from quorumlog.node.service.upgrade import UpgradeService
from quorumlog.node.service.write import WriteRouter
from quorumlog.proto.reason import Reason


class CallGate:
    """Open until the node stops, for callers that mean this cluster."""

    def __init__(self, raft_group: RaftGroup, cluster: str) -> None:
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._cluster = cluster
        self._is_open = True

    def close(self) -> None:
        """Refuse all further calls."""
        self._is_open = False

    def admit(self, cluster: str | bytes | None = None, cluster_id: str | bytes | None = None) -> None:
        """Raise Refusal (SHUTTING_DOWN, WRONG_CLUSTER) if the call may not pass.

        `cluster`, `cluster_id`: the name and birth id that the caller expects; None: any.
        """
        if not self._is_open:
            raise shutting_down()
        if cluster not in (None, self._cluster):
            problem = f"cluster: expected {cluster!r}, this is {self._cluster!r}"
            raise Refusal(Reason.WRONG_CLUSTER, problem, cluster=self._cluster)
        if cluster_id is not None and self._machine.birth_id not in (b"", cluster_id):
            problem = f"this is another cluster, {self._cluster!r}, than the one that the client has reached"
            raise Refusal(Reason.WRONG_CLUSTER, problem, cluster=self._cluster)

    def leader(self) -> tuple[str, str] | None:
        """Return id and client address of the leader, if this node knows them: callers go there next."""
        consensus = self._consensus
        address = consensus.leader_client_address
        return (consensus.leader_id or "", address) if address is not None else None


class MemberRouter(Protocol):
    """Finds the member that a request names. See node/peers/member_relay.py."""

    def unary(self, path: str, here: UnaryMethod) -> UnaryMethod:
        """Return a method that forwards the requests for other members, and gives the rest to `here`."""

    def stream(self, path: str, here: ServerStreamMethod) -> ServerStreamMethod:
        """The same for a method with a stream of responses."""


@dataclass(frozen=True, slots=True)
class Services:
    """See the module."""

    gate: CallGate
    produce: ProduceService
    producers: ProducerService
    produce_streams: ProduceStreams
    transact: TransactService
    fetch: FetchService
    topics: TopicService
    cluster: ClusterService
    checksums: SegmentChecksums
    state: StateExport
    upgrade: UpgradeService
    groups: GroupService
    group_streams: GroupStreams
    queues: QueueInspection
    delays: DelayService
    diagnosis: DiagnosisService
    access: AccessService
    settings: SettingsService
    quotas: QuotaService
    keys: KeyService
    throttle: Throttle
    cleaner: Cleaner
    clock_watch: ClockWatch
    members: MemberRouter | None

    @property
    def unary(self) -> Mapping[str, UnaryMethod]:
        """The methods with one request and one response."""
        limited = self.throttle.limited
        limited_ones = {path: limited(method) for path, method in self._of_clients.items()}
        methods = {**limited_ones, **self._of_operators}
        return {
            path: self.members.unary(path, each) if self.members else each for path, each in methods.items()
        }

    @property
    def _of_clients(self) -> Mapping[str, UnaryMethod]:
        return {
            "/quorumlog.v1.Log/Produce": self.produce.produce,
            "/quorumlog.v1.Log/Transact": self.transact.transact,
            "/quorumlog.v1.Log/OpenProducer": self.producers.open,
            "/quorumlog.v1.Log/Fetch": self.fetch.fetch,
            "/quorumlog.v1.Log/ListOffsets": self.fetch.list_offsets,
            "/quorumlog.v1.Topics/CreateTopic": self.topics.create,
            "/quorumlog.v1.Topics/ConfigureTopic": self.topics.configure,
            "/quorumlog.v1.Topics/AddPartitions": self.topics.add_partitions,
            "/quorumlog.v1.Topics/TrimTopic": self.topics.trim,
            "/quorumlog.v1.Topics/Redact": self.topics.redact,
            "/quorumlog.v1.Topics/DeleteTopic": self.topics.delete,
            "/quorumlog.v1.Topics/DescribeTopic": self.topics.describe,
            "/quorumlog.v1.Topics/ListTopics": self.topics.list,
            "/quorumlog.v1.Topics/MeasureTopic": self.topics.measure,
            "/quorumlog.v1.Groups/CommitOffsets": self.groups.commit,
            "/quorumlog.v1.Groups/SeekGroup": self.groups.seek,
            "/quorumlog.v1.Groups/ConfigureGroup": self.groups.configure,
            "/quorumlog.v1.Groups/DeleteGroup": self.groups.delete,
            "/quorumlog.v1.Groups/DescribeGroup": self.groups.describe,
            "/quorumlog.v1.Groups/InspectQueue": self.queues.inspect,
            "/quorumlog.v1.Groups/OpenDelays": self.delays.open,
            "/quorumlog.v1.Groups/ListGroups": self.groups.list,
        }

    @property
    def _of_operators(self) -> Mapping[str, UnaryMethod]:
        return {
            "/quorumlog.v1.Cluster/Status": self.cluster.status,
            "/quorumlog.v1.Cluster/Diagnose": self.diagnosis.describe,
            "/quorumlog.v1.Cluster/ChangeAccess": self.access.change,
            "/quorumlog.v1.Cluster/DescribeAccess": self.access.describe,
            "/quorumlog.v1.Cluster/CheckAccess": self.access.check,
            "/quorumlog.v1.Cluster/SetSetting": self.settings.set,
            "/quorumlog.v1.Cluster/SetSyncPolicy": self.settings.set_sync_policy,
            "/quorumlog.v1.Cluster/SetQuota": self.quotas.set,
            "/quorumlog.v1.Cluster/ListQuotas": self.quotas.list,
            "/quorumlog.v1.Cluster/DescribeSettings": self.settings.describe,
            "/quorumlog.v1.Cluster/AddMember": self.cluster.add_member,
            "/quorumlog.v1.Cluster/SetMemberAddress": self.cluster.set_member_address,
            "/quorumlog.v1.Cluster/RemoveMember": self.cluster.remove_member,
            "/quorumlog.v1.Cluster/TransferLeadership": self.cluster.transfer_leadership,
            "/quorumlog.v1.Cluster/CheckStop": self.cluster.check_stop,
            "/quorumlog.v1.Cluster/UseKey": self.keys.use,
            "/quorumlog.v1.Cluster/Upgrade": self.upgrade.upgrade,
            "/quorumlog.v1.Cluster/ListProducers": self.producers.list,
            "/quorumlog.v1.Cluster/ForgetProducer": self.producers.forget,
        }

    @property
    def server_stream(self) -> Mapping[str, ServerStreamMethod]:
        """The methods with one request and a stream of responses."""
        methods: dict[str, ServerStreamMethod] = {
            "/quorumlog.v1.Log/Consume": self.fetch.consume,
            "/quorumlog.v1.Cluster/SumSegments": self.checksums.sum_segments,
            "/quorumlog.v1.Cluster/ReadState": self.state.read,
        }
        return {
            path: self.members.stream(path, each) if self.members else each for path, each in methods.items()
        }

    @property
    def bidirectional(self) -> Mapping[str, BidirectionalMethod]:
        """The methods with a stream each way."""
        return {
            "/quorumlog.v1.Log/ProduceStream": self.produce_streams.run,
            "/quorumlog.v1.Groups/Join": self.group_streams.run,
        }

    def stop(self) -> None:
        """End the waits and streams. Each caller gets the responses to the requests read."""
        self.gate.close()
        self.fetch.stop()
        self.produce_streams.stop()
        self.group_streams.stop()
        self.keys.stop()
        self.cleaner.stop()
        self.clock_watch.stop()


def services_of(
    config: Config,
    raft_group: RaftGroup,
    router: WriteRouter,
    statuses: StatusSource,
    look_for: Callable[[str, float], Awaitable[str]] | None = None,
    members: MemberRouter | None = None,
) -> Services:
    """Return the services of one node. `look_for`: see ClusterService."""
    throttle = Throttle(raft_group.machine)
    produce = ProduceService(raft_group, router, config.limits, throttle)
    keeper = GroupKeeper(raft_group)
    queues = QueueInspection(raft_group, keeper.queues, router)
    return Services(
        gate=CallGate(raft_group, config.cluster),
        produce=produce,
        producers=ProducerService(raft_group, router, config.limits.produce_timeout_s),
        produce_streams=ProduceStreams(raft_group, produce, router),
        transact=TransactService(raft_group, router, config.limits, throttle),
        fetch=FetchService(raft_group, throttle),
        topics=TopicService(
            raft_group,
            router,
            config.limits.produce_timeout_s,
            is_auditing=config.audit_topic_bytes is not None,
        ),
        cluster=ClusterService(
            raft_group, router, statuses, FigureService(raft_group, queues), config, look_for
        ),
        checksums=SegmentChecksums(raft_group),
        state=StateExport(raft_group),
        upgrade=UpgradeService(raft_group, router, config.limits.produce_timeout_s),
        groups=GroupService(raft_group, router, config.limits.produce_timeout_s),
        group_streams=GroupStreams(raft_group, keeper, router),
        queues=queues,
        delays=DelayService(raft_group, router, config.limits.produce_timeout_s),
        diagnosis=DiagnosisService(config.data),
        access=AccessService(raft_group, router, config.limits.produce_timeout_s),
        settings=SettingsService(raft_group, router, config),
        quotas=QuotaService(raft_group, router, config.limits.produce_timeout_s),
        keys=KeyService(raft_group, router, statuses, config.limits.produce_timeout_s),
        throttle=throttle,
        cleaner=Cleaner(raft_group, config.log),
        clock_watch=ClockWatch(raft_group),
        members=members,
    )
