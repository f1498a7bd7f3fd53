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
    """A lookup needs a disk read. Reads with equal keys have equal results."""

    def __init__(self, key: Hashable, read: Callable[[], object]) -> None:
        self.key = key
        self._read = read

    def run(self) -> object:
        """Perform the read, in any thread.

        An error is returned as a result: the next attempt may not need the file.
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
        """How many reads the running lookup has waited for."""
        return len(self._results or ())

    def attempt(self, lookup: Callable[[], _T], results: Mapping[Hashable, object]) -> _T:
        """Run a lookup with the results of its earlier reads.

        Raises CacheMiss, and what the lookup raises.
        """
        self._results = results
        try:
            return lookup()
        finally:
            self._results = None

    def load(self, key: Hashable, read: Callable[[], _T]) -> _T:
        """Return the result of a thread-safe read. Raises CacheMiss, and what the read raises."""
        if self._results is None:
            return read()
        if key not in self._results:
            raise CacheMiss(key, read)
        result = self._results[key]
        if isinstance(result, StorageError):
            raise result
        return cast(_T, result)
