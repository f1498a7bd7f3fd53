"""Keeps spare file descriptors, so that storage can open files when the process has reached its limit.

When an open fails, a spare is closed and the open is retried. Another thread can take the freed descriptor
first, so callers must still handle failure. The fsync of a directory after a rename must not fail that way,
so directories are kept open.
"""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from quorumlog.storage.disk.files import NO_DESCRIPTOR_ERRORS, DirectoryEntry, File, OsFile, OsFiles

logger = logging.getLogger("quorumlog.storage.descriptor_reserve")  # stable in log output

# Covers the next segment, a seal, a vote and a few reads at once, and the caches at their smallest.
SPARES: Final = 24

_Result = TypeVar("_Result")


class _Reserve:
    """File descriptors held back for when the process runs out. Lock-free, since finalizers use it too."""

    def __init__(self) -> None:
        self._spares: list[int] = []
        self._wanted = SPARES
        self.refill()

    def __del__(self) -> None:
        self.close()

    def close(self) -> None:
        self._wanted = 0  # a file that closes later must not refill it
        with contextlib.suppress(IndexError):
            while True:
                os.close(self._spares.pop())

    @property
    def is_in_use(self) -> bool:
        return len(self._spares) < self._wanted

    def refill(self) -> None:
        with contextlib.suppress(OSError):
            while self.is_in_use:
                self._spares.append(os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC))

    def run(self, opening: Callable[[], _Result]) -> _Result:
        """Call `opening`, closing spare descriptors until it succeeds, and return its result."""
        self.refill()
        while True:
            try:
                return opening()
            except OSError as error:
                if error.errno not in NO_DESCRIPTOR_ERRORS:
                    raise
                if not self.is_in_use:
                    logger.warning("out of file descriptors; the log is using reserved ones: %s", error)
                try:
                    os.close(self._spares.pop())
                except IndexError:
                    raise error from None


class _ReservedFile(OsFile):
    """A file that, on closing, refills the pool of spare descriptors before a socket can take its own."""

    __slots__ = ("_reserve",)

    def __init__(self, path: Path, flags: int, reserve: _Reserve) -> None:
        self._reserve = reserve
        super().__init__(path, flags)

    def __del__(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._reserve.refill()

    def map(self, size: int) -> memoryview:
        """Map the file. A map needs a descriptor of its own."""
        return self._reserve.run(partial(super().map, size))

    def is_same_as(self, path: Path) -> bool:
        return os.path.samestat(os.fstat(self._descriptor), os.stat(path))


class ReservedFiles(OsFiles):
    """A file system that keeps working when the rest of the process has exhausted its file descriptors."""

    def __init__(self) -> None:
        super().__init__()
        self._reserve = _Reserve()
        self._directories: dict[Path, _ReservedFile] = {}  # a node has four

    def cache_limit(self, usual: int) -> int:
        return min(usual, 2) if self._reserve.is_in_use else usual

    def release(self) -> None:
        self._reserve.close()
        self._directories.clear()

    def _open(self, path: Path, flags: int) -> File:
        return self._reserve.run(partial(_ReservedFile, path, flags, self._reserve))

    def list(self, path: Path) -> list[DirectoryEntry]:
        self._directory(path)  # a log lists its directories when it opens
        return self._reserve.run(partial(super().list, path))

    def make_directory(self, path: Path) -> None:
        super().make_directory(path)
        self._directory(path)

    def sync_directory(self, path: Path) -> None:
        self._directory(path).fsync()

    def _directory(self, path: Path) -> File:
        directory = self._directories.get(path)
        if directory is None or not directory.is_same_as(path):
            opening = partial(_ReservedFile, path.resolve(), os.O_RDONLY | os.O_DIRECTORY, self._reserve)
            directory = self._directories[path] = self._reserve.run(opening)
        return directory
