"""Reads files and stdin in chunks, as they arrive."""

from __future__ import annotations

import asyncio
import errno
import os
import select
import stat
import sys
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress

from quorumlog.command.terminal.blocking_output import wait_until_ready

_CHUNK_BYTES = 256 * 1024
_CHUNKS_AHEAD = 8  # read ahead of the producer


async def read_chunks(path: str | None) -> AsyncIterator[bytes]:
    """Yield chunks of a file or stdin. A thread reads them, since a pipe may block for ever."""
    loop = asyncio.get_running_loop()
    chunks: asyncio.Queue[bytes | OSError] = asyncio.Queue()
    # Not a future of the loop: its cancellation would raise in the thread, while the interpreter exits.
    room, abandoned = threading.Semaphore(_CHUNKS_AHEAD), threading.Event()

    def put(item: bytes | OSError) -> bool:
        room.acquire()
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(chunks.put_nowait, item)
            return not abandoned.is_set()
        return False

    def read() -> None:
        try:
            with open(path or sys.stdin.fileno(), "rb", buffering=0, closefd=path is not None) as file:
                while (chunk := file.read(_CHUNK_BYTES)) != b"":
                    if chunk is None:  # non-blocking, and no data yet
                        wait_until_ready(file.fileno(), select.POLLIN)
                    elif not put(chunk):
                        return
                put(b"")
        except OSError as error:
            put(error)

    # A daemon: after Ctrl-C its read may never end.
    threading.Thread(target=read, name="quorumlog-input", daemon=True).start()
    try:
        while item := await chunks.get():
            if isinstance(item, OSError):
                raise item
            room.release()
            yield item
    finally:
        abandoned.set()
        room.release()


def check_input(path: str) -> None:
    """Raise OSError if the file cannot be read. Called before the first request."""
    if stat.S_ISDIR(os.stat(path).st_mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
    if not os.access(path, os.R_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)


def size_of(paths: Sequence[str]) -> int:
    """Return the size of the input; 0: unknown, as for a pipe."""
    found = [os.stat(path) for path in paths] or [os.fstat(sys.stdin.fileno())]
    are_files = all(stat.S_ISREG(each.st_mode) for each in found)
    return sum(each.st_size for each in found) if are_files else 0
