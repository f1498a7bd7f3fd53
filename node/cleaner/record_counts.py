"""Applies `retention_records` to topics with Kafka transactions, where offsets are no measure of records."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.selection import Isolation, Selection, TopicPartition
from quorumlog.storage.format.offset_index import BatchRow

_STEPS: Final = 64  # index lookups per call and direction; until all batches are counted, more is retained


@dataclass(slots=True)
class CountedRange:
    """A range of one partition's offsets with at least `count` committed records. It reads only indexes."""

    first: int
    end: int
    count: int = 0

    async def start_keeping(self, reader: Reader, place: TopicPartition, limit: int) -> int:
        """Move the range forward, and return an offset after which at least `limit` records remain.

        The partition must not have been rewritten since the last call. Raises the errors of Reader.
        """
        if self.first < (start := place.partition.start_offset):
            self.first, self.end, self.count = start, start, 0
        for _ in range(_STEPS if place.partition.stable_offset - self.first > limit else 0):
            if not (selected := await _select(reader, place, self.end)):
                break
            self.count += sum(_count_from(row, self.end) for _, row in selected.located)
            self.end = selected.next_offset
        for _ in range(_STEPS):
            if self.count <= limit:
                break
            selected = await _select(reader, place, self.first)
            for _, row in selected.located:
                excess, count = self.count - limit, _count_from(row, self.first)
                if count > excess:
                    if row.count == row.span:
                        self.first, self.count = max(self.first, row.base_offset) + excess, limit
                    return self.first
                self.first, self.count = row.next_offset, self.count - count
            self.first = max(self.first, selected.next_offset)
        return self.first


async def _select(reader: Reader, place: TopicPartition, offset: int) -> Selection:
    await yield_now()
    return await reader.select_rows(place, offset, Isolation.COMMITTED)


def _count_from(row: BatchRow, offset: int) -> int:
    """Return how many of a batch's records are certainly at or after an offset."""
    return max(0, row.count - max(0, offset - row.base_offset))
