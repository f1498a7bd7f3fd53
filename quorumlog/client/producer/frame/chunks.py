"""Reads a frame as chunks of encoded rows, of a bounded size."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.producer.batch import RECORD_OVERHEAD_BYTES
from quorumlog.client.producer.frame.json_rows import TEXTS, check_finite, decoded, json_rows
from quorumlog.client.producer.frame.times import check_present, timestamps_ms

_BINARIES: Final = (pa.binary(), pa.large_binary(), pa.binary_view())


class Chunk(NamedTuple):
    """Consecutive rows of a frame, as the columns of their records."""

    values: pa.Array
    keys: pa.Array  # as bytes
    given_keys: pa.Array  # for a key serializer
    timestamps_ms: pa.Array | None


def chunks(frame: object, key: str | None, timestamp: str | None, size: int) -> Iterator[Chunk]:
    """Yield chunks of about `size` bytes of buffer space, and at most twice that unless they have one row."""
    for rows in _record_batches(frame):
        for argument, name in ("key", key), ("timestamp", timestamp):
            if name is not None and rows.schema.names.count(name) != 1:
                raise InvalidRequest(f"{argument}: expected one column of {rows.schema.names}, got {name!r}")
        # A frame in memory is usually one record batch, so these refuse it before anything is sent.
        for name, column in zip(rows.schema.names, rows.columns, strict=True):
            check_finite(name, column)
        if timestamp is not None:
            check_present(timestamp, rows[timestamp])
        start = 0
        row_size = rows.get_total_buffer_size() // max(1, len(rows)) + RECORD_OVERHEAD_BYTES
        while start < len(rows):
            chunk = _encoded(rows.slice(start, max(1, size // row_size)), key, timestamp)
            count = len(chunk.values)
            key_bytes = pc.sum(pc.binary_length(chunk.keys), min_count=0).as_py()
            row_size = (chunk.values.nbytes + key_bytes) // count + RECORD_OVERHEAD_BYTES
            if count == 1 or count * row_size <= 2 * size:
                yield chunk
                start += count


def _encoded(rows: pa.RecordBatch, key: str | None, timestamp: str | None) -> Chunk:
    keys = given = pa.nulls(len(rows)) if key is None else decoded(rows[key])
    fields = rows
    if keys.type in _BINARIES or pa.types.is_fixed_size_binary(keys.type):
        fields = rows.drop_columns([key])  # JSON cannot hold it, and the record's key does
    elif keys.type in TEXTS or pa.types.is_integer(keys.type) or pa.types.is_null(keys.type):
        keys = keys.cast(pa.large_string())
    else:
        raise WrongType(f"key: expected text, bytes or integers in {key!r}, got {keys.type}; convert it")
    values = json_rows(fields)
    stamps = None if timestamp is None else timestamps_ms(timestamp, decoded(rows[timestamp]))
    return Chunk(values, keys.cast(pa.large_binary()), given, stamps)


def _record_batches(frame: object) -> Iterator[pa.RecordBatch]:
    """Yield a frame's rows. A named pandas index is a column, and unnamed row numbers are left out."""
    try:
        reader = pa.RecordBatchReader.from_stream(frame)
    except (TypeError, ValueError, OverflowError, NotImplementedError) as error:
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


def _with_index(rows: pa.RecordBatch, name: str, index: pa.Array) -> pa.RecordBatch:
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
        raise InvalidRequest("frame: its index has no name; use rename_axis(NAME) or reset_index(drop=True)")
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
