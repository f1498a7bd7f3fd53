"""Consuming: throughput from the start of a topic, and latency at its end."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial

from bench import machine
from bench.floor import DESCRIPTION, floor
from bench.load.readers import Read, reader
from bench.load.replays import REPLAYS
from bench.load.stamps import age_s, stamp
from bench.measure import Sample, Series, open_loop
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected
from bench.result import Limit, Result
from bench.run import Once, Run, Sides
from bench.sides import Ours, Side
from quorumlog.local.process import NodeProcess

_RECORDS = 500_000
_NATS_RECORDS = 100_000
_SIZE = 100
_PER_S = 200.0
_SECONDS = 2.0


async def from_start(run: Run) -> Sequence[Result]:
    """Measure reading as records, as batches, and with an empty page cache."""
    async with run.sides("nats") as sides:
        topic = await sides.ours.target()
        async with sides.ours.client.producer() as producer:
            await producer.send_many(topic, [bytes(_SIZE)] * _RECORDS)
        follower = (await sides.ours.followers())[0]
        await _fill(sides)

        async def once(side: Side) -> Sample:
            if isinstance(side, NatsCluster):
                elapsed_s = await REPLAYS[side.kind](await side.addresses(), side.stream, _NATS_RECORDS)
                return Sample(_NATS_RECORDS / elapsed_s)
            return await _records(sides.ours, topic, follower)

        async def cold() -> Sample:
            machine.drop_cached(follower.data)
            return await _records(sides.ours, topic, follower)

        what = f"100 B, batches of 1 MiB, one consumer, {_RECORDS:,} per repeat"
        results = [_throughput(run, "consume-follower", await run.alternate(sides, once), sides, what)]
        alone = Sides(sides.ours)
        batches = await run.repeat(lambda: _batches(sides.ours, topic, follower))
        what_batches = f"{what}, as batches of columns"
        results.append(
            _throughput(run, "consume-follower-batches", {"quorumlog": batches}, alone, what_batches)
        )
        colds = {"quorumlog": await run.repeat(cold)}
        what_cold = f"{what}, page cache dropped"
        results.append(_throughput(run, "consume-follower-cold", colds, alone, what_cold))
        return results


def _throughput(run: Run, case: str, series: dict[str, Series], sides: Sides, what: str) -> Result:
    limit = run.limits.records(_SIZE)
    where = f"{what}; from a follower, from the start"
    return run.result(case, "records/s", "higher", series, sides, where, limit=limit)


async def _records(ours: Ours, topic: str, follower: NodeProcess) -> Sample:
    began, seen = time.perf_counter(), 0
    async with ours.client.consumer(topic, end="latest", from_node=follower.node_id) as consumer:
        async for _record in consumer:  # one step per record, like the callback of NATS
            seen += 1
    assert seen == _RECORDS, seen
    return Sample(seen / (time.perf_counter() - began))


async def _batches(ours: Ours, topic: str, follower: NodeProcess) -> Sample:
    began, seen = time.perf_counter(), 0
    async with ours.client.consumer(topic, end="latest", from_node=follower.node_id) as consumer:
        async for batch in consumer.batches():
            seen += len(batch.values)
    assert seen == _RECORDS, seen
    return Sample(seen / (time.perf_counter() - began))


async def _fill(sides: Sides) -> None:
    """Write the messages for the consumers of peers."""
    for side in sides.peers:
        assert isinstance(side, NatsCluster)
        await side.target()
        await side.fill(bytes(_SIZE), _NATS_RECORDS)


# Latency at the end of a topic.


async def tail(run: Run) -> Sequence[Result]:
    """Measure the time from sending to reading a record."""
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("nats"))
        topic = await sides.ours.target()
        producer = await stack.enter_async_context(sides.ours.client.producer())
        follower = (await sides.ours.followers())[0]
        least = await stack.enter_async_context(floor(run.directory))
        read_least = await stack.enter_async_context(least.consumer())

        async def once(side: Side) -> Sample:
            if isinstance(side, NatsCluster):
                return await _tail_of_nats(side)
            consumer = sides.ours.client.consumer(
                topic, start="latest", from_node=follower.node_id, consistency="committed"
            )
            async with consumer:
                values = (record.value async for record in consumer)
                return await _timed(values, lambda payload: producer.send(topic, payload))

        works: dict[str, Once] = {side.name: partial(once, side) for side in sides}
        series = await run.in_turn({**works, "floor": lambda: _timed(_values(read_least), least.write)})
        what = (
            f"100 B, one producer at {_PER_S:g}/s for {_SECONDS:g} s (open loop), one consumer of a follower "
            "at the end of the topic; value is the median latency from the planned time of sending to reading"
            "; NATS: a push consumer, connected to a follower"
        )
        limit = Limit(series.pop("floor").value, DESCRIPTION)
        return [run.result("consume-tail", "ms", "lower", series, sides, what, limit=limit)]


async def _timed(values: AsyncIterator[bytes | None], write: Callable[[bytes], Awaitable[object]]) -> Sample:
    """Write stamped records at a fixed rate, and measure their age on arrival."""
    count = round(_PER_S * _SECONDS)
    times_s: list[float] = []

    async def read() -> None:
        async with aclosing(values) as arriving:  # type: ignore[type-var]
            async for value in arriving:
                times_s.append(age_s(value))
                if len(times_s) == count:
                    return

    reading = asyncio.create_task(read())
    began_s = time.perf_counter() + 0.05
    stamps = (stamp(began_s + number / _PER_S) for number in range(count))
    await open_loop(lambda: write(next(stamps)), per_s=_PER_S, seconds=_SECONDS, began_s=began_s)
    await asyncio.wait_for(reading, 30)
    times_s.sort()
    return Sample(times_s[len(times_s) // 2] * 1000, times_s)


async def _tail_of_nats(side: NatsCluster) -> Sample:
    """Publish to the leader, and read from a follower by a push consumer, which needs no requests."""
    addresses = await side.addresses()
    async with connected(addresses) as stream, reader(side.kind, addresses[1:], side.stream) as read:
        return await _timed(_values(read), lambda payload: stream.publish(side.stream, payload))


async def _values(read: Read) -> AsyncIterator[bytes | None]:
    while True:
        yield await read()
