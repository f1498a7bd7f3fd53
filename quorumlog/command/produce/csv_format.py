"""Converts the rows of a CSV file to JSON objects, with the header row's names as keys. No I/O."""

from __future__ import annotations

import csv
import json
import re
from collections import Counter
from itertools import pairwise
from typing import Final

from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.produce.key_field import key_field_in

_DELIMITERS: Final = ",;\t|"


class BadTable(Exception):
    """A CSV error that makes the rest of the file unreadable. A single bad row raises ValueError instead."""


class CsvFormat:
    """Converts CSV rows to records with JSON values. It is fed line by line; a row may span lines."""

    def __init__(self, delimiter: str | None, key_field: str | None, row_size_max: int) -> None:
        """Create a CSV parser. If `delimiter` is None, it is detected from each file's header row."""
        self._given, self._key_field, self._row_size_max = delimiter, key_field, row_size_max
        self._delimiter = delimiter
        self._names: list[str] = []
        self._key_column: str | None = None  # as this file spells it
        self._open: list[str] = []  # the lines of a row that ends within quotes so far
        self._open_size = 0
        self._is_padded = False  # the header has a space next to each delimiter
        self.kept_spaces: str | None = None  # the file's first unquoted field whose outer spaces were kept
        csv.field_size_limit(2 * row_size_max + 1)  # the open lines, and one more

    def parse(self, line: bytes) -> ProducerRecord | None:
        """Add a line; return the record of the row that it ends, if any. Raises ValueError, BadTable."""
        text = line.decode(errors="surrogateescape")
        is_open = self._ends_in_quotes(text)
        self._open.append(text)
        self._open_size += len(line) + 1
        if is_open:
            if self._open_size > self._row_size_max:
                raise self._unclosed()
            return None
        row, self._open, self._open_size = "\n".join(self._open), [], 0
        if not row.strip():
            return None
        if self._names:
            return self._record(row)
        try:
            self._read_header(row)
        except ValueError as error:
            raise BadTable(f"header row: {error}") from None
        return None

    def end_file(self) -> None:
        """Prepare for the next file, which has its own header. Raises BadTable."""
        if self._open:
            raise self._unclosed()
        self._delimiter, self._names, self.kept_spaces = self._given, [], None

    def _unclosed(self) -> BadTable:
        return BadTable(f"a quote is not closed in the row that starts with {self._open[0][:40]!r}")

    def _ends_in_quotes(self, line: str) -> bool:
        if '"' not in line:
            return bool(self._open)
        line = ('"' if self._open else "") + line.replace("\r", " ")
        if not self._names and self._delimiter is None:
            return line.count('"') % 2 == 1
        reader = csv.reader([f"{line}\n"], delimiter=self._delimiter or ",", skipinitialspace=True)
        return next(reader)[-1].endswith("\n")

    def _read_header(self, row: str) -> None:
        if "\0" in row:
            raise ValueError("the file has null bytes (a workbook, or UTF-16?): save it as CSV UTF-8")
        if row.startswith("sep=") and len(row) == len("sep=;"):  # for Excel
            self._delimiter = self._given or row[-1]
            return
        if not row.strip(f'{_DELIMITERS}" '):
            return
        self._delimiter = self._delimiter or _delimiter_of(row)
        delimiter = self._delimiter or ","
        cells = "_".join(row.rstrip(f"{delimiter} ").split('"')[::2]).split(delimiter)
        self._is_padded = len(cells) > 1 and all(
            " " in left[-1:] + right[:1] for left, right in pairwise(cells)
        )
        names = [name.strip() for name in _fields(self._unpadded(row, delimiter), delimiter)]
        self.kept_spaces = None
        while names and not names[-1]:
            names.pop()
        if twice := [name for name, count in Counter(names).items() if count > 1]:
            raise ValueError(f"several columns have the name {twice[0][:40]!r}")
        if self._key_field is not None:
            self._key_column = key_field_in(names, self._key_field)
        self._names = names
        if len(names) == 1:  # spreadsheets pad a title with delimiters
            self._delimiter = self._given

    def _record(self, row: str) -> ProducerRecord | None:
        if self._delimiter is None:  # the header has one column, or it is a title
            if any(_width(row, each) > 1 for each in _DELIMITERS):
                advice = "delete the lines above the header, or set the delimiter with -D"
                raise BadTable(f"the first row, {self._names[0][:40]!r}, has only one column: {advice}")
            self._delimiter = ","
        fields, count = _fields(self._unpadded(row, self._delimiter), self._delimiter), len(self._names)
        if not any(fields):
            return None
        if len(fields) < count or any(fields[count:]):
            raise ValueError(f"expected {count} fields, as in the header row, got {len(fields)}")
        value = dict(zip(self._names, fields, strict=False))
        key = None if self._key_column is None else value[self._key_column].encode()
        return ProducerRecord(json.dumps(value, ensure_ascii=False).encode(), key)

    def _unpadded(self, row: str, delimiter: str) -> str:
        """Remove the spaces around quoted fields, and around all fields if the header is padded too."""
        bounded = f"{delimiter}{row}{delimiter}"
        if delimiter == " " or not (f" {delimiter}" in bounded or f"{delimiter} " in bounded):
            return row
        end = re.escape(delimiter)
        fields = re.findall(rf'( *+"(?:[^"]++|"")*+" *+|[^{end}]*+){end}', row + delimiter)
        for at, field in enumerate(fields):
            bare = field.strip(" ")
            if self._is_padded or bare.startswith('"'):
                fields[at] = bare
            elif bare != field and self.kept_spaces is None:
                self.kept_spaces = field
        return delimiter.join(fields)


def _delimiter_of(header: str) -> str | None:
    """Guess the CSV delimiter that gives the most columns; None for a single column. Raises ValueError."""
    widths = Counter({each: _width(header, each) for each in _DELIMITERS})
    (best, most), (second, fewer) = widths.most_common(2)
    if most == fewer > 1:
        raise ValueError(f"the delimiter may be {best!r} or {second!r}: choose it with -D")
    return best if most > 1 else None


def _width(row: str, delimiter: str) -> int:
    """Count the columns, without the delimiters within quotes."""
    return 1 + "".join(row.split('"')[::2]).count(delimiter)


def _fields(row: str, delimiter: str) -> list[str]:
    try:
        row.encode()
        return next(csv.reader([row], delimiter=delimiter, strict=True))
    except UnicodeEncodeError:
        raise ValueError("not UTF-8: save the file as CSV UTF-8") from None
    except csv.Error as error:
        is_cr = "new-line" in str(error)  # by text: it only chooses the wording
        raise ValueError(
            "a line ends with CR: save the file with LF or CRLF" if is_cr else f"not CSV: {error}"
        ) from None
