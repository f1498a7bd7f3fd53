"""Parses the name of a type. Whatever pyarrow prints for a supported type is such a name."""

from __future__ import annotations

import re
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.column_types.table import TEXT

_OWN: Final = {"text": TEXT, "uuid": pa.uuid(), "extension<arrow.uuid>": pa.uuid()}
_LISTS: Final = {
    "list": pa.list_,
    "large_list": pa.large_list,
    "list_view": pa.list_view,
    "large_list_view": pa.large_list_view,
}
_LABEL: Final = re.compile(r"^\w+[:=]")  # as in list<item: int64>


def type_named(name: str) -> pa.DataType:
    """Return the type with this name. Raises ValueError."""
    try:
        return _parsed(name)
    except (ValueError, TypeError, OverflowError, RecursionError) as error:
        raise ValueError(f"{name!r} is not a type ({error})") from None


def _parsed(name: str) -> pa.DataType:
    name = name.strip().removesuffix(" not null")
    if name in _OWN:
        return _OWN[name]
    if match := re.fullmatch(r"(decimal(?:32|64|128|256))\((\d+), *(-?\d+)\)", name):
        return getattr(pa, match[1])(int(match[2]), int(match[3]))
    if match := re.fullmatch(r"timestamp\[(\w+), *(?:tz=)?(.+)]", name):
        kind = pa.timestamp(match[1], match[2])
        pc.hour(pa.scalar(0, kind))  # Arrow looks up a zone only when it is used
        return kind
    if match := re.fullmatch(r"fixed_size_binary\[(\d+)]", name):
        return pa.binary(int(match[1]))
    if match := re.fullmatch(r"fixed_size_list<(.*)>\[(\d+)]", name):
        return pa.list_(_labelled(match[1]), int(match[2]))
    if match := re.fullmatch(r"(\w+)<(.*)>", name):
        return _container(match[1], _arguments(match[2]))
    return pa.type_for_alias(name)


def _container(name: str, arguments: list[str]) -> pa.DataType:
    match name, arguments:
        case "struct", _:
            fields = (each.partition(":") for each in arguments)
            return pa.struct([(field.strip(), _parsed(kind)) for field, _, kind in fields])
        case "map", [key, value] | [key, value, "keys_sorted"]:
            return pa.map_(_parsed(key), _parsed(value))
        case "dictionary", [values, indices] | [values, indices, "ordered=0" | "ordered=1"]:
            return pa.dictionary(_labelled(indices), _labelled(values))
        case "run_end_encoded", [ends, values]:
            return pa.run_end_encoded(_labelled(ends), _labelled(values))
        case _, [item] if name in _LISTS:
            return _LISTS[name](_labelled(item))
    raise ValueError("expected list<TYPE>, struct<NAME: TYPE, ...> or map<TYPE, TYPE>")


def _labelled(argument: str) -> pa.DataType:
    return _parsed(_LABEL.sub("", argument))


def _arguments(text: str) -> list[str]:
    """Split at the commas that are outside all brackets."""
    arguments = []
    depth = start = 0
    for at, character in enumerate(text):
        depth += (character in "<[(") - (character in ">])")
        if character == "," and depth == 0:
            arguments.append(text[start:at].strip())
            start = at + 1
    return [*arguments, text[start:].strip()] if text else []
