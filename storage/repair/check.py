"""Verifies a whole sealed file, and its consistency with the adjacent segments.

    .log     the segment: its header, size, and each entry's checksums, index and term; the entries' hash
             chain must link up with the previous and the next segment
    .index   the entry index: must equal the one computed from the verified segment
    .view    the offset index: its header, partition list, each partition's tables, and size
    .state   the snapshot: its header, checksum and size

Each check is an iterator that reads a small amount per step and yields its cost, so it can be interleaved
with other work. It uses pread, so an I/O error is reported as corruption and does not kill the process.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from dataclasses import dataclass
from typing import TypeAlias

from quorumlog.proto.checksum import crc32c
from quorumlog.storage.disk.files import File
from quorumlog.storage.disk.stamp import STAMP_BYTES
from quorumlog.storage.errors import CannotOpen, Corrupt
from quorumlog.storage.format import (
    FRAME_HEADER_BYTES,
    INDEX_HEADER_BYTES,
    INDEX_SLOT,
    OFFSET_INDEX_DIRECTORY,
    OFFSET_INDEX_HEADER_BYTES,
    OFFSET_INDEX_ROW,
    OFFSET_INDEX_ROW_NUMBER,
    SEGMENT_HEADER_BYTES,
    SNAPSHOT_HEADER_BYTES,
    STAMP_POSITION,
    STARTS_SEGMENT,
    SYNCED_SLOT,
    SYNCED_SLOT_POSITIONS,
)
from quorumlog.storage.format.frame import BadFrame, FrameHeader, check_link, parse_header
from quorumlog.storage.format.manifest import LogIdentity
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.snapshot import SnapshotHeader
from quorumlog.storage.index import Index
from quorumlog.storage.mapped_index import OffsetIndexHeader

PIECE_BYTES = 256 * 1024  # read at once
# The fixed cost of a frame, in bytes: 10 us of Python take as long as reading this much.
FRAME_COST = 1024
# A check yields after at most this cost, about 3 ms of interpreter time.
PIECE_COST = 256 * FRAME_COST

Steps: TypeAlias = Iterator[int]  # cost of each step: bytes read, and FRAME_COST for each frame

_SLOT_BYTES = SYNCED_SLOT.size + 4  # including its checksum
_STAMP_BYTES = STAMP_BYTES + 4


@dataclass(frozen=True, slots=True)
class Neighbours:
    """A sealed segment's expected index range, terms and checksums, taken from the adjacent segments."""

    base: int
    next_base: int
    end: tuple[int, int] | None  # term and chain of entry next_base - 1; None if unknown
    ordinal: int | None  # None if the next segment is unreadable
    previous: tuple[int, int] | None = None  # term and chain of entry base - 1, if the manifest has them
    previous_base: int | None = None  # None for the first retained segment

    @property
    def count(self) -> int:
        """The number of entries in the segment."""
        return self.next_base - self.base


class Source:
    """A file that is being verified. An I/O error while reading it counts as corruption."""

    def __init__(self, file: File, name: str) -> None:
        self.file = file
        self.name = name

    def read(self, position: int, size: int) -> bytes:
        """Return `size` bytes, fewer at the file's end. Raises Corrupt."""
        try:
            return self.file.pread(size, position)
        except OSError as error:
            raise self.corrupt(position, f"cannot be read: {error}") from error

    def corrupt(self, position: int, reason: str, entry: int | None = None) -> Corrupt:
        """Return a Corrupt error for a position in the file."""
        return Corrupt(self.name, position, entry, reason)

    def require(self, holds: bool, position: int, reason: str) -> None:
        """Raise Corrupt unless the condition holds."""
        if not holds:
            raise self.corrupt(position, reason)

    def checksum(self, position: int, end: int) -> Generator[int, None, int]:
        """Return the crc32c of the bytes between two positions, or up to the file's end."""
        crc = 0
        while position < end and (data := self.read(position, min(PIECE_BYTES, end - position))):
            crc = crc32c(data, crc)
            position += len(data)
            yield len(data)
        return crc


