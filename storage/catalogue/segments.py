"""Records which sealed segment holds which offsets of each partition."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from quorumlog.storage.catalogue.extents import STEP_EXTENTS, STEP_FILES, Extents
from quorumlog.storage.disk.loader import Loader
from quorumlog.storage.errors import Corrupt, Unreadable
from quorumlog.storage.format.offset_index import PartitionKey
from quorumlog.storage.mapped_index import MappedIndex

_NONE = Extents()


class SegmentTimes(NamedTuple):
    """A segment's first and last append time (0 without records), and the next segment's first index."""

    first_append_time_ms: int
    last_append_time_ms: int
    next_base: int


class _Summary(NamedTuple):
    times: SegmentTimes
    extents: list[tuple[PartitionKey, int, int, int]]


class SegmentCatalogue:
    """An in-memory map of which offsets of each partition are in which sealed segment, loaded lazily."""

    def __init__(self, open_offset_index: Callable[[int], MappedIndex], loader: Loader) -> None:
        self.times: dict[int, SegmentTimes] = {}  # by base
        self.holes: dict[int, Corrupt] = {}  # by base
        self._open_offset_index = open_offset_index
        self._loader = loader
        self._extents = defaultdict[PartitionKey, Extents](Extents)
        self._oldest = self._newest = 0  # bases; 0: nothing is loaded
        self._version = 0  # part of a step's key: no result is used twice, or after a repair

    def extents(self, key: PartitionKey) -> Extents:
        """Return a partition's offset range in each of the segments that are loaded so far."""
        return self._extents.get(key) or _NONE

    def load(self, bases: tuple[int, ...], sealed: int, is_enough: Callable[[], bool]) -> None:
        """Load the offset ranges of newly sealed segments, then of older ones until `is_enough()`.

        `bases` lists all segments, of which the first `sealed` are sealed. Raises CacheMiss, Corrupt.
        """
        while self._newest and (first := bisect_right(bases, self._newest)) < sealed:
            self._step(bases[first : min(sealed, first + STEP_FILES)], Extents.append)
        while (end := bisect_left(bases, self._oldest) if self._oldest else sealed) and not is_enough():
            self._step(bases[max(0, end - STEP_FILES) : end][::-1], Extents.prepend)

    def forget_before(self, base: int) -> None:
        """Forget the segments before Raft index `base`, which retention has deleted."""
        if base > self._newest:
            self.clear()
            return
        self._oldest = max(self._oldest, base)
        self.times = {each: times for each, times in self.times.items() if each >= base}
        self.holes = {each: corruption for each, corruption in self.holes.items() if each >= base}
        for key in [key for key, extents in self._extents.items() if extents.files[0] < base]:
            extents = self._extents[key]
            extents.drop(bisect_left(extents.files, base))
            if not extents:
                del self._extents[key]

    def repaired(self, base: int) -> None:
        """Record that a segment's offset index was replaced by an intact copy."""
        self._version += 1
        if base in self.holes:
            self.clear()

    def clear(self) -> None:
        """Discard the loaded offset ranges of all segments."""
        self.times, self.holes = {}, {}
        self._version += 1
        self._extents.clear()
        self._oldest = self._newest = 0

    def _step(self, bases: tuple[int, ...], add: Callable[[Extents, int, int, int, int], None]) -> None:
        summaries = self._loader.load(("segments", bases, self._version), partial(self._read, bases))
        self._version += 1
        for base, summary in zip(bases, summaries, strict=False):
            self._oldest, self._newest = min(self._oldest or base, base), max(self._newest, base)
            if isinstance(summary, Corrupt):
                self.holes[base] = summary
                continue
            self.times[base] = summary.times
            for key, end, size, largest_ms in summary.extents:
                add(self._extents[key], base, end, size, largest_ms)
        summaries.clear()  # the lookup keeps its results, and may load thousands of segments

    def _read(self, bases: Sequence[int]) -> list[_Summary | Corrupt]:
        summaries: list[_Summary | Corrupt] = []
        count = 0
        for base in bases:
            try:
                offset_index = self._open_offset_index(base)
                times = SegmentTimes(
                    offset_index.first_append_time_ms,
                    offset_index.last_append_time_ms,
                    offset_index.next_base,
                )
                summaries.append(_Summary(times, list(offset_index.extents())))
                count += offset_index.partition_count
            except Unreadable:
                raise
            except Corrupt as corruption:
                summaries.append(corruption)
            if count >= STEP_EXTENTS:
                break
        return summaries
