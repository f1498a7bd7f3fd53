"""Beginnings: remembers when a client began to page through a partition by offset. No I/O.

A reader of a compacted topic needs only the tombstones of values that it has read. So one that has just begun
at the partition's start may pass removed tombstones, but one that resumes an earlier run may not. An offset
does not say which of the two it belongs to, so the client remembers the offsets that its own pages ended at.
Each of those can be continued once, so that one reader's pages do not vouch for another reader.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, TypeAlias

_PLACES_MAX: Final = 2_048  # a reader whose place is forgotten counts as resuming
_READERS_MAX: Final = 64  # at one place

Place: TypeAlias = tuple[int, int, int]  # the topic's id, the partition and the next offset


class Beginnings:
    """The Raft index at which the read that has reached a place began. Any thread may use it."""

    def __init__(self) -> None:
        self._began: OrderedDict[Place, tuple[int, ...]] = OrderedDict()  # of each reader there

    def at(self, place: Place) -> int:
        """Return the index of the reader that has arrived last, or 0 if none is there."""
        return self._began.get(place, (0,))[-1]

    def arrive(self, place: Place, began: int) -> None:
        """Remember that a page of the read with this beginning ends at `place`."""
        self._began[place] = *self._began.pop(place, ())[-_READERS_MAX:], began
        if len(self._began) > _PLACES_MAX:
            self._began.popitem(last=False)

    def leave(self, place: Place) -> None:
        """Forget the reader that at() has found, because it has read its next page."""
        if others := self._began.pop(place, ())[:-1]:
            self._began[place] = others
