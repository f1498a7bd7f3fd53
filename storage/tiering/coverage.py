"""Which offsets a sequence of archive files holds, and which it lacks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import NamedTuple

from quorumlog.storage.catalogue.batch_file import BatchFile


class Reach(NamedTuple):
    """The offsets of one archive file, by partition. Without records, a partition's two are equal."""

    firsts: Sequence[int]
    ends: Sequence[int]

    @classmethod
    def of(cls, file: BatchFile) -> Reach:
        """Read a file's offsets from its offset index."""
        index = file.offset_index
        found = [(index.first_offset(*key) or 0, end) for key, end in index.partitions()]
        return cls([first for first, _ in found], [end for _, end in found])

    def ranges(self, starts: Sequence[int]) -> list[range]:
        """Return the offsets from each partition's start on."""
        return [range(max(first, start), end) for first, end, start in zip(*self, starts, strict=False)]

    def precedes(self, other: Reach, starts: Sequence[int]) -> bool:
        """Return whether this file can stand before another in a topic's list."""
        places = zip(self.ends, other.ranges(starts), starts, strict=False)
        return all(end <= later.start for end, later, start in places if later.stop > start)


def covered(files: Iterable[Reach | None], starts: Sequence[int]) -> Iterator[list[range]]:
    """Yield what each file of a topic's list covers, by partition. None stands for an unavailable file.

    A file also covers the offsets back to its predecessor's end: their records were removed on purpose.
    """
    reached = list(starts)
    is_joined = [True] * len(starts)
    for file in files:
        if file is None:
            is_joined = [False] * len(starts)
        ranges = []
        for number, (first, end) in enumerate(zip(*file, strict=True) if file else ()):
            ranges.append(range(reached[number] if is_joined[number] else max(first, reached[number]), end))
            if end and end >= reached[number]:  # a compacted file ends at 0 in the partitions that it lacks
                reached[number] = end
                is_joined[number] = True
        yield ranges


def overlap(some: Sequence[range], others: Sequence[range]) -> bool:
    """Return whether two ranges of the same partition share an offset."""
    pairs = zip_longest(some, others, fillvalue=range(0))
    return any(max(one.start, other.start) < min(one.stop, other.stop) for one, other in pairs)


def joined(ranges: Iterable[range]) -> tuple[range, ...]:
    """Return the same offsets as ascending ranges that neither overlap nor touch."""
    found: list[range] = []
    for each in sorted(filter(None, ranges), key=lambda each: each.start):
        if found and each.start <= found[-1].stop:
            found[-1] = range(found[-1].start, max(found[-1].stop, each.stop))
        else:
            found.append(each)
    return tuple(found)


def uncovered(wanted: range, ranges: Iterable[range]) -> list[range]:
    """Return the parts of `wanted` that none of the ranges has."""
    parts, first = [], wanted.start
    for each in joined(ranges):
        parts.append(range(first, min(each.start, wanted.stop)))
        first = max(first, each.stop)
    return list(filter(None, [*parts, range(first, wanted.stop)]))
