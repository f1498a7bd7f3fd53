"""Measures how long ago an entry was appended, for delays and timeouts.

Every node records by its monotonic clock when it applies entries, so wall clock jumps and leader changes have
no effect. For entries from before this process started and caught up, it uses their append time instead,
corrected for the clock jumps that the log has recorded.
"""

from __future__ import annotations

import asyncio
import math
from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from quorumlog.node.machine.machine import LogMachine
from quorumlog.raft.consensus import Consensus

SPREAD_MS: Final = 100  # the spread of offsets within a run, and so the maximum error
MAX_RUNS: Final = 8_192  # after ten years, merging still leaves fewer than half of them
_AGE_PARTS: Final = 100  # a merged run covers at most 1% of its age


@dataclass(slots=True)
class _Run:
    """Consecutive log entries with about the same difference between append time and local apply time."""

    raft_index: int  # the index and both times are those of the run's last entry
    time_ms: int
    applied_ms: float
    offset_ms_min: float
    offset_ms_max: float


class ApplyTimes:
    """Records when this process applied each entry, by its monotonic clock.

    The difference between append time and monotonic time is normally constant, so it is stored once for a
    whole range of entries. A new range begins when it changes, as after a clock jump or when this node lags.

    Times are therefore approximate: a returned time may be later than the true one, but never earlier.
    """

    def __init__(self) -> None:
        self._runs: list[_Run] = []

    @property
    def offset_ms(self) -> float:
        """The difference between append time and this node's monotonic clock; infinite if not known yet."""
        return self._runs[-1].offset_ms_max if self._runs else math.inf

    def add(self, raft_index: int, time_ms: int, now_ms: float) -> None:
        """Record that the entry with append time `time_ms` was applied at the monotonic time `now_ms`."""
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
            self._coalesce(now_ms)

    def applied_ms(self, raft_index: int, time_ms: int) -> float:
        """Return the monotonic time at which an entry was applied, given its index and append time."""
        run = self._runs[bisect_left(self._runs, raft_index, key=lambda each: each.raft_index)]
        return min(time_ms - run.offset_ms_min, run.applied_ms)

    def _coalesce(self, now_ms: float) -> None:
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


def monotonic_ms() -> float:
    """Return the event loop's clock in milliseconds."""
    return asyncio.get_running_loop().time() * 1000


class Stopwatch:
    """Measures how long ago a log entry was appended. The result may be too low, but never too high."""

    def __init__(self, consensus: Consensus, machine: LogMachine, is_current: Callable[[], bool]) -> None:
        self.apply_times = ApplyTimes()
        self._consensus = consensus
        self._machine = machine
        self._is_current = is_current
        # The applied index and monotonic time at which this node caught up.
        self._caught_up: tuple[int, float] | None = None
        self._clock: Callable[[], float]  # once it has caught up
        machine.on_time = self._on_time
        machine.on_replaced = self._on_replaced
        consensus.on_applied.append(self._on_applied)

    def since_entry_ms(self, raft_index: int, time_ms: int) -> int:
        """Return the age in ms of an applied log entry, given its Raft index and its timestamp."""
        if self._caught_up is None:
            return self.since_time_ms(time_ms)
        caught_up_index, caught_up_ms = self._caught_up
        if raft_index <= caught_up_index:
            return max(self.since_time_ms(time_ms), int(monotonic_ms() - caught_up_ms))
        return int(monotonic_ms() - self.apply_times.applied_ms(raft_index, time_ms))

    def since_time_ms(self, time_ms: int) -> int:
        """Return the time elapsed since an append time; 0 if this node does not know the cluster's clock."""
        return max(0, self._consensus.steady_time_ms - self._machine.clock_changes.after_steps_ms(time_ms))

    def _on_applied(self) -> None:
        if self._caught_up is None and self._is_current():
            self._clock = asyncio.get_running_loop().time  # finding the loop costs a system call
            self._caught_up = self._machine.applied_index, monotonic_ms()

    def _on_time(self, raft_index: int, time_ms: int) -> None:
        if self._caught_up is not None:
            self.apply_times.add(raft_index, time_ms, self._clock() * 1000)

    def _on_replaced(self) -> None:
        self._caught_up, self.apply_times = None, ApplyTimes()