class LogCheck:
    """Verifies a segment's log file as the caller iterates over `steps`, which may raise Corrupt.

    `verified` is the file position reached so far. The entry count and checksums are valid only at the end.
    """

    def __init__(
        self, source: Source, identity: LogIdentity, neighbours: Neighbours, *, with_index: bool = False
    ):
        self.verified = 0
        self.count = 0  # of entries
        self.chain = 0  # after the last of them
        self.slots_crc = 0  # of the index's slots
        self.crc = 0  # of all frames, one after another: to compare replicas
        self.neighbours = neighbours
        self._source = source
        self._identity = identity
        self._slots = bytearray()
        self._with_index = with_index
        self._data = b""  # read and not checked yet, from `_offset` on
        self._offset = 0
        self._position = 0  # the file position after `_data`
        self._cost = 0  # since the last yield

    @property
    def index_header(self) -> bytes:
        """The expected header of the segment's index file."""
        return Index.encode_header(self.neighbours.base, self.chain, self.count, self.slots_crc)

    @property
    def index_bytes(self) -> bytes:
        """The expected content of the segment's index file."""
        assert self._with_index
        return self.index_header + bytes(self._slots)

    def steps(self) -> Steps:
        """Verify the file. Raises Corrupt, or CannotOpen if it belongs to another log or version."""
        header = self._check_page()
        yield SEGMENT_HEADER_BYTES
        self.chain, term = header.previous_chain, header.previous_term
        while self.count < self.neighbours.count:
            start = self.verified
            frame = yield from self._next_header(start)
            self._check_frame(frame, start, term)
            yield from self._check_payload(frame, start)
            term = self._take(frame, start)
            if self._cost >= PIECE_COST:
                yield self._take_cost()
        self._check_end(term)
        yield self._take_cost()

    def _check_page(self) -> SegmentHeader:
        source, neighbours = self._source, self.neighbours
        page = source.read(0, SEGMENT_HEADER_BYTES)
        header = SegmentHeader.decode(page, self._identity, neighbours.base, source.name)
        if neighbours.ordinal is not None:
            reason = f"header: segment number: expected {neighbours.ordinal}, got {header.ordinal}"
            source.require(header.ordinal == neighbours.ordinal, 0, reason)
        if neighbours.previous_base is not None:
            reason = (
                f"previous segment start: expected {neighbours.previous_base}, got {header.previous_base}"
            )
            source.require(header.previous_base == neighbours.previous_base, 0, reason)
        if neighbours.previous is not None:
            found = header.previous_term, header.previous_chain
            reason = f"term and chain hash of the previous entry: expected {neighbours.previous}, got {found}"
            source.require(found == neighbours.previous, 0, reason)
        compared = without_slots(page)
        fields = header.encode(self._identity)
        source.require(
            compared == fields.ljust(len(compared), b"\0"),
            len(fields),
            "header page: the padding is not zero",
        )
        self.verified = self._position = SEGMENT_HEADER_BYTES
        return header

    def _next_header(self, start: int) -> Generator[int, None, FrameHeader]:
        if len(self._data) - self._offset < FRAME_HEADER_BYTES:
            yield from self._read_on()
        try:
            frame = parse_header(self._data, self._offset)
        except BadFrame as bad:
            raise self._bad(bad, start) from bad
        self.crc = crc32c(self._data[self._offset : self._offset + FRAME_HEADER_BYTES], self.crc)
        self._offset += FRAME_HEADER_BYTES
        return frame

    def _check_frame(self, frame: FrameHeader, start: int, term: int) -> None:
        index = self.neighbours.base + self.count
        try:
            check_link(frame, start, index, self.chain, term)
        except BadFrame as bad:
            raise self._bad(bad, start) from bad
        starts = bool(frame.flags & STARTS_SEGMENT)
        if starts != (self.count == 0):
            raise self._source.corrupt(
                start, f"the entry's first-in-segment flag: expected {not starts}, got {starts}", index
            )

    def _check_payload(self, frame: FrameHeader, start: int) -> Steps:
        left, crc = frame.length, 0
        while left:
            if self._offset == len(self._data):
                yield from self._read_on()
            piece = self._data[self._offset : self._offset + left]
            if not piece:
                break
            crc, self.crc = crc32c(piece, crc), crc32c(piece, self.crc)
            self._offset += len(piece)
            left -= len(piece)
        if left or crc != frame.payload_crc:
            reason = (
                f"payload: {left} bytes are missing"
                if left
                else (f"payload crc: expected {frame.payload_crc:#010x}, got {crc:#010x}")
            )
            raise self._source.corrupt(start, reason, frame.index)

    def _take(self, frame: FrameHeader, start: int) -> int:
        slot = INDEX_SLOT.pack(start, frame.size, frame.term)
        self.slots_crc = crc32c(slot, self.slots_crc)
        if self._with_index:
            self._slots += slot
        self.count += 1
        self.chain = frame.chain
        self.verified = start + frame.size
        self._cost += FRAME_COST
        return frame.term

    def _check_end(self, term: int) -> None:
        source, neighbours = self._source, self.neighbours
        found = term, self.chain
        if neighbours.end is not None:
            reason = f"term and chain hash of the last entry: expected {neighbours.end}, got {found}"
            source.require(found == neighbours.end, self.verified, reason)
        size = source.file.size()
        source.require(size == self.verified, self.verified, f"size: expected {self.verified}, got {size}")

    def _read_on(self) -> Steps:
        data = self._source.read(self._position, PIECE_BYTES)
        self._data = self._data[self._offset :] + data
        self._offset = 0
        self._position += len(data)
        self._cost += len(data)
        yield self._take_cost()

    def _take_cost(self) -> int:
        cost, self._cost = self._cost, 0
        return cost

    def _bad(self, bad: BadFrame, start: int) -> Corrupt:
        reason = f"{bad.field}: expected {bad.expected}, got {bad.actual}"
        return self._source.corrupt(start, reason, self.neighbours.base + self.count)


