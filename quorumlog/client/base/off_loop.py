"""Lets a coroutine call the application's code without blocking the event loop that clients share.

That loop does not use asyncio.to_thread(). A few slow calls would fill its executor, whose threads would also
hang the exit under gevent, and in a child that was forked without Python's hooks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar, cast

from quorumlog.client.base import forking
from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.handler_thread import HandlerThread, Outcome, resolve
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.proto.tasks import spawn

_Result = TypeVar("_Result")

_IDLE_MAX: Final = 16  # threads kept for reuse; the number of concurrent calls is not limited
_idle: list[HandlerThread] = []


async def off_loop(function: Callable[..., _Result], *arguments: object) -> _Result:
    """Call a function: in a worker thread if on the blocking clients' shared event loop, else directly."""
    if not this_thread.is_shared_loop:
        return function(*arguments)
    try:
        thread = _idle.pop()
    except IndexError:
        thread = HandlerThread()
    try:
        outcome = thread.call(function, *arguments)
    except RuntimeError:  # Python 3.12 starts no threads at exit
        return function(*arguments)
    try:
        result, error = await outcome
    finally:
        if outcome.done() and not outcome.cancelled() and len(_idle) < _IDLE_MAX:
            _idle.append(thread)
        else:
            thread.stop()
    if isinstance(error, Exception):
        raise error
    if error is not None:  # SystemExit or KeyboardInterrupt would stop the loop
        raise RuntimeError(f"a callback raised {error!r}") from error
    return cast("_Result", result)


async def in_thread(function: Callable[..., _Result], *arguments: object) -> _Result:
    """Call a function in a worker thread, on any event loop."""
    return await (off_loop if this_thread.is_shared_loop else asyncio.to_thread)(function, *arguments)


async def awaited_off_loop(awaitable: Awaitable[_Result]) -> _Result:
    """Await the application's coroutine: on the handlers' loop if this is the shared one, else directly.

    A cancellation is passed on, and waits for the coroutine's cleanup. A second one does not wait.
    """
    if not this_thread.is_shared_loop:
        return await awaitable
    home, other = asyncio.get_running_loop(), LoopThread.for_handlers()
    outcome: asyncio.Future[Outcome] = home.create_future()
    tasks: list[asyncio.Task[None]] = []

    async def run() -> None:
        ended: Outcome
        try:
            ended = await awaitable, None
        except BaseException as error:  # noqa: BLE001 - SystemExit would stop that loop
            ended = None, error
        home.call_soon_threadsafe(resolve, outcome, ended)

    other.call_soon(lambda: tasks.append(spawn(run())))
    try:
        result, error = await asyncio.shield(outcome)
    except asyncio.CancelledError:
        other.call_soon(lambda: other.loop.call_soon(tasks[0].cancel))  # after the task's first step
        result, error = await outcome
        if error is None:
            raise
    if error is not None:
        raise error
    return cast("_Result", result)


forking.reset_in_children(_idle.clear)
