"""Measuring: samples, their median, and latencies in a histogram.

A *closed loop* starts the next operation when one ends, and measures throughput. An *open loop* starts
operations at planned times and measures latency from then, so operations that a stall delays count as late.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from hdrh.histogram import HdrHistogram

_LOWEST_US = 1
_HIGHEST_US = 120_000_000  # two minutes, longer than any case waits
_DIGITS = 3
CLIENT_CORES = "client_cores"  # CPU seconds per second of the busiest client process; near 1, it is the limit


class Latencies:
    """A histogram of latencies, exact to three digits."""

    def __init__(self) -> None:
        self._histogram: Any = HdrHistogram(_LOWEST_US, _HIGHEST_US, _DIGITS)

    def __len__(self) -> int:
        return int(self._histogram.get_total_count())

    def record(self, times_s: Iterable[float]) -> None:
        """Add latencies; the histogram clips those out of its range."""
        for time_s in times_s:
            self._histogram.record_value(min(max(round(time_s * 1e6), _LOWEST_US), _HIGHEST_US))

    def percentile_ms(self, percent: float) -> float | None:
        """Return a percentile; None: nothing was recorded."""
        return self._histogram.get_value_at_percentile(percent) / 1000 if len(self) else None


@dataclass(frozen=True, slots=True)
class Sample:
    """The result of one repeat: a value in the unit of the case, and the latencies."""

    value: float
    times_s: Sequence[float] = ()
    figures: dict[str, float] = field(default_factory=dict)  # other figures; the names include the unit


async def with_client_cores(work: Awaitable[Sample]) -> Sample:
    """Add this process's CPU use during a repeat, unless workers ran the clients and reported theirs."""
    began_s, cpu_s = time.perf_counter(), time.process_time()
    sample = await work
    sample.figures.setdefault(CLIENT_CORES, (time.process_time() - cpu_s) / (time.perf_counter() - began_s))
    return sample


@dataclass(slots=True)
class Series:
    """The repeats of one side."""

    values: list[float] = field(default_factory=list)
    latencies: Latencies = field(default_factory=Latencies)
    figures: dict[str, list[float]] = field(default_factory=dict)

    def add(self, sample: Sample) -> None:
        """Add a repeat."""
        self.values.append(sample.value)
        self.latencies.record(sample.times_s)
        for name, value in sample.figures.items():
            self.figures.setdefault(name, []).append(value)

    @property
    def value(self) -> float:
        """The median of the repeats."""
        return statistics.median(self.values)

    def figure(self, name: str) -> float:
        """The median of one of the other figures."""
        return statistics.median(self.figures[name])


@dataclass(frozen=True, slots=True)
class Loop:
    """The result of a loop: the latencies, and the time of the whole loop."""

    times_s: list[float]
    elapsed_s: float

    @property
    def per_s(self) -> float:
        """Operations per second."""
        return len(self.times_s) / self.elapsed_s

    @property
    def median_ms(self) -> float:
        """The median latency."""
        return statistics.median(self.times_s) * 1000

    def throughput(self) -> Sample:
        """Return a sample whose value is operations per second."""
        return Sample(self.per_s, self.times_s)

    def latency(self) -> Sample:
        """Return a sample whose value is the median latency in ms."""
        return Sample(self.median_ms, self.times_s)


async def closed_loop(
    operation: Callable[[], Awaitable[object]], count: int, *, at_once: int = 1, most_s: float = 5.0
) -> Loop:
    """Run `count` operations, `at_once` at a time, for at most `most_s`."""
    times_s: list[float] = []
    tickets = iter(range(count))
    began_s = time.perf_counter()

    async def one_by_one() -> None:
        for _ in tickets:
            start_s = time.perf_counter()
            await operation()
            end_s = time.perf_counter()
            times_s.append(end_s - start_s)
            if end_s - began_s > most_s:
                return

    await asyncio.gather(*(one_by_one() for _ in range(at_once)))
    return Loop(times_s, time.perf_counter() - began_s)


async def open_loop(
    operation: Callable[[], Awaitable[object]],
    *,
    per_s: float,
    seconds: float,
    began_s: float | None = None,
) -> Loop:
    """Start an operation every 1/per_s seconds, without waiting for those before.

    `began_s`: the planned start of the first, of time.perf_counter(); default: soon.
    """
    times_s: list[float] = []
    began_s = time.perf_counter() + 1 / per_s if began_s is None else began_s

    async def one(planned_s: float) -> None:
        await operation()
        times_s.append(time.perf_counter() - planned_s)

    async with asyncio.TaskGroup() as group:
        for number in range(round(per_s * seconds)):
            planned_s = began_s + number / per_s
            await until(planned_s)
            group.create_task(one(planned_s))
            await asyncio.sleep(0)  # it starts first, so that its latency excludes arming the next wait
    return Loop(times_s, time.perf_counter() - began_s)


async def until(time_s: float) -> None:
    """Wait for a time of time.perf_counter(). Event loops are exact to 1 ms, threads to 0.1 ms."""
    if time_s > time.perf_counter():
        await asyncio.to_thread(_sleep_until, time_s)


def _sleep_until(time_s: float) -> None:
    time.sleep(max(0.0, time_s - time.perf_counter()))
