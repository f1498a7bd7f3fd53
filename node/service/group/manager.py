"""Runs the consumer group coordinator while this node is the leader, and replicates its decisions."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterable, Sequence
from typing import Final, Protocol

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.base.yield_budget import paced, yield_now
from quorumlog.node.machine.group.group import Group, Member
from quorumlog.node.machine.reserved_topics import queue_id_of, timed_topic_id
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.coordinator import MOVES_MAX, Coordinator, LeaseClock
from quorumlog.node.service.group.expiry import evicted, expired, unused_names
from quorumlog.node.service.group.queue.manager import QueueManager
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import Corrupt

logger = logging.getLogger("quorumlog.node.service.group.keeper")  # stable in log output

_STEP_PAUSE_S: Final = 0.05  # between the steps of a large assignment, so that no write waits for two
_POLL_S_MAX: Final = 0.5  # the lease clock advances by at most a second per reading
_EXPIRY_S: Final = 60.0

Assignments = dict[int, list[tuple[int, int]]]  # member id -> its (topic id, partition) pairs


class Session(Protocol):
    """The interface through which the group coordinator wakes or ends a consumer's stream."""

    awake: Signal

    def stop(self, why: Exception) -> None:
        """End the stream with this error."""


class GroupManager:
    """Runs the group coordinator: feeds it heartbeats and applied entries, and proposes its decisions."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._sessions: dict[int, tuple[Session, int]] = {}  # the newest of each member, and its group's id
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self.subscribers = Subscribers(self._machine.topics)
        self._coordinator = Coordinator(self._machine.groups, self._machine.topics, self.subscribers)
        self.queues = QueueManager(raft_group, self.subscribers)
        self._clock: LeaseClock | None = None  # while this node coordinates
        self._awake = Signal()
        self._topics_seen = 0, 0, 0
        self._assignments: dict[int, Assignments] = {}  # by group id; built on demand
        raft_group.consensus.on_applied.append(self._on_applied)

    # For the members' sessions.

    def attach(self, session: Session, member_id: int, group_id: int) -> None:
        """Register a consumer's stream, to be woken when its group rebalances or this node loses leadership.

        An older stream of the same member is ended, because its messages are stale.
        """
        older = self._sessions.pop(member_id, None)
        self._sessions[member_id] = session, group_id
        if older is not None:
            older[0].stop(Refusal(Reason.DROPPED, "the member has reconnected on another stream"))

    def detach(self, session: Session, member_id: int, member: Member | None) -> None:
        """Unregister a consumer's stream. Pass `member` if it disconnected without leaving the group."""
        attached = self._sessions.get(member_id)
        if attached is None or attached[0] is not session:
            return
        del self._sessions[member_id]
        if member is not None and self._clock is not None:
            self._coordinator.disconnected(member, self._clock())
            self._awake.fire()

    def on_heartbeat(self, member: Member) -> None:
        """Restart a group member's session timeout."""
        if self._clock is not None:
            self._coordinator.on_heartbeat(member, self._clock())

    def on_poll_delay(self, group_id: int, member: Member, busy_ms: int) -> None:
        """Record how long a member has not polled."""
        if self._clock is not None and self._coordinator.on_poll_delay(
            group_id, member, busy_ms, self._clock()
        ):
            self._awake.fire()

    def is_assigning(self, group_id: int) -> bool:
        """Return whether a group may soon get a new assignment."""
        return self._clock is None or self._coordinator.is_assigning(group_id, self._clock())

    def is_full(self, group_id: int) -> bool:
        """Return whether a group's last assignment was refused, because it exceeded a limit."""
        return group_id in self._coordinator.full

    def held_by(self, group: Group, member_id: int) -> Sequence[tuple[int, int]]:
        """Return the (topic id, partition) pairs that a member owns, cached until the group changes."""
        assignments = self._assignments.get(group.group_id)
        if assignments is None:
            assignments = self._assignments[group.group_id] = {}
            for topic_id, ownership in group.topics.items():
                for partition, owner in enumerate(ownership.owners):
                    if owner:
                        assignments.setdefault(owner, []).append((topic_id, partition))
        return assignments.get(member_id, ())

    # Leading.

    def resign(self) -> None:
        """Stop coordinating after losing leadership, and wake the consumers' streams so that they end."""
        self._clock = None
        for session, _ in self._sessions.values():
            session.awake.fire()

    def _on_applied(self) -> None:
        groups, topics = self._machine.groups, self._machine.topics
        changed = groups.take_changed()
        if not (changed or groups.settles) and topics.version == self._topics_seen:
            return
        moved = [group_id for group_id, moves in changed.items() if moves]
        for group_id in moved:
            found = groups.find(group_id)
            self.subscribers.follow(group_id, None if isinstance(found, Refused) else found)
            self._assignments.pop(group_id, None)
        if topics.version != self._topics_seen:
            # The state machine reports the groups that a deletion or new partitions concern.
            newest_id, self._topics_seen = self._topics_seen[1], topics.version
            self.subscribers.topics_changed()
            if self._clock is not None:
                moved += self.subscribers.subscribed_to(topics.created_after(newest_id))
                self._coordinator.topics_changed(self._clock())
                self._awake.fire()
        self.queues.applied(moved)
        if not moved:
            return
        if self._clock is not None:
            for group_id in moved:
                self._coordinator.changed(group_id, self._clock())
        self._awake.fire()
        concerned = set(moved)
        for session, group_id in self._sessions.values():
            if group_id in concerned:
                session.awake.fire()

    async def lead(self) -> None:
        """Coordinate groups and queues, and delete unused ones, until cancelled."""
        for session, _ in self._sessions.values():  # after a restart of this task, their state is gone
            session.stop(Refusal(Reason.DROPPED, "the group coordinator has restarted"))
        clock = self._clock = LeaseClock(asyncio.get_running_loop().time)
        self.subscribers.topics_changed()
        self._coordinator.start(clock())
        # Not a TaskGroup: it ends its tasks in any order, and a simulated run could not be repeated.
        work = [spawn(each) for each in (self._coordinate(clock), self._expire(), self.queues.run(clock))]
        try:
            await asyncio.gather(*work)
        finally:
            for task in work:
                task.cancel()

    async def _coordinate(self, clock: LeaseClock) -> None:
        while True:
            seen, now_s = self._awake.count, clock()
            due = self._coordinator.due(now_s)
            for group_id in due:
                await self._evaluate(group_id, now_s)
            if not due:
                wait_s = min(_POLL_S_MAX, max(0.01, self._coordinator.next_s - now_s))
                await self._awake.wait(seen, wait_s if self._coordinator.next_s < float("inf") else None)

    async def _expire(self) -> None:
        """Delete the groups and producer names that have long been unused."""
        while True:
            await asyncio.sleep(_EXPIRY_S)
            self._coordinator.forget_former_members()
            now_ms = self._raft_group.consensus.retention_time_ms
            async for group in paced(self._machine.groups):
                await self._delete(expired([group], self._machine, now_ms))
            await self._delete(evicted(self._machine, now_ms))
            for forgetting in list(unused_names(self._machine.producers.named(), now_ms)):
                operation = entry_pb2.Operation(forget_producers=forgetting)
                await self._clean(operation, f"producer {forgetting.producer_ids[0]}")
            await self._delete_lanes()

    async def _delete(self, deletions: Iterable[entry_pb2.DeleteGroup]) -> None:
        for deletion in deletions:
            await self._clean(entry_pb2.Operation(delete_group=deletion), f"group {deletion.group_id}")

    async def _clean(self, operation: entry_pb2.Operation, what: str) -> None:
        try:
            await propose_one(self._raft_group, operation, PROPOSAL_S)
            logger.info("deleted %s, which expired after a long time without use", what)
        except (Refusal, RaftError) as error:  # in use again, or retried at the next check
            logger.debug("did not delete expired %s: %s", what, error)
        except Exception:
            logger.exception("failed to delete expired %s", what)

    async def _delete_lanes(self) -> None:
        """Delete the hidden topics whose queue is gone, or whose timers are for a deleted topic."""
        for topic in list(self._machine.topics):
            if (queue_id := queue_id_of(topic)) is None:
                continue
            is_orphan = self._machine.topics.with_id(timed_topic_id(topic) or topic.topic_id) is None
            if is_orphan or isinstance(self._machine.groups.find(queue_id), Refused):
                deletion = entry_pb2.DeleteTopic(topic_id=topic.topic_id)
                with contextlib.suppress(Refusal, RaftError):  # retried at the next check
                    await propose_one(
                        self._raft_group, entry_pb2.Operation(delete_topic=deletion), PROPOSAL_S
                    )

    async def _evaluate(self, group_id: int, now_s: float) -> None:
        """Propose a group's next member expiry or assignment, if any. Errors are logged, not raised."""
        try:
            operation = self._coordinator.decide(group_id, now_s)
            if operation is None:
                await yield_now()
            elif await self._add_start_offsets(operation.assign_partitions):
                await propose_one(self._raft_group, operation, PROPOSAL_S)
                if sum(len(each.partitions) for each in operation.assign_partitions.topics) >= MOVES_MAX:
                    await asyncio.sleep(_STEP_PAUSE_S)
        except Refusal as refusal:  # the group has changed since, or the state is full
            logger.debug("group %d: %s", group_id, refusal)
            if refusal.refused.reason is Reason.BAD_REQUEST:
                self._coordinator.refused(group_id, now_s)
        except RaftError as error:
            logger.debug("group %d: %s", group_id, error)
        except Exception:
            logger.exception("group %d: the coordinator failed", group_id)

    async def _add_start_offsets(self, assignment: entry_pb2.AssignPartitions) -> bool:
        """If the group is set to start at a timestamp, add the offsets at that time to the assignment.

        Return False if the timestamp was changed during the lookup.
        """
        if not assignment.topics:
            return True
        group = group_of(self._machine.groups.find(assignment.group_id))
        if group.settings.WhichOneof("start") != "start_time_ms":
            return True
        time_ms = group.settings.start_time_ms
        for topic in assignment.topics:
            for partition in topic.partitions:
                topic.offsets.append(await self._offset_at(topic.topic_id, partition, time_ms))
        return group.settings.start_time_ms == time_ms

    async def _offset_at(self, topic_id: int, partition: int, time_ms: int) -> int:
        """Look up a partition's offset by time. If a file is corrupt, return 0 so as to skip no record."""
        await yield_now()
        if (topic := self._machine.topics.with_id(topic_id)) is None:
            return 0
        try:
            place = TopicPartition(topic, partition)
            return (await self._raft_group.lookups.position_at_time(place, time_ms, or_earlier=True))[0]
        except Corrupt as error:
            logger.warning(
                "topic %d/%d: starting at the earliest offset, because the lookup by time failed: %s",
                topic_id,
                partition,
                error,
            )
            return 0


def group_of(found: Group | Refused) -> Group:
    """Return the result of a group lookup, or raise it as a Refusal if it is an error."""
    if isinstance(found, Refused):
        raise Refusal.of(found)
    return found
