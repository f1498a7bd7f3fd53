"""TimerLanes: reads and writes the timers of one queue for one topic. proto/delays.py describes them."""

from __future__ import annotations

import re
import struct
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, suppress
from itertools import starmap
from typing import Final, NamedTuple, TypeAlias

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.topics import Topic, unknown_id
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.service.group.queue.records import read_batches
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.delays import PARTITIONS, READY, lane_of, stay_ms, timer_topic_of
from quorumlog.proto.features import Feature
from quorumlog.proto.reason import Reason
from quorumlog.storage.format.offset_index import BatchRow

_TIMER: Final = struct.Struct("<IQQIqQ")  # the fields of Timer; a record's value has one after the other
TIMERS_MAX: Final = 512  # in one record, and about as many in one command
LISTED: Final = 2**64 - 1  # in place of Timer.granted_at: the state machine lists its job
_POSITION: Final = struct.Struct("<IQ")  # with which a timer begins
_READ_BYTES: Final = TIMERS_MAX * _TIMER.size
_SEARCH_BYTES: Final = 128 * 1024

_Search: TypeAlias = Callable[[bytes], object]  # says whether a batch's body may have a wanted timer


class Timer(NamedTuple):
    """Says when to reopen a job."""

    partition: int
    offset: int
    granted_at: int  # LISTED, or that of the partition, which a seek changes and so ends the timer
    attempts: int  # that have failed
    ready_ms: int  # see EndedTimer
    wait_ms: int


class TimerBatch(NamedTuple):
    """The timers of one record, each with the time that it has left now."""

    lane: int
    offset: int
    may_move: bool  # it has stayed in its lane for long enough
    timers: list[Timer]
    appended_ms: int


