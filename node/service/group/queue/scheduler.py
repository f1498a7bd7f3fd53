"""JobScheduler: gives timers to the jobs that must wait, and reopens the jobs when they are due.

It proposes, and node/machine/group/job_moves.py decides. Each step is one atomic command, which is refused if
the queue has changed meanwhile, so a failed step is simply repeated. Delays are measured in elapsed time.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, TypeAlias

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.group.job_moves import MAX_CANCELLED
from quorumlog.node.machine.group.ownership import Unsearched
from quorumlog.node.machine.group.settled import Settled
from quorumlog.node.raft_group.proposals import PROPOSAL_S
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.node.service.group.queue.ack_batcher import AckTarget
from quorumlog.node.service.group.queue.dispatcher import Dispatcher
from quorumlog.node.service.group.queue.queue_partition import QueuePartition
from quorumlog.node.service.group.queue.records import delays_in, read_batches
from quorumlog.node.service.group.queue.timer_lanes import LISTED, TIMERS_MAX, Timer, TimerLanes, part_of
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import BatchError
from quorumlog.proto.delays import PARTITIONS, READY
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import StorageError

REOPENED_MAX: Final = (
    1_024  # of one queue and topic, without those in flight; further due jobs stay in lane 0
)
SPARED_S: Final = 7 * 86_400  # for which a spared job may be ready, if its topic limits only a size or count
_WORKER_MS: Final = (
    10_000  # in addition to any age limit, so that a worker gets a job although that is very short
)
_READ_BYTES: Final = 256 * 1024
_LINGER_S: Final = 0.02  # so that the timers of jobs that are sent one by one share a command
_RETRY_S: Final = 0.2
_PROBLEM_S: Final = 2.0
_PASSING: Final = Reason.BUSY, Reason.UNKNOWN_TOPIC, Reason.OFFSET_OUT_OF_RANGE  # the queue has changed
_SWEEP_PAUSE_S: Final = 2.0  # at least, and ten times as long as the last sweep took

_Work: TypeAlias = Coroutine[Any, Any, None]
# A group id, a topic id, and the partition whose jobs get timers, or None for the move of the topic's timers.
_Key: TypeAlias = tuple[int, int, int | None]


class JobScheduler:
    """Runs at most one step for each partition of a queue, and one for the timers of each of its topics."""

    def __init__(
        self,
        raft_group: RaftGroup,
        clock: Callable[[], float],
        spawn: Callable[[_Work], asyncio.Task[None]],
        wake: Callable[[int], None],
    ) -> None:
        """`spawn` runs a task and logs its errors. `wake` asks for a queue's next dispatch."""
        self.problems: dict[_Key, str] = {}  # why the last step failed, if it did
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._clock = clock
        self._spawn = spawn
        self._wake = wake
        self._failed_s: dict[_Key, float] = {}
        self._running: set[_Key] = set()
        self._sweeps_s: dict[tuple[int, int], float] = {}  # when a queue may next move all timers of a topic

    def advance(self, dispatcher: Dispatcher) -> None:
        """After a dispatch, give timers to the jobs that need one, and reopen due jobs if there is space."""
        for place in dispatcher.to_schedule:
            if (key := (dispatcher.group.group_id, *place)) not in self._running:
                self._start(key, self._park(dispatcher, place))
        self.move_timers(dispatcher, [READY])

    def move_timers(self, dispatcher: Dispatcher, among: Sequence[int]) -> None:
        """Move the timers in these lanes that are due to."""
        for topic_id in dispatcher.timed_topics[:]:
            key, lanes = (dispatcher.group.group_id, topic_id, None), self._lanes(dispatcher, topic_id)
            if lanes is None or key in self._running:
                continue
            if len(among) > 1 and lanes.is_empty:
                dispatcher.timed_topics.remove(topic_id)  # until its next timer
            elif len(among) > 1 and self._needs_sweep(lanes):
                self._start(key, self._sweep(dispatcher, lanes))
            elif due := [lane for lane in among if _is_due(dispatcher, lanes, lane)]:
                self._start(key, self._move_due(dispatcher, lanes, due))

    def is_busy(self, group_id: int) -> bool:
        """Return whether a step is running that may make more jobs of a queue ready."""
        return any(key[0] == group_id for key in self._running)

    def forget(self, group_id: int) -> None:
        """Drop everything about a deleted queue."""
        self._sweeps_s = {key: each for key, each in self._sweeps_s.items() if key[0] != group_id}

    def _lanes(self, dispatcher: Dispatcher, topic_id: int) -> TimerLanes | None:
        topic = self._machine.topics.with_id(topic_id)
        return (
            None
            if topic is None or topic_id not in dispatcher.group.topics
            else TimerLanes(self._raft_group, dispatcher.group, topic)
        )

    def _start(self, key: _Key, work: _Work) -> None:
        def ended(_task: object) -> None:
            work.close()  # in case the task was cancelled before it began
            self._running.discard(key)
            self._wake(key[0])

        self._running.add(key)
        self._spawn(self._step(key, work)).add_done_callback(ended)

    async def _step(self, key: _Key, work: _Work) -> None:
        try:
            await work
        except Exception as error:
            is_passing = isinstance(error, RaftError) or (
                isinstance(error, Refusal) and error.refused.reason in _PASSING
            )
            if not is_passing:
                self.problems[key], self._failed_s[key] = str(error), self._clock()
                asyncio.get_running_loop().call_later(2 * _PROBLEM_S, self._forget_problem, key)
            await asyncio.sleep(_RETRY_S)
            if not isinstance(error, StorageError | BatchError):
                raise
        else:
            self.problems.pop(key, None)

    def _forget_problem(self, key: _Key) -> None:
        """A step that is still needed is repeated, and so would have failed again by now."""
        if self._clock() >= self._failed_s.get(key, 0) + _PROBLEM_S:
            self._failed_s.pop(key, None)
            self.problems.pop(key, None)

    # Giving jobs timers.

    async def _park(self, dispatcher: Dispatcher, place: PartitionKey) -> None:
        lanes, partition = self._lanes(dispatcher, place[0]), dispatcher.partitions.get(place)
        if lanes is None or partition is None:
            return
        if rest := lanes.ownership.unsearched.get(place[1]):
            await self._search_skipped(lanes, place[1], rest)
        if retries := partition.hold_back_retries(self._clock(), PROPOSAL_S, TIMERS_MAX):
            number, granted_at = place[1], partition.granted_at
            timers = [
                Timer(number, offset, granted_at, attempts, ready_ms, math.ceil(wait_s * 1000))
                for offset, attempts, ready_ms, wait_s in retries
            ]
            await lanes.commit(_parking(lanes, timers), timers)
        elif unchecked := dispatcher.unchecked(place):
            await self._read_ahead(lanes, place[1], partition, unchecked)
        elif not rest:  # its crowding ends only when workers complete jobs
            await asyncio.sleep(_RETRY_S)

    async def _search_skipped(self, lanes: TimerLanes, number: int, rest: Unsearched) -> None:
        """Give timers to the next jobs that were waiting when the queue's first offset skipped them."""
        place, moved = TopicPartition(lanes.topic, number), lanes.part(move := lanes.move(), number)
        moved.searched_from, moved.searched_until, timers = rest.first, rest.end, list[Timer]()
        if offsets := range(max(rest.first, place.partition.start_offset), rest.end):
            batches, moved.searched_until = await read_batches(self._raft_group, place, offsets, _READ_BYTES)
            if moved.searched_until == offsets.start:  # an open transaction hides the following records
                await asyncio.sleep(_RETRY_S)
                return
            ago_ms = self._raft_group.stopwatch.since_time_ms(rest.skipped_ms)
            for offset, delay, wait_ms, attempts in delays_in(self._raft_group, lanes.topic, batches, ago_ms):
                if len(timers) == TIMERS_MAX:
                    moved.searched_until = offset
                    break
                if wait_ms and delay.queue in ("", lanes.group.name):
                    moved.revived.append(offset)
                    timers.append(
                        Timer(number, offset, moved.granted_at, attempts, 0, max(0, wait_ms - ago_ms))
                    )
        await lanes.commit(move, timers)

    async def _read_ahead(
        self, lanes: TimerLanes, number: int, partition: QueuePartition, offsets: range
    ) -> None:
        """Give timers to the next delayed jobs, and pass those of other queues."""
        group, topic, granted_at = lanes.group, lanes.topic, partition.granted_at
        batches, following = await read_batches(
            self._raft_group, TopicPartition(topic, number), offsets, _READ_BYTES
        )
        timers, foreign = [], []
        has_age_limit = bool(group.settings.max_age_ms or topic.settings.retention_ms)
        jobs = (
            each
            for each in delays_in(self._raft_group, topic, batches)
            if partition.is_untouched(each.offset)
        )
        for count, (offset, delay, wait_ms, attempts) in enumerate(jobs):
            if count == TIMERS_MAX:
                following = offset
                break
            if delay.queue not in ("", group.name):
                foreign.append(offset)
            elif (
                wait_ms or has_age_limit or attempts
            ):  # its reopening restores its attempts, and begins its age
                timers.append(Timer(number, offset, granted_at, attempts, 0, wait_ms))
        if timers or foreign:
            move, together = _parking(lanes, timers), []
            if move.lists:
                part_of(move, number, granted_at).foreign.extend(foreign)
            elif foreign:
                where = AckTarget(group.group_id, (topic.topic_id, number), granted_at)
                done = Settled()
                for offset in foreign:
                    done.add((offset, offset + 1))
                together.append(entry_pb2.Operation(settle=where.settle_runs(done.runs)))
            await lanes.commit(move, timers, together)
        partition.checked = following
        if following == offsets.stop and len(timers) == len(offsets):  # no ordinary job waits for this step
            await asyncio.sleep(_LINGER_S)

    # Moving timers.

    async def _move_due(self, dispatcher: Dispatcher, lanes: TimerLanes, due: Sequence[int]) -> None:
        for lane in due:
            while _is_due(dispatcher, lanes, lane) and await _move(dispatcher, lanes, lane):
                pass

    def _needs_sweep(self, lanes: TimerLanes) -> bool:
        """Return whether unlisted timers should move before their turn, to be listed or dropped."""
        timers, partitions = lanes.ownership.timers, lanes.topic.partitions
        if timers is None or self._clock() < self._sweeps_s.get(
            (lanes.group.group_id, lanes.topic.topic_id), 0
        ):
            return False
        waiting = timers.waiting
        if lanes.lists:
            return any(each.has_unlisted for each in waiting.values())
        if sum(len(each.cancelled) for each in waiting.values()) >= MAX_CANCELLED // 4:
            return True
        return any(
            each.count and each.lowest_unlisted < partitions[number].start_offset
            for number, each in waiting.items()
        )

    async def _sweep(self, dispatcher: Dispatcher, lanes: TimerLanes) -> None:
        """Move every timer once. Those that are due still come first."""
        began_s, lists = self._clock(), lanes.lists
        try:
            for lane, end in [(lane, lanes.unread(lane).stop) for lane in range(PARTITIONS)]:
                while lanes.unread(lane).start < end and await _move(dispatcher, lanes, lane, until=end):
                    await self._move_due(dispatcher, lanes, range(PARTITIONS))
            if lists and lanes.ownership.timers is not None:  # a size limit may have deleted the others
                (move := lanes.move()).ends_unlisted = True
                await lanes.commit(move)
        finally:
            pause_s = max(_SWEEP_PAUSE_S, 10 * (self._clock() - began_s))
            self._sweeps_s[lanes.group.group_id, lanes.topic.topic_id] = self._clock() + pause_s

    # Retention.

    def expire_spared(self, dispatcher: Dispatcher) -> None:
        """Delete the jobs that a topic's limits spared while they waited, once they have been ready too long.

        Without such a limit they stay: neither `log.retention_age` nor a trim that keeps them may end them.
        """
        now_ms = self._raft_group.consensus.retention_time_ms
        for topic_id in [each for each, own in dispatcher.group.topics.items() if own.settled]:
            key, lanes = (dispatcher.group.group_id, topic_id, None), self._lanes(dispatcher, topic_id)
            if lanes is None or not lanes.lists or key in self._running:
                continue
            limits = lanes.topic.settings
            if not (limits.retention_ms or limits.retention_bytes or limits.retention_records):
                continue
            age_ms, move = limits.retention_ms or 1000 * SPARED_S, lanes.move()
            for number, settled in lanes.ownership.settled.items():
                start, partition = (
                    lanes.topic.partitions[number].start_offset,
                    dispatcher.partitions.get((topic_id, number)),
                )
                for offset in (each for each in settled.reopened if each < start and partition):
                    failure = settled.failed.get(offset)
                    ready_ms = max(
                        settled.reopened[offset], failure.since_ms + failure.delay_ms if failure else 0
                    )
                    if ready_ms + age_ms + _WORKER_MS <= now_ms and partition and partition.is_free(offset):
                        lanes.part(move, number).expired.append(offset)
            if move.partitions:
                self._start(key, lanes.commit(move))


