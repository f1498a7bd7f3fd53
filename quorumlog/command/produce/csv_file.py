"""CsvFile: converts the rows of one CSV input to JSON objects, with the column names as keys."""

from __future__ import annotations

import codecs
import csv
import io
import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from json.encoder import encode_basestring as quoted
from typing import Final

from quorumlog.command.produce.csv_sample import choose
from quorumlog.command.produce.csv_table import BOM, DELIMITERS, QUOTED_FIELD, Row, Table, names_in, option
from quorumlog.command.produce.input_options import InputOptions
from quorumlog.command.produce.key_field import key_field_in
from quorumlog.command.produce.rows import Chunks, Rows
from quorumlog.command.produce.signatures import START_BYTES, check_no_nulls, checked
from quorumlog.command.produce.text_stream import undecodable
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.text import BadText

_SAMPLE_CHARACTERS: Final = 64 * 1024  # about a thousand rows; it doubles while it lacks a complete row
_SEP: Final = re.compile(r'\ufeff?"?sep=([^"\r\n])"?[\r\n]*')  # with this line, Excel names the delimiter

# Strict decoding fails a whole chunk, so the last row would depend on the cuts. A surrogate fails its row.
codecs.register_error("quorumlog.mark", lambda error: ("\udcff", getattr(error, "end", 0)))


