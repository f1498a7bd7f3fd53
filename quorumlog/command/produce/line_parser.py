"""Parses the input of `quorumlog produce` according to its options. No I/O."""

from __future__ import annotations

import base64
import binascii
import os
import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from quorumlog.client.base.arguments import TIMESTAMP_MS_MAX
from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.produce.csv_format import CsvFormat
from quorumlog.command.produce.key_field import key_field_in
from quorumlog.command.produce.lines import LineSplitter
from quorumlog.command.produce.text_stream import TextStream
from quorumlog.command.shell.exact_json import Number, dumps, loads
from quorumlog.command.shell.ignored_options import given, warn_ignored
from quorumlog.command.shell.parser import Options
from quorumlog.command.shell.templates import Field, Part, parse_escapes, parse_template
from quorumlog.command.terminal.output import print_stderr
from quorumlog.proto.protocol import BATCH_BYTES_MAX

# A record's old position does not determine its new one; "timestamp" only repeats timestamp_ms.
_IGNORED = {"topic", "partition", "offset", "append_time_ms", "timestamp"}
_USED = {"key", "key_base64", "value", "value_base64", "headers", "timestamp_ms"}

LETTERS = {
    "k": "key",
    "v": "value",
    "s": "value",
    "p": "partition (empty: by key, or round-robin without a key)",
    "T": "timestamp in ms (empty: now)",
    "h": "headers as name=value,...",
}
_SAME = {"s": "v"}
_MAX_DIGITS = len(str(TIMESTAMP_MS_MAX))  # int() refuses thousands of digits

# A byte of a value takes up to 6 bytes in JSON, and a header of one byte takes 33.
_JSON_GROWTH = 34
_AS_VALUES = "to store each line as it is, omit -f json and -J"


class JsonFormat:
    """Parses JSON lines with the fields key, value, headers and timestamp_ms into records."""

    def parse(self, line: bytes) -> ProducerRecord:
        """Parse a line. Raises ValueError, with a message for the user."""
        given = loads(line)
        if not isinstance(given, dict) or not {"value", "value_base64"} & given.keys():
            raise ValueError(
                f'expected an object with "value" or "value_base64", as consume -J prints it; {_AS_VALUES}'
            )
        if unknown := sorted(given.keys() - _IGNORED - _USED):
            valid = ", ".join(sorted(_USED))
            raise ValueError(f"unknown field {unknown[0]!r}; valid fields: {valid}; {_AS_VALUES}")
        stamp = given.get("timestamp_ms")
        if stamp is not None and not (isinstance(stamp, Number) and stamp.text.lstrip("-").isdecimal()):
            raise ValueError(f"timestamp_ms: expected a whole number, got {stamp!r}")
        headers = given.get("headers") or []
        if not isinstance(headers, list):
            raise ValueError(f"headers: expected a list, got {headers!r}")
        return ProducerRecord(
            value=_content(given, "value"),
            key=_content(given, "key"),
            headers=tuple(_json_header(each) for each in headers),
            timestamp_ms=None if stamp is None else int(stamp.text),
        )


class KeyedJson:
    """Turns each JSON line into a record: the unchanged line is the value, and one field is the key."""

    def __init__(self, field: str) -> None:
        self._field = field

    def parse(self, line: bytes) -> ProducerRecord:
        """Parse a line. Raises ValueError, with a message for the user."""
        given = loads(line)
        if not isinstance(given, dict):
            raise ValueError(f"expected an object with the field {self._field!r}")
        return ProducerRecord(line, _bytes(given[key_field_in(given, self._field)]))


def _json_header(given: object) -> tuple[str, bytes]:
    if not isinstance(given, dict) or not isinstance(given.get("name"), str):
        raise ValueError(f'headers: expected {{"name": ..., "value": ...}}, got {given!r}')
    return given["name"], _content(given, "value") or b""


def _content(given: dict[str, Any], name: str) -> bytes | None:
    """Return the bytes of the "key" or "value" field of a JSON line. A non-string is serialized as JSON."""
    encoded = given.get(f"{name}_base64")
    if encoded is not None:
        try:
            return base64.b64decode(encoded, validate=True)
        except (TypeError, binascii.Error):
            raise ValueError(f"{name}_base64: expected base64, got {encoded!r}") from None
    return _bytes(given.get(name))


def _bytes(content: object) -> bytes | None:
    if content is None or isinstance(content, str):
        return None if content is None else content.encode()
    return dumps(content).encode()


