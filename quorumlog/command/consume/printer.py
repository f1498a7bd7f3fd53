"""Filters batches of records and prints them to stdout: as values, JSON lines or by a template."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import compress
from textwrap import indent
from typing import Any, Protocol, TypeAlias

from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.base.records import Record
from quorumlog.command.shell.exact_json import dumps, loads
from quorumlog.command.shell.templates import Field, Part, parse_template
from quorumlog.command.terminal.blocking_output import has_hung_up
from quorumlog.command.terminal.output import format_time, to_local_time, visible, visible_json
from quorumlog.command.terminal.record_json import record_json, record_json_without_value

LETTERS = {
    "t": "topic",
    "p": "partition",
    "o": "offset",
    "k": "key",
    "v": "value",
    "s": "value",
    "K": "length of the key (-1: null)",
    "V": "length of the value",
    "S": "length of the value",
    "T": "timestamp in ms",
    "d": "timestamp as a date and time",
    "h": "headers as name=value,...",
    "H": "number of headers",
}
HEADER_LETTERS = {
    "k": "name",
    "v": "value",
    "s": "value",
    "K": "length of the header's name",
    "V": "length of the value",
    "S": "length of the value",
}

_Getter: TypeAlias = Callable[[Any], bytes]  # of a record, or of a header

_GETTERS: dict[str, _Getter] = {
    "t": lambda record: record.topic.encode(),
    "p": lambda record: b"%d" % record.partition,
    "o": lambda record: b"%d" % record.offset,
    "k": lambda record: record.key or b"",
    "v": lambda record: record.value or b"",
    "K": lambda record: _length(record.key),
    "V": lambda record: _length(record.value),
    "T": lambda record: b"%d" % record.timestamp_ms,
    "d": lambda record: format_time(to_local_time(record.datetime)).encode(),
    "h": lambda record: b",".join(b"%b=%b" % (name.encode(), value) for name, value in record.headers),
    "H": lambda record: b"%d" % len(record.headers),
}
_HEADER_GETTERS: dict[str, _Getter] = {
    "k": lambda header: header[0].encode(),
    "v": lambda header: header[1],
    "K": lambda header: _length(header[0].encode()),
    "V": lambda header: _length(header[1]),
}
_SAME = {"s": "v", "S": "V"}


class Batch(Protocol):
    """Records that are printed together, such as a RecordBatch."""

    @property
    def values(self) -> Sequence[bytes | None]: ...

    def records(self) -> Iterable[Record]: ...


Show: TypeAlias = Callable[[Batch, int], int]  # prints up to N records, returns the count

_POLL_S = 0.5
_to_json = json.JSONEncoder(ensure_ascii=False).encode  # json.dumps() would create one for each record


class RecordFormat:
    """Formats records with a --format template. No newline is added unless the template has one."""

    def __init__(self, template: str, shown: Callable[[bytes], bytes] | None = None) -> None:
        """Compile a template; `shown` escapes record data for a terminal. Raises ValueError if invalid."""
        self._shown = shown or bytes
        self._pieces = _compile(parse_template(template, LETTERS, HEADER_LETTERS), _GETTERS)

    def render(self, record: Record) -> bytes:
        """Format a record."""
        shown, pieces = self._shown, self._pieces
        return b"".join([piece if isinstance(piece, bytes) else shown(piece(record)) for piece in pieces])


def _compile(parts: Sequence[Part], getters: dict[str, _Getter]) -> list[bytes | _Getter]:
    return [part if isinstance(part, bytes) else _getter(part, getters) for part in parts]


def _getter(field: Field, getters: dict[str, _Getter]) -> _Getter:
    if field.inner is None:
        return getters[_SAME.get(field.letter, field.letter)]
    if field.letter == "d":
        pattern = b"".join(part for part in field.inner if isinstance(part, bytes)).decode()
        return lambda record: to_local_time(record.datetime).strftime(pattern).encode()
    pieces = _compile(field.inner, _HEADER_GETTERS)
    return lambda record: b"".join(
        piece if isinstance(piece, bytes) else piece(header) for header in record.headers for piece in pieces
    )


def _length(content: bytes | None) -> bytes:
    return b"-1" if content is None else b"%d" % len(content)


@dataclass(frozen=True, slots=True)
class Selection:
    """Regular expressions that filter keys and values. None matches everything, including null."""

    key: re.Pattern[bytes] | None = None
    value: re.Pattern[bytes] | None = None

    @property
    def is_everything(self) -> bool:
        """Whether every record matches."""
        return self.key is None and self.value is None

    def values(self, batch: Batch) -> list[bytes | None]:
        """Return the values of matching records."""
        if self.is_everything:
            return list(batch.values)
        return list(compress(batch.values, map(self._matches(), batch.records())))

    def records(self, batch: Batch) -> list[Record]:
        """Return the matching records."""
        return list(batch.records() if self.is_everything else filter(self._matches(), batch.records()))

    def _matches(self) -> Callable[[Record], bool]:
        return lambda record: _contains(self.key, record.key) and _contains(self.value, record.value)


def _contains(pattern: re.Pattern[bytes] | None, content: bytes | None) -> bool:
    return pattern is None or (content is not None and pattern.search(content) is not None)


def show_of(format_: str, *, meta_only: bool = False, selection: Selection = Selection()) -> Show:
    """Return a function that prints a batch as text, json, pretty or a template. Raises UnknownOption."""
    if meta_only:
        if "%" in format_:
            raise UnknownOption(
                "--meta-only cannot be combined with a template; omit %v from the template instead"
            )
        return lambda batch, limit: _show_lines(selection.records(batch)[:limit], record_json_without_value)
    if format_ == "text":
        return lambda batch, limit: _show_text(selection.values(batch)[:limit])
    if format_ == "pretty":
        return lambda batch, limit: _show_pretty(selection.records(batch)[:limit])
    if format_ == "json":
        return lambda batch, limit: _show_lines(selection.records(batch)[:limit], record_json)
    try:
        template = RecordFormat(format_, visible if sys.stdout.isatty() else None)
    except ValueError as error:
        raise UnknownOption(f"--format: {error}") from None
    return lambda batch, limit: _show_template(selection.records(batch)[:limit], template)


def _show_text(values: Sequence[bytes | None]) -> int:
    if values:
        lines = b"\n".join([value or b"" for value in values]) + b"\n"
        _write(visible(lines) if sys.stdout.isatty() else lines)
    return len(values)


def _show_template(records: Sequence[Record], template: RecordFormat) -> int:
    _write(b"".join(map(template.render, records)))
    return len(records)


def _show_lines(records: Sequence[Record], made: Callable[[Record], dict[str, Any]]) -> int:
    if records:
        text = "\n".join([_to_json(made(record)) for record in records])
        _write((visible_json(text) if sys.stdout.isatty() else text).encode("utf-8", "replace") + b"\n")
    return len(records)


def _show_pretty(records: Sequence[Record]) -> int:
    text = "".join(map(pretty, records)).encode("utf-8", "surrogateescape")
    _write(visible(text) if sys.stdout.isatty() else text)
    return len(records)


def pretty(record: Record) -> str:
    """Format a record for reading: position, time, key and headers on a line, then the value."""
    parts = [
        f"{record.topic}/{record.partition} offset {record.offset}",
        format_time(to_local_time(record.datetime)),
    ]
    parts += [f"key {_text(record.key)}"] if record.key is not None else []
    parts += [f"{name}: {_text(content)}" for name, content in record.headers]
    value = "null" if record.value is None else _text(record.value)
    if value.startswith(("{", "[")):
        with suppress(ValueError):  # not JSON
            value = dumps(loads(value), indented=True)
    return "  ".join(parts) + "\n" + indent(value, "  ") + "\n\n"


def _text(content: bytes) -> str:
    return content.decode("utf-8", "surrogateescape")


def _write(data: bytes) -> None:
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()  # so that the reader of a pipe gets each batch at once


@asynccontextmanager
async def cancel_on_broken_pipe() -> AsyncIterator[None]:
    """Run the block, and raise BrokenPipeError in it when the reader of stdout is gone.

    A write would fail too, but a consumer that waits for records may not write for days.
    """
    task = asyncio.current_task()
    assert task is not None
    has_left = False

    async def watch() -> None:
        nonlocal has_left
        descriptor = sys.stdout.fileno()
        while not has_left:
            await asyncio.sleep(_POLL_S)
            has_left = has_hung_up(descriptor)
        task.cancel()

    watching = asyncio.ensure_future(watch())
    try:
        yield
    except asyncio.CancelledError:
        if has_left and task.uncancel() == 0:
            raise BrokenPipeError from None
        raise
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
