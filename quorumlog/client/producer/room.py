"""Room: callers wait for room in the producer's buffer, and enter in the order in which they came."""

from __future__ import annotations

import asyncio
from collections import deque

from quorumlog.client.base.errors import BufferTimeout
from quorumlog.client.producer.core import ProducerCore
from quorumlog.proto.deadline import Deadline


class Room:
    """See the module. Each caller that has entered lets the next one in, by open()."""

    def __init__(self, core: ProducerCore) -> None:
        self._core = core
        self._waiting: deque[asyncio.Future[None]] = deque()

    @property
    def is_free(self) -> bool:
        """True if a caller may enter without waiting: there is room, and no caller came before."""
        return not self._waiting and self._core.room

    async def wait(self, deadline: Deadline) -> None:
        """Return when there is room. Raises BufferTimeout."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(waiter)
        try:
            # Not wait_for(): in Python 3.11 it swallows a cancellation that comes together with the room.
            async with asyncio.timeout(deadline.left_s):
                await waiter
        except TimeoutError:
            options = self._core.options
            raise BufferTimeout(
                f"no room in the buffer of {options.buffer_memory} bytes for "
                f"{options.delivery_timeout_ms} ms: nothing is being acknowledged"
            ) from None
        finally:
            self._waiting.remove(waiter)

    def open(self) -> None:
        """Let the next caller in, if there is room.

        The caller stays at the head until it runs, so that one who comes in between waits behind it.
        """
        if self._waiting and self._core.room and not self._waiting[0].done():
            self._waiting[0].set_result(None)
