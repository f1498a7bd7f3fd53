"""The group coordinator for Kafka consumers: runs rebalances on the leader, and replicates their results."""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Final

from quorumlog.node.base.leadership import not_leader
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.memberships import MAX_ALL_JOINS, MAX_MEMBERS
from quorumlog.node.machine.result import table_full
from quorumlog.node.machine.topics import Topics
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.group.classic.rebalance import GroupError, Rebalancer, State
from quorumlog.node.service.group.classic.subscriptions import CONSUMER, assigned_partitions
from quorumlog.node.service.group.coordinator import LeaseClock
from quorumlog.proto import entry_pb2
from quorumlog.proto.protocol import MIB
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.errors import OutcomeUnknown, RaftError
from quorumlog.raft.base.supervisor import Kept

logger = logging.getLogger("quorumlog.node.service.group.classic.keeper")  # stable in log output

GROUP_BYTES_MAX: Final = 4 * MIB  # metadata and assignments per group, because a generation is one entry
_TICK_S: Final = 0.05
_RETRY_S: Final = 0.5


class ClassicManager:
    """Coordinates groups of Kafka consumers. It runs even without a Kafka listener, to expire members."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._clock: LeaseClock | None = None  # while this node coordinates
        self._rebalancers: dict[str, Rebalancer] = {}  # by group name; idle ones are dropped
        self._writers: dict[str, Kept] = {}
        self._usage: dict[str, tuple[int, int]] = {}  # members and bytes of each, as of its last change
        self._checked: dict[str, object] = {}  # each one's state at the last check for replaced topics
        self._awake = Signal()

    @property
    def is_ready(self) -> bool:
        """Whether this node is the leader and is ready to coordinate groups of Kafka consumers."""
        return self._clock is not None

    def now_s(self) -> float:
        """Return the time on the clock for session and rebalance timeouts. Raises NotLeader."""
        if self._clock is None:
            raise not_leader(self._raft_group.consensus)
        return self._clock()

    def rebalancer(self, name: str) -> Rebalancer:
        """Return a Kafka group's rebalance state. Call `changed` after modifying it. Raises NotLeader."""
        now_s, found = self.now_s(), self._rebalancers.get(name)
        if found is not None:
            self._tick(name, found, now_s)  # no request sees a session that has expired
            self._evict_readers_of_replaced_topics(name, found)
            return found
        group = self._machine.groups.named(name)
        return Rebalancer() if group is None else Rebalancer.of(group, now_s)

    def is_rebalancing(self, name: str) -> bool:
        """Return True if this node coordinates the group and a rebalance is in progress."""
        found = self._rebalancers.get(name)
        return found is not None and found.state in (State.PREPARING, State.COMPLETING)

    def check_capacity(self, name: str, members: int, size: int) -> None:
        """Raise GroupError unless a group may grow by this many members and bytes."""
        all_members, all_bytes = map(sum, zip((members, size), *self._usage.values(), strict=True))
        own_bytes = self._usage.get(name, (0, 0))[1] + size
        for table, used, limit, what in (
            ("group_members", all_members, MAX_MEMBERS, "members in all groups"),
            ("subscription_bytes", all_bytes, MAX_ALL_JOINS, "bytes of subscriptions in all groups"),
            ("subscription_bytes", own_bytes, GROUP_BYTES_MAX, "bytes of subscriptions in one group"),
        ):
            if used > limit:
                self.report_full(name, table, f"the limit of {limit} {what} is reached")
                raise GroupError("group_max_size_reached")

    def report_full(self, name: str, table: str, problem: str) -> None:
        """Log which limit made a group request fail, because Kafka's error code cannot say that."""
        self._machine.on_table_full(table_full(table, f"group {name}: {problem}"))

    def members_of(self, identity: str) -> int:
        """Return how many members a client has in all groups, those that are still joining included."""
        groups = [group for group in self._machine.groups.active() if not group.is_classic]
        names = [member.identity for group in groups for member in group.members.values()]
        names += [member.identity for each in self._rebalancers.values() for member in each.members.values()]
        return names.count(identity)

    def changed(self, name: str, rebalancer: Rebalancer) -> None:
        """Store a Kafka group's modified rebalance state, and start replicating it."""
        self._rebalancers[name] = rebalancer
        self._usage[name] = len(rebalancer.members), sum(each.size for each in rebalancer.members.values())
        if name not in self._writers:
            write = partial(self._write, name, rebalancer)
            self._writers[name] = self._raft_group.consensus.supervisor.keep(
                NodeDuty.KAFKA_GROUP_WRITER, write
            )
        self._awake.fire()

    async def replicated(self, name: str) -> None:
        """Wait until a group's changes are replicated. Raises NotLeader, GroupError."""
        if (writer := self._writers.get(name)) is not None:
            task = writer.task
            _, pending = await asyncio.wait([task], timeout=PROPOSAL_S)
            if pending or task.cancelled() or task.exception():
                raise GroupError("coordinator_not_available")

    async def lead(self) -> None:
        clock = self._clock = LeaseClock(asyncio.get_running_loop().time)
        for group in self._machine.groups.active():
            if group.is_classic and group.members:
                self.changed(group.name, Rebalancer.of(group, clock()))
        while True:
            if self._rebalancers:
                await asyncio.sleep(_TICK_S)
            else:
                await self._awake.wait(self._awake.count)
            now_s = clock()
            for name, rebalancer in [each for each in self._rebalancers.items() if each[1].next_s <= now_s]:
                self._tick(name, rebalancer, now_s)

    def _tick(self, name: str, rebalancer: Rebalancer, now_s: float) -> None:
        if rebalancer.next_s <= now_s:
            before = len(rebalancer.members)
            rebalancer.tick(now_s)
            if len(rebalancer.members) < before or rebalancer.is_idle:
                self.changed(name, rebalancer)

    def _evict_readers_of_replaced_topics(self, name: str, rebalancer: Rebalancer) -> None:
        """Remove the members that subscribe to a topic that was deleted and recreated since their assignment.

        Kafka clients track positions by topic name, so they would skip the new topic's first records. An
        ordinary rebalance is not enough, because members would commit or keep their old positions.
        """
        group, topics = self._machine.groups.named(name), self._machine.topics
        if group is None or group.classic is None or self._checked.get(name) == (group.epoch, topics.version):
            return
        self._checked[name] = group.epoch, topics.version
        created = {topic.name for topic in topics.created_after(group.classic.newest_topic_id)}
        for each in group.members.values():
            if each.kafka_id in rebalancer.members and not created.isdisjoint(each.topics):
                rebalancer.leave(each.kafka_id, "", self.now_s())
                self.changed(name, rebalancer)

    def resign(self) -> None:
        self._clock = None
        for writer in self._writers.values():
            writer.cancel()
        for rebalancer in self._rebalancers.values():
            rebalancer.fail_all("not_coordinator", 0.0)
        self._rebalancers, self._writers, self._usage, self._checked = {}, {}, {}, {}

    async def _write(self, name: str, rebalancer: Rebalancer) -> None:
        """Propose a Kafka group's changes one at a time, until the log matches the leader's memory."""
        is_unsure = False  # a proposal that has timed out may still be applied
        while True:
            self._evict_readers_of_replaced_topics(name, rebalancer)  # before a new generation hides them
            group, change = self._machine.groups.named(name), rebalancer.unsaved
            if group is None and change:  # deleted during its first rebalance: the next join creates it
                rebalancer.not_saved(change, "rebalance_in_progress", self.now_s())
            if group is None:
                break
            if (operation := _operation(group, rebalancer, self._machine.topics)) is None:
                if not is_unsure:
                    break
                operation = _leaving(group, [])  # once this is applied, the earlier ones are too
            try:
                await propose_one(self._raft_group, operation, PROPOSAL_S)
            except (Refusal, RaftError) as error:
                logger.info("group %s: %s", name, error)
                is_unsure |= isinstance(error, OutcomeUnknown)
                if change:
                    rebalancer.not_saved(change, "coordinator_not_available", self.now_s())
                await asyncio.sleep(_RETRY_S)
            else:
                is_unsure = False
                if change:
                    rebalancer.saved(change, self.now_s())
        del self._writers[name]
        if rebalancer.is_idle:
            del self._rebalancers[name], self._usage[name]
            self._checked.pop(name, None)