class TimerLanes:
    """A view of the current state, for the leader. Its methods raise Refusal and raft.errors."""

    def __init__(
        self, raft_group: RaftGroup, group: Group, topic: Topic, writes: Writes | None = None
    ) -> None:
        """`writes` are those of the call that this is for, if any."""
        self._writes = writes or Writes()
        self.group = group
        self.topic = topic
        self._raft_group = raft_group
        self._name = timer_topic_of(group.group_id, topic.topic_id)

    @property
    def ownership(self) -> Ownership:
        """The queue's state for the topic."""
        if (ownership := self.group.topics.get(self.topic.topic_id)) is None:
            raise Refusal.of(unknown_id(self.topic.topic_id))
        return ownership

    @property
    def lists(self) -> bool:
        """Whether the state machine lists the jobs of new timers."""
        return self._raft_group.machine.has(Feature.WAITING_JOBS)

    def unread(self, lane: int) -> range:
        """Return the offsets of a lane's records that the queue has not read."""
        lanes, timers = self._raft_group.machine.topics.named(self._name), self.ownership.timers
        if lanes is None or timers is None:
            return range(0)
        return range(timers.heads[lane], lanes.partitions[lane].next_offset)

    @property
    def is_empty(self) -> bool:
        """Whether the queue has read all timers."""
        return not any(map(self.unread, range(PARTITIONS)))

    def may_be_due(self, lane: int) -> bool:
        """Return False if a lane's first timer need not move yet. It does no I/O."""
        lanes, unread = self._raft_group.machine.topics.named(self._name), self.unread(lane)
        if lanes is None or not unread:
            return False
        offset_indexes = self._raft_group.machine.offset_indexes
        first = self._raft_group.reader.look_up_now(
            lambda: offset_indexes.rows(lanes.topic_id, lane, unread.start, 0, 1)
        )
        return not first or self._waited_ms(first[0][1]) >= _stay_ms(lane, first[0][1])

    def is_valid(self, timer: Timer) -> bool:
        """Return whether the state machine knows a timer: it is listed, or from after the last seek."""
        if timer.granted_at == LISTED:
            waiting = self.ownership.waiting(timer.partition)
            return timer.offset in waiting.listed or timer.offset in waiting.ended
        return self.ownership.granted_at[timer.partition] == timer.granted_at

    def is_ended(self, timer: Timer) -> bool:
        """Return whether a timer's job is cancelled or deleted."""
        if timer.granted_at == LISTED:
            return timer.offset in self.ownership.waiting(timer.partition).ended
        is_deleted = timer.offset < self.topic.partitions[timer.partition].start_offset
        return is_deleted or timer.offset in self.ownership.waiting(timer.partition).cancelled

    async def read(
        self, lane: int, first: int, search: _Search | None = None
    ) -> tuple[list[TimerBatch], int]:
        """Return some records of a lane from `first` on, and the next offset. It also raises StorageError."""
        if (lanes := self._raft_group.machine.topics.named(self._name)) is None:
            raise Refusal.of(unknown_id(self.topic.topic_id))
        partition = lanes.partitions[lane]
        offsets = range(max(first, partition.start_offset), partition.next_offset)
        if not offsets:
            return [], offsets.stop
        read, following = await read_batches(
            self._raft_group,
            TopicPartition(lanes, lane),
            offsets,
            _SEARCH_BYTES if search else _READ_BYTES,
            may_match=search,
        )
        batches = []
        for row, columns in read:
            waited_ms = self._waited_ms(row)
            stored = map(Timer._make, _TIMER.iter_unpack(b"".join(filter(None, columns.values))))
            timers = [each._replace(wait_ms=max(0, each.wait_ms - waited_ms)) for each in stored]
            batches.append(
                TimerBatch(
                    lane, row.base_offset, waited_ms >= _stay_ms(lane, row), timers, row.append_time_ms
                )
            )
        return batches, following

    async def pending(
        self, lanes: Iterable[int], search: _Search | None = None
    ) -> AsyncGenerator[tuple[TimerBatch, Timer], None]:
        """Yield the timers of the jobs that wait in these lanes, and of those that arrive meanwhile."""
        for lane in lanes:
            offset = 0
            while (offset := max(offset, self.unread(lane).start)) < self.unread(lane).stop:
                await yield_now()
                batches, offset = await self.read(lane, offset, search)
                for batch in batches:
                    for timer in batch.timers:
                        if self.is_valid(timer) and not self.is_ended(timer):
                            yield batch, timer

    async def find(
        self, number: int, offsets: Collection[int]
    ) -> AsyncGenerator[tuple[TimerBatch, Timer], None]:
        """Yield the unlisted timers of some jobs. It scans the lanes, but decodes only the matches."""
        lowest, is_open = self.ownership.waiting(number).lowest_unlisted, self.ownership.is_open
        wanted = {each for each in offsets if each >= lowest and not is_open(number, each)}
        if wanted:
            pattern = re.compile(b"|".join(re.escape(_POSITION.pack(number, each)) for each in wanted))
            # A timer only moves to the end of its lane or of a lower one, so this order cannot miss it.
            async with aclosing(self.pending(reversed(range(PARTITIONS)), pattern.search)) as pending:
                async for batch, timer in pending:
                    if timer.partition == number and timer.offset in wanted and timer.granted_at != LISTED:
                        yield batch, timer

    def move(self) -> entry_pb2.MoveJobs:
        """Return an operation that changes nothing yet."""
        return entry_pb2.MoveJobs(
            group_id=self.group.group_id, topic_id=self.topic.topic_id, lists=self.lists
        )

    def part(self, move: entry_pb2.MoveJobs, partition: int) -> entry_pb2.MovedJobs:
        """Return the part of an operation that is about one partition, as the queue has it now."""
        return part_of(move, partition, self.ownership.granted_at[partition])

    async def begin(self) -> None:
        """Give the queue an offset in each partition in which it has none."""
        ownership = self.group.topics.get(self.topic.topic_id)
        if ownership is None or not all(ownership.offsets):
            (move := self.move()).begins = True
            await self.commit(move)

    async def commit(
        self,
        move: entry_pb2.MoveJobs,
        timers: Sequence[Timer] = (),
        together: Sequence[entry_pb2.Operation] = (),
    ) -> None:
        """Replicate one command that appends `timers`, applies `move`, and then the operations `together`."""
        by_lane: dict[int, list[Timer]] = {}
        for timer in timers:
            moved, lane = self.part(move, timer.partition), lane_of(timer.wait_ms)
            by_lane.setdefault(lane, []).append(timer._replace(granted_at=LISTED) if move.lists else timer)
            if not move.lists:
                moved.lowest = min(moved.lowest, timer.offset) if moved.HasField("lowest") else timer.offset
            if lane == READY and (move.lists or not (move.read_until and move.lane == READY)):
                moved.due.append(timer.offset)
        topic_id = await self._created() if timers else 0
        operations, bodies = [], []
        for lane, own in sorted(by_lane.items()):
            for first in range(0, len(own), TIMERS_MAX):
                some = own[first : first + TIMERS_MAX]
                value = b"".join(starmap(_TIMER.pack, some))
                header, body = encode_batch([Record(value, timestamp_ms=self._raft_group.machine.time_ms)])
                header.last_timestamp_ms += max(each.wait_ms for each in some)
                append = entry_pb2.Append(topic_id=topic_id, partition=lane, batch=header)
                operations.append(entry_pb2.Operation(append=append))
                bodies.append(body)
        operations += [entry_pb2.Operation(move_jobs=move), *together]
        proposal = proposal_of(self._raft_group, operations, tuple(bodies))
        await self._writes.follow(self._raft_group.consensus.propose(proposal, PROPOSAL_S))

    async def _created(self) -> int:
        topics = self._raft_group.machine.topics
        if topics.named(self._name) is None:
            await create_lanes(self._raft_group, self._name, PROPOSAL_S)
        if (lanes := topics.named(self._name)) is None:  # its queue or topic was deleted
            raise Refusal.of(unknown_id(self.topic.topic_id))
        return lanes.topic_id

    def _waited_ms(self, row: BatchRow) -> int:
        return self._raft_group.stopwatch.since_entry_ms(row.raft_index, row.append_time_ms)


async def create_lanes(raft_group: RaftGroup, name: str, timeout_s: float) -> None:
    """Create a hidden topic, unless it exists. Raises Refusal, raft.errors."""
    creation = entry_pb2.Operation(create_topic=entry_pb2.CreateTopic(name=name, partitions=PARTITIONS))
    try:
        await propose_one(raft_group, creation, timeout_s, solo=True)
    except Refusal as refusal:
        if refusal.refused.reason is not Reason.TOPIC_EXISTS:
            raise


def part_of(move: entry_pb2.MoveJobs, partition: int, granted_at: int) -> entry_pb2.MovedJobs:
    """Return the part of an operation that is about one partition, adding it if necessary."""
    with suppress(StopIteration):
        return next(each for each in reversed(move.partitions) if each.partition == partition)
    return move.partitions.add(partition=partition, granted_at=granted_at)


def _stay_ms(lane: int, row: BatchRow) -> int:
    return stay_ms(lane, row.last_timestamp_ms - row.first_timestamp_ms)
