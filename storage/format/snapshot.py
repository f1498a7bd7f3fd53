"""Snapshot (`.state`) file: the state as of the entry before a segment, so replay can start there."""

from __future__ import annotations

from dataclasses import dataclass

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.disk.files import File
from quorumlog.storage.errors import Corrupt, UnknownVersion
from quorumlog.storage.format import SNAPSHOT_HEADER, SNAPSHOT_HEADER_BYTES, SNAPSHOT_MAGIC, SUM, VERSION


def encode_snapshot(base: int, snapshot: bytes) -> bytes:
    """Return the content of a snapshot file: a header, then `snapshot`, the state at entry `base - 1`."""
    header = SNAPSHOT_HEADER.pack(
        SNAPSHOT_MAGIC, VERSION, 0, SNAPSHOT_HEADER_BYTES, base, len(snapshot), crc32c(snapshot)
    )
    return header + SUM.pack(masked(crc32c(header))) + snapshot


@dataclass(frozen=True, slots=True)
class SnapshotHeader:
    """The header of a snapshot file."""

    size: int  # of the snapshot, in bytes
    crc: int  # of the snapshot

    @classmethod
    def decode(cls, data: bytes, base: int, name: str) -> SnapshotHeader:
        """Parse and verify the header of the snapshot file `name`. Raises Corrupt or UnknownVersion."""
        if len(data) < SNAPSHOT_HEADER_BYTES:
            raise Corrupt(name, 0, None, f"size: expected at least {SNAPSHOT_HEADER_BYTES}, got {len(data)}")
        magic, version, _, _, stated_base, size, crc = SNAPSHOT_HEADER.unpack_from(data)
        (stated,) = SUM.unpack_from(data, SNAPSHOT_HEADER.size)
        actual = masked(crc32c(data[: SNAPSHOT_HEADER.size]))
        if magic != SNAPSHOT_MAGIC or stated != actual:
            reason = (
                f"header: invalid magic or checksum: magic {magic!r}, expected crc {stated:#010x}, got "
                f"{actual:#010x}"
            )
            raise Corrupt(name, 0, None, reason)
        if version != VERSION:
            raise UnknownVersion(f"{name}: version: expected {VERSION}, got {version}")
        if stated_base != base:
            raise Corrupt(name, 0, None, f"snapshot index: expected {base}, got {stated_base}")
        return cls(size, crc)


def decode_snapshot(data: bytes, base: int, name: str) -> bytes:
    """Verify a snapshot file's bytes, and return the state in it. Raises Corrupt or UnknownVersion."""
    header = SnapshotHeader.decode(data, base, name)
    snapshot = data[SNAPSHOT_HEADER_BYTES:]
    if header.size != len(snapshot):
        raise Corrupt(name, 0, None, f"size: expected {header.size}, got {len(snapshot)}")
    _check_crc(header.crc, crc32c(snapshot), name)
    return snapshot


class SnapshotFile:
    """A snapshot that is read in chunks. It remains readable after its segment is deleted.

    - The checksum covers all chunks: when they are read in order, the last `read` raises Corrupt on a
      mismatch.
    """

    def __init__(self, file: File, base: int, name: str) -> None:
        """Read and verify the file's header. Raises Corrupt or UnknownVersion."""
        header = SnapshotHeader.decode(file.pread(SNAPSHOT_HEADER_BYTES, 0), base, name)
        self.size, self.crc = header.size, header.crc
        if file.size() != SNAPSHOT_HEADER_BYTES + self.size:
            reason = f"size: expected {self.size}, got {file.size() - SNAPSHOT_HEADER_BYTES}"
            raise Corrupt(name, 0, None, reason)
        self._file = file
        self._name = name
        self._read_crc = 0  # of the first `_read` bytes
        self._read = 0

    def read(self, position: int, size: int) -> bytes:
        """Read `size` bytes of the snapshot, or fewer at its end. Raises Corrupt."""
        data = self._file.pread(min(size, self.size - position), SNAPSHOT_HEADER_BYTES + position)
        if position == 0:
            self._read_crc = self._read = 0  # from the beginning, again
        if position == self._read:
            self._read_crc = crc32c(data, self._read_crc)
            self._read += len(data)
            if self._read == self.size:
                _check_crc(self.crc, self._read_crc, self._name)
        return data


def _check_crc(stated: int, actual: int, name: str) -> None:
    if stated != actual:
        raise Corrupt(name, SNAPSHOT_HEADER_BYTES, None, f"crc: expected {stated:#010x}, got {actual:#010x}")
