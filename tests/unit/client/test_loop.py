"""The event loop thread of the synchronous client."""

from __future__ import annotations

import asyncio
import threading

import pytest

from quorumlog.client import ClientClosed
from quorumlog.client.base.loop_thread import LoopThread
from tests.support.waiting import UNIT_S


def test_waiting_tasks_learn_that_it_stops() -> None:
    thread, ended = LoopThread(), list[type[BaseException]]()
    waiting = threading.Event()

    async def for_ever() -> None:
        waiting.set()
        await asyncio.Event().wait()

    def wait() -> None:
        with pytest.raises(ClientClosed) as told:
            thread.run(for_ever())
        ended.append(told.type)

    waiter = threading.Thread(target=wait)
    waiter.start()
    assert waiting.wait(10 * UNIT_S)
    thread.stop()
    waiter.join(10 * UNIT_S)
    assert ended == [ClientClosed]


@pytest.mark.slow
def test_a_caller_does_not_depend_on_a_stopped_loop_to_end_its_call() -> None:
    thread = LoopThread()
    released = threading.Event()

    async def stop_and_hang() -> None:
        thread.loop.stop()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            released.wait(10 * UNIT_S)

    with pytest.raises(ClientClosed):
        thread.run(stop_and_hang())
    released.set()
