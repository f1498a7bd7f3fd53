"""Anonymous memory of the largest node: idle, under full load, and with many partitions."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, TypeAlias

from bench import machine
from bench.cases.pipelined import payloads, produce
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, Side

_IDLE_S = 1.0
_LOOK_S = 0.02
_PARTITIONS = 1000
_UNITS, _ENTRIES = 100, 2_000
_CALLS = 10  # of 10,000 records

Load: TypeAlias = Callable[[], Coroutine[Any, Any, float]]  # records/s


async def idle(run: Run) -> Sequence[Result]:
    """Measure nodes without requests, just after their start."""
    async with run.sides("etcd", "nats") as sides:

        async def once(side: Side) -> Sample:
            await asyncio.sleep(_IDLE_S)
            return Sample(_largest(side.pids))

        series = await run.alternate(sides, once)
        what = "RssAnon of the largest node, just started and idle"
        return [run.result("memory-idle", "MB", "lower", series, sides, what, limit=run.limits.memory())]


async def loaded(run: Run) -> Sequence[Result]:
    """Measure nodes during the fastest writes of one process, with a consumer."""
    async with run.ours() as ours, AsyncExitStack() as stack:
        load = await _load(stack, ours, payloads(1024, compressible=False))
        series = {ours.name: await run.repeat(lambda: _largest_during(ours.pids, load))}
        what = (
            "largest RssAnon of the largest node; 1 KiB pipelined by one client, and consumed from a follower"
        )
        return [
            run.result("memory-load", "MB", "lower", series, Sides(ours), what, limit=run.limits.memory())
        ]


async def _largest_during(pids: Sequence[int], load: Load) -> Sample:
    largest_mb = 0.0
    async with asyncio.TaskGroup() as group:
        work = group.create_task(load())
        while not work.done():
            largest_mb = max(largest_mb, _largest(pids))
            await asyncio.wait((work,), timeout=_LOOK_S)
    return Sample(largest_mb, figures={"records_per_s": work.result()})


@asynccontextmanager
async def _beside(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    """Run a coroutine until the block ends. It is gone before the connections close."""
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def _load(stack: AsyncExitStack, ours: Ours, values: Sequence[bytes]) -> Load:
    topic = await ours.target()
    producer = await stack.enter_async_context(ours.client.producer())
    follower = (await ours.followers())[0]
    consumer = await stack.enter_async_context(ours.client.consumer(topic, from_node=follower.node_id))

    async def consume() -> None:
        async for _batch in consumer.batches():
            pass

    await stack.enter_async_context(_beside(consume()))

    async def load() -> float:
        return _CALLS * len(values) / await produce(producer, topic, values, _CALLS)

    return load


async def partitions(run: Run) -> Sequence[Result]:
    """Measure nodes with many partitions, and records in each."""
    async with run.ours() as ours, ours.client.producer() as producer:
        began_s = time.perf_counter()
        topic = await ours.target(_PARTITIONS)
        created_s = time.perf_counter() - began_s

        async def once() -> Sample:
            for partition in range(_PARTITIONS):
                await producer.submit_many(topic, [bytes(100)] * 10, partition=partition)
            await producer.flush()
            return Sample(_largest(ours.pids))

        series = {ours.name: await run.repeat(once)}
        what = (
            f"RssAnon of the largest node; {_PARTITIONS:,} partitions, each written to; created_ms: the topic"
        )
        figures = {"created_ms": created_s * 1000}
        limit = run.limits.memory()
        return [
            run.result(
                "memory-partitions", "MB", "lower", series, Sides(ours), what, limit=limit, figures=figures
            )
        ]


async def units(run: Run) -> Sequence[Result]:
    """Measure what the leader keeps for each waiting consumer, each producer and each entry."""
    async with run.ours() as ours, AsyncExitStack() as stack:
        topic, leader = await ours.target(), await ours.leader()
        records = await stack.enter_async_context(ours.client.producer())

        async def consumers() -> int:
            waiting = [ours.client.consumer(topic, start="latest", from_node=leader) for _ in range(_UNITS)]
            for consumer in waiting:
                await stack.enter_async_context(consumer)
                await consumer.position(topic, 0)
            receipts = [asyncio.create_task(consumer.getone()) for consumer in waiting]
            await asyncio.sleep(_IDLE_S)
            await records.send(topic, bytes(100))
            await asyncio.gather(*receipts)
            return _UNITS

        async def producers() -> int:
            for _ in range(_UNITS):
                producer = await stack.enter_async_context(ours.client.producer())
                await producer.send(topic, bytes(100))
            return _UNITS

        async def entries() -> int:
            before = await ours.entries()
            for _ in range(_ENTRIES):
                await records.send(topic, bytes(100))
            return await ours.entries() - before

        results = []
        for name, work in {"entry": entries, "producer": producers, "consumer": consumers}.items():
            series = {ours.name: await run.repeat(partial(_growth, ours.nodes[leader].pid, work))}
            what = f"growth of the leader's RssAnon for each {name}: {_ENTRIES:,} entries, {_UNITS} others"
            results.append(run.result(f"memory-{name}", "bytes", "lower", series, Sides(ours), what))
        return results


async def _growth(pid: int, work: Callable[[], Awaitable[int]]) -> Sample:
    before_mb = machine.anonymous_mb(pid)
    count = await work()
    await asyncio.sleep(_IDLE_S)
    return Sample((machine.anonymous_mb(pid) - before_mb) * 1e6 / count)


def _largest(pids: Sequence[int]) -> float:
    return max(machine.anonymous_mb(pid) for pid in pids)
