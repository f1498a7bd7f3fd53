"""When this process applied each entry, by its monotonic clock. No I/O.

While the clocks are right, the log's time and the monotonic clock keep one offset, so one run describes any
number of entries. A new run begins when the offset changes: a clock has stepped, the log's time stands still,
or this node lags.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from dataclasses import dataclass
from typing import Final

SPREAD_MS: Final = 100  # the spread of offsets within a run, and so the maximum error
MAX_RUNS: Final = 8_192  # after ten years, merging still leaves fewer than half of them
_AGE_PARTS: Final = 100  # a merged run covers at most 1% of its age


@dataclass(slots=True)
class _Run:
    """Consecutive entries. An offset is an entry's time less the monotonic time at which it was applied."""

    raft_index: int  # of the last one, as are the two times
    time_ms: int
    applied_ms: float
    offset_ms_min: float
    offset_ms_max: float


class ApplyTimes:
    """Records when this process applied each entry, by its monotonic clock.

    While the clocks are right, the log's time and the monotonic clock keep one offset, so one run describes
    any number of entries. A new run begins when the offset changes: a clock has stepped, the log's time
    stands still, or this node lags.

    A returned time is never earlier than the moment at which the entry was applied.
    """

    def __init__(self) -> None:
        self._runs: list[_Run] = []

    @property
    def offset_ms(self) -> float:
        """The offset of the newest entries; infinite if there are none."""
        return self._runs[-1].offset_ms_max if self._runs else math.inf

    def add(self, raft_index: int, time_ms: int, now_ms: float) -> None:
        """Record that an entry with commands is applied now."""
        runs, offset_ms = self._runs, time_ms - now_ms
        if runs and time_ms < runs[-1].time_ms:  # a rewind has changed the times of these entries
            for each in runs:
                each.offset_ms_min = -math.inf if each.time_ms > time_ms else each.offset_ms_min
        if runs and runs[-1].offset_ms_max - SPREAD_MS <= offset_ms <= runs[-1].offset_ms_min + SPREAD_MS:
            run = runs[-1]
            run.raft_index, run.time_ms, run.applied_ms = raft_index, time_ms, now_ms
            if offset_ms < run.offset_ms_min:
                run.offset_ms_min = offset_ms
            elif offset_ms > run.offset_ms_max:
                run.offset_ms_max = offset_ms
            return
        runs.append(_Run(raft_index, time_ms, now_ms, offset_ms, offset_ms))
        if len(runs) > MAX_RUNS:
            self._thin_out(now_ms)

    def applied_ms(self, raft_index: int, time_ms: int) -> float:
        """Return when an entry was applied. `time_ms` is the entry's time, after any rewinds."""
        run = self._runs[bisect_left(self._runs, raft_index, key=lambda each: each.raft_index)]
        return min(time_ms - run.offset_ms_min, run.applied_ms)

    def _thin_out(self, now_ms: float) -> None:
        kept = self._runs[:2]
        for run in self._runs[2:]:
            if run.applied_ms - kept[-2].applied_ms <= max((now_ms - run.applied_ms) / _AGE_PARTS, SPREAD_MS):
                _merge(kept[-1], run)
            else:
                kept.append(run)
        self._runs = kept


def _merge(run: _Run, later: _Run) -> None:
    run.raft_index, run.time_ms, run.applied_ms = later.raft_index, later.time_ms, later.applied_ms
    run.offset_ms_min = min(run.offset_ms_min, later.offset_ms_min)
    run.offset_ms_max = max(run.offset_ms_max, later.offset_ms_max)
