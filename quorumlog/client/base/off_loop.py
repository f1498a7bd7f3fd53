"""Lets a coroutine call the application's code without blocking the event loop that clients share.

asyncio.to_thread() is not used: a few slow calls would fill its executor, which also resolves host names.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final, TypeVar, cast

from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.handler_thread import HandlerThread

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
            thread.stop(0.0)
    if isinstance(error, Exception):
        raise error
    if error is not None:  # SystemExit or KeyboardInterrupt would stop the loop
        raise RuntimeError(f"a callback raised {error!r}") from error
    return cast("_Result", result)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_idle.clear)
