"""Delivers the jobs of all queues to their workers, while this node is the leader."""

from __future__ import annotations

import asyncio
import logging
import random
from collections import Counter
from collections.abc import Coroutine, Iterable
from dataclasses import replace
from itertools import groupby, islice
from typing import Any, Final, Protocol

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.base.yield_budget import SLICE_US, YieldBudget
from quorumlog.node.machine.group import job_acks
from quorumlog.node.machine.group.settled import Failure, Settled
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.node.service.group.coordinator import LeaseClock
from quorumlog.node.service.group.queue.ack_batcher import AckBatcher, AckTarget
from quorumlog.node.service.group.queue.dead_letters import DeadLetters
from quorumlog.node.service.group.queue.deleted_jobs import DeletedJobs
from quorumlog.node.service.group.queue.dispatcher import Dispatcher, Job
from quorumlog.node.service.group.queue.gaps import Gaps
from quorumlog.node.service.group.queue.hidden_jobs import HiddenJobs
from quorumlog.node.service.group.queue.queue_partition import Range
from quorumlog.node.service.group.queue.scheduler import JobScheduler
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import MAX_DELAY_MS, PARTITIONS
from quorumlog.proto.features import Feature
from quorumlog.proto.protocol import FOR_EVER_MS, MAX_ATTEMPTS
from quorumlog.proto.reason import Reason
from quorumlog.proto.stamp import raft_index_of
from quorumlog.proto.tasks import spawn
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import KeyMissing, NotReplicated, StorageError

logger = logging.getLogger("quorumlog.node.service.group.queue.keeper")  # stable in log output

BACK_OFF_MS: Final = 1_000, 5_000, 30_000, 120_000, 600_000  # after the first failure, the second, ...
_SPREAD: Final = 0.2  # jitter, so that jobs that failed together are not retried together
_DELIVERY_BITS: Final = 16  # the low bits of a delivery number count the deliveries after one Raft index
_CONFIRM_S: Final = 5.0
_EXPIRE_S: Final = 2.0
_RANGES_MAX: Final = 250  # dispatched in one turn of the event loop: about 10 ms
_LOOK_US: Final = 30  # for one queue
_PARTITION_US: Final = 5  # to bring a partition of its dispatcher up to date
_POLL_S: Final = 0.5  # the lease clock advances by at most a second per reading


class QueueMember(Protocol):
    """The interface through which the leader sends jobs to a connected worker, and revokes them."""

    group_id: int
    member_id: int

    def report_in_flight(self, dispatcher: Dispatcher, now_s: float) -> None:
        """Tell the queue's dispatcher which jobs this worker still holds, and how many it accepts."""

    def give(self, jobs: Iterable[Job]) -> None:
        """Deliver these jobs to the worker."""

    def lose(self, jobs: Iterable[Job], reason: str) -> None:
        """Tell the member that these jobs are no longer its own."""

    def report_deleted(self, jobs: Iterable[Job]) -> None:
        """Tell the member that these jobs were deleted before the queue had completed them."""


