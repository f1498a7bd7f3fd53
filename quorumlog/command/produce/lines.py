"""LineSplitter: splits a byte stream into lines, without their delimiters."""

from __future__ import annotations

from collections.abc import Iterable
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
    _pending: list[bytes] = field(default_factory=list)
    _pending_size: int = 0
    _held: bytes = b""  # perhaps the first part of a delimiter

    def feed(self, chunk: bytes) -> list[bytes]:
        """Add a chunk; return the lines that it completes."""
        *ends, rest = (self._held + chunk).split(self.delimiter) if self.delimiter else (chunk,)
        rest, self._held = self._without_part(rest)
        complete = []
        if ends:
            self._keep(ends[0])
            complete += self._complete()
            if max(map(len, ends)) <= self.max_line_size:
                self.lines += len(ends) - 1
                complete += ends[1:]
            else:
                complete += self.take(ends[1:])
        self._keep(rest)
        return complete

    def take(self, lines: Iterable[bytes]) -> list[bytes]:
        """Count input that is already split into lines, and return the lines within the size limit."""
        complete = []
        for line in lines:
            self._keep(line)
            complete += self._complete()
        return complete

    def finish(self) -> list[bytes]:
        """End the stream; return its last line, if it has no delimiter."""
        self._keep(self._held)
        self._held = b""
        return self._complete() if self._pending_size else []

    def _without_part(self, rest: bytes) -> tuple[bytes, bytes]:
        """Split a line into its text and any trailing bytes that may begin a multi-byte delimiter."""
        delimiter = self.delimiter or b""
        for size in range(min(len(delimiter) - 1, len(rest)), 0, -1):
            if rest.endswith(delimiter[:size]):
                return rest[:-size], rest[-size:]
        return rest, b""

    def _keep(self, part: bytes) -> None:
        self._pending_size += len(part)
        if self._pending_size > self.max_line_size:
            self._pending.clear()
        elif part:
            self._pending.append(part)

    def _complete(self) -> list[bytes]:
        self.lines += 1
        line, size = b"".join(self._pending), self._pending_size
        self._pending, self._pending_size = [], 0
        if size > self.max_line_size:
            self.skipped.append(SkippedLine(self.lines, size))
            return []
        return [line]
