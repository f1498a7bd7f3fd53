"""Parses JSON values into exactly one row each.

shapes.py defines what a value means. pyarrow's parser is many times faster, but it reads a stream of objects
and knows nothing of the boundaries between values. Its result is used only if every value begins with "{" and
ends with "}", and there are as many rows as values. That is enough: the values are joined by newlines, and
"}", newline, "{" cannot occur inside a JSON object. So each value has at least one whole object, and by the
count only one. Any other run of values is divided, until it is short enough to be parsed in Python.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json

from quorumlog.client.arrow import shapes
from quorumlog.client.base.errors import InvalidRequest

_FIELDS_MAX: Final = 1000  # objects whose keys are data would otherwise get a column for each record
_RUNS: Final = 16  # into which a run is divided
_SHORT_RUN: Final = 128  # Python parses this many values about as fast as pyarrow parses their 16 runs
_EXACT_MAX: Final = 2.0**53  # a float from here on may be a rounded integer
_WHITESPACE: Final = " \t\r\n"


class JsonParser:
    """Parses values of one shape. With `is_selection`, other fields are ignored; else they are errors."""

    def __init__(self, shape: dict[str, shapes.Shape], *, is_selection: bool) -> None:
        self.shape = shape
        self._is_selection = is_selection

    @property
    def schema(self) -> pa.Schema:
        """The fields of the values."""
        return _schema(self.shape)

    def learn(self, values: Sequence[bytes | None]) -> None:
        """Widen the shape for these values. Malformed ones have no effect. Raises InvalidRequest."""
        for _, run, parsed in self._runs(_objects(values)):
            if parsed is None:
                for value in run.to_pylist():
                    self._learn_one(value)

    def _learn_one(self, value: bytes) -> None:
        try:
            loaded = shapes.load(value)
            shape = shapes.widened(self.shape, loaded)
            shapes.fitted(shape, loaded, is_selection=False)
        except ValueError:
            return  # parse() reports it
        if shapes.width(shape) > _FIELDS_MAX:
            raise InvalidRequest(
                f"values: expected at most {_FIELDS_MAX} different JSON fields; "
                "select some with a schema, or read the values as text"
            )
        self.shape = shape

    def parse(self, values: Sequence[bytes | None], failed: Callable[[int, ValueError], None]) -> list[Any]:
        """Return an array for each field. A bad value gets nulls, after a call of `failed` with its index."""
        tables = []
        for first, run, parsed in self._runs(_objects(values)):
            if parsed is None:
                rows = []
                for index, value in enumerate(run.to_pylist(), first):
                    try:
                        rows.append(shapes.fitted(self.shape, shapes.load(value), self._is_selection))
                    except ValueError as error:
                        failed(index, error)
                        rows.append({})
                parsed = pa.Table.from_pylist(rows, self.schema)
            tables.append(parsed)
        return [column.chunk(0) for column in pa.concat_tables(tables).combine_chunks().columns]

    def _runs(self, values: pa.Array, first: int = 0) -> Iterator[tuple[int, pa.Array, Any]]:
        """Yield runs of values: the first index, the values, and their table if pyarrow can parse them."""
        parsed = self._in_bulk(values)
        if parsed is not None or len(values) <= _SHORT_RUN:
            yield first, values, parsed
            return
        step = len(values) // _RUNS + 1
        for at in range(0, len(values), step):
            yield from self._runs(values[at : at + step], first + at)

    def _in_bulk(self, values: pa.Array) -> Any:
        if not (_are_braced(values) or _are_braced(pc.ascii_trim(values.view(pa.string()), _WHITESPACE))):
            return None
        lines = pc.binary_join(pa.ListArray.from_arrays([0, len(values)], values), b"\n")[0].as_py()
        if b"\0" in lines:  # older versions of pyarrow take it for the end
            return None
        reading = pyarrow.json.ReadOptions(use_threads=False, block_size=len(lines) + 1)
        others = "ignore" if self._is_selection else "error"
        as_text = _schema(shapes.with_times_as_text(self.shape))
        parsing = pyarrow.json.ParseOptions(explicit_schema=as_text, unexpected_field_behavior=others)
        try:
            table = pyarrow.json.read_json(pa.BufferReader(lines), reading, parsing)
            table.validate(full=True)  # and they do not check UTF-8
            if as_text != self.schema:
                table = table.cast(self.schema)
        except pa.ArrowInvalid:
            return None
        if table.num_rows != len(values) or any(map(_may_be_rounded, table.columns)):
            return None
        return table


def _schema(shape: dict[str, shapes.Shape]) -> pa.Schema:
    return pa.schema({name: shapes.arrow_type(each) for name, each in shape.items()})


def _objects(values: Sequence[bytes | None]) -> pa.Array:
    """Replace tombstones with objects that have no fields."""
    return pa.array(values, pa.binary()).fill_null(b"{}")


def _are_braced(values: pa.Array) -> bool:
    return bool(pc.all(pc.and_(pc.starts_with(values, "{"), pc.ends_with(values, "}"))).as_py())


def _may_be_rounded(column: pa.ChunkedArray) -> bool:
    if pa.types.is_struct(column.type):
        return any(map(_may_be_rounded, column.flatten()))
    if pa.types.is_list(column.type):
        return _may_be_rounded(pc.list_flatten(column))
    return bool(pa.types.is_floating(column.type) and (pc.max(pc.abs(column)).as_py() or 0) >= _EXACT_MAX)
