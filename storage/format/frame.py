"""Frame: the encoding of one entry in segment files and between peers. __init__.py has the layout.

The leader builds a frame once, and followers append the bytes they received, so it is identical everywhere.
Its payload may consist of several parts, which are written consecutively and never concatenated in memory.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NoReturn

from quorumlog.proto.checksum import Buffer, crc32c, crc32c_of_bytes, masked
from quorumlog.storage.format import (
    CLEANED,
    FRAME,
    FRAME_HEADER_BYTES,
    FRAME_START,
    FRAME_SUM,
    FRAME_SUMMED_BYTES,
    MAX_PAYLOAD_BYTES,
    STARTS_SEGMENT,
    next_chain,
)


class BadFrame(ValueError):
    """An encoded log entry (a frame) is malformed, or is not the entry expected at this position."""

    def __init__(self, position: int, field: str, expected: object, actual: object) -> None:
        super().__init__(f"position {position}: {field}: expected {expected}, got {actual}")
        self.position = position  # of the frame, in the buffer that was given
        self.field = field
        self.expected = expected
        self.actual = actual


@dataclass(slots=True)
class FrameHeader:
    """The fields of a header with a valid checksum and a length within bounds."""

    length: int  # bytes of payload
    kind: int
    flags: int
    index: int
    term: int
    key_id: int  # 0: not encrypted
    payload_crc: int
    chain: int

    @property
    def size(self) -> int:
        """Bytes of the whole frame."""
        return FRAME_HEADER_BYTES + self.length


@dataclass(slots=True)  # immutable by convention: a frozen class is five times slower to create
class Frame:
    """A log entry, encoded as it is stored in a segment and sent to peers.

    Its bytes are `header` followed by the payload buffers in `parts`. `chain` is a hash over this entry and
    all earlier ones.
    """

    index: int
    term: int
    kind: int
    flags: int
    key_id: int
    chain: int
    payload_crc: int
    parts: tuple[Buffer, ...]
    header: bytes
    size: int  # bytes of the whole frame

    @classmethod
    def build(
        cls,
        index: int,
        term: int,
        kind: int,
        parts: Sequence[Buffer],
        flags: int,
        previous_chain: int,
    ) -> Frame:
        """Return the frame of a new entry. `parts` are its payload, at most 16 MiB together."""
        crc = 0
        length = 0
        for part in parts:
            crc = crc32c(part, crc)
            length += len(part)
        assert length <= MAX_PAYLOAD_BYTES, (
            f"a payload may have at most {MAX_PAYLOAD_BYTES} bytes, got {length}"
        )
        chain = next_chain(previous_chain, crc, index, term)
        fields = FRAME.pack(length, kind, flags, index, term, 0, crc, chain, 0)
        header = fields + FRAME_SUM.pack(masked(crc32c_of_bytes(fields)))
        return cls(index, term, kind, flags, 0, chain, crc, tuple(parts), header, FRAME_HEADER_BYTES + length)

    @property
    def starts_segment(self) -> bool:
        """Whether this entry is the first of a segment."""
        return bool(self.flags & STARTS_SEGMENT)

    def payload(self) -> Buffer:
        """Return the payload as one buffer, joining its parts only if there are several."""
        return self.parts[0] if len(self.parts) == 1 else b"".join(self.parts)


def parse_header(buffer: Buffer, position: int) -> FrameHeader:
    """Read and verify the header at `position`. Raises BadFrame; the payload is not looked at."""
    return FrameHeader(*_fields(bytes(buffer[position : position + FRAME_HEADER_BYTES]), position)[:-1])


def _fields(header: bytes, position: int) -> tuple[int, ...]:
    """Verify a header and return its fields, in the order of FRAME."""
    if len(header) < FRAME_HEADER_BYTES:
        raise BadFrame(position, "frame header", f"{FRAME_HEADER_BYTES} bytes", len(header))
    (stated,) = FRAME_SUM.unpack_from(header, FRAME_SUMMED_BYTES)
    actual = masked(crc32c_of_bytes(header[:FRAME_SUMMED_BYTES]))
    if stated != actual:
        raise BadFrame(position, "header crc", f"{stated:#010x}", f"{actual:#010x}")
    fields = FRAME.unpack_from(header)
    if fields[0] > MAX_PAYLOAD_BYTES:
        raise BadFrame(position, "length", f"at most {MAX_PAYLOAD_BYTES}", fields[0])
    return fields


def parse_frame(buffer: Buffer, position: int = 0) -> Frame:
    """Read the frame at `position`, and verify its bounds and both checksums. Raises BadFrame."""
    start = position + FRAME_HEADER_BYTES
    header = bytes(buffer[position:start])
    length, kind, flags, index, term, key_id, crc, chain, _ = _fields(header, position)
    payload = bytes(memoryview(buffer)[start : start + length])  # a slice of a bytearray is another copy
    if len(payload) < length:
        raise BadFrame(position, "payload", f"{length} bytes", len(payload))
    actual = crc32c_of_bytes(payload)
    if actual != crc:
        raise BadFrame(position, "payload crc", f"{crc:#010x}", f"{actual:#010x}")
    return Frame(
        index, term, kind, flags, key_id, chain, crc, (payload,), header, FRAME_HEADER_BYTES + length
    )


def check_link(header: FrameHeader | Frame, position: int, index: int, chain: int, term: int) -> None:
    """Raise BadFrame unless an entry has this `index` and follows the previous entry's hash and `term`.

    The hash (`chain`) is not checked for an entry flagged CLEANED, whose payload was rewritten after hashing.
    """
    if header.index != index:
        raise BadFrame(position, "raft index", index, header.index)
    if header.term < term:
        raise BadFrame(position, "raft term", f"at least {term}", header.term)
    if header.flags & CLEANED:
        return
    expected = next_chain(chain, header.payload_crc, header.index, header.term)
    if header.chain != expected:
        raise BadFrame(position, "chain", f"{expected:#018x}", f"{header.chain:#018x}")


def decode_frames(buffer: Buffer, expect_index: int) -> list[Frame]:
    """Return the log entries in `buffer`, verifying their checksums, indexes and order. Raises BadFrame."""
    frames: list[Frame] = []
    position = 0
    while position < len(buffer):
        frame = parse_frame(buffer, position)
        if frames:
            check_link(frame, position, frames[-1].index + 1, frames[-1].chain, frames[-1].term)
        elif frame.index != expect_index:  # the log checks this entry's chain hash when it appends it
            raise BadFrame(position, "raft index", expect_index, frame.index)
        frames.append(frame)
        position += frame.size
    return frames


def count_frames(buffer: bytes, expect_index: int) -> int:
    """Verify and count the frames in `buffer`, like decode_frames but without creating objects.

    A leader runs this on everything that it sends from disk. It takes 4 us per frame plus 3 us per 64 KiB.
    """
    position = 0
    index = expect_index
    end = len(buffer)
    while position < end:
        summed = position + FRAME_SUMMED_BYTES
        start = position + FRAME_HEADER_BYTES
        intact = start <= end and FRAME_SUM.unpack_from(buffer, summed)[0] == masked(
            crc32c(buffer[position:summed])
        )
        if intact:
            length, _, _, actual, _, _, crc, _, _ = FRAME.unpack_from(buffer, position)
            stop = start + length
            intact = actual == index and stop <= end and crc == crc32c(buffer[start:stop])
        if not intact:
            _fail_at(buffer, position, index)
        position = stop
        index += 1
    return index - expect_index


def indexes_of_kind(buffer: bytes, expect_index: int, kind: int) -> list[int]:
    """Return the raft indexes of the entries of this kind in `buffer`.

    Only headers are verified, so a corrupt payload does not hide an entry.
    """
    found = []
    position = 0
    index = expect_index
    while position < len(buffer):
        summed = position + FRAME_SUMMED_BYTES
        whole = position + FRAME_HEADER_BYTES <= len(buffer)
        if not whole or FRAME_SUM.unpack_from(buffer, summed)[0] != masked(crc32c(buffer[position:summed])):
            _fail_at(buffer, position, index)
        length, actual_kind = FRAME_START.unpack_from(buffer, position)
        if actual_kind == kind:
            found.append(index)
        position += FRAME_HEADER_BYTES + length
        index += 1
    return found


def _fail_at(buffer: bytes, position: int, index: int) -> NoReturn:
    """Raise a BadFrame that describes exactly what is wrong with a frame."""
    frame = parse_frame(buffer, position)
    raise BadFrame(position, "raft index", index, frame.index)
