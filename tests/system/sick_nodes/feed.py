"""Feed: numbered writes, with the times at which they were sent and acknowledged."""

from __future__ import annotations

import asyncio
import time
from bisect import bisect
from collections.abc import Awaitable, Callable

from tests.support.waiting import UNIT_S

# Default reads are not linearizable: a node has this long to notice that it is stale.
STALENESS_S = 3 * UNIT_S


class Feed:
    def __init__(self) -> None:
        self.sent_s: list[float] = []
        self.acknowledged_s: list[float] = []

    async def run(self, write: Callable[[int], Awaitable[object]], interval_s: float) -> None:
        while True:
            self.sent_s.append(time.monotonic())
            await write(len(self.acknowledged_s))
            self.acknowledged_s.append(time.monotonic())
            await asyncio.sleep(interval_s)

    def required(self, began_s: float) -> int:
        """Return how many writes a read that began at this time must see."""
        return bisect(self.acknowledged_s, began_s - STALENESS_S)

    def exposes(self, fault_s: float) -> bool:
        """Return whether a read now must see a write that was sent after the fault."""
        return self.required(time.monotonic()) > bisect(self.sent_s, fault_s)
