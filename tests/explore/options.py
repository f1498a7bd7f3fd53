"""What the runner tells each kind of exploration."""

import math
import time
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Options:
    """A kind stops after `minutes` or `runs`, whichever comes first. `__main__.py` describes the fields."""

    seed: int
    minutes: float = math.inf
    runs: int | None = None
    cases: tuple[str, ...] = ()
    workers: int = 1
    nodes: int = 3
    seconds: float | None = None
    mix: str | None = None
    trace: bool = False
    stop: bool = False
    on: str | None = None
    kills: int = 0
    partitions: int = 2
    by: str | None = None
    began_s: float = field(default_factory=time.monotonic)

    @property
    def is_time_up(self):
        return time.monotonic() > self.began_s + self.minutes * 60

    def batches(self, size):
        """Yield at least one range of seeds, and the next ones until the time or the runs are used up."""
        first, end = self.seed, self.seed + (self.runs or math.inf)
        while first < end and (first == self.seed or not self.is_time_up):
            yield range(first, min(first + size, end))
            first += size

    def chosen(self, names):
        """Return the cases that were asked for, or all."""
        if unknown := [each for each in self.cases if each not in names]:
            raise SystemExit(f"unknown case {', '.join(unknown)}; choose from {', '.join(names)}")
        return list(self.cases or names)
