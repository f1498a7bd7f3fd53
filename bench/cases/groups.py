"""Consumer groups: joining, moving, committing, idling, and exactly-once processing."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import grpc.aio

from bench import machine
from bench.limits import echo
from bench.load.workers import workers
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours
from quorumlog.client import AsyncConsumer

_PARTITIONS = 100
_RECORDS = 50_000
_TOGETHER = 1_000
_IDLE = 1_000
_IDLE_S = 20.0
_HEARTBEAT_S = 10.0  # of a member
_WAIT_MS = 30_000
_AT_ONCE = 100  # members that join


async def joins(run: Run) -> Sequence[Result]:
    """Measure how long it takes until each of 1, 10 and 100 new members has its first record."""
    async with run.ours() as ours:
        topic = await _filled(ours, _PARTITIONS, _PARTITIONS)

        async def once(members: int) -> Sample:
            began_s = time.perf_counter()
            async with _members(ours, topic, members) as consumers:
                missing = set(range(members))
                await asyncio.gather(
                    *(_read(consumer, each, missing) for each, consumer in enumerate(consumers))
                )
                return Sample((time.perf_counter() - began_s) * 1000)

        found = []
        for members in (1, 10, _PARTITIONS):
            series = await run.repeat(lambda members=members: once(members))  # type: ignore[misc]
            what = f"{members} members at once, {_PARTITIONS} partitions; they are gathered for 200 ms"
            found.append(
                run.result(f"group-join-{members}", "ms", "lower", {ours.name: series}, Sides(ours), what)
            )
        return found


async def moves(run: Run) -> Sequence[Result]:
    """Measure how long no one reads a partition whose consumer is closed."""
    async with run.ours() as ours:
        topic = await ours.target()
        writing = asyncio.create_task(_write(ours, topic))

        async def once() -> Sample:
            async with _members(ours, topic, 2) as (first, second):
                has = {asyncio.create_task(each.getone()): each for each in (first, second)}
                done, waiting = await asyncio.wait(has, return_when=asyncio.FIRST_COMPLETED)
                began_s = time.perf_counter()
                await has[done.pop()].close()
                await waiting.pop()
                return Sample((time.perf_counter() - began_s) * 1000)

        series = await run.repeat(once)
        writing.cancel()
        what = "1 partition, 2 members: from the close() of one to the next record of the other"
        return [run.result("group-move", "ms", "lower", {ours.name: series}, Sides(ours), what)]


async def losses(run: Run) -> Sequence[Result]:
    """Measure how long no one reads a partition whose consumer's process is killed."""
    async with run.ours() as ours:
        topic, numbers = await ours.target(), iter(range(1_000))
        writing = asyncio.create_task(_write(ours, topic))

        async def once() -> Sample:
            group = f"killed-{next(numbers)}"
            job = {"job": "member", "addresses": await ours.addresses(), "target": topic, "group": group}
            async with workers(1, job) as working, ours.client.consumer(topic, group=group) as other:
                waiting = asyncio.create_task(other.getone())
                began_s = time.perf_counter()
                await working.kill()
                await waiting
                return Sample((time.perf_counter() - began_s) * 1000)

        series = await run.repeat(once)
        writing.cancel()
        what = "1 partition, 2 members: from the SIGKILL of one process to the next record of the other"
        return [run.result("group-killed", "ms", "lower", {ours.name: series}, Sides(ours), what)]


async def commits(run: Run) -> Sequence[Result]:
    """Measure a commit of 100 partitions."""
    async with run.ours() as ours:
        topic = await ours.target(_PARTITIONS)
        async with ours.client.consumer(topic, group="commits", commit="manual") as consumer:

            async def once() -> Sample:
                await _fill(ours, topic, _PARTITIONS, _PARTITIONS)
                count = 0
                while count < _PARTITIONS:
                    count += len(await consumer.getmany(_WAIT_MS))
                began_s = time.perf_counter()
                await consumer.commit()
                return Sample((time.perf_counter() - began_s) * 1000)

            series = await run.repeat(once)
        what = f"one commit of {_PARTITIONS} partitions"
        return [run.result("group-commit-100", "ms", "lower", {ours.name: series}, Sides(ours), what)]


