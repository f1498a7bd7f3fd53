"""Lines of JSON: whole records, as `quorumlog consume -J` prints them, or values with a key field. No I/O."""

from __future__ import annotations

import base64
import binascii
from typing import Any

from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.shell.exact_json import Number, dumps, loads

# A record's old position does not determine its new one; "timestamp" only repeats timestamp_ms.
_IGNORED = {"topic", "partition", "offset", "append_time_ms", "timestamp"}
_USED = {"key", "key_base64", "value", "value_base64", "headers", "timestamp_ms"}


class JsonFormat:
    """Converts objects to records: key, value, headers and timestamp_ms."""

    def parse(self, line: bytes) -> ProducerRecord:
        """Parse a line. Raises ValueError, with a message for the user."""
        given = loads(line)
        if not isinstance(given, dict) or not {"value", "value_base64"} & given.keys():
            raise ValueError('expected an object with "value" or "value_base64", as consume -J prints it')
        if unknown := sorted(given.keys() - _IGNORED - _USED):
            raise ValueError(f"unknown field {unknown[0]!r}; valid fields: {', '.join(sorted(_USED))}")
        stamp = given.get("timestamp_ms")
        if stamp is not None and not (isinstance(stamp, Number) and stamp.text.lstrip("-").isdecimal()):
            raise ValueError(f"timestamp_ms: expected a whole number, got {stamp!r}")
        headers = given.get("headers") or []
        if not isinstance(headers, list):
            raise ValueError(f"headers: expected a list, got {headers!r}")
        return ProducerRecord(
            value=_content(given, "value"),
            key=_content(given, "key"),
            headers=tuple(_header(each) for each in headers),
            timestamp_ms=None if stamp is None else int(stamp.text),
        )


class KeyedJson:
    """Takes each line as the value, byte for byte, and one of its fields as the key."""

    def __init__(self, field: str) -> None:
        self._field = field

    def parse(self, line: bytes) -> ProducerRecord:
        """Parse a line. Raises ValueError, with a message for the user."""
        given = loads(line)
        if not isinstance(given, dict) or self._field not in given:
            raise ValueError(f"expected an object with the field {self._field!r}")
        return ProducerRecord(line, _bytes(given[self._field]))


def _header(given: object) -> tuple[str, bytes]:
    if not isinstance(given, dict) or not isinstance(given.get("name"), str):
        raise ValueError(f'headers: expected {{"name": ..., "value": ...}}, got {given!r}')
    return given["name"], _content(given, "value") or b""


def _content(given: dict[str, Any], name: str) -> bytes | None:
    """Return the bytes of a key or value. Other types than strings stay JSON: {"value": {"a": 1}}."""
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
