"""Finds records by their producer timestamps, which are not ordered.

A search skips files by their largest timestamps, which are kept in memory, scans the index of one file, and
decodes one batch. For a batch from a native client, the index has only the first and last record's timestamp.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from heapq import heappop, heappush
from typing import Final, NamedTuple

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import MAX_BYTES, TopicPartition
from quorumlog.node.raft_group.yield_budget import yield_now
from quorumlog.proto.batch import decode_checked_batch
from quorumlog.storage.offset_index import NO_TIMESTAMP, BatchRow, Span

_ROWS: Final = 128  # per lookup


class TimestampedOffset(NamedTuple):
    """The timestamp and offset of a record."""

    timestamp_ms: int
    offset: int


class TimeIndex:
    """Serves ListOffsets by timestamp. All methods raise what Reader raises, and BatchError."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._reader = raft_group.reader
        self._offset_indexes = raft_group.machine.offset_indexes

    async def first_at(self, place: TopicPartition, timestamp_ms: int) -> TimestampedOffset | None:
        """Return the first record with at least this timestamp."""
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

    async def largest(self, place: TopicPartition) -> TimestampedOffset | None:
        """Return the offset and timestamp of the partition's first record with the largest timestamp.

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
        offset = block.first
        while (offset := max(offset, place.partition.start_offset)) < block.end:
            lookup = partial(
                self._offset_indexes.rows, *place.key, offset, _ROWS * MAX_BYTES, _ROWS, block.end
            )
            if not (located := await self._reader.look_up(lookup)):
                break
            rows += (row for _, row in located)
            offset = rows[-1].next_offset
        return rows

    async def _records(self, place: TopicPartition, row: BatchRow) -> list[TimestampedOffset]:
        if (first := max(row.base_offset, place.partition.start_offset)) >= row.next_offset:
            return []
        found: list[TimestampedOffset] = []
        for stored, body in await self._reader.batches(await self._reader.select(place, first, 0)):
            loop, executor = asyncio.get_running_loop(), self._raft_group.executor
            found += await loop.run_in_executor(executor, _timestamps, stored, body, first)
        return found


def _timestamps(row: BatchRow, body: bytes, first: int) -> list[TimestampedOffset]:
    columns = decode_checked_batch(row.header(), body)
    pairs = zip(columns.timestamp_deltas or [0] * row.count, columns.offset_deltas, strict=True)
    found = (TimestampedOffset(row.first_timestamp_ms + ms, row.base_offset + delta) for ms, delta in pairs)
    return [each for each in found if each.offset >= first]


def _largest_ms(row: BatchRow) -> int:
    return max(row.first_timestamp_ms, row.last_timestamp_ms)
