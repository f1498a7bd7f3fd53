"""Gauges of producers and consumers. They are read on collection, and cost nothing in between."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol, TypeAlias
from weakref import WeakValueDictionary

from quorumlog.client.metrics.catalogue import LAG, Metric

Sample: TypeAlias = tuple[Metric, tuple[str, ...], int]


class GaugeSource(Protocol):
    """An object inside a producer or consumer that supplies the current values of gauge metrics."""

    def samples(self) -> Iterator[Sample]:
        """Yield (metric, labels, current value) for each gauge. May be called from any thread."""


# Not a WeakSet: another thread cannot copy that while it grows.
_watched: WeakValueDictionary[int, GaugeSource] = WeakValueDictionary()


def watch(part: GaugeSource) -> None:
    """Report a source's gauges until forget() is called or it is garbage-collected."""
    _watched[id(part)] = part


def forget(part: GaugeSource) -> None:
    """Stop reporting the gauges of a producer or consumer."""
    _watched.pop(id(part), None)


def read(metric: Metric) -> dict[tuple[str, ...], int]:
    """Return a gauge's current value for each set of labels, across all producers and consumers.

    If several report the same labels, their buffer sizes are summed, and the largest lag is used.
    """
    values: dict[tuple[str, ...], int] = {}
    for reference in _watched.valuerefs():
        part = reference()
        for sampled, labels, value in () if part is None else part.samples():
            if sampled is metric:
                before = values.get(labels, 0)
                values[labels] = max(before, value) if metric is LAG else before + value
    return values
