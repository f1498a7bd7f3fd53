"""Takes nested and encoded arrays apart, without the calls that abort the process for some types."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import types

from quorumlog.client.column_types.table import is_encoded, item_type


def decoded(column: pa.Array) -> pa.Array:
    """Return a column's values without dictionary or run-end encoding."""
    if not is_encoded(column.type):
        return column
    if types.is_dictionary(column.type):
        values, indices = decoded(column.dictionary), column.indices
    else:  # run_end_decode() has kernels for fewer types than take()
        values = decoded(column.values)
        runs = pa.RunEndEncodedArray.from_arrays(column.run_ends, pa.arange(0, len(column.run_ends)))
        indices = pc.run_end_decode(runs.slice(column.offset, len(column)))
    if types.is_string_view(values.type):  # take() has no kernel for views
        values = values.cast(pa.large_string())
    elif types.is_binary_view(values.type):
        values = values.cast(pa.large_binary())
    return values.take(indices)


def fields_of(column: pa.Array) -> list[pa.Array]:
    """Return the fields of a struct, which are null where the struct is."""
    fields = [decoded(column.field(at)) for at in range(column.type.num_fields)]
    if not (column.null_count and fields):
        return fields
    return list(pa.StructArray.from_arrays(fields, column.type.names, mask=column.is_null()).flatten())


def items_of(column: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Return the offsets and the items of any kind of list, or of a map. A null has no items."""
    if types.is_map(column.type):  # view() would give a child of the null type a wrong length
        entries = pa.StructArray.from_arrays(
            [column.values.field(0), column.values.field(1)], ["key", "value"]
        )
        column = pa.Array.from_buffers(
            pa.list_(entries.type),
            len(column),
            column.buffers()[:2],
            offset=column.offset,
            children=[entries],
        )
    ends = pc.cumulative_sum(pc.list_value_length(column).cast(pa.int64()).fill_null(0))
    offsets = pa.concat_arrays([pa.array([0], pa.int64()), ends])
    if offsets[-1].as_py() == 0:  # flatten() cannot make an empty array of every type
        return offsets, column.values[:0]
    if _has_float_dictionary(column.type):
        # A dictionary with NaN does not equal itself, so flatten() would merge it with itself. That turns
        # half floats into their bits, and fails on nulls.
        return offsets, pa.concat_arrays([_fully_decoded(row.values) for row in column if row.is_valid])
    return offsets, column.flatten()


def descendants(name: str, column: pa.Array) -> Iterator[tuple[str, pa.Array]]:
    """Yield a column and all arrays inside it. The items of a list have the list's name."""
    yield name, column
    if types.is_struct(column.type):
        for field, values in zip(column.type.names, fields_of(column), strict=True):
            yield from descendants(f"{name}.{field}", values)
    elif item_type(column.type) is not None:
        yield from descendants(name, items_of(column)[1])


def _has_float_dictionary(kind: pa.DataType) -> bool:
    if types.is_dictionary(kind):
        return types.is_floating(kind.value_type) or _has_float_dictionary(kind.value_type)
    return any(_has_float_dictionary(kind.field(at).type) for at in range(kind.num_fields))


def _fully_decoded(column: pa.Array) -> pa.Array:
    """Return a column with the same JSON, and without encodings at any depth."""
    column = decoded(column)
    if types.is_struct(column.type) and column.type.num_fields:
        fields = list(map(_fully_decoded, fields_of(column)))
        return pa.StructArray.from_arrays(fields, column.type.names, mask=column.is_null())
    if item_type(column.type) is not None:
        offsets, items = items_of(column)
        return pa.LargeListArray.from_arrays(offsets, _fully_decoded(items), mask=column.is_null())
    return column
