"""When a replica's next tick is due, and which parts it serves.

Each deadline follows from the state of its part, so no timer is ever cancelled or moved. Most events concern
only replication, which every tick serves. A full tick also serves the other parts, at most every POLL_S.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol


class Part(Protocol):
    """A part of a replica that has timed work.

    After `tick(now)` its deadline must be later than `now`, or the same work would be due again at once.
    """

    def deadline(self) -> float:
        """Return when `tick` is due; math.inf: there is nothing to wait for."""

    def tick(self, now: float) -> None:
        """Do the work that is due."""


def tick_due(parts: Iterable[Part], now: float) -> None:
    """Tick the parts that are due."""
    for part in parts:
        if part.deadline() <= now:
            part.tick(now)


POLL_S: Final = 0.01


class Schedule:
    """Computes the next tick from the deadlines of the replica's parts, which are kept by name for tests.

    - `replication`: the work of every tick.
    - `parts`: a full tick calls those that are due.
    - `on_full_tick`: called after each full tick.
    """

    def __init__(self) -> None:
        self.replication: dict[str, Callable[[], float]] = {}
        self.parts: dict[str, Part] = {}
        self.on_full_tick: list[Callable[[], None]] = []
        self._poll_at = 0.0
        # Ticks are less than POLL_S apart: the next full tick reads the parts' deadlines.
        self._is_busy = False
        self._announced_at = math.inf  # the deadline that was returned last

    def deadline(self, only: Sequence[str] = ()) -> float:
        """Return when the next tick is due, unless an event comes first. `only` limits it to those parts."""
        if only:
            return min(self.parts[name].deadline() for name in only)
        deadline = min([deadline() for deadline in self.replication.values()])
        if deadline > self._poll_at:  # else the parts cannot bring it forward
            rest = 0.0 if self._is_busy else min([part.deadline() for part in self.parts.values()])
            deadline = min(deadline, max(rest, self._poll_at))
        self._announced_at = deadline
        return deadline

    def late_s(self, now: float) -> float:
        """Return how late a tick is that begins now."""
        return now - self._announced_at

    def request_full_tick(self) -> None:
        """Make the next tick a full one."""
        self._poll_at = 0.0

    def begin_tick(self, now: float) -> bool:
        """Return whether this is a full tick."""
        self._is_busy = now < self._poll_at
        return not self._is_busy

    def tick_parts(self, names: Sequence[str], now: float) -> None:
        """Tick those of the named parts that are due."""
        tick_due([self.parts[name] for name in names], now)

    def end_full_tick(self, names: Sequence[str], now: float) -> None:
        """Call the remaining parts that are due, and then the listeners."""
        self._poll_at = now + POLL_S  # first, since a part may request another full tick
        self.tick_parts(names, now)
        for listener in self.on_full_tick:
            listener()
