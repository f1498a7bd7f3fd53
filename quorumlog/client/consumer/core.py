"""The consumer's state machine, without I/O.

The application calls assign(), seek(), pause() and resume(), and gets records from take() or take_batch().
effects() tells the I/O layer, reading.py, which partitions to start and stop reading. That reports to
arrived(), arrived_run() and ended().

- A partition's records are delivered in order and without duplicates, even if its readers fail or restart.
  order.py checks that once more, wherever records leave.
- A position is the offset of the next record to deliver to the user, not to fetch. Revoking a partition
  discards everything after it, so that another consumer can resume there.
- An error is delivered in order, after the records that precede it. The next read continues past it.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final, Generic, NamedTuple, TypeAlias, cast

from quorumlog.client.base.errors import (
    DeserializationFailed,
    OffsetOutOfRange,
    QuorumlogError,
    TopicReplaced,
    UnknownPartition,
    UnknownTopic,
    UnreadableBatch,
)
from quorumlog.client.base.records import K, Record, RecordBatch, V
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer import order
from quorumlog.client.consumer.buffer import AnyCursor, Buffer, Fetched, size_of
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.deserializers import Deserializers
from quorumlog.client.consumer.handover import Handover
from quorumlog.client.consumer.open_batch import OpenBatch, OpenDecoded
from quorumlog.client.consumer.run import FetchedRun, FetchedRuns
from quorumlog.client.consumer.staging import Staging
from quorumlog.client.consumer.tail_runs import TailRuns
from quorumlog.proto import service_pb2
from quorumlog.proto.invariants import checked
from quorumlog.proto.protocol import BATCH_BYTES_MAX, TURN_RECORDS
from quorumlog.proto.token import Token

# A batch of many records gives way to other partitions after this many.
_LONG_TURN_RECORDS: Final = 2_000


class Failures:
    """Fetch errors that are waiting to be raised to the application, oldest first.

    A deleted topic, or a fetch stream that finds no node, fails many partitions, but is reported only once.
    """

    def __init__(self) -> None:
        self._errors: deque[tuple[TopicPartition, QuorumlogError]] = deque()

    def __bool__(self) -> bool:
        return bool(self._errors)

    @property
    def partitions(self) -> set[TopicPartition]:
        """The partitions whose readers have failed."""
        return {partition for partition, _ in self._errors}

    def add(self, partition: TopicPartition, error: QuorumlogError) -> None:
        """Queue a partition's fetch error for the application's next read."""
        self._errors.append((partition, error))

    def take(self) -> tuple[list[TopicPartition], QuorumlogError]:
        """Remove the oldest error, and return it with all the partitions that it applies to."""
        partition, error = self._errors.popleft()
        same, kept = [partition], deque[tuple[TopicPartition, QuorumlogError]]()
        for other, why in self._errors:
            is_deleted_too = isinstance(error, UnknownTopic) and isinstance(why, UnknownTopic)
            if why is error or (is_deleted_too and other.topic == partition.topic):
                same.append(other)
            else:
                kept.append((other, why))
        self._errors = kept
        return same, error

    def __iter__(self) -> Iterator[tuple[TopicPartition, QuorumlogError]]:
        return iter(self._errors)

    def drop(self, partition: TopicPartition) -> None:
        """Discard a partition's pending fetch errors."""
        if self._errors:
            self._errors = deque(each for each in self._errors if each[0] != partition)


class StartReader(NamedTuple):
    """An instruction to the I/O layer: start fetching a partition at the cursor's offset."""

    cursor: AnyCursor


class StopReader(NamedTuple):
    """An instruction to the I/O layer: stop fetching a partition."""

    partition: TopicPartition


class FindTopic(NamedTuple):
    """Asks the caller of ConsumerCore to look up the start offsets of a deleted and recreated topic."""

    topic: str


Effect: TypeAlias = StartReader | StopReader | FindTopic


class _Obstacle(NamedTuple):
    """An error to deliver in place of a record or batch that cannot be read, or is out of order."""

    error: QuorumlogError
    partition: TopicPartition
    offset: int  # the consumer's position until the user reads again


