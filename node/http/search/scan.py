"""The status page's record search, which scans partitions in order of append time.

Each HTTP request scans until it has enough matches, or for SCAN_S. The response has the offsets reached, and
the client sends them back to continue, so the node keeps no state between requests.

Matching runs on the event loop and yields often. A worker thread would slow the loop more, by competing for
the GIL in 5 ms slices. Only large batches are decompressed in a thread.
"""

from __future__ import annotations

import heapq
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.node.base.decoding import usual_us
from quorumlog.node.base.yield_budget import TimedYieldBudget
from quorumlog.node.http.search.record_filter import RecordFilter
from quorumlog.node.http.search.record_json import origin_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, Selection, TopicPartition, ignore_lost
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchColumns, BatchError, Record, decode_batch
from quorumlog.storage.format.offset_index import BatchRow

SCAN_S: Final = 0.25
_INLINE_BYTES: Final = 64 * 1024

Show = Callable[[int, int, Record], dict[str, Any]]  # takes partition, offset and record

WINDOW_BYTES: Final = 64 * 1024  # a larger batch is read alone, and only when it is needed


class PartitionCursor:
    """Iterates over the batches of one partition in either direction, reading a small window at a time.

    Forwards, the next record to read is at the offset `position`; backwards, it is at `position` - 1. The
    caller must update `position` as it consumes records.
    """

    def __init__(
        self, raft_group: RaftGroup, place: TopicPartition, position: int, *, backwards: bool
    ) -> None:
        self.place = place
        self.backwards = backwards
        self.read_bytes = 0
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._lookups = raft_group.lookups
        self._transactions = raft_group.machine.transaction_index
        self._end = place.partition.next_offset
        self.position = min(position, self._end)
        self._origin = self.position
        self._lost_records = raft_group.machine.lost_records
        self._span = 64  # the expected number of offsets in a window
        self._selected: Selection | None = None
        self._batches: list[service_pb2.FetchedBatch] = []  # a stack: the next batch is last

    @property
    def unread(self) -> range:
        """The offsets still to scan in this partition. Retention may delete some at any time."""
        start = self.place.partition.start_offset
        return range(start, self.position) if self.backwards else range(max(start, self.position), self._end)

    @property
    def left(self) -> int:
        return len(self.unread)

    @property
    def lost(self) -> int:
        """The number of lost offsets that the cursor has passed."""
        first, end = sorted((self._origin, self.position))
        first = max(first, self.place.partition.start_offset)
        return sum(map(len, self._lost_records.between(self.place.key, first, end)))

    async def next_time_ms(self, budget: TimedYieldBudget) -> int | None:
        """Return the next batch's append time without reading the batch, or None at the end."""
        if self._batches:
            return self._batches[-1].append_time_ms
        while self.left:
            time_ms = await self._select()
            if time_ms is not None:
                return time_ms
            await budget.rest()
        return None

    async def take(self) -> service_pb2.FetchedBatch | None:
        """Return the next batch, or None if it was deleted meanwhile."""
        selected, self._selected = self._selected, None
        if selected is not None and not self._reader.is_outdated(selected):
            await self._read(selected)
        return self._batches.pop() if self._batches else None

    def origin(self, batch: service_pb2.FetchedBatch) -> dict[str, Any]:
        """Return a batch's encoding, and its transaction's state if that is open or aborted."""
        state = self._transactions.state_of(
            self.place.key, BatchRow.of(batch.header, 0, batch.base_offset, 0, 0)
        )
        return origin_of(batch) | ({"transaction": state} if state else {})

    async def _read(self, selected: Selection) -> None:
        message = await self._encoder.message(selected, split_bytes=WINDOW_BYTES)
        self.read_bytes += selected.size
        batches = service_pb2.FetchResponse.FromString(message).batches
        if not self.backwards:
            self._batches = [each for each in reversed(batches) if end_of(each) > self.position]
        elif selected.next_offset >= self.position:
            self._batches = [each for each in batches if each.base_offset < self.position]
        else:  # the cleaner has moved the batches, or a split ended before the position
            self._span = max(1, (self.position - selected.offset) // 2)
            return
        if not self._batches:  # all are redacted
            self.position = selected.offset if self.backwards else selected.next_offset

    async def _select(self) -> int | None:
        """Select the next batches, and return the append time of the first to read. None: try again."""
        return await (self._select_before() if self.backwards else self._select_after())

    async def _select_after(self) -> int | None:
        self.position = max(self.position, await self._reader.earliest(self.place))
        selected = await self._reader.select(
            self.place, self.position, WINDOW_BYTES, Isolation.UNCOMMITTED, on_lost=ignore_lost
        )
        if not selected.located:
            self.position = selected.next_offset
            return None
        self._selected = selected
        return await self._lookups.append_time_ms(selected.located[0], self.position)

    async def _select_before(self) -> int | None:
        """Select the batches just before the cursor, and return the append time of the last one.

        The log reads only forwards and compaction leaves gaps, so the offset to read from is guessed. After a
        wrong guess the result is None, and the caller must try again.
        """
        first = max(await self._reader.earliest(self.place), self.position - self._span)
        selected = await self._reader.select(
            self.place, first, WINDOW_BYTES, Isolation.UNCOMMITTED, on_lost=ignore_lost
        )
        rows = [each for each in selected.located if each[1].base_offset < self.position]
        if selected.next_offset < self.position:
            self._span = max(1, (self.position - first) // 2)
            return None
        if not rows:
            self.position, self._span = first, self._span * 2
            return None
        self._span += self._span // 4 + 1
        self._selected = selected
        return await self._lookups.append_time_ms(rows[-1], self.position - 1, backwards=True)


def end_of(batch: service_pb2.FetchedBatch) -> int:
    """Return the offset after a batch."""
    return batch.base_offset + batch.header.span


class Scan:
    """Searches records for one HTTP request. `unreadable` counts the records that cannot be decoded."""

    def __init__(self, reads: ConversionQueue, wanted: RecordFilter, limit: int, show: Show) -> None:
        self.records: list[dict[str, Any]] = []
        self.scanned = 0
        self.unreadable = 0
        self._reads = reads
        self._wanted = wanted
        self._limit = limit
        self._show = show
        self._budget = TimedYieldBudget()
        self._until = 0.0

    async def run(self, cursors: Sequence[PartitionCursor]) -> None:
        """Search until enough records match or time runs out. At least one record is always examined."""
        turns: list[tuple[int, int]] = []

        async def line_up(number: int) -> None:
            await self._budget.rest()
            time_ms = await cursors[number].next_time_ms(self._budget)
            if time_ms is not None:
                heapq.heappush(turns, (-time_ms if cursors[number].backwards else time_ms, number))

        for number in range(len(cursors)):
            await line_up(number)
        self._until = time.monotonic() + SCAN_S
        while turns:
            _, number = heapq.heappop(turns)
            if (batch := await cursors[number].take()) is not None:
                await self._search(cursors[number], batch)
            if self._is_over():
                return
            await line_up(number)

    def _is_over(self) -> bool:
        return len(self.records) >= self._limit or time.monotonic() >= self._until

    async def _search(self, cursor: PartitionCursor, batch: service_pb2.FetchedBatch) -> None:
        try:
            columns = await self._decode(batch)
        except BatchError:  # a node stores batch bodies without validating them
            self.unreadable += batch.header.count
        else:
            base, deltas, origin = batch.base_offset, columns.offset_deltas, cursor.origin(batch)
            first = bisect_left(deltas, cursor.place.partition.start_offset - base)
            at = max(first, bisect_left(deltas, cursor.position - base))
            indexes = reversed(range(first, at)) if cursor.backwards else range(at, len(deltas))
            for index in self._wanted.with_exact_key(columns, indexes):
                offset, record = base + deltas[index], columns.record(index)
                cursor.position = offset if cursor.backwards else offset + 1
                self.scanned += 1
                if self._wanted.matches(record):
                    shown = self._show(cursor.place.number, offset, record)
                    self.records.append({**shown, "append_time_ms": batch.append_time_ms, **origin})
                if self._is_over():
                    return
                if self._budget.is_due:
                    await self._budget.rest()
        cursor.position = batch.base_offset if cursor.backwards else end_of(batch)

    async def _decode(self, batch: service_pb2.FetchedBatch) -> BatchColumns:
        header, body = batch.header, batch.body
        decode = partial(decode_batch, header, body)
        work_us = usual_us(header.count, len(body))
        async with self._reads.permit(work_us) as permit:
            if len(body) <= _INLINE_BYTES:
                with suppress(BatchError):  # it may exceed the limit once decompressed
                    return await permit.run(partial(decode, max_batch_bytes=_INLINE_BYTES), work_us)
            return await permit.run_in_thread(decode, work_us)
