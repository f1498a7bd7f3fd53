"""The table of supported types. Each row can be written and read, so no type works in only one direction."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import pyarrow as pa
from pyarrow import types

from quorumlog.client.column_types import from_json, to_json

# Stands for "text" in a schema: a string column that takes any JSON value.
TEXT: Final = pa.opaque(pa.string(), "text", "quorumlog")
_LISTS: Final = (pa.ListType, pa.LargeListType, pa.FixedSizeListType, pa.ListViewType, pa.LargeListViewType)


@dataclass(frozen=True, slots=True)
class Family:
    """Scalar types that have the same form in JSON."""

    name: str  # as errors show it
    includes: Callable[[pa.DataType], bool]
    write: Callable[[pa.Array], to_json.Pieces]
    read: Callable[[pa.DataType, Any], object]


def is_string(kind: pa.DataType) -> bool:
    return kind in (pa.string(), pa.large_string(), pa.string_view())


def is_binary(kind: pa.DataType) -> bool:
    return kind in (pa.binary(), pa.large_binary(), pa.binary_view()) or types.is_fixed_size_binary(kind)


FAMILIES: Final = (
    Family("string", is_string, to_json.string, from_json.string),
    Family("int64", types.is_integer, to_json.literal, from_json.integer),
    Family("float64", types.is_floating, to_json.floating, from_json.floating),
    Family("bool", types.is_boolean, to_json.literal, from_json.boolean),
    Family("decimal128(9,2)", types.is_decimal, to_json.literal, from_json.decimal),
    Family("timestamp[ms,UTC]", types.is_timestamp, to_json.timestamp, from_json.timestamp),
    Family("date32", types.is_date, to_json.date, from_json.date),
    Family("time64[us]", types.is_time, to_json.time, from_json.time),
    Family("duration[ms]", types.is_duration, to_json.duration, from_json.duration),
    Family("uuid", pa.uuid().equals, to_json.uuid, from_json.uuid),
    Family("binary", is_binary, to_json.binary, from_json.binary),
    Family("null", types.is_null, to_json.literal, from_json.null),
    Family("text", TEXT.equals, to_json.string, from_json.text),
)
SUPPORTED: Final = f"a type such as {', '.join(each.name for each in FAMILIES)}, or a list, struct or map"


def family_of(kind: pa.DataType) -> Family | None:
    """Return the row of a scalar type, or None if it has none."""
    return next((family for family in FAMILIES if family.includes(kind)), None)


def is_encoded(kind: pa.DataType) -> bool:
    """Return whether a type only stores its `value_type` more compactly."""
    return bool(types.is_dictionary(kind) or types.is_run_end_encoded(kind))


def item_type(kind: pa.DataType) -> pa.DataType | None:
    """Return the type of the items if a type is a JSON array. A map is one, since its keys may repeat."""
    if types.is_map(kind):
        return pa.struct({"key": kind.key_type, "value": kind.item_type})
    return kind.value_type if isinstance(kind, _LISTS) else None


def scalar_types(name: str, kind: pa.DataType) -> Iterator[tuple[str, pa.DataType]]:
    """Yield the types inside all supported containers, with names such as "order.price"."""
    if types.is_struct(kind):
        for field in kind:
            yield from scalar_types(f"{name}.{field.name}", field.type)
    elif (inner := kind.value_type if is_encoded(kind) else item_type(kind)) is not None:
        yield from scalar_types(name, inner)
    else:
        yield name, kind
