"""Pipelined producing: one process waits only for room in the buffer, and for the last acknowledgement."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

from bench import machine, plain_files
from bench.measure import Sample, closed_loop
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected, publish_async, publish_batch
from bench.result import Limit, Result
from bench.run import Once, Run, Sides
from bench.sides import Side
from quorumlog.client.producer.producer import AsyncProducer

_AT_A_TIME = 10_000  # values in one call of submit_many
_NATS_RECORDS = 20_000  # or as many as it takes in _NATS_S
_NATS_S = 2.0
_BATCH = 1_000  # the most that an atomic batch of NATS holds by default
_BATCHES_AT_ONCE = 5


def payloads(size: int, *, compressible: bool) -> list[bytes]:
    """Return values for one call. `compressible`: text, since zeros would flatter a codec."""
    if not compressible:
        return [os.urandom(size) for _ in range(_AT_A_TIME)]
    words = [f"{word}:{random.Random(word).random():.12f} ".encode() for word in range(200)]
    chosen = random.Random(1)
    lines = (b"".join(chosen.choices(words, k=size // 12)) for _ in range(_AT_A_TIME))
    return [line[:size] for line in lines]


async def produce(producer: AsyncProducer, topic: str, values: Sequence[bytes], calls: int) -> float:
    """Submit the values `calls` times; return the seconds until the last acknowledgement."""
    began = time.perf_counter()
    for _ in range(calls):
        await producer.submit_many(topic, values)
    await producer.flush()
    return time.perf_counter() - began


async def per_record(run: Run) -> Sequence[Result]:
    """Measure one call per record of 100 B on both sides: submit(), and publish_async() of NATS."""
    values = payloads(100, compressible=False)
    async with run.sides("nats") as sides, sides.ours.client.producer() as producer:
        topic = await sides.ours.target()

        async def once(side: Side) -> Sample:
            if isinstance(side, NatsCluster):
                return await _published(side, values)
            await producer.send(topic, values[0])
            began, cpu_s = time.perf_counter(), time.process_time()
            deliveries = [
                await producer.submit(topic, values[at % len(values)]) for at in range(_NATS_RECORDS)
            ]
            for delivery in deliveries:
                await delivery
            return _rate(len(deliveries), began, cpu_s)

        series = await run.alternate(sides, once)
        what = (
            "100 B (random bytes), one call and one awaited acknowledgement per record, one client process, "
            f"pipelined, up to {_NATS_RECORDS:,} per repeat; CPU in seconds per million records"
        )
        limit = run.limits.records(100)
        return [run.result("produce-per-record", "records/s", "higher", series, sides, what, limit=limit)]


async def batches(run: Run) -> Sequence[Result]:
    """Measure calls of 1,000 records of 100 B on both sides: send_many(), and atomic batches of NATS."""
    values = payloads(100, compressible=False)[:_BATCH]
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("nats"))
        producer = await stack.enter_async_context(sides.ours.client.producer())
        calls: dict[str, Callable[[], Awaitable[object]]] = {
            sides.ours.name: partial(producer.send_many, await sides.ours.target(), values)
        }
        for side in sides.peers:
            assert isinstance(side, NatsCluster)
            subject = await side.target(atomic=True)
            stream = await stack.enter_async_context(connected(await side.addresses()))
            calls[side.name] = partial(publish_batch, stream, subject, values)

        async def once(side: Side) -> Sample:
            loop = await closed_loop(calls[side.name], 1_000, at_once=_BATCHES_AT_ONCE, most_s=_NATS_S)
            return Sample(loop.per_s * _BATCH, loop.times_s)

        what = (
            f"100 B (random bytes), {_BATCH:,} records and one acknowledgement per call, "
            f"{_BATCHES_AT_ONCE} calls at once, at most 1,000 calls or {_NATS_S:g} s per repeat"
        )
        series, limit = await run.alternate(sides, once), run.limits.records(100)
        return [run.result("produce-batches", "records/s", "higher", series, sides, what, limit=limit)]


def _rate(count: int, began: float, cpu_s: float) -> Sample:
    """Return records/s, with the client's CPU time, which shows whether the client is the bottleneck."""
    used_s = time.process_time() - cpu_s
    return Sample(count / (time.perf_counter() - began), figures={"cpu_s_client": used_s / count * 1e6})


async def small(run: Run) -> Sequence[Result]:
    """Measure values of 100 B."""
    return await _pipelined(run, "produce-pipelined-100", 100, 2_000_000, None)


async def large(run: Run) -> Sequence[Result]:
    """Measure values of 1 KiB."""
    return await _pipelined(run, "produce-pipelined-1k", 1024, 300_000, None)


async def small_lz4(run: Run) -> Sequence[Result]:
    """Measure values of 100 B, compressed by the producer."""
    return await _pipelined(run, "produce-pipelined-100-lz4", 100, 500_000, "lz4")


async def large_lz4(run: Run) -> Sequence[Result]:
    """Measure values of 1 KiB, compressed by the producer."""
    return await _pipelined(run, "produce-pipelined-1k-lz4", 1024, 100_000, "lz4")


async def _pipelined(run: Run, case: str, size: int, count: int, codec: str | None) -> Sequence[Result]:
    """No peer takes this many records per call, so uncompressed writes are compared with the disk."""
    values = payloads(size, compressible=codec is not None)

    async def plain() -> Sample:
        return Sample(count / await asyncio.to_thread(plain_files.write_s, run.directory, count * size, 3))

    async with run.ours() as ours, ours.client.producer(compression_type=codec) as producer:
        works: dict[str, Once] = {
            ours.name: partial(_produced, producer, await ours.target(), values, count, ours.pids)
        }
        series = await run.in_turn(works if codec else {**works, "plain": plain})
        limit = run.limits.records(size) if codec else Limit(series.pop("plain").value, plain_files.WHAT)
        content = "compressible text" if codec else "random bytes"
        what = (
            f"{size} B ({content}), batches of 1 MiB, codec {codec or 'none'}, one client process, "
            f"pipelined, {count:,} per repeat; CPU in seconds per million records"
        )
        return [run.result(case, "records/s", "higher", series, Sides(ours), what, limit=limit)]


async def _produced(
    producer: AsyncProducer, topic: str, values: Sequence[bytes], count: int, pids: Sequence[int]
) -> Sample:
    before = [machine.cpu_s(pid) for pid in (*pids, os.getpid())]
    elapsed_s = await produce(producer, topic, values, count // len(values))
    after = [machine.cpu_s(pid) for pid in (*pids, os.getpid())]
    used = [(later - earlier) / count * 1e6 for earlier, later in zip(before, after, strict=True)]
    names = [f"cpu_s_n{number + 1}" for number in range(len(pids))] + ["cpu_s_client"]
    mb_per_s = count * len(values[0]) / elapsed_s / 1e6
    return Sample(count / elapsed_s, figures={"mb_per_s": mb_per_s, **dict(zip(names, used, strict=True))})


async def _published(side: NatsCluster, values: Sequence[bytes]) -> Sample:
    """Publish the values in turn to the newest stream of NATS; return records/s."""
    async with connected(await side.addresses()) as stream:
        await stream.publish(side.stream, values[0])
        futures: list[asyncio.Future[Any]] = []
        began, cpu_s = time.perf_counter(), time.process_time()
        while len(futures) < _NATS_RECORDS and time.perf_counter() < began + _NATS_S:
            payload = values[len(futures) % len(values)]
            futures.append(await publish_async(stream, side.stream, payload))
        await asyncio.gather(*futures)
        return _rate(len(futures), began, cpu_s)
