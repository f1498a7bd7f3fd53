"""A histogram of durations with fixed buckets."""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

# Upper bounds in seconds, from a local fdatasync to a duration that indicates a problem.
BOUNDS_S: Final = (
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
)  # fmt: skip


class Histogram:
    """Counts durations in fixed buckets, with a final bucket for overflow. It is not thread-safe."""

    __slots__ = ("counts", "sum_s")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def add(self, duration_s: float) -> None:
        """Count a duration."""
        self.counts[bisect_left(BOUNDS_S, duration_s)] += 1
        self.sum_s += duration_s

    def cumulative(self) -> list[tuple[str, int]]:
        """Return (upper bound, count of durations up to it) for each bucket, as Prometheus expects."""
        total = 0
        buckets = []
        for bound, count in zip((*map(str, BOUNDS_S), "+Inf"), self.counts, strict=True):
            total += count
            buckets.append((bound, total))
        return buckets

    def quantile_s(self, part: float) -> float:
        """Return the upper bound of the bucket that contains that quantile (0 to 1).

        Returns 0 if the histogram is empty. Durations beyond the last bound count as that bound.
        """
        wanted = part * sum(self.counts)
        total = 0
        for bound_s, count in zip((*BOUNDS_S, BOUNDS_S[-1]), self.counts, strict=True):
            total += count
            if total >= wanted and total:
                return bound_s
        return 0.0
