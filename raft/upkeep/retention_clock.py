"""RetentionClock: the time that decides what is old enough to go.

A record's age counts from the time in its entry, which falls only by a rewind. So a clock
that was ahead makes records go later, by as much. A clock that jumps ahead after they were written could make
them go early: this clock does not follow a jump but walks towards it, and never goes ahead of most voters.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

# The retention clock gains this part of the passing time on a clock that jumped ahead: an hour takes ten
# hours, in which the clock may be set right. A machine that was suspended looks the same; that only delays
# what is to go.
CATCH_UP: Final = 0.1


class RetentionClock:
    """The cluster's clock, but for jumps ahead, and never ahead of most voters. Read it once a second.

    - If the wall clock is set back, it follows at once, and returns at once when that is corrected.
    - It gains on the time that really passed at most CATCH_UP of it.
    - One node whose clock is a year ahead makes nothing old, even as the leader.
    """

    def __init__(
        self,
        monotonic: Callable[[], float],
        wall_clock_ms: Callable[[], int],
        voters_ms: Callable[[], int | None],
    ) -> None:
        """`voters_ms`: see ClusterClock.reached_ms."""
        self._monotonic = monotonic
        self._wall_clock_ms = wall_clock_ms
        self._voters_ms = voters_ms
        self._read_at = monotonic()
        self._reached_ms: float = wall_clock_ms()  # up to this time the wall clock is believed

    def believe(self, time_ms: int) -> None:
        """Take a time as reached: this node's own clock may have been far behind at its start."""
        self._reached_ms = max(self._reached_ms, time_ms)

    def rewind(self) -> None:
        """The log's time was set back, so the later times that the wall clock has shown were wrong."""
        self._reached_ms = min(self._reached_ms, self._wall_clock_ms())

    def now_ms(self) -> int:
        """Return milliseconds since the epoch; 0, at which nothing is old, if the voters are not heard."""
        read_at = self._monotonic()
        passed_ms = (read_at - self._read_at) * 1000
        self._read_at = read_at
        now_ms = min(self._wall_clock_ms(), self._reached_ms + passed_ms * (1 + CATCH_UP))
        self._reached_ms = max(self._reached_ms, now_ms)
        return int(min(now_ms, self._voters_ms() or 0))
