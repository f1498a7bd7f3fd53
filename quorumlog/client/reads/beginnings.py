"""Beginnings: remembers when a client began to page through a partition by offset. No I/O.

A reader of a compacted topic needs only the tombstones of values that it has read. So one that has just begun
at the partition's start may pass removed tombstones, but one that resumes an earlier run may not. An offset
does not say which of the two it belongs to, so the client remembers the offsets that its own pages ended at.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, TypeAlias

_PLACES_MAX: Final = 4_096  # two for each page; a reader whose place is forgotten counts as resuming

Place: TypeAlias = tuple[int, int, int]  # the topic's id, the partition and the next offset


class Beginnings:
    """The Raft index at which the read that has reached a place began. Any thread may use it."""

    def __init__(self) -> None:
        self._began: OrderedDict[Place, int] = OrderedDict()

    def at(self, place: Place) -> int:
        """Return the index, or 0 if no page has ended there."""
        return self._began.get(place, 0)

    def note(self, place: Place, began: int) -> None:
        """Remember that a page of the read with this beginning ends at `place`."""
        self._began.pop(place, None)
        self._began[place] = began
        if len(self._began) > _PLACES_MAX:
            self._began.popitem(last=False)
