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
_PORTION_US: Final = 500  # what a task takes from a shared allowance at a time


class YieldBudget:
    """Makes a long-running task yield to the event loop after every SLICE_US microseconds of work.

    The task reports estimates of its work instead of reading a clock, which keeps simulations deterministic.
    """

    __slots__ = ("_spent_us",)

    def __init__(self) -> None:
        self._spent_us = 0

    async def spend(self, work_us: int) -> None:
        """Add `work_us` microseconds of work, and yield to the event loop once the total reaches SLICE_US."""
        self._spent_us += work_us
        if self._spent_us >= SLICE_US:
            self._spent_us = 0
            await asyncio.sleep(0)


class TimedYieldBudget:
    """Makes a long-running task sleep briefly every SLICE_US microseconds, so that other tasks can run."""

    def __init__(self) -> None:
        self._until = time.monotonic() + SLICE_US / 1e6

    @property
    def is_due(self) -> bool:
        """Whether the task has run for SLICE_US microseconds, and should now let other tasks run."""
        return time.monotonic() >= self._until

    async def rest(self) -> None:
        """Sleep briefly to let other tasks run, if SLICE_US microseconds have passed since the last sleep."""
        if self.is_due:
            await asyncio.sleep(_REST_S)
            self._until = time.monotonic() + SLICE_US / 1e6


class TurnAllowance:
    """Limits the work that all of its users together do in one turn of the event loop."""

    def __init__(self, limit_us: int) -> None:
        self._limit_us = limit_us
        self._carried_us = limit_us // 16  # less stays counted, so that a lone request pays for no reset
        self._spent_us = 0

    def take(self, work_us: int) -> bool:
        """Return whether `work_us` microseconds fit into this turn, and count them if so."""
        if self._spent_us + work_us > self._limit_us + self._carried_us:
            return False
        if self._spent_us <= self._carried_us < self._spent_us + work_us:
            asyncio.get_running_loop().call_soon(setattr, self, "_spent_us", 0)
        self._spent_us += work_us
        return True


class SharedYieldBudget:
    """Like YieldBudget, for work that hundreds of requests may do at once: they share one slice per turn.

    A request's first portion is free, so a small one never waits. The tasks that do wait keep their order,
    which lets one finish, and free its memory, before the next begins.
    """

    __slots__ = ("_allowance", "_left_us")

    def __init__(self, allowance: TurnAllowance) -> None:
        self._allowance = allowance
        self._left_us = _PORTION_US

    async def spend(self, work_us: int) -> None:
        """Wait for the turn of the event loop in which `work_us` microseconds of work fit."""
        self._left_us -= work_us
        while self._left_us < 0:
            if self._allowance.take(_PORTION_US):
                self._left_us += _PORTION_US
            else:
                await asyncio.sleep(0)


async def yield_now() -> None:
    """Let other tasks run. Call it before or after slow synchronous work, such as an index lookup."""
    await asyncio.sleep(0)


async def sliced(items: Iterable[T], each_us: int) -> AsyncIterator[T]:
    """Iterate over a copy of `items`, yielding to the event loop regularly. Each costs `each_us` of CPU."""
    budget = YieldBudget()
    for item in list(items):
        await budget.spend(each_us)
        yield item


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over a copy of `items`, sleeping briefly every SLICE_US microseconds to let other tasks run."""
    budget = TimedYieldBudget()
    for item in list(items):
        if budget.is_due:
            await budget.rest()
        yield item
