"""Reads a segment's entries up to the last complete one, to find the end of the log."""

from __future__ import annotations

from dataclasses import dataclass, field

from quorumlog.proto.checksum import crc32c
from quorumlog.storage.disk.files import File
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES, STARTS_SEGMENT
from quorumlog.storage.format.frame import BadFrame, FrameHeader, check_link, parse_header
from quorumlog.storage.format.segment_header import SegmentHeader

# Large enough to amortize system calls, and small enough to be negligible in a node's memory.
WINDOW_BYTES = 1024 * 1024


@dataclass(slots=True)
class ScanResult:
    """The entries and any corruption that a scan of a segment found. The last entry ends at byte `end`."""

    end: int  # position after the last of them
    last_term: int
    last_chain: int
    slots: list[tuple[int, int, int]] = field(default_factory=list)  # position, size, term of each frame
    corruptions: list[Corrupt] = field(default_factory=list)  # found before `synced_end`


class Window:
    """A buffered range of a file that advances with the reader."""

    def __init__(self, file: File, size: int) -> None:
        self._file = file
        self._size = size
        self._start = 0
        self._data = b""

    def at(self, position: int, size: int) -> tuple[bytes, int]:
        """Return a buffer with `size` bytes from `position` (fewer at the end), and their offset in it."""
        offset = position - self._start
        if offset < 0 or offset + size > len(self._data):
            rest = max(0, self._size - position)
            self._data = self._file.pread(min(max(size, WINDOW_BYTES), rest), position)
            self._start = position
            offset = 0
        return self._data, offset


def scan(
    file: File, name: str, header: SegmentHeader, size: int, synced_end: int, max_count: int | None = None
) -> ScanResult:
    """Read a segment's entries. An invalid one before `synced_end` is corrupt; a later one ends the log.

    If only the payload of an fsynced entry is invalid, the scan records that and continues. An invalid header
    ends the scan, because the next entry cannot be found.
    """
    found = ScanResult(SEGMENT_HEADER_BYTES, header.previous_term, header.previous_chain)
    window = Window(file, size)
    while max_count is None or len(found.slots) < max_count:
        index = header.base + len(found.slots)
        try:
            frame = _next_frame(window, found, index, header.base)
            intact = _has_payload(window, found.end, frame)
        except BadFrame as bad:
            if found.end < synced_end:
                reason = f"{bad.field}: expected {bad.expected}, got {bad.actual}"
                found.corruptions.append(Corrupt(name, found.end, index, reason))
            break
        if not intact:
            if found.end >= synced_end:
                break
            reason = f"payload: does not match the crc {frame.payload_crc:#010x} in its header"
            found.corruptions.append(Corrupt(name, found.end, index, reason))
        found.slots.append((found.end, frame.size, frame.term))
        found.end += frame.size
        found.last_term, found.last_chain = frame.term, frame.chain
    return found


def _next_frame(window: Window, found: ScanResult, index: int, base: int) -> FrameHeader:
    data, offset = window.at(found.end, FRAME_HEADER_BYTES)
    frame = parse_header(data, offset)
    check_link(frame, found.end, index, found.last_chain, found.last_term)
    starts = bool(frame.flags & STARTS_SEGMENT)
    if starts != (index == base):
        raise BadFrame(found.end, "segment-start flag", index == base, starts)
    return frame


def _has_payload(window: Window, position: int, frame: FrameHeader) -> bool:
    data, offset = window.at(position, frame.size)
    payload = data[offset + FRAME_HEADER_BYTES : offset + frame.size]
    return len(payload) == frame.length and crc32c(payload) == frame.payload_crc


def count_nonzero_tail(file: File, start: int, size: int) -> int:
    """Return the number of bytes from `start` through the last non-zero byte."""
    last = start
    for position in range(start, size, WINDOW_BYTES):
        window = file.pread(min(WINDOW_BYTES, size - position), position)
        if window != bytes(len(window)):  # 30 times as fast as rstrip, and most windows hold only zeros
            last = position + len(window.rstrip(b"\0"))
    return last - start
