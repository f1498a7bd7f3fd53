"""InputOptions: checks the options of `quorumlog produce`, and applies them to its input. No I/O."""

from __future__ import annotations

import csv
import io
import os
import re

from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.produce.csv_table import Stated
from quorumlog.command.produce.line_formats import InputFormat, JsonLines, LineFormat, PlainLines
from quorumlog.command.produce.lines import LineSplitter
from quorumlog.command.produce.rows import Rows
from quorumlog.command.produce.text_stream import TextStream
from quorumlog.command.shell.ignored_options import given, warn_ignored
from quorumlog.command.shell.parser import Options
from quorumlog.command.shell.templates import parse_escapes

# A byte of a value takes up to 6 bytes in JSON, and a header of one byte takes 33.
_JSON_GROWTH = 34


class InputOptions:
    """Creates the decoder, splitter and format for each input."""

    def __init__(self, options: Options) -> None:
        """Raises UnknownOption if the options are invalid or conflict."""
        _check_combination(options)
        self._options = options
        self._key = None if options.key is None else os.fsencode(options.key)
        self._headers = tuple(_header(each) for each in options.header)
        self._header_bytes = sum(len(name.encode()) + len(value) for name, value in self._headers)
        self._key_delimiter = _unescaped("--key-delimiter", options.key_delimiter or "")
        self.is_csv: bool = options.format == "csv"
        self._is_json = options.as_json or options.format == "json"
        self._template = None if self.is_csv or self._is_json else _template(options)
        self._delimiter = _delimiter(options)  # of columns in CSV, else of records
        self.stated = _stated(options, self._delimiter if self.is_csv else None)
        self.encoding = _encoding(options.encoding)
        self.skip_lines: int = options.skip_lines or 0
        self.is_exact: bool = options.raw or options.whole
        self.is_text = self._is_json or options.key_field is not None
        self.warns_of_cr = self._delimiter is None and not self.is_exact
        self.allows_nulls = (
            self._delimiter not in (None, b"\n", b"\r", b"\r\n")
            or b"\0" in self._key_delimiter
            or (self._template is not None and self._template.has_nulls)
        )

    def text_stream(self) -> TextStream | None:
        """Return a decoder for one input, or None with --raw or --whole."""
        crlf = self._delimiter is None
        return None if self.is_exact else TextStream(self.encoding, crlf=crlf, is_text=self.is_text)

    def splitter(self, record_size_max: int) -> LineSplitter:
        """Return a line splitter that skips the lines that are too long to become a record."""
        fixed = len(self._key or b"") + self._header_bytes
        most = record_size_max * _JSON_GROWTH if self._is_json else record_size_max - fixed
        return LineSplitter(most, None if self._options.whole else self._delimiter or b"\n")

    def new_format(self) -> LineFormat | PlainLines:
        """Return a parser for the lines of one input."""
        if self.is_text:
            return JsonLines(self._options.key_field)
        return self._template or PlainLines(self._key_delimiter)

    def complete(self, rows: Rows) -> None:
        """Apply -Z, -k and -H. Also apply -p and -T if there are `records`; else they hold for all rows."""
        options = self._options
        if options.tombstones:
            rows.values = [value or None for value in rows.values]
        if self._key is not None:
            rows.keys = [self._key if key is None else key for key in rows.keys or [None] * len(rows.values)]
        for flag, name, default in (
            ("-p", "partition", options.partition),
            ("-T", "timestamp_ms", options.timestamp),
        ):
            if default is not None and any(
                getattr(each, name) not in (None, default) for each in rows.records
            ):
                rows.warnings[flag] = f"{flag} has no effect on lines that have their own {name}"
        if rows.records or self._headers:
            rows.records = self.records(rows)

    def records(self, rows: Rows) -> list[ProducerRecord]:
        """Return the columns as records, with the fields that the options give."""
        options, count = self._options, len(rows.values)
        return [
            ProducerRecord(
                value,
                key,
                (*self._headers, *(own.headers or ())),
                options.partition if own.partition is None else own.partition,
                options.timestamp if own.timestamp_ms is None else own.timestamp_ms,
            )
            for value, key, own in zip(
                rows.values,
                rows.keys or [None] * count,
                rows.records or [ProducerRecord()] * count,
                strict=True,
            )
        ]


