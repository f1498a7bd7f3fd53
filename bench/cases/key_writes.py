"""Conditional appends beside NATS's, and what the key index costs the plain writes of its topic."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final, TypeAlias

from bench.cases.key_reads import HTTP, index_on_all_nodes
from bench.cases.keyed import random_key
from bench.load.key_calls import INTERFACES, NatsCalls, our_calls
from bench.measure import Sample, closed_loop
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected
from bench.result import Result
from bench.run import Once, Run, Sides
from bench.sides import Ours
from quorumlog.client import AsyncProducer, ProducerRecord

_Update: TypeAlias = Callable[[str, bytes], Awaitable[object]]

_CALLERS: Final = 16
_UPDATES: Final = 50  # of each caller, per repeat
_KEYS: Final = [str(each) for each in range(_CALLERS)]
_VALUE: Final = b"x" * 100
_PARTITIONS: Final = 16
_WRITING_S: Final = 2.0  # the index is extended once a second
# By name: how many callers await their writes, and the records of one call.
_WRITERS: Final = {"small": (64, 1), "large": (4, 5_000)}

APPENDS: Final = tuple(f"key-appends-{each}" for each in (*INTERFACES, "table"))
WRITES: Final = tuple(f"key-writes-{each}" for each in _WRITERS)


async def appends(run: Run) -> Sequence[Result]:
    """Measure callers that each read and update a key of their own, all in one partition."""
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("nats", settings=HTTP))
        ours, updates = sides.ours, dict[str, _Update]()
        for name, calls in (await our_calls(stack, ours)).items():
            updates[name] = partial(calls.update, topic := await ours.target())
            for key in _KEYS:
                await ours.client.append(topic, _VALUE, key=key.encode())
        table = await stack.enter_async_context(ours.client.table(await ours.target()))
        updates["table"] = lambda key, value: table.update(key.encode(), lambda _: value)
        for side in sides.peers:
            assert isinstance(side, NatsCluster)
            stream = await side.target(keyed=True)
            streams = await stack.enter_async_context(connected(await side.addresses()))
            updates[side.name] = partial(NatsCalls(streams).update, stream)
            for key in _KEYS:
                await streams.publish(f"{stream}.{key}", _VALUE)
        series = await run.in_turn({name: partial(_updating, each) for name, each in updates.items()})
    peers = {side.name: series[side.name] for side in sides.peers}
    what = f"{_CALLERS} callers each read a key's newest record, and append if it is unchanged; 100 B"
    return [
        run.result(
            case, "updates/s", "higher", {ours.name: series[case.split("-")[-1]], **peers}, sides, what
        )
        for case in APPENDS
    ]


async def _updating(update: _Update) -> Sample:
    began_s = time.perf_counter()
    loops = await asyncio.gather(*(closed_loop(partial(update, key, _VALUE), _UPDATES) for key in _KEYS))
    times_s = [each for loop in loops for each in loop.times_s]
    return Sample(len(times_s) / (time.perf_counter() - began_s), times_s)


async def writes(run: Run) -> Sequence[Result]:
    """Measure writes to a topic that all nodes index, and to one that nobody reads by key."""
    results = []
    async with run.ours() as ours, ours.client.producer() as producer:
        for case, (callers, count) in zip(WRITES, _WRITERS.values(), strict=True):
            indexed, plain = await ours.target(_PARTITIONS), await ours.target(_PARTITIONS)
            await index_on_all_nodes(ours, indexed)
            works: dict[str, Once] = {
                ours.name: partial(
                    _indexing, ours, indexed, partial(_writing, producer, indexed, callers, count)
                ),
                "no index": partial(_writing, producer, plain, callers, count),
            }
            what = (
                f"{callers} callers each await {count:,} x 100 B with random keys, {_PARTITIONS} partitions"
            )
            results.append(
                run.result(case, "records/s", "higher", await run.in_turn(works), Sides(ours), what)
            )
    return results


async def _indexing(ours: Ours, topic: str, write: Once) -> Sample:
    """Write, and then let the indexes catch up, so that they do not delay the other topic's turn."""
    sample = await write()
    sample.figures["catch_up_s"] = sum(await index_on_all_nodes(ours, topic))
    return sample


async def _writing(producer: AsyncProducer, topic: str, callers: int, count: int) -> Sample:
    records = [ProducerRecord(_VALUE, random_key()) for _ in range(count)]

    def write() -> Awaitable[object]:
        if count == 1:
            return producer.send(topic, _VALUE, key=random_key())
        return producer.send_records(topic, records)

    loop = await closed_loop(write, 10**9, at_once=callers, most_s=_WRITING_S)
    return Sample(loop.per_s * count, loop.times_s)
