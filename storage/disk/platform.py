"""Platform: the calls on an open file that not every Unix has, and their substitutes.

Linux has all of them. macOS lacks fdatasync, posix_fallocate and posix_fadvise, and its fsync leaves the data
in the drive's cache: F_FULLFSYNC does not. PlainPosix uses only the calls that POSIX systems share. It
is tested on Linux, by forcing it (tests/support/plain_posix); it has never run on a Mac.
"""

from __future__ import annotations

import errno
import fcntl
import os
import sys
from collections.abc import Callable, Sequence
from typing import Final, Protocol, TypeAlias

from quorumlog.proto.checksum import Buffer

_ZEROS: Final = bytes(1 << 20)
# The errors of file systems without F_FULLFSYNC, on which fsync is the best available.
_NOT_KNOWN: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY})
_RWF_NOWAIT: Final = 8  # of Linux's preadv2: fail instead of waiting for the disk

_Preadv2: TypeAlias = Callable[[int, tuple[bytearray], int, int], int]


class Platform(Protocol):
    """The platform-specific file operations. storage.disk.files.File specifies each of them."""

    def fdatasync(self, descriptor: int) -> None:
        """Make the data durable, along with the size if it is needed to read the data."""

    def fsync(self, descriptor: int) -> None:
        """Make bytes and size durable."""

    def allocate(self, descriptor: int, position: int, size: int) -> None:
        """Preallocate a zero-filled range of a file."""

    def forget_cache(self, descriptor: int) -> None:
        """Drop clean pages from the cache."""

    def pwritev(self, descriptor: int, buffers: Sequence[Buffer], position: int) -> int:
        """Write buffers consecutively, and return the number of bytes written."""

    def is_linked(self, descriptor: int) -> bool:
        """Return whether the file still has a name."""

    def pread_cached(self, descriptor: int, size: int, position: int) -> bytes | None:
        """Return that many bytes if the page cache has them; None otherwise."""


class Linux:
    """Uses the native Linux system calls."""

    def fdatasync(self, descriptor: int) -> None:
        os.fdatasync(descriptor)

    def fsync(self, descriptor: int) -> None:
        os.fsync(descriptor)

    def allocate(self, descriptor: int, position: int, size: int) -> None:
        os.posix_fallocate(descriptor, position, size)

    def forget_cache(self, descriptor: int) -> None:
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    def pwritev(self, descriptor: int, buffers: Sequence[Buffer], position: int) -> int:
        return os.pwritev(descriptor, buffers, position)

    def is_linked(self, descriptor: int) -> bool:
        """Return whether the file still has a name. Avoids fstat, which slows fsync on Linux 6.13+."""
        try:
            if not os.readlink(b"/proc/self/fd/%d" % descriptor).endswith(b" (deleted)"):
                return True
        except OSError:  # there is no /proc
            pass
        return os.fstat(descriptor).st_nlink > 0

    def pread_cached(self, descriptor: int, size: int, position: int) -> bytes | None:
        buffer = bytearray(size)
        try:
            count = _preadv2(descriptor, (buffer,), position, _RWF_NOWAIT)
        except OSError:  # a miss, or no support: the read that follows reports real errors
            return None
        return bytes(buffer) if count == size else None


class PlainPosix:
    """Uses portable POSIX calls, and F_FULLFSYNC if available."""

    def __init__(self) -> None:
        self._full_sync: int | None = getattr(fcntl, "F_FULLFSYNC", None)

    def fdatasync(self, descriptor: int) -> None:
        self.fsync(descriptor)

    def fsync(self, descriptor: int) -> None:
        if self._full_sync is not None:
            try:
                fcntl.fcntl(descriptor, self._full_sync)
            except OSError as error:
                if error.errno not in _NOT_KNOWN:
                    raise
            else:
                return
        os.fsync(descriptor)

    def allocate(self, descriptor: int, position: int, size: int) -> None:
        """Reserve disk space by writing zeros, since merely extending a file allocates nothing."""
        before = os.fstat(descriptor).st_size
        at, end = before, position + size
        try:
            while at < end:
                at += os.pwrite(descriptor, memoryview(_ZEROS)[: end - at], at)
        except OSError:
            os.ftruncate(descriptor, before)
            raise

    def forget_cache(self, descriptor: int) -> None:
        """Do nothing: POSIX cannot drop cached pages, so the next read may come from the cache."""

    def pwritev(self, descriptor: int, buffers: Sequence[Buffer], position: int) -> int:
        """Join the buffers and write them once, because a copy is cheaper than another write."""
        return os.pwrite(descriptor, b"".join(buffers), position)

    def is_linked(self, descriptor: int) -> bool:
        return os.fstat(descriptor).st_nlink > 0

    def pread_cached(self, descriptor: int, size: int, position: int) -> bytes | None:
        """Return None: POSIX cannot query the page cache."""
        return None


def preadv2_of_libc() -> _Preadv2:
    """Return a substitute for os.preadv with flags, which reads into one buffer and returns -1 on an error.

    A Python that was built for an old C library, such as that of conda-forge, lacks those flags.
    """
    import ctypes  # only such a Python pays for the import

    function = getattr(ctypes.CDLL(None), "preadv64v2", None) if sys.platform == "linux" else None
    if function is None:
        return lambda *_: -1
    vector = ctypes.c_size_t * 2  # struct iovec: an address and a size
    function.argtypes = ctypes.c_int, vector, ctypes.c_int, ctypes.c_int64, ctypes.c_int
    function.restype = ctypes.c_ssize_t

    def preadv2(descriptor: int, buffers: tuple[bytearray], position: int, flags: int) -> int:
        if not (buffer := buffers[0]):
            return 0
        address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))
        return int(function(descriptor, vector(address, len(buffer)), 1, position, flags))

    return preadv2


def has_linux_calls() -> bool:
    """Return whether this system has all the calls that the Linux class uses."""
    return all(hasattr(os, name) for name in ("fdatasync", "posix_fallocate", "posix_fadvise", "pwritev"))


_has_preadv2: Final = hasattr(os, "preadv") and hasattr(os, "RWF_NOWAIT")
_preadv2: Final[_Preadv2] = os.preadv if _has_preadv2 else preadv2_of_libc()
PLATFORM: Final[Platform] = Linux() if has_linux_calls() else PlainPosix()
