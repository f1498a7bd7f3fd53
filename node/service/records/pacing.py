"""Bounds the time that all conversions together take from one turn of the event loop."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Final

from quorumlog.node.raft_group.yield_budget import SLICE_US, TurnAllowance, YieldBudget

_SHORT_US: Final = 32 * SLICE_US  # a few thousand ordinary records


class Pacer:
    """Runs tiny conversions at once. Others queue: one short and one long conversion run at a time.

    Slices alone would not protect heartbeats: with 600 callers, a turn would have 600 slices. The queues also
    bound how many batches are held decompressed. Reads and writes each have a Pacer, so that replays do not
    hold up writers.
    """

    def __init__(self) -> None:
        self.budget = YieldBudget()  # shared, so that consecutive short conversions add up to a slice
        self._allowance = TurnAllowance(SLICE_US)
        self._short = asyncio.Lock()
        self._long = asyncio.Lock()

    def turn(self, work_us: int) -> AbstractAsyncContextManager[None]:
        """Return the context for a conversion that takes at most `work_us`. It must spend from `budget`."""
        if self._allowance.take(work_us):
            return nullcontext()
        if work_us <= _SHORT_US:
            return self._short
        return self._long
