"""The input formats of `quorumlog produce` in which each line is one record. No I/O."""

from __future__ import annotations

import base64
import binascii
import codecs
import datetime as dt
import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Any

from quorumlog.client.base.arguments import TIMESTAMP_MS_MAX
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.produce.key_field import key_field_in
from quorumlog.command.produce.rows import Rows
from quorumlog.command.shell.exact_json import Number, dumps, loads
from quorumlog.command.shell.templates import Field, Part, parse_template
from quorumlog.proto.text import BadText

_IGNORED = {"topic", "partition", "offset", "append_time_ms"}  # the old position does not set the new one
_USED = {"key", "key_base64", "value", "value_base64", "headers", "timestamp_ms", "timestamp"}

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

_AS_VALUES = "to store each line as it is, omit -f json and -J"
_DOCUMENT = re.compile(rb"\s*(\[\s*(\{|$)|\{\s*$)")  # the first line of an array, or of indented JSON
_CLAMPED = ("0001-", "9999-")  # consume -J prints these years for any time beyond them
_EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


class PlainLines:
    """Each line is a value, or a key and a value if it contains the key delimiter."""

    def __init__(self, key_delimiter: bytes) -> None:
        self._delimiter = key_delimiter
        self._has_lines = self._has_keys = False

    def rows(self, lines: Sequence[bytes], numbers: Sequence[int], *, final: bool) -> Rows:
        """Return the records of numbered lines."""
        if not (delimiter := self._delimiter):
            return Rows(numbers, lines)
        keys: list[bytes | None] = []
        values = []
        for line in lines:
            key, found, value = line.partition(delimiter)
            keys.append(key if found else None)
            values.append(value if found else line)
        rows = Rows(numbers, values, keys)
        self._has_lines |= bool(lines)
        self._has_keys = self._has_keys or keys.count(None) < len(keys)
        if final and self._has_lines and not self._has_keys:
            rows.warnings["keys"] = "--key-delimiter has no effect: no line contains it"
        return rows


class LineFormat:
    """A format that parses each line by itself."""

    def __init__(self) -> None:
        self._warnings: dict[str, str] = {}

    def parse(self, line: bytes) -> ProducerRecord | None:
        """Parse a line. Raises ValueError, with a message for the user."""
        raise NotImplementedError

    def rows(self, lines: Sequence[bytes], numbers: Sequence[int], *, final: bool) -> Rows:
        """Return the records of numbered lines. Raises BadText."""
        rows, found = Rows(), {}
        for number, line in zip(numbers, lines, strict=True):
            try:
                if (record := self.parse(line)) is not None:
                    found[number] = record
            except BadText:
                raise
            except ValueError as error:
                rows.skipped[number] = str(error)
        records = list(found.values())
        rows.warnings, self._warnings = self._warnings, {}
        rows.numbers = list(found)
        rows.values, rows.keys = [each.value for each in records], [each.key for each in records]
        if any(
            each.headers or each.partition is not None or each.timestamp_ms is not None for each in records
        ):
            rows.records = records
        return rows


class JsonLines(LineFormat):
    """Parses JSON lines: records as `consume -J` prints them, or else values with their key in a field."""

    def __init__(self, key_field: str | None = None) -> None:
        super().__init__()
        self._key_field = key_field
        self._has_records = False

    def parse(self, line: bytes) -> ProducerRecord | None:
        """Parse a line, unless it is blank. Raises ValueError, and BadText if the file is one document."""
        line = line.removeprefix(codecs.BOM_UTF8)  # of a file that was joined with `cat`
        if not line.strip():
            return None
        if not self._has_records and _DOCUMENT.match(line):
            raise BadText(
                "expected one JSON object on each line; convert an array with `jq -c '.[]'`, and indented "
                "objects with `jq -c .`"
            )
        try:
            given = loads(line)
        except ValueError as error:
            is_row = not self._has_records and re.match(rb"[^{]*[,;\t|]", line)
            raise ValueError(f"{error}; for CSV, pass -f csv" if is_row else str(error)) from None
        if self._key_field is None:
            record = _json_record(given, self._warnings)
        elif isinstance(given, dict):
            record = ProducerRecord(line, _bytes(given[key_field_in(given, self._key_field)]))
        else:
            raise ValueError(f"expected an object with the field {self._key_field!r}")
        self._has_records = True
        return record


