"""Searches the records of partitions in bounded steps, in the order in which batches were appended.

A step ends when it has enough records, or after SCAN_S. The client gets the cursors' positions and sends them
with its next request, so the node keeps no state between steps.

Records are matched on the event loop, in slices. A thread would delay the loop more, because it holds the GIL
for 5 ms after each of the loop's system calls. Only large batches are decompressed in a thread.
"""

from __future__ import annotations

import asyncio
import heapq
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from typing import Any, Final

from quorumlog.node.http.records.record_filter import RecordFilter
from quorumlog.node.http.records.record_json import origin_of
from quorumlog.node.http.records.walk import PartitionCursor, end_of
from quorumlog.node.raft_group.yield_budget import TimedYieldBudget
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchColumns, BatchError, Record, decode_batch

SCAN_S: Final = 0.25
_INLINE_BYTES: Final = 64 * 1024
_INLINE_RECORDS: Final = 1_000

Show = Callable[[int, int, Record], dict[str, Any]]  # takes partition, offset and record


class Scan:
    """One step of a search. `unreadable` counts the records in batches that cannot be decoded."""

    def __init__(self, executor: Executor, wanted: RecordFilter, limit: int, show: Show) -> None:
        self.records: list[dict[str, Any]] = []
        self.scanned = 0
        self.unreadable = 0
        self._executor = executor
        self._wanted = wanted
        self._limit = limit
        self._show = show
        self._budget = TimedYieldBudget()
        self._until = 0.0

    async def run(self, walks: Sequence[PartitionCursor]) -> None:
        """Search and advance the cursors, always by at least one record. Raises what Reader raises."""
        turns: list[tuple[int, int]] = []

        async def line_up(number: int) -> None:
            await self._budget.rest()
            time_ms = await walks[number].next_time_ms(self._budget)
            if time_ms is not None:
                heapq.heappush(turns, (-time_ms if walks[number].backwards else time_ms, number))

        for number in range(len(walks)):
            await line_up(number)
        self._until = time.monotonic() + SCAN_S
        while turns:
            _, number = heapq.heappop(turns)
            if (batch := await walks[number].take()) is not None:
                await self._search(walks[number], batch)
            if self._is_over():
                return
            await line_up(number)

    def _is_over(self) -> bool:
        return len(self.records) >= self._limit or time.monotonic() >= self._until

    async def _search(self, walk: PartitionCursor, batch: service_pb2.FetchedBatch) -> None:
        try:
            columns = await self._decode(batch)
        except BatchError:  # a node stores batch bodies without validating them
            self.unreadable += batch.header.count
        else:
            base, deltas, origin = batch.base_offset, columns.offset_deltas, origin_of(batch)
            first = bisect_left(deltas, walk.place.partition.start_offset - base)
            at = max(first, bisect_left(deltas, walk.position - base))
            for index in reversed(range(first, at)) if walk.backwards else range(at, len(deltas)):
                offset, record = base + deltas[index], columns.record(index)
                walk.position = offset if walk.backwards else offset + 1
                self.scanned += 1
                if self._wanted.matches(record):
                    shown = self._show(walk.place.number, offset, record)
                    self.records.append({**shown, "append_time_ms": batch.append_time_ms, **origin})
                if self._is_over():
                    return
                if self._budget.is_due:
                    await self._budget.rest()
        walk.position = batch.base_offset if walk.backwards else end_of(batch)

    async def _decode(self, batch: service_pb2.FetchedBatch) -> BatchColumns:
        header, body = batch.header, batch.body
        if len(body) <= _INLINE_BYTES and header.count <= _INLINE_RECORDS:
            with suppress(BatchError):  # it may exceed the limit once decompressed
                return decode_batch(header, body, max_batch_bytes=_INLINE_BYTES)
        return await asyncio.get_running_loop().run_in_executor(self._executor, decode_batch, header, body)
