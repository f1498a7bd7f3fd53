"""Acknowledged writes of 100 B: one at a time, also on a busy machine; 64 at once; and at a fixed rate."""

from __future__ import annotations

import asyncio
import itertools
import os
import statistics
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

from bench import machine
from bench.floor import DESCRIPTION, floor
from bench.load.writers import Write, writer
from bench.measure import Sample, closed_loop, open_loop
from bench.result import Limit, Result
from bench.run import Once, Run, Sides
from bench.sides import Side, our_side

PAYLOAD = bytes(100)
_PEERS = ("etcd", "nats")
_ALL_PEERS = (*_PEERS, "postgres", "valkey")
_COUNT = 300
_PARTITIONS = 12
_HEADERS = {"type": b"order", "source": b"web"}
_AT_ONCE = 64
_PER_S = 100.0  # well below the throughput of each side
_SECONDS = 2.0
# It ends when its stdin is closed.
_COMPUTE = """
import os, sys, threading
threading.Thread(target=lambda: (sys.stdin.read(), os._exit(0))).start()
while True: pass
"""


@asynccontextmanager
async def connected(sides: Sides, callers: int = 1) -> AsyncIterator[dict[str, Write]]:
    """Open a writer for each side; return them by the names of the sides."""
    async with AsyncExitStack() as stack:
        writes = {}
        for side in sides:
            target = await side.target()
            opened = writer(side.kind, await side.addresses(), target, callers=callers)
            writes[side.name] = await stack.enter_async_context(opened)
        yield writes


async def awaited(run: Run) -> Sequence[Result]:
    """Measure one write at a time on an idle cluster."""
    return [await _awaited(run, "produce-awaited", "")]


async def awaited_busy(run: Run) -> Sequence[Result]:
    """Measure the same while other programs use every core: what costs CPU shows here."""
    async with neighbours(cores := os.cpu_count() or 1):
        return [await _awaited(run, "produce-busy", f"beside {cores} busy processes, ")]


async def _awaited(run: Run, case: str, conditions: str) -> Result:
    async with (
        run.sides(*_ALL_PEERS) as sides,
        connected(sides) as writes,
        floor(run.directory) as least,
    ):
        works = {side.name: partial(_singly, writes[side.name], side.pids) for side in sides}
        series = await run.in_turn({**works, "floor": partial(_singly, least.write, least.pids)})
        lowest = series.pop("floor")
        limit = Limit(lowest.value, DESCRIPTION)
        figures = {f"floor_{name}": lowest.figure(name) for name in lowest.figures}
        what = f"{conditions}100 B, batch 1, one client, one at a time, {_COUNT} per repeat"
        what += "; value is the median latency"
        return run.result(case, "ms", "lower", series, sides, what, limit=limit, figures=figures)


async def keyed(run: Run) -> Sequence[Result]:
    """Measure one write at a time with a key and headers on many partitions, beside the bare write."""
    async with run.ours() as ours, ours.client.producer() as producer:
        many, one, numbers = await ours.target(_PARTITIONS), await ours.target(), itertools.count()
        writes: dict[str, Write] = {
            ours.name: lambda value: producer.send(many, value, b"user-%d" % next(numbers), _HEADERS),
            "bare write": lambda value: producer.send(one, value),
        }
        series = await run.in_turn({name: partial(_singly, each, ours.pids) for name, each in writes.items()})
        what = (
            f"100 B with a new key each time and {len(_HEADERS)} headers, {_PARTITIONS} partitions, "
            f"one at a time, {_COUNT} per repeat; value is the median latency; bare write: only the value, "
            "one partition"
        )
        return [run.result("produce-keyed", "ms", "lower", series, Sides(ours), what)]


async def transports(run: Run) -> Sequence[Result]:
    """Measure one write at a time with TLS and over gRPC, beside the fast wire without TLS."""
    variants = {"TLS": (True, True), "gRPC": (False, False), "gRPC with TLS": (True, False)}
    async with AsyncExitStack() as stack:
        usual = await stack.enter_async_context(run.ours())
        clusters = {usual.name: usual}
        for name, (tls, wire) in variants.items():
            directory = stack.enter_context(run.new_directory())
            clusters[name] = await stack.enter_async_context(our_side(directory, tls=tls, wire=wire))
        works: dict[str, Once] = {}
        for name, ours in clusters.items():
            producer = await stack.enter_async_context(ours.client.producer())
            works[name] = partial(_singly, partial(producer.send, await ours.target()), ours.pids)
        what = (
            f"100 B, one at a time, {_COUNT} per repeat; value is the median latency on the fast wire; "
            "TLS: mutual, for the client and between the nodes"
        )
        return [run.result("produce-transports", "ms", "lower", await run.in_turn(works), Sides(usual), what)]


async def _singly(write: Write, pids: Sequence[int]) -> Sample:
    """Write one by one; the figures are the CPU time of each process."""
    processes = [os.getpid(), *pids]
    before = [machine.cpu_s(pid) for pid in processes]
    loop = await closed_loop(lambda: write(PAYLOAD), _COUNT)
    client, *nodes = (
        (machine.cpu_s(pid) - cpu_s) / len(loop.times_s) * 1e6
        for pid, cpu_s in zip(processes, before, strict=True)
    )
    if not nodes:
        return loop.latency()
    leader, *followers = sorted(nodes, reverse=True)
    figures = {
        "cpu_us": client + sum(nodes),
        "cpu_us_client": client,
        "cpu_us_leader": leader,
        "cpu_us_follower": statistics.mean(followers),
    }
    return Sample(loop.median_ms, loop.times_s, figures)


@asynccontextmanager
async def neighbours(count: int) -> AsyncIterator[None]:
    """Run so many processes that compute without end."""
    async with AsyncExitStack() as stack:
        for _ in range(count):
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-c", _COMPUTE), stdin=asyncio.subprocess.PIPE
            )
            assert process.stdin is not None
            stack.push_async_callback(process.wait)
            stack.callback(process.stdin.close)
        yield


async def at_rate(run: Run) -> Sequence[Result]:
    """Measure writes at a fixed rate; latency counts from the planned time of each."""
    async with run.sides(*_PEERS) as sides, connected(sides) as writes, floor(run.directory) as least:

        async def once(write: Write) -> Sample:
            return (await open_loop(lambda: write(PAYLOAD), per_s=_PER_S, seconds=_SECONDS)).latency()

        writes["floor"] = least.write
        series = await run.in_turn({name: partial(once, write) for name, write in writes.items()})
        what = f"100 B, one client, open loop at {_PER_S:g}/s for {_SECONDS:g} s; value is the median latency"
        limit = Limit(series.pop("floor").value, DESCRIPTION)
        return [run.result("produce-at-rate", "ms", "lower", series, sides, what, limit=limit)]


async def concurrent(run: Run) -> Sequence[Result]:
    """Measure concurrent writes: coroutines on one client, each with one write at a time."""
    async with run.sides(*_ALL_PEERS) as sides, connected(sides, _AT_ONCE) as writes:

        async def once(side: Side) -> Sample:
            write = writes[side.name]
            loop = await closed_loop(lambda: write(PAYLOAD), 6400, at_once=_AT_ONCE, most_s=2.0)
            return loop.throughput()

        series = await run.alternate(sides, once)
        what = (
            f"100 B, one client, {_AT_ONCE} coroutines each awaiting its own, at most 6,400 or 2 s per repeat"
        )
        limit = run.limits.calls()
        return [run.result("produce-concurrent", "produces/s", "higher", series, sides, what, limit=limit)]