def _json_record(given: Any, warnings: dict[str, str]) -> ProducerRecord:
    if not isinstance(given, dict) or not {"value", "value_base64"} & given.keys():
        raise ValueError(
            f'expected an object with "value" or "value_base64", as consume -J prints it; {_AS_VALUES}'
        )
    _check_fields(given, _USED, _IGNORED, f"; {_AS_VALUES}")
    headers = given.get("headers") or []
    if not isinstance(headers, list):
        raise ValueError(f"headers: expected a list, got {headers!r}")
    return ProducerRecord(
        value=_content(given, "value"),
        key=_content(given, "key"),
        headers=tuple(_json_header(each) for each in headers),
        timestamp_ms=_timestamp_ms(given, warnings),
    )


def _check_fields(given: Any, used: set[str], ignored: set[str], advice: str = "") -> None:
    """Refuse the fields of an object that would have no effect."""
    if unknown := sorted(given.keys() - ignored - used):
        raise ValueError(f"unknown field {unknown[0]!r}; valid fields: {', '.join(sorted(used))}{advice}")
    if len(given.pairs) > len(given):
        raise ValueError("a field is given twice")


def _timestamp_ms(given: dict[str, Any], warnings: dict[str, str]) -> int | None:
    stamp, text, of_text = given.get("timestamp_ms"), given.get("timestamp"), None
    with suppress(TypeError, ValueError):  # also for a time without a zone
        of_text = (dt.datetime.fromisoformat(given.get("timestamp", "")) - _EPOCH) // dt.timedelta(
            milliseconds=1
        )
    if stamp is None:
        if text is not None and of_text is None:
            raise ValueError(
                f"timestamp: expected a time with a zone, such as 2025-01-31T12:00:00Z, got {text!r}; for "
                "milliseconds since 1970, use timestamp_ms"
            )
        return of_text
    if not (isinstance(stamp, Number) and stamp.text.lstrip("-").isdecimal()):
        raise ValueError(f"timestamp_ms: expected a whole number, got {stamp!r}")
    if text is not None and of_text != int(stamp.text) and not str(text).startswith(_CLAMPED):
        warnings["timestamp"] = f"timestamp {text!r} has no effect, because timestamp_ms is {stamp!r}"
    return int(stamp.text)


def _json_header(given: object) -> tuple[str, bytes]:
    if not isinstance(given, dict) or not isinstance(given.get("name"), str):
        raise ValueError(f'headers: expected {{"name": ..., "value": ...}}, got {given!r}')
    _check_fields(given, {"name", "value", "value_base64"}, set(), " in a header")
    return given["name"], _content(given, "value") or b""


def _content(given: dict[str, Any], name: str) -> bytes | None:
    """Return the bytes of the "key" or "value" field of a JSON line. A non-string is serialized as JSON."""
    encoded = given.get(f"{name}_base64")
    if encoded is None:
        return _bytes(given.get(name))
    if given.get(name) is not None:
        raise ValueError(f"expected {name} or {name}_base64, got both")
    try:
        return base64.b64decode(encoded, validate=True)
    except (TypeError, binascii.Error):
        raise ValueError(f"{name}_base64: expected base64, got {encoded!r}") from None


def _bytes(content: object) -> bytes | None:
    if content is None or isinstance(content, str):
        return None if content is None else content.encode()
    return dumps(content).encode()


class InputFormat(LineFormat):
    """Parses input lines with a template such as '%k %v'. A field ends at the separator that follows it."""

    def __init__(self, template: str) -> None:
        """Compile a template. Raises ValueError, with a message for the user."""
        super().__init__()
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
        self._template, self.letters = template, fields
        self.has_nulls = any(b"\0" in part for part in parts if isinstance(part, bytes))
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
