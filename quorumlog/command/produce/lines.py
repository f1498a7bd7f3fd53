"""LineSplitter: splits a byte stream into lines, without their delimiters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class SkippedLine:
    """A line that is too long for a record."""

    number: int  # from 1
    size: int


@dataclass(slots=True)
class LineSplitter:
    """Splits chunks of bytes into lines. Lines above the size limit are counted and skipped."""

    max_line_size: int
    delimiter: bytes | None = b"\n"  # None: the whole stream is one line
    lines: int = 0  # so far, including skipped ones
    skipped: list[SkippedLine] = field(default_factory=list)  # until the caller clears it
    _pending: bytearray = field(default_factory=bytearray)  # the incomplete line, or only its end
    _dropped_size: int = 0  # of its start, if it is too long

    def feed(self, chunk: bytes) -> list[bytes]:
        """Add a chunk; return the lines that it completes."""
        overlap = len(self.delimiter or b".") - 1  # a delimiter may begin in the previous chunk
        searched = max(0, len(self._pending) - overlap)
        self._pending += chunk
        lines, are_short = [], len(self._pending) <= self.max_line_size  # usual for a pipe's small chunks
        if self.delimiter and self._pending.find(self.delimiter, searched) >= 0:
            *lines, self._pending[:] = bytes(self._pending).split(self.delimiter)
        lines = self.take(lines, are_short=are_short)
        if (size := len(self._pending) - overlap) > self.max_line_size:
            self._dropped_size += size
            del self._pending[:size]
        return lines

    def take(self, lines: Sequence[bytes], *, are_short: bool = False) -> list[bytes]:
        """Count input that is already split into lines, and return the lines within the size limit."""
        first, self.lines = self.lines + 1, self.lines + len(lines)
        are_short = are_short or max(map(len, lines), default=0) <= self.max_line_size
        if not lines or (are_short and not self._dropped_size):
            return list(lines)
        sizes, self._dropped_size = [self._dropped_size + len(lines[0]), *map(len, lines[1:])], 0
        self.skipped += (
            SkippedLine(*each) for each in enumerate(sizes, first) if each[1] > self.max_line_size
        )
        return [line for line, size in zip(lines, sizes, strict=True) if size <= self.max_line_size]

    def finish(self) -> list[bytes]:
        """End the stream; return its last line, if it has no delimiter."""
        line, self._pending[:] = bytes(self._pending), b""
        return self.take([line] if line or self._dropped_size else [])
