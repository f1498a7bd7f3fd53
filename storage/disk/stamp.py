"""Detects that a file was copied, by its *stamp*: its inode number and birth time.

A file may record its own stamp. If the recorded stamp differs from the actual one, the file is a copy: `cp`,
rsync, tar and a restore from backup create files with new inodes and birth times. Renaming preserves both.

Stamps are read only on Linux, on file systems where both values were seen to survive a remount
(FILE_SYSTEMS). Elsewhere the stamp is unknown, and an unknown stamp is never compared.
"""

from __future__ import annotations

import ctypes
import struct
import sys
from dataclasses import dataclass
from typing import Final

_FIELDS: Final = struct.Struct("<QQ")
STAMP_BYTES: Final = _FIELDS.size

# File systems by statfs magic number. Each was tested to keep inodes and birth times across a remount. FUSE,
# 9p, virtiofs, NFS and SMB are omitted, because they may invent inode numbers.
FILE_SYSTEMS: Final = {
    0xEF53: "ext4",
    0x58465342: "xfs",
    0x9123683E: "btrfs",
    0x01021994: "tmpfs",
    0x794C7630: "overlay",
}

_AT_FDCWD: Final = -100
_AT_EMPTY_PATH: Final = 0x1000
_STATX_INO: Final = 0x100
_STATX_BTIME: Final = 0x800
_BUFFER_BYTES: Final = 256  # of struct statx, and more than any struct statfs
_StatxBuffer: Final = ctypes.c_char * _BUFFER_BYTES
_MASK: Final = struct.Struct("<I")  # at 0
_INODE: Final = struct.Struct("<Q")  # at 32
_BORN: Final = struct.Struct("<qI")  # at 80: seconds, nanoseconds
_TYPE: Final = struct.Struct("<q")  # at 0 of struct statfs


@dataclass(frozen=True, slots=True)
class Stamp:
    """Identifies a file on its file system by inode and birth time. Zeros mean unknown."""

    inode: int = 0
    born_ns: int = 0

    def __bool__(self) -> bool:
        return self != NO_STAMP

    def __str__(self) -> str:
        return f"inode {self.inode}, created {self.born_ns / 1e9:.3f}"

    def differs(self, other: Stamp) -> bool:
        """Return whether both file identities (inode and birth time) are known and differ."""
        return bool(self) and bool(other) and self != other

    def encode(self) -> bytes:
        """Encode the inode and birth time as 16 bytes."""
        return _FIELDS.pack(self.inode, self.born_ns)

    @classmethod
    def decode(cls, data: bytes) -> Stamp:
        """Decode an inode and birth time from 16 bytes."""
        return cls(*_FIELDS.unpack(data))


NO_STAMP: Final = Stamp()


def file_system_of(descriptor: int) -> str | None:
    """Return the name of a file's file system if it has stable inodes and birth times, else None."""
    if _libc is None:
        return None
    buffer = ctypes.create_string_buffer(_BUFFER_BYTES)
    if _libc.fstatfs(descriptor, buffer):
        return None
    (kind,) = _TYPE.unpack_from(buffer.raw)
    return FILE_SYSTEMS.get(kind & 0xFFFFFFFF)


def stamp_of(descriptor: int) -> Stamp:
    """Return an open file's inode and birth time, or NO_STAMP if its file system may not preserve them."""
    if _libc is None or file_system_of(descriptor) is None:
        return NO_STAMP
    buffer = ctypes.create_string_buffer(_BUFFER_BYTES)
    if _libc.statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_INO | _STATX_BTIME, buffer):
        return NO_STAMP
    (mask,) = _MASK.unpack_from(buffer.raw)
    (inode,) = _INODE.unpack_from(buffer.raw, 32)
    seconds, nanoseconds = _BORN.unpack_from(buffer.raw, 80)
    if not mask & _STATX_INO or not mask & _STATX_BTIME:
        return NO_STAMP
    return Stamp(inode, seconds * 10**9 + nanoseconds)


def inode_at(path: bytes, descriptor: int = _AT_FDCWD) -> bytes | None:
    """Return inode and device of a path, or of the descriptor if the path is empty; None if unknown.

    It avoids os.stat: from Linux 6.13 on, reading a file's times makes its next write dirty the inode, which
    slows the sync.
    """
    buffer = _StatxBuffer()
    if _libc is None or _libc.statx(descriptor, path, _AT_EMPTY_PATH, _STATX_INO, buffer):
        return None
    raw = buffer.raw
    return raw[32:40] + raw[136:144] if _MASK.unpack_from(raw)[0] & _STATX_INO else None


def _load() -> ctypes.CDLL | None:
    if sys.platform != "linux" or sys.maxsize < 2**32:
        return None
    library = ctypes.CDLL(None)
    return library if hasattr(library, "statx") else None


_libc: Final = _load()
