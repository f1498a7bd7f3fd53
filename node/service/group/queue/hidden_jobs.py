"""HiddenJobs: moves the delayed jobs that were sent below feature level 8 to their own topics.

Such a job itself waits in the lanes of a hidden topic, as proto/delays.py describes, and a restored backup
can bring it back at any time. No worker gets it from there. It passes from lane to lane until it is due, and
then becomes a private job of its own topic. Each move is one atomic command that appends a copy and
acknowledges the original, so a job is never lost or duplicated.

A due job stays in lane 0 for as long as its topic might lose it: see `_accepts`. If its topic is gone, it
becomes a dead letter, or stays if the queue has no dead-letter topic.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Hashable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, TypeAlias

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.settled import Run, Settled
from quorumlog.node.machine.reserved_topics import hidden_jobs_of, is_user_topic
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, TopicPartition
from quorumlog.node.service.group.queue.ack_batcher import AckBatcher, AckTarget
from quorumlog.node.service.group.queue.dead_letters import DeadLetters
from quorumlog.node.service.group.queue.dispatcher import Dispatcher
from quorumlog.node.service.group.queue.gaps import report_lost_jobs
from quorumlog.node.service.group.queue.private_jobs import job_append
from quorumlog.node.service.group.queue.queue_partition import QueuePartition
from quorumlog.node.service.group.queue.records import read_batches
from quorumlog.node.service.group.queue.timer_lanes import TimerLanes
from quorumlog.proto import batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.batch import BatchError, Record
from quorumlog.proto.delays import (
    EXPIRES_HEADER,
    PARTITIONS,
    READY,
    TOPIC_HEADER,
    lane_of,
    own_topic_of,
    stay_ms,
)
from quorumlog.proto.features import Feature
from quorumlog.proto.partitioning import POSITIVE, murmur2
from quorumlog.proto.tasks import errors_of
from quorumlog.storage.errors import Corrupt, NotReplicated
from quorumlog.storage.format.offset_index import BatchRow

logger = logging.getLogger("quorumlog.node.service.group.queue.lanes")  # stable in log output

STRANDED: Final = (
    "it has delayed jobs of a deleted topic: create that topic again, or give the queue a dead-letter topic"
)
_STEP_JOBS: Final = 256  # each takes a command
_RETRY_S: Final = 0.5

_Work: TypeAlias = Coroutine[Any, Any, None]


@dataclass(slots=True)
class _Pass:
    """One pass through a queue's due jobs. Those that it leaves behind get another when `basis` changes."""

    basis: Hashable  # all that decides whether a job can move
    offset: int = 0
    has_stranded: bool = False  # jobs without a topic and without a dead-letter topic


