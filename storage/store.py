"""Store: the bytes of one segment's log file. Only complete appends advance its end."""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from threading import Lock

from quorumlog.proto.checksum import Buffer
from quorumlog.storage.disk.files import MAX_BUFFERS, NO_SPACE_ERRORS, File
from quorumlog.storage.errors import NoSpace, SyncFailed


class Store:
    """A log file; `[0, end)` is in use.

    - An append is all-or-nothing.
    - Only zeros follow `end`: the remains of a failed append are truncated before any other operation.
    - One thread appends, truncates and allocates; any thread may read and sync.
    - A sync succeeds only if every sync before it has succeeded. Syncs run one at a time.
    """

    def __init__(self, file: File, end: int, allocated: int) -> None:
        self.file = file
        self.end = end
        self.allocated = allocated  # the file's size: writing below it needs no more space
        self._syncing = Lock()
        self._sync_error: OSError | None = None

    def append(self, buffers: Sequence[Buffer], size: int) -> int:
        """Append `buffers`, of `size` bytes in total, and return their position.

        Raises SyncFailed, or NoSpace with nothing changed; `cut` then makes that durable.
        """
        position = self.end
        try:
            taken = self.file.pwritev(buffers[:MAX_BUFFERS], position)
            if taken != size:
                self._write_rest(buffers, size, taken)
        except OSError as error:
            self._undo(error)
        self.end = position + size
        if self.end > self.allocated:
            self.allocated = self.end
        return position

    def _write_rest(self, buffers: Sequence[Buffer], size: int, taken: int) -> None:
        """Write the rest of `buffers`, after the first system call wrote only `taken` bytes."""
        position = self.end
        while taken != size:
            if taken <= 0:
                raise OSError(errno.EIO, "a write call wrote 0 bytes")
            buffers = _without(buffers, taken)
            position += taken
            size -= taken
            taken = self.file.pwritev(buffers[:MAX_BUFFERS], position)

    def _undo(self, error: OSError) -> None:
        """Truncate the remains of a failed append."""
        try:
            self.file.truncate(self.end)
        except OSError as worse:
            if worse.errno not in NO_SPACE_ERRORS:  # else `cut` removes them
                raise SyncFailed(f"cannot undo a failed append: {worse}") from error
        self.allocated = self.end
        if error.errno not in NO_SPACE_ERRORS:
            raise SyncFailed(f"write: {error}") from error
        raise NoSpace(f"append: {error}") from error

    def allocate(self, size: int) -> None:
        """Preallocate the file up to `size` bytes. Raises NoSpace with nothing changed."""
        if size <= self.allocated:
            return
        try:
            self.file.allocate(self.allocated, size - self.allocated)
        except OSError as error:
            if error.errno not in NO_SPACE_ERRORS:
                raise SyncFailed(f"allocate: {error}") from error
            raise NoSpace(f"cannot allocate {size - self.allocated} more bytes: {error}") from error
        self.allocated = size

    def cut(self, end: int) -> None:
        """Durably truncate the file at `end`. Raises SyncFailed, or NoSpace with nothing changed."""
        assert end <= self.end or self.allocated >= end, f"cannot truncate {self.end} bytes to {end}"
        try:
            self.file.truncate(end)
            self._sync(self.file.fsync)
        except OSError as error:
            if self._sync_error is None and error.errno in NO_SPACE_ERRORS:
                raise NoSpace(f"truncate: {error}") from error
            raise SyncFailed(f"truncate: {error}") from error
        self.end = self.allocated = end

    def sync_data(self) -> None:
        """Make the appended bytes durable. Raises OSError."""
        self._sync(self.file.fdatasync)

    def _sync(self, call: Callable[[], None]) -> None:
        """Linux reports lost pages to only one sync of an open file, which may be another thread's."""
        with self._syncing:
            try:
                call()
            except OSError as error:
                self._sync_error = error
        if self._sync_error is not None:
            raise self._sync_error

    def read(self, position: int, size: int) -> bytes:
        """Read bytes, which the caller verifies; fewer at the end of the file."""
        return self.file.pread(size, position)


def _without(buffers: Sequence[Buffer], taken: int) -> list[Buffer]:
    """Return what remains of `buffers` after a partial write of `taken` bytes."""
    number = 0
    while taken >= len(buffers[number]):
        taken -= len(buffers[number])
        number += 1
    return [memoryview(buffers[number])[taken:], *buffers[number + 1 :]]
