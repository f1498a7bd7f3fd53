"""Regroups the batches of one topic into batches for its copy, without an object for each record."""

from __future__ import annotations

import time
from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate
from operator import add, length_hint
from typing import TypeAlias

from quorumlog.client.base.records import RecordBatch
from quorumlog.proto.batch import Record
from quorumlog.proto.delays import Headers, in_copy

# The bytes that a record with these headers counts against a limit, besides its key, value and headers.
Overhead: TypeAlias = Callable[[Headers], int]


class SourceColumns:
    """The records of a source batch, as they are written to the topic `new_name`."""

    def __init__(self, batch: RecordBatch, new_name: str, overhead: Overhead) -> None:
        count = len(batch)
        self.values = batch.values
        self.keys = batch.keys or [None] * count
        self.timestamps_ms = batch.timestamps_ms
        self.headers: list[Headers] = [()] * count
        self.has_delays = False
        # length_hint() is len(), except that it returns 0 for None.
        self.sizes: list[int] = list(map(add, map(length_hint, self.values), map(length_hint, self.keys)))
        overheads = [overhead(())] * count
        now_ms, appended_ms = (
            time.time_ns() // 1_000_000,
            batch.append_times_ms if batch.columns.headers else (),
        )
        for at in range(count) if batch.columns.headers else ():
            if headers := batch.columns.headers.get(batch.first + at):
                delayed = in_copy(headers, batch.topic, new_name, now_ms - appended_ms[at])
                self.has_delays |= delayed is not None
                self.headers[at] = headers = delayed or headers
                self.sizes[at] += Record(None, headers=headers).size
                overheads[at] = overhead(headers)
        # The counted bytes before each record, and after the last.
        self.bounds: list[int] = list(accumulate(map(add, self.sizes, overheads), initial=0))

    def end_within(self, first: int, free_bytes: int, *, is_alone: bool) -> int:
        """Return the end of the records from `first` on that fit. If `is_alone`, one record always fits."""
        end = bisect_right(self.bounds, self.bounds[first] + free_bytes) - 1
        return max(end, first + 1 if is_alone else first)


class TargetColumns:
    """Collects the records of one batch for the copy."""

    def __init__(self) -> None:
        self.values: list[bytes | None] = []
        self.keys: list[bytes | None] = []
        self.timestamps_ms: list[int] = []
        self.headers: list[Headers] = []
        self.largest = 0  # bytes of one record's key, value and headers
        self.size = 0  # counted bytes, including the overhead
        self.has_delays = False  # it may have delayed jobs

    def extend(self, source: SourceColumns, first: int, end: int) -> int:
        """Add the source's records at positions [first, end), and return their counted bytes."""
        self.values += source.values[first:end]
        self.keys += source.keys[first:end]
        self.timestamps_ms += source.timestamps_ms[first:end]
        self.headers += source.headers[first:end]
        self.largest = max([self.largest, *source.sizes[first:end]])
        self.has_delays |= source.has_delays
        size = source.bounds[end] - source.bounds[first]
        self.size += size
        return size
