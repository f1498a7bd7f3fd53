"""Columns: turns fetched records into an Arrow record batch. No I/O."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import compress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.arrow import advice, arrays, shapes
from quorumlog.client.arrow.json_parser import JsonParser
from quorumlog.client.arrow.omissions import Omissions
from quorumlog.client.arrow.options import ScanOptions
from quorumlog.client.arrow.ranges import Chunk
from quorumlog.client.base.errors import DeserializationFailed
from quorumlog.client.column_types.nesting import descendants

_TIME: Final = pa.timestamp("ms", "UTC")
_OF_RECORD: Final = {
    "partition": pa.int32(),
    "offset": pa.int64(),
    "timestamp": _TIME,
    "append_time": _TIME,
    "key": pa.binary(),
}
_HEADERS: Final = pa.list_(pa.struct({"key": pa.string(), "value": pa.binary()}))  # no map: keys may repeat
_PREFIX: Final = "value_"
_ERROR: Final = "parse_error"
_ROWS_MAX: Final = 65_536
_CELLS_MAX: Final = 2**21  # a field takes space in every row, also where it is absent


class Columns:
    """The columns of a scan. After the last call of learn(), it may be pickled and shared by threads."""

    def __init__(self, options: ScanOptions) -> None:
        self._options = options
        self._own = dict(_OF_RECORD)
        if options.headers:
            self._own["headers"] = _HEADERS
        if options.tombstones:
            self._own["tombstone"] = pa.bool_()
        self._parser = JsonParser(
            {} if options.schema is None else shapes.given_fields(options.schema),
            is_selection=options.schema is not None,
            keeps_good_fields=options.on_error == "null_field",
        )

    @property
    def must_relearn(self) -> bool:
        """Whether the values that learn() has seen may not fit the types that it chose later."""
        return self._parser.must_relearn

    @property
    def max_rows(self) -> int:
        """The most records that one chunk should have."""
        return min(_ROWS_MAX, _CELLS_MAX // (shapes.width(self._parser.shape) + 1) + 1)

    @cached_property
    def schema(self) -> pa.Schema:
        """The schema of every record batch."""
        columns = dict(self._own)
        if self._options.values != "json":
            columns["value"] = pa.string() if self._options.values == "text" else pa.binary()
        taken = {name.lower() for name in self._parser.shape}  # SQL ignores case
        for name, shape in self._parser.shape.items():
            if name.lower() in (*self._own, _ERROR):
                while name.lower() in taken:
                    name = _PREFIX + name
            columns[name] = arrays.final_type(shape)
        if self._options.on_error != "raise":
            columns[_ERROR] = pa.string()
        return pa.schema(columns)

    def prefixed_names(self) -> dict[str, str]:
        """Return the schema's names that look like the column of a field which it lacks, with that field."""
        shape = self._parser.shape
        fields = {name: name.removeprefix(_PREFIX) for name in shape}
        reserved = (*self._own, _ERROR)
        return {
            name: field for name, field in fields.items() if field.lower() in reserved and field not in shape
        }

    def occurring(self, chunk: Chunk, fields: set[str]) -> set[str]:
        """Return those of the fields that a value in the chunk has."""
        found: set[str] = set()
        for value in filter(None, self._selected(chunk)[1]):
            if b"\\u" in value or any(name.encode() in value for name in fields - found):
                with suppress(ValueError):
                    found |= fields.intersection(shapes.load(value))
        return found

    def learn(self, chunk: Chunk, max_rows: int) -> int:
        """Infer JSON fields from up to `max_rows` values of a chunk. Return how many it had."""
        _, values = self._selected(chunk)
        sample = list(filter(None, values))[:max_rows]
        if sample:
            self._parser.learn(sample)
        return len(sample)

    def batch(self, chunk: Chunk, omissions: Omissions) -> Any:
        """Return a chunk's rows, or None if the event times select none. Raises DeserializationFailed."""
        records, values = self._selected(chunk)
        if not values:
            return None
        problems: list[str | None] = [None] * len(values)

        def failed(index: int, cause: ValueError) -> None:
            if self._options.on_error == "raise":
                raise self._failure(chunk, records["offset"][index].as_py(), cause)
            problems[index] = str(cause)
            omissions.bad_rows += 1

        columns = records.columns
        if self._options.values == "json":
            fields = self._parser.parse(values, failed)
            self._note_empty_fields(fields, omissions)
            columns += fields
        elif self._options.values == "text":
            columns.append(_texts(values, failed))
        else:
            columns.append(pa.array(values, pa.binary()))
        if self._options.on_error != "raise":
            columns.append(pa.array(problems, pa.string()))
        return pa.record_batch(columns, schema=self.schema)

    def _note_empty_fields(self, fields: list[pa.Array], omissions: Omissions) -> None:
        if self._options.schema is None or omissions.empty_fields == []:
            return
        inside = [
            each for pair in zip(self._parser.shape, fields, strict=True) for each in descendants(*pair)
        ]
        names = omissions.empty_fields or dict.fromkeys(
            name for name, each in inside if each.type != pa.null()
        )
        filled = {name for name, each in inside if each.null_count < len(each)}
        omissions.empty_fields = [name for name in names if name not in filled]

    def reader(self, batches: Iterable[Any]) -> pa.RecordBatchReader:
        """Return a lazy Arrow stream of these record batches."""
        return pa.RecordBatchReader.from_batches(self.schema, batches)

    def _selected(self, chunk: Chunk) -> tuple[pa.RecordBatch, list[bytes | None]]:
        """Return the records between `since` and `until`: their own columns, and their values."""
        records = _record_columns(chunk)
        values: list[bytes | None] = []
        for batch in chunk:
            values += batch.values
        if self._options.headers:
            records = records.append_column("headers", _headers(chunk))
        if self._options.tombstones:
            records = records.append_column("tombstone", pa.array([value is None for value in values]))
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
        error.metadata = fixes = advice.fixes_for(
            self._options, self._parser.shape, record.value or b"", cause
        )
        error.message += f"; {advice.in_words(fixes)}"  # only the message crosses Arrow's C interface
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


def _headers(chunk: Chunk) -> pa.Array:
    rows = [
        (batch.columns.headers or {}).get(at, ()) for batch in chunk for at in range(batch.first, batch.last)
    ]
    return pa.array(rows, _HEADERS)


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
