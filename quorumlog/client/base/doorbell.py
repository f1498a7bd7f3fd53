"""A cheaper call_soon_threadsafe(), which shortens a blocking send() by about 20 us."""

from __future__ import annotations

import asyncio
import os
import sys
from collections import deque
from collections.abc import Callable
from contextvars import Context
from io import FileIO
from typing import Final

_ONE: Final = (1).to_bytes(8, sys.byteorder)


class Doorbell:
    """Schedules calls on an event loop from other threads. Create it before the loop runs; close it after."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: deque[Callable[[], None]] = deque()
        self._event: FileIO | None = None  # an eventfd, only on Linux
        if hasattr(os, "eventfd"):
            self._event = FileIO(os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC), "r+")
            Context().run(loop.add_reader, self._event, self._answer, self._event)

    def ring(self, function: Callable[[], None]) -> None:
        """Schedule a function on the loop. It must not raise or depend on context variables."""
        if self._event is None:
            self._loop.call_soon_threadsafe(function)
        else:
            self._calls.append(function)
            self._event.write(_ONE)

    def close(self) -> None:
        """Release the descriptor."""
        if self._event is not None:
            self._event.close()

    def _answer(self, event: FileIO) -> None:
        event.read(len(_ONE))
        for _ in range(len(self._calls)):  # calls added meanwhile have their own wake-up
            self._calls.popleft()()
