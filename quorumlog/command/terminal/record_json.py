"""A record as the CLI prints it in JSON."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any

from quorumlog.command.terminal.output import format_time

if TYPE_CHECKING:
    from quorumlog.client.base.records import Record


def record_json(record: Record) -> dict[str, Any]:
    """Return a record for JSON; bytes that are not UTF-8 become *_base64."""
    return _record(record, _bytes("value", record.value))


def record_json_without_value(record: Record) -> dict[str, Any]:
    """Return a record for JSON, with only the size of its value."""
    return _record(record, {"value_size": None if record.value is None else len(record.value)})


def _record(record: Record, value: dict[str, Any]) -> dict[str, Any]:
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": format_time(record.datetime),
        "timestamp_ms": record.timestamp_ms,
        "append_time_ms": record.append_time_ms,
        **_bytes("key", record.key),
        **value,
        "headers": [{"name": name, **_bytes("value", content)} for name, content in record.headers],
    }


def _bytes(name: str, content: bytes | None) -> dict[str, str | None]:
    if content is None:
        return {name: None}
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}
