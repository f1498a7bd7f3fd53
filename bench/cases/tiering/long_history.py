"""A topic whose history is ten times its local window: disk, replacement, replay, memory and writers."""

from __future__ import annotations

import asyncio
import os
import statistics
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench import machine
from bench.cases.tiering.history import (
    CONDITIONS,
    RECORD_BYTES,
    WINDOW_BYTES,
    History,
    once,
    replace_node,
    sampled,
    tiered_history,
)
from bench.cases.tiering.store import Store, has_store, object_store
from bench.load.workers import Workers, workers
from bench.measure import CLIENT_CORES, Sample, Series, open_loop
from bench.result import Better, Result
from bench.run import AllSeries, Run, Sides
from bench.sides import Ours
from quorumlog.local.process import NodeProcess

NAMES: Final = tuple(
    f"tiering-{name}"
    for name in ("disk", "replace", "memory", "replay", "writes-replay", "writes-outage", "backlog")
)
_TIMES: Final = 10
_DELAY_S: Final = 0.03
_THREADS: Final = 8  # as many as a node's downloads
_PER_S: Final = 200.0
_SECONDS: Final = 6.0
_BACKLOG_BYTES: Final = 1 << 30
_DRAIN_S: Final = 600.0


async def measured(run: Run) -> Sequence[Result]:
    """Measure everything on one cluster, since it takes long to fill."""
    if not (has_store(run) and run.has_room(_TIMES * WINDOW_BYTES)):
        return []
    async with object_store(run) as store, run.ours() as ours:
        await store.attach(run, ours)
        history = await tiered_history(ours, 1)
        job = {"addresses": await ours.addresses(), "target": history.topic, "bucket": store.url}
        async with workers(1, job, "replayer") as replayer:
            work = _Work(run, ours, store, history, replayer)
            for step in (work.grow, work.replay, work.write, work.drain):
                await step()
            return work.results


