"""Builds a node's request handlers, and runs the leader's background tasks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from quorumlog.node.cleaner.cleaner import Cleaner
from quorumlog.node.config.node_config import Config
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.access import AccessService
from quorumlog.node.service.appending.produce import ProduceService
from quorumlog.node.service.appending.produce_stream import ProduceStreams
from quorumlog.node.service.appending.producers import ProducerService
from quorumlog.node.service.appending.transact import TransactService
from quorumlog.node.service.call import Handler, WriteRouter, handlers_of
from quorumlog.node.service.capacity_monitor import CapacityMonitor
from quorumlog.node.service.clock_monitor import ClockMonitor
from quorumlog.node.service.cluster import ClusterService, FigureService, StatusSource
from quorumlog.node.service.duties import LeaderTasks
from quorumlog.node.service.fetch import FetchService
from quorumlog.node.service.group.classic.manager import ClassicManager
from quorumlog.node.service.group.manager import GroupManager
from quorumlog.node.service.group.queue.inspection import QueueInspection
from quorumlog.node.service.group.queue.lanes import DelayService
from quorumlog.node.service.group.service import GroupService
from quorumlog.node.service.group.session import GroupStreams
from quorumlog.node.service.keys import KeyService
from quorumlog.node.service.per_node import DiagnosisService, SegmentChecksums, SnapshotExport
from quorumlog.node.service.runner import CallRunner
from quorumlog.node.service.settings import QuotaService, SettingsService
from quorumlog.node.service.throttle import Throttle
from quorumlog.node.service.topics import TopicService
from quorumlog.node.service.upgrade import UpgradeService
from quorumlog.proto.methods import Method


class Services:
    """The services of one node. Listeners reach their handlers through `runner`."""

    def __init__(
        self,
        config: Config,
        raft_group: RaftGroup,
        router: WriteRouter,
        statuses: StatusSource,
        probe_address: Callable[[str, float], Awaitable[str]] | None = None,
        to_member: Callable[[Method, Handler], Handler] | None = None,
    ) -> None:
        """For `probe_address` see ClusterService; for `to_member` see MemberRelay.routed."""
        self.throttle = throttle = Throttle(raft_group.machine)
        self.produce = ProduceService(raft_group, router, config.limits, throttle)
        self.group_manager = group_manager = GroupManager(raft_group)
        self.queues = QueueInspection(raft_group, group_manager.queues, router)
        self.produce_streams = ProduceStreams(raft_group, self.produce, router)
        self.fetch = FetchService(raft_group, throttle)
        self.topics = TopicService(raft_group, router, is_auditing=config.audit_topic_bytes is not None)
        self.groups = GroupService(raft_group, router)
        self.group_streams = GroupStreams(raft_group, group_manager, router)
        keys = KeyService(raft_group, router, statuses)
        self.cleaner = Cleaner(raft_group, config.log)
        self.classic = ClassicManager(raft_group)
        self._capacity = CapacityMonitor(raft_group)
        self.leader_tasks = LeaderTasks(
            raft_group.consensus, group_manager, keys, self.cleaner, ClockMonitor(raft_group), self.classic
        )
        handlers = handlers_of(
            *(self.produce, self.produce_streams, self.fetch, self.topics, keys),
            *(self.groups, self.group_streams, self.queues),
            ProducerService(raft_group, router),
            TransactService(raft_group, router, config.limits, throttle),
            ClusterService(
                raft_group, router, statuses, FigureService(raft_group, self.queues), config, probe_address
            ),
            SegmentChecksums(raft_group),
            SnapshotExport(raft_group),
            UpgradeService(raft_group, router, statuses),
            DelayService(raft_group, router),
            DiagnosisService(config.data),
            AccessService(raft_group, router),
            SettingsService(raft_group, router, config),
            QuotaService(raft_group, router),
        )
        assert handlers.keys() == set(Method), f"no handler for {set(Method) - handlers.keys()}"
        if to_member is not None:
            handlers |= {each: to_member(each, handlers[each]) for each in Method if each.is_per_node}
        self.runner = CallRunner(raft_group, config.cluster, handlers, throttle)

    def stop(self) -> None:
        """Refuse new calls, and end waits and streams. Requests that were read still get responses."""
        self.runner.is_open = False
        self.fetch.stop()
        self.produce_streams.stop()
        self.group_streams.stop()
        self._capacity.stop()
        self.leader_tasks.stop()