def _parking(lanes: TimerLanes, timers: list[Timer]) -> entry_pb2.MoveJobs:
    move = lanes.move()
    for timer in timers:
        part_of(move, timer.partition, timer.granted_at).parked.append(timer.offset)
    return move


def _space(dispatcher: Dispatcher, lanes: TimerLanes) -> int:
    """Return how many more jobs may be reopened. Those that workers have do not count."""
    space = REOPENED_MAX
    for number, settled in lanes.ownership.settled.items():
        partition = dispatcher.partitions.get((lanes.topic.topic_id, number))
        is_usable = partition is not None and not partition.is_full
        space -= len(
            settled.reopened.keys() - (partition.in_flight.keys() if partition and is_usable else ())
        )
    return space


def _is_due(dispatcher: Dispatcher, lanes: TimerLanes, lane: int) -> bool:
    if lane == READY:  # in steps of a useful size
        return bool(lanes.unread(lane)) and _space(dispatcher, lanes) >= REOPENED_MAX // 2
    return lanes.may_be_due(lane)


async def _move(dispatcher: Dispatcher, lanes: TimerLanes, lane: int, until: int = 0) -> bool:
    """Move the first timers of a lane that are due to, or that lie before `until`. Return whether any has."""
    move = lanes.move()
    move.lane, move.read_from = lane, lanes.unread(lane).start
    batches, move.read_until = await lanes.read(lane, move.read_from)
    has_older = lane != READY and lanes.unread(READY)
    space: float = 0 if has_older else _space(dispatcher, lanes)
    if lane == READY and not until:  # there is space for about one step, and its timers must keep their order
        space = math.inf
    kept = []
    for batch in batches:
        if not (batch.may_move or batch.offset < until):
            move.read_until = batch.offset
            break
        due_ms = batch.appended_ms if lane == READY and move.lists else 0
        for timer in filter(lanes.is_valid, batch.timers):
            moved, is_ended = lanes.part(move, timer.partition), lanes.is_ended(timer)
            if move.lists and timer.granted_at != LISTED:
                moved.adopted.append(timer.offset)
            if is_ended or (not timer.wait_ms and space > 0):
                space -= not is_ended
                ready_ms = timer.ready_ms if timer.attempts else due_ms
                moved.ended.add(offset=timer.offset, attempts=timer.attempts, ready_ms=ready_ms)
            else:
                kept.append(timer)
    if move.read_until <= move.read_from:
        return False
    await lanes.commit(move, kept)
    return True