class _Work:
    """The steps of the case. Each continues with the cluster that the one before has left."""

    def __init__(self, run: Run, ours: Ours, store: Store, history: History, replayer: Workers) -> None:
        self.results: list[Result] = []
        self._run, self._ours, self._store = run, ours, store
        self._history, self._replayer = history, replayer
        self._remote: dict[str, int] = {}  # the offsets that are in the store
        self._local: dict[str, int] = {}
        self._before_mb: list[float] = []  # each node's memory before the outage

    async def grow(self) -> None:
        """Measure the disk and the replacement of a follower, at one window of history and at ten."""
        ours, history, replacements = self._ours, self._history, []

        async def replace() -> Sample:
            node = (await ours.followers())[0]
            return Sample(await replace_node(ours, node.node_id), figures={"copied_mb": _disk_mb(node)})

        for times in (1, _TIMES):
            async with sampled(lambda: max(map(_disk_mb, ours.nodes)), 0.5) as growing_mb:
                await history.grow_to(times * WINDOW_BYTES)
                await history.tiered()
            settled_mb = max(map(_disk_mb, ours.nodes))
            replacements.append(await self._run.repeat(replace))
        tiered = (await ours.client.describe_topic(history.topic)).tiered
        assert tiered is not None
        self._remote = {"first": 0, "end": int(0.99 * tiered.remote_bytes) // RECORD_BYTES}
        self._local = {"first": history.ends[0] - WINDOW_BYTES // RECORD_BYTES, "end": history.ends[0]}
        figures = {"peak_while_writing_mb": max(growing_mb), "remote_mb": tiered.remote_bytes / 1e6}
        what = "the fullest node's files once uploads have ended"
        self._add("disk", "MB", once(settled_mb), {"window": once(WINDOW_BYTES / 1e6)}, what, figures)
        what = "from the request to add an emptied follower until it votes"
        self._add("replace", "s", replacements[1], {"one window": replacements[0]}, what)

    async def replay(self) -> None:
        """Measure a follower that has loaded the S3 client, but has not read from the store yet."""
        node = (await self._ours.followers())[0]
        remote, local = ({**offsets, "node": node.node_id} for offsets in (self._remote, self._local))
        await self._store.shape(delay_s=_DELAY_S)
        async with (
            sampled(partial(machine.anonymous_mb, node.pid), 0.05) as memory_mb,
            sampled(partial(_disk_mb, node), 0.5) as disk_mb,
        ):
            await self._replayer.all(remote)
        figures = {"before_mb": memory_mb[0], "peak_disk_mb": max(disk_mb)}
        what = "the peak growth of a follower's anonymous memory during its first remote replay"
        self._add("memory", "MB", once(max(memory_mb) - memory_mb[0]), {}, what, figures)
        orders: dict[str, Mapping[str, object]] = {"remote": remote, "download": {"threads": _THREADS}}
        orders["local"] = {**local, "seconds": 3}
        works = {name: partial(self._read, node, order) for name, order in orders.items()}
        series = await self._run.in_turn(works, warms_up=False)
        what = (
            f"one consumer, by batches, from a follower; {_DELAY_S * 1000:g} ms more per request; "
            f"download: the same objects, whole, by boto3 in {_THREADS} threads; local: the window"
        )
        self._add("replay", "MB/s", series.pop("remote"), series, what, better="higher")

    async def write(self) -> None:
        """Measure writes to another topic while a consumer reads from the leader, and during an outage."""
        ours, topic = self._ours, await self._ours.target()
        reading = {"node": await ours.leader(), "seconds": _SECONDS + 1}
        async with ours.client.producer() as producer:

            async def beside(offsets: Mapping[str, int] | None = None) -> Sample:
                order = {**reading, **(offsets or {})}
                load = asyncio.create_task(self._replayer.all(order)) if offsets else None
                await asyncio.sleep(0.5)
                loop = await open_loop(
                    partial(producer.send, topic, bytes(100)), per_s=_PER_S, seconds=_SECONDS
                )
                figures = {"read_mb_per_s": _rate((await load)[0])} if load else {}
                return Sample(statistics.quantiles(loop.times_s, n=100)[-1] * 1000, loop.times_s, figures)

            loads = {"idle": None, "remote": self._remote, "local replay": self._local}
            series = await self._run.in_turn({name: partial(beside, each) for name, each in loads.items()})
            what = f"p99 of 100 B at {_PER_S:g}/s for {_SECONDS:g} s (open loop)"
            beside_replay = f"{what}, beside an unpaced replay from the leader"
            self._add("writes-replay", "ms", series.pop("remote"), series, beside_replay)
            idle = await self._run.repeat(beside)  # again, because the speed of the cores drifts
            self._before_mb = [machine.anonymous_mb(each.pid) for each in ours.nodes]
            await self._store.shape(is_down=True)
            await self._history.grow_to(self._history.size_bytes + _BACKLOG_BYTES)
            await self._history.tiered()
            before = await self._store.shape(is_down=True)
            uncached = {**self._remote, "first": self._remote["end"] * 9 // 10}
            series = await self._run.in_turn({"outage": beside, "with a reader": partial(beside, uncached)})
            figures = {"refused_requests": await self._store.shape(is_down=True) - before}
        what += ", while the store closes every connection and uploads are due; a reader waits for the store"
        self._add("writes-outage", "ms", series.pop("outage"), {"idle": idle, **series}, what, figures)

    async def drain(self) -> None:
        """End the outage, and measure the nodes' memory until the backlog is uploaded."""
        ours, began_s = self._ours, time.perf_counter()

        def growth_mb() -> float:
            pairs = zip(ours.nodes, self._before_mb, strict=True)
            return max(machine.anonymous_mb(node.pid) - before for node, before in pairs)

        async def backlog_mb() -> float:
            tiered = (await ours.client.describe_topic(self._history.topic)).tiered
            return tiered.backlog_bytes / 1e6 if tiered else 0

        figures = {"backlog_mb": await backlog_mb()}
        await self._store.shape()
        async with sampled(growth_mb, 0.1) as grown_mb, asyncio.timeout(_DRAIN_S):
            while await backlog_mb():  # noqa: ASYNC110 - no event reports it
                await asyncio.sleep(0.5)
        figures["drained_s"] = time.perf_counter() - began_s
        what = "the largest growth of a node's anonymous memory, from an outage until its backlog is gone"
        self._add("backlog", "MB", once(max(grown_mb)), {}, what, figures)

    async def _read(self, node: NodeProcess, order: Mapping[str, object]) -> Sample:
        others = [each.pid for each in self._ours.nodes if each is not node]
        pids = {"node": [node.pid], "other_nodes": others} | {k: [v] for k, v in self._store.pids.items()}
        before_s = {name: sum(map(machine.cpu_s, each)) for name, each in pids.items()}
        (answer,) = await self._replayer.all(order)
        spent_s = {name: sum(map(machine.cpu_s, each)) - before_s[name] for name, each in pids.items()}
        spent_s["reader"] = answer["cpu_s"]
        figures = {f"{name}_cpu_s_per_gb": each / answer["bytes"] * 1e9 for name, each in spent_s.items()}
        return Sample(_rate(answer), figures=figures | {CLIENT_CORES: answer["cpu_s"] / answer["elapsed_s"]})

    def _add(
        self,
        name: str,
        unit: str,
        own: Series,
        others: AllSeries,
        what: str,
        figures: Mapping[str, Any] | None = None,
        *,
        better: Better = "lower",
    ) -> None:
        series, what = {self._ours.name: own, **others}, f"{what}; {_TIMES} windows of history; {CONDITIONS}"
        figures = {**(figures or {}), "load_average": os.getloadavg()[0]}
        self._run.say(f"  {name}: {', '.join(f'{side} {each.value:.4g}' for side, each in series.items())}")
        self.results.append(
            self._run.result(
                f"tiering-{name}", unit, better, series, Sides(self._ours), what, figures=figures
            )
        )


def _rate(answer: Mapping[str, float]) -> float:
    return answer["bytes"] / 1e6 / answer["elapsed_s"]


def _disk_mb(node: NodeProcess) -> float:
    """Return the space that a node's files take, including open ones without a name, such as its cache."""
    blocks, data = {}, str(node.data.resolve())
    for path in (*node.data.rglob("*"), *Path(f"/proc/{node.pid}/fd").iterdir()):
        with suppress(FileNotFoundError):
            if os.path.realpath(path).startswith(data):
                state = path.stat()
                blocks[state.st_ino] = state.st_blocks
    return sum(blocks.values()) * 512 / 1e6