class InputFormat:
    """Parses input lines with a template such as '%k %v'. A field ends at the separator that follows it."""

    def __init__(self, template: str) -> None:
        """Compile a template. Raises ValueError, with a message for the user."""
        parts = _of_one_line(parse_template(template, LETTERS))
        fields = [_SAME.get(part.letter, part.letter) for part in parts if isinstance(part, Field)]
        if not fields:
            raise ValueError(f"{template!r} has no field, such as %v")
        for letter in fields:
            if fields.count(letter) > 1:
                raise ValueError(f"{template!r} has %{letter} twice")
        for before, after in pairwise(parts):
            if isinstance(before, Field) and isinstance(after, Field):
                raise ValueError(
                    f"%{before.letter}%{after.letter}: put a separator between the two placeholders"
                )
        self._template = template
        self._before = parts[0] if isinstance(parts[0], bytes) else b""
        separators = [part for part in parts[1:] if isinstance(part, bytes)]
        separators += [b""] * (len(fields) - len(separators))  # no separator after the last field
        self._fields = list(zip(fields, separators, strict=True))

    def parse(self, line: bytes) -> ProducerRecord:
        """Parse a line. Fields that the template lacks are None. Raises ValueError."""
        found = self._split(line)
        return ProducerRecord(
            value=found.get("v"),
            key=found.get("k"),
            headers=_headers(found.get("h", b"")),
            partition=_number("p", found.get("p", b"")),
            timestamp_ms=_number("T", found.get("T", b"")),
        )

    def _split(self, line: bytes) -> dict[str, bytes]:
        """Split a line into fields. Not by a regular expression: some lines could make it very slow."""
        letter, after = self._fields[-1]
        matches = line.startswith(self._before) and line.endswith(after)
        rest = line[len(self._before) : len(line) - len(after)]
        found = {}
        for name, separator in self._fields[:-1]:
            found[name], separated, rest = rest.partition(separator)
            matches = matches and bool(separated)
        if not matches or len(line) < len(self._before) + len(after):
            raise ValueError(f"the line does not match {self._template!r}")
        return {**found, letter: rest}


def _of_one_line(parts: Sequence[Part]) -> list[Part]:
    """Remove a newline at the end of the template: every record is a line."""
    kept = list(parts)
    if kept and isinstance(kept[-1], bytes):
        kept[-1] = kept[-1].removesuffix(b"\n")
        kept = kept if kept[-1] else kept[:-1]
    if any(b"\n" in part for part in kept if isinstance(part, bytes)):
        raise ValueError(r"each record is one line: \n is allowed only at the end of the template")
    return kept


def _number(letter: str, text: bytes) -> int | None:
    if not text:
        return None
    if not text.isdigit():
        raise ValueError(f"%{letter}: expected a whole number, got {text.decode(errors='replace')!r}")
    text = text.lstrip(b"0") or b"0"
    if len(text) > _MAX_DIGITS or int(text) > TIMESTAMP_MS_MAX:
        raise ValueError(f"%{letter}: expected at most {TIMESTAMP_MS_MAX}, got {text[:40].decode()}")
    return int(text)


def _headers(text: bytes) -> tuple[tuple[str, bytes], ...]:
    return tuple(_template_header(each) for each in text.split(b",")) if text else ()


def _template_header(text: bytes) -> tuple[str, bytes]:
    name, equals, value = text.partition(b"=")
    try:
        if not equals or not name:
            raise ValueError
        return name.decode(), value
    except ValueError:
        raise ValueError(f"%h: expected name=value,..., got {text.decode(errors='replace')!r}") from None


class LineEnds(TextStream):
    """Converts CR line ends to LF in CSV and JSON. In other input, a lone CR is kept, with a warning."""

    def __init__(self, *, is_structured: bool) -> None:
        super().__init__()
        self._is_structured = is_structured
        self._first_end = b""
        self._has_warned = False

    def feed(self, chunk: bytes, *, final: bool = False) -> bytes:
        """Convert the line endings in a chunk of input, and return the text that is ready. Raises BadText."""
        text = super().feed(chunk, final=final)
        if self._is_structured:
            if not self._first_end and (end := re.search(rb"[\r\n]", text)):
                self._first_end = end[0]
            return text.replace(b"\r", b"\n") if self._first_end == b"\r" else text
        if not self._has_warned and b"\r" in text:
            self._has_warned = True
            print_stderr(
                "warning: the input has a CR without LF, which is kept inside its record; "
                r"use -D '\r' if CR ends the lines, or --raw if it is data"
            )
        return text


