"""Chooses types that pyarrow can write to Parquet."""

from __future__ import annotations

from typing import Final

import pyarrow as pa
from pyarrow import types
from pyarrow.parquet import write_table

from quorumlog.client.column_types.nesting import descendants

_PLAIN: Final = {pa.string_view(): pa.string(), pa.binary_view(): pa.binary()}
_LISTS: Final = {
    pa.ListType: pa.list_,
    pa.LargeListType: pa.large_list,
    pa.ListViewType: pa.list_view,
    pa.LargeListViewType: pa.large_list_view,
}


def can_store(kind: pa.DataType) -> bool:
    """Return whether Parquet can store a type. It has no decimals with a negative scale, for example."""
    column = pa.nulls(1, kind)
    for _, each in descendants("", column):
        if types.is_fixed_size_list(each.type) and each.type.list_size == 0:
            return False  # pyarrow reports no error, but writes an item into each list
    try:
        write_table(pa.table({"column": column}), pa.BufferOutputStream())
    except (pa.ArrowException, OSError):
        return False
    return True


def without_nested_views(kind: pa.DataType) -> pa.DataType:
    """Replace the string and binary views inside a type, which pyarrow's Parquet writer cannot slice.

    Parquet stores a view and its plain type alike.
    """
    if types.is_struct(kind):
        return pa.struct([field.with_type(_plain(field.type)) for field in kind])
    if types.is_map(kind):
        return pa.map_(_plain(kind.key_type), _plain(kind.item_type))
    if types.is_dictionary(kind):
        return pa.dictionary(kind.index_type, _plain(kind.value_type))
    if types.is_run_end_encoded(kind):
        return pa.run_end_encoded(kind.run_end_type, _plain(kind.value_type))
    if types.is_fixed_size_list(kind):
        return pa.list_(_plain(kind.value_type), kind.list_size)
    if list_of := _LISTS.get(type(kind)):
        return list_of(_plain(kind.value_type))
    return kind


def _plain(kind: pa.DataType) -> pa.DataType:
    return _PLAIN[kind] if kind in _PLAIN else without_nested_views(kind)
