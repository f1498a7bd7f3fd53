"""Parses JSON values into exactly one row each, and infers their fields.

shapes.py defines what a value means, and bulk.py is a faster way to the same result. A run of values that it
declines is divided, until it is short enough to be parsed in Python.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

import pyarrow as pa

from quorumlog.client.arrow import arrays, shapes
from quorumlog.client.arrow.bulk import BulkParser
from quorumlog.client.base.errors import InvalidRequest

_FIELDS_MAX: Final = 1000  # objects whose keys are data would otherwise get a column for each record
_RUNS: Final = 16  # into which a run is divided
_SHORT_RUN: Final = 128  # Python parses this many values about as fast as pyarrow parses their 16 runs
_MISFITS_SHOWN: Final = 10  # of one value; a long list may have one for each item


class JsonParser:
    """Parses values of one shape.

    With `is_selection`, other fields are ignored; else they are errors. With `keeps_good_fields`, a field
    that does not fit becomes null alone, and inference picks text for a field of mixed types.
    """

    def __init__(self, shape: shapes.Fields, *, is_selection: bool, keeps_good_fields: bool) -> None:
        self.shape = shape
        # An integer field has got another numeric type, which the values seen before may not fit.
        self.must_relearn = False
        self._is_selection = is_selection
        self._keeps_good_fields = keeps_good_fields
        self._bulk = BulkParser(shape, is_selection=is_selection)

    def learn(self, values: Sequence[bytes | None]) -> None:
        """Widen the shape for these values. Malformed ones have no effect. Raises InvalidRequest."""
        for _, run, parsed in self._runs(_objects(values)):
            if parsed is None:
                for value in run.to_pylist():
                    self._learn_one(value)
                self._bulk = BulkParser(self.shape, is_selection=False)

    def _learn_one(self, value: bytes) -> None:
        try:
            loaded = shapes.load(value)
        except ValueError:
            return  # parse() reports it
        shape = shapes.widened(self.shape, loaded, self._keeps_good_fields)
        if shape == self.shape or not (
            self._keeps_good_fields or shapes.fits(shape, loaded, is_selection=False)
        ):
            return
        if shapes.width(shape) > _FIELDS_MAX:
            raise InvalidRequest(
                f"values: expected at most {_FIELDS_MAX} different JSON fields; "
                "select some with a schema, or read the values as text"
            )
        if self._keeps_good_fields:
            self.must_relearn |= _changes_an_integer(self.shape, shape)
            shape = shapes.widened(shape, loaded, True)  # the same can happen within one list
        self.shape = shape

    def parse(self, values: Sequence[bytes | None], failed: Callable[[int, ValueError], None]) -> list[Any]:
        """Return an array for each field. `failed` is called with the index of each bad value."""
        runs = []
        for first, run, parsed in self._runs(_objects(values)):
            if parsed is None:
                rows = [
                    self._row(each, partial(failed, at)) for at, each in enumerate(run.to_pylist(), first)
                ]
                parsed = [
                    arrays.built(self.shape[name], [row.get(name) for row in rows]) for name in self.shape
                ]
            runs.append(parsed)
        columns = runs[0] if len(runs) == 1 else map(pa.concat_arrays, zip(*runs, strict=True))
        return [
            arrays.finished(name, self.shape[name], each)
            for name, each in zip(self.shape, columns, strict=True)
        ]

    def _row(self, value: bytes, failed: Callable[[ValueError], None]) -> Any:
        fitter = shapes.Fitter(self._is_selection, [] if self._keeps_good_fields else None)
        try:
            loaded = shapes.load(value)
            row = fitter.fitted(self.shape, loaded)
        except shapes.Misfit:
            failed(shapes.blamed(self.shape, loaded, is_selection=self._is_selection)[1])
            return {}
        except ValueError as error:
            failed(error)
            return {}
        if misfits := fitter.misfits:
            rest = f"; and {len(misfits) - _MISFITS_SHOWN} more" if len(misfits) > _MISFITS_SHOWN else ""
            failed(shapes.Misfit("; ".join(map(str, misfits[:_MISFITS_SHOWN])) + rest))
        return row

    def _runs(self, values: pa.Array, first: int = 0) -> Iterator[tuple[int, pa.Array, Any]]:
        """Yield runs of values: the first index, the values, and their fields if pyarrow can parse them."""
        parsed = self._bulk.parse(values)
        if parsed is not None or len(values) <= _SHORT_RUN:
            yield first, values, parsed
            return
        step = max(len(values) // _RUNS + 1, _SHORT_RUN)
        for at in range(0, len(values), step):
            yield from self._runs(values[at : at + step], first + at)


def _changes_an_integer(old: shapes.Shape, new: shapes.Shape) -> bool:
    integers = {path: each for path, each in shapes.scalars(old) if pa.types.is_integer(each.kind)}
    return any(each not in (integers.get(path, each), shapes.TEXT) for path, each in shapes.scalars(new))


def _objects(values: Sequence[bytes | None]) -> pa.Array:
    """Replace tombstones with objects that have no fields."""
    return pa.array(values, pa.binary()).fill_null(b"{}")
