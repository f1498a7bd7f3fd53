"""Decides when a replica's next tick (one pass over its pending work) is due.

Each component (`Part`) computes its deadline from its own state, so there are no timers to cancel. Every tick
does the replication work. A *full* tick, at most every POLL_S, also runs the other components that are due.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol


class Part(Protocol):
    """A component of a replica that has timed work. After `tick(now)`, its deadline must be after `now`."""

    def deadline(self) -> float:
        """Return when `tick` must next be called, or math.inf if no work is pending."""

    def tick(self, now: float) -> None:
        """Do the work that is due."""


def tick_due(parts: Iterable[Part], now: float) -> None:
    """Call `tick` on each component whose deadline has passed."""
    for part in parts:
        if part.deadline() <= now:
            part.tick(now)


POLL_S: Final = 0.01


class Schedule:
    """Computes when a replica's `tick` must next run, from the deadlines of its components.

    Every tick does the work in `replication`. To save CPU time, only some ticks, called *full* ticks, also
    run the other components (`parts`) and the listeners in `on_full_tick`.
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
        """Return the earliest deadline of all components, or of those named in `only`."""
        if only:
            return min(self.parts[name].deadline() for name in only)
        deadline = min([deadline() for deadline in self.replication.values()])
        if deadline > self._poll_at:  # else the parts cannot bring it forward
            rest = 0.0 if self._is_busy else min([part.deadline() for part in self.parts.values()])
            deadline = min(deadline, max(rest, self._poll_at))
        self._announced_at = deadline
        return deadline

    def late_s(self, now: float) -> float:
        """Return how many seconds after its scheduled time the current tick began."""
        return now - self._announced_at

    def request_full_tick(self) -> None:
        """Make the replica's next tick run all timers that are due; most ticks only do replication."""
        self._poll_at = 0.0

    def begin_tick(self, now: float) -> bool:
        """Return whether this tick should run all components that are due, and not only replication."""
        self._is_busy = now < self._poll_at
        return not self._is_busy

    def tick_parts(self, names: Sequence[str], now: float) -> None:
        """Call `tick` on each replica component in `names` whose timer has expired."""
        tick_due([self.parts[name] for name in names], now)

    def end_full_tick(self, names: Sequence[str], now: float) -> None:
        """Run the named components that are due, then notify the `on_full_tick` listeners."""
        self._poll_at = now + POLL_S  # first, since a part may request another full tick
        self.tick_parts(names, now)
        for listener in self.on_full_tick:
            listener()
