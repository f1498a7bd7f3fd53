"""Splits long work on the event loop into slices, so that other requests and replication can run in between.

Any state may change while a task yields.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

T = TypeVar("T")

SLICE_US: Final = 2_000  # another client's write needs about ten turns of the event loop
# A write needs several turns of the loop. With sleep(0), each turn would wait for a whole slice.
_REST_S: Final = 0.001


class YieldBudget:
    """Yields after every SLICE_US of estimated work. A small request never yields.

    Work is estimated instead of timed, which keeps simulated runs repeatable.
    """

    __slots__ = ("_spent_us",)

    def __init__(self) -> None:
        self._spent_us = 0

    async def spend(self, work_us: int) -> None:
        """Count work, and yield to the event loop if the slice is used up."""
        self._spent_us += work_us
        if self._spent_us >= SLICE_US:
            self._spent_us = 0
            await asyncio.sleep(0)


class TimedYieldBudget:
    """Pauses after every SLICE_US of measured time. For the status page, whose work cannot be estimated."""

    def __init__(self) -> None:
        self._until = time.monotonic() + SLICE_US / 1e6

    @property
    def is_due(self) -> bool:
        """Whether the slice is used up."""
        return time.monotonic() >= self._until

    async def rest(self) -> None:
        """Pause if the slice is used up."""
        if self.is_due:
            await asyncio.sleep(_REST_S)
            self._until = time.monotonic() + SLICE_US / 1e6


async def yield_now() -> None:
    """Yield to the event loop. Use it around a step that may take a whole slice, such as an index lookup."""
    await asyncio.sleep(0)


async def sliced(items: Iterable[T], each_us: int) -> AsyncIterator[T]:
    """Iterate over a copy of `items`, counting the same work for each."""
    budget = YieldBudget()
    for item in list(items):
        await budget.spend(each_us)
        yield item


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over a copy of `items`, pausing for the event loop after every SLICE_US of measured time."""
    budget = TimedYieldBudget()
    for item in list(items):
        if budget.is_due:
            await budget.rest()
        yield item
