"""Records that were written one at a time: their size and replay rate once they are archived."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides
from quorumlog.client import AsyncClient

_RECORDS: Final = 30_000
_VALUE_BYTES: Final = 100
_SETTINGS: Final = {"log.reclaim_within": "1s"}


async def single_records(run: Run) -> Sequence[Result]:
    """Compare an archived topic with an equal one in the log's segments."""
    async with run.ours(1, _SETTINGS) as ours:
        client = ours.client
        await client.set_setting("log.sync", "os")
        archived, deleted, logged = [await ours.target() for _ in range(3)]
        await _write(client, archived, _RECORDS)
        await _write(client, deleted, 1)
        await client.delete_topic(deleted)  # purging it moves the older records to the archive
        while (found := (await client.describe_topic(archived)).archived) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        await _write(client, logged, _RECORDS)
        what = f"{_RECORDS:,} awaited records of {_VALUE_BYTES} random bytes in archive files"
        size = Series()
        size.add(Sample(found.bytes / (_RECORDS * _VALUE_BYTES)))
        results = [
            run.result("aged-singles-disk", "x payload", "lower", {ours.name: size}, Sides(ours), what)
        ]
        for case, as_batches in (("aged-singles-replay", False), ("aged-singles-batches", True)):
            read = partial(_read, client, as_batches=as_batches)
            series = await run.in_turn(
                {ours.name: partial(read, archived), "segments": partial(read, logged)}
            )
            how = f"{what}, read as {'batches' if as_batches else 'records'}; peer: as many from segments"
            results.append(run.result(case, "records/s", "higher", series, Sides(ours), how))
        return results


async def _write(client: AsyncClient, topic: str, count: int) -> None:
    async with client.producer() as producer:
        for _ in range(count):
            await producer.send(topic, os.urandom(_VALUE_BYTES))


async def _read(client: AsyncClient, topic: str, *, as_batches: bool) -> Sample:
    began_s = time.perf_counter()
    async with client.consumer(topic, end="latest") as consumer:
        if as_batches:
            seen = sum([len(batch.values) async for batch in consumer.batches()])
        else:
            seen = sum([1 async for _ in consumer])
    assert seen == _RECORDS, seen
    return Sample(seen / (time.perf_counter() - began_s))
