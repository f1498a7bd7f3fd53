"""Lookups in a cluster with ten times the files, and what they do to a writer."""

from __future__ import annotations

import asyncio
import statistics
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final

from confluent_kafka import Consumer, TopicPartition

from bench import machine
from bench.aged_cluster import HISTORY, PARTITIONS, SPARSE, Aged, aged_cluster
from bench.measure import Sample, closed_loop
from bench.result import Result
from bench.run import Run, Sides

_LOOKUPS: Final = ("seek", "kafka-seek", "describe", "retention")
NAMES: Final = (
    *(f"aged-{kind}{each}" for kind in ("", "writer-") for each in _LOOKUPS),
    "aged-writer-replay",
)

_FEW, _MANY = 100, 1_000
_CALLS: Final = 10
_IDLE_S: Final = 5.0
_WRITE_S: Final = 3.0
_PAUSE_S: Final = 0.1  # between two lookups beside the writer

_Work = Callable[[], Awaitable[object]]


async def lookups(run: Run) -> Sequence[Result]:
    """Measure two clusters of three nodes in turn."""
    async with AsyncExitStack() as stack:
        few, many = [
            await stack.enter_async_context(aged_cluster(stack.enter_context(run.new_directory()), count, 3))
            for count in (_FEW, _MANY)
        ]
        few_works, works = _works(stack, few), _works(stack, many)
        sides, name, results = Sides(many.ours), many.ours.name, []
        for case, work in works.items():
            series = await run.in_turn(
                {name: partial(_cpu, many, work), "few": partial(_cpu, few, few_works[case])}
            )
            what = (
                f"CPU of all nodes, {PARTITIONS} partitions in {_MANY:,} segments and as many archive files; "
                f"peer: {_FEW} of each"
            )
            results.append(run.result(f"aged-{case}", "ms", "lower", series, sides, what))
        works["replay"] = partial(_cold_replay, many)
        for case, work in works.items():
            # Retention always runs, so the baseline is the idle cluster with few files.
            idle = partial(_p99, few, few_works["retention"])
            series = await run.in_turn({name: partial(_p99, many, work), "idle": idle})
            what = f"p99 of awaited writes, while that repeats after {_PAUSE_S} s; peer: idle, with few files"
            results.append(run.result(f"aged-writer-{case}", "ms", "lower", series, sides, what))
        return results


def _works(stack: AsyncExitStack, aged: Aged) -> dict[str, _Work]:
    client, times_ms = aged.ours.client, (aged.archived_ms, aged.logged_ms)
    servers = ",".join(node.addresses.kafka for node in aged.ours.nodes)
    consumer = stack.enter_context(closing(Consumer({"bootstrap.servers": servers, "group.id": "seeks"})))

    async def seek() -> None:
        for time_ms in times_ms:
            assert all((await client.offsets_for_time(HISTORY, time_ms)).values())

    def kafka_seek() -> None:
        for time_ms in times_ms:
            wanted = [TopicPartition(HISTORY, each, time_ms) for each in range(PARTITIONS)]
            assert all(each.offset > 0 for each in consumer.offsets_for_times(wanted, 30))

    return {
        "seek": seek,
        "kafka-seek": partial(asyncio.to_thread, kafka_seek),
        "describe": partial(client.measure_topic, HISTORY),
        "retention": partial(asyncio.sleep, _IDLE_S / _CALLS),  # the cleaner makes a pass each second
    }


async def _cold_replay(aged: Aged) -> None:
    for node in aged.ours.nodes:
        await asyncio.to_thread(machine.drop_cached, node.data)
    async with aged.ours.client.consumer(SPARSE, end="latest") as consumer:
        assert len([each async for each in consumer]) >= _MANY


async def _cpu(aged: Aged, work: _Work) -> Sample:
    before_ns = _cpu_ns(aged)
    for _ in range(_CALLS):
        await work()
    return Sample((_cpu_ns(aged) - before_ns) / 1e6 / _CALLS)


def _cpu_ns(aged: Aged) -> int:
    """Process times count in steps of 10 ms, which is too coarse."""
    threads = (each for pid in aged.ours.pids for each in Path(f"/proc/{pid}/task").glob("*/schedstat"))
    return sum(int(each.read_text().split()[0]) for each in threads)


async def _p99(aged: Aged, work: _Work) -> Sample:
    client, is_done = aged.ours.client, False

    async def repeat() -> None:
        while not is_done:
            await work()
            await asyncio.sleep(_PAUSE_S)

    term = (await client.status()).term
    async with client.producer() as producer, asyncio.TaskGroup() as group:
        group.create_task(repeat())
        writes = await closed_loop(partial(producer.send, "topic-0", bytes(100)), 10**6, most_s=_WRITE_S)
        is_done = True
    assert (await client.status()).term == term, "there was an election"
    return Sample(statistics.quantiles(writes.times_s, n=100)[-1] * 1000, writes.times_s)
