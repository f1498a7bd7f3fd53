"""Writes with random keys over many partitions, beside the same on one partition, and beside NATS."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final, TypeVar

from bench.cases.keyed import ONE, random_key
from bench.load.stamps import stamp
from bench.load.workers import Workers, workers
from bench.measure import Sample, closed_loop
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected, publish_async
from bench.result import Result
from bench.run import Once, Run
from quorumlog.client import AsyncProducer

NAMES: Final = (
    *("keyed-send-100", "keyed-send-1000", "keyed-send-topics"),
    *("keyed-followed-100", "keyed-followed-1000", "keyed-submit-100", "keyed-submit-1000"),
)

_T = TypeVar("_T")

_COROUTINES, _SENDS = 64, 6_400
_SUBMITS = 100_000
_FOLLOWERS = 4
_VALUE = stamp(0.0).ljust(100, b"\0")
_WORK: Final = {
    "send": f"{_COROUTINES} coroutines each awaiting its write, {_SENDS:,} per repeat",
    "followed": f"{_COROUTINES} coroutines, until {_FOLLOWERS} consumer processes have all records",
    "submit": f"pipelined, one call and one awaited acknowledgement per record, {_SUBMITS:,} per repeat",
}


async def writes(run: Run) -> Sequence[Result]:
    """Measure awaited and pipelined writes. NATS has one stream with 100 subjects."""
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("nats"))
        ours = sides.ours
        producer = await stack.enter_async_context(ours.client.producer())
        works: dict[str, Once] = {}
        for count in 1, 100, 1000:
            topic, followed = await ours.target(count), await ours.target(count)
            job = {"job": "tail", "kind": ours.kind, "addresses": await ours.addresses(), "target": followed}
            readers = await stack.enter_async_context(workers(_FOLLOWERS, {**job, "consumers": 1}))
            works[f"send-{count}"] = partial(_awaited, partial(_send, producer, [topic]))
            works[f"followed-{count}"] = partial(_followed, partial(_send, producer, [followed]), readers)
            works[f"submit-{count}"] = partial(_pipelined, partial(_submit, producer, topic))
        topics = [await ours.target() for _ in range(100)]
        works["send-topics"] = partial(_awaited, partial(_send, producer, topics))
        for side in sides.peers:
            assert isinstance(side, NatsCluster)
            name = await side.target(keyed=True)
            stream = await stack.enter_async_context(connected(await side.addresses()))
            works[f"send-100 {side.name}"] = partial(_awaited, _to_subjects(stream.publish, name))
            submit = _to_subjects(partial(publish_async, stream), name)
            works[f"submit-100 {side.name}"] = partial(_pipelined, submit)
        series = await run.in_turn(works)
    results = []
    for case in NAMES:
        _, kind, _ = case.split("-")
        work = case.removeprefix("keyed-")
        compared = {ours.name: series[work], ONE: series[f"{kind}-1"]}
        compared |= {
            each.name: series[key] for each in sides.peers if (key := f"{work} {each.name}") in series
        }
        what = f"100 B with random keys, one client; {_WORK[kind]}"
        results.append(run.result(case, "records/s", "higher", compared, sides, what))
    return results


def _send(producer: AsyncProducer, topics: Sequence[str]) -> Awaitable[object]:
    return producer.send(random.choice(topics), _VALUE, key=random_key())


def _submit(producer: AsyncProducer, topic: str) -> Awaitable[Awaitable[object]]:
    return producer.submit(topic, _VALUE, key=random_key())


def _to_subjects(publish: Callable[[str, bytes], Awaitable[_T]], stream: str) -> Callable[[], Awaitable[_T]]:
    return lambda: publish(f"{stream}.{random.getrandbits(32) % 100}", _VALUE)


async def _awaited(write: Callable[[], Awaitable[object]]) -> Sample:
    return (await closed_loop(write, _SENDS, at_once=_COROUTINES)).throughput()


async def _followed(write: Callable[[], Awaitable[object]], readers: Workers) -> Sample:
    began_s = time.perf_counter()
    _, answers = await asyncio.gather(_awaited(write), readers.all({"count": _SENDS}))
    return Sample(_SENDS / (max(each["ended_s"] for each in answers) - began_s))


async def _pipelined(submit: Callable[[], Awaitable[Awaitable[object]]]) -> Sample:
    began_s = time.perf_counter()
    for acknowledgement in [await submit() for _ in range(_SUBMITS)]:
        await acknowledgement
    return Sample(_SUBMITS / (time.perf_counter() - began_s))
