"""LeaseClock: time for leases."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

_STEP_S_MAX: Final = 1.0


class LeaseClock:
    """Advances by a second at most between two looks.

    A leader that slept, or was busy, has heard no member meanwhile. It must not take that for their death.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seen = clock()
        self._now = 0.0

    def __call__(self) -> float:
        """Return the seconds since it was made."""
        seen = self._clock()
        self._now += min(max(0.0, seen - self._seen), _STEP_S_MAX)
        self._seen = seen
        return self._now