@checked
class ConsumerCore(Generic[K, V]):
    """Decides what to fetch and what to deliver to the user next.

    Invariants:

    - A partition has a reader only while it is assigned and not paused.
    - No responses or records are buffered for a partition that is unassigned or paused.
    """

    def __init__(self, buffer_bytes: int, deserializers: Deserializers[K, V] | None = None) -> None:
        self.cursors: dict[TopicPartition, AnyCursor] = {}
        self.paused: set[TopicPartition] = set()
        self.handover: Handover[K, V] = Handover()
        self.staging = Staging()  # empty unless defer_deserialization() was called
        self._is_deferred = False
        self._deserializers = deserializers
        self._buffer = Buffer(buffer_bytes)
        self._reading: set[TopicPartition] = set()
        self._failures = Failures()
        self._effects: list[Effect] = []
        self._unpacking: Fetched | None = None
        self._turn_records = 0  # that are left of its turn
        self._open: OpenBatch[K, V] | None = None
        self._suspended: AnyCursor | None = None  # its first response in the buffer is partly delivered
        self._obstacle: _Obstacle | None = None
        self._is_told = False  # the user has seen the obstacle

    def _check(self) -> None:
        active = self.cursors.keys() - self.paused
        assert self.paused <= self.cursors.keys()
        assert self._reading <= active
        assert self._failures.partitions <= self.cursors.keys()
        assert set(self.handover.partitions) <= active
        assert self.staging.offsets.keys() <= active
        assert all(self.cursors[cursor.topic_partition] is cursor for cursor in self._buffer.queued_cursors)
        assert self._obstacle is None or self._obstacle.partition in active
        if self._open is not None and self._open.left:
            assert self._open.partition in active

    def defer_deserialization(self) -> None:
        """Stop deserializing records here; leave them in `staging` for a worker thread to deserialize."""
        self._is_deferred, self._deserializers = True, None

    @property
    def has_effects(self) -> bool:
        """Whether effects() would return any instructions."""
        return bool(self._effects)

    def effects(self) -> list[Effect]:
        """Return the pending I/O instructions (effects), which the caller must execute in order."""
        effects, self._effects = self._effects, []
        return effects

    # Assignment.

    def assign(self, partitions: Iterable[TopicPartition], new: Mapping[TopicPartition, AnyCursor]) -> None:
        """Replace the assignment. `new` has the cursors for the newly assigned partitions."""
        chosen = dict.fromkeys(partitions)
        self.revoke([partition for partition in self.cursors if partition not in chosen])
        self.cursors = {partition: self.cursors.get(partition) or new[partition] for partition in chosen}
        for partition in new:
            self._start(partition)

    def add(self, cursor: AnyCursor, *, is_paused: bool = False) -> None:
        """Assign another partition, but do not fetch it until start()."""
        self.cursors[cursor.topic_partition] = cursor
        if is_paused:
            self.paused.add(cursor.topic_partition)

    def start(self, partition: TopicPartition) -> None:
        """Start fetching a partition that add() has assigned, unless it is paused."""
        self._start(partition)

    def check_assigned(self, partition: TopicPartition) -> None:
        """Raise UnknownPartition unless the partition is assigned."""
        if partition not in self.cursors:
            name = f"{partition.topic}/{partition.partition}"
            raise UnknownPartition(f"{name} is not assigned to this consumer")

    def revoke(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Unassign partitions and return their positions, where the next consumer begins."""
        positions = {partition: self._take_back(partition) for partition in dict.fromkeys(partitions)}
        self._buffer.drop(*(self.cursors[partition] for partition in positions))
        for partition in positions:
            self._clear(partition)
            del self.cursors[partition]
            self.paused.discard(partition)
        return positions

    def seek(self, cursor: AnyCursor) -> None:
        """Move an assigned partition to a new cursor."""
        self._clear(cursor.topic_partition)
        self.cursors[cursor.topic_partition] = cursor
        self._start(cursor.topic_partition)

    def pause(self, partition: TopicPartition) -> None:
        """Stop delivering and buffering a partition's records until resume()."""
        self._rewind(partition)
        self.paused.add(partition)

    def resume(self, partition: TopicPartition) -> None:
        """Resume a paused partition at its position."""
        if partition in self.paused:
            self.paused.discard(partition)
            self._start(partition)

    def replace(self, topic: str, new: Mapping[TopicPartition, AnyCursor]) -> None:
        """Switch from a deleted topic to the new one with the same name."""
        paused = self.paused & new.keys()
        self.revoke([partition for partition in self.cursors if partition.topic == topic])
        self.cursors |= new
        self.paused |= paused
        for partition in new:
            self._start(partition)

    def not_replaced(self, topic: str, error: QuorumlogError) -> None:
        """Handle a failed offset lookup for a recreated topic: queue the error, and restart fetching."""
        partitions = [partition for partition in self.cursors if partition.topic == topic]
        for partition in partitions:
            self._start(partition)
        if partitions:
            self._failures.add(partitions[0], error)

    # For the readers.

    @property
    def has_capacity(self) -> bool:
        """Whether the prefetch buffer has space for more responses."""
        return self._buffer.has_capacity

    def has_undelivered(self, cursor: Cursor) -> bool:
        """Return whether the application has yet to receive records that were fetched for a cursor."""
        is_unpacking = self._unpacking is not None and self._unpacking.cursor is cursor
        is_decoded = self.position(cursor.topic_partition) < cursor.position
        return is_unpacking or is_decoded or cursor in self._buffer.cursors

    def arrived(self, cursor: AnyCursor, response: service_pb2.FetchResponse) -> None:
        """Buffer a response. Raises DataDamaged or MissingExtra with nothing changed."""
        was_caught_up = cursor.fetched >= cursor.high_watermark
        if self.cursors.get(cursor.topic_partition) is cursor and cursor.arrived(response):
            fetched = Fetched(cursor, cursor.unpack(response), size_of(response))
            self._buffer.put(fetched, was_caught_up=was_caught_up)

    def arrived_run(self, cursor: Cursor, run: FetchedRun, token: Token) -> None:
        """Buffer a run of the fetch stream, for an assigned cursor. Raises as `arrived` does."""
        was_caught_up = cursor.fetched >= cursor.high_watermark
        cursor.arrived_run(run, token)
        self._buffer.put(Fetched(cursor, cursor.unpack_run(run), run.size), was_caught_up=was_caught_up)

    def arrived_tail(self, runs: FetchedRuns, cursors: Sequence[Cursor | None], token: Token) -> bool:
        """Buffer a response's runs together if all are at the end of the log. Return whether it did."""
        if self._deserializers is not None or not self._buffer.takes_tail(runs.offsets_before[-1]):
            return False
        if (tail := TailRuns.accept(runs, cursors, token)) is not None:
            self._buffer.put_tail(tail)
        return tail is not None

    def ended(self, cursor: AnyCursor, error: QuorumlogError | None) -> None:
        """Record that a partition's reading reached the end offset, or failed with `error`."""
        partition = cursor.topic_partition
        if self.cursors.get(partition) is cursor and partition in self._reading:
            self._reading.discard(partition)
            if error is not None:
                self._failures.add(partition, error)

    def take_failure(self) -> QuorumlogError | None:
        """Remove and return the oldest fetch error, if any, and restart fetching its partitions."""
        if not self._failures:
            return None
        partitions, error = self._failures.take()
        if isinstance(error, TopicReplaced):
            self._find(partitions[0].topic)
        else:
            for partition in partitions:
                self._start(partition)
        return error

    def find_gaps(self) -> dict[TopicPartition, OffsetOutOfRange]:
        """Return the partitions whose next records were deleted, with their errors. A seek discards those."""
        if not self._failures:
            return {}
        return {
            partition: error
            for partition, error in self._failures
            if isinstance(error, OffsetOutOfRange) and error.earliest > self.position(partition)
        }

    # For the user.

    def position(self, partition: TopicPartition) -> int:
        """Return the offset of the next record for the user."""
        handed_over = self.handover.next_offset(partition)
        return self.taken(partition) if handed_over is None else handed_over

    def taken(self, partition: TopicPartition) -> int:
        """Return the offset after the last record that was delivered to or queued for the application."""
        if self._is_deferred and (staged := self.staging.offsets.get(partition)) is not None:
            return staged
        if self._obstacle is not None and self._obstacle.partition == partition:
            return self._obstacle.offset
        if self._open is not None and self._open.partition == partition and self._open.left:
            return self._open.next_offset
        return self.cursors[partition].next_offset

    @property
    def exhausted(self) -> bool:
        """Whether every partition is decoded up to its end offset. Always False without end offsets."""
        return bool(self.cursors) and all(cursor.finished for cursor in self.cursors.values())

    @property
    def finished(self) -> bool:
        """Whether the application has received all records up to the consumer's end offsets."""
        is_waiting = self._obstacle is not None and not self._is_told
        is_open = self._open is not None and self._open.left > 0
        return not (self.handover or self.staging or is_waiting or is_open or self._buffer) and self.exhausted

    def take(self, max_records: int, max_bytes: int = sys.maxsize) -> list[Record[K, V]]:
        """Return up to `max_records` buffered records, from as many batches as needed.

        No further batch is decoded after `max_bytes` uncompressed bytes, or after 8 MiB. Raises
        UnreadableBatch or DeserializationFailed once the preceding records have been taken.
        """
        self._pass_obstacle()
        if not self._is_deferred:
            return self._take(max_records, max_bytes)
        if taken := self.handover.at_most(max_records):
            return taken
        if not self.staging:
            self.staging.put(cast("list[Record]", self._take(max_records, max_bytes)))
        return self.staging.take(max_records)

    def _take(self, max_records: int, max_bytes: int) -> list[Record[K, V]]:
        if (batch := self.handover.take_batch()) is not None:
            if self._open is not None:  # the merged batch that it was taken from
                batch = self._open.rest(batch.offsets[0])
            self._reopen(batch)
        taken = self.handover.at_most(max_records)
        bytes_left = min(max_bytes, BATCH_BYTES_MAX)
        while len(taken) < max_records and self._obstacle is None:
            if self._open is not None and self._open.left:
                if self._open.taken >= _LONG_TURN_RECORDS and self._must_give_way():
                    self._suspend(self._open)
                    continue
                bytes_left -= self._open.size
                self._take_from(self._open, taken, max_records - len(taken))
            elif taken and bytes_left <= 0:
                break
            elif self._unpacking is None and self._buffer.has_tail:
                bytes_left -= self._take_from_tail(taken, max_records - len(taken), bytes_left)
            elif not self._open_next():
                break
        if not taken:
            self._raise_obstacle()
        return taken

    def take_batch(self, merged: bool = False) -> RecordBatch | None:
        """Return the undelivered records of the next buffered batch, or None. Raises UnreadableBatch."""
        self._pass_obstacle()
        if (batch := self.handover.take_batch()) is not None:
            if merged or batch.columns.parts is None:
                return batch
            self._reopen(batch)  # an interrupted read left it uncut
        if self.handover.records or self._is_deferred:
            self._put_back()
        while self._obstacle is None and not (self._open is not None and self._open.left):
            if not self._open_next():
                break
        if self._obstacle is not None or self._open is None or not self._open.left:
            self._raise_obstacle()
            return None
        cursor, batch = self.cursors[self._open.partition], self._open.take_batch(merged)
        if not self._open.left:
            self._open = None
        base_offset, deltas = batch.base_offset, batch.columns.offset_deltas
        first = base_offset + deltas[batch.first]
        if not order.advance(cursor, first, base_offset + deltas[batch.last - 1]):
            self._refuse(cursor, first)
            self._raise_obstacle()
        return batch

    def hand_over(self, max_records: int, max_bytes: int = sys.maxsize) -> bool:
        """Queue up to `max_records` records for the application thread. Return False if there are none."""
        if self.handover.records:
            return True
        records = self.take(max_records, max_bytes)
        self.handover.put(records)
        return bool(records)  # other threads may have emptied the queue already

    def hand_over_batch(self, merged: bool = False) -> bool:
        """Leave the next batch for the user's thread to collect. Return False if there is none."""
        if (batch := self.take_batch(merged)) is not None:
            self.handover.put_batch(batch)
        return batch is not None

    # For metrics, from any thread.

    @property
    def buffered_bytes(self) -> int:
        """The size of the responses that are not unpacked yet."""
        return self._buffer.size

    @property
    def lags(self) -> dict[TopicPartition, int]:
        """The approximate lag of each partition that is read forwards, for metrics. Thread-safe."""
        waiting = self.handover.counts() + self.staging.counts()
        if (batch := self._open) is not None:
            waiting[batch.partition] += batch.left
        lags = {}
        for partition, cursor in self.cursors.copy().items():
            if isinstance(cursor, Cursor):
                end = cursor.high_watermark if cursor.end is None else min(cursor.end, cursor.high_watermark)
                lags[partition] = max(0, end - cursor.position) + waiting[partition]
        return lags

    # Internal.

    def _start(self, partition: TopicPartition) -> None:
        if partition in self.paused or partition in self._reading:
            return
        if not (cursor := self.cursors[partition]).exhausted:
            self._reading.add(partition)
            self._effects.append(StartReader(cursor))

    def _stop(self, partition: TopicPartition) -> None:
        if partition in self._reading:
            self._reading.discard(partition)
            self._effects.append(StopReader(partition))

    def _clear(self, partition: TopicPartition) -> None:
        """Stop fetching a partition, and discard its records that the application has not received."""
        self._stop(partition)
        self._failures.drop(partition)
        self.handover.drop(partition)
        self.staging.drop(partition)
        if self._obstacle is not None and self._obstacle.partition == partition:
            self._obstacle, self._is_told = None, False
        if self._open is not None and self._open.partition == partition:
            self._open = None
        cursor = self.cursors[partition]
        self._buffer.drop(cursor)
        if self._suspended is cursor:
            self._suspended = None
        if self._unpacking is not None and self._unpacking.cursor is cursor:
            self._unpacking = None

    def _take_back(self, partition: TopicPartition) -> int:
        """Discard a partition's queued records, and return its position, which no thread can then advance."""
        dropped = self.handover.drop(partition)
        return self.taken(partition) if dropped is None else dropped

    def _rewind(self, partition: TopicPartition) -> None:
        """Discard a partition's fetched records, so that reading resumes at the user's position."""
        old = self.cursors[partition]
        if self.handover.next_offset(partition) is not None or partition in self.staging.offsets:
            order.restart(old)
        cursor = old.at(self._take_back(partition))
        cursor.last_delivered = old.last_delivered  # or a pause would hide a position that has moved back
        self._clear(partition)
        self.cursors[partition] = cursor

    def _find(self, topic: str) -> None:
        for partition in self.cursors:
            if partition.topic == topic:
                self._stop(partition)
                self._failures.drop(partition)
        self._effects.append(FindTopic(topic))

    def _open_next(self) -> bool:
        """Decode the next buffered batch, or save its decoding error. Return False if there is none."""
        self._open = None  # its columns are freed before the next ones are made
        if self._unpacking is not None and self._turn_records <= 0 and self._buffer:
            self._buffer.put_back(self._unpacking)
            self._unpacking = None
        while True:
            if self._unpacking is None:
                self._unpacking, self._turn_records = self._buffer.take(), TURN_RECORDS
                if self._unpacking is None:
                    return False
            cursor, batches, _ = self._unpacking
            before = cursor.next_offset
            try:
                for batch in batches:
                    if isinstance(batch, RecordBatch):
                        self._open = OpenBatch(batch, self._deserializers)
                    else:
                        self._open = OpenDecoded(batch, self._deserializers)
                    self._turn_records -= self._open.left
                    return True
            except UnreadableBatch as error:
                offset = min(max(before, error.offset), error.next_offset - 1)
                self._meet(_Obstacle(error, cursor.topic_partition, offset))
                return True
            self._unpacking = None

    def _must_give_way(self) -> bool:
        """Return whether the open batch, which has had a long turn, should let another partition go first.

        Only one decoded batch is set aside at a time, because the buffer does not count its memory.
        """
        if self._unpacking is None or self._suspended is not None:
            return False
        cursor = self._unpacking.cursor
        return isinstance(cursor, Cursor) and self._buffer.has_other_than(cursor)

    def _suspend(self, batch: OpenBatch[K, V]) -> None:
        """Return the rest of the open batch to the buffer."""
        assert self._unpacking is not None
        cursor, batches, size = self._unpacking
        rest, position = batch.rest(), cursor.position

        def resumed() -> Iterator[RecordBatch]:
            self._suspended, cursor.position = None, position
            yield rest

        self._suspended, cursor.position = cursor, batch.next_offset
        self._buffer.put_back(Fetched(cursor, chain(resumed(), batches), size))
        self._open = self._unpacking = None

    def _take_from(self, batch: OpenBatch[K, V], taken: list[Record[K, V]], count: int) -> None:
        before = len(taken)
        try:
            batch.take_into(taken, count)
        except DeserializationFailed as error:
            self._meet(_Obstacle(error, batch.partition, error.record.offset))
        except BaseException:  # the read is interrupted, so the application gets none of `taken`
            self.handover.put(taken)
            self._fetch_again()
            raise
        if len(taken) > before:
            cursor, first = self.cursors[batch.partition], taken[before].offset
            if not order.advance(cursor, first, taken[-1].offset):
                del taken[before:]
                self._refuse(cursor, first)

    def _take_from_tail(self, taken: list[Record[K, V]], count: int, max_bytes: int) -> int:
        """Move up to `count` records of an undivided response to `taken`. Return about their bytes."""
        self._open, at = None, len(taken)
        records, slices, body_bytes = self._buffer.take_tail(count, max_bytes)
        taken += cast("list[Record[K, V]]", records)
        for cursor, first, end in slices:
            if order.advance(cursor, first, end - 1):
                at += end - first
            else:
                del taken[at : at + end - first]
                self._refuse(cursor, first)
        return body_bytes

    def _refuse(self, cursor: AnyCursor, offset: int) -> None:
        """Report an offset that is out of order, and resume its partition after the last delivered one."""
        repaired = order.repaired(cursor)
        self.seek(repaired)
        self._meet(_Obstacle(order.violation(cursor, offset), cursor.topic_partition, repaired.next_offset))

    def _reopen(self, batch: RecordBatch) -> None:
        """Open a batch that has left the core, but that the application has not received."""
        self._open = OpenBatch(batch, self._deserializers)
        order.restart(self.cursors[self._open.partition])

    def _put_back(self) -> None:
        """Undo the splitting of a batch into single records, so its unread rest can be read as a batch."""
        first = next(iter(self.handover.records.copy()), None) or self.staging.first
        if first is None:
            return
        if self._obstacle is None and self._open is not None and self._open.holds(first):
            partition = self._open.partition
            if (offset := self.handover.drop(partition)) is None:
                offset = self.staging.offsets.get(partition)
            self._reopen(self._open.rest(offset))
            self.staging.drop(partition)
        self._fetch_again()

    def _fetch_again(self) -> None:
        """Discard the queued and staged records, whose batches are gone, and restart their partitions."""
        held = [*self.handover.partitions, *map(TopicPartition._make, self.staging.offsets)]
        for partition in dict.fromkeys(held):
            self._rewind(partition)
            self._start(partition)

    def _meet(self, obstacle: _Obstacle) -> None:
        self._obstacle, self._is_told = obstacle, False

    def _raise_obstacle(self) -> None:
        if self._obstacle is not None:
            self._is_told = True
            raise self._obstacle.error from self._obstacle.error.cause

    def _pass_obstacle(self) -> None:
        """Skip an unreadable record or batch once its error has been raised to the application."""
        self.staging.skip_failure()
        if self._is_told:
            self._obstacle, self._is_told = None, False
