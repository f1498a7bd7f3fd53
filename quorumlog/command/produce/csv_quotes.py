"""Splits CSV into fields with the `csv` module, and tells quoting from quotes that are data. No I/O."""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

from quorumlog.command.produce.csv_header import Header
from quorumlog.proto.protocol import BATCH_BYTES_MAX

# The index of a row's first line and of the line after it, its fields, and the error if it has none.
Row: TypeAlias = tuple[int, int, list[str], str]

UNCLOSED: Final = "unexpected end of data"  # the error for a text that ends within quotes
QUOTING_ADVICE: Final = "pass --quoting none if quotes are data, or --quoting csv if they enclose fields"

_STRAY_LINES: Final = 3  # so many complete rows after an open quote show that it is data


def split(text: str, delimiter: str, *, is_quoted: bool) -> Iterator[Row]:
    """Yield the rows of a text. Each line belongs to exactly one."""
    csv.field_size_limit(max(len(text), BATCH_BYTES_MAX))
    quoting: Final = csv.QUOTE_MINIMAL if is_quoted else csv.QUOTE_NONE
    reader = csv.reader(io.StringIO(text, "\n"), delimiter=delimiter, quoting=quoting, strict=True)
    start = 0
    while True:
        try:
            for fields in reader:
                yield start, (start := reader.line_num), fields, ""
        except csv.Error as error:
            yield start, (start := reader.line_num), [], str(error)
        else:
            return


def unpadded(text: str, delimiter: str, *, is_quoted: bool, is_padded: bool) -> tuple[str, list[str]]:
    """Remove the spaces around quoted fields, or around all if `is_padded`. Also return those that keep them.

    The `csv` module can skip only the spaces before a field, and only before all fields.
    """
    kept: list[str] = []
    marks = (f"{delimiter} ", f" {delimiter}", "\n ", " \n")
    if delimiter == " " or not (text.startswith(" ") or any(each in text for each in marks)):
        return text, kept

    def stripped(field: re.Match[str]) -> str:
        if is_padded or field.lastgroup == "quoted":
            return field[0].strip(" ")
        kept.append(field[0])
        return field[0]

    end = re.escape(delimiter) + r"\n"
    quoted = rf'(?P<quoted> *+"(?:[^"]++|"")*+(?:" *+(?=[{end}])|\Z))|' if is_quoted else ""
    return re.sub(rf"(?<![^{end}])(?:{quoted} [^{end}]*+|[^{end}]++(?<= ))", stripped, text), kept


def joins_rows(fields: Sequence[str], header: Header) -> bool:
    """Whether a field's first and last lines would be complete rows if its quotes were data."""
    for at, field in enumerate(fields):
        if "\n" in field:
            first, *_, last = (line.split(header.delimiter) for line in field.split("\n"))
            if header.fits([*fields[:at], *first]) and header.fits([*last, *fields[at + 1 :]]):
                return True
    return False


def evidence(text: str, header: Header, *, final: bool) -> Counter[str]:
    """Count the rows whose reading depends on the quoting, by what they suggest.

    "csv", "none": only that reading fits the header. "open": the row is incomplete. Of the other rows,
    "doubled" has escaped quotes, "comma" is quoted as Excel would quote it, and "either" has no such sign.
    """
    found: Counter[str] = Counter()
    lines = text.split("\n")
    bare, _ = unpadded(text, header.delimiter, is_quoted=True, is_padded=False)
    for start, end, fields, error in split(bare, header.delimiter, is_quoted=True):
        as_is = [line.split(header.delimiter) for line in lines[start:end] if line]
        if as_is in ([], [fields]):
            continue
        fits_as_is = all(map(header.fits, as_is))
        if error == UNCLOSED and not final and not (fits_as_is and len(as_is) >= _STRAY_LINES):
            found["open"] += 1
        elif not header.fits(fields) or joins_rows(fields, header):
            found["none" if fits_as_is else "either"] += 1
        elif not fits_as_is or end - start > 1:
            found["csv"] += 1
        elif '""' in lines[start]:
            found["doubled"] += 1
        else:
            found["comma" if re.search(r'"[^"\t]*,[^"\t]*"(\t|$)', lines[start]) else "either"] += 1
    return found
