"""Turns: limits how many attempts to open a stream a client runs at a time."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from quorumlog.client.base import errors
from quorumlog.proto.deadline import Deadline

AT_ONCE: Final = 64

_Answer = TypeVar("_Answer")


class Turns:
    """Queues the attempts of a client's consumers, of which thousands may reconnect at the same moment.

    If all began at once, the client itself would delay each beyond its timeout, and then its retries too.
    Each value of `from_node` has its own queue, so that a silent node holds up only its own consumers.
    """

    def __init__(self) -> None:
        self._queues = defaultdict[str | None, asyncio.Semaphore](lambda: asyncio.Semaphore(AT_ONCE))

    async def run(
        self, from_node: str | None, attempt: Callable[[], Awaitable[_Answer]], deadline: Deadline
    ) -> _Answer:
        """Run `attempt` when its turn comes. Raises Timeout if the deadline comes first."""
        queue = self._queues[from_node]
        try:
            async with asyncio.timeout(deadline.left_s):
                await queue.acquire()
        except TimeoutError:
            raise errors.Timeout("timed out waiting for the client's other consumers to connect") from None
        try:
            return await attempt()
        finally:
            queue.release()
