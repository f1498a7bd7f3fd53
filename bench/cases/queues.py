"""Queues: jobs that are acknowledged one by one."""

from __future__ import annotations

from collections.abc import Sequence

from bench.load.workers import client_cores, workers
from bench.measure import Sample
from bench.peers.nats import NatsCluster
from bench.result import Result
from bench.run import Run
from bench.sides import Ours, Side

_JOBS = 20_000
_PROCESSES = 2


async def jobs(run: Run) -> Sequence[Result]:
    """Measure ten workers in two processes, which wait until each acknowledgement is committed."""
    async with run.sides("nats") as sides:

        async def once(side: Side) -> Sample:
            target = await _filled(side)
            job = {"job": "jobs", "kind": side.kind, "addresses": await side.addresses(), "target": target}
            async with workers(_PROCESSES, job) as working:
                answers = await working.all({"count": _JOBS // _PROCESSES})
            began_s = min(answer["began_s"] for answer in answers)
            ended_s = max(answer["times_s"][0] for answer in answers)
            # The workers idle after their last job.
            cores = client_cores([{**answer, "ended_s": ended_s} for answer in answers])
            return Sample(_JOBS / (ended_s - began_s), figures=cores)

        series = await run.alternate(sides, once)
        what = (
            f"100 B, {_JOBS:,} jobs per repeat, {_PROCESSES} processes with 5 workers each, 50 jobs at "
            "a time each, every acknowledgement awaited; NATS: push consumer with explicit, confirmed acks"
        )
        return [run.result("queue-jobs", "jobs/s", "higher", series, sides, what)]


async def _filled(side: Side) -> str:
    """Return a new topic with all jobs."""
    if isinstance(side, NatsCluster):
        target = await side.target()
        await side.fill(bytes(100), _JOBS)
        return target
    assert isinstance(side, Ours)
    target = await side.target(4)
    async with side.client.producer() as producer:
        for partition in range(4):
            await producer.send_many(target, [bytes(100)] * (_JOBS // 4), partition=partition)
    return target
