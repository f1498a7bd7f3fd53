"""The fields and parameters of requests, with the names of proto/records.proto."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, TypeAlias


class Encoding(enum.StrEnum):
    """How JSON holds the bytes of records."""

    TEXT = "text"
    BASE64 = "base64"
    JSON = "json"  # for values; keys and headers are text


class Kind(enum.Enum):
    """The type of a field that is neither an integer nor a list of objects."""

    SWITCH = enum.auto()
    ENCODING = enum.auto()
    NAME = enum.auto()  # text in every encoding
    BYTES = enum.auto()  # in the request's encoding
    VALUE = enum.auto()  # the same, or any JSON
    BASE64 = enum.auto()  # stands for the field without BASE64_SUFFIX
    OPAQUE = enum.auto()  # URL-safe base64 without padding
    TOKENS = enum.auto()  # the same, repeated
    CURSOR = enum.auto()  # text that the handler parses


@dataclass(frozen=True, slots=True)
class Object:
    """The type of a field that is one object."""

    fields: Fields


# A range stands for an integer in it, and a table for a list of objects with those fields.
Field: TypeAlias = "Kind | range | Object | Fields"
Fields: TypeAlias = Mapping[str, Field]

BASE64_SUFFIX: Final = "_base64"
UINT32: Final = range(2**32)
UINT64: Final = range(2**64)
INT64: Final = range(-(2**63), 2**63)

HEADER: Final[Fields] = {"name": Kind.NAME, "value": Kind.BYTES, "value_base64": Kind.BASE64}
# Where a record was read. A write accepts the two together, and does not use them.
POSITION: Final[Fields] = {"partition": UINT32, "offset": UINT64}
RECORD: Final[Fields] = {
    **POSITION,
    "key": Kind.BYTES,
    "key_base64": Kind.BASE64,
    "value": Kind.VALUE,
    "value_base64": Kind.BASE64,
    "headers": HEADER,
    "timestamp_ms": INT64,
}
READ_RECORD: Final[Fields] = {**RECORD}  # as a read has returned it; only its position and key are used
CONDITIONAL: Final[Fields] = {"records": RECORD, "if_unchanged": Object(READ_RECORD)}
PRODUCE_BODY: Final[Fields] = {
    "records": RECORD,
    "conditional": Object(CONDITIONAL),
    "partition": UINT32,
    "expected_end_offset": UINT64,
    "producer_id": Kind.OPAQUE,
    "sequence": UINT32,
}

PRODUCE_QUERY: Final[Fields] = {"encoding": Kind.ENCODING}
STARTS: Final[Fields] = {
    "offset": UINT64,
    "from_start": Kind.SWITCH,
    "from_end": Kind.SWITCH,
    "from_time_ms": INT64,
}
CONSUME_QUERY: Final[Fields] = {
    "encoding": Kind.ENCODING,
    "partition": UINT32,
    **STARTS,
    "max_records": UINT32,
    "max_wait_ms": UINT32,
    "after": Kind.TOKENS,
    "allow_stale": Kind.SWITCH,
    "topic_id": UINT64,
    "exact": Kind.SWITCH,
    "all_partitions": Kind.SWITCH,
    "cursor": Kind.CURSOR,
    "until_end": Kind.SWITCH,
    "key": Kind.BYTES,
    "reverse": Kind.SWITCH,
    "allow_missed_deletes": Kind.SWITCH,
}


def required_in(table: Fields) -> list[str]:
    """Return the fields that every object of a table has. The others may be absent or null."""
    if table is READ_RECORD:
        return [*POSITION]
    return [] if table is PRODUCE_BODY else [name for name in ("records", "name") if name in table]