class CsvFile(io.BufferedIOBase):
    """Converts rows until one contradicts the reading. It is also the file that its decoder reads."""

    closed = False  # the decoder asks for each line, and the inherited property is slow

    def __init__(self, name: str, options: InputOptions, *, only_checks: bool = False) -> None:
        self._name, self._options, self._only_checks = name, options, only_checks
        self._chunk = io.BytesIO()
        self._has_marks = bool(options.encoding)  # a delimiter may have been read; before, no row is in doubt
        self._sample: list[str] = []  # the lines after `_line`
        self._hint = ""  # the delimiter of a `sep=` line
        self._table: Table | None = None
        self._line = 0  # the last line that is accounted for
        self._rows = Rows()  # not emitted yet, like the next three
        self._numbers: list[int] = []
        self._values: list[bytes] = []
        self._keys: list[bytes] = []

    def convert(self, chunks: Chunks, emit: Callable[[Rows], None]) -> None:
        """Emit the rows, or only check the sample. Raises BadText, and UnknownOption for binary input."""
        self._chunks, self._emit = checked(self._name, chunks, self._options.encoding), emit
        text = io.TextIOWrapper(self, self._options.encoding or "utf-8", "quorumlog.mark", newline="")  # type: ignore[type-var]
        lines = iter(partial(text.readline, BATCH_BYTES_MAX + 1), "")
        try:
            if (table := self._take_sample(lines)) and not self._only_checks:
                self._convert(table, chain(self._sample, lines))
        except UnicodeError:  # UTF-16 without a BOM
            raise undecodable(self._line + 1, self._options.encoding) from None

    def readable(self) -> bool:
        """Tell the decoder that it may read."""
        return True

    def read1(self, size: int = -1, /) -> bytes:
        """Return bytes for the decoder. Emit all complete rows before a read, which may block."""
        if part := self._chunk.read(size):
            return part
        self._flush()
        while (chunk := next(self._chunks, b"")) is None:
            if not self._table and (table := self._choose(is_whole=False)):
                self._convert(table, self._take(table.end))
        self._chunk = io.BytesIO(chunk)
        self._has_marks |= any(mark in chunk for mark in DELIMITERS.encode())
        return self._chunk.read(size)

    def _take_sample(self, lines: Iterator[str]) -> Table | None:
        """Read lines until the reading is chosen, here or in a pause. Without rows there is none."""
        size, wanted = 0, _SAMPLE_CHARACTERS
        for line in lines:
            if self._line < self._options.skip_lines:
                self._line += line.endswith(("\n", "\r"))  # else it is a part of a long line
            elif not size and (sep := _SEP.fullmatch(line)):
                self._line, self._hint = self._line + 1, sep[1]
            else:
                self._sample.append(line)
                size += len(line)
            if self._table or (size >= wanted and self._choose(is_whole=False)):
                return self._table
            if size > 4 * BATCH_BYTES_MAX:  # a header and a row are shorter
                raise BadText(f"only empty rows follow line {self._line}: skip them with --skip-lines N")
            wanted = wanted if size < wanted else 2 * size
        return self._table or self._choose(is_whole=True)

    def _choose(self, *, is_whole: bool) -> Table | None:
        sample, first = self._sample, self._line + 1
        check_no_nulls(self._name, "".join(sample[:START_BYTES]).encode(errors="replace"))
        if bad := next((at for at, line in enumerate(sample, first) if "\udcff" in line), None):
            raise undecodable(bad, self._options.encoding)
        self._table = table = choose(sample, first, self._options.stated, self._hint, is_whole=is_whole)
        if table:
            self._rows.columns = table.names
            self._line += len(self._take(table.rows[0][1] if table.has_header else self._line))
        return table

    def _take(self, last: int) -> list[str]:
        """Remove the sample's lines up to a number, and return them."""
        taken, self._sample[: last - self._line] = self._sample[: last - self._line], []
        return taken

    def _convert(self, table: Table, lines: Iterable[str]) -> None:
        names, key_field, doubt = table.names, table.stated.key_field, table.doubt
        key_at = names.index(key_field_in(names, key_field)) if key_field else -1
        headings = {name.lower() for name in names_in(table.heading) if table.width > 1}
        width = len(names) if all(names[1:]) and table.fits(names) else 0  # of rows that need no closer look
        mark = '"' if doubt is QUOTED_FIELD else ""  # saves most searches
        template, numbers, values, keys = _template(names), self._numbers, self._values, self._keys
        try:
            for row in table.split(lines, self._line + 1):
                start, end, fields, text = row
                lead = fields[0].strip().lower() if headings and fields else ""
                is_data = (lead or any(fields)) and lead not in headings and text[0] != BOM
                is_doubtful = doubt and self._has_marks and mark in text and doubt.search(text)
                if len(fields) > width > 0 and not any(fields[width:]):
                    del fields[width:]
                if is_data and len(fields) == width and not is_doubtful:
                    value = template % (quoted(fields[0]) if width == 1 else tuple(map(quoted, fields)))
                else:
                    value = self._unusual(table, row)
                if value:
                    values.append(value.encode())
                    numbers.append(start)
                    if key_at >= 0:
                        keys.append(fields[key_at].encode())
                self._line = end
        except (BadText, UnicodeEncodeError) as error:
            raise self._stop(table, error) from None
        finally:
            self._flush()

    def _stop(self, table: Table, error: Exception) -> BadText:
        cause = error if isinstance(error, BadText) else undecodable(self._line + 1, self._options.encoding)
        csv.writer(names := io.StringIO()).writerow(table.names)
        return BadText(
            f"{cause}\nto continue with this row as data, also pass --skip-lines {self._line} "
            f"{option(table.delimiter)} --columns={shlex.quote(names.getvalue()[:-2])} --first-row data"
        )

    def _unusual(self, table: Table, row: Row) -> str:
        """Return the JSON of a row, or nothing if it is empty, a header or skipped. Raises BadText."""
        start, _, fields, text = row
        is_empty = not any(fields) or not ("".join(fields).strip() or table.fits(fields))
        if is_empty and not (table.doubt and table.doubt.search(text)):
            return ""
        given, heading = ([name.lower() for name in names_in(each)] for each in (fields, table.heading))
        may_be_header = table.width > 1 and (start > table.rows[0][0] or table.stated.first_row != "data")
        if may_be_header and given == heading and fields[: len(given)] == table.heading[: len(given)]:
            self._rows.repeats.append(start)
            return ""
        is_reordered = may_be_header and given != heading and sorted(given) == sorted(heading)
        if is_reordered or (text[0] == BOM and table.has_header and may_be_header):
            problem = "has the header's names in another order" if is_reordered else "begins another file"
            remedy = f"if it is a header, continue with --skip-lines {start - 1}, without --columns"
            raise BadText(f"line {start} {problem}; {remedy}")
        if reason := table.check(row):
            self._rows.skipped[start] = reason
            return ""
        table.check_named(start, fields, "add its name to --columns")
        kept = {name: field for name, field in zip(table.names, fields, strict=False) if name or field}
        return _template(kept) % tuple(map(quoted, kept.values()))

    def _flush(self) -> None:
        if self._table:
            rows, self._rows = self._rows, Rows()
            rows.numbers, rows.values, rows.keys = self._numbers[:], self._values[:], self._keys[:]
            del self._numbers[:], self._values[:], self._keys[:]
            rows.line = self._line
            self._options.complete(rows)
            self._emit(rows)


def _template(names: Iterable[str]) -> str:
    """Return the layout of json.dumps() with %s for each value, which is several times faster to fill."""
    return "{" + ", ".join(quoted(name).replace("%", "%%") + ": %s" for name in names) + "}"
