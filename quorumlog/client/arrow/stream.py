"""Stream: record batches that native threads may read.

Such a thread aborts the process if it calls into Python during its finalization, and DuckDB's threads keep
reading ahead after a query with LIMIT has returned. So at exit, open streams fail, and can be released.
"""

from __future__ import annotations

import atexit
import time
import weakref
from collections.abc import Iterator
from typing import Any, Final

from quorumlog.client.base import forking
from quorumlog.client.base.errors import ClientClosed

_RELEASE_S: Final = 0.5  # after the last read; a stream in a global variable is never released
_POLL_S: Final = 0.05

_streams: set[weakref.ref[Stream]] = set()


class Stream:
    """Iterates over `batches`, except those that are None, until the program exits."""

    def __init__(self, batches: Iterator[Any]) -> None:
        self._batches = batches
        self.is_reading = False
        self.is_stopped = False
        _streams.add(weakref.ref(self, _streams.discard))

    def __iter__(self) -> Stream:
        return self

    def __next__(self) -> Any:
        self.is_reading = True
        try:
            while not self.is_stopped:
                if (batch := next(self._batches)) is not None:
                    return batch
            raise ClientClosed("the scan was stopped, because the program is exiting")
        finally:
            self.is_reading = False


def _stop_streams() -> bool:
    """Make every further read fail. Return whether one is in flight; its request timeout bounds it."""
    streams = [stream for reference in _streams.copy() if (stream := reference()) is not None]
    for stream in streams:
        stream.is_stopped = True
    return any(stream.is_reading for stream in streams)


def _at_exit() -> None:
    forking.notice_fork()
    deadline_s = time.monotonic() + _RELEASE_S
    while _streams:
        if _stop_streams():
            deadline_s = time.monotonic() + _RELEASE_S
        elif time.monotonic() > deadline_s:
            return
        time.sleep(_POLL_S)


atexit.register(_at_exit)
forking.reset_in_children(_streams.clear)
