"""A thread for synchronous handlers."""

from __future__ import annotations

import asyncio
import contextvars
from _queue import SimpleQueue  # gevent replaces that of `queue`
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

from quorumlog.client.base.threads import start_thread

GRACE_S: Final = 1.0  # for the handlers in flight when their caller is cancelled

# A call's result and exception. Futures reject StopIteration, and SystemExit would stop the loop.
Outcome: TypeAlias = tuple[Any, BaseException | None]


class HandlerThread:
    """Runs a synchronous handler, and can be abandoned if the handler never returns.

    It is a daemon thread, because the interpreter would wait forever for an executor's thread.
    """

    def __init__(self) -> None:
        self._calls: SimpleQueue[tuple[Callable[[], Any], asyncio.Future[Outcome]] | None] = SimpleQueue()
        self._is_started = False

    def call(self, function: Callable[..., Any], *arguments: object) -> asyncio.Future[Outcome]:
        """Call a function in the thread, with the caller's context variables."""
        if not self._is_started:
            start_thread(self._serve, "quorumlog-handler")
            self._is_started = True
        context = contextvars.copy_context()
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._calls.put((lambda: context.run(function, *arguments), outcome))
        return outcome

    def stop(self) -> None:
        """Stop the thread after its current call."""
        self._calls.put(None)

    def _serve(self) -> None:
        while (call := self._calls.get()) is not None:
            _run(*call)
            del call  # it holds the job, and with it a queue that its user may have dropped


def outcome_of(function: Callable[..., Any], *arguments: object) -> Outcome:
    """Call a function, and return its result or its exception."""
    try:
        return function(*arguments), None
    except BaseException as error:  # noqa: BLE001 - the caller decides
        return None, error


def _run(function: Callable[[], Any], future: asyncio.Future[Outcome]) -> None:
    outcome = outcome_of(function)
    with suppress(RuntimeError):  # the loop is closed
        future.get_loop().call_soon_threadsafe(resolve, future, outcome)


def resolve(future: asyncio.Future[Outcome], outcome: Outcome) -> None:
    """Set a call's outcome, unless its caller was cancelled."""
    if not future.cancelled():
        future.set_result(outcome)
