"""Time series that cover the last hour."""

from __future__ import annotations

import math
from array import array
from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

STEP_S: Final = 5
POINTS: Final = 3600 // STEP_S
SERIES_MAX: Final = 128  # per SeriesSet

Columns: TypeAlias = dict[str, list[float | None]]


class Series:
    """The data of a status page chart: up to POINTS samples per metric, oldest first; NaN if missing."""

    def __init__(self, names: Sequence[str]) -> None:
        self._columns = {name: array("f") for name in names}
        self.quiet = 0  # how many of the newest points are all zero

    def add(self, values: Sequence[float]) -> None:
        self.quiet = 0 if any(values) else self.quiet + 1
        for column, value in zip(self._columns.values(), values, strict=True):
            column.append(value)
            del column[:-POINTS]

    def columns(self) -> Columns:
        """Return each metric's samples by name, in a form that can be encoded as JSON."""
        return {
            name: [None if math.isnan(value) else round(value, 2) for value in column]
            for name, column in self._columns.items()
        }


class SeriesSet:
    """The time series of at most SERIES_MAX topics or consumer groups, by id.

    An active topic or group gets a series if there is space, and loses it after an hour of zeros. One that a
    user opens on the status page always gets a series, if necessary by evicting the least recently viewed.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self._series: dict[int, Series] = {}

    @property
    def ids(self) -> list[int]:
        return list(self._series)

    def add(self, values: Mapping[int, Sequence[float]]) -> None:
        """Append a sample to each topic's or group's time series; zeros if its id is not in `values`."""
        for key in values:
            if len(self._series) >= SERIES_MAX:
                break
            if key not in self._series:
                self._series = {key: Series(self._names), **self._series}  # evicted first
        zeros = [0.0] * len(self._names)
        for key, series in list(self._series.items()):
            series.add(values.get(key, zeros))
            if series.quiet >= POINTS:
                del self._series[key]

    def watch(self, key: int) -> Columns:
        """Return the time series with this id, creating it if needed, and mark it as recently viewed."""
        series = self._series[key] = self._series.pop(key, Series(self._names))
        series.quiet = 0
        if len(self._series) > SERIES_MAX:
            del self._series[next(iter(self._series))]
        return series.columns()
