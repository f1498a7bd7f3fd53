"""Encodes responses. Fields that a version lacks are dropped, and missing ones get their default or zero."""

from __future__ import annotations

import io
import struct
from collections.abc import Callable
from dataclasses import MISSING
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any, Final
from uuid import UUID

from kio.schema.errors import ErrorCode
from kio.serial import entity_writer

from quorumlog.node.kafka.codec.schema import Field, Fields, fields_of
from quorumlog.proto.encode import varint

_ZEROS: Final[dict[str, object]] = {"string": "", "bytes": b"", "error_code": ErrorCode.none}
_CONVERSIONS: Final[dict[str, Callable[[Any], object]]] = {
    "timedelta_i32": lambda ms: timedelta(milliseconds=ms),
    "timedelta_i64": lambda ms: timedelta(milliseconds=ms),
    "datetime_i64": lambda ms: datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=ms),
    "uuid": lambda given: UUID(bytes=given),
}
_INT16, _INT32 = struct.Struct(">h"), struct.Struct(">i")


def encode(kind: Any, fields: Fields) -> bytes:
    """Encode a message or struct of this class."""
    buffer = io.BytesIO()
    entity_writer(kind)(buffer, _builder(kind)(fields))
    return buffer.getvalue()


@cache
def encode_empty(kind: Any) -> bytes:
    """Encode a message whose fields all have their defaults, such as a response without an error."""
    return encode(kind, {})


def encode_around(kind: Any, fields: Fields, name: str, count: int, items: bytes) -> bytes:
    """Encode a Kafka message whose array field `name` is supplied as `count` already encoded items."""
    empty, one = encode(kind, fields | {name: []}), encode(kind, fields | {name: [{}]})
    # The end of the array's length field.
    end = next(at for at, byte in enumerate(empty) if byte != one[at]) + 1
    start = end - len(length(0, kind.__flexible__))
    return b"".join((empty[:start], length(count, kind.__flexible__), items, empty[end:]))


def length(count: int, is_flexible: bool) -> bytes:
    """Encode the length of an array or a byte string."""
    return varint(count + 1) if is_flexible else _INT32.pack(count)


def string(text: str | None, is_flexible: bool) -> bytes:
    """Encode a string with its length."""
    if text is None:
        return b"\x00" if is_flexible else _INT16.pack(-1)
    encoded = text.encode()
    return (varint(len(encoded) + 1) if is_flexible else _INT16.pack(len(encoded))) + encoded


def tags(tagged: dict[int, bytes]) -> bytes:
    """Encode the tagged fields at the end of a struct. The tags must be in ascending order."""
    return varint(len(tagged)) + b"".join(
        varint(tag) + varint(len(each)) + each for tag, each in tagged.items()
    )


@cache
def _builder(kind: Any) -> Callable[[Fields], object]:
    plans = [(each.name, _converter(each), _default(each)) for each in fields_of(kind).values()]

    def build(fields: Fields) -> object:
        made = {}
        for name, convert, default in plans:
            value = fields.get(name)
            made[name] = default if value is None else value if convert is None else convert(value)
        return kind(**made)

    return build


def _converter(field: Field) -> Callable[[Any], object] | None:
    if field.struct is None:
        return _CONVERSIONS.get(field.kafka_type)
    build = _builder(field.struct)
    return (lambda items: tuple(map(build, items))) if field.is_array else build


def _default(field: Field) -> object:
    if field.is_array:
        return ()  # never null: some clients fail on that
    if field.is_nullable:
        return None
    if field.default is not MISSING:
        return field.default
    zero, convert = _ZEROS.get(field.kafka_type, 0), _CONVERSIONS.get(field.kafka_type)
    return zero if convert is None else convert(zero)
