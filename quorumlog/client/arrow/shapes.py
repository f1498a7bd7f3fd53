"""The types of JSON values. A shape is an Arrow type, a list of one shape, or a dict of shapes by field name.

pyarrow's own inference is not used: it turns large integers into floats, and some strings into timestamps.
"""

from __future__ import annotations

import json
import math
from decimal import Decimal
from typing import Any, Final, TypeAlias

import pyarrow as pa

from quorumlog.client.base.arguments import INT64_MAX, shown
from quorumlog.client.base.errors import UnknownOption

Shape: TypeAlias = Any

_DEPTH_MAX: Final = 30  # Arrow's C interface and Parquet's readers refuse much deeper types
_NULL: Final = pa.null()
_INT: Final = pa.int64()
_UINT: Final = pa.uint64()
_FLOAT: Final = pa.float64()
_BOOL: Final = pa.bool_()
_STRINGS: Final = (pa.string(), pa.large_string())
_INFERRED: Final = {bool: _BOOL, int: _INT, float: _FLOAT, Decimal: _FLOAT, str: pa.string()}
_DECODER: Final = json.JSONDecoder(parse_float=Decimal)  # a decimal column needs every digit


def load(value: bytes) -> dict[str, Any]:
    """Parse one JSON object. Raises ValueError."""
    try:
        loaded = _DECODER.decode(value.decode().removeprefix("\ufeff"))
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    except ArithmeticError:
        raise ValueError("a number's exponent is too large") from None
    if not isinstance(loaded, dict):
        raise ValueError(f"expected a JSON object, got {shown(value)}")
    return loaded


def widened(shape: Shape, value: Any, depth: int = 0) -> Shape:
    """Return a shape with the value's new fields and wider numbers. In a conflict, the old type stays."""
    if depth > _DEPTH_MAX or value is None:
        return shape
    if isinstance(value, dict) and (shape is _NULL or isinstance(shape, dict)):
        fields = {} if shape is _NULL else dict(shape)
        for name, item in value.items():
            if b"\0" not in name.encode():  # Arrow's C interface would cut the name there
                fields[name] = widened(fields.get(name, _NULL), item, depth + 1)
        return fields
    if isinstance(value, list) and (shape is _NULL or isinstance(shape, list)):
        items = _NULL if shape is _NULL else shape[0]
        for item in value:
            items = widened(items, item, depth + 1)
        return [items]
    own = _INFERRED.get(type(value))
    if own is _INT and value > INT64_MAX:
        own = _UINT
    if shape is _NULL or (shape is _INT and own is _UINT) or (own is _FLOAT and shape in (_INT, _UINT)):
        return own
    return shape


def fitted(shape: Shape, value: Any, is_selection: bool, path: str = "value") -> Any:
    """Return the value as pyarrow takes it for this shape. Raises ValueError if it would lose anything.

    With `is_selection`, fields that the shape lacks are left out.
    """
    if value is None:
        return None
    if isinstance(shape, dict):
        if isinstance(value, dict):
            fields = {}
            for name, item in value.items():
                if name in shape:
                    fields[name] = fitted(shape[name], item, is_selection, f"{path}.{name}")
                elif not is_selection:
                    raise ValueError(f"{path} has the field {shown(name)}, which the inferred schema lacks")
            return fields
    elif isinstance(shape, list):
        if isinstance(value, list):
            return [fitted(shape[0], item, is_selection, f"{path}[]") for item in value]
    elif (scalar := _scalar(shape, value)) is not None:
        return scalar
    got = float(value) if isinstance(value, Decimal) else value
    raise ValueError(f"{path}: expected {arrow_type(shape)}, got {shown(got)}")


def _scalar(kind: pa.DataType, value: Any) -> Any:
    """Convert a value to a type, or return None."""
    own = type(value)
    try:
        if own is str and kind in _STRINGS:
            return value.encode()  # fails for half a surrogate pair
        if own is int and pa.types.is_integer(kind):
            least = -(1 << kind.bit_width - 1) if pa.types.is_signed_integer(kind) else 0
            return value if least <= value < least + (1 << kind.bit_width) else None
        if (own is bool and kind == _BOOL) or (own is float and kind == _FLOAT):  # NaN and the infinities
            return value
        if kind == _FLOAT and (
            (own is int and float(value) == value) or (own is Decimal and math.isfinite(value))
        ):
            return float(value)
        if own is str and pa.types.is_timestamp(kind):
            return pa.scalar(value).cast(kind).value
        if own in (str, int, Decimal) and pa.types.is_decimal(kind):
            return pa.scalar(Decimal(value), kind).as_py()
    except (ValueError, TypeError, ArithmeticError):
        return None
    return None


def arrow_type(shape: Shape) -> pa.DataType:
    """Return a shape's Arrow type. Parquet and DuckDB have no struct without fields, so that gets one."""
    if isinstance(shape, dict):
        return pa.struct({name: arrow_type(each) for name, each in shape.items()} or {"_empty": _NULL})
    if isinstance(shape, list):
        return pa.list_(arrow_type(shape[0]))
    return shape


def with_times_as_text(shape: Shape) -> Shape:
    """Replace timestamps with strings. pyarrow's parser takes a time without a zone as UTC; a cast fails."""
    if isinstance(shape, dict):
        return {name: with_times_as_text(each) for name, each in shape.items()}
    if isinstance(shape, list):
        return [with_times_as_text(shape[0])]
    return pa.string() if pa.types.is_timestamp(shape) else shape


def shape_of(kind: pa.DataType, path: str = "schema") -> Shape:
    """Return the shape of a type that the user gave. Raises UnknownOption."""
    if pa.types.is_struct(kind):
        fields = {field.name: shape_of(field.type, f"{path}.{field.name}") for field in kind}
        if len(fields) < kind.num_fields:
            raise UnknownOption(f"{path}: expected each field name once")
        return fields
    if pa.types.is_list(kind):
        return [shape_of(kind.value_type, f"{path}[]")]
    families = (pa.types.is_integer, pa.types.is_timestamp, pa.types.is_decimal128)
    if kind in (_NULL, _BOOL, _FLOAT, *_STRINGS) or any(is_member(kind) for is_member in families):
        return kind
    expected = "bool, an integer type, float64, decimal128, string, timestamp, list or struct"
    raise UnknownOption(f"{path}: expected {expected}, got {kind}; read one of those, and cast the column")


def width(shape: Shape) -> int:
    """Return the number of fields in a shape, at all levels."""
    if isinstance(shape, dict):
        return len(shape) + sum(map(width, shape.values()))
    return width(shape[0]) if isinstance(shape, list) else 0
