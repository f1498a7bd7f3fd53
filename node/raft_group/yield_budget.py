"""Slices: splits the work of a large request, so that the event loop serves others in between.

Work is estimated instead of timed, which keeps simulated runs repeatable. A small request never yields.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Final, TypeVar

T = TypeVar("T")

SLICE_US: Final = 2_000  # another client's write needs about ten turns of the event loop


class Slices:
    """The work of one request."""

    __slots__ = ("_spent_us",)

    def __init__(self) -> None:
        self._spent_us = 0

    async def spend(self, work_us: int) -> None:
        """Count work, and yield to the event loop when a slice is used up. The state may change meanwhile."""
        self._spent_us += work_us
        if self._spent_us >= SLICE_US:
            self._spent_us = 0
            await asyncio.sleep(0)


async def sliced(items: Iterable[T], each_us: int) -> AsyncIterator[T]:
    """Iterate over a copy of `items`, counting the same work for each."""
    slices = Slices()
    for item in list(items):
        await slices.spend(each_us)
        yield item
