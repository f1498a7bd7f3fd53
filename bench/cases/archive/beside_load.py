"""Writes while topics are compacted at the usual rate, beside the same writes when nothing is compacted."""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.cases.archive.filling import batch_of, begin_compaction, compacted, end_segment, write
from bench.cases.pipelined import payloads
from bench.measure import Sample, Series, closed_loop
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours
from quorumlog.client.producer.producer import AsyncProducer

_SECONDS: Final = 2.0  # of each kind of write
# Of each topic some 115 MB, which are read three times, at 32 MB/s: longer than the writes take.
_KEYS: Final = 500_000
_TIMES: Final = 2  # so often each was written
_BATCH: Final = 5_000
_VALUE: Final = bytes(100)
_BEGUN_S: Final = 30.0
_LOOK_AGAIN_S: Final = 0.01
# Else the leader would free old segments, too, as soon as the log is long enough.
_SETTINGS: Final = {"log.replay_bytes": "1000GiB"}


async def writes(run: Run) -> Sequence[Result]:
    """Measure the latency of awaited writes, and the throughput of pipelined ones."""
    async with run.ours(settings=_SETTINGS) as ours, ours.client.producer() as producer:
        topics = [await _filled(ours) for _ in range(run.repeats + 1)]
        await end_segment(ours.client)
        await ours.settled()
        load = _Load(producer, await ours.target(), payloads(100, compressible=False))

        async def while_compacting() -> Sample:
            topic = topics.pop()
            await begin_compaction(ours.client, topic)
            await _rewriting(ours.nodes[await ours.leader()].data)
            sample = await load.measure()
            described = await ours.client.describe_topic(topic)
            assert described.archived is None, "the compaction has ended before the writes"
            await compacted(ours.client, topic, _KEYS)
            return sample

        series = await run.in_turn({"idle": load.measure, ours.name: while_compacting})
        return _results(run, Sides(ours), series)


@dataclass(frozen=True)
class _Load:
    producer: AsyncProducer
    topic: str
    values: Sequence[bytes]

    async def measure(self) -> Sample:
        """Write one by one, then as fast as it goes."""
        loop = await closed_loop(lambda: self.producer.send(self.topic, _VALUE), 1 << 30, most_s=_SECONDS)
        p99_ms = statistics.quantiles(loop.times_s, n=100)[-1] * 1000
        return Sample(p99_ms, loop.times_s, {"pipelined_per_s": await self._pipelined()})

    async def _pipelined(self) -> float:
        began_s, count = time.perf_counter(), 0
        while time.perf_counter() < began_s + _SECONDS:
            await self.producer.submit_many(self.topic, self.values)
            count += len(self.values)
        await self.producer.flush()
        return count / (time.perf_counter() - began_s)


def _results(run: Run, sides: Sides, series: dict[str, Series]) -> Sequence[Result]:
    what = (
        f"100 B, {_SECONDS:g} s each time, while a topic of {_KEYS:,} keys, each written {_TIMES} times, is "
        "compacted at the usual rate; peer: the same cluster when nothing is compacted, in turns"
    )
    pipelined = {name: Series(each.figures["pipelined_per_s"]) for name, each in series.items()}
    name = "produce-while-compacting"
    return [
        run.result(name, "ms", "lower", series, sides, f"99th percentile of one at a time, {what}"),
        run.result(
            f"{name}-pipelined", "records/s", "higher", pipelined, sides, f"as fast as it goes, {what}"
        ),
    ]


async def _filled(ours: Ours) -> str:
    """Return a new topic in which every record of the first half has a newer one of its key."""
    topic = await ours.target()
    for _ in range(_TIMES):
        for first in range(0, _KEYS, _BATCH):
            keys = [b"user-%d" % number for number in range(first, first + _BATCH)]
            await write(ours.client, [batch_of(topic, keys, _VALUE)])
    return topic


async def _rewriting(data: Path) -> None:
    """Wait until a node writes an archive file."""
    async with asyncio.timeout(_BEGUN_S):
        while not any((data / "group-0" / "archive").glob("*.tmp")):  # noqa: ASYNC110 - no event says it
            await asyncio.sleep(_LOOK_AGAIN_S)
