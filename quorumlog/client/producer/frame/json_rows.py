"""Encodes Arrow columns as strict JSON, with Arrow's kernels: Python would take ten times as long."""

from __future__ import annotations

import json
from collections import Counter
from decimal import Decimal
from functools import partial
from itertools import groupby
from typing import Final, TypeAlias

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from quorumlog.client.base.errors import InvalidRequest, WrongType

# Constants and columns of text, which give each row's JSON when joined. Joining once saves copies.
_Pieces: TypeAlias = "list[str | pa.Array]"

TEXTS: Final = (pa.string(), pa.large_string(), pa.string_view())
_TEXT: Final = pa.large_string()
_LISTS: Final = (pa.ListType, pa.LargeListType, pa.FixedSizeListType, pa.ListViewType, pa.LargeListViewType)
_UNESCAPED: Final = bytes(each for each in range(32, 256) if each not in b'"\\')
_DIGITS: Final = {"s": 0, "ms": 3, "us": 6, "ns": 9}
_constant: Final = partial(pa.scalar, type=_TEXT)


def json_rows(rows: pa.RecordBatch) -> pa.Array:
    """Return a JSON object for each row, as bytes. Raises WrongType, InvalidRequest."""
    return _joined(_object("", rows.schema.names, rows.columns), len(rows)).cast(pa.large_binary())


def decoded(column: pa.Array) -> pa.Array:
    """Return a column's values without dictionary or run-end encoding."""
    if types.is_run_end_encoded(column.type):
        return pc.run_end_decode(column)
    if not types.is_dictionary(column.type):
        return column
    values = column.dictionary
    if types.is_string_view(values.type):  # take() has no kernel for views
        values = values.cast(_TEXT)
    elif types.is_binary_view(values.type):
        values = values.cast(pa.large_binary())
    return values.take(column.indices)


def check_finite(name: str, column: pa.Array) -> None:
    """Raise InvalidRequest if a column of floats has an infinity."""
    if types.is_floating(column.type) and pc.any(pc.is_inf(column.cast(pa.float64()))).as_py():
        raise InvalidRequest(f"column {name!r}: JSON has no infinity; replace it with null or a number")


def _value(name: str, column: pa.Array) -> _Pieces:
    column = decoded(column)
    if types.is_floating(column.type):
        column = column.cast(pa.float64())
        column = pc.if_else(pc.is_nan(column), None, column)
    pieces = _present_value(name, column)
    if column.null_count:
        return [pc.if_else(column.is_valid(), _joined(pieces, len(column)), _constant("null"))]
    return pieces


def _present_value(name: str, column: pa.Array) -> _Pieces:
    kind = column.type
    if types.is_integer(kind) or types.is_boolean(kind) or types.is_decimal(kind) or types.is_null(kind):
        return [column.cast(_TEXT)]
    if types.is_floating(kind):
        return _float(name, column)
    if types.is_struct(kind):
        return _object(f"{name}.", [field.name for field in kind], column.flatten())
    if isinstance(kind, _LISTS) or types.is_map(kind):
        return _list(name, column)
    return ['"', _string(name, column), '"']


def _float(name: str, column: pa.Array) -> _Pieces:
    check_finite(name, column)
    text = column.cast(_TEXT)
    looks_whole = pc.ascii_is_decimal(pc.ascii_ltrim(text, "-"))  # Arrow writes 2.0 as 2
    return [text, pc.if_else(looks_whole, _constant(".0"), _constant(""))]


def _object(prefix: str, names: list[str], columns: list[pa.Array]) -> _Pieces:
    if repeated := [name for name, count in Counter(names).items() if count > 1]:
        raise InvalidRequest(f"column {prefix + repeated[0]!r}: the name is not unique; rename one")
    pieces: _Pieces = []
    for name, column in zip(names, columns, strict=True):
        pieces += [",", json.dumps(name, ensure_ascii=False), ":", *_value(prefix + name, column)]
    return ["{", *pieces[1:], "}"]


def _list(name: str, column: pa.Array) -> _Pieces:
    if types.is_map(column.type):  # as a list of entries, since its keys may repeat and have any type
        column = column.view(pa.list_(column.type.field(0)))
    items = column.flatten()
    ends = pc.cumulative_sum(pc.list_value_length(column).cast(pa.int64()).fill_null(0))
    offsets = pa.concat_arrays([pa.array([0], pa.int64()), ends])
    lists = pa.LargeListArray.from_arrays(offsets, _joined(_value(name, items), len(items)))
    return ["[", pc.binary_join(lists, _constant(",")), "]"]


def _string(name: str, column: pa.Array) -> pa.Array:
    kind = column.type
    if kind in TEXTS:
        return _escaped(column.cast(_TEXT))
    if types.is_timestamp(kind) or types.is_date(kind):
        return _iso_time(name, column)
    if types.is_time(kind):
        return column.cast(_TEXT)
    if types.is_duration(kind):
        counts = column.cast(pa.int64()).fill_null(0).to_pylist()
        return pa.array([_iso_duration(count, kind.unit) for count in counts], _TEXT)
    raise WrongType(f"column {name!r}: JSON has no type for {kind}; convert it to text or drop it")


def _escaped(text: pa.Array) -> pa.Array:
    content = pa.concat_arrays([text]).buffers()[2].to_pybytes()  # a slice alone has its parent's buffer
    for code in sorted(set(content.translate(None, _UNESCAPED)), reverse=True):  # the backslash first
        text = pc.replace_substring(text, chr(code), json.dumps(chr(code))[1:-1])
    return text


def _iso_time(name: str, column: pa.Array) -> pa.Array:
    if types.is_timestamp(column.type) and column.type.tz:
        return _joined([_iso_time(name, column.view(pa.timestamp(column.type.unit))), "Z"], len(column))
    _check_years(name, column)
    text = column.cast(_TEXT)
    if types.is_date(column.type):
        return text
    return pc.binary_replace_slice(text, len("2000-01-01"), len("2000-01-01 "), "T")


def _check_years(name: str, column: pa.Array) -> None:
    """Raise InvalidRequest if a column of dates or naive times exceeds the range of ISO 8601 and datetime."""
    if column.type == pa.timestamp("ns"):  # it ends in 2262
        return
    try:
        pc.min_max(column).as_py()
    except (OverflowError, ValueError):
        raise InvalidRequest(f"column {name!r}: expected the years 1 to 9999; check its unit") from None


def _iso_duration(count: int, unit: str) -> str:
    sign = "-" if count < 0 else ""
    seconds = Decimal(f"{abs(count)}e-{_DIGITS[unit]}")
    return f"{sign}PT{seconds:f}S"


def _joined(pieces: _Pieces, count: int) -> pa.Array:
    merged = []
    for kind, run in groupby(pieces, type):
        if kind is str:
            merged.append(_constant("".join(run)))
        else:
            merged.extend(run)
    text = pc.binary_join_element_wise(*merged, _constant(""))
    return pa.repeat(text, count) if isinstance(text, pa.Scalar) else text
