"""Asking a second node when the first is silent: for requests that may be done twice, and for no others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from quorumlog.client.base.errors import Attempt, QuorumlogError

_Answer = TypeVar("_Answer")

# A healthy node answers look-ups within a few milliseconds.
SILENCE_S = 0.3


async def first_answer(
    begin: Callable[[], Coroutine[Any, Any, _Answer] | None],
    is_final: Callable[[QuorumlogError], bool],
    silence_s: float = SILENCE_S,
) -> _Answer:
    """Return the first answer of several attempts; the next one begins when the others are silent or fail.

    `begin` returns the next attempt, or None when no node is left; it is asked again after each silence. A
    final error ends the race at once.
    Raises the last error, with the attempts of all, when every attempt has failed. Attempts that are
    still running at the end are cancelled.
    """
    running: list[asyncio.Task[_Answer]] = []  # in the order in which they began
    tried: list[Attempt] = []
    failure: QuorumlogError | None = None
    try:
        while True:
            another = begin()
            if another is not None:
                running.append(asyncio.create_task(another))
            elif not running:
                assert failure is not None, "there is a node to ask"
                raise failure
            await asyncio.wait(running, timeout=silence_s, return_when=asyncio.FIRST_COMPLETED)
            done = [task for task in running if task.done()]
            running = [task for task in running if task not in done]
            failures = [error for task in done if (error := _refusal(task)) is not None]
            for failure in failures:
                tried += failure.attempts
                failure.attempts = tuple(tried)
            if len(failures) < len(done):
                return next(task for task in done if _refusal(task) is None).result()
            if failure is not None and any(map(is_final, failures)):
                raise next(filter(is_final, failures))
    finally:
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)


def _refusal(task: asyncio.Task[_Answer]) -> QuorumlogError | None:
    """Return the error of the cluster that ended an attempt, or None: it has an answer, or met a bug."""
    error = None if task.cancelled() else task.exception()
    return error if isinstance(error, QuorumlogError) else None
