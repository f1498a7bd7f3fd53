"""Writes plain values as readable YAML.

PyYAML is installed only with the extra `cli`, and it wraps long expressions. This module writes the subset
that rule files need: mappings, lists, strings, numbers and booleans.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TypeAlias

Value: TypeAlias = "str | int | float | bool | Sequence[Value] | Mapping[str, Value]"

# Strings that every YAML parser reads as strings without quotes: words, paths and durations.
_PLAIN = re.compile(r"[A-Za-z_][\w./-]*( [A-Za-z_(][\w./()-]*)*|\d+(ms|[smhd])")
_WORDS = {"true", "false", "yes", "no", "on", "off", "null", "y", "n"}


def to_yaml(value: Mapping[str, Value]) -> str:
    """Format a mapping as a YAML document."""
    return "".join(f"{line}\n" for line in _mapping(value)) or "{}\n"


def _lines(key: str, value: Value) -> Iterator[str]:
    """Yield the lines of a value under its key, or after the dash of a list."""
    if isinstance(value, Mapping) and value:
        yield key
        yield from (f"  {line}" for line in _mapping(value))
    elif isinstance(value, str) and _is_block(value):
        yield f"{key} |-"
        yield from (f"  {line}" if line else "" for line in value.split("\n"))
    elif isinstance(value, Sequence) and not isinstance(value, str) and value:
        yield key
        yield from (f"  {line}" for each in value for line in _item(each))
    else:
        yield f"{key} {_scalar(value)}"


def _mapping(value: Mapping[str, Value]) -> Iterator[str]:
    for key, each in value.items():
        yield from _lines(f"{_scalar(key)}:", each)


def _item(value: Value) -> Iterator[str]:
    if isinstance(value, Mapping) and value:
        first, *rest = _mapping(value)
        yield f"- {first}"
        yield from (f"  {line}" if line else "" for line in rest)
    else:
        yield from _lines("-", value)


def _is_block(text: str) -> bool:
    """Return whether a string can be written as a literal block scalar."""
    lines = text.split("\n")
    return len(lines) > 1 and all(line.isprintable() and line.strip() for line in lines) and text[0] != " "


def _scalar(value: Value) -> str:
    if not isinstance(value, str):  # empty lists and mappings, too
        return json.dumps(value)
    if _PLAIN.fullmatch(value) and value.lower() not in _WORDS:
        return value
    if value.isprintable():
        quoted = value.replace("'", "''")
        return f"'{quoted}'"
    return f'"{"".join(map(_escaped, value))}"'


def _escaped(character: str) -> str:
    plain = character.isprintable() and character not in '"\\'
    return character if plain else f"\\U{ord(character):08x}"
