"""Result: the figures of a case, beside those of peers and the limit; ResultFile: saves them."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, TypeAlias

from bench.measure import Series

Better: TypeAlias = Literal["higher", "lower"]
FROM_MEMORY: Final = "-memory"  # ends the names of peers that acknowledge before they sync


@dataclass(frozen=True, slots=True)
class Limit:
    """The best possible value on this machine, in the unit of the case, and its meaning."""

    value: float
    what: str


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one case.

    In the file, `ratio` and `limit_ratio` are above 1 if our value is better than the best peer or the
    limit, no matter if higher or lower is better. `value` is the median of the repeats in `values`, and
    the percentiles are those of single operations. `figures` has other observations, such as CPU time.
    """

    case: str
    unit: str
    better: Better
    ours: Series
    conditions: str
    peers: dict[str, Series] = field(default_factory=dict)
    limit: Limit | None = None
    figures: dict[str, Any] = field(default_factory=dict)

    def best_peer(self, *, from_memory: bool = False) -> str | None:
        """Return the name of the best peer that promises the same as we do, or of those that promise less."""
        names = [name for name in self.peers if name.endswith(FROM_MEMORY) == from_memory]
        best = max if self.better == "higher" else min
        return best(names, key=lambda name: self.peers[name].value, default=None)

    def ratio_to(self, other: float) -> float:
        """Compare our value with another; above 1: ours is better."""
        return self.ours.value / other if self.better == "higher" else other / self.ours.value

    def as_json(self) -> dict[str, Any]:
        """Return the object for the file."""
        return {
            "case": self.case,
            **_side(self.ours),
            "unit": self.unit,
            "better": self.better,
            **self._beside(self.best_peer(), ""),
            **self._beside(self.best_peer(from_memory=True), "memory_"),
            "limit": None if self.limit is None else _short(self.limit.value),
            "limit_ratio": None if self.limit is None else _short(self.ratio_to(self.limit.value)),
            "limit_is": None if self.limit is None else self.limit.what,
            "values": [_short(value) for value in self.ours.values],
            "peers": {
                name: {**_side(series), "figures": _medians(series)} for name, series in self.peers.items()
            },
            "figures": {**_medians(self.ours), **_shortened(self.figures)},
            "conditions": self.conditions,
        }

    def _beside(self, peer: str | None, prefix: str) -> dict[str, Any]:
        value = None if peer is None else self.peers[peer].value
        ratio = None if value is None else _short(self.ratio_to(value))
        return {f"{prefix}peer": peer, f"{prefix}peer_value": value, f"{prefix}ratio": ratio}


class ResultFile:
    """A JSON file with the results of one run, and that run's commit, machine and limits."""

    def __init__(self, path: Path, about: dict[str, Any]) -> None:
        self._path = path
        self._about = {**about, "measured": dt.datetime.now(dt.UTC).isoformat(timespec="seconds")}
        self.cases: list[dict[str, Any]] = []

    def add(self, results: Iterable[Result]) -> None:
        """Add results, and write the file. It replaces that of an earlier run."""
        self.cases += [result.as_json() for result in results]
        self._path.parent.mkdir(exist_ok=True)
        self._path.write_text(json.dumps({**self._about, "cases": self.cases}, indent=2) + "\n")


def _side(series: Series) -> dict[str, Any]:
    percentiles = {"p50_ms": 50.0, "p99_ms": 99.0, "p999_ms": 99.9}
    return {
        "value": _short(series.value),
        "min": _short(min(series.values)),
        "max": _short(max(series.values)),
        **{name: series.latencies.percentile_ms(percent) for name, percent in percentiles.items()},
    }


def _medians(series: Series) -> dict[str, float]:
    return {name: _short(series.figure(name)) for name in series.figures}


def _shortened(figures: dict[str, Any]) -> dict[str, Any]:
    return {name: _short(each) if isinstance(each, float) else each for name, each in figures.items()}


def _short(value: float) -> float:
    """Round to four digits, the precision of these figures."""
    return float(f"{value:.4g}")
