"""Builds the Arrow array of a shape, from Python values or from what pyarrow's JSON parser has read.

Both sources give plain arrays: structs, ordinary lists, and scalars that all of Arrow's kernels take.
finished() then gives a column the maps, views and dictionaries that its schema asks for.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from quorumlog.client.arrow.shapes import NULL, TEXT, Fields, Items, Scalar, Shape
from quorumlog.client.base.errors import InvalidRequest

_EMPTY: Final[Fields] = {"_empty": NULL}  # Parquet and DuckDB have no struct without fields


def built(shape: Shape, values: list[Any]) -> pa.Array:
    """Return the plain array of values that a Fitter has converted."""
    return converted(shape, pa.array(values, plain_type(shape, _stored_type)), _from_stored)


def final_type(shape: Shape) -> pa.DataType:
    return finished("", shape, built(shape, [])).type


def plain_type(shape: Shape, scalar_type: Callable[[Scalar], pa.DataType]) -> pa.DataType:
    """Return a type of only structs and ordinary lists."""
    if isinstance(shape, dict):
        return pa.struct({name: plain_type(each, scalar_type) for name, each in (shape or _EMPTY).items()})
    if isinstance(shape, Items):
        return pa.list_(plain_type(shape.item, scalar_type))
    return scalar_type(shape)


def converted(shape: Shape, source: pa.Array, convert: Callable[[pa.Array, Any], Any]) -> pa.Array:
    """Return a plain array, by converting a source's scalars. Raises ArrowInvalid if a value does not fit."""
    if isinstance(shape, Scalar):
        return convert(source, _plain_scalar_type(shape))
    if isinstance(shape, dict):
        return _with_fields(shape, source, partial(converted, convert=convert))
    items = converted(shape.item, source.values, convert)
    if isinstance(shape.kind, pa.MapType) and items.field("key").null_count:
        raise pa.ArrowInvalid("a map has a null key")
    size = getattr(shape.kind, "list_size", None)
    if size is not None and pc.any(pc.not_equal(pc.list_value_length(source), size)).as_py():
        raise pa.ArrowInvalid("a list has another size")
    return _lists(None, source, items)


def finished(name: str, shape: Shape, plain: pa.Array) -> pa.Array:
    """Return a plain array with its final type. Raises InvalidRequest."""
    if isinstance(shape, Scalar):
        if shape.indices is not None:
            return _categories(name, shape, plain)
        return plain if shape == TEXT or plain.type == shape.kind else plain.cast(shape.kind)
    if isinstance(shape, dict):
        return _with_fields(shape, plain, partial(finished, name))
    items = plain.values
    if isinstance(shape.kind, pa.FixedSizeListType) and plain.null_count:  # there, a null has items too
        positions = _lists(None, plain, pa.arange(0, len(items)))
        items = items.take(positions.fill_null([None] * shape.kind.list_size).values)
    return _lists(shape.kind, plain, finished(name, shape.item, items))


def _with_fields(shape: Fields, structs: pa.Array, change: Callable[[Shape, pa.Array], Any]) -> pa.Array:
    fields = shape or _EMPTY
    arrays = list(map(change, fields.values(), structs.flatten()))
    return pa.StructArray.from_arrays(arrays, list(fields), mask=_nulls(structs))


def _nulls(array: pa.Array) -> pa.Array | None:
    return array.is_null() if array.null_count else None


def _fixed_size(size: int, lists: pa.Array, items: pa.Array) -> pa.Array:
    """FixedSizeListArray.from_arrays() divides by the size, which may be 0."""
    validity = lists.is_valid().buffers()[1]
    return pa.Array.from_buffers(pa.list_(items.type, size), len(lists), [validity], children=[items])


def _lists(kind: pa.DataType | None, plain: pa.Array, items: pa.Array) -> pa.Array:
    if isinstance(kind, pa.FixedSizeListType):
        return _fixed_size(kind.list_size, plain, items)
    offsets, nulls = plain.offsets, _nulls(plain)
    if isinstance(kind, pa.MapType):
        return pa.MapArray.from_arrays(offsets, *items.flatten(), mask=nulls)
    if isinstance(kind, pa.ListViewType | pa.LargeListViewType):
        views = pa.ListViewArray if types.is_list_view(kind) else pa.LargeListViewArray
        return views.from_arrays(offsets[:-1], pc.subtract(offsets[1:], offsets[:-1]), items, mask=nulls)
    lists = pa.LargeListArray if isinstance(kind, pa.LargeListType) else pa.ListArray
    return lists.from_arrays(offsets, items, mask=nulls)


def _categories(name: str, shape: Scalar, values: pa.Array) -> pa.Array:
    """The result is never ordered, because JSON does not keep the order of the categories."""
    encoded = values.dictionary_encode()
    try:
        indices = encoded.indices.cast(shape.indices)
    except pa.ArrowInvalid:
        raise InvalidRequest(
            f"schema.{name}: it has too many different values for {shape.indices} indices; read it as string"
        ) from None
    return pa.DictionaryArray.from_arrays(indices, encoded.dictionary.cast(shape.kind))


def _plain_scalar_type(scalar: Scalar) -> pa.DataType:
    if isinstance(scalar.kind, pa.BaseExtensionType):
        return scalar.kind.storage_type
    if types.is_string_view(scalar.kind):
        return pa.string()
    return pa.binary() if types.is_binary_view(scalar.kind) else scalar.kind


def _stored_type(scalar: Scalar) -> pa.DataType:
    return pa.binary(scalar.kind.byte_width) if types.is_decimal(scalar.kind) else _plain_scalar_type(scalar)


def _from_stored(array: pa.Array, kind: pa.DataType) -> pa.Array:
    return array.view(kind) if types.is_decimal(kind) else array
