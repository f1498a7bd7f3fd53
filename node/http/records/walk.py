"""PartitionCursor: the batches of one partition, forwards or backwards, a small window at a time."""

from __future__ import annotations

from typing import Final

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import Selection, TopicPartition
from quorumlog.node.raft_group.yield_budget import TimedYieldBudget
from quorumlog.proto import service_pb2

WINDOW_BYTES: Final = 64 * 1024  # a larger batch is read alone, and only when it is needed


class PartitionCursor:
    """Iterates over the batches of one partition in either direction, reading a small window at a time.

    `position` is the next offset when reading forwards, and one past it when reading backwards. The caller
    advances it over the records of each batch that it takes.
    """

    def __init__(
        self, raft_group: RaftGroup, place: TopicPartition, position: int, *, backwards: bool
    ) -> None:
        self.place = place
        self.backwards = backwards
        self.read_bytes = 0
        self._reader = raft_group.reader
        self._lookups = raft_group.lookups
        self._end = place.partition.next_offset
        self.position = min(position, self._end)
        self._span = 64  # the expected number of offsets in a window
        self._selected: Selection | None = None
        self._batches: list[service_pb2.FetchedBatch] = []  # a stack: the next batch is last

    @property
    def left(self) -> int:
        """The number of remaining offsets. Retention may reduce it at any time."""
        start = self.place.partition.start_offset
        return max(0, self.position - start if self.backwards else self._end - max(start, self.position))

    async def next_time_ms(self, budget: TimedYieldBudget) -> int | None:
        """Return the next batch's append time without reading the batch, or None at the end."""
        if self._batches:
            return self._batches[-1].append_time_ms
        while self.left:
            time_ms = await (self._select_before() if self.backwards else self._select_after())
            if time_ms is not None:
                return time_ms
            await budget.rest()
        return None

    async def take(self) -> service_pb2.FetchedBatch | None:
        """Return the next batch, or None if it was deleted meanwhile."""
        selected, self._selected = self._selected, None
        if selected is not None and selected.offset >= self.place.partition.start_offset:
            await self._read(selected)
        return self._batches.pop() if self._batches else None

    async def _read(self, selected: Selection) -> None:
        message = await self._reader.message(selected, split_bytes=WINDOW_BYTES)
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

    async def _select_after(self) -> int | None:
        self.position = max(self.position, await self._reader.earliest(self.place))
        selected = await self._reader.select(self.place, self.position, WINDOW_BYTES)
        if not selected.located:
            self.position = selected.next_offset
            return None
        self._selected = selected
        return await self._lookups.append_time_ms(selected.located[0], self.position)

    async def _select_before(self) -> int | None:
        """Try to select a window that ends at the position.

        Its start has to be guessed, because the log reads only forwards and compaction leaves gaps.
        """
        first = max(await self._reader.earliest(self.place), self.position - self._span)
        selected = await self._reader.select(self.place, first, WINDOW_BYTES)
        rows = [each for each in selected.located if each[1].base_offset < self.position]
        if not rows:
            self.position, self._span = first, self._span * 2
            return None
        if selected.next_offset < self.position:
            self._span = max(1, (self.position - first) // 2)
            return None
        self._span += self._span // 4 + 1
        self._selected = selected
        return await self._lookups.append_time_ms(rows[-1], self.position - 1, backwards=True)


def end_of(batch: service_pb2.FetchedBatch) -> int:
    """Return the offset after a batch."""
    return batch.base_offset + batch.header.span
