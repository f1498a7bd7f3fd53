"""The thread that reads the input of `quorumlog produce`."""

from __future__ import annotations

import asyncio
import threading

from quorumlog.command.produce.line_producer import read_chunks
from tests.support.waiting import UNIT_S


def test_it_ends_quietly_when_no_one_takes_its_chunks() -> None:
    """As after Ctrl-C. An exception in the thread fails this test; at exit it aborted the interpreter."""

    async def take_one() -> threading.Thread:
        others = set(threading.enumerate())
        chunks = read_chunks("/dev/zero")
        await anext(chunks)
        (reader,) = set(threading.enumerate()) - others
        await asyncio.to_thread(reader.join, 0.1)  # it reads ahead, and waits
        return reader

    reader = asyncio.run(take_one())
    reader.join(30 * UNIT_S)
    assert not reader.is_alive()
