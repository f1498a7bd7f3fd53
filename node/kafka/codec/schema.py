"""Loads the kio library's Kafka message classes on first use, because together they take 22 MB."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from types import NoneType
from typing import Any, NamedTuple, TypeAlias, get_args, get_origin

Fields: TypeAlias = dict[str, Any]  # a message, or a struct in one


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


def _parts(annotation: object) -> Iterator[object]:
    yield annotation
    for argument in get_args(annotation):
        yield from _parts(argument)
