"""Runs blocking work outside the event loop and its thread pools."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar

from quorumlog.proto.tasks import spawn

_T = TypeVar("_T")


async def in_own_thread(work: Callable[[], _T]) -> _T:
    """Run a request in a daemon thread, so that a silent store delays neither a thread pool nor the exit."""
    outcome = Future[_T]()

    def run() -> None:
        if outcome.set_running_or_notify_cancel():
            try:
                outcome.set_result(work())
            except Exception as error:  # noqa: BLE001 - the caller gets it
                outcome.set_exception(error)

    Thread(target=run, name="blocking-io", daemon=True).start()
    return await asyncio.wrap_future(outcome)


async def finish_in_thread(work: Callable[[], _T]) -> _T:
    """Do disk work in a thread, because other embedded logs may share the loop. Cancelling waits for it."""
    running = spawn(in_own_thread(work))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.gather(running, return_exceptions=True)
        raise
