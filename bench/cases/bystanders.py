"""Bystanders: the longest wait of a client that writes while another one makes large requests."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from bench.load.workers import workers
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours

_RECORDS = 2_000_000
_TOPICS = 10
_PARTITIONS = 1_000
_PAUSE_S = 0.01  # between the bystander's writes


async def tiny_records(run: Run) -> Sequence[Result]:
    """Measure beside a producer whose records the leader checks one by one."""
    async with run.ours() as ours:
        await ours.client.create_topic("limited", max_record_bytes=100_000)
        job = {"job": "flood", "addresses": await ours.addresses(), "target": "limited"}
        async with workers(1, job) as working:
            what = f"{_RECORDS:,} records of 1 or 2 B for a topic with max_record_bytes"
            return [
                await _beside(
                    run, ours, "bystander-tiny-records", what, lambda: working.all({"count": _RECORDS})
                )
            ]


async def many_partitions(run: Run) -> Sequence[Result]:
    """Measure beside one consumer that joins a new group, gets 10,000 partitions and leaves."""
    async with run.ours() as ours:
        for number in range(_TOPICS):
            await ours.client.create_topic(f"wide-{number}", _PARTITIONS)
        count = _TOPICS * _PARTITIONS
        async with workers(
            1, {"job": "join", "addresses": await ours.addresses(), "target": "wide-*"}
        ) as working:

            async def join() -> None:
                await working.all({"group": f"group-{next(ours.numbers)}", "count": count})

            what = f"a consumer that joins a group, reads {count:,} empty partitions and leaves"
            return [await _beside(run, ours, "bystander-many-partitions", what, join)]


async def _beside(
    run: Run, ours: Ours, case: str, what: str, load: Callable[[], Awaitable[object]]
) -> Result:
    topic = await ours.target()
    first_term = (await ours.client.status()).term
    async with ours.client.producer() as producer:

        async def once() -> Sample:
            loading, times_s = asyncio.ensure_future(load()), list[float]()
            while not loading.done():
                began_s = time.perf_counter()
                await producer.send(topic, b"x")
                times_s.append(time.perf_counter() - began_s)
                await asyncio.sleep(_PAUSE_S)
            await loading
            return Sample(1000 * max(times_s), times_s)

        series = {ours.name: await run.repeat(once)}
    figures = {"elections": (await ours.client.status()).term - first_term}
    return run.result(
        case, "ms", "lower", series, Sides(ours), f"the longest awaited write beside {what}", figures=figures
    )