def _check_combination(options: Options) -> None:
    """Refuse options that contradict each other, and warn about those without an effect."""
    is_csv, has_format = options.format == "csv", options.as_json or options.format is not None
    has_delimiter, splits_key = given("delimiter") is not None, options.key_delimiter is not None
    for is_wrong, problem in (
        (has_format and splits_key, "--key-delimiter: cannot be combined with --format or -J"),
        (options.as_json and options.format not in (None, "json"), "-J: cannot be combined with --format"),
        (has_delimiter and options.whole, "--delimiter: cannot be combined with --whole"),
        (has_delimiter and options.values, "--delimiter: applies only to stdin or --input, not to a VALUE"),
        (
            is_csv and (options.values or options.whole),
            "--format csv: cannot be combined with VALUE or --whole",
        ),
        (
            options.encoding is not None and (options.values or options.raw or options.whole),
            "--encoding: cannot be combined with VALUE, --raw or --whole",
        ),
        (
            options.skip_lines is not None and (options.values or options.whole),
            "--skip-lines: cannot be combined with VALUE or --whole",
        ),
        (options.quoting and not is_csv, "--quoting: needs --format csv"),
        (options.columns and not is_csv, "--columns: needs --format csv"),
        (options.first_row and not is_csv, "--first-row: needs --format csv"),
        (options.first_row == "data" and not options.columns, "--first-row data: needs --columns"),
        (is_csv and options.raw, "--raw: cannot be combined with --format csv"),
        (
            options.key_field is not None and (splits_key or (has_format and not is_csv)),
            "--key-field: needs --format csv, or plain JSON lines without --format, -J and -K",
        ),
    ):
        if is_wrong:
            raise UnknownOption(problem)
    if options.values:
        warn_ignored("with VALUE", "whole", "raw")
    elif options.whole:
        warn_ignored("with --whole, which sends the exact bytes", "raw")
    if is_csv or options.key_field is not None:
        warn_ignored("with CSV or --key-field: values are never empty", "tombstones")
    if options.key_field is not None and is_csv:
        warn_ignored("with --key-field: every row has a key", "key")


def _template(options: Options) -> InputFormat | None:
    if options.format is None:
        return None
    if "%" not in options.format:
        raise UnknownOption(
            "--format: expected json, csv (which also reads TSV) or a template with a field such as %v, got "
            f"{options.format!r}; to store each line as it is, omit --format"
        )
    try:
        template = InputFormat(options.format)
    except ValueError as error:
        raise UnknownOption(f"--format: {error}") from None
    if "k" in template.letters:
        warn_ignored("with %k: every line has a key", "key")
    if "v" not in template.letters:
        warn_ignored("without %v: every value is null", "tombstones")
    return template


def _delimiter(options: Options) -> bytes | None:
    """Return the bytes of --delimiter, or None if the option was not given. Raises UnknownOption."""
    if not given("delimiter"):
        return None
    found = _unescaped("--delimiter", options.delimiter)
    if options.format == "csv" and not re.fullmatch(rb'[^"\r\n\0\x80-\xff] ?', found):
        raise UnknownOption(r"--delimiter: expected one character between columns, such as ';' or '\t'")
    return found


def _stated(options: Options, delimiter: bytes | None) -> Stated:
    columns = next(csv.reader(io.StringIO(options.columns or "", newline="")), [])
    names = [name.strip() for name in columns if name.strip()]
    if options.columns and not 0 < len(names) == len(set(names)):
        raise UnknownOption(f"--columns: expected different names, such as a,b, got {options.columns!r}")
    first_row = options.first_row or ("header" if options.skip_lines == 0 and not columns else None)
    mark = delimiter.decode() if delimiter else None
    return Stated(mark, options.quoting, columns, first_row, options.key_field)


def _unescaped(flag: str, text: str) -> bytes:
    try:
        return parse_escapes(text)
    except ValueError as error:
        raise UnknownOption(f"{flag}: {error}") from None


def _encoding(name: str | None) -> str | None:
    try:
        "".encode(name or "utf-8")
    except (LookupError, ValueError):
        raise UnknownOption(f"--encoding: expected a name such as cp1252 or utf-16, got {name!r}") from None
    return name


def _header(text: str) -> tuple[str, bytes]:
    name, colon, value = text.partition(":")
    if not colon or not name:
        raise UnknownOption(f"--header: expected NAME:VALUE, got {text!r}")
    return name, os.fsencode(value)
