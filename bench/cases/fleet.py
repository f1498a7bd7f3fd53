"""A fleet of clients, as web workers are: they start, idle, write now and then, and lose their leader."""

from __future__ import annotations

import asyncio
import math
import resource
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from bench import machine
from bench.footprint import unary_calls
from bench.load.workers import Workers, workers
from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides
from quorumlog.local.cluster import ProcessCluster
from quorumlog.local.observer import ClusterObserver
from quorumlog.local.process import NodeProcess

_PROCESSES = 4
_START_S = 10
_SETTLE_S = 10  # for the calls and connections that a new client makes in the background
_IDLE_S = 10
_INTERVAL_S = 2
_WRITE_S = 30
_KILL_AFTER_S = 10
_ROWS = {
    "fleet-start-calls": ("calls", f"unary calls per client, until {_SETTLE_S} s after the first writes"),
    "fleet-failover-calls": ("calls", f"unary calls per client in the {_WRITE_S} s around a failover"),
    "fleet-connections": ("connections", "connections per client that only writes"),
    "fleet-start": ("s", f"the longest first write, if all start within {_START_S} s"),
    "fleet-failover": ("s", f"the longest write if the leader is killed; each writes every {_INTERVAL_S} s"),
    "fleet-idle": ("% of a core", "CPU of the leader while all are idle"),
}
NAMES = tuple(_ROWS)


async def measured(run: Run) -> Sequence[Result]:
    """Each repeat has new nodes and clients, and no warm-up: their start is part of the work."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    per_process = math.ceil(run.clients / _PROCESSES)
    count = per_process * _PROCESSES
    series = {name: Series() for name in NAMES}
    for _ in range(run.repeats):
        async with run.ours() as ours:
            job = {"addresses": await ours.addresses(), "target": await ours.target(), "clients": per_process}
            await ours.client.close()  # or their calls would count
            await ours.observer.client.close()
            async with workers(_PROCESSES, job, "fleet") as processes:
                fleet = _Fleet(processes, count, ours.nodes)
                samples = await fleet.start() | await fleet.idle() | await fleet.fail_over()
        for name, sample in samples.items():
            series[name].add(sample)
            figures = ", ".join(f"{key} {value:.3g}" for key, value in sample.figures.items())
            run.say(f"    {name}: {sample.value:.3g}  {figures}")
    about = f"{count} clients in {_PROCESSES} processes"
    return [
        run.result(name, unit, "lower", {ours.name: series[name]}, Sides(ours), f"{about}; {what}")
        for name, (unit, what) in _ROWS.items()
    ]


@dataclass(frozen=True)
class _Fleet:
    """Each phase returns its samples by name."""

    processes: Workers
    count: int
    nodes: ProcessCluster

    async def start(self) -> dict[str, Sample]:
        before = _calls(self.nodes)
        async with self._costs(list(self.nodes)) as costs:
            spans = await self._write(1, _START_S)
        await asyncio.sleep(_SETTLE_S)
        times_s = [ended_s - began_s for began_s, ended_s in spans]
        return {
            "fleet-start": Sample(max(times_s), times_s, costs),
            "fleet-start-calls": self._per_client(_calls(self.nodes) - before),
        }

    async def idle(self) -> dict[str, Sample]:
        leader = await self._leader()
        before = _calls(self.nodes)
        async with self._costs([leader]) as costs:
            await asyncio.sleep(_IDLE_S)
        costs["calls_per_client"] = self._per_client(_calls(self.nodes) - before).value
        return {
            "fleet-idle": Sample(100 * costs["nodes_cpu_s"] / costs["elapsed_s"], figures=costs),
            "fleet-connections": Sample((await self._totals())["connections"] / self.count),
        }

    async def fail_over(self) -> dict[str, Sample]:
        leader = await self._leader()
        others = [node for node in self.nodes if node is not leader]
        before = _calls(self.nodes)
        async with self._costs(others) as costs:
            writing = asyncio.create_task(self._write(_WRITE_S // _INTERVAL_S, _INTERVAL_S))
            await asyncio.sleep(_KILL_AFTER_S)
            at_leader = _calls([leader])
            leader.kill()
            killed_s = time.perf_counter()
            spans = await writing
        times_s = [ended_s - began_s for began_s, ended_s in spans if ended_s > killed_s]
        return {
            "fleet-failover": Sample(max(times_s), times_s, costs),
            "fleet-failover-calls": self._per_client(at_leader + _calls(others) - before),
        }

    async def _leader(self) -> NodeProcess:
        """Find it anew, since the fleet's start can cause an election."""
        async with ClusterObserver(self.nodes) as observer:
            return self.nodes[(await observer.leader()).node_id]

    async def _write(self, writes: int, interval_s: float) -> list[tuple[float, float]]:
        answers = await self.processes.all({"writes": writes, "interval_s": interval_s})
        return [span for each in answers for span in each["writes"]]

    async def _totals(self) -> dict[str, float]:
        answers = await self.processes.all({"writes": 0, "interval_s": 0})
        return {key: sum(each[key] for each in answers) for key in ("errors", "cpu_s", "connections")}

    @asynccontextmanager
    async def _costs(self, nodes: Sequence[NodeProcess]) -> AsyncIterator[dict[str, float]]:
        """Yield figures that are filled in at the end of the block."""

        async def read() -> dict[str, float]:
            totals = await self._totals()
            return {
                "errors": totals["errors"],
                "fleet_cpu_s": totals["cpu_s"],
                "nodes_cpu_s": sum(machine.cpu_s(node.pid) for node in nodes),
                "elapsed_s": time.perf_counter(),
            }

        costs = await read()
        yield costs
        for key, value in (await read()).items():
            costs[key] = value - costs[key]

    def _per_client(self, calls: Counter[str]) -> Sample:
        by_method = {method: count / self.count for method, count in calls.most_common()}
        return Sample(calls.total() / self.count, figures=by_method)


def _calls(nodes: Iterable[NodeProcess]) -> Counter[str]:
    return unary_calls(node.addresses.http for node in nodes)
