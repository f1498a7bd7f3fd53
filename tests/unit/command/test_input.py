"""The thread that reads the input of `quorumlog produce`."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import pytest

from quorumlog.command.produce.line_producer import read_rows
from tests.support.command.input_files import source_for
from tests.support.waiting import UNIT_S


@pytest.mark.parametrize("flags", ["", "-f csv"])
def test_it_ends_quietly_when_no_one_takes_its_rows(flags: str, tmp_path: Path) -> None:
    """As after Ctrl-C. An exception in the thread fails this test; at exit it aborted the interpreter."""
    (path := tmp_path / "rows").write_bytes(b"a,b\n" + (b"1," + b"x" * 1000 + b"\n") * 6000)

    async def take_one() -> threading.Thread:
        others = set(threading.enumerate())
        chunks = read_rows(str(path), source_for(flags)[0])
        await anext(chunks)
        (reader,) = set(threading.enumerate()) - others
        await asyncio.to_thread(reader.join, 0.1)  # it reads ahead, and waits
        return reader

    reader = asyncio.run(take_one())
    reader.join(30 * UNIT_S)
    assert not reader.is_alive()
