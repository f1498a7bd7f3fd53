"""The deadline of a call, passed from the public method down to each attempt."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Deadline:
    """A point in time on a monotonic clock. All attempts of one call share it."""

    at_s: float
    clock: Callable[[], float] = field(default=time.monotonic, repr=False, compare=False)

    @classmethod
    def after(cls, seconds: float, clock: Callable[[], float] = time.monotonic) -> Deadline:
        """Return a deadline that expires in `seconds`."""
        return cls(clock() + seconds, clock)

    @property
    def left_s(self) -> float:
        """The remaining time in seconds, never negative."""
        return max(0.0, self.at_s - self.clock())

    @property
    def is_over(self) -> bool:
        """Whether the deadline has passed."""
        return self.clock() >= self.at_s

    def within(self, seconds: float) -> float:
        """Return the timeout for one attempt: `seconds`, capped at the remaining time."""
        return min(seconds, self.left_s)
