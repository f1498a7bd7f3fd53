"""Keeps disk reads off the event loop when it looks up offsets in index files.

When a lookup that runs in `Loader.attempt` needs the disk, it raises CacheMiss. The caller performs that read
in a thread, and repeats the lookup with the result. The result cannot become stale, because the files are
immutable. A lookup outside `Loader.attempt` simply blocks on the disk.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable, Mapping
from typing import TypeVar, cast

from quorumlog.storage.errors import StorageError

_T = TypeVar("_T")


class CacheMiss(Exception):
    """Raised when a lookup needs a disk read. The caller calls `run` in a thread, and then retries."""

    def __init__(self, key: Hashable, read: Callable[[], object]) -> None:
        self.key = key
        self._read = read

    def run(self) -> object:
        """Perform the disk read, in any thread, and return its result.

        A StorageError is returned, not raised, because the retried lookup may no longer need the file.
        """
        try:
            return self._read()
        except StorageError as error:
            return error


class Loader(threading.local):
    """Lets an offset lookup on the event loop hand its disk reads to a thread, and retry afterwards.

    Each thread has its own attempt, so one that is interrupted does not affect the lookups of another.
    """

    def __init__(self) -> None:
        self._results: Mapping[Hashable, object] | None = None

    @property
    def reads(self) -> int:
        """The number of disk reads that the current lookup has needed so far."""
        return len(self._results or ())

    def attempt(self, lookup: Callable[[], _T], results: Mapping[Hashable, object]) -> _T:
        """Call `lookup` without blocking on the disk. `results` holds the disk reads already done for it.

        If `lookup` needs a read that is not in `results`, CacheMiss is raised: do that read and call again.
        """
        self._results = results
        try:
            return lookup()
        finally:
            self._results = None

    def load(self, key: Hashable, read: Callable[[], _T]) -> _T:
        """Do the disk read `read`. In non-blocking mode, return its saved result or raise CacheMiss."""
        if self._results is None:
            return read()
        if key not in self._results:
            raise CacheMiss(key, read)
        result = self._results[key]
        if isinstance(result, StorageError):
            raise result
        return cast(_T, result)