class QueueManager:
    """Delivers the jobs of all queues to workers, and replicates job timeouts, failures and expiry."""

    def __init__(self, raft_group: RaftGroup, subscribers: Subscribers) -> None:
        self.ack_batcher = AckBatcher(raft_group)
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._subscribers = subscribers
        self.dead_letters = DeadLetters(raft_group)
        self.hidden_jobs = HiddenJobs(raft_group, self.ack_batcher, self.dead_letters, self._spawn, self.wake)
        self._gaps = Gaps(raft_group)
        self._deleted = DeletedJobs(0)  # a new one for each leadership
        self.scheduler = JobScheduler(raft_group, lambda: 0.0, self._spawn, self.wake)  # likewise
        self._members: dict[int, QueueMember] = {}  # by member id
        self._dispatchers: dict[int, Dispatcher] = {}  # by group id; empty unless this node leads
        self._stale: set[int] = set()  # ids of changed queues whose dispatchers do not know yet
        self._by_topic: dict[int, dict[int, Dispatcher]] = {}  # by topic id and group id: see `topic_ids`
        self._due: dict[int, float] = {}  # group id -> when it may have jobs to dispatch
        self.failures = Counter[int]()  # attempts that this leader saw fail, by group id
        self._delivery = 0  # the last delivery number
        self._clock: LeaseClock | None = None
        self._expires_s = 0.0  # when to look for records that are too old
        self._overdue_s = 0.0  # when to check for abandoned or timed-out records
        self._resumes_s = 0.0  # when to propose the end of a pause again
        # Running gap checks, and the id of the member that waits for each.
        self._checking: dict[asyncio.Task[None], int] = {}
        self._awake = Signal()
        self._tasks: dict[asyncio.Task[None], None] = {}  # in the order in which they began
        raft_group.on_appended.append(self._on_appended)

    # Members.

    def attach(self, member: QueueMember) -> None:
        """Start dispatching jobs to a member."""
        dispatcher = self._current(member.group_id)
        self._members[member.member_id] = member
        if dispatcher is not None and self._clock is not None:
            member.report_in_flight(dispatcher, self._clock())
            self.wake(member.group_id)

    def detach(self, member: QueueMember) -> None:
        """Stop dispatching to a disconnected worker. It keeps its jobs until it leaves or times out."""
        if self._members.get(member.member_id) is member:
            del self._members[member.member_id]
            dispatcher = self._dispatchers.get(member.group_id)
            if dispatcher is not None:
                dispatcher.disconnected(member.member_id)

    def is_attached(self, member: QueueMember) -> bool:
        """Return whether this is the worker's newest stream. Messages on older streams are stale."""
        return self._members.get(member.member_id) is member

    def dispatcher(self, group_id: int) -> tuple[Dispatcher, float] | None:
        """Return a queue's dispatcher and the time on its clock, or None unless this node is the leader."""
        dispatcher = self._current(group_id)
        return None if dispatcher is None or self._clock is None else (dispatcher, self._clock())

    def stop_reason(self, group_id: int) -> str:
        """Return why a queue cannot deliver its jobs; "" if it can, or if this node is not the leader.

        What an operator has asked for, such as a pause or a rate limit, is no reason.
        """
        found = self.dispatcher(group_id)
        if found is None:
            return ""
        if self._machine.groups.usage.settled >= job_acks.MAX_ALL_SETTLED and any(
            len(settled) >= job_acks.FAIR_SETTLED
            for each in found[0].group.topics.values()
            for settled in each.settled.values()
        ):
            return "all queues together have reached the limit of the table queue_acks"
        reason = found[0].stop_reason(found[1]) or self._scheduling_problem(found[0])
        return reason or self.hidden_jobs.stop_reason(group_id)

    def _scheduling_problem(self, dispatcher: Dispatcher) -> str:
        """Return why a step of JobScheduler fails that the queue still needs, or ""."""
        for (group_id, topic_id, number), problem in self.scheduler.problems.items():
            if group_id == dispatcher.group.group_id and (
                topic_id in dispatcher.timed_topics
                if number is None
                else (topic_id, number) in dispatcher.to_schedule
            ):
                return f"its delayed jobs cannot be scheduled: {problem}"
        return ""

    def next_delivery(self, where: AckTarget) -> int:
        """Return a number above that of every earlier delivery, by any leader.

        It begins with the applied index, which is higher under each new leader, and after a restore.
        """
        first = self._machine.applied_index << _DELIVERY_BITS
        self._delivery = max(self._delivery + 1, first)
        if self._delivery - first >= 1 << (_DELIVERY_BITS - 1):  # an empty entry raises the index in time
            self._spawn(self.ack_batcher.settle(where, ()))
        return self._delivery

    def wake(self, group_id: int) -> None:
        """Note that a queue may have jobs to dispatch."""
        self._due[group_id] = 0.0
        self._awake.fire()

    async def dispatch_now(self, member: QueueMember) -> bool:
        """Dispatch a member's ready jobs now, and return whether a limit or a fault withholds others.

        Raises Refusal or raft.errors if this node is not ready.
        """
        await self._raft_group.consensus.read_index(_CONFIRM_S)  # a deposed leader sees no new jobs
        found = self.dispatcher(member.group_id)
        if found is None or found[0].awaits_reports(found[1]):
            raise Refusal(Reason.NO_LEADER, "the new leader is not ready yet; retry")
        is_complete = self._dispatch(*found)
        if self._scheduling_problem(found[0]) or found[0].withholds_jobs(member.member_id, found[1]):
            return True
        is_preparing = self.scheduler.is_busy(member.group_id) or self._subscribers.is_waiting(found[0].group)
        is_preparing = is_preparing or self.hidden_jobs.is_busy(member.group_id)
        if not is_complete or is_preparing or member.member_id in self._checking.values():
            raise Refusal(Reason.BUSY, "the leader has not finished dispatching the ready jobs; retry")
        return False

    async def is_gap(self, queue: str, place: TopicPartition, offset: int) -> bool:
        """Return whether an offset within a partition has no record. Raises the errors of Gaps.find()."""
        gaps = self._gaps
        is_possible = gaps.are_possible(place, offset, offset + 1)
        return is_possible and (await gaps.find(queue, place, offset, offset + 1)).is_done(offset)

    # The log.

    def applied(self, changed: Iterable[int]) -> None:
        """Pass newly committed acknowledgements, and changes of the `changed` groups, to the dispatchers.

        One change of a topic may concern thousands of queues. Those that do not fit into this turn of the
        event loop follow in later turns, or when they are used.
        """
        if self._clock is None:
            return
        now_s, left_us = self._clock(), SLICE_US
        if skips := self._machine.groups.skips:
            self._machine.groups.skips = []
            self._deleted.add(skips)
        if changes := self._machine.job_moves.changes:  # first: a dispatcher forgets the jobs that are closed
            self._machine.job_moves.changes = []
            for change in changes:
                self._deleted.add_waiting(change)
                if (dispatcher := self._dispatchers.get(change.group_id)) is not None:
                    self._notify_lost(dispatcher.moved(change, now_s), "it was cancelled or deleted")
                    self.wake(change.group_id)
        for group_id in changed:
            if left_us <= 0 and group_id in self._dispatchers:
                self._stale.add(group_id)
                self.wake(group_id)
            else:
                left_us -= self._follow(group_id, now_s)
        settles = self._machine.groups.settles
        if settles:
            self._machine.groups.settles = []
            for settle in settles:
                if (dispatcher := self._current(settle.group_id)) is not None:
                    if failed := dispatcher.settled(settle, now_s):  # perhaps by the report of an older run
                        self._notify_lost(failed, "this attempt has failed")
                    self.wake(settle.group_id)
                    if settle.failed:
                        self.failures[settle.group_id] += len(settle.failed)

    def _on_appended(self, places: Iterable[PartitionKey]) -> None:
        for place in places if self._by_topic else ():
            if dispatchers := self._by_topic.get(place[0]):
                for group_id, dispatcher in dispatchers.items():
                    dispatcher.appended(place)
                    self.wake(group_id)

    def _current(self, group_id: int) -> Dispatcher | None:
        """Return a queue's dispatcher, which then knows all applied changes."""
        if group_id in self._stale and self._clock is not None:
            self._follow(group_id, self._clock())
        return self._dispatchers.get(group_id)

    def _follow(self, group_id: int, now_s: float) -> int:
        """Create, update or remove a group's dispatcher. Return an estimate of the work, in microseconds."""
        self._stale.discard(group_id)
        group, dispatcher = self._machine.groups.find(group_id), self._dispatchers.get(group_id)
        partition_count = 0 if dispatcher is None else len(dispatcher.partitions)
        for topic_id in dispatcher.topic_ids if dispatcher is not None else ():
            del self._by_topic[topic_id][group_id]
            if not self._by_topic[topic_id]:
                del self._by_topic[topic_id]
        if isinstance(group, Refused):
            self._dispatchers.pop(group_id, None)
            self.failures.pop(group_id, None)
            self._deleted.forget(group_id)
            self.scheduler.forget(group_id)
            self.hidden_jobs.forget(group_id)
        elif dispatcher is not None:
            self._expires_s = self._overdue_s = 0.0  # settings changed, or a member left
            self._notify_lost(
                dispatcher.changed(now_s), "it was deleted, or the queue's offsets or topics changed"
            )
        elif group.kind == entry_pb2.GROUP_QUEUE:
            dispatcher = Dispatcher(group, self._machine.topics, self._subscribers, now_s)
            self._dispatchers[group_id] = dispatcher
            self._deleted.recall(group, self._machine.topics)
            self.hidden_jobs.forget(group_id)  # what it knows may be from an earlier leadership
            for member in self._members.values():
                if member.group_id == group_id:
                    member.report_in_flight(dispatcher, now_s)
        if (dispatcher := self._dispatchers.get(group_id)) is not None:
            for topic_id in dispatcher.topic_ids:
                self._by_topic.setdefault(topic_id, {})[group_id] = dispatcher
            self._credit_pause(dispatcher, now_s)
            self.wake(group_id)
            partition_count = max(partition_count, dispatcher.group.partition_count)
        self._raft_group.tails.has_queues = bool(self._by_topic)
        return _LOOK_US + _PARTITION_US * partition_count

    def _credit_pause(self, dispatcher: Dispatcher, now_s: float) -> None:
        group = dispatcher.group
        if group.paused_stamp and 0 < group.settings.paused_for_ms < FOR_EVER_MS:
            stopwatch = self._raft_group.stopwatch
            passed_ms = stopwatch.since_entry_ms(raft_index_of(group.paused_stamp), group.paused_ms)
            dispatcher.credit_pause(passed_ms, now_s)

    # Leading.

    async def run(self, clock: LeaseClock) -> None:
        """Dispatch jobs until cancelled at the end of the leadership."""
        self._clock = clock
        self._expires_s = self._overdue_s = self._resumes_s = 0.0  # by the new clock
        self.scheduler = JobScheduler(self._raft_group, clock, self._spawn, self.wake)
        self._machine.groups.settles, self._machine.groups.skips = [], []
        self._machine.job_moves.changes = []
        self._deleted = DeletedJobs(self._machine.applied_index)
        try:
            budget = YieldBudget()
            for group in self._machine.groups.active():
                await budget.spend(self._follow(group.group_id, clock()))
            while True:
                seen = self._awake.count
                await self._serve_due(clock)
                next_s = min(self._overdue_s, min(self._due.values(), default=float("inf")))
                wait_s = min(_POLL_S, max(0.001, next_s - clock())) if self._dispatchers else None
                await self._awake.wait(seen, wait_s)
        finally:
            self._clock, self._machine.groups.settles, self._machine.groups.skips = None, None, None
            self._machine.job_moves.changes = None
            self._dispatchers.clear()
            self._stale.clear()
            self._by_topic.clear()
            self._raft_group.tails.has_queues = False
            self._due.clear()
            self.ack_batcher.stop()
            for task in self._tasks:
                task.cancel()

    async def _serve_due(self, clock: LeaseClock) -> None:
        """Dispatch jobs in queues with new activity, and periodically check for timed-out or expired jobs."""
        now_s, budget = clock(), YieldBudget()
        expires, settles = now_s >= self._expires_s, now_s >= self._overdue_s
        self._expires_s = now_s + _EXPIRE_S if expires else self._expires_s
        self._overdue_s = now_s + _POLL_S if settles else self._overdue_s
        if expires or settles:
            self._due |= {group_id: 0.0 for group_id, each in self._dispatchers.items() if not each.is_idle}
        for group_id in [group_id for group_id, at_s in self._due.items() if at_s <= now_s]:
            if group_id in self._stale:
                await budget.spend(self._follow(group_id, clock()))
            uncounted = self._dispatchers[group_id].uncounted if group_id in self._dispatchers else 0
            await budget.spend(_LOOK_US + _PARTITION_US * uncounted)
            dispatcher, now_s = self._current(group_id), clock()
            del self._due[group_id]
            if dispatcher is None:
                continue
            try:
                if expires:
                    await self._expire(dispatcher, now_s)
                    if self._current(group_id) is not dispatcher:
                        continue
                    now_s = clock()
                if settles:
                    self._settle_overdue(dispatcher, now_s)
                    self.hidden_jobs.forward_due(dispatcher)
                    self.scheduler.move_timers(dispatcher, range(PARTITIONS))
                if not self._dispatch(dispatcher, now_s):
                    self._due[group_id] = 0.0
                elif (next_s := dispatcher.next_s(now_s)) < float("inf"):
                    self._due.setdefault(group_id, next_s)
            except Exception:  # one queue's error must not stop the others
                logger.exception("queue %s: failed to deliver jobs", dispatcher.group.name)

    def _settle_overdue(self, dispatcher: Dispatcher, now_s: float) -> None:
        overdue = list(dispatcher.overdue(now_s))
        self._notify_lost(overdue, "the handler timed out")
        for job in overdue:
            where = AckTarget(dispatcher.group.group_id, job.place, job.granted_at)
            held = "its worker disconnected or timed out"
            self._spawn(self.fail(where, job.records, held))

    def _dispatch(self, dispatcher: Dispatcher, now_s: float) -> bool:
        """Send a bounded number of ready jobs to workers. Return False if more may be left to send."""
        given: dict[int, list[Job]] = {}
        pause = dispatcher.breaker.desired_settings(dispatcher.group.settings, now_s)
        if pause is None and dispatcher.is_pause_over(now_s) and now_s >= self._resumes_s:
            self._resumes_s = now_s + PROPOSAL_S
            pause = entry_pb2.GroupSettings()
            pause.CopyFrom(dispatcher.group.settings)
            pause.paused_for_ms, pause.pause_reason = 0, ""
        if pause is not None:
            change = entry_pb2.ConfigureGroup(group_id=dispatcher.group.group_id, settings=pause)
            change.expected.CopyFrom(dispatcher.group.settings)  # do not undo an operator's change in flight
            self._spawn(self._configure(change))
        self._report_deleted(dispatcher)
        dispatcher.lists = dispatcher.lists or self._machine.has(Feature.WAITING_JOBS)
        ranges = list(islice(dispatcher.dispatch(now_s), _RANGES_MAX))
        if dispatcher.to_schedule or dispatcher.timed_topics:
            self.scheduler.advance(dispatcher)
        self.hidden_jobs.place_due(dispatcher, now_s)
        for job in ranges:
            topic, first = self._machine.topics.with_id(job.place[0]), job.records.first
            assert topic is not None, f"jobs must not be dispatched from the deleted topic {job.place[0]}"
            place, member = TopicPartition(topic, job.place[1]), self._members.get(job.member_id)
            if member is not None and self._gaps.are_possible(place, first, first + job.records.count):
                task = self._spawn(self._give_without_gaps(dispatcher, member, job, place))
                self._checking[task] = job.member_id
                task.add_done_callback(self._checking.pop)
            else:
                given.setdefault(job.member_id, []).append(job)
        for member_id, jobs in given.items():
            if member_id in self._members:
                self._members[member_id].give(jobs)
            else:  # it has just disconnected
                dispatcher.release(member_id)
        return len(ranges) < _RANGES_MAX

    def _report_deleted(self, dispatcher: Dispatcher) -> None:
        """Tell one worker of the jobs that retention or a trim has deleted. Until one is there, they wait."""
        group_id = dispatcher.group.group_id
        for topic_id in self._deleted.topic_ids(group_id):
            if (member := self._members.get(dispatcher.worker_of(topic_id) or 0)) is not None:
                member.report_deleted(
                    Job(member.member_id, place, 0, Range(offsets.start, len(offsets), 0))
                    for place, offsets in self._deleted.take(group_id, topic_id)
                )

    async def _give_without_gaps(
        self, dispatcher: Dispatcher, member: QueueMember, job: Job, place: TopicPartition
    ) -> None:
        """Deliver a range of jobs, but auto-acknowledge the offsets that compaction or redaction removed."""
        offsets = range(job.records.first, job.records.first + job.records.count)
        try:
            gaps = await self._gaps.find(dispatcher.group.name, place, offsets.start, offsets.stop)
        except Exception:  # the member reads from any replica, and reports what it cannot read
            logger.debug(
                "queue %s: failed to check whether jobs were compacted or redacted; delivering them anyway",
                dispatcher.group.name,
                exc_info=True,
            )
            gaps = Settled()
        self._current(member.group_id)
        partition = dispatcher.partitions.get(job.place)
        if partition is None or partition.granted_at != job.granted_at or not self.is_attached(member):
            return  # a seek, the member's next stream or its end frees these offsets
        present = [each for each in offsets if partition.has(job.member_id, each) and not gaps.is_done(each)]
        runs = [list(run) for _, run in groupby(enumerate(present), lambda each: each[1] - each[0])]
        if runs:
            member.give(job._replace(records=replace(job.records, first=r[0][1], count=len(r))) for r in runs)
        if gaps:
            try:
                await self.ack_batcher.settle(
                    AckTarget(member.group_id, job.place, job.granted_at), gaps.runs
                )
            finally:  # if that failed, the next dispatch finds them again
                partition.give_back(job.member_id, filter(gaps.is_done, offsets))

    async def _configure(self, change: entry_pb2.ConfigureGroup) -> None:
        await propose_one(self._raft_group, entry_pb2.Operation(configure_group=change), PROPOSAL_S)
        logger.warning("queue %d: %s", change.group_id, change.settings.pause_reason or "resumed")

    def _notify_lost(self, jobs: Iterable[Job], reason: str) -> None:
        lost: dict[int, list[Job]] = {}
        for job in jobs:
            lost.setdefault(job.member_id, []).append(job)
        for member_id, each in lost.items():
            if member_id in self._members:
                self._members[member_id].lose(each, reason)

    # Outcomes.

    async def fail(
        self,
        where: AckTarget,
        records: Range,
        reason: str,
        delay_ms: int | None = None,
        *,
        final: bool = False,
    ) -> None:
        """Record a failed attempt at a job. Raises Refusal, raft.errors.

        `delay_ms` is the time until the next attempt; None means backoff. With `final` there is no retry.
        """
        group = self._machine.groups.find(where.group_id)
        if isinstance(group, Refused):
            raise Refusal.of(group)
        offset, attempt = records.first, records.attempt
        settings = group.settings
        is_over = final or attempt >= (settings.max_attempts or MAX_ATTEMPTS)
        if is_over and settings.dead_letters:
            why = entry_pb2.ENDED if final else entry_pb2.DEAD
            await self.dead_letters.dead_letter(group, where, offset, attempt, reason, why)
        elif final:
            if not self._raft_group.encryption.is_off:  # it can quote the job, and events are not encrypted
                reason = "an encrypted log keeps the reason only in a dead letter"
            await self.ack_batcher.give_up(where, [(offset, offset + 1)], entry_pb2.ENDED, reason)
        else:
            if delay_ms is None:
                delay_ms = BACK_OFF_MS[min(attempt, len(BACK_OFF_MS)) - 1]
                delay_ms = int(delay_ms * random.uniform(1 - _SPREAD, 1 + _SPREAD))
            failure = Failure(attempt, min(delay_ms, MAX_DELAY_MS))
            await self.ack_batcher.settle(where, (), [(offset, failure)])

    async def _expire(self, dispatcher: Dispatcher, now_s: float) -> None:
        """Discard jobs beyond the queue's maximum age. After a failover, correct the timers too."""
        self._credit_pause(dispatcher, now_s)  # a node that has just started may not have known the time
        group, now_ms = dispatcher.group, self._raft_group.consensus.retention_time_ms
        if now_ms:
            dispatcher.credit_waits(self._raft_group.stopwatch.since_time_ms, now_s)
        self.scheduler.expire_spared(dispatcher)
        before_ms = now_ms - group.settings.max_age_ms
        if not group.settings.max_age_ms or before_ms <= 0 or dispatcher.awaits_reports(now_s):
            return
        for place in dispatcher.places():
            topic, granted_at = self._machine.topics.with_id(place[0]), dispatcher.granted_at(place)
            if topic is None or granted_at is None:
                continue
            # Hidden jobs are meant to be old.
            if not dispatcher.has_open_records(place) or not dispatcher.is_source(place):
                continue
            try:
                end, _ = await self._raft_group.lookups.offset_at_time(
                    TopicPartition(topic, place[1]), before_ms, waits=False
                )
            except (StorageError, Refusal):  # retried at the next check
                continue
            if self._current(group.group_id) is not dispatcher:
                return
            if dispatcher.granted_at(place) != granted_at:  # there was a seek meanwhile
                continue
            if runs := dispatcher.withdraw(place, end, before_ms, now_s):
                where = AckTarget(group.group_id, place, granted_at)
                self._spawn(self.ack_batcher.give_up(where, runs, entry_pb2.EXPIRED, "too old"))

    # Tasks.

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = spawn(self._ignoring_errors(work))
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    async def _ignoring_errors(self, work: Coroutine[Any, Any, None]) -> None:
        """Await a queue's background write. Errors are only logged: a periodic check retries the write."""
        try:
            await work
        except (Refusal, RaftError, NotReplicated) as error:
            logger.debug("queue: %s", error)
        except KeyMissing as error:
            logger.warning(
                "cannot copy a delayed or failed job to another topic without its encryption key: %s", error
            )
        except Exception:
            logger.exception("unexpected error while replicating a queue job's outcome; will retry")
