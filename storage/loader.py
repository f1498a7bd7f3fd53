"""Loader: keeps the disk reads of a lookup off the event loop.

Lookups are plain functions of the current state. Inside `Loader.attempt`, one that needs the disk raises
CacheMiss. The caller runs that read in a thread and repeats the lookup, which then finds the result. Results
describe immutable files, so it does not matter what has changed in between. Outside an attempt, reads block.
"""

from __future__ import annotations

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


class Loader:
    """Collects the results of the disk reads that a lookup needs. Used by one thread."""

    def __init__(self) -> None:
        self._results: Mapping[Hashable, object] | None = None

    @property
    def reads(self) -> int:
        """The number of disk reads that the current lookup has needed so far."""
        return len(self._results or ())

    def attempt(self, lookup: Callable[[], _T], results: Mapping[Hashable, object]) -> _T:
        """Call `lookup` without blocking on the disk. `results` holds the disk reads already done for it.

        Raises CacheMiss if it needs another read.
        """
        self._results = results
        try:
            return lookup()
        finally:
            self._results = None

    def load(self, key: Hashable, read: Callable[[], _T]) -> _T:
        """Return `read()`. Inside `attempt`, return the result stored for `key`, or raise CacheMiss."""
        if self._results is None:
            return read()
        if key not in self._results:
            raise CacheMiss(key, read)
        result = self._results[key]
        if isinstance(result, StorageError):
            raise result
        return cast(_T, result)
