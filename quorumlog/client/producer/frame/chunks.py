"""Reads a frame as chunks of encoded rows, of a bounded size."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.column_types.nesting import decoded, descendants
from quorumlog.client.column_types.table import is_binary, is_string
from quorumlog.client.column_types.to_json import check_finite, uuid_texts
from quorumlog.client.producer.batch import RECORD_OVERHEAD_BYTES
from quorumlog.client.producer.frame.json_rows import check_type, json_rows, naming
from quorumlog.client.producer.frame.sources import has_nan_for_null, record_batches
from quorumlog.client.producer.frame.times import check_present, timestamps_ms


class Chunk(NamedTuple):
    """Consecutive rows of a frame, as the columns of their records."""

    values: pa.Array
    keys: pa.Array  # as bytes
    given_keys: pa.Array  # for a key serializer
    timestamps_ms: pa.Array | None


def chunks(
    frame: object, key: str | None, timestamp: str | None, size: int, *, is_base64: bool, nan_as_null: bool
) -> Iterator[Chunk]:
    """Yield chunks of about `size` bytes of buffer space, and at most twice that unless they have one row."""
    for rows in record_batches(frame, None if is_base64 else key):
        for argument, name in ("key", key), ("timestamp", timestamp):
            if name is not None and rows.schema.names.count(name) != 1:
                raise InvalidRequest(f"{argument}: expected one column of {rows.schema.names}, got {name!r}")
        if not len(rows):
            continue
        # A frame in memory is usually one record batch, so these refuse it before anything is sent.
        for at, field in enumerate(rows.schema):
            check_type(field, allows_binary=is_base64 or field.name == key)
            with naming(field.name):
                check_finite(rows.column(at))
                if not (nan_as_null or has_nan_for_null(frame)):
                    _refuse_nan(field.name, rows.column(at))
        if timestamp is not None:
            check_present(timestamp, rows[timestamp])
        start = 0
        row_size = rows.get_total_buffer_size() // max(1, len(rows)) + RECORD_OVERHEAD_BYTES
        while start < len(rows):
            chunk = _encoded(rows.slice(start, max(1, size // row_size)), key, timestamp, is_base64)
            count = len(chunk.values)
            key_bytes = pc.sum(pc.binary_length(chunk.keys), min_count=0).as_py()
            row_size = (chunk.values.nbytes + key_bytes) // count + RECORD_OVERHEAD_BYTES
            if count == 1 or count * row_size <= 2 * size:
                yield chunk
                start += count


def _refuse_nan(name: str, column: pa.Array) -> None:
    for _, array in descendants(name, column):
        if (plain := decoded(array)).type != array.type:
            _refuse_nan(name, plain)
        elif pa.types.is_floating(array.type) and pc.any(pc.is_nan(array.cast(pa.float64()))).as_py():
            raise ValueError(
                "JSON has no NaN; replace it with null, or create the producer with "
                "value_serializer=JsonSerializer(nan_as_null=True)"
            )


def _encoded(rows: pa.RecordBatch, key: str | None, timestamp: str | None, is_base64: bool) -> Chunk:
    keys = given = pa.nulls(len(rows)) if key is None else decoded(rows[key])
    fields = rows
    if keys.type == pa.uuid():
        keys = given = uuid_texts(keys)
    elif is_binary(keys.type):
        if not is_base64:
            fields = rows.drop_columns([key])  # JSON cannot hold it, and the record's key does
    elif is_string(keys.type) or pa.types.is_integer(keys.type) or pa.types.is_null(keys.type):
        keys = keys.cast(pa.large_string())
    else:
        raise WrongType(
            f"key: expected text, bytes, UUIDs or integers in {key!r}, got {keys.type}; convert it"
        )
    values = json_rows(fields)
    stamps = None
    if timestamp is not None:
        with naming(timestamp):
            stamps = timestamps_ms(timestamp, decoded(rows[timestamp]))
    return Chunk(values, keys.cast(pa.large_binary()), given, stamps)
