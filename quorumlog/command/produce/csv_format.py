"""Converts the rows of a CSV file to JSON objects, with the header row's names as keys. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice
from json.encoder import encode_basestring
from typing import Final

from quorumlog.command.produce.csv_header import DELIMITERS, SKIP_ADVICE, Header, delimiter_of
from quorumlog.command.produce.csv_quotes import (
    QUOTING_ADVICE,
    UNCLOSED,
    Row,
    evidence,
    joins_rows,
    split,
    unpadded,
)
from quorumlog.command.produce.rows import Rows
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.text import BadText

_SAMPLE_ROWS: Final = 50  # more than titles and metadata take
# Empty rows, and the line with which Excel names the delimiter.
_ABOVE_HEADER: Final = re.compile(rf'(?:[{DELIMITERS}" \r]*+\n|"?sep=(.)"?\n)*+')


@dataclass(slots=True)
class CsvFormat:
    """Parses one CSV file, some lines at a time. A row may span lines."""

    delimiter: str | None = None  # None: that of the header row
    key_field: str | None = None
    quoting: str | None = None  # "csv" or "none"; None: "csv", but a TSV file's rows decide
    trusts_header: bool = False  # the user says that it is not a title
    only_checks: bool = False  # look for mistakes of the whole file; the result may lack rows
    _header: Header | None = None
    _found_quoting: str | None = None
    _has_rows: bool = False
    _held: str = ""  # the lines of an incomplete row
    _next: int = 1  # the number of the next line

    @property
    def held_lines(self) -> int:
        """The number of lines that wait for the end of their row."""
        return self._held.count("\n")

    def rows(self, lines: Sequence[bytes], numbers: Sequence[int], *, final: bool) -> Rows:
        """Add consecutive lines, and return the rows that they complete. Raises BadText."""
        rows = Rows()
        text = self._held + b"\n".join([*lines, b""]).decode()
        first = (numbers[0] if numbers else self._next) - self.held_lines
        self._held, self._next = "", first + text.count("\n")
        if self._header is None:
            text, first = self._read_header(text, first, rows, final)
        if self._header is None:
            return rows
        if self.only_checks and self._has_rows and '"' not in text and "\ufeff" not in text:
            return rows
        is_quoted = self._is_quoted(text, first, rows, final or len(text) > 2 * BATCH_BYTES_MAX)
        if is_quoted is None:
            self._held = text
        else:
            self._read_rows(text, first, rows, is_quoted=is_quoted, final=final)
        return rows

    def _read_header(self, text: str, first: int, rows: Rows, final: bool) -> tuple[str, int]:
        """Take the header row if it is complete. Return the text after it, and its first line's number."""
        above = _ABOVE_HEADER.match(text)
        assert above is not None
        self.delimiter = self.delimiter or above[1]
        text, first = text[above.end() :].removeprefix("\ufeff"), first + above[0].count("\n")
        if not text:
            return text, first
        is_quoted = self.quoting != "none"
        try:
            delimiter = self.delimiter or delimiter_of(text)
            bare, _ = unpadded(text, delimiter, is_quoted=is_quoted, is_padded=False)
            _, end, fields, error = next(split(bare, delimiter, is_quoted=is_quoted))
            if error == UNCLOSED and not final and len(text) <= BATCH_BYTES_MAX:
                self._held = text
                return "", first
            *own, rest = text.split("\n", end)
            if error:
                raise ValueError(_reason(error))
            self._header = header = Header(fields, "\n".join(own), delimiter, self.key_field)
            if not header.names:
                raise ValueError("no column has a name")
            if end > 1 and self.quoting is None and joins_rows(fields, header):
                raise ValueError(f"a quote joins {end} lines: {QUOTING_ADVICE}")
        except ValueError as error:
            raise BadText(f"line {first}, the header row: {error}; {SKIP_ADVICE}") from None
        is_undecided = delimiter == "\t" and fields == header.line.split("\t")
        self._found_quoting = self.quoting or (None if is_undecided else "csv")
        rows.columns = header.names
        return rest, first + end

    def _is_quoted(self, text: str, first: int, rows: Rows, final: bool) -> bool | None:
        """Whether quotes enclose fields, or None if that takes more lines. Raises BadText.

        Databases and Unix tools write TSV without quoting. Spreadsheets and CSV libraries quote it.
        """
        assert self._header is not None
        if self._found_quoting is None and '"' in text:
            found = evidence(text, self._header, final=final)
            line = first + text.count("\n", 0, text.index('"'))
            if found["csv"] != found["none"]:
                self._found_quoting = "csv" if found["csv"] > found["none"] else "none"
            elif found["open"]:
                return None
            elif found["doubled"] and not found["none"]:
                self._found_quoting = "csv"
            elif found["csv"] or found["comma"]:
                raise BadText(f"the quotes from line {line} on have two readings: {QUOTING_ADVICE}")
            elif found["either"]:
                rows.warnings["quotes"] = f"the quotes from line {line} on were kept: {QUOTING_ADVICE}"
        return self._found_quoting == "csv"

    def _read_rows(self, text: str, first: int, rows: Rows, *, is_quoted: bool, final: bool) -> None:
        header = self._header
        assert header is not None
        # Files that were joined with `cat` keep their byte order marks.
        lines = text.split("\n") if "\ufeff" in text else ()
        marked = {at for at, line in enumerate(lines) if line.startswith("\ufeff")}
        bare = re.sub("(?m)^\ufeff", "", text) if marked else text
        bare, kept = unpadded(bare, header.delimiter, is_quoted=is_quoted, is_padded=header.is_padded)
        if kept := [field for field in kept if field.strip()]:
            rows.warnings["spaces"] = f"spaces around unquoted CSV fields were kept, as in {kept[0][:40]!r}"
        numbers: list[int] = []
        values: list[bytes] = []
        keys: list[bytes] = []
        width = 0 if header.unnamed or marked else len(header.names)  # of rows that need no closer look
        for row in split(bare, header.delimiter, is_quoted=is_quoted):
            start, end, fields, error = row
            lead = fields[0].strip().lower() if fields else ""
            if lead and len(fields) == width and end - start == 1 and lead not in header.lowered:
                value = header.template % tuple(map(encode_basestring, fields))
            elif (
                error == UNCLOSED
                and not final
                and len(rest := text.split("\n", start)[-1]) <= BATCH_BYTES_MAX
            ):
                self._held = rest
                break
            else:
                value = self._unusual(row, first, rows, is_marked=start in marked)
                header = self._header or header
            if value:
                numbers.append(first + start)
                values.append(value.encode())
                if header.key_at is not None:
                    keys.append(fields[header.key_at].encode())
        if not self._has_rows and not self.trusts_header:
            self._check_header(bare, is_quoted)
        self._has_rows |= bool(values)
        rows.numbers, rows.values, rows.keys = numbers, values, keys

    def _unusual(self, row: Row, first: int, rows: Rows, *, is_marked: bool) -> str:
        """Return the JSON of a row, or nothing if it is empty, a header or skipped. Raises BadText."""
        (start, end, fields, error), header = row, self._header
        assert header is not None
        line = first + start
        if end - start > 1 and (not header.fits(fields) or (not self.quoting and joins_rows(fields, header))):
            problem = "is not closed" if error else f"joins the lines up to {first + end - 1} into one row"
            raise BadText(f"line {line}: a quote {problem}; correct it, or {QUOTING_ADVICE}")
        if not error and not "".join(fields).strip():
            return ""
        if names := header.repeated_by(fields):
            rows.warnings["header"] = f"line {line} repeats the header, so it was not stored"
            self._header = Header(names, header.line, header.delimiter, self.key_field)
            return ""
        if is_marked:
            raise BadText(f"another file with other columns starts at line {line}: pass each file with -i")
        try:
            if error:
                raise ValueError(_reason(error))
            return header.json_of(fields)
        except ValueError as problem:
            rows.skipped[line] = str(problem)
            return ""

    def _check_header(self, text: str, is_quoted: bool) -> None:
        header, lines = self._header, text.split("\n")
        assert header is not None
        below = (
            (lines[start], fields)
            for start, _, fields, error in split(text, header.delimiter, is_quoted=is_quoted)
            if error != UNCLOSED and (error or "".join(fields).strip())
        )
        sample = list(islice(below, _SAMPLE_ROWS))
        if doubt := header.doubt(sample, has_delimiter=self.delimiter is not None):
            raise BadText(
                f"{header.line[:60]!r} may not be the header row, because {doubt}; {SKIP_ADVICE}; if there "
                "are none, pass --skip-lines 0"
            )


def _reason(error: str) -> str:
    """Explain an error of the `csv` module."""
    if "new-line" in error:
        return "a CR is in an unquoted field: save the file with LF or CRLF"
    problem = "a quote is not closed" if error == UNCLOSED else "a field continues after its closing quote"
    return f"{problem}; if quotes are data, pass --quoting none"
