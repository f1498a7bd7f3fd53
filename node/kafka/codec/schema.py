"""Loads the kio library's Kafka message classes on first use, because together they take 22 MB."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from types import GenericAlias, NoneType
from typing import Any, Final, NamedTuple, TypeAlias, get_args, get_origin

Fields: TypeAlias = dict[str, Any]  # a message, or a struct in one

# Versions that Kafka 4 and kio have dropped, with the fields of the next version that they lack.
_ABSENT_FIELDS: Final[dict[tuple[str, int], set[str]]] = {
    ("CreateTopics", 0): {"validate_only", "error_message"},
    ("CreateTopics", 1): {"throttle_time"},
    ("Fetch", 0): {"throttle_time"},
    ("Fetch", 1): set(),
    ("Fetch", 2): {"max_bytes"},
    ("Fetch", 3): {"isolation_level", "last_stable_offset", "aborted_transactions"},
    ("Produce", 0): {"throttle_time"},
    ("Produce", 1): {"log_append_time"},
    ("Produce", 2): {"transactional_id"},
}


class Field(NamedTuple):
    """One field of a message class."""

    name: str
    kafka_type: str  # of the value or its items; empty: a struct
    struct: Any  # the class of that struct, or None
    is_array: bool
    is_nullable: bool
    is_tagged: bool
    default: object  # dataclasses.MISSING if there is none


@cache
def message_class(api: str, version: int, side: str) -> Any:
    """Return a message class. `api` is a name such as "JoinGroup"; `side` is "Request" or "Response"."""
    if (api, version) == ("ListOffsets", 0):
        return _list_offsets_0(side)
    if (absent := _ABSENT_FIELDS.get((api, version))) is not None:
        return _without(message_class(api, version + 1, side), absent)
    package = "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in api).lstrip("_")
    return getattr(import_module(f"kio.schema.{package}.v{version}.{side.lower()}"), api + side)


@cache
def fields_of(kind: Any) -> dict[str, Field]:
    """Return the fields of a class by name, in wire order."""
    fields = {}
    for each in dataclasses.fields(kind):
        parts = list(_parts(each.type))
        fields[each.name] = Field(
            each.name,
            each.metadata.get("kafka_type", ""),
            next((part for part in parts if dataclasses.is_dataclass(part)), None),
            is_array=any(get_origin(part) is tuple for part in parts),
            is_nullable=NoneType in get_args(each.type),
            is_tagged="tag" in each.metadata,
            default=each.default,
        )
    return fields


def _list_offsets_0(side: str) -> Any:
    """Return a class of ListOffsets 0. Its partitions end with a count of offsets, which may be zero."""

    def struct(**types: Any) -> Any:
        fields = [
            (name, str, dataclasses.field(metadata={"kafka_type": kind}))
            if isinstance(kind, str)
            else (name, GenericAlias(tuple, (kind, ...)), dataclasses.field())
            for name, kind in types.items()
        ]
        return dataclasses.make_dataclass(f"ListOffsets{side}", fields, namespace={"__flexible__": False})

    middle = {"timestamp": "int64"} if side == "Request" else {"error_code": "error_code"}
    topic = struct(name="string", partitions=struct(partition_index="int32", **middle, count="int32"))
    return struct(replica_id="int32", topics=topic) if side == "Request" else struct(topics=topic)


def _without(kind: Any, absent: set[str]) -> Any:
    """Return a copy of a message class that lacks the named fields, also in its arrays of structs."""
    fields = []
    for each in dataclasses.fields(kind):
        if each.name not in absent:
            inner = fields_of(kind)[each.name].struct
            annotation = each.type if inner is None else GenericAlias(tuple, (_without(inner, absent), ...))
            fields.append((each.name, annotation, dataclasses.field(metadata=each.metadata)))
    return dataclasses.make_dataclass(kind.__name__, fields, namespace={"__flexible__": False})


def _parts(annotation: object) -> Iterator[object]:
    yield annotation
    for argument in get_args(annotation):
        yield from _parts(argument)
