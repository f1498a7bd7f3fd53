"""Window: how many jobs a worker asks the leader for."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from quorumlog.client.queue.held import HeldJob

WINDOW_MAX: Final = 1_000
AHEAD_S: Final = 0.1  # a worker prefetches at most the jobs that it has lately finished in this time


class Window:
    """The number of jobs that a worker wants in flight: those that it runs, and those that it prefetches.

    It begins at the worker's concurrency, and doubles whenever the application has finished that many jobs
    and must wait for more, as far as its pace justifies. So a worker of long jobs prefetches none.
    """

    def __init__(self, concurrency: int) -> None:
        self.least = self.size = concurrency
        self._open_max = 2 * concurrency  # the unsettled jobs that the application may take
        self._settled = 0  # since the last resize()
        self._busy_s = 0.0  # the time that the application spent on them

    def settled(self, took_s: float) -> None:
        """Count a job that the application has acknowledged or rejected."""
        self._settled += 1
        self._busy_s += took_s

    def starved(self, jobs: Collection[HeldJob]) -> None:
        """Adapt to an application that asks for a job while none is ready. `jobs` are those in flight."""
        if not self.least:
            return
        if self._settled >= self.size:
            doubled = min(2 * self.size, WINDOW_MAX)
            self._open_max = max(self._open_max, doubled)
            ahead = self.least * AHEAD_S * self._settled / self._busy_s if self._busy_s else WINDOW_MAX
            self.resize(int(min(doubled, self.least + ahead)))
        # Several threads may share a queue, or one may take a job before it has settled the last.
        while self.size < self._open_max and _are_running(jobs, self.size):
            self.size += 1

    def resize(self, size: int) -> None:
        self.size, self._settled, self._busy_s = size, 0, 0.0

    def close(self) -> None:
        """Want no more jobs."""
        self.least = self.size = 0


def _are_running(jobs: Collection[HeldJob], count: int) -> bool:
    """Return whether the application has at least `count` unsettled jobs. It seldom looks at all of them."""
    spare = len(jobs) - count
    for job in jobs:
        if spare < 0:
            break
        spare -= job.is_settled or not job.is_taken
    return spare >= 0
