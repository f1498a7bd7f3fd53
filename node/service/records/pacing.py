"""Bounds the time that all conversions together take from one turn of the event loop."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, nullcontext

from quorumlog.node.raft_group.yield_budget import SLICE_US, TurnAllowance, YieldBudget


class Pacer:
    """Runs small conversions at once, and all others one at a time, in the order of their arrival.

    Slices alone would not protect heartbeats: with 600 callers, a turn would have 600 slices. The queue also
    means that only one large batch is held decompressed.
    """

    def __init__(self) -> None:
        self.budget = YieldBudget()  # shared, so that consecutive short conversions add up to a slice
        self._allowance = TurnAllowance(SLICE_US)
        self._queue = asyncio.Lock()

    def turn(self, work_us: int) -> AbstractAsyncContextManager[None]:
        """Return the context for a conversion that takes at most `work_us`. It must spend from `budget`."""
        if self._allowance.take(work_us):
            return nullcontext()
        return self._queue
