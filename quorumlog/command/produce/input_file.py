"""InputFile: converts the chunks of one input to rows, if each line is a record. No I/O."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Final

from quorumlog.command.produce.input_options import InputOptions
from quorumlog.command.produce.rows import Chunks, Rows
from quorumlog.command.produce.signatures import check_no_nulls, checked
from quorumlog.command.produce.text_stream import TextStream
from quorumlog.proto.text import BadText

_BAD_LINES_MAX: Final = 1_000  # before the first record; a program's start-up banner is shorter

_LONE_CR: Final = (
    r"the input has a CR without LF, which is kept inside its record; use -D '\r' if CR ends the lines, or "
    "--raw if it is data"
)


class InputFile:
    """Accounts for each line: it is a record, empty, or skipped with a reason."""

    def __init__(
        self, name: str, options: InputOptions, record_size_max: int, *, only_checks: bool = False
    ) -> None:
        """With `only_checks`, it looks for mistakes of the whole file, and its results may lack rows."""
        self._name, self._options, self._only_checks = name, options, only_checks
        self._text = options.text_stream()
        self._splitter = options.splitter(record_size_max)
        self._format = options.new_format()
        self._bad_lines: dict[int, str] = {}  # unreported, since the whole file may have another format
        self._warned: set[str] = set()
        self._has_records = False

    def convert(self, chunks: Chunks, emit: Callable[[Rows], None]) -> None:
        """Emit the rows of each chunk. Raises BadText, and UnknownOption for binary input."""
        options = self._options
        chunks = checked(self._name, chunks, options.encoding) if self._text else chunks
        for chunk in chain(filter(None, chunks), [b""]):
            text = self._decoded(self._text, chunk) if self._text else chunk
            if not (self._only_checks and self._has_records):
                emit(self._rows(text, final=not chunk))
            elif not (options.is_text or options.encoding):  # else the rest must be decodable
                return

    def _decoded(self, stream: TextStream, chunk: bytes) -> bytes:
        refuses_nulls = not (self._splitter.lines or self._options.allows_nulls)
        check_no_nulls(self._name, chunk if refuses_nulls and not self._options.encoding else b"")
        text = stream.feed(chunk, final=not chunk)
        check_no_nulls(self._name, text if refuses_nulls else b"")
        return text

    def _rows(self, text: bytes, *, final: bool) -> Rows:
        rows = self._parse(self._splitter.feed(text) + (self._splitter.finish() if final else []), final)
        if self._options.warns_of_cr and b"\r" in text:
            rows.warnings["CR"] = _LONE_CR
        rows.warnings = {name: each for name, each in rows.warnings.items() if name not in self._warned}
        self._warned.update(rows.warnings)
        return rows

    def take(self, values: Sequence[bytes]) -> Rows:
        """Add input that is already split into lines."""
        return self._parse(self._splitter.take(values), True)

    def _parse(self, lines: Sequence[bytes], final: bool) -> Rows:
        splitter, limit = self._splitter, self._splitter.max_line_size
        long = {each.number: each.size for each in splitter.skipped}
        splitter.skipped.clear()
        numbers: Sequence[int] = range(splitter.lines - len(lines) - len(long) + 1, splitter.lines + 1)
        numbers = [number for number in numbers if number not in long] if long else numbers
        above = bisect_right(numbers, self._options.skip_lines)
        long = {number: size for number, size in long.items() if number > self._options.skip_lines}
        rows = self._format.rows(lines[above:], numbers[above:], final=final)
        rows.line = splitter.lines
        self._has_records |= bool(rows.values)
        self._hold_bad_lines(rows, final)
        for number, size in long.items():
            rows.skipped[number] = f"the line has {size} bytes; a record may have at most {limit}"
        self._options.complete(rows)
        return rows

    def _hold_bad_lines(self, rows: Rows, final: bool) -> None:
        """Delay the report of bad lines until there is a good one. Raises BadText if there is none."""
        rows.skipped, self._bad_lines = self._bad_lines | rows.skipped, {}
        if not self._has_records and len(rows.skipped) > 1:
            if final or len(rows.skipped) > _BAD_LINES_MAX:
                number, reason = min(rows.skipped.items())
                count = len(rows.skipped)
                raise BadText(f"none of the first {count:,} rows can be read; line {number}: {reason}")
            self._bad_lines, rows.skipped = rows.skipped, {}
