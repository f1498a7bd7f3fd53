"""Finds records by their producer timestamps, which are not ordered.

A search skips files by their largest timestamps, which are kept in memory, scans the index of one file, and
decodes one batch. Batches that cannot be decoded are skipped.

A native batch that was stored below feature level 4 may have a larger timestamp than its header shows. For
these, the append time serves as the upper bound instead, which fails only for a timestamp in the future.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from functools import partial
from heapq import heappop, heappush
from typing import Final, NamedTuple

from quorumlog.node.base.decoding import longest_us, usual_us
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.leader_epochs import NO_EPOCH
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import MAX_BYTES, Isolation, TopicPartition, ignore_lost
from quorumlog.proto.batch import ENCODING_COLUMNS, BatchError, decode_checked_batch
from quorumlog.storage.format.offset_index import NO_TIMESTAMP, BatchRow, Span

_ROWS: Final = 128  # per lookup


class TimestampedOffset(NamedTuple):
    """The timestamp and offset of a record."""

    timestamp_ms: int
    offset: int


class TimeIndex:
    """Serves ListOffsets by timestamp. All methods raise what Reader raises."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._offset_indexes = raft_group.machine.offset_indexes

    async def first_at(self, place: TopicPartition, timestamp_ms: int) -> TimestampedOffset | None:
        """Return the first record with at least this timestamp."""
        found = await self._first_indexed_at(place, timestamp_ms)
        end = place.partition.next_offset if found is None else found.offset
        async with aclosing(self._unindexed(place, timestamp_ms, end)) as earlier:
            return await anext(earlier, None) or found

    async def largest(self, place: TopicPartition) -> TimestampedOffset | None:
        """Return the offset and timestamp of the partition's first record with the largest timestamp."""
        if (found := await self._largest_indexed(place)) is None:
            return None
        async for each in self._unindexed(place, found.timestamp_ms, place.partition.next_offset):
            found = min(found, each, key=lambda record: (-record.timestamp_ms, record.offset))
        return found

    async def _unindexed(
        self, place: TopicPartition, timestamp_ms: int, end: int
    ) -> AsyncGenerator[TimestampedOffset]:
        """Yield the records before `end` with at least this timestamp, from batches that may hide them."""
        epochs = self._raft_group.machine.leader_epochs
        offset, _ = await self._raft_group.lookups.offset_at_time(place, timestamp_ms)
        while rows := await self._next_rows(place, offset, end):
            for row in rows:
                if epochs.of_entry(row.raft_index) != NO_EPOCH:  # it was written at feature level 4
                    return
                if row.encoding == ENCODING_COLUMNS and row.span > 2:
                    for each in await self._records(place, row):
                        if each.timestamp_ms >= timestamp_ms and each.offset < end:
                            yield each
            offset = rows[-1].next_offset
            await yield_now()

    async def _first_indexed_at(self, place: TopicPartition, timestamp_ms: int) -> TimestampedOffset | None:
        offset, end = await self._reader.earliest(place), place.partition.next_offset

        def next_file() -> Span | None:
            return next(self._offset_indexes.file_spans(*place.key, offset, timestamp_ms), None)

        while offset < end and (file := await self._reader.look_up(next_file)):
            async for block in self._blocks(place, file):
                for row in await self._rows(place, block) if block.largest_ms >= timestamp_ms else ():
                    found = await self._records(place, row) if _largest_ms(row) >= timestamp_ms else []
                    if first := next((each for each in found if each.timestamp_ms >= timestamp_ms), None):
                        return first
            offset = file.end
        return None

    async def _largest_indexed(self, place: TopicPartition) -> TimestampedOffset | None:
        """Find the largest timestamp that the indexes know of.

        The indexes store a maximum timestamp per file and batch, but the record that had it may have been
        redacted or trimmed. So these maximums only guide a best-first search of the records.
        """
        start = await self._reader.earliest(place)
        files = await self._reader.look_up(
            lambda: list(self._offset_indexes.file_spans(*place.key, start, NO_TIMESTAMP))
        )
        heap: list[tuple[int, int, str, Span | BatchRow | TimestampedOffset]]
        heap = sorted((-each.largest_ms, each.first, "file", each) for each in files)
        while heap:
            _, _, kind, best = heappop(heap)
            if isinstance(best, TimestampedOffset):
                return best
            if isinstance(best, BatchRow):
                records = await self._records(place, best)
                if found := max(records, key=lambda each: each.timestamp_ms, default=None):
                    heappush(heap, (-found.timestamp_ms, found.offset, "record", found))
            elif kind == "block":
                for row in await self._rows(place, best):
                    heappush(heap, (-_largest_ms(row), row.base_offset, "batch", row))
            else:
                async for block in self._blocks(place, best):
                    heappush(heap, (-block.largest_ms, block.first, "block", block))
        return None

    async def _blocks(self, place: TopicPartition, file: Span) -> AsyncIterator[Span]:
        offset, largest_ms, thinned_at = file.first, NO_TIMESTAMP, place.topic.thinned_at
        while (offset := max(offset, place.partition.start_offset)) < file.end:
            await yield_now()
            blocks = await self._reader.look_up(partial(self._offset_indexes.block_spans, *place.key, offset))
            if not blocks:
                return
            for block in blocks:
                offset, largest_ms = block.end, max(largest_ms, block.largest_ms)
                yield block
        if thinned_at == place.topic.thinned_at:  # an undo may have restored records meanwhile
            scanned, start = file._replace(largest_ms=largest_ms), place.partition.start_offset
            self._reader.look_up_now(partial(self._offset_indexes.refine, *place.key, start, scanned))

    async def _rows(self, place: TopicPartition, block: Span) -> list[BatchRow]:
        rows: list[BatchRow] = []
        while more := await self._next_rows(place, rows[-1].next_offset if rows else block.first, block.end):
            rows += more
        return rows

    async def _next_rows(self, place: TopicPartition, offset: int, end: int) -> list[BatchRow]:
        if (offset := max(offset, place.partition.start_offset)) >= end:
            return []
        lookup = partial(self._offset_indexes.rows, *place.key, offset, _ROWS * MAX_BYTES, _ROWS, end)
        return [row for _, row in await self._reader.look_up(lookup)]

    async def _records(self, place: TopicPartition, row: BatchRow) -> list[TimestampedOffset]:
        if not row.count or (first := max(row.base_offset, place.partition.start_offset)) >= row.next_offset:
            return []
        found: list[TimestampedOffset] = []
        for stored, body in await self._encoder.batches(
            await self._reader.select(place, first, 0, Isolation.UNCOMMITTED, on_lost=ignore_lost)
        ):
            async with self._raft_group.conversions.reads.permit(longest_us(stored, body)) as permit:
                decode = partial(_timestamps, stored, body, first)
                found += await permit.run_in_thread(decode, usual_us(stored.count, len(body)))
        return found


def _timestamps(row: BatchRow, body: bytes, first: int) -> list[TimestampedOffset]:
    try:
        columns = decode_checked_batch(row.header(), body)
    except BatchError:
        return []
    pairs = zip(columns.timestamp_deltas or [0] * row.count, columns.offset_deltas, strict=True)
    found = (TimestampedOffset(row.first_timestamp_ms + ms, row.base_offset + delta) for ms, delta in pairs)
    return [each for each in found if each.offset >= first]


def _largest_ms(row: BatchRow) -> int:
    return max(row.first_timestamp_ms, row.last_timestamp_ms)
