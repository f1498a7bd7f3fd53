"""TimeIndex: finds records by their own timestamps, which are in no order.

It keeps the largest timestamp of each block of batches, so a search reads the rows of one block and decodes
one batch. Of a columnar batch only the first and the last timestamp count for that.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import MAX_BYTES, Place
from quorumlog.proto.batch import decode_checked_batch
from quorumlog.storage.view import BatchRow

_BLOCK_ROWS: Final = 2_048
_BLOCKS_MAX: Final = 100_000  # of all partitions: 15 MB


class Found(NamedTuple):
    """A record."""

    timestamp_ms: int
    offset: int


class _Block(NamedTuple):
    largest_ms: int
    first: int
    end: int


class TimeIndex:
    """See the module. All methods raise what Reader raises, and BatchError."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._reader = raft_group.reader
        # The full blocks, by topic id, partition and the topic's `thinned_at`; least recently used first.
        self._blocks: OrderedDict[tuple[int, int, int], list[_Block]] = OrderedDict()
        self._count = 0

    async def first_at(self, place: Place, timestamp_ms: int) -> Found | None:
        """Return the first record with at least this timestamp."""
        for block in await self._blocks_of(place):
            if block.largest_ms >= timestamp_ms:
                async for row in self._rows(place, block.first, block.end):
                    found = await self._records(place, row) if _largest_ms(row) >= timestamp_ms else []
                    if first := next((each for each in found if each.timestamp_ms >= timestamp_ms), None):
                        return first
        return None

    async def largest(self, place: Place) -> Found | None:
        """Return the first record with the largest timestamp."""
        best: Found | None = None
        for block in sorted(await self._blocks_of(place), key=lambda each: -each.largest_ms):
            if best is not None and block.largest_ms <= best.timestamp_ms:
                break
            rows = [row async for row in self._rows(place, block.first, block.end)]
            for row in sorted(rows, key=lambda each: -_largest_ms(each)):
                if best is not None and _largest_ms(row) <= best.timestamp_ms:
                    break  # earlier ones may have lost their largest record to redaction or trimming
                found = [*filter(None, [best]), *await self._records(place, row)]
                best = max(found, key=lambda each: each.timestamp_ms, default=None)
        return best

    async def _blocks_of(self, place: Place) -> list[_Block]:
        key, start, end = (
            (*place.key, place.topic.thinned_at),
            place.partition.start_offset,
            place.partition.next_offset,
        )
        blocks = [each for each in self._blocks.get(key, ()) if each.end > start]
        first, count, largest_ms = blocks[-1].end if blocks else start, 0, -(2**63)
        async for row in self._rows(place, first, end):
            count, largest_ms = count + 1, max(largest_ms, _largest_ms(row))
            if count == _BLOCK_ROWS:
                blocks.append(_Block(largest_ms, first, row.next_offset))
                first, count, largest_ms = row.next_offset, 0, -(2**63)
        self._count += len(blocks) - len(self._blocks.pop(key, ()))
        if blocks:
            self._blocks[key] = blocks
        while self._count > _BLOCKS_MAX:
            self._count -= len(self._blocks.popitem(last=False)[1])
        return [*blocks, _Block(largest_ms, first, end)]

    async def _rows(self, place: Place, offset: int, end: int) -> AsyncIterator[BatchRow]:
        while (offset := max(offset, place.partition.start_offset)) < end:
            selected = self._reader.select(place, offset, _BLOCK_ROWS * MAX_BYTES)
            for _, row in selected.located:
                if row.base_offset < end:
                    yield row
            offset = selected.next_offset
            await asyncio.sleep(0)

    async def _records(self, place: Place, row: BatchRow) -> list[Found]:
        if (first := max(row.base_offset, place.partition.start_offset)) >= row.next_offset:
            return []
        found: list[Found] = []
        for stored, body in await self._reader.batches(self._reader.select(place, first, 0)):
            loop, executor = asyncio.get_running_loop(), self._raft_group.executor
            found += await loop.run_in_executor(executor, _timestamps, stored, body, first)
        return found


def _timestamps(row: BatchRow, body: bytes, first: int) -> list[Found]:
    columns = decode_checked_batch(row.header(), body)
    pairs = zip(columns.timestamp_deltas or [0] * row.count, columns.offset_deltas, strict=True)
    found = (Found(row.first_timestamp_ms + ms, row.base_offset + delta) for ms, delta in pairs)
    return [each for each in found if each.offset >= first]


def _largest_ms(row: BatchRow) -> int:
    return max(row.first_timestamp_ms, row.last_timestamp_ms)
