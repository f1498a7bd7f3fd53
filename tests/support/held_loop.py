"""Blocks the event loop of the blocking clients, so that only calls that need no loop can return."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from quorumlog.client.base.loop_thread import LoopThread
from tests.support.waiting import UNIT_S


@contextmanager
def loop_held(after: Callable[[], Awaitable[object]] | None = None) -> Iterator[None]:
    """Hold the loop during the block. `after` runs there first, in the same turn unless it waits."""
    holding, released = threading.Event(), threading.Event()
    ended: list[bool] = []

    async def hold() -> None:
        if after is not None:
            await after()
        holding.set()
        ended.append(released.wait(20 * UNIT_S))

    LoopThread.shared().begin(hold())
    assert holding.wait(5 * UNIT_S)
    try:
        yield
        assert not ended, "a call has waited for the loop"
    finally:
        released.set()
