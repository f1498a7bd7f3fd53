"""RecordFormat: a template of `quorumlog consume -f`, compiled once. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from quorumlog.client.base.records import Record
from quorumlog.command.shell.templates import Field, Part, parse_template
from quorumlog.command.terminal.times import local, readable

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
    "K": "length of the name",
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
    "d": lambda record: readable(local(record.datetime)).encode(),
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


class RecordFormat:
    """A compiled template. It adds nothing: a newline is a \\n in the template."""

    def __init__(self, template: str, shown: Callable[[bytes], bytes] | None = None) -> None:
        """Compile a template. `shown` converts the bytes of records, but not those of the template.

        Raises ValueError, with a message for the user.
        """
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
        return lambda record: local(record.datetime).strftime(pattern).encode()
    pieces = _compile(field.inner, _HEADER_GETTERS)
    return lambda record: b"".join(
        piece if isinstance(piece, bytes) else piece(header) for header in record.headers for piece in pieces
    )


def _length(content: bytes | None) -> bytes:
    return b"-1" if content is None else b"%d" % len(content)
