"""Positions in a topic, and Spans: a set of them, stored as ranges."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

# A position is `partition << OFFSET_BITS | offset`. The ten other bits hold a topic's 1,000 partitions.
OFFSET_BITS: Final = 54
OFFSET_MASK: Final = (1 << OFFSET_BITS) - 1


def positions_of(partition: int, offsets: range) -> range:
    first = partition << OFFSET_BITS
    return range(first + offsets.start, first + offsets.stop)


class Spans:
    """Disjoint ranges of positions, ascending. Adjacent ones are joined."""

    __slots__ = ("bounds",)

    def __init__(self, spans: Iterable[range] = ()) -> None:
        self.bounds: list[int] = []  # the start and the stop of each range
        for span in spans:
            self.add(span)

    def __iter__(self) -> Iterator[range]:
        return map(range, self.bounds[::2], self.bounds[1::2])

    def __len__(self) -> int:
        return len(self.bounds) // 2

    def __contains__(self, position: int) -> bool:
        return bool(bisect_right(self.bounds, position) % 2)

    @property
    def size(self) -> int:
        """The number of positions."""
        return sum(self.bounds[1::2]) - sum(self.bounds[::2])

    def add(self, span: range) -> None:
        if span:
            low, high = bisect_left(self.bounds, span.start), bisect_right(self.bounds, span.stop)
            self.bounds[low:high] = (span.start, span.stop)[low % 2 : 2 - high % 2]

    def overlaps(self, span: range) -> bool:
        at = bisect_right(self.bounds, span.start)
        return bool(span) and (at % 2 == 1 or (at < len(self.bounds) and self.bounds[at] < span.stop))

    def first_gap(self, span: range) -> range:
        """Return the first range within `span` that this set lacks. It is empty if there is none."""
        bounds, start = self.bounds, span.start
        if (at := bisect_right(bounds, start)) % 2:
            start, at = bounds[at], at + 1
        return range(start, min(span.stop, bounds[at]) if at < len(bounds) else span.stop)
