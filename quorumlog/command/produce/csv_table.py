"""Table: one reading of CSV, which splits lines into rows and finds those that contradict it. No I/O."""

from __future__ import annotations

import csv
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple, TypeAlias

from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.text import BadText

Row: TypeAlias = tuple[int, int, list[str], str]  # its first and last line, its fields, its first line's text

BOM: Final = "\ufeff"
DELIMITERS: Final = ",;\t|"
QUOTED_FIELD: Final = re.compile('"(?<![^\t\ufeff]")')  # of TSV
_DELIMITED: Final = re.compile(f'^(?!\ufeff?")[^{DELIMITERS}]*+.')
_UNQUOTED: Final = "if quotes are data, pass --quoting none"


class Stated(NamedTuple):
    """What the options say about a table."""

    delimiter: str | None  # one character, and a space if the spaces after it are dropped
    quoting: str | None
    columns: list[str]
    first_row: str | None
    key_field: str | None


class Table:
    """A delimiter, a quoting and a header, with the rows that they make of a sample."""

    def __init__(self, delimiter: str, quoting: str, stated: Stated) -> None:
        self.delimiter, self.quoting, self.stated = delimiter, quoting, stated
        self.has_header = not stated.columns or stated.first_row == "header"
        self.rows: list[Row] = []  # of the sample, without the empty ones
        self.end = 0  # the last line of the sample's last complete row
        self.error = ""  # why the sample is not this table
        self.heading = stated.columns  # the fields of the header row, if there is one
        self._name(stated.columns)

    def _name(self, fields: Sequence[str]) -> None:
        self.width, self.names = len(fields), names_in(fields)
        # It matches the lines that the sample gives no reading for, although their width may be right.
        self.doubt = _DELIMITED if self.width == 1 and not self.stated.delimiter else None

    def try_on(self, lines: Sequence[str], first: int, *, is_whole: bool) -> Table:
        """Read a sample up to its first error. Unless it is the whole input, its last quote may be open."""
        try:
            for row in self.split(lines, first, is_whole=is_whole):
                self.end = row[1]
                if "".join(row[2]).strip() or self.width == 1 < len(row[2]):
                    if self.has_header and not self.rows:
                        self.heading = row[2]
                        self._name(self.stated.columns or row[2])
                    self.rows.append(row)
                    self.check(row)
        except BadText as error:
            self.error = str(error)
        return self

    def split(self, lines: Iterable[str], first: int, *, is_whole: bool = True) -> Iterator[Row]:
        """Yield the rows of lines that are numbered from `first`. Raises BadText."""
        start, size, text, has_ended = first, 0, "", False

        def bounded() -> Iterator[str]:
            nonlocal size, text, has_ended
            for line in lines:
                text = text if size else line
                if (size := size + len(line)) > BATCH_BYTES_MAX:
                    remedy = _UNQUOTED if size > len(line) else f"skip it with --skip-lines {start}"
                    raise BadText(f"line {start}: the row is longer than any record may be; {remedy}")
                yield line.removeprefix(BOM) if line is text else line  # `cat` keeps each file's BOM
            has_ended = True

        csv.field_size_limit(BATCH_BYTES_MAX)
        quoting: Final = csv.QUOTE_MINIMAL if self.quoting == "csv" else csv.QUOTE_NONE
        mark, skips = self.delimiter[0], len(self.delimiter) > 1
        reader = csv.reader(bounded(), delimiter=mark, skipinitialspace=skips, quoting=quoting, strict=True)
        try:
            for fields in reader:
                after = first + reader.line_num
                yield start, after - 1, fields, text
                start, size = after, 0
        except csv.Error:
            if is_whole or not has_ended:
                problem = "a quote is not closed" if has_ended else "a field continues after its last quote"
                raise BadText(f"line {start}: {problem}; {_UNQUOTED}") from None

    def fits(self, fields: Sequence[str]) -> bool:
        """Whether a row has a field for each name, and no value beyond the columns."""
        fewest = len(self.names) if len(self.names) > 1 else self.width  # `a,` above `b` is no table
        return len(fields) >= fewest and not any(fields[self.width :])

    def check(self, row: Row) -> str:
        """Raise BadText if a row contradicts the reading. Return the reason if it is only to be skipped."""
        start, end, fields, text = row
        problem = f"expected {self.width} fields, got {len(fields)}"
        if self.doubt is QUOTED_FIELD and self.doubt.search(text):
            problem, remedy = "a field begins with a quote", f"{_UNQUOTED}, or else --quoting csv"
        elif self.doubt and self.doubt.search(text):
            problem = "the row has a delimiter, but the first has none"
            remedy = f"for one column, pass {option(min(DELIMITERS, key=text.count))}"
        elif self.fits(fields):
            return ""
        elif end > start and not self.stated.quoting:
            remedy = f"a quote joins the lines up to {end}; {_UNQUOTED}, or else --quoting csv"
        elif self.stated.delimiter and self.stated.first_row:  # a row cannot contradict the user
            return problem
        else:
            first_row = "header" if self.has_header else "data"
            remedy = f"to skip such rows, pass {option(self.delimiter)} --first-row {first_row}"
        raise BadText(f"line {start}: {problem}; {remedy}")

    def check_named(self, line: int, fields: Sequence[str], remedy: str) -> None:
        """Raise BadText if a value has no column name. The first column needs none: it is pandas' index."""
        for at, field in enumerate(fields[1 : self.width], 1):
            if field and not any(self.names[at : at + 1]):
                raise BadText(f"line {line}: column {at + 1} has a value, but no name; {remedy}")


def names_in(fields: Sequence[str]) -> list[str]:
    """Return the names in a header, up to the last one."""
    names = [name.strip() for name in fields]
    return names[: max((at for at, name in enumerate(names, 1) if name), default=0)]


def option(delimiter: str) -> str:
    """Return the option that chooses a delimiter."""
    return "-D " + shlex.quote(delimiter.replace("\t", r"\t"))
