"""Reads at random offsets: they must not slow down in a long log, or far from its end."""

from __future__ import annotations

import random
import statistics
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

from nats.js import JetStreamContext

from bench.measure import Sample, closed_loop
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected
from bench.result import Result
from bench.run import AllSeries, Once, Run, Sides
from bench.sides import Ours, Side
from quorumlog.client.aio import connection_of
from quorumlog.proto import service_pb2

_SMALL = 10_000
_LARGE = 10_000_000
_READS = 400
_BATCH_BYTES = 64 * 1024  # a read returns a whole batch; with full ones it would mostly copy 1 MiB
_AT_A_TIME = 10_000


async def random_reads(run: Run) -> Sequence[Result]:
    """Measure two clusters in turn, one with a log a thousand times as long. Peers have the short log."""
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("nats"))
        ours = sides.ours
        long_log = await stack.enter_async_context(run.ours())
        works = {str(_SMALL): await _of_ours(ours, _SMALL), str(_LARGE): await _of_ours(long_log, _LARGE)}
        for side in sides.peers:
            works[side.name] = await _of_peer(stack, side)
        series = await run.in_turn(works)
        small = {ours.name: series[str(_SMALL)], **{side.name: series[side.name] for side in sides.peers}}
        large = {ours.name: series[str(_LARGE)]}
        alone = Sides(ours, absent=["peers have the short log only: filling this one takes them minutes"])
        return [
            _result(run, sides, "random-reads-1e4", _SMALL, small),
            _result(run, alone, "random-reads-1e7", _LARGE, large),
        ]


def _result(run: Run, sides: Sides, case: str, count: int, series: AllSeries) -> Result:
    what = (
        f"a log of {count:,} records of 100 B in batches of 64 KiB, Fetch of one batch at a random offset, "
        f"from a follower, one at a time, {_READS} per repeat; value is the median latency, first_tenth_ms "
        "and last_tenth_ms those of reads near the log's beginning and end; NATS: a direct get of one "
        "message by its sequence, from any replica"
    )
    return run.result(case, "ms", "lower", series, sides, what, limit=run.limits.call())


async def _of_ours(ours: Ours, count: int) -> Once:
    """Fill a topic, and return a function that reads it from a follower."""
    topic = await ours.target()
    values = [bytes(100)] * _AT_A_TIME
    async with ours.client.producer(max_batch_size=_BATCH_BYTES) as producer:
        for _ in range(count // _AT_A_TIME):
            await producer.submit_many(topic, values)
    await ours.settled()
    follower = (await ours.followers())[0]
    fetch = partial(connection_of(ours.client).call, node=follower.client_address)
    return partial(_read, fetch, topic, count)


async def _of_peer(stack: AsyncExitStack, side: Side) -> Once:
    """Fill a stream, and return a function that reads it over its own connection."""
    assert isinstance(side, NatsCluster)
    subject = await side.target()
    await side.fill(bytes(100), _SMALL)
    await side.settled()
    stream = await stack.enter_async_context(connected(await side.addresses()))
    return partial(_get, stream, subject)


async def _get(stream: JetStreamContext, name: str) -> Sample:
    async def get() -> None:
        sequence = random.randrange(_SMALL) + 1  # streams count from 1
        message = await stream.get_msg(name, sequence, direct=True)
        assert message.seq == sequence, message

    return (await closed_loop(get, _READS)).latency()


async def _read(fetch: Any, topic: str, count: int) -> Sample:
    times_s: list[float] = []
    tenths: dict[int, list[float]] = {}
    for _ in range(_READS):
        offset = random.randrange(count)
        request = service_pb2.FetchRequest(topic=topic, offset=offset, max_bytes=1)
        began_s = time.perf_counter()
        answer = await fetch(request)
        took_s = time.perf_counter() - began_s
        batch = answer.batches[0]
        assert batch.base_offset <= offset < batch.base_offset + batch.header.count
        times_s.append(took_s)
        tenths.setdefault(offset * 10 // count, []).append(took_s)
    median_ms = {tenth: statistics.median(some) * 1000 for tenth, some in tenths.items()}
    figures = {"first_tenth_ms": median_ms[0], "last_tenth_ms": median_ms[9]}
    return Sample(statistics.median(times_s) * 1000, times_s, figures)
