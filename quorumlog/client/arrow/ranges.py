"""TopicRange: the fixed offsets that a scan reads."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from typing import Final, TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import OFFSET_MAX, partition_number, whole_number
from quorumlog.client.base.records import RecordBatch
from quorumlog.client.base.topic_partition import Offsets, TopicPartition, parse_partition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.offsets import freshness, look_up
from quorumlog.client.consumer.options import ConsumerOptions, end_offset, partition_numbers
from quorumlog.client.consumer.starts import EARLIEST, LATEST, Start, StartAt, parse_start
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import MIB
from quorumlog.proto.token import Token, raft_index_in

Bound: TypeAlias = "Start | Offsets | Mapping[int, int]"
Chunk: TypeAlias = list[RecordBatch]  # consecutive batches of one partition; never empty
Chunks: TypeAlias = AsyncGenerator[Chunk, None]

_CHUNK_BYTES: Final = 2 * MIB  # enough to amortize the calls into pyarrow
_HELD_BYTES: Final = 8 * MIB  # the expected size of the partitions that are fetched together
_RECORD_BYTES: Final = 128  # the memory of a decoded record besides its content
_GUESSED_BYTES: Final = 1024  # of a record, before the first has arrived


@dataclass(frozen=True, slots=True)
class TopicRange:
    """Offsets of one topic. Every replica that has reached `token` has all of them."""

    topic: str
    topic_id: int
    token: bytes
    offsets: Mapping[int, range]  # by partition
    resumed: frozenset[int] = frozenset()  # the partitions whose earlier records another scan may have read
    is_strict: bool = True

    def __str__(self) -> str:
        return f"{self.topic} (id {self.topic_id}), {self.span} offsets"

    @property
    def span(self) -> int:
        """The number of offsets. After a compaction there are fewer records."""
        return sum(map(len, self.offsets.values()))

    def divided(self, count: int) -> list[TopicRange]:
        """Return 1 to `count` consecutive parts, whose spans differ by at most one."""
        span = self.span
        count = max(1, min(count, span))
        parts: list[dict[int, range]] = [{} for _ in range(count)]
        number = done = 0
        for partition, left in self.offsets.items():
            while left:
                part_end = span * (number + 1) // count
                taken = left[: part_end - done]
                parts[number][partition] = taken
                left = left[len(taken) :]
                done += len(taken)
                if done == part_end:
                    number += 1
        return [replace(self, offsets=part) for part in parts]

    async def chunks(self, connection: Connection, max_rows: int, preferred: str = "") -> Chunks:
        """Return one partition after another, from the node with the id `preferred` while it works."""
        consumer: AsyncConsumer = AsyncConsumer(
            connection, (), ConsumerOptions(max_buffered_bytes=_CHUNK_BYTES)
        )
        chunk: Chunk = []
        rows = size = 0
        try:
            async with aclosing(self._batches(consumer, preferred)) as batches:
                async for batch in batches:
                    for piece in _pieces(batch, max_rows):
                        is_full = rows + len(piece) > max_rows or size >= _CHUNK_BYTES
                        if chunk and (is_full or piece.partition != chunk[0].partition):
                            yield chunk
                            chunk = []
                            rows = size = 0
                        chunk.append(piece)
                        rows += len(piece)
                        size += piece.columns.size
            if chunk:
                yield chunk
        except (errors.TopicReplaced, errors.OffsetOutOfRange) as error:
            error.hint = "records of this scan no longer exist; create a new scan of those that remain"
            error.__notes__ = [error.hint]  # in place of the advice for consumers
            raise
        finally:
            await consumer.close()

    async def _batches(self, consumer: AsyncConsumer, preferred: str) -> AsyncGenerator[RecordBatch, None]:
        """Yield the batches by partition. Small partitions are fetched together, to share their reads."""
        left = deque(partition for partition, offsets in self.offsets.items() if offsets)
        seen_bytes, seen_records = _GUESSED_BYTES, 1
        while left:
            first = left.popleft()
            held: dict[int, list[RecordBatch]] = {}  # of the partitions after the first
            offsets_left = _HELD_BYTES * seen_records // seen_bytes - len(self.offsets[first])
            while left and (offsets_left := offsets_left - len(self.offsets[left[0]])) >= 0:
                held[left.popleft()] = []
            consumer._start_at([self._cursor(each) for each in (first, *held)], preferred)
            held_bytes = 0
            while (batch := await consumer.getbatch(merged=True)) is not None:
                size = batch.columns.size + len(batch.columns) * _RECORD_BYTES
                seen_bytes, seen_records = seen_bytes + size, seen_records + len(batch.columns)
                if batch.partition == first:
                    yield batch
                elif (held_bytes := held_bytes + size) <= 2 * _HELD_BYTES:
                    held[batch.partition].append(batch)
                else:  # their records are larger than the earlier ones, so they are fetched again later
                    consumer._unassign([TopicPartition(self.topic, each) for each in held])
                    left.extendleft(reversed(held))
                    held = {}
            for partition in list(held):
                for batch in held.pop(partition):
                    yield batch

    def _cursor(self, partition: int) -> Cursor:
        offsets, token = self.offsets[partition], Token(self.token)
        cursor = Cursor(
            self.topic, partition, offsets.start, offsets.stop, token=token, topic_id=self.topic_id
        )
        # Every split and every repeated read belongs to the one reader that began when the range was fixed.
        cursor.strict, cursor.is_new = self.is_strict, False
        cursor.began = 0 if partition in self.resumed else raft_index_in(token)
        return cursor


def _pieces(batch: RecordBatch, max_rows: int) -> list[RecordBatch]:
    if len(batch) <= max_rows:
        return [batch]
    firsts = range(batch.first, batch.last, max_rows)
    return [replace(batch, first=first, last=min(first + max_rows, batch.last)) for first in firsts]


async def resolve(
    connection: Connection, topic: str, partitions: Sequence[int] | None, start: Bound, end: Bound
) -> TopicRange:
    """Fix a range with linearizable reads. Raises InvalidRequest, OffsetOutOfRange."""
    starts = _parsed("start", start, topic)
    ends = _parsed("end", end, topic)
    chosen = partition_numbers(partitions)
    fresh = freshness(connection, "linearizable")
    deadline = connection.deadline()
    described = await connection.call(
        service_pb2.DescribeTopicRequest(name=topic, **fresh), deadline=deadline
    )
    topic_id = described.topic.topic_id
    existing = range(len(described.topic.partitions))
    for named in (chosen, starts, ends):
        if isinstance(named, tuple | dict) and (unknown := set(named).difference(existing)):
            raise errors.UnknownPartition(f"{topic} has partitions 0 to {existing[-1]}, got {min(unknown)}")
    numbers = existing if chosen is None else sorted(set(chosen))
    wanted = [(number, where) for number in numbers for where in (*_places(starts, ends, number), LATEST)]
    found, token = await look_up(connection, topic, wanted, fresh | {"topic_id": topic_id}, deadline=deadline)
    offsets = {}
    for number, first, last, latest in zip(numbers, found[::3], found[1::3], found[2::3], strict=True):
        _check_written(f"start of {topic}/{number}", first, latest)
        if isinstance(ends, dict):  # one number for all partitions is only an upper bound
            _check_written(f"end of {topic}/{number}", last, latest)
        offsets[number] = range(first, max(first, min(last, latest)))
    resumed = frozenset(
        number
        for number in numbers
        if (_places(starts, ends, number)[0].offset or 0) > described.topic.partitions[number].start_offset
    )
    return TopicRange(topic, topic_id, token, offsets, resumed)


def _parsed(name: str, bound: Bound, topic: str) -> StartAt | dict[int, int]:
    if not isinstance(bound, Mapping):
        return parse_start(bound, name=name)
    offsets = {}
    for key, offset in bound.items():
        named, number = parse_partition(key) if isinstance(key, tuple) else (topic, partition_number(key))
        if named != topic:
            raise errors.UnknownOption(f"{name}: expected offsets of {topic}, got one of {named}")
        offsets[number] = whole_number(name, offset, 0, OFFSET_MAX)
    return offsets


def _places(
    start: StartAt | dict[int, int], end: StartAt | dict[int, int], partition: int
) -> tuple[StartAt, StartAt]:
    if isinstance(start, dict):  # it lacks the partitions that were added since an earlier scan ended there
        start = StartAt(offset=start[partition]) if partition in start else EARLIEST
    if isinstance(end, dict):
        end = StartAt(offset=end_offset(end, partition))
    return start, end


def _check_written(name: str, offset: int, latest: int) -> None:
    if offset > latest:
        message = f"{name}: expected at most {latest}, the partition's end offset, got {offset}"
        raise errors.OffsetOutOfRange(message, metadata={"latest": str(latest)})
