"""HandlerThreads: the threads in which process() calls a plain function."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, TypeAlias

_Ended: TypeAlias = "asyncio.Future[tuple[Any, BaseException | None]]"  # what was returned, or raised


class HandlerThreads:
    """As many threads as there are calls at a time.

    They are daemons, unlike a ThreadPoolExecutor's: a handler that hangs must not keep the process alive.
    """

    def __init__(self) -> None:
        self._calls: SimpleQueue[tuple[Callable[[], Any], _Ended] | None] = SimpleQueue()
        self._count = 0
        self._busy = 0

    async def call(self, function: Callable[[], Any]) -> Any:
        """Return what the function returns, or raise what it raises; StopIteration as a RuntimeError."""
        ended: _Ended = asyncio.get_running_loop().create_future()
        if self._busy == self._count:
            threading.Thread(target=self._serve, name=f"quorumlog-handler_{self._count}", daemon=True).start()
            self._count += 1
        self._busy += 1
        self._calls.put((partial(contextvars.copy_context().run, function), ended))
        returned, error = await ended  # if this is cancelled, the thread stays busy
        self._busy -= 1
        if isinstance(error, StopIteration):  # it cannot pass through a coroutine
            raise RuntimeError("the handler raised StopIteration") from error
        if error is not None:
            raise error
        return returned

    def close(self) -> None:
        """Let each thread end after its call, without waiting for that."""
        for _ in range(self._count):
            self._calls.put(None)

    def _serve(self) -> None:
        for function, ended in iter(self._calls.get, None):
            outcome: tuple[Any, BaseException | None]
            try:
                outcome = function(), None
            except BaseException as error:  # noqa: BLE001 - the caller raises it
                outcome = None, error
            with suppress(RuntimeError):  # the loop is closed
                ended.get_loop().call_soon_threadsafe(_tell, ended, outcome)


def _tell(ended: _Ended, outcome: tuple[Any, BaseException | None]) -> None:
    if not ended.done():
        ended.set_result(outcome)
