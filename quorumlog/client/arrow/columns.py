"""Columns: turns fetched records into an Arrow record batch. No I/O."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Sequence
from itertools import compress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.arrow import shapes
from quorumlog.client.arrow.json_parser import JsonParser
from quorumlog.client.arrow.options import ScanOptions
from quorumlog.client.arrow.ranges import Chunk
from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import DeserializationFailed, WrongType

_TIME: Final = pa.timestamp("ms", "UTC")
_OF_RECORD: Final = {
    "partition": pa.int32(),
    "offset": pa.int64(),
    "timestamp": _TIME,
    "append_time": _TIME,
    "key": pa.binary(),
}
_ERROR: Final = "parse_error"
_ROWS_MAX: Final = 65_536
_CELLS_MAX: Final = 2**21  # a field takes space in every row, also where it is absent
_FIXES: Final = {
    "text": "pass values='bytes', or on_error='null' to keep the row without its value",
    "json": "pass schema= to choose fields and types, infer_rows=None to infer them from all records, "
    "on_error='null' to keep the row with null fields, or values='bytes'",
}


class Columns:
    """The columns of a scan. After the last call of learn(), it may be pickled and shared by threads."""

    def __init__(self, options: ScanOptions) -> None:
        self._options = options
        shape = {}
        if options.schema is not None:
            try:
                fields = list(pa.schema(options.schema))
            except (TypeError, ValueError) as error:
                expected = "a pyarrow schema, or a mapping such as {'price': 'float64'}"
                raise WrongType(
                    f"schema: expected {expected}, got {shown(options.schema)}: {error}"
                ) from None
            shape = shapes.shape_of(pa.struct(fields))
        self._parser = JsonParser(shape, is_selection=options.schema is not None)

    @property
    def max_rows(self) -> int:
        """The most records that one chunk should have."""
        return min(_ROWS_MAX, _CELLS_MAX // (shapes.width(self._parser.shape) + 1) + 1)

    @property
    def schema(self) -> pa.Schema:
        """The schema of every record batch."""
        columns = dict(_OF_RECORD)
        if self._options.values != "json":
            columns["value"] = pa.string() if self._options.values == "text" else pa.binary()
        taken = {name.lower() for name in self._parser.shape}  # SQL ignores case
        for field in self._parser.schema:
            name = field.name
            if name.lower() in (*_OF_RECORD, _ERROR):
                while name.lower() in taken:
                    name = f"value_{name}"
            columns[name] = field.type
        if self._options.on_error == "null":
            columns[_ERROR] = pa.string()
        return pa.schema(columns)

    def learn(self, chunk: Chunk, max_rows: int) -> int:
        """Infer JSON fields from up to `max_rows` values of a chunk. Return how many it had."""
        _, values = self._selected(chunk)
        sample = list(filter(None, values))[:max_rows]
        if sample:
            self._parser.learn(sample)
        return len(sample)

    def batch(self, chunk: Chunk) -> Any:
        """Return a chunk's rows, or None if the event times select none. Raises DeserializationFailed."""
        records, values = self._selected(chunk)
        if not values:
            return None
        problems: list[str | None] = [None] * len(values)

        def failed(index: int, cause: ValueError) -> None:
            if self._options.on_error == "raise":
                raise self._failure(chunk, records["offset"][index].as_py(), cause)
            problems[index] = str(cause)

        arrays = records.columns
        if self._options.values == "json":
            arrays += self._parser.parse(values, failed)
        elif self._options.values == "text":
            arrays.append(_texts(values, failed))
        else:
            arrays.append(pa.array(values, pa.binary()))
        if self._options.on_error == "null":
            arrays.append(pa.array(problems, pa.string()))
        return pa.record_batch(arrays, schema=self.schema)

    def reader(self, batches: Iterable[Any]) -> pa.RecordBatchReader:
        """Return a lazy Arrow stream of these record batches."""
        return pa.RecordBatchReader.from_batches(self.schema, batches)

    def _selected(self, chunk: Chunk) -> tuple[pa.RecordBatch, list[bytes | None]]:
        """Return the records between `since` and `until`: their own columns, and their values."""
        records = _record_columns(chunk)
        values: list[bytes | None] = []
        for batch in chunk:
            values += batch.values
        for compare, time_ms in (
            (pc.greater_equal, self._options.since_ms),
            (pc.less, self._options.until_ms),
        ):
            if time_ms is not None:
                mask = compare(records["timestamp"], pa.scalar(time_ms, _TIME))
                records = records.filter(mask)
                values = list(compress(values, mask.to_pylist()))
        return records, values

    def _failure(self, chunk: Chunk, offset: int, cause: ValueError) -> DeserializationFailed:
        record = next(each for batch in chunk for each in batch.records() if each.offset == offset)
        error = DeserializationFailed(record, "value", ValueError(str(cause)))  # a UnicodeError shows it all
        error.message += f"; {_FIXES[self._options.values]}"  # only the message crosses Arrow's C interface
        error.hint = ""
        return error


def _record_columns(chunk: Chunk) -> pa.RecordBatch:
    count = sum(map(len, chunk))
    columns = [
        pa.repeat(pa.scalar(chunk[0].partition, pa.int32()), count),
        _offsets(chunk, count),
        _numbers((batch.timestamps_ms for batch in chunk), _TIME),
        _numbers((batch.append_times_ms for batch in chunk), _TIME),
        _keys(chunk, count),
    ]
    return pa.record_batch(columns, names=list(_OF_RECORD))


def _offsets(chunk: Chunk, count: int) -> pa.Array:
    before = chunk[0].offsets[0] - 1
    if chunk[-1].offsets[-1] == before + count:  # without gaps, no Python integer is needed for each
        return pc.cumulative_sum(pa.repeat(1, count), start=before)
    return _numbers((batch.offsets for batch in chunk), pa.int64())


def _numbers(runs: Iterable[Sequence[int]], kind: pa.DataType) -> pa.Array:
    numbers = array("q")
    for run in runs:
        if run[0] == run[-1] and run.count(run[0]) == len(run):  # as a batch's times often are
            numbers += array("q", run[:1]) * len(run)
        else:
            numbers += array("q", run)
    return pa.Array.from_buffers(kind, len(numbers), [None, pa.py_buffer(numbers)])


def _keys(chunk: Chunk, count: int) -> pa.Array:
    if all(batch.columns.keys is None for batch in chunk):
        return pa.nulls(count, pa.binary())
    keys: list[bytes | None] = []
    for batch in chunk:
        keys += batch.keys or [None] * len(batch)
    return pa.array(keys, pa.binary())


def _texts(values: list[bytes | None], failed: Callable[[int, ValueError], None]) -> pa.Array:
    try:
        return pa.array(values, pa.binary()).cast(pa.string())
    except pa.ArrowInvalid:
        texts: list[str | None] = []
    for index, value in enumerate(values):
        try:
            texts.append(None if value is None else value.decode())
        except ValueError as error:
            failed(index, error)
            texts.append(None)
    return pa.array(texts, pa.string())
