"""The filter of a record search. A record must meet all given conditions.

    key=order-7          the key, or a prefix of it: order-*
    value=timeout        the value contains this text, also with JSON's escapes: K\u00f6ln
    header=source        the record has this header; header=source=web: with this value
    json=total > 100     the value is JSON, and the comparison holds; join conditions with `and`

Regular expressions are not supported, because a single match could block the node for minutes.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from quorumlog.node.base.refusal import Refusal
from quorumlog.proto.batch import BatchColumns, Record
from quorumlog.proto.reason import Reason

JSON_BYTES_MAX: Final = 256 * 1024  # the parser cannot be interrupted, not even in a thread
_LENGTH_MAX: Final = 500  # per parameter

_CONDITION: Final = re.compile(
    r'([^\s=!<>~"]+)(?:\s*(==|!=|<=|>=|[=<>~])\s*("(?:[^"\\]|\\.)*"|[^\s"=<>]+))?(?:\s+and\s+|\Z)'
)
_ORDERS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


class _Condition(NamedTuple):
    path: list[str]
    sign: str | None  # None: the field exists
    wanted: Any

    def holds(self, found: Any) -> bool:
        for step in self.path:
            if isinstance(found, dict) and step in found:
                found = found[step]
            elif isinstance(found, list) and step.isdecimal() and int(step) < len(found):
                found = found[int(step)]
            else:
                return False
        return self.sign is None or self._compares(self.sign, found)

    def _compares(self, sign: str, found: Any) -> bool:
        if sign == "~":
            return isinstance(found, str) and self.wanted in found
        types = {type(found), type(self.wanted)}  # not isinstance: true is not 1
        are_ordered = types <= {int, float} or types == {str}
        if sign in _ORDERS:
            return are_ordered and _ORDERS[sign](found, self.wanted)
        is_equal = (are_ordered or len(types) == 1) and bool(found == self.wanted)
        return is_equal != (sign == "!=")


class RecordFilter:
    """Matches records against query parameters. `too_large` counts values too large to parse as JSON."""

    def __init__(self, parameters: Mapping[str, str]) -> None:
        """Parse the conditions. Raises Refusal (BAD_REQUEST)."""
        given = {name: parameters.get(name, "") for name in ("key", "value", "header", "json")}
        for name, text in given.items():
            if len(text) > _LENGTH_MAX:
                raise Refusal(Reason.BAD_REQUEST, f"{name}: expected at most {_LENGTH_MAX} characters")
        self.too_large = 0
        self._key = given["key"].encode()
        self._values = _spellings(given["value"]) if given["value"] else ()
        self._header, equals, value = given["header"].partition("=")
        self._header_value = value.encode() if equals else None
        self._conditions = _parse(given["json"].strip())

    @property
    def exact_key(self) -> bytes | None:
        """The key of all matching records, if the filter has one that is no prefix."""
        return self._key if self._key and not self._key.endswith(b"*") else None

    def with_exact_key(self, columns: BatchColumns, indexes: Iterable[int]) -> Iterable[int]:
        """Return those of a batch's records that have `exact_key`, or all if there is none."""
        if (key := self.exact_key) is None:
            return indexes
        return () if (keys := columns.keys) is None else [each for each in indexes if keys[each] == key]

    def matches(self, record: Record) -> bool:
        """Return True if the record meets all conditions."""
        return (
            (not self._key or self._matches_key(record.key))
            and (not self._values or self._contains(record.value or b""))
            and (not self._header or self._has_header(record))
            and (not self._conditions or self._matches_json(record.value or b""))
        )

    def _contains(self, value: bytes) -> bool:
        return any(each in value for each in self._values)

    def _matches_key(self, key: bytes | None) -> bool:
        if key is not None and self._key.endswith(b"*"):
            return key.startswith(self._key[:-1])
        return key == self._key

    def _has_header(self, record: Record) -> bool:
        return any(
            name == self._header and self._header_value in (None, value) for name, value in record.headers
        )

    def _matches_json(self, value: bytes) -> bool:
        if len(value) > JSON_BYTES_MAX:
            self.too_large += 1
            return False
        try:
            document = json.loads(value.decode())
        except (ValueError, RecursionError):
            return False
        return all(condition.holds(document) for condition in self._conditions)


def _spellings(text: str) -> tuple[bytes, ...]:
    """Return a search text together with its escaped forms, as common JSON encoders would write it."""
    ascii_only = json.dumps(text)[1:-1]
    upper_case = re.sub(r"\\\\|\\u(\w{4})", lambda m: f"\\u{m[1].upper()}" if m[1] else m[0], ascii_only)
    escaped = [json.dumps(text, ensure_ascii=False)[1:-1], ascii_only, upper_case]
    escaped += [each.replace("/", r"\/") for each in escaped]
    return tuple(each.encode() for each in dict.fromkeys([text, *escaped]))


def _parse(text: str) -> list[_Condition]:
    conditions = []
    while text:
        match = _CONDITION.match(text)
        if match is None:
            example = 'total > 100 and customer.city = "New York"'
            raise Refusal(Reason.BAD_REQUEST, f"json: expected conditions like {example}, got {text[:64]!r}")
        path, sign, word = match.groups()
        try:
            wanted = json.loads(word or "null")
        except (ValueError, RecursionError):
            wanted = word  # a string needs no quotes
        if sign == "~" and not isinstance(wanted, str):
            wanted = word
        conditions.append(_Condition(re.findall(r"[^.\[\]]+", path.removeprefix("$.")), sign, wanted))
        text = text[match.end() :]
    return conditions
