"""Takes the rows of a frame as record batches, without the changes that its library's own export makes."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.arguments import INT64_MAX
from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.column_types.nesting import descendants
from quorumlog.client.producer.frame.objects import object_array

_UNNAMED_INDEX: Final = "frame: its index has no name; use rename_axis(NAME) or reset_index(drop=True)"
_CONVERSION_ERRORS: Final = (TypeError, ValueError, ArithmeticError, NotImplementedError)


def record_batches(frame: Any, raw_key: str | None) -> Iterator[pa.RecordBatch]:
    """Yield a frame's rows. A named pandas index is a column, and unnamed row numbers are left out.

    `raw_key` is a column that may mix text and bytes, because it then only becomes the records' keys.
    """
    library = type(frame).__module__.partition(".")[0].lstrip("_")
    if _is_data_frame(frame, "pandas"):
        yield from _from_pandas(frame, raw_key).to_batches()
    elif _is_data_frame(frame, "polars"):
        yield from _from_polars(frame).to_batches()
    else:
        for rows in _from_stream(frame):
            if library == "polars":
                _check_polars_stream(rows)
            elif library == "duckdb":
                _check_duckdb_stream(rows, getattr(frame, "types", ()))
            yield rows


def has_nan_for_null(frame: object) -> bool:
    """Return whether NaN marks a missing value in this frame. In other libraries it differs from null."""
    return _is_data_frame(frame, "pandas")


def _is_data_frame(frame: object, library: str) -> bool:
    return isinstance(frame, getattr(sys.modules.get(library), "DataFrame", ()))


@contextmanager
def _converting(name: str) -> Iterator[None]:
    try:
        yield
    except _CONVERSION_ERRORS as error:
        advice = "convert its values to one supported type, such as text, or drop it"
        raise WrongType(f"frame: column {name!r}: {error}; {advice}") from error


def _from_pandas(frame: Any, raw_key: str | None) -> pa.Table:
    table = pa.table({"": pa.nulls(len(frame))}).select([])  # no columns, but the number of rows
    for label, column in frame.items():
        name = _name_of(label)
        table = table.append_column(name, _pandas_array(name, column, raw_key))
    if frame.columns.has_duplicates:
        name = _name_of(frame.columns[frame.columns.duplicated()][0])
        raise WrongType(f"frame: column {name!r}: the name is not unique; rename one")
    for level, label in enumerate(frame.index.names):
        name = "index" if label is None else _name_of(label)
        index = _pandas_array(name, frame.index.get_level_values(level), raw_key)
        if label is not None:
            table = _with_index(table, name, index)
        elif not pa.types.is_integer(index.type):
            raise InvalidRequest(_UNNAMED_INDEX)
    return table


def _name_of(label: object) -> str:
    """Return the name that pyarrow gives a column with this label."""
    if isinstance(label, tuple):
        return str(tuple(map(_name_of, label)))
    if isinstance(label, bytes):
        return label.decode(errors="backslashreplace")
    return label if isinstance(label, str) else str(label)


def _pandas_array(name: str, column: Any, raw_key: str | None) -> pa.ChunkedArray:
    with _converting(name):
        if getattr(column.dtype, "categories", column).dtype == object:
            values = column.tolist()
            if name == raw_key and bytes in map(type, values):
                values = [each.encode() if isinstance(each, str) else each for each in values]
            array = object_array(values)
        else:
            array = pa.array(column, from_pandas=True)
    return array if isinstance(array, pa.ChunkedArray) else pa.chunked_array([array])


def _from_polars(frame: Any) -> pa.Table:
    columns = {}
    for column in frame.get_columns():
        with _converting(column.name):
            if column.dtype == sys.modules["polars"].Object:  # Polars would export their memory addresses
                columns[column.name] = object_array(column.to_list())
            else:
                columns[column.name] = pa.RecordBatchReader.from_stream(column.to_frame()).read_all()[0]
    return pa.table(columns)


def _check_polars_stream(rows: pa.RecordBatch) -> None:
    for field in rows.schema:
        if pa.types.is_fixed_size_binary(field.type):  # Polars uses this type only for memory addresses
            raise WrongType(f"frame: column {field.name!r} has Python objects; pass a collected DataFrame")


def _check_duckdb_stream(rows: pa.RecordBatch, sql_types: Any) -> None:
    """Refuse the values that DuckDB has changed, because Arrow has no type for them."""
    for name, column, sql_type in zip(rows.schema.names, rows.columns, sql_types, strict=False):
        inside = set(_duckdb_type_ids(sql_type))
        problem = f"frame: column {name!r}: Arrow cannot hold all values of {sql_type}; cast it to VARCHAR"
        if inside & {"time with time zone", "bit", "variant"}:  # without the zone, or as internal bytes
            raise WrongType(problem)
        if "union" in inside or not inside & {"uhugeint", "timestamp_ns"}:  # a union is refused by its type
            continue
        for _, array in descendants(name, column):
            if "uhugeint" in inside and array.type == pa.decimal128(38) and (pc.min(array).as_py() or 0) < 0:
                raise InvalidRequest(problem)
            if (
                array.type == pa.timestamp("ns")
                and pc.max(pc.abs(array.view(pa.int64()))).as_py() == INT64_MAX
            ):
                raise InvalidRequest(problem)  # infinity


def _duckdb_type_ids(sql_type: Any) -> Iterator[str]:
    yield sql_type.id
    if sql_type.id in ("struct", "list", "array", "map"):
        for _, child in sql_type.children:
            if not isinstance(child, int):  # the size of an array
                yield from _duckdb_type_ids(child)


def _from_stream(frame: Any) -> Iterator[pa.RecordBatch]:
    try:
        reader = frame.to_reader() if isinstance(frame, pa.Table) else pa.RecordBatchReader.from_stream(frame)
    except _CONVERSION_ERRORS as error:
        kind = type(frame).__name__
        raise WrongType(f"frame: expected a table that Arrow can read, got {kind}: {error}") from error
    with reader:
        row_numbers = _unnamed_index(reader.schema)
        renamed = _renamed_index(reader.schema)
        ranges = _named_ranges(frame, reader.schema)
        for batch in reader:
            rows = batch.drop_columns([*row_numbers, *renamed])
            for field, name in renamed.items():
                rows = _with_index(rows, name, batch[field])
            for name, values in ranges.items():
                rows = _with_index(rows, name, pa.array(values[: len(batch)], pa.int64()))
                ranges[name] = values[len(batch) :]
            yield rows


def _with_index(rows: Any, name: str, index: Any) -> Any:
    """Add an index as a column, unless it repeats one, as after set_index(drop=False)."""
    if name not in rows.schema.names:
        return rows.append_column(name, index)
    column = rows.column(rows.schema.names.index(name))
    if column.equals(index) or column.to_pylist() == index.to_pylist():  # their types may differ
        return rows
    raise InvalidRequest(f"frame: the index and the column {name!r} differ; rename one")


def _renamed_index(schema: pa.Schema) -> dict[str, str]:
    """Return the index's real names by field, where pyarrow has replaced one that a column has too."""
    metadata = schema.pandas_metadata or {}
    indexes = [field for field in schema.names if field in metadata.get("index_columns", ())]
    return {
        each["field_name"]: str(each["name"])
        for each in metadata.get("columns", ())
        if each.get("field_name") in indexes and each["name"] not in (None, each["field_name"])
    }


def _unnamed_index(schema: pa.Schema) -> list[str]:
    columns = (schema.pandas_metadata or {}).get("columns", ())
    unnamed = [each.get("field_name") for each in columns if each["name"] is None]
    fields = [field for field in schema if field.name in unnamed]
    if not all(pa.types.is_integer(field.type) for field in fields):
        raise InvalidRequest(_UNNAMED_INDEX)
    return [field.name for field in fields]


def _named_ranges(frame: object, schema: pa.Schema) -> dict[str, range]:
    """Return an index of evenly spaced integers, which pandas exports only as metadata."""
    if not hasattr(type(frame), "index"):  # an Arrow table keeps that metadata when its rows change
        return {}
    return {
        str(each["name"]): range(each["start"], each["stop"], each["step"])
        for each in (schema.pandas_metadata or {}).get("index_columns", ())
        if isinstance(each, dict) and each["name"] is not None
    }
