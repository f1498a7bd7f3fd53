"""How much of a compacted topic is rewritten after changes in one of its partitions."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from typing import Final

import quorumlog
from bench.cases.archive.filling import begin_compaction, compacted, end_segment
from bench.measure import Sample
from bench.result import Result
from bench.run import Run
from quorumlog.client import ProducerRecord

_TOPIC: Final = "table"
_PARTITIONS: Final = 48
_KEYS: Final = 1_000  # of each partition
_VALUE_BYTES: Final = 1_000
_SEGMENT_BYTES: Final = 4 << 20


async def one_partition(run: Run) -> Sequence[Result]:
    """Measure the cleaner's writes as a fraction of the topic's size."""
    settings = {"log.segment_bytes": _SEGMENT_BYTES}
    async with (
        quorumlog.open_async(run.directory / "aged-compaction", settings=settings) as log,
        log.producer() as producer,
    ):
        assert log._node is not None
        stats = log._node._parts.services.cleaner.stats
        await log.create_topic(_TOPIC, _PARTITIONS)
        for partition in range(_PARTITIONS):
            await producer.send_records(_TOPIC, _records(partition, range(_KEYS)))
        await end_segment(log, _SEGMENT_BYTES)
        await begin_compaction(log, _TOPIC)
        count = _PARTITIONS * _KEYS
        size = await compacted(log, _TOPIC, count)

        async def once() -> Sample:
            nonlocal count
            before, count = stats.written_bytes, count + 1
            # The one new key shows in the topic's description when the compaction is published.
            await producer.send_records(_TOPIC, _records(count % _PARTITIONS, [*range(100), count]))
            await end_segment(log, _SEGMENT_BYTES)
            await compacted(log, _TOPIC, count)
            await asyncio.sleep(1)  # further steps would count, too
            return Sample((stats.written_bytes - before) / size)

        series = await run.repeat(once)
    what = f"share of a {size >> 20} MiB topic rewritten after updates in 1 of {_PARTITIONS} partitions"
    return [Result("aged-compaction", "ratio", "lower", series, what)]


def _records(partition: int, keys: Sequence[int]) -> list[ProducerRecord[bytes, bytes]]:
    return [ProducerRecord(os.urandom(_VALUE_BYTES), b"%d" % key, partition=partition) for key in keys]