class LineParser:
    """Converts input lines to records."""

    def __init__(self, options: Options) -> None:
        """Choose the input format from the options. Raises UnknownOption if they are invalid or conflict."""
        _check_combination(options)
        self._options = options
        self._key = None if options.key is None else os.fsencode(options.key)
        self._headers = tuple(_header(each) for each in options.header)
        names = sum(len(name.encode()) + len(value) for name, value in self._headers)
        self._fixed_size = len(self._key or b"") + names  # bytes of a record without its line
        self._key_delimiter = os.fsencode(options.key_delimiter or "")
        self._format = _input_format(options)
        self.is_csv = isinstance(self._format, CsvFormat)
        self._delimiter = None if self.is_csv else _delimiter(options)  # of records
        splits = self._headers or self._key_delimiter or self._format or options.tombstones
        self.plain = not splits and self._key is None  # each line is just a value

    def splitter(self, record_size_max: int) -> LineSplitter:
        """Return a line splitter that skips the lines that are too long to become a record."""
        if isinstance(self._format, JsonFormat | CsvFormat):  # the producer checks the size of the record
            most = BATCH_BYTES_MAX if self.is_csv else record_size_max * _JSON_GROWTH
        else:
            most = record_size_max - self._fixed_size
        return LineSplitter(most, None if self._options.whole else self._delimiter or b"\n")

    def text_stream(self) -> TextStream | None:
        """Return a new text decoder for one input file, or None with --raw or --whole."""
        if self._options.raw or self._options.whole:
            return None
        if self._delimiter is not None:
            return TextStream(crlf=False)
        return LineEnds(is_structured=isinstance(self._format, CsvFormat | JsonFormat | KeyedJson))

    def parse(self, line: bytes) -> ProducerRecord | None:
        """Parse a line, or return None if it is not a record. Raises ValueError for a bad line, BadTable."""
        if isinstance(self._format, JsonFormat | KeyedJson) and not line.strip():
            return None
        record = ProducerRecord(line) if self._format is None else self._format.parse(line)
        if record is None:
            return None
        if self._key_delimiter:
            before, found, after = line.partition(self._key_delimiter)
            record = ProducerRecord(after, before) if found else record
        options = self._options
        return ProducerRecord(
            value=None if options.tombstones and not record.value else record.value,
            key=self._key if record.key is None else record.key,
            headers=(*self._headers, *(record.headers or ())),
            partition=options.partition if record.partition is None else record.partition,
            timestamp_ms=options.timestamp if record.timestamp_ms is None else record.timestamp_ms,
        )

    def end_file(self) -> None:
        """Finish an input file. Raises BadTable if a CSV file ends inside a quoted field."""
        if isinstance(self._format, CsvFormat):
            if (field := self._format.kept_spaces) is not None:
                print_stderr(f"warning: spaces around unquoted CSV fields were kept, as in {field[:40]!r}")
            self._format.end_file()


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
        (is_csv and options.raw, "--raw: cannot be combined with --format csv"),
        (
            options.key_field is not None and (splits_key or (has_format and not is_csv)),
            "--key-field: needs --format csv, or plain JSON lines without --format, -J and -K",
        ),
    ):
        if is_wrong:
            raise UnknownOption(problem)
    if options.values:
        warn_ignored("with VALUE", "whole")
    if is_csv or options.key_field is not None:
        warn_ignored("with CSV or --key-field: values are never empty", "tombstones")
    if options.key_field is not None and is_csv:
        warn_ignored("with --key-field: every row has a key", "key")
    if options.key_delimiter == "":
        warn_ignored("if the delimiter is empty", "key_delimiter")
    if options.key_delimiter == r"\t":
        print_stderr(r"warning: --key-delimiter takes \t literally; for a tab, use --format '%k\t%v'")


def _input_format(options: Options) -> InputFormat | JsonFormat | KeyedJson | CsvFormat | None:
    if options.as_json or options.format == "json":
        return JsonFormat()
    if options.format == "csv":
        column = _delimiter(options)
        if column is not None and (len(column) > 1 or not column.isascii() or column in b'"\r\n\0'):
            raise UnknownOption(r"--delimiter: expected one character between columns, such as ';' or '\t'")
        return CsvFormat(column.decode() if column else None, options.key_field, BATCH_BYTES_MAX)
    if options.format is None:
        return None if options.key_field is None else KeyedJson(options.key_field)
    try:
        return InputFormat(options.format)
    except ValueError as error:
        raise UnknownOption(f"--format: {error}") from None


def _delimiter(options: Options) -> bytes | None:
    """Return the bytes of --delimiter, or None if the option was not given. Raises UnknownOption."""
    try:
        found = parse_escapes(options.delimiter) if given("delimiter") else None
    except ValueError as error:
        raise UnknownOption(f"--delimiter: {error}") from None
    if found == b"":
        raise UnknownOption("--delimiter: expected at least one byte; to send whole files, use --whole")
    return found


def _header(text: str) -> tuple[str, bytes]:
    name, colon, value = text.partition(":")
    if not colon or not name:
        raise UnknownOption(f"--header: expected NAME:VALUE, got {text!r}")
    return name, os.fsencode(value)
