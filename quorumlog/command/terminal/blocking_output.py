"""BlockingOutput: writes all data to a descriptor, or raises an error.

Another process may share the open file and set O_NONBLOCK on it, and PYTHONUNBUFFERED removes Python's own
buffer. Then a write takes only the bytes that fit, and the rest would be lost silently.
"""

from __future__ import annotations

import io
import os
import select
import sys
from typing import TextIO

_NAMES = {1: "stdout", 2: "stderr"}
_HUNG_UP = select.POLLERR | select.POLLHUP | select.POLLNVAL


class BlockingOutput(io.RawIOBase):
    """A raw stream whose `write` blocks until all data is written."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        return True

    def write(self, data: object) -> int:
        rest = memoryview(data).cast("B")  # type: ignore[arg-type]  # any buffer: io has no name for it here
        size = len(rest)
        while rest:
            try:
                rest = rest[os.write(self._descriptor, rest) :]
            except BlockingIOError:
                wait_until_ready(self._descriptor, select.POLLOUT)
            except OSError as error:
                error.filename = _NAMES.get(self._descriptor)  # so that the message names the full file
                raise
        return size


def wait_until_ready(descriptor: int, event: int) -> None:
    """Wait until a non-blocking descriptor can be read or written, or has hung up."""
    poll = select.poll()
    poll.register(descriptor, event)
    poll.poll()


def has_hung_up(descriptor: int) -> bool:
    """Return whether the reader of a pipe or socket has closed it; for a file, always False."""
    poll = select.poll()
    poll.register(descriptor, 0)
    return any(event & _HUNG_UP for _, event in poll.poll(0))


def use_blocking_output() -> None:
    """Wrap the original stdout and stderr so that no output is lost if they are non-blocking."""
    is_own_stdout, is_own_stderr = sys.stdout is sys.__stdout__, sys.stderr is sys.__stderr__
    if is_own_stdout:
        sys.stdout = _whole(sys.stdout, line_buffering=sys.stdout.isatty())
    if is_own_stderr:
        sys.stderr = _whole(sys.stderr, line_buffering=True)


def _whole(stream: TextIO, *, line_buffering: bool) -> TextIO:
    stream.flush()
    writer = io.BufferedWriter(BlockingOutput(stream.fileno()))
    # An ASCII locale cannot print names and values in other scripts. UTF-8 changes no ASCII output.
    encoding = "utf-8" if stream.encoding == "ascii" else stream.encoding
    return io.TextIOWrapper(writer, encoding=encoding, errors=stream.errors, line_buffering=line_buffering)
