"""CancelledCalls: waits until gRPC's threads have finished the calls that were cancelled.

Python reports a call as cancelled at once, but its operations complete later. If the event loop is closed by
then, the next loop that uses gRPC prints a traceback. grpcio has no API to wait for them, so this module
looks at its tasks and futures. It changes nothing, so with other internals it would merely not wait.
"""

from __future__ import annotations

import asyncio
import gc
from contextlib import suppress
from functools import partial
from types import CoroutineType
from typing import Any, Final
from weakref import WeakSet

_STATUS_TASK: Final = "_AioCall._handle_status_once_received"  # it runs until a stream has really ended
# The attribute of each kind of call with the task that opens it. A unary call has no other.
_OPENING_TASKS: Final = "_invocation_task", "_initializer", "_send_unary_request_task"
_WAIT_S: Final = 1.0  # they take microseconds, unless gRPC's threads get no CPU
_LOOK_S: Final = 0.001


class CancelledCalls:
    """Tracks the operations that open a client's calls. An open stream needs no tracking."""

    def __init__(self) -> None:
        self._operations: WeakSet[asyncio.Future[None]] = WeakSet()  # gRPC holds each until it completes

    def watch(self, call: object) -> None:
        """Note a new call."""
        for name in _OPENING_TASKS:
            if (task := getattr(call, name, None)) is not None:
                self.follow(task)

    def follow(self, task: asyncio.Task[Any]) -> None:
        """Note each operation that a new task awaits."""
        task.get_loop().call_soon(self._note, task)

    def _note(self, task: asyncio.Task[Any], _previous: object = None) -> None:
        if (operation := getattr(task, "_fut_waiter", None)) is not None:
            if _awaits_operation(task.get_coro()):  # a traceback can keep any other future alive
                self._operations.add(operation)
            operation.add_done_callback(partial(self._note, task))  # it runs after the task's next step

    async def wait(self) -> None:
        """Wait for the operations of all cancelled calls, but only briefly."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S):
                if streams := list(filter(_ends_cancelled_stream, asyncio.all_tasks())):
                    await asyncio.wait(streams)
                while any(each.cancelled() for each in self._operations):  # noqa: ASYNC110 - there is no event
                    await asyncio.sleep(_LOOK_S)


def _awaits_operation(coroutine: object) -> bool:
    """Return whether a task waits in gRPC's compiled code, rather than for one of its asyncio events."""
    while isinstance(coroutine, CoroutineType):
        coroutine = coroutine.cr_await
    return not type(coroutine).__name__.startswith(("FutureIter", "generator"))


def _ends_cancelled_stream(task: asyncio.Task[Any]) -> bool:
    coroutine = task.get_coro()
    if getattr(coroutine, "__qualname__", "") != _STATUS_TASK:
        return False
    # A compiled coroutine has no frame, and keeps its variables in an object of their own.
    variables = gc.get_referents(*gc.get_referents(coroutine))
    return any(type(each).__name__ == "_AioCall" and each.done() for each in variables)
