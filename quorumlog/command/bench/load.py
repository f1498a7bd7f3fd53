"""Schedules the operations of `quorumlog bench`, and collects their latencies. No I/O.

With a target rate, the load is open-loop: latency is measured from each operation's scheduled start, which
avoids coordinated omission. Without one it is closed-loop: each operation starts when another ends, and its
latency is measured from its actual start.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

STAMP_BYTES: Final = 16  # in values of `bench both`: the run, and the planned time of sending
_POOL: Final = 512  # different values, used in turn
_CLOCK_BYTES: Final = 8
_MICROSECONDS: Final = 1_000_000
_PARTS: Final = 64
_PARTS_BITS: Final = 7  # numbers of up to 7 bits have a bucket each
_LONGEST_US: Final = 3_600_000_000  # longer durations count as an hour, except for the maximum


class Histogram:
    """Counts durations in bounded memory. Percentiles are accurate to 2%.

    Microseconds below 128 have a bucket each. Above that, each power of two is split into 64 buckets:

        bucket = 64 * shift + (us >> shift)      where us >> shift is from 64 to 127
    """

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()  # bucket -> count; at most some 1,800
        self.count = 0
        self.max_s = 0.0

    def record(self, duration_s: float, count: int = 1) -> None:
        """Count a duration `count` times."""
        self._counts[_bucket(min(max(0, round(duration_s * 1e6)), _LONGEST_US))] += count
        self.count += count
        self.max_s = max(self.max_s, duration_s)

    def percentile_s(self, percent: float) -> float | None:
        """Return a percentile, or None if nothing was recorded."""
        wanted, total = percent / 100 * self.count, 0
        for bucket in sorted(self._counts):
            total += self._counts[bucket]
            if total >= wanted:
                return min(_upper_us(bucket) / 1e6, self.max_s)
        return None


def _bucket(us: int) -> int:
    shift = max(0, us.bit_length() - _PARTS_BITS)
    return _PARTS * shift + (us >> shift)


def _upper_us(bucket: int) -> int:
    shift = max(0, bucket // _PARTS - 1)
    return ((bucket - _PARTS * shift + 1) << shift) - 1


@dataclass(frozen=True, slots=True)
class Load:
    """A benchmark's workload. It ends after `records` or `duration_s`, whichever is set and comes first."""

    records: int | None
    duration_s: float | None
    size: int  # bytes of a value
    rate: float | None  # records per second; None: as fast as acknowledgements arrive
    batch: int  # records sent together
    concurrency: int  # batches in flight


@dataclass(frozen=True, slots=True)
class Ticket:
    """One batch for the benchmark to send: `count` records at time `intended_s`, or at once if None."""

    count: int
    intended_s: float | None


class Tickets:
    """Schedules the batches that the benchmark sends."""

    def __init__(self, load: Load, began_s: float) -> None:
        self._load = load
        self._began_s = began_s
        self.given = 0  # records

    def take(self, now_s: float) -> Ticket | None:
        """Return the size and send time of the next batch, or None if the benchmark is complete."""
        load = self._load
        count = load.batch if load.records is None else min(load.batch, load.records - self.given)
        intended_s = None if load.rate is None else self._began_s + self.given / load.rate
        starts_s = now_s if intended_s is None else intended_s
        is_over = load.duration_s is not None and starts_s - self._began_s >= load.duration_s
        if count <= 0 or is_over:
            return None
        self.given += count
        return Ticket(count, intended_s)


@dataclass(slots=True)
class Meter:
    """Counts the records, bytes and latencies of a benchmark's producers or consumers."""

    began_s: float
    records: int = 0
    value_bytes: int = 0
    failed: int = 0  # records sent but not acknowledged
    ended_s: float = 0.0  # the last count
    latencies: Histogram = field(default_factory=Histogram)

    def done(self, records: int, value_bytes: int, now_s: float) -> None:
        """Add completed records and their bytes to the totals, and note the time."""
        self.records += records
        self.value_bytes += value_bytes
        self.ended_s = now_s


@dataclass(frozen=True, slots=True)
class Results:
    """The throughput and latency of producing or consuming. Latencies are None if none were measured."""

    records: int
    failed: int
    elapsed_s: float
    records_per_s: float
    mb_per_s: float  # of values, in 10^6 bytes
    p50_ms: float | None
    p99_ms: float | None
    p99_9_ms: float | None
    max_ms: float | None


def figures(meter: Meter) -> Results:
    """Compute the throughput and latency percentiles from what `meter` has counted so far."""
    elapsed_s = max(meter.ended_s - meter.began_s, 0.0)
    latencies = meter.latencies

    def percentile_ms(percent: float) -> float | None:
        found_s = latencies.percentile_s(percent)
        return None if found_s is None else round(found_s * 1000, 3)

    return Results(
        records=meter.records,
        failed=meter.failed,
        elapsed_s=round(elapsed_s, 3),
        records_per_s=round(meter.records / elapsed_s, 1) if elapsed_s else 0.0,
        mb_per_s=round(meter.value_bytes / elapsed_s / 1e6, 3) if elapsed_s else 0.0,
        p50_ms=percentile_ms(50),
        p99_ms=percentile_ms(99),
        p99_9_ms=percentile_ms(99.9),
        max_ms=round(latencies.max_s * 1000, 3) if latencies.count else None,
    )


class Values:
    """Values to send: random hexadecimal digits, which compress to about half their size."""

    def __init__(self, size: int, random: Random, run: bytes = b"") -> None:
        """Prepare record values of `size` bytes, prefixed by the id `run` and a send time if `run` is set."""
        self._run = run
        rest = size - STAMP_BYTES if run else size
        self._pool = [random.randbytes((rest + 1) // 2).hex().encode()[:rest] for _ in range(_POOL)]
        self._next = 0

    def take(self, count: int, time_s: float) -> Sequence[bytes]:
        """Return `count` record values. In an end-to-end benchmark, each contains the send time `time_s`."""
        numbers = range(self._next, self._next + count)
        self._next = (self._next + count) % _POOL
        if not self._run:
            return [self._pool[number % _POOL] for number in numbers]
        stamp = self._run + round(time_s * _MICROSECONDS).to_bytes(_CLOCK_BYTES, "big")
        return [stamp + self._pool[number % _POOL] for number in numbers]


def sent_s(value: bytes | None, run: bytes) -> float | None:
    """Extract the scheduled send time from a record value; None if another benchmark run wrote it."""
    if value is None or not value.startswith(run) or len(value) < STAMP_BYTES:
        return None
    return int.from_bytes(value[len(run) : STAMP_BYTES], "big") / _MICROSECONDS
