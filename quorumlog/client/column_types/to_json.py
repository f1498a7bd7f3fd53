"""Writes columns of scalars as strict JSON, with Arrow's kernels: Python would take ten times as long.

Each function raises ValueError for a value that JSON cannot hold. Its result for a null is ignored.
"""

from __future__ import annotations

import json
from base64 import b64encode
from decimal import Decimal
from functools import partial
from typing import Final, TypeAlias

import pyarrow as pa
import pyarrow.compute as pc

# Constants and columns of text, which give each row's JSON when joined. Joining once saves copies.
Pieces: TypeAlias = "list[str | pa.Array]"

FRACTION_DIGITS: Final = {"s": 0, "ms": 3, "us": 6, "ns": 9}
_TEXT: Final = pa.large_string()
_UNESCAPED: Final = bytes(each for each in range(32, 256) if each not in b'"\\')
_FIRST_S: Final = -62_135_596_800  # the start of the year 1
_END_S: Final = 253_402_300_800  # the end of the year 9999
DAY_S: Final = 86_400
constant: Final = partial(pa.scalar, type=_TEXT)


def literal(column: pa.Array) -> Pieces:
    return [column.cast(_TEXT)]


def floating(column: pa.Array) -> Pieces:
    check_finite(column)
    column = column.cast(pa.float64())
    digits = column.cast(_TEXT)
    if pc.any(is_nan := pc.is_nan(column)).as_py():
        digits = pc.if_else(is_nan, constant("null"), digits)
    looks_whole = pc.ascii_is_decimal(pc.ascii_ltrim(digits, "-"))  # Arrow writes 2.0 as 2
    return [digits, pc.if_else(looks_whole, constant(".0"), constant(""))]


def check_finite(column: pa.Array) -> None:
    """Raise ValueError if a column of floats has an infinity."""
    if pa.types.is_floating(column.type) and pc.any(pc.is_inf(column.cast(pa.float64()))).as_py():
        raise ValueError("JSON has no infinity; replace it with null or a number")


def string(column: pa.Array) -> Pieces:
    text = column.cast(_TEXT)
    content = pa.concat_arrays([text]).buffers()[2].to_pybytes()  # a slice alone has its parent's buffer
    if not content.isascii():  # readers of Parquet and of Arrow's streams do not check the encoding
        _check_valid(text, "a string is not UTF-8; cast the column to binary, and pass binary='base64'")
    for code in sorted(set(content.translate(None, _UNESCAPED)), reverse=True):  # the backslash first
        text = pc.replace_substring(text, chr(code), json.dumps(chr(code))[1:-1])
    return ['"', text, '"']


def binary(column: pa.Array) -> Pieces:
    return ['"', pa.array([b64encode(each or b"") for each in column.to_pylist()], _TEXT), '"']


def uuid(column: pa.Array) -> Pieces:
    return ['"', uuid_texts(column), '"']


def uuid_texts(column: pa.Array) -> pa.Array:
    """Return UUIDs in their usual form, with hyphens."""
    return pa.array([None if each is None else str(each) for each in column.to_pylist()], _TEXT)


def timestamp(column: pa.Array) -> Pieces:
    check_years(column.view(pa.int64()), 10 ** FRACTION_DIGITS[column.type.unit] * DAY_S)
    text = column.view(pa.timestamp(column.type.unit)).cast(_TEXT)
    text = pc.binary_replace_slice(text, len("2000-01-01"), len("2000-01-01 "), "T")
    return ['"', text, 'Z"' if column.type.tz else '"']


def date(column: pa.Array) -> Pieces:
    if column.type == pa.date32():
        check_years(column.view(pa.int32()), 1)
    else:
        check_years(column.view(pa.int64()), 1000 * DAY_S)
        _check_valid(column, "a date has a time of day; convert the column to timestamps")
    return ['"', column.cast(_TEXT), '"']


def time(column: pa.Array) -> Pieces:
    _check_valid(column, "expected times from 00:00 to before 24:00; convert the column to text")
    return ['"', column.cast(_TEXT), '"']


def duration(column: pa.Array) -> Pieces:
    digits = FRACTION_DIGITS[column.type.unit]
    texts = []
    for count in column.cast(pa.int64()).fill_null(0).to_pylist():
        sign = "-" if count < 0 else ""
        seconds = Decimal(f"{abs(count)}e-{digits}")
        texts.append(f"{sign}PT{seconds:f}S")
    return ['"', pa.array(texts, _TEXT), '"']


def check_years(ticks: pa.Array, ticks_per_day: int) -> None:
    """Raise ValueError if integers that count from 1970 exceed the range of ISO 8601 and datetime."""
    for extreme in pc.min_max(ticks).as_py().values():
        if not _FIRST_S <= (extreme or 0) // ticks_per_day * DAY_S < _END_S:
            raise ValueError(
                "expected the years 1 to 9999; check its unit, or replace the values outside them"
            )


def _check_valid(column: pa.Array, problem: str) -> None:
    try:
        column.validate(full=True)
    except pa.ArrowInvalid:
        raise ValueError(problem) from None
