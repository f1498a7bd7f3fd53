"""Watermark: the position up to which a segment is durable, stored twice in its header page.

After a power loss, an invalid entry before this position is corruption; one after it is only a torn write.
Each fsync stores the position that the previous fsync reached, so the watermark is never too high. The two
copies (*slots*) are written alternately, so a torn write affects only one.

A slot also records whether another segment follows, which reveals the loss of the last segment's files. This
flag is set before anything in the next segment counts as durable, and cleared before that segment is deleted.
"""

from __future__ import annotations

import struct
from threading import Lock

from quorumlog.proto.checksum import crc32c, crc32c_of_bytes, masked
from quorumlog.storage.disk.files import File, write_all
from quorumlog.storage.disk.stamp import NO_STAMP, STAMP_BYTES, Stamp
from quorumlog.storage.format import (
    CLOSED,
    FOLLOWED,
    SEGMENT_HEADER_BYTES,
    STAMP_POSITION,
    SUM,
    SYNCED_SLOT,
    SYNCED_SLOT_POSITIONS,
)

_BASE = struct.Struct("<Q")


class Watermark:
    """The position up to which a segment file is fsynced, stored in two copies in its header.

    Only the log's thread changes `position`. Any thread may write it to disk; a lock ensures that the value
    written reflects a concurrent truncation.
    """

    def __init__(self, file: File, base: int, sequence: int, position: int) -> None:
        self._file = file
        self._base = base
        self._sequence = sequence
        self._written: int | None = None  # position in the newest slot; None forces a write
        self._mark = 0  # FOLLOWED: the next slot says that another segment follows
        self._lock = Lock()
        self.position = position

    @classmethod
    def load(cls, file: File, base: int) -> Watermark:
        """Read the position up to which a segment is durable from its header page."""
        slots = ReadSlots(file.pread(SEGMENT_HEADER_BYTES, 0), base)
        return cls(file, base, slots.sequence, slots.position)

    @staticmethod
    def initial(base: int) -> list[tuple[int, bytes]]:
        """Return the (position, bytes) writes that initialize a new segment header's fsync watermark."""
        return [
            (at, encode_slot(base, sequence, SEGMENT_HEADER_BYTES))
            for sequence, at in zip((2, 1), SYNCED_SLOT_POSITIONS, strict=True)
        ]

    def raise_to(self, position: int) -> None:
        """Raise the watermark after a sync has made everything before `position` durable."""
        with self._lock:
            if position > self.position:
                self.position = position

    def record(self) -> None:
        """Save how far the segment is fsynced, if that changed, over the older of two header copies."""
        with self._lock:
            if self._written != self.position:
                self._write(self._mark)

    def record_clean(self) -> None:
        """Record in the segment's header that the log was closed cleanly at the durable position."""
        with self._lock:
            self._write(CLOSED)
            self._written = None

    def set_both(self, position: int) -> None:
        """Record in both header copies that the segment is fsynced to `position`, and has no successor."""
        with self._lock:
            self.position = position
            self._mark = 0
            self._write(0)
            self._write(0)

    def followed(self) -> None:
        """Mark this segment as having a successor on disk; `record` later writes that to its header."""
        with self._lock:
            self._mark = FOLLOWED
            self._written = None

    def _write(self, mark: int) -> None:
        sequence = self._sequence + 1  # after a failed write, the next one again spares the newest slot
        slot = encode_slot(self._base, sequence, self.position, mark)
        write_all(self._file, slot, SYNCED_SLOT_POSITIONS[sequence % 2])
        self._sequence, self._written = sequence, self.position


class ReadSlots:
    """Reads how far a segment was fsynced. Its header stores that twice; the newer valid copy is used."""

    def __init__(self, page: bytes, base: int) -> None:
        slots = [decode_slot(page, at, base) for at in SYNCED_SLOT_POSITIONS]
        valid = [slot for slot in slots if slot is not None]
        self.bad_count = len(slots) - len(valid)
        self.sequence, self.position, mark = max(valid, default=(0, 0, 0))
        self.is_clean = mark == CLOSED
        self.is_followed = mark == FOLLOWED


def encode_stamp(base: int, stamp: Stamp) -> bytes:
    """Encode a segment file's inode and birth time, or zeros if they are unknown."""
    if not stamp:
        return bytes(STAMP_BYTES + SUM.size)
    fields = stamp.encode()
    return fields + SUM.pack(masked(crc32c(_BASE.pack(base) + fields)))


def decode_stamp(page: bytes, base: int) -> Stamp:
    """Return the inode and birth time recorded in a header page, or NO_STAMP if they are invalid."""
    fields = page[STAMP_POSITION : STAMP_POSITION + STAMP_BYTES]
    (stated,) = SUM.unpack_from(page, STAMP_POSITION + STAMP_BYTES)
    return Stamp.decode(fields) if stated == masked(crc32c(_BASE.pack(base) + fields)) else NO_STAMP


def write_stamp(file: File, base: int, stamp: Stamp) -> None:
    """Record a segment file's inode and birth time in it, durable with the next sync. Raises OSError."""
    write_all(file, encode_stamp(base, stamp), STAMP_POSITION)


def encode_slot(base: int, sequence: int, position: int, mark: int = 0) -> bytes:
    """Encode the header field that says how far a segment is fsynced. Its checksum also covers `base`."""
    fields = SYNCED_SLOT.pack(sequence, position, mark)
    return fields + SUM.pack(masked(crc32c_of_bytes(_BASE.pack(base) + fields)))


def decode_slot(page: bytes, at: int, base: int) -> tuple[int, int, int] | None:
    """Decode a fsync watermark in a segment's header as (sequence, position, flag); None if invalid."""
    fields = page[at : at + SYNCED_SLOT.size]
    sequence, position, mark = SYNCED_SLOT.unpack(fields)
    (stated,) = SUM.unpack_from(page, at + SYNCED_SLOT.size)
    if stated != masked(crc32c(_BASE.pack(base) + fields)) or position < SEGMENT_HEADER_BYTES:
        return None
    return sequence, position, mark
