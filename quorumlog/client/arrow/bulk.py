"""Parses many JSON values with pyarrow, wherever that provably equals parsing each by itself.

pyarrow's parser is many times faster than Python's, but it reads a stream of objects and knows nothing of the
boundaries between values. Its result is used only if every value begins with "{" and ends with "}", and there
are as many rows as values. That is enough: the values are joined by newlines, and "}", newline, "{" cannot
occur inside a JSON object. So each value has at least one whole object, and by the count only one.
"""

from __future__ import annotations

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json
from pyarrow import types

from quorumlog.client.arrow import arrays, shapes
from quorumlog.client.column_types.table import is_string

_EXACT_MAX: Final = 2.0**53  # a float from here on may be a rounded integer
_WHITESPACE: Final = " \t\r\n"
_DECIMAL_DIGITS: Final = 38


class BulkParser:
    """Parses values of one shape. With `is_selection`, other fields are ignored."""

    def __init__(self, shape: shapes.Fields, *, is_selection: bool) -> None:
        self._shape = shape
        self._options = pyarrow.json.ParseOptions(
            explicit_schema=pa.schema({name: arrays.plain_type(shape[name], _parsed_type) for name in shape}),
            unexpected_field_behavior="ignore" if is_selection else "error",
        )
        kinds = (_parsed_type(scalar) for _, scalar in shapes.scalars(shape))
        self._scale_max = max((kind.scale for kind in kinds if types.is_decimal(kind)), default=None)

    def parse(self, values: pa.Array) -> list[pa.Array] | None:
        """Return a plain array for each field, or None if any value needs a closer look."""
        if not (_are_braced(values) or _are_braced(pc.ascii_trim(values.view(pa.string()), _WHITESPACE))):
            return None
        if self._scale_max is not None and _may_overflow(values, self._scale_max):
            return None
        lines = pc.binary_join(pa.ListArray.from_arrays([0, len(values)], values), b"\n")[0].as_py()
        if b"\0" in lines:  # older versions of pyarrow take it for the end
            return None
        reading = pyarrow.json.ReadOptions(use_threads=False, block_size=len(lines) + 1)
        try:
            table = pyarrow.json.read_json(pa.BufferReader(lines), reading, self._options)
            table.validate(full=True)  # the parser checks neither UTF-8 nor a decimal's precision
            if table.num_rows != len(values):
                return None
            columns = zip(self._shape.values(), table.combine_chunks().columns, strict=True)
            return [arrays.converted(shape, each.chunk(0), _converted) for shape, each in columns]
        except pa.ArrowInvalid:
            return None


def _parsed_type(scalar: shapes.Scalar) -> pa.DataType:
    """Return the type for pyarrow's parser. It is null for the types that only Python converts reliably."""
    kind = scalar.kind
    if types.is_integer(kind) or types.is_boolean(kind):
        return kind
    if types.is_decimal128(kind) and 0 <= kind.scale <= kind.precision:
        return kind
    if types.is_floating(kind):
        return pa.float64()
    # The parser would take a time without a zone as UTC, whereas a cast fails.
    if is_string(kind) or types.is_timestamp(kind) or types.is_date(kind) or scalar == shapes.TEXT:
        return pa.string()
    return pa.null()


def _converted(parsed: pa.Array, kind: pa.DataType) -> pa.Array:
    if types.is_null(parsed.type):
        return pa.nulls(len(parsed), kind)
    if types.is_floating(kind) and (pc.max(pc.abs(parsed)).as_py() or 0) >= _EXACT_MAX:
        raise pa.ArrowInvalid("an integer may have been rounded")
    if parsed.type == kind:
        return parsed
    converted = parsed.cast(kind)
    if types.is_floating(kind) and not converted.cast(parsed.type).equals(parsed):
        raise pa.ArrowInvalid("a float has been rounded")
    return converted


def _are_braced(values: pa.Array) -> bool:
    return bool(pc.all(pc.and_(pc.starts_with(values, "{"), pc.ends_with(values, "}"))).as_py())


def _may_overflow(values: pa.Array, scale: int) -> bool:
    """Return whether anything in the values could make pyarrow's decimals wrap around, or crash it.

    Its arithmetic has 38 digits, and is unchecked. A number needs more only if it is long or has an exponent.
    """
    start = r'[:,\[\s"][-+]?'
    patterns = (
        rf"{start}\d{{{_DECIMAL_DIGITS - scale + 1}}}",
        rf"{start}[\d.]{{{_DECIMAL_DIGITS + 1}}}",
        rf'{start}[\d.]+[eE][-+]*(0[xX]\w*|\d*)["\s,\]}}]',
        r"\\u00(2[bBdDeE]|3\d|[4-7])",  # an escape could hide either in a string
    )
    return bool(pc.any(pc.match_substring_regex(values, "|".join(patterns))).as_py())
