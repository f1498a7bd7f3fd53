"""The sizes of the indexes, views and snapshots that accompany sealed segments."""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Sequence
from functools import partial
from itertools import takewhile
from typing import Final

from quorumlog.node.cleaner.facts import Facts
from quorumlog.node.raft_group.raft_group import RaftGroup

_STEP_SEGMENTS: Final = 256  # measured in one pass; until all are, the size limit retains more


class Overhead:
    """Totals the indexes and snapshots of sealed segments. It measures each segment once, in a thread."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._log = raft_group.log
        self._look_up = raft_group.reader.look_up
        self._sizes: OrderedDict[int, int] = OrderedDict()  # by base, ascending
        self._total = 0

    async def add_to(self, facts: Facts) -> None:
        """Add the sizes of all retained segments to the facts."""
        log, sizes = self._log, self._sizes
        while sizes and next(iter(sizes)) < facts.log_start:
            self._total -= sizes.popitem(last=False)[1]
        if facts.log_start not in sizes:  # a new node may have received older segments since
            sizes.clear()
            self._total = 0
        first = bisect_left(log.bases, next(reversed(sizes)) + 1 if sizes else facts.log_start)
        if bases := tuple(takewhile(log.has_offset_index, log.bases[first : first + _STEP_SEGMENTS])):
            load = partial(log.offset_indexes.loader.load, ("overhead", bases), partial(self._measure, bases))
            measured = await self._look_up(load)
            sizes.update(measured)
            self._total += sum(measured.values())
        facts.overhead, facts.overhead_bytes = sizes, self._total

    def _measure(self, bases: Sequence[int]) -> dict[int, int]:
        return {base: self._log.overhead_of(base) for base in bases}
