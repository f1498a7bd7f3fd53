"""Pauses of writes: when the leader is killed, when it freezes, and when it hands over."""

from __future__ import annotations

import asyncio
import datetime as dt
import itertools
import os
import re
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import TypeAlias

from bench.load.writers import Write, writer
from bench.measure import Sample, Series, with_client_cores
from bench.result import Limit, Result
from bench.run import Run
from bench.sides import Ours, Side

_TIMES = 30
_PEERS_EVERY = 3  # peers repeat it ten times, since each takes up to ten seconds
_AFTER = 20  # acknowledgements that prove that writes continue
_ATTEMPT_S = 0.25  # for clients of peers, which wait for seconds without a leader
_PAYLOAD = bytes(100)
_ELECTION = "election_ms"
_ELECTED = re.compile(r"^(\S+ \S+) INFO .* became leader in term", re.MULTILINE)

Undo: TypeAlias = Callable[[], Awaitable[None]]
# Takes the name of the leader; returns a function that undoes the interruption.
Interruption: TypeAlias = Callable[[Side, str], Awaitable[Undo]]


class Probe:
    """A client that writes one record after the other, and saves the times of acknowledgements."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._acknowledged = asyncio.Event()
        self.acknowledged_s: list[float] = []

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            await self._write(_PAYLOAD)
            self.acknowledged_s.append(time.perf_counter())
            self._acknowledged.set()

    async def more(self, count: int) -> None:
        """Wait for `count` more acknowledgements."""
        wanted = len(self.acknowledged_s) + count
        while len(self.acknowledged_s) < wanted:
            self._acknowledged.clear()
            await self._acknowledged.wait()

    def gap_s(self, since_s: float) -> float:
        """Return the longest time without an acknowledgement since a given time."""
        times_s = [since_s, *(each for each in self.acknowledged_s if each > since_s)]
        return max(later - earlier for earlier, later in itertools.pairwise(times_s))


@asynccontextmanager
async def probing(write: Write) -> AsyncIterator[Probe]:
    """Write while the block runs."""
    probe = Probe(write)
    task = asyncio.create_task(probe.run())
    try:
        yield probe
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def killed(run: Run) -> Sequence[Result]:
    """Kill the leader with SIGKILL, and restart it afterwards."""
    what = "the leader is killed with SIGKILL"
    return [await _gaps(run, "failover", what, _kill)]


async def frozen(run: Run) -> Sequence[Result]:
    """Stop the leader with SIGSTOP, so that its connections stay open.

    It is replaced by a new process afterwards. A resumed one would extend its election timeouts, because its
    peers' messages seem late, and so affect the next repeat.
    """
    result = await _gaps(run, "failover-frozen", "the leader is frozen with SIGSTOP", _freeze)
    election = Limit(result.ours.figure(_ELECTION), "the time until another node logs that it leads")
    return [replace(result, limit=election)]


async def transferred(run: Run) -> Sequence[Result]:
    """Move leadership, as before maintenance."""
    return [await _gaps(run, "transfer", "the leader hands over", _transfer)]


async def _kill(side: Side, leader: str) -> Undo:
    await side.kill(leader)
    return partial(_restart, side, leader)


async def _restart(side: Side, name: str) -> None:
    await side.kill(name)
    side.start(name)


async def _freeze(side: Side, leader: str) -> Undo:
    os.kill(side.pid_of(leader), signal.SIGSTOP)
    return partial(_restart, side, leader)


async def _transfer(side: Side, _leader: str) -> Undo:
    await side.transfer()
    return side.settled


async def _gaps(run: Run, case: str, what: str, interrupt: Interruption) -> Result:
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("etcd", "nats"))
        writes: dict[str, Write] = {}
        for side in sides:
            target = await side.target()
            opened = writer(side.kind, await side.addresses(), target, attempt_s=_ATTEMPT_S)
            writes[side.name] = await stack.enter_async_context(opened)
        series = {side.name: Series() for side in sides}
        for number in range(_TIMES):
            for side in sides:
                if side is sides.ours or number % _PEERS_EVERY == 0:
                    series[side.name].add(await with_client_cores(_gap(side, writes[side.name], interrupt)))
        conditions = (
            f"{what} while one client writes 100 B, one after the other; the longest time between two "
            f"acknowledgements, {_TIMES} times, peers {-(-_TIMES // _PEERS_EVERY)} times"
        )
        limit = run.changeover_limit()
        return run.result(case, "ms", "lower", series, sides, conditions, limit=limit)


async def _gap(side: Side, write: Write, interrupt: Interruption) -> Sample:
    await side.settled()
    async with probing(write) as probe:
        await probe.more(_AFTER)
        before = await side.leader()
        began_s, began_at = time.perf_counter(), dt.datetime.now()
        undo = await interrupt(side, before)
        try:
            await probe.more(_AFTER)
        finally:
            await undo()
        gap_s = probe.gap_s(began_s)
    assert await side.leader() != before, f"{before} still leads"
    figures = {_ELECTION: _election_ms(side, began_at)} if isinstance(side, Ours) else {}
    return Sample(gap_s * 1000, [gap_s], figures)


def _election_ms(ours: Ours, since: dt.datetime) -> float:
    """Return how long after `since` a node logged that it became the leader."""
    stamps = (stamp for node in ours.nodes for stamp in _ELECTED.findall(node.log.read_text()))
    after_s = [(dt.datetime.fromisoformat(stamp) - since).total_seconds() for stamp in stamps]
    return min(each for each in after_s if each > -0.001) * 1000  # the log rounds down to a millisecond
