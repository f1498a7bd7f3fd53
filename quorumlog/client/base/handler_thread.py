"""A thread for synchronous handlers."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, TypeAlias

# A call's result and exception. Futures reject StopIteration, and SystemExit would stop the loop.
Outcome: TypeAlias = tuple[Any, BaseException | None]


class HandlerThread:
    """Runs a synchronous handler, and can be abandoned if the handler never returns.

    It is a daemon thread, because the interpreter would wait forever for an executor's thread.
    """

    def __init__(self) -> None:
        self._calls: SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Outcome]] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._serve, name="quorumlog-handler", daemon=True)

    def call(self, function: Callable[..., Any], *arguments: object) -> asyncio.Future[Outcome]:
        """Call a function in the thread, with the caller's context variables."""
        if self._thread.ident is None:
            self._thread.start()
        context = contextvars.copy_context()
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._calls.put((lambda: context.run(function, *arguments), outcome))
        return outcome

    def stop(self, grace_s: float) -> None:
        """Stop the thread after its current call. Process exit waits up to `grace_s` for that."""
        self._calls.put(None)
        if grace_s > 0 and self._thread.ident is not None:
            wait_s = min(grace_s, threading.TIMEOUT_MAX)
            with suppress(RuntimeError):  # the interpreter is ending already
                threading.Thread(target=self._thread.join, args=(wait_s,), daemon=False).start()

    def _serve(self) -> None:
        while (call := self._calls.get()) is not None:
            _run(*call)
            del call  # it holds the job, and with it a queue that its user may have dropped


def _run(function: Callable[[], Any], future: asyncio.Future[Outcome]) -> None:
    outcome: Outcome
    try:
        outcome = function(), None
    except BaseException as error:  # noqa: BLE001 - the caller decides
        outcome = None, error
    with suppress(RuntimeError):  # the loop is closed
        future.get_loop().call_soon_threadsafe(_resolve, future, outcome)


def _resolve(future: asyncio.Future[Outcome], outcome: Outcome) -> None:
    if not future.cancelled():
        future.set_result(outcome)
