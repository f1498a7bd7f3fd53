"""Pending: the entries of a key index that are not in a file yet, in the order in which they were added."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from quorumlog.storage.keys.key_file import ORDINAL_BITS, Ordinals
from quorumlog.storage.keys.part import UNREADABLE, Origin
from quorumlog.storage.keys.spans import Spans

_HASH_BYTES: Final = 4
_SEARCHES_MAX: Final = 256


class Pending:
    """Arrays take 12 bytes for an entry, where a dict would take 150 and be slower to fill.

    Two scans can add the same span. No result has a position twice, because callers count up to a limit.
    """

    def __init__(self, origin: Origin) -> None:
        self.spans = Spans()
        self.origin = origin
        self.has_unreadable = False
        self.size = 0  # at least that of `spans`
        self._hashes = bytearray()
        self._positions = array("Q")
        self._ends = array("I")  # the number of entries after each `add` that had some
        # By hash: how many bytes were searched, and its positions. A frequent key would be slow without it.
        self._searches: dict[int, tuple[int, list[int]]] = {}

    def __len__(self) -> int:
        return len(self._positions)

    def add(self, span: range, hashes: array[int], positions: array[int], origin: Origin) -> None:
        """Add the entries of all records in `span`."""
        self.spans.add(span)
        self.size += len(span)
        self.origin = self.origin.joined(origin)
        if hashes:
            self.has_unreadable |= UNREADABLE in hashes
            self._hashes += hashes
            self._positions += positions
            self._ends.append(len(self))

    def between(self, hashed: int, span: range, limit: int, *, reverse: bool = False) -> Sequence[int]:
        found = self._search(hashed)
        first, end = bisect_left(found, span.start), bisect_left(found, span.stop)
        return found[max(first, end - limit) : end] if reverse else found[first : min(end, first + limit)]

    def _search(self, hashed: int) -> list[int]:
        searched, found = self._searches.get(hashed, (0, []))
        if searched < len(self._hashes):
            needle, at, count = array("I", [hashed]), searched - 1, len(found)
            while (at := self._hashes.find(needle, at + 1)) >= 0:
                if not at % _HASH_BYTES:
                    found.append(self._positions[at // _HASH_BYTES])
            if len(found) > count:
                found = sorted(set(found))
            if len(self._searches) >= _SEARCHES_MAX:
                self._searches.clear()
            self._searches[hashed] = len(self._hashes), found
        return found

    def sorted_entries(self) -> list[int]:
        """Return the entries as a file stores them. Any thread may call this, once nothing more is added."""
        ordinals, hashes = Ordinals(self.spans), array("I", self._hashes)
        entries: list[int] = []
        first = 0
        for end in self._ends:
            positions = self._positions[first:end]
            shift = ordinals.of(positions[0]) - positions[0]
            pairs = zip(hashes[first:end], positions, strict=True)
            entries += [hashed << ORDINAL_BITS | position + shift for hashed, position in pairs]
            first = end
        entries.sort()
        return entries if self.size == self.spans.size else list(dict.fromkeys(entries))
