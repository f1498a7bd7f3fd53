"""The time that has passed since an entry was appended.

Every node records by its monotonic clock when it applies entries, so neither a wall clock step nor a leader
change affects a wait. Only entries from before this process caught up with the log are measured by the log's
time, less the forward steps that leaders have recorded since.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.raft_group.apply_times import ApplyTimes
from quorumlog.raft.consensus import Consensus


def monotonic_ms() -> float:
    """Return the event loop's clock in milliseconds."""
    return asyncio.get_running_loop().time() * 1000


class Stopwatch:
    """Measures the age of entries, and never overestimates it."""

    def __init__(self, consensus: Consensus, machine: LogMachine, is_current: Callable[[], bool]) -> None:
        self.apply_times = ApplyTimes()
        self._consensus = consensus
        self._machine = machine
        self._is_current = is_current
        self._caught_up: tuple[int, float] | None = None  # the applied index then, and the monotonic time
        self._clock: Callable[[], float]  # once it has caught up
        machine.on_time = self._on_time
        machine.on_replaced = self._on_replaced
        consensus.on_applied.append(self._on_applied)

    def since_entry_ms(self, raft_index: int, time_ms: int) -> int:
        """Return the time since an applied entry, given its raft index and its time."""
        if self._caught_up is None:
            return self.since_time_ms(time_ms)
        caught_up_index, caught_up_ms = self._caught_up
        if raft_index <= caught_up_index:
            return max(self.since_time_ms(time_ms), int(monotonic_ms() - caught_up_ms))
        return int(monotonic_ms() - self.apply_times.applied_ms(raft_index, time_ms))

    def since_time_ms(self, time_ms: int) -> int:
        """Return the time elapsed since a log time; 0 if this node does not know the cluster's clock."""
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
