"""Event streams that all follow a whole topic, beside subscribers to a stream that NATS republishes.

All readers are on the leader. A round fails unless each of them gets every record, once.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, TypeAlias

from nats.js import api

from bench import machine
from bench.load.background import due_times
from bench.load.event_streams import record_of
from bench.load.workers import client_cores, workers
from bench.measure import Sample
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected, publish_async
from bench.result import Result
from bench.run import Run
from bench.sides import USUAL, Ours, Side

_SECONDS: Final = 2
_HTTP: Final = {**USUAL, "http.records": "true"}
_LOADS: Final = {"event-streams-200": (200, 200), "event-streams-1000": (1_000, 50)}  # streams, records/s
NAMES: Final = tuple(_LOADS)

# The readers' job, and a function that sends a value without waiting for its acknowledgement.
_Feed: TypeAlias = tuple[dict[str, str], Callable[[bytes], Awaitable[object]]]


async def measured(run: Run) -> Sequence[Result]:
    """Measure the median time from a record's planned sending to its deliveries."""
    results = []
    async with run.sides("nats", settings=_HTTP) as sides:
        for case, (streams, per_s) in _LOADS.items():
            works = {side.name: partial(_round, side, streams, per_s) for side in sides}
            series = await run.in_turn(works, warms_up=False)
            what = f"median delivery to {streams:,} event streams without a key, {per_s} records/s of 100 B"
            results.append(run.result(case, "ms", "lower", series, sides, what))
    return results


async def _round(side: Side, streams: int, per_s: int) -> Sample:
    async with _feed(side) as (job, send):
        pid = side.pid_of(await side.leader())

        async def write() -> float:
            number, began_s, cpu_s = 0, time.perf_counter(), machine.cpu_s(pid)
            async for due_s in due_times(per_s, _SECONDS):
                await send(record_of(number, due_s, 1)[0])
                number += 1
            return (machine.cpu_s(pid) - cpu_s) / (time.perf_counter() - began_s)

        async with workers(1, {**job, "streams": streams, "keyed": False}, "event_streams") as readers:
            (delivered,), cores = await asyncio.gather(readers.all({"count": per_s * _SECONDS}), write())
    times_s = delivered["times_s"]
    return Sample(
        1000 * statistics.median(times_s), times_s, {"leader_cores": cores, **client_cores([delivered])}
    )


@asynccontextmanager
async def _feed(side: Side) -> AsyncIterator[_Feed]:
    if isinstance(side, Ours):
        topic, address = await side.target(), side.nodes[await side.leader()].addresses.http
        async with side.client.producer() as producer:
            yield {"job": "follow", "address": address, "topic": topic}, partial(producer.submit, topic)
        return
    assert isinstance(side, NatsCluster)
    subject = await side.target(republish=api.RePublish(src=">", dest="live.>"))
    addresses = await side.addresses()
    async with connected(addresses) as stream:
        job = {"job": "subscribe", "address": addresses[0], "topic": f"live.{subject}"}
        yield job, partial(publish_async, stream, subject)
        await stream.publish_async_completed()
