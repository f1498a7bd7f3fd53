"""OffsetSet: a sorted set of offsets that takes two bytes for each."""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator
from typing import Final

from quorumlog.proto import entry_pb2

_BITS: Final = 16
_LOW: Final = (1 << _BITS) - 1
NO_END: Final = 2**64


class OffsetSet:
    """Offsets that share their high bits form a *chunk*, which is a sorted array of their low bits.

    A million waiting jobs would take 60 MB as a `set`. No chunk is empty.
    """

    __slots__ = ("_chunks", "_count", "_highs")

    def __init__(self, offsets: Iterable[int] = ()) -> None:
        self._chunks: dict[int, array[int]] = {}
        self._highs: list[int] = []  # the keys of `_chunks`, ascending
        self._count = 0
        for offset in offsets:
            self.add(offset)

    def __len__(self) -> int:
        return self._count

    def __contains__(self, offset: object) -> bool:
        if not isinstance(offset, int) or (lows := self._chunks.get(offset >> _BITS)) is None:
            return False
        position = bisect_left(lows, offset & _LOW)
        return position < len(lows) and lows[position] == offset & _LOW

    def __iter__(self) -> Iterator[int]:
        return ((high << _BITS) + low for high in self._highs for low in self._chunks[high])

    def __repr__(self) -> str:
        return f"<{self._count} offsets from {self.first_from(0)}>"

    def first_from(self, offset: int) -> int:
        """Return the lowest member that is at least `offset`, or NO_END."""
        return next(
            ((high << _BITS) + self._chunks[high][first] for high, first, _ in self._slices(offset)), NO_END
        )

    def count(self, first: int, end: int) -> int:
        """Return the number of members from `first` to before `end`."""
        return sum(stop - start for _, start, stop in self._slices(first, end))

    def end_of_run(self, offset: int) -> int:
        """Return the first offset from `offset` on that is no member."""
        while offset in self:
            lows, low = self._chunks[offset >> _BITS], offset & _LOW
            first = bisect_left(lows, low)
            distances = range(len(lows) - first)
            offset += bisect_left(distances, True, key=lambda each: lows[first + each] != low + each)
        return offset

    def start_of_run(self, end: int) -> int:
        """Return the lowest offset from which all before `end` are members."""
        return bisect_left(range(end), True, key=lambda first: self.count(first, end) == end - first)

    def between(self, first: int, end: int = NO_END) -> OffsetSet:
        """Return a copy of the members from `first` to before `end`."""
        found = OffsetSet()
        for high, start, stop in self._slices(first, end):
            found._put(high, self._chunks[high][start:stop])
        return found

    def copy(self) -> OffsetSet:
        return self.between(0)

    def add(self, offset: int) -> None:
        lows, low = self._chunks.get(offset >> _BITS), offset & _LOW
        if lows is None:
            self._put(offset >> _BITS, array("H", [low]))
        elif low > lows[-1] or offset not in self:
            insort(lows, low)
            self._count += 1

    def update(self, other: OffsetSet) -> None:
        for high, lows in other._chunks.items():
            own = self._chunks.get(high)
            self._put(high, lows[:] if own is None else array("H", sorted({*own, *lows})))

    def discard(self, offset: int) -> bool:
        """Remove an offset, and return whether it was a member."""
        if offset not in self:
            return False
        if len(lows := self._chunks[offset >> _BITS]) == 1:
            return bool(self.cut(offset, offset + 1))
        del lows[bisect_left(lows, offset & _LOW)]
        self._count -= 1
        return True

    def cut(self, first: int, end: int = NO_END) -> OffsetSet:
        """Remove and return the members from `first` to before `end`."""
        found = OffsetSet()
        for high, start, stop in list(self._slices(first, end)):
            lows = self._chunks[high]
            found._put(high, lows[start:stop])
            del lows[start:stop]
            if not lows:
                del self._chunks[high], self._highs[bisect_left(self._highs, high)]
        self._count -= len(found)
        return found

    def to_state(self) -> entry_pb2.OffsetSet | None:
        """Return the set for a snapshot, or None if it is empty."""
        lows = [self._chunks[high].tobytes() for high in self._highs]
        return entry_pb2.OffsetSet(highs=self._highs, lows=lows) if lows else None

    @classmethod
    def of(cls, state: entry_pb2.OffsetSet) -> OffsetSet:
        made = cls()
        for high, lows in zip(state.highs, state.lows, strict=True):
            made._put(high, array("H", lows))
        return made

    def _put(self, high: int, lows: array[int]) -> None:
        if high not in self._chunks:
            insort(self._highs, high)
        self._count += len(lows) - len(self._chunks.get(high, ()))
        self._chunks[high] = lows

    def _slices(self, first: int, end: int = NO_END) -> Iterator[tuple[int, int, int]]:
        """Yield each chunk with members in a range, and the positions of the first and after the last."""
        highs = self._highs
        for number in range(bisect_left(highs, first >> _BITS), len(highs)):
            base = highs[number] << _BITS
            if base >= end:
                return
            lows = self._chunks[highs[number]]
            if (start := bisect_left(lows, first - base)) < (stop := bisect_left(lows, end - base)):
                yield highs[number], start, stop
