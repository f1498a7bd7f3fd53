"""The peak memory of nodes that are sized for the supported minimum, under many bulk clients."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Final

from bench import machine
from bench.load.workers import workers
from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, our_side
from quorumlog.node.config.resources import MEMORY_BYTES_MIN

_LOADS: Final = "wire", "grpc", "records", "kafka", "replay-wire", "replay-grpc"
_CLIENTS: Final = 200
_MEGABYTES: Final = 3  # per client
_PARTITIONS: Final = 6
_SMALL_WRITE_S: Final = 0.1


async def peaks(run: Run) -> Sequence[Result]:
    """Run the loads in turn on the same nodes, beside a small writer."""
    figures: dict[str, float] = {}
    with run.new_directory() as directory:
        async with our_side(
            directory, settings={"limits.memory": f"{MEMORY_BYTES_MIN}B"}, kafka=True
        ) as ours:
            topic = await ours.target(_PARTITIONS)
            term = await _term(ours)
            for load in _LOADS:
                longest_s = await _longest_small_write_s(ours, topic, load)
                peak_mb = max(map(machine.peak_mb, ours.pids))
                figures[f"{load}/small_write_s"] = longest_s
                run.say(f"  {load}: peak so far {peak_mb:.0f} MB, longest small write {longest_s:.1f} s")
            figures["elections"] = await _term(ours) - term
    series = Series()
    series.add(Sample(100 * peak_mb * 1e6 / MEMORY_BYTES_MIN))
    what = f"the highest peak of a node's resident memory under {_CLIENTS} bulk clients of each kind"
    sides = Sides(ours)
    return [
        run.result(
            "small-nodes", "% of the limit", "lower", {ours.name: series}, sides, what, figures=figures
        )
    ]


async def _term(ours: Ours) -> int:
    return max(node.term for node in (await ours.client.status()).nodes)


async def _longest_small_write_s(ours: Ours, topic: str, load: str) -> float:
    kafka = ",".join(node.addresses.kafka for node in ours.nodes)
    job = {"addresses": await ours.addresses(), "kafka": kafka, "target": topic}
    other = await ours.target()
    longest_s = 0.0
    async with workers(1, job, "bulk") as bulk, ours.client.producer() as producer:
        running = asyncio.create_task(bulk.all({"load": load, "clients": _CLIENTS, "megabytes": _MEGABYTES}))
        while not running.done():
            began_s = time.perf_counter()
            await producer.send(other, b"small")
            longest_s = max(longest_s, time.perf_counter() - began_s)
            await asyncio.sleep(_SMALL_WRITE_S)
    (answer,) = running.result()
    if errors := answer["errors"]:
        raise RuntimeError(f"{load}: {len(errors)} clients failed, the first with {errors[0]}")
    return longest_s