async def processing(run: Run) -> Sequence[Result]:
    """Measure a processor against a consumer and a producer that do the same without its promise."""
    async with run.ours() as ours:
        topic, numbers = await _filled(ours, 1, _RECORDS), iter(range(1_000))
        results = await ours.target()

        async def exactly_once() -> Sample:
            count, began_s = 0, time.perf_counter()
            processor = ours.client.processor(topic, group=f"p{next(numbers)}", max_records=_TOGETHER)
            async with processor:
                async for batch in processor:
                    for record in batch:
                        batch.send(results, record.value)
                    count += len(batch)
                    if count == _RECORDS:
                        await processor.commit()
                        break
            return Sample(_RECORDS / (time.perf_counter() - began_s))

        async def plain() -> Sample:
            began_s = time.perf_counter()
            consumer = ours.client.consumer(topic, group=f"p{next(numbers)}")
            async with consumer, ours.client.producer() as producer:
                count = 0
                while count < _RECORDS:
                    records = await consumer.getmany(_WAIT_MS, _TOGETHER)
                    for record in records:
                        await producer.submit(results, record.value)
                    count += len(records)
                await consumer.commit()
            return Sample(_RECORDS / (time.perf_counter() - began_s))

        series = await run.in_turn({ours.name: exactly_once, "consumer and producer": plain})
        what = f"{_RECORDS:,} records of 100 B, up to {_TOGETHER} a step, each copied to another topic"
        return [run.result("processor", "records/s", "higher", series, Sides(ours), what)]


async def idle(run: Run) -> Sequence[Result]:
    """Measure what 1,000 members cost that have nothing to do, against as many bare gRPC streams."""
    async with run.ours() as ours, _idle_streams() as bare_pid:
        topic = await ours.target(_IDLE)
        async with _members(ours, topic, _IDLE) as consumers:
            await asyncio.gather(*(consumer.assignment() for consumer in consumers))
            leader = ours.nodes[await ours.leader()]

            async def once() -> Sample:
                entries = await ours.entries()
                share = await _busy(leader.pid)
                return Sample(share, figures={"entries": float(await ours.entries() - entries)})

            async def bare() -> Sample:
                return Sample(await _busy(bare_pid))

            series = await run.in_turn({ours.name: once, "gRPC streams": bare})
        what = (
            f"CPU of the leader, {_IDLE:,} members in one program, {_IDLE_S:g} s without records; against a "
            f"gRPC server that returns a message on each of {_IDLE:,} streams every {_HEARTBEAT_S:g} s"
        )
        return [run.result("group-idle-1000", "% of a core", "lower", series, Sides(ours), what)]


async def _busy(pid: int) -> float:
    """Return how much of a core a process takes."""
    cpu_s = machine.cpu_s(pid)
    await asyncio.sleep(_IDLE_S)
    return 100 * (machine.cpu_s(pid) - cpu_s) / _IDLE_S


@asynccontextmanager
async def _idle_streams() -> AsyncIterator[int]:
    """Keep streams open at a bare server, with as many heartbeats as members send; yield its pid."""
    async with echo() as ports, grpc.aio.insecure_channel(f"127.0.0.1:{ports['grpc']}") as channel:

        async def beat(number: int) -> None:
            stream: Any = channel.stream_stream("/echo/Stream")()
            await asyncio.sleep(number * _HEARTBEAT_S / _IDLE)
            while True:
                await stream.write(b"beat")
                await stream.read()
                await asyncio.sleep(_HEARTBEAT_S)

        beating = [asyncio.create_task(beat(number)) for number in range(_IDLE)]
        yield ports["pid"]
        for task in beating:
            task.cancel()
        await asyncio.gather(*beating, return_exceptions=True)


@asynccontextmanager
async def _members(ours: Ours, topic: str, count: int) -> AsyncIterator[Sequence[AsyncConsumer[Any, Any]]]:
    """Have consumers join a new group at the same time."""
    group = f"group-{next(ours.numbers)}"
    async with AsyncExitStack() as stack:
        consumers: list[AsyncConsumer[Any, Any]] = [
            ours.client.consumer(topic, group=group, commit="manual") for _ in range(count)
        ]
        for first in range(0, count, _AT_ONCE):
            some = consumers[first : first + _AT_ONCE]
            await asyncio.gather(*(stack.enter_async_context(consumer) for consumer in some))
        yield consumers


async def _filled(ours: Ours, partitions: int, records: int) -> str:
    topic = await ours.target(partitions)
    await _fill(ours, topic, partitions, records)
    return topic


async def _fill(ours: Ours, topic: str, partitions: int, records: int) -> None:
    async with ours.client.producer() as producer:
        for partition in range(partitions):
            await producer.send_many(topic, [bytes(100)] * (records // partitions), partition=partition)


async def _read(consumer: AsyncConsumer[Any, Any], number: int, missing: set[int]) -> None:
    """Read until no one is missing: who stops with a record in hand keeps its partition from others."""
    await consumer.getone()
    missing.discard(number)
    while missing:
        await consumer.getmany(20)


async def _write(ours: Ours, topic: str) -> None:
    """Write a record every few milliseconds."""
    async with ours.client.producer() as producer:
        while True:
            await producer.send(topic, b"x")
            await asyncio.sleep(0.002)