class HiddenJobs:
    """Runs at most one step for each lane of a queue."""

    def __init__(
        self,
        raft_group: RaftGroup,
        ack_batcher: AckBatcher,
        dead_letters: DeadLetters,
        spawn: Callable[[_Work], asyncio.Task[None]],
        wake: Callable[[int], None],
    ) -> None:
        """`spawn` runs a task and logs its errors. `wake` asks for a queue's next dispatch."""
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._ack_batcher = ack_batcher
        self._dead_letters = dead_letters
        self._spawn = spawn
        self._wake = wake
        self._moving: dict[tuple[int, int], asyncio.Task[None]] = {}  # by group id and lane
        self._passes: dict[int, _Pass] = {}  # by group id

    def forward_due(self, dispatcher: Dispatcher) -> None:
        """Move the jobs that have waited long enough to a lane for shorter delays, or to that of due jobs."""
        if (topic := hidden_jobs_of(dispatcher.group, self._machine.topics)) is None:
            return
        for lane in range(1, PARTITIONS):
            try:
                self._check_lane(dispatcher, topic, lane)
            except (Corrupt, NotReplicated) as error:
                logger.warning("%s/%d: cannot read delayed jobs: %s", topic.name, lane, error)

    def place_due(self, dispatcher: Dispatcher, now_s: float) -> None:
        """After a dispatch, move due jobs to their own topics."""
        group = dispatcher.group
        hidden = hidden_jobs_of(group, self._machine.topics)
        if hidden is None or (group.group_id, READY) in self._moving:
            return
        if any(dispatcher.granted_at((hidden.topic_id, lane)) is None for lane in range(PARTITIONS)):
            self._start(group, READY, TimerLanes(self._raft_group, group, hidden).begin())
            return
        partition = dispatcher.partitions.get((hidden.topic_id, READY))
        if partition is None or not dispatcher.has_open_records((hidden.topic_id, READY)):
            self.forget(group.group_id)
            return
        if dispatcher.awaits_reports(now_s):  # a worker may have got one from a leader of the last release
            return
        basis, end = self._basis(dispatcher, partition), hidden.partitions[READY].stable_offset
        current = self._passes.get(group.group_id)
        if current is None or (current.offset >= end and current.basis != basis):
            current = self._passes[group.group_id] = _Pass(basis)
        if current.offset < end:
            self._start(group, READY, self._place_some(dispatcher, hidden, partition, current))

    def is_busy(self, group_id: int) -> bool:
        """Return whether a step is running that may make more jobs of a queue ready."""
        return any(each == group_id for each, _ in self._moving)

    def stop_reason(self, group_id: int) -> str:
        """Return why some due jobs of a queue can never run without an operator, or ""."""
        return STRANDED if (current := self._passes.get(group_id)) and current.has_stranded else ""

    def forget(self, group_id: int) -> None:
        """Drop everything about a queue."""
        self._passes.pop(group_id, None)

    async def flush(self) -> None:
        """Wait for the jobs that are being moved. They may be copies of records that are now redacted."""
        if self._moving:
            await asyncio.wait(self._moving.values())

    def _start(self, group: Group, lane: int, work: _Work) -> None:
        def ended(_task: object) -> None:
            work.close()  # in case the task was cancelled before it began
            del self._moving[group.group_id, lane]
            self._wake(group.group_id)

        task = self._moving[group.group_id, lane] = self._spawn(_pausing_after_errors(work))
        task.add_done_callback(ended)

    # From lane 0 to the job's own topic.

    def _basis(self, dispatcher: Dispatcher, partition: QueuePartition) -> Hashable:
        group = dispatcher.group
        topics = filter(None, map(self._machine.topics.with_id, group.topics))
        accepting = tuple(each.topic_id for each in topics if self._accepts(dispatcher, each))
        withheld = len(partition.in_flight), len(partition.reopened), partition.next_s
        return accepting, withheld, self._machine.topics.version, group.settings.dead_letters

    def _accepts(self, dispatcher: Dispatcher, topic: Topic) -> bool:
        """Return whether a job can be appended to this topic now, without the risk of a loss."""
        ownership, settings = dispatcher.group.topics.get(topic.topic_id), topic.settings
        if ownership is None or not all(ownership.offsets):  # the queue may yet begin after the job
            return False
        is_private = self._machine.has(Feature.PRIVATE_JOBS)
        if settings.is_compacted and not is_private:  # it would replace its key's value
            return False
        if is_private and not (
            settings.retention_ms or settings.retention_bytes or settings.retention_records
        ):
            return True
        # Until a worker can take it, retention might delete it, or the level might rise and keep it private.
        is_paused = dispatcher.group.settings.paused_for_ms > 0
        return not is_paused and dispatcher.worker_of(topic.topic_id) is not None

    async def _place_some(
        self, dispatcher: Dispatcher, hidden: Topic, partition: QueuePartition, current: _Pass
    ) -> None:
        """Continue a pass. Raises Refusal, StorageError, raft.errors."""
        group, place = dispatcher.group, TopicPartition(hidden, READY)
        where = AckTarget(group.group_id, place.key, partition.granted_at)
        lowest = min(
            [partition.first_new, *partition.reopened]
        )  # from level 8, a hidden job may have had a timer
        first = max(current.offset, lowest, place.partition.start_offset)
        offsets = range(first, min(first + _STEP_JOBS, place.partition.stable_offset))
        malformed: list[BatchError] = []
        on_lost = partial(report_lost_jobs, group.name)
        batches, following = await read_batches(
            self._raft_group, place, offsets, DEFAULT_BYTES, on_lost, malformed.append
        )
        jobs = {
            batch.offset(position): record
            for batch in batches
            for position, record in enumerate(batch.columns.records())
        }
        moves: list[_Work] = []
        gaps = Settled()  # of redacted jobs
        for offset in filter(partition.is_free, range(first, following)):
            job, attempts = jobs.get(offset), partition.attempt(offset) - 1
            topic = None if job is None else self._machine.topics.named(own_topic_of(job.headers))
            if job is None and not malformed:
                gaps.add((offset, offset + 1))
            elif job is not None and topic is not None and is_user_topic(topic):
                if self._accepts(dispatcher, topic):
                    moves.append(self._place(group, where, offset, topic, job, attempts))
            elif group.settings.dead_letters:
                why = "it cannot be read" if job is None else "its topic was deleted before it was due"
                moves.append(
                    self._dead_letters.dead_letter(group, where, offset, attempts, why, entry_pb2.ENDED)
                )
            else:
                current.has_stranded = True
        if gaps:
            moves.append(self._ack_batcher.settle(where, gaps.runs))
        await _all_of(moves)
        current.offset = max(first, following)

    async def _place(
        self, group: Group, where: AckTarget, offset: int, topic: Topic, job: Record, attempts: int
    ) -> None:
        near = offset if job.key is None else murmur2(job.key) & POSITIVE
        job = _in_own_topic(job, max(self._raft_group.consensus.cluster_time_ms, self._machine.time_ms))
        is_private = self._machine.has(Feature.PRIVATE_JOBS)
        append, body = job_append(group.name, topic, near, job, attempts=attempts, is_private=is_private)
        await self._commit(append, body, where, (offset, offset + 1))

    async def _commit(self, append: entry_pb2.Operation, body: bytes, where: AckTarget, run: Run) -> None:
        settle = where.settle_runs([run])
        settle.require_open = True
        proposal = proposal_of(self._raft_group, [append, entry_pb2.Operation(settle=settle)], (body,))
        results_of((await self._raft_group.consensus.propose(proposal, PROPOSAL_S)).result)

    # From lane to lane.

    def _check_lane(self, dispatcher: Dispatcher, topic: Topic, lane: int) -> None:
        granted_at = dispatcher.granted_at((topic.topic_id, lane))
        if granted_at is None:  # the queue has no position there yet
            return
        where = AckTarget(dispatcher.group.group_id, (topic.topic_id, lane), granted_at)
        offset = dispatcher.group.topics[topic.topic_id].offset(lane) or 0
        if (where.group_id, lane) in self._moving or offset >= topic.partitions[lane].next_offset:
            return
        offset_indexes = self._machine.offset_indexes
        head = self._raft_group.reader.look_up_now(
            lambda: offset_indexes.rows(topic.topic_id, lane, offset, 0, 1)
        )
        if not head or self._left_ms(where, head[0][1]) is not None:
            self._start(dispatcher.group, lane, self._move(dispatcher.group.name, where, topic, offset))

    def _left_ms(self, where: AckTarget, row: BatchRow) -> int | None:
        """Return a delayed job's remaining delay, or None if it is not yet due to leave its partition."""
        waited_ms = self._raft_group.stopwatch.since_entry_ms(row.raft_index, row.append_time_ms)
        wait_ms = row.last_timestamp_ms - row.first_timestamp_ms
        if waited_ms < stay_ms(where.place[1], wait_ms):
            return None
        return max(0, wait_ms - waited_ms)

    async def _move(self, queue: str, where: AckTarget, topic: Topic, offset: int) -> None:
        """Move delayed jobs to the partition for their remaining delay, or for ready jobs if they are due.

        Raises Refusal, Corrupt, raft.errors.
        """
        reader = self._raft_group.reader
        on_lost = partial(report_lost_jobs, queue)
        selected = await reader.select(
            TopicPartition(topic, where.place[1]), offset, DEFAULT_BYTES, Isolation.COMMITTED, on_lost=on_lost
        )
        message = await self._raft_group.encoder.message(selected)
        fetched = {each.base_offset: each for each in service_pb2.FetchResponse.FromString(message).batches}
        moves, gaps = [], [(offset, selected.gap_end)]  # gaps: of redacted jobs
        for _, row in selected.located:
            left_ms = self._left_ms(where, row)
            if left_ms is None:
                break
            if row.base_offset in fetched:
                moves.append(self._move_one(where, topic, fetched[row.base_offset], left_ms))
            gaps.append((offset, row.base_offset if row.base_offset in fetched else row.next_offset))
            offset = row.next_offset
        if gaps := [(first, end) for first, end in gaps if first < end]:
            moves.append(self._ack_batcher.settle(where, gaps))
        await _all_of(moves)

    async def _move_one(
        self, where: AckTarget, topic: Topic, fetched: service_pb2.FetchedBatch, left_ms: int
    ) -> None:
        header = batch_pb2.BatchHeader()
        header.CopyFrom(fetched.header)
        header.last_timestamp_ms = header.first_timestamp_ms + left_ms
        header.producer_id = header.producer_epoch = header.sequence = 0
        append = entry_pb2.Append(topic_id=topic.topic_id, partition=lane_of(left_ms), batch=header)
        run = fetched.base_offset, fetched.base_offset + header.span
        await self._commit(entry_pb2.Operation(append=append), fetched.body, where, run)


def _in_own_topic(job: Record, now_ms: int) -> Record:
    """Return a hidden job as a record that is appended to its own topic at `now_ms`.

    Its expiry is by the cluster's clock. In its own topic, a worker takes the difference between timestamp
    and append time for the skew of the sender's clock, so the expiry must have the same difference.
    """
    headers = []
    for name, value in job.headers:
        if name == EXPIRES_HEADER and value and value.isdigit():
            headers.append((name, b"%d" % max(0, int(value) + job.timestamp_ms - now_ms)))
        elif name != TOPIC_HEADER:
            headers.append((name, value))
    return replace(job, headers=tuple(headers))


async def _all_of(moves: Sequence[_Work]) -> None:
    """Await all moves, and then raise the first error, if any."""
    for error in filter(None, await errors_of(moves)):
        raise error


async def _pausing_after_errors(work: _Work) -> None:
    try:
        await work
    except Exception:
        await asyncio.sleep(_RETRY_S)  # the end of a step starts the next
        raise
