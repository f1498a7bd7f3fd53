"""Extents: the range of one partition's offsets that each file holds, in offset order."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import compress
from typing import Final

from quorumlog.storage.format.offset_index import Span

# One step of loading the catalogue reads at most this much, which takes about 2 ms of CPU.
STEP_FILES: Final = 32
STEP_EXTENTS: Final = 2_000


class Extents:
    """One partition's offset range and size in each file, as parallel arrays. End offsets ascend strictly."""

    __slots__ = ("_largest_ms", "_totals", "ends", "files")

    def __init__(self) -> None:
        self.files = array("Q")  # the base of a segment, or the checksum of an archive file
        self.ends = array("Q")  # the offset after the extent
        self._largest_ms = array("q")  # no record has a larger timestamp
        self._totals = array("q", [0])  # running body bytes: extent n has totals[n + 1] - totals[n]

    def __len__(self) -> int:
        return len(self.ends)

    def append(self, file: int, end: int, size: int, largest_ms: int) -> None:
        """Add a file as the newest, with the partition's end offset, size and largest timestamp in it."""
        self.files.append(file)
        self.ends.append(end)
        self._largest_ms.append(largest_ms)
        self._totals.append(self._totals[-1] + size)

    def prepend(self, file: int, end: int, size: int, largest_ms: int) -> None:
        """Add a file as the oldest, with the partition's end offset, size and largest timestamp in it."""
        self.files.insert(0, file)
        self.ends.insert(0, end)
        self._largest_ms.insert(0, largest_ms)
        self._totals.insert(0, self._totals[0] - size)

    def drop(self, count: int) -> None:
        """Forget the `count` oldest files."""
        del self.files[:count], self.ends[:count], self._largest_ms[:count], self._totals[:count]

    def file_at(self, offset: int) -> int | None:
        """Return the first file that holds `offset` or a later offset, or None."""
        number = bisect_right(self.ends, offset)
        return self.files[number] if number < len(self.files) else None

    def size_from(self, offset: int) -> int:
        """Return the partition's bytes in the files that hold `offset` or later offsets."""
        return self._totals[-1] - self._totals[bisect_right(self.ends, offset)]

    def in_segments(self, first_base: int, end_base: int) -> tuple[int, int]:
        """Return the partition's bytes in the segments from Raft index `first_base` to before `end_base`.

        Also return the first of those segments that has records of the partition, or `end_base` if none has.
        """
        first, end = bisect_left(self.files, first_base), bisect_left(self.files, end_base)
        return self._totals[end] - self._totals[first], self.files[first] if first < end else end_base

    def start_keeping(self, size: int) -> int:
        """Return the highest offset at a file boundary after which at least `size` bytes remain, or 0."""
        count = bisect_right(self._totals, self._totals[-1] - size) - 1
        return self.ends[count - 1] if count > 0 else 0

    def skip_older(self, offset: int, time_ms: int, last_ms: Callable[[int], int]) -> int:
        """Advance an offset past the files whose last append time, `last_ms(file)`, is before `time_ms`.

        The times may be unsorted, since each is the maximum over all partitions in the file. Binary search is
        still safe: if one file is too old, this partition's records in all earlier files are too old as well.
        """
        first = bisect_right(self.ends, offset)
        number = bisect_left(self.files, time_ms, first, key=last_ms)
        return self.ends[number - 1] if number > first else offset

    def spans(self, offset: int, timestamp_ms: int) -> Iterator[Span]:
        """Yield each file's offset range from `offset` on, if it may have a timestamp >= `timestamp_ms`."""
        first = bisect_right(self.ends, offset)
        for number in compress(range(first, len(self)), map(timestamp_ms.__le__, self._largest_ms[first:])):
            begin = self.ends[number - 1] if number > first else offset
            yield Span(self._largest_ms[number], begin, self.ends[number])

    def refine(self, span: Span, start: int) -> None:
        """Remember the partition's largest timestamp in a file, if `span` covers all its records there."""
        number = bisect_left(self.ends, span.end)
        if number < len(self) and self.ends[number] == span.end:
            begin = max(start, self.ends[number - 1] if number else 0)
            if span.first <= begin:
                self._largest_ms[number] = span.largest_ms