def _operation(group: Group, rebalancer: Rebalancer, topics: Topics) -> entry_pb2.Operation | None:
    if rebalancer.unsaved:
        return entry_pb2.Operation(sync_group=_sync(group, rebalancer, topics))
    gone = [each.member_id for each in group.members.values() if each.kafka_id not in rebalancer.members]
    return _leaving(group, gone) if gone and group.is_classic else None


def _leaving(group: Group, member_ids: list[int]) -> entry_pb2.Operation:
    reason = "it left, its session expired, or one of its topics was recreated"
    leaving = entry_pb2.LeaveGroup(group_id=group.group_id, member_ids=member_ids, reason=reason)
    return entry_pb2.Operation(leave_group=leaving)


def _sync(group: Group, rebalancer: Rebalancer, topics: Topics) -> entry_pb2.SyncGroup:
    generation = entry_pb2.Generation(
        number=rebalancer.generation,
        protocol_type=rebalancer.protocol_type,
        protocol=rebalancer.protocol,
        leader=rebalancer.leader,
        size=len(rebalancer.members),
        newest_topic_id=topics.newest_id,
    )
    sync = entry_pb2.SyncGroup(group_id=group.group_id, generation=generation)
    owners: dict[int, entry_pb2.TopicMoves] = {}
    is_consumer = rebalancer.protocol_type == CONSUMER
    for position, each in enumerate(rebalancer.members.values(), 1):
        metadata = each.protocols[rebalancer.protocol]
        assigned = assigned_partitions(each.assignment) if is_consumer else {}
        sync.members.add(
            kafka_id=each.kafka_id,
            instance_id=each.instance_id,
            client_id=each.client_id,
            identity=each.identity,
            host=each.host,
            topics=sorted(name for name in each.topics if name in assigned or topics.named(name)),
            lease_ms=each.session_ms,
            rebalance_ms=each.rebalance_ms,
            metadata=metadata,
            assignment=each.assignment,
        )
        for name, partitions in assigned.items():
            if name in each.topics and (topic := topics.named(name)) is not None:
                moves = owners.setdefault(topic.topic_id, entry_pb2.TopicMoves(topic_id=topic.topic_id))
                moves.partitions.extend(partitions)
                moves.members.extend([position] * len(partitions))
    sync.owners.extend(owners.values())
    return sync
