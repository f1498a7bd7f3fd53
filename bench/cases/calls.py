"""Function calls for each acknowledged write: a measure of CPU cost that varies less than times do."""

from __future__ import annotations

import asyncio
import os
import signal
import statistics
from collections.abc import Sequence
from pathlib import Path

from bench.measure import Sample, closed_loop
from bench.result import Result
from bench.run import Run
from bench.sides import Ours

_COUNTING = Path(__file__).parents[1] / "counting"  # has a sitecustomize.py
_COUNT = 300
_WAIT_S = 10.0
_LOOK_AGAIN_S = 0.01


async def produces(run: Run) -> Sequence[Result]:
    """Count the calls in the main threads of the leader and its followers, for awaited writes of 100 B."""
    async with run.sides() as sides:
        ours = sides.ours
        await _restart(ours, run.directory)
        topic, leader = await ours.target(), ours.nodes[await ours.leader()].pid
        async with ours.client.producer() as producer:

            async def once() -> Sample:
                before = await _calls(ours.pids, run.directory)
                await closed_loop(lambda: producer.send(topic, bytes(100)), _COUNT)
                after = await _calls(ours.pids, run.directory)
                each = {pid: (after[pid] - before[pid]) / _COUNT for pid in ours.pids}
                follower = statistics.mean(calls for pid, calls in each.items() if pid != leader)
                return Sample(each[leader], figures={"calls_follower": follower})

            series = {ours.name: await run.repeat(once)}
        what = f"calls of functions at the leader for each awaited produce of 100 B, {_COUNT} per repeat"
        return [run.result("produce-calls", "calls", "lower", series, sides, what)]


async def _restart(ours: Ours, directory: Path) -> None:
    """Start the nodes again, each with a count of its calls."""
    for node in ours.nodes:
        await ours.kill(node.node_id)
        node.environment = {"PYTHONPATH": str(_COUNTING), "QUORUMLOG_CALLS": str(directory)}
        node.start()
        await ours.settled()


async def _calls(pids: Sequence[int], directory: Path) -> dict[int, int]:
    """Return how many calls each node has made."""
    files = {pid: directory / str(pid) for pid in pids}
    for pid, file in files.items():
        file.unlink(missing_ok=True)
        os.kill(pid, signal.SIGUSR2)
    async with asyncio.timeout(_WAIT_S):
        while not all(file.exists() for file in files.values()):  # noqa: ASYNC110 - no event says it
            await asyncio.sleep(_LOOK_AGAIN_S)
    return {pid: int(file.read_text()) for pid, file in files.items()}
