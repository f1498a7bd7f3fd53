"""Consuming records from archive files, beside the same records in the log's segments."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from bench import machine
from bench.cases.archive.filling import batch_of, begin_compaction, compacted, end_segment, write
from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Once, Run, Sides
from bench.sides import Ours

_RECORDS: Final = 500_000
_BATCH: Final = 8_000  # records: not quite 1 MiB, as a producer fills them
_VALUE: Final = bytes(100)
_SETTINGS: Final = {"log.clean_mb_per_s": "100000", "log.replay_bytes": "1000GiB"}


async def consumed(run: Run) -> Sequence[Result]:
    """Measure whole batches; batches that have lost every second record; and an empty page cache."""
    async with run.ours(1, _SETTINGS) as ours:
        logged, whole, filter_batch = [await ours.target() for _ in range(3)]
        for first in range(0, _RECORDS, _BATCH):  # in turn, as the log mixes topics
            numbers = range(first, min(first + _BATCH, _RECORDS))
            keys = [b"user-%d" % number for number in numbers]
            await write(ours.client, [batch_of(topic, keys, _VALUE) for topic in (logged, whole)])
            await write(ours.client, [batch_of(filter_batch, keys, _VALUE)])
        for first in range(0, _RECORDS, 2 * _BATCH):
            keys = [b"user-%d" % number for number in range(first, min(first + 2 * _BATCH, _RECORDS), 2)]
            await write(ours.client, [batch_of(filter_batch, keys, _VALUE)])
        await end_segment(ours.client)
        for topic in (whole, filter_batch):
            await begin_compaction(ours.client, topic)
            await compacted(ours.client, topic, _RECORDS)

        async def cold(topic: str) -> Sample:
            machine.drop_cached(ours.nodes["n1"].data)
            return await _read(ours, topic)

        works: dict[str, Once] = {name: partial(_read, ours, name) for name in (logged, whole, filter_batch)}
        works |= {f"{name} cold": partial(cold, name) for name in (logged, whole)}
        series = await run.in_turn(works)

        def result(case: str, archived: str, segments: str, what: str) -> Result:
            return _result(run, ours, case, series[archived], series[segments], what)

        return [
            result("read-archived", whole, logged, ""),
            result(
                "read-archived-thinned",
                filter_batch,
                logged,
                "; half of the batches lack every second record",
            ),
            result("read-archived-cold", f"{whole} cold", f"{logged} cold", "; page cache dropped"),
        ]


def _result(run: Run, ours: Ours, case: str, archived: Series, segments: Series, more: str) -> Result:
    what = (
        f"{_RECORDS:,} records of 100 B with a key from archive files, as batches of columns, one "
        f"consumer{more}; peer: as many from segments, which other topics share"
    )
    series = {ours.name: archived, "segments": segments}
    return run.result(case, "records/s", "higher", series, Sides(ours), what)


async def _read(ours: Ours, topic: str) -> Sample:
    began_s, seen = time.perf_counter(), 0
    async with ours.client.consumer(topic, end="latest") as consumer:
        async for batch in consumer.batches():
            seen += len(batch.values)
    assert seen == _RECORDS, seen
    return Sample(seen / (time.perf_counter() - began_s))
