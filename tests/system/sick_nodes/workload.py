"""Workload: all clients of a scenario. It has its own process, because a stuck client cannot be closed."""

from __future__ import annotations

import asyncio
import logging
import os
import re
import ssl
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, aclosing, suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.request import urlopen

from quorumlog.client import AsyncClient, Client, OutcomeUnknown, Tls
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from tests.support.waiting import UNIT_S, NeverHappened, until
from tests.system.sick_nodes.feed import Feed
from tests.system.sick_nodes.probe import Access, Probe, Result, Variant
from tests.system.sick_nodes.programs import FEED, INTERVAL_S, KEY, MARKER, OUTPUT, PROGRAMS, STREAMING, Steps

LOAD_BYTES_PER_S = 250_000
_OBSERVE_S = 10.0  # at least: longer than the timeouts of peer connections, attempts and reconnecting members
_NEW_AT_ONCE = 6
_START_S = 60 * UNIT_S


@dataclass(frozen=True)
class Plan:
    access: Access
    servers: list[str]  # for the feeds, which connect directly; the sick node is the first
    tls: Tls | None  # for the feeds and the metrics
    http_address: str  # of the sick node
    is_frozen: bool
    seed: int
    pause_s_max: float
    steady_pause_s: float
    log: Path


def serve(plan: Plan, pipe: Connection) -> None:
    """Report when the old clients run, wait for the fault, and send the results. The parent then kills it."""
    os.setsid()
    logging.basicConfig(filename=plan.log, level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    if not plan.access.has_grpcio:
        _fork_after_using_grpcio(plan)

    async def run() -> None:
        workload = Workload(plan)
        try:
            pipe.send(await workload.start())
            await asyncio.to_thread(pipe.recv)
            pipe.send(await workload.observe())
            pipe.recv()
        except Exception:
            logging.exception("the workload failed")
        finally:
            os._exit(1)

    asyncio.run(run())


def _fork_after_using_grpcio(plan: Plan) -> None:
    """Return in a child, in which grpcio cannot work."""
    with Client(plan.servers, fast_wire=False) as client:
        client.list_topics()
    if child := os.fork():
        os.waitpid(child, 0)
        os._exit(1)


class Workload:
    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._records, self._names = Feed(), Feed()
        self._tasks: dict[Probe, asyncio.Task[None]] = {}
        self._feeder = Result("feed", "direct")
        self._ending: set[Probe] = set()  # these stop as soon as they make steady progress
        self._feeding: list[asyncio.Task[None]] = []

    async def start(self) -> list[Result]:
        """Start the feeds and the old clients. Return the results of those that fail without a fault."""
        await self._start_feeds()
        await _happens(lambda: bool(self._records.acknowledged_s), _START_S)
        for probe in self._probes("old"):
            if _must_read_sick_node(probe):
                self._follow(probe, await self._on_sick_node(probe))
        for probe in self._probes("old"):  # afterwards, or their streams would be counted
            if not _must_read_sick_node(probe):
                self._follow(probe, self._steps(probe))
        await self._settle(_START_S)
        for probe in self._tasks:
            probe.result.pause_s = 0.0
        return [probe.result for probe in self._tasks if probe.result.problems]

    async def observe(self) -> list[Result]:
        """Start the new clients once a stale result would show, and wait until all have recovered."""
        fault_s, pause_s_max = time.monotonic(), self._plan.pause_s_max
        feeds = (self._records, self._names)
        if not await _happens(lambda: all(feed.exposes(fault_s) for feed in feeds), pause_s_max + _OBSERVE_S):
            self._feeder.fail("stalled", "no write was acknowledged after the fault")
        await asyncio.gather(self._end_old(fault_s + _OBSERVE_S), self._start_new())
        await self._settle(2 * pause_s_max)
        for probe in self._tasks:
            if probe.result.pause_s > pause_s_max:
                probe.fail("paused", f"{probe.result.pause_s:.1f} s, limit {pause_s_max:g} s")
        return [self._feeder, *(probe.result for probe in self._tasks)]

    async def _end_old(self, at_s: float) -> None:
        old = list(self._tasks)
        await asyncio.sleep(at_s - time.monotonic())
        for probe in old:
            probe.expect_steps()
        self._ending.update(old)

    async def _start_new(self) -> None:
        """Start a few at a time: all at once would measure the processor. Stuck ones only slow the others."""
        started: list[asyncio.Task[None]] = []
        for probe in self._probes("new"):
            self._follow(probe, self._steps(probe))
            self._ending.add(probe)
            started.append(self._tasks[probe])
            await _happens(lambda: sum(not task.done() for task in started) < _NEW_AT_ONCE, 1.0)

    async def _settle(self, timeout_s: float) -> None:
        waiting = set(self._tasks)

        def have_recovered() -> bool:
            waiting.difference_update(
                [each for each in waiting if each.is_steady or self._tasks[each].done()]
            )
            return not waiting

        await _happens(have_recovered, timeout_s)
        for probe in waiting:
            probe.fail("no steady progress", f"{probe.measure():.1f} s behind at the end")

    async def _start_feeds(self) -> None:
        client = AsyncClient(self._plan.servers[::-1], tls=self._plan.tls)
        await client.connect()
        for topic in (FEED, OUTPUT, "load"):
            await client.create_topic(topic)
        producer, bulk = client.producer(), client.producer()
        block = bytes(LOAD_BYTES_PER_S // 20)

        async def create_marker(number: int) -> None:
            while True:
                with suppress(OutcomeUnknown):
                    await client.commit_offsets(f"{MARKER}{number}", {(FEED, 0): 0})
                    await client.ensure_topic(f"{MARKER}{number}")
                    return

        for feeding in (
            self._records.run(lambda number: producer.send(FEED, b"%d" % number, KEY), INTERVAL_S),
            self._names.run(create_marker, 1.0),
            Feed().run(lambda _: bulk.submit("load", block), 1 / 20),
        ):
            self._feeding.append(asyncio.create_task(_reporting(self._feeder, feeding)))

    def _probe(self, kind: str, variant: Variant) -> Probe:
        probe = Probe(kind, variant, self._plan.access, self._records, self._names)
        probe.steady_pause_s = self._plan.steady_pause_s
        return probe

    def _probes(self, age: str) -> Iterator[Probe]:
        """Yield each pair of addresses, API and wire for each kind. The next seed has the other triples."""
        access = self._plan.access
        for index, addresses in enumerate(access.servers):
            if (age, addresses) == ("new", "one") and self._plan.is_frozen:
                continue  # nothing can tell such a client where the other nodes are
            wires = ("fast", "grpc") if (index + self._plan.seed) % 2 else ("grpc", "fast")
            if not access.has_grpcio:
                wires = ("fast", "fast")
            for kind in PROGRAMS:
                if kind not in ("cli", "kafka"):
                    for api, wire in zip(("sync", "async"), wires, strict=True):
                        yield self._probe(kind, Variant(age, addresses, api, wire))
            if access.has_cli and age == "new":
                yield self._probe("cli", Variant(age, addresses, "cli", "fast"))
            if access.kafka:
                yield self._probe("kafka", Variant(age, addresses, "sync", "kafka"))

    async def _steps(self, probe: Probe) -> Steps:
        async with probe.client() as client, aclosing(PROGRAMS[probe.result.kind](probe, client)) as steps:
            async for number in steps:
                yield number

    async def _on_sick_node(self, probe: Probe) -> Steps:
        """Restart a reader until it has chosen the node that will be sick, as that node's metrics show."""
        async with asyncio.timeout(_START_S):
            while True:
                before = await asyncio.to_thread(self._streams)
                steps = self._steps(probe)
                with _preferring_first_address():
                    await anext(steps)
                if await asyncio.to_thread(self._streams) > before:
                    return steps
                await steps.aclose()

    def _streams(self) -> float:
        tls = self._plan.tls
        url = f"{'https' if tls else 'http'}://{self._plan.http_address}/metrics"
        context = ssl.create_default_context(cafile=tls.ca) if tls else None
        with urlopen(url, timeout=_START_S, context=context) as response:
            metrics = response.read().decode()
        return sum(
            map(float, re.findall(r'^quorumlog_streams\{.*FetchStream".*\} (\S+)', metrics, re.MULTILINE))
        )

    def _follow(self, probe: Probe, steps: Steps) -> None:
        async def follow() -> None:
            try:
                async for number in steps:
                    probe.advance(number)
                    if probe.is_steady and probe in self._ending:
                        break
            finally:
                probe.measure()  # the wait for an error is a pause, too
            await steps.aclose()  # a client that has passed leaves the processor to the others

        self._tasks[probe] = asyncio.create_task(_reporting(probe.result, follow()))


def _must_read_sick_node(probe: Probe) -> bool:
    return probe.result.kind in STREAMING and probe.variant.addresses != "healthy"


def _preferring_first_address() -> AbstractContextManager[object]:
    """Fix the random draw by which new readers choose a node."""
    initialize = ReplicaChoice.__init__

    def fixed(choice: ReplicaChoice, *arguments: Any) -> None:
        initialize(choice, *arguments)
        choice._spread = 0

    return patch.object(ReplicaChoice, "__init__", fixed)


async def _reporting(result: Result, work: Coroutine[Any, Any, None]) -> None:
    try:
        await work
    except Exception as error:
        logging.exception("%s-%s failed", result.kind, result.variant)
        result.fail(f"raised {type(error).__name__}", str(error))


async def _happens(condition: Callable[[], bool], timeout_s: float) -> bool:
    try:
        return await until(condition, units=timeout_s / UNIT_S, pause_s=0.05)
    except NeverHappened:
        return False