class FileCheck:
    """Verifies one sealed file of any kind, incrementally.

    For a log file, `log` is the LogCheck, which provides the final checksums.
    """

    def __init__(self, source: Source, steps: Steps, log: LogCheck | None = None) -> None:
        self.log = log
        self.file = source.file
        self.size = source.file.size()
        self.cost = 0  # so far
        self.is_done = False
        self._source = source
        self._steps = steps

    @property
    def verified(self) -> int:
        """The file position up to which the content has been verified so far."""
        if self.is_done:
            return self.size
        return self.log.verified if self.log is not None else 0

    def step(self, budget: int) -> int:
        """Verify about `budget` more bytes, and return how many it took. Raises Corrupt."""
        spent = 0
        try:
            while spent < budget and not self.is_done:
                cost = next(self._steps, None)
                self.is_done = cost is None
                spent += cost or 0
        except CannotOpen as error:
            # The file is intact, but belongs to another cluster or version.
            raise self._source.corrupt(0, str(error)) from error
        self.cost += spent
        return spent


def without_slots(page: bytes) -> bytes:
    """Return a segment's header page without its node-specific fields: durable position and inode."""
    first, second = SYNCED_SLOT_POSITIONS
    slotless = page[:first] + page[first + _SLOT_BYTES : second] + page[second + _SLOT_BYTES : STAMP_POSITION]
    return slotless + page[STAMP_POSITION + _STAMP_BYTES :]


def check_index(source: Source, log: LogCheck) -> Steps:
    """Verify a segment's entry index against the entries found in its log file. Raises Corrupt."""
    header = log.index_header
    found = source.read(0, INDEX_HEADER_BYTES)
    source.require(found == header, 0, "the index header does not match the segment's log file")
    size, expected = source.file.size(), INDEX_HEADER_BYTES + log.count * INDEX_SLOT.size
    source.require(size == expected, 0, f"file size: expected {expected}, got {size}")
    crc = yield from source.checksum(INDEX_HEADER_BYTES, size)
    source.require(
        crc == log.slots_crc, INDEX_HEADER_BYTES, "the index's entry positions do not match the log file"
    )


def check_offset_index(source: Source, base: int, next_base: int) -> Steps:
    """Verify an offset index file's entry range, checksums and layout. Raises Corrupt."""
    size = source.file.size()
    header = OffsetIndexHeader.decode(source.read(0, OFFSET_INDEX_HEADER_BYTES), size, source.name)
    found = header.base, header.next_base
    source.require(found == (base, next_base), 0, f"entry range: expected {(base, next_base)}, got {found}")
    end = OFFSET_INDEX_HEADER_BYTES + header.directory_bytes
    directory, _ = header.split_directory(
        source.read(OFFSET_INDEX_HEADER_BYTES, header.directory_bytes), source.name
    )
    yield end
    for _, _, count, first, next_offset, position, stated, _ in OFFSET_INDEX_DIRECTORY.iter_unpack(directory):
        source.require(
            position == end, end, f"a partition's offset table: expected at byte {end}, got {position}"
        )
        end += count * OFFSET_INDEX_ROW.size
        end += (next_offset - first) * OFFSET_INDEX_ROW_NUMBER.size
        crc = yield from source.checksum(position, end)
        source.require(crc == stated, position, f"index crc: expected {stated:#010x}, got {crc:#010x}")
    source.require(end == size, end, f"file size: expected {end}, got {size}")


def check_snapshot(source: Source, base: int) -> Steps:
    """Verify the snapshot as of entry `base - 1`. Raises Corrupt."""
    header = SnapshotHeader.decode(source.read(0, SNAPSHOT_HEADER_BYTES), base, source.name)
    yield SNAPSHOT_HEADER_BYTES
    size, expected = source.file.size(), SNAPSHOT_HEADER_BYTES + header.size
    source.require(size == expected, 0, f"file size: expected {expected}, got {size}")
    crc = yield from source.checksum(SNAPSHOT_HEADER_BYTES, size)
    source.require(
        crc == header.crc, SNAPSHOT_HEADER_BYTES, f"crc: expected {header.crc:#010x}, got {crc:#010x}"
    )
