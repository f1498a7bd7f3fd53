"""process() with a plain function, beside a processor() loop that writes the same results."""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from bench.measure import Sample
from bench.result import Result
from bench.run import Once, Run, Sides
from bench.sides import Ours
from quorumlog.client import Client, ProducerRecord

_PARTITIONS: Final = 16
_VALUE: Final = bytes(100)
_IDLE_MS: Final = 100  # each side ends with this wait, which is not counted
_SIZES: Final = {"small": 5_000, "large": 50_000}
_CONCURRENCIES: Final = (1, 16)
NAMES: Final = tuple(f"process-{each}-{size}" for size in _SIZES for each in _CONCURRENCIES)


async def measured(run: Run) -> Sequence[Result]:
    """Copy a topic exactly once in each way, in turns, with the blocking client."""
    results = []
    async with run.ours() as ours:
        for size, count in _SIZES.items():
            source = await ours.target(_PARTITIONS)
            async with ours.client.producer() as producer:
                await producer.send_records(source, [ProducerRecord(_VALUE, b"%d" % n) for n in range(count)])
            once = partial(_round, ours, source, count)
            works: dict[str, Once] = {
                str(each): partial(once, partial(_process, each)) for each in _CONCURRENCIES
            }
            series = await run.in_turn({**works, "processor": partial(once, _loop)})
            for each in works:
                named = {ours.name: series[each], "processor": series["processor"]}
                what = (
                    f"{count:,} records of 100 B with keys in {_PARTITIONS} partitions, each copied to "
                    f"another topic by a plain function, concurrency={each}"
                )
                results.append(
                    run.result(f"process-{each}-{size}", "records/s", "higher", named, Sides(ours), what)
                )
    return results


async def _round(ours: Ours, source: str, count: int, copy: Callable[[Client, str, str], None]) -> Sample:
    target, servers = await ours.target(), await ours.addresses()

    def timed() -> float:
        with Client(servers) as client:
            client.describe_topic(source)  # connects
            gc.collect()  # a full collection that falls due in one side takes as long as its small copy
            began_s = time.perf_counter()
            copy(client, source, target)
            return time.perf_counter() - began_s - _IDLE_MS / 1000

    elapsed_s = await asyncio.to_thread(timed)
    assert await ours.client.end_offsets(target, consistency="linearizable") == {0: count}
    return Sample(count / elapsed_s)


def _process(concurrency: int, client: Client, source: str, target: str) -> None:
    client.process(
        source,
        group=target,
        handler=lambda record, results: results.send(target, record.value),
        concurrency=concurrency,
        idle_ms=_IDLE_MS,
    )


def _loop(client: Client, source: str, target: str) -> None:
    with client.processor(source, group=target, idle_ms=_IDLE_MS) as processor:
        for batch in processor:
            for record in batch:
                batch.send(target, record.value)
