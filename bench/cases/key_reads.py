"""Reads of one key in topics of several sizes, through Python, gRPC and HTTP, beside PostgreSQL and NATS.

Each read is of a random key, whose records are spread over the whole topic, and checks every value.
GIB scales all sizes.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, TypeAlias

from bench.load.key_calls import INTERFACES, KeyCalls, NatsCalls, our_calls, postgres_history
from bench.measure import Sample, Series, closed_loop
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected, publish_async
from bench.peers.primaries import postgres_pool
from bench.result import Result
from bench.run import AllSeries, Once, Run, Sides
from bench.sides import Ours
from quorumlog.client import ProducerRecord

_Read: TypeAlias = Callable[[str, str], Awaitable[Sequence[bytes | None]]]

HTTP: Final = {"http.records": "true"}
_PARTITIONS: Final = 16
_READS: Final = 50  # per repeat
_REPEAT_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class _Shape:
    """Record number n has the key n modulo `keys`, and n as its value."""

    count: int
    per_key: int = 20
    at_a_time: int = 50_000  # in one call of the producer

    @property
    def keys(self) -> int:
        return self.count // self.per_key


_SHAPES: Final = {
    "1e5": _Shape(100_000),
    "1e6": _Shape(1_000_000),
    "5e6": _Shape(5_000_000),
    "entity": _Shape(100_000, per_key=200),
    "small": _Shape(100_000, at_a_time=64),
    "files": _Shape(1_000_000, at_a_time=1_000),  # each call fills a segment of 64 KiB
}
# By row: our work, the work that it is compared with, and what they are. "{}" is the interface.
_ROWS: Final = {
    "5e6": ("5e6 {}", "5e6 postgres", "a key's 20 records among 5 million"),
    "restarted": ("restarted {}", "5e6 postgres", "the same, from the first read after all nodes restarted"),
    "1e6": ("1e6 {}", "1e6 nats", "a key's 20 records among a million; NATS: a filtered consumer"),
    "growth": ("5e6 {}", "1e5 {}", "a key's 20 records among 5 million; peer: among 100,000"),
    "unknown": ("unknown-5e6 {}", "unknown-1e5 {}", "an unknown key among 5 million; peer: among 100,000"),
    "newest": ("newest {}", "newest nats", "a key's newest record among a million; NATS: a direct get"),
    "entity": ("entity {}", "entity postgres", "a key's 200 records among 100,000"),
    "small": ("small {}", "small postgres", "a key's 20 records among 100,000, in batches of four"),
    "files": ("files {}", "1e6 {}", "20 records among a million in a thousand segments; peer: in a few"),
}
NAMES: Final = ("key-reads-first", *(f"key-reads-{row}-{each}" for row in _ROWS for each in INTERFACES))


async def measured(run: Run) -> Sequence[Result]:
    """Measure all rows in turns. Only the thousand segments have a cluster of their own."""
    scale = run.log_bytes / Run.log_bytes
    shapes = {
        name: replace(each, count=max(1, round(each.keys * scale)) * each.per_key)
        for name, each in _SHAPES.items()
    }
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("nats", "postgres", settings=HTTP))
        segmented = await stack.enter_async_context(run.ours(settings={**HTTP, "log.segment_bytes": "64KiB"}))
        works, first_s = await _of_peers(stack, sides, shapes), {}
        for name, shape in shapes.items():
            ours = segmented if name == "files" else sides.ours
            await _fill(ours, name, shape)
            first_s[name] = await index_on_all_nodes(ours, name)
            for interface, calls in (await our_calls(stack, ours)).items():
                works |= {f"{work} {interface}": once for work, once in _works(calls, name, shape).items()}
        series = await run.in_turn(works)
        series |= await _restarted(run, stack, sides.ours, shapes["5e6"])
    first = {sides.ours.name: Series(first_s["5e6"])}
    what = "the first read by key among 5 million records, on each node"
    results = [run.result(NAMES[0], "s", "lower", first, sides, what)]
    for row, (own, other, what) in _ROWS.items():
        for interface in INTERFACES:
            compared = {sides.ours.name: series[own.format(interface)]}
            if other.format(interface) in series:
                compared[other.removesuffix(" {}").split()[-1]] = series[other.format(interface)]
            about = f"{what}; 100 B, {_PARTITIONS} partitions" + f"; sizes times {scale:.3g}" * (scale != 1)
            results.append(run.result(f"key-reads-{row}-{interface}", "ms", "lower", compared, sides, about))
    return results


async def index_on_all_nodes(ours: Ours, topic: str) -> list[float]:
    """Read a key on each node in turn. Return how many seconds each has taken."""
    await ours.settled()
    times_s = []
    for node in ours.nodes:
        began_s = time.perf_counter()
        await ours.client.read_last(topic, b"unknown", from_node=node.node_id)
        times_s.append(time.perf_counter() - began_s)
    return times_s


def _works(calls: KeyCalls, name: str, shape: _Shape) -> dict[str, Once]:
    works = {name: _reading(calls.history, name, shape)}
    if name == "1e6":
        works["newest"] = _reading(calls.newest, name, shape, last=1)
    if name in ("1e5", "5e6"):
        works[f"unknown-{name}"] = _reading(calls.history, name, shape, is_known=False)
    return works


async def _restarted(run: Run, stack: AsyncExitStack, ours: Ours, shape: _Shape) -> AllSeries:
    for node in ours.nodes:
        await ours.stop(node.node_id)
    for node in ours.nodes:
        node.start()
    await ours.settled()
    calls = await our_calls(stack, ours)
    works = {f"restarted {name}": _reading(each.history, "5e6", shape) for name, each in calls.items()}
    return await run.in_turn(works, warms_up=False)


def _reading(read: _Read, target: str, shape: _Shape, *, last: int = 0, is_known: bool = True) -> Once:
    async def repeat() -> Sample:
        found = []

        async def one() -> None:
            key = random.randrange(shape.keys) + (0 if is_known else shape.count)
            found.append((key, await read(target, str(key))))

        loop = await closed_loop(one, _READS, most_s=_REPEAT_S)
        for key, values in found:
            assert values == [*map(_value, range(key, shape.count, shape.keys))][-last:], f"{target}: {key}"
        return Sample(loop.median_ms, loop.times_s, {"first_ms": 1000 * loop.times_s[0]})

    return repeat


def _value(number: int) -> bytes:
    return b"%100d" % number


async def _fill(ours: Ours, topic: str, shape: _Shape) -> None:
    await ours.client.create_topic(topic, _PARTITIONS)
    async with ours.client.producer() as producer:
        for first in range(0, shape.count, shape.at_a_time):
            numbers = range(first, min(first + shape.at_a_time, shape.count))
            records = [ProducerRecord(_value(each), b"%d" % (each % shape.keys)) for each in numbers]
            await producer.send_records(topic, records)


async def _of_peers(stack: AsyncExitStack, sides: Sides, shapes: dict[str, _Shape]) -> dict[str, Once]:
    works = {}
    for side in sides.peers:
        if side.name == "postgres":
            pool = await stack.enter_async_context(postgres_pool((await side.addresses())[0]))
            for name in "5e6", "entity", "small":
                await _fill_table(pool, table := f"keys_{name}", shapes[name])
                works[f"{name} postgres"] = _reading(partial(postgres_history, pool), table, shapes[name])
        elif isinstance(side, NatsCluster) and side.name == "nats":
            stream, shape = await side.target(keyed=True), shapes["1e6"]
            streams = await stack.enter_async_context(connected(await side.addresses()))
            for first in range(0, shape.count, shape.at_a_time):
                numbers = range(first, min(first + shape.at_a_time, shape.count))
                acks = [
                    await publish_async(streams, f"{stream}.{n % shape.keys}", _value(n)) for n in numbers
                ]
                await asyncio.gather(*acks)
            await side.settled()
            works["1e6 nats"] = _reading(NatsCalls(streams).history, stream, shape)
            works["newest nats"] = _reading(NatsCalls(streams).newest, stream, shape, last=1)
    return works


async def _fill_table(pool: Any, table: str, shape: _Shape) -> None:
    await pool.execute(
        f"create table {table} as select id, (id % {shape.keys})::text as key, "
        f"lpad(id::text, 100)::bytea as value from generate_series(0, {shape.count - 1}) id"
    )
    await pool.execute(f"create index on {table} (key, id)")
    await pool.execute(f"vacuum analyze {table}")
