"""Scripts with consumers of a queue: what happens when the leader changes."""

from __future__ import annotations

import asyncio
from collections import Counter
from unittest.mock import patch

import pytest

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.node.service.group.queue import dispatcher
from tests.explore.simulation.program import Program
from tests.explore.simulation.run import TOPIC
from tests.support.raft.play import Play


class Worker:
    """A process that takes its time with each job."""

    def __init__(self, play: Play, name: str, seen: Counter[int]) -> None:
        self.program = Program(play.cluster, name)
        self._play = play
        self._seen = seen
        self.program.loop.spawn(self._work())

    async def _work(self) -> None:
        history = self._play.cluster.history.queue
        while True:
            try:
                async with self.program.client.queue(TOPIC, group="jobs", concurrency=5) as queue:
                    async for job in queue:
                        self._seen[job.record.offset] += 1
                        await asyncio.sleep(0.2)
                        history.acknowledges(job)
                        await job.ack()
            except QuorumlogError as error:
                self._play.cluster.trace(f"{self.program.name}: {error!r}")


def changes_of_leader(seed: int) -> Counter[int]:
    """Return how often each of forty jobs was given out while leader after leader stepped down."""
    play = Play(seed)
    seen = Counter[int]()
    play.send(40)
    workers = [Worker(play, f"w{number}", seen) for number in range(3)]
    for _ in range(3):
        play.cluster.run(1.0)
        play.cluster.isolate(play.cluster.await_leader().name)
        play.cluster.run(2.0)
        play.cluster.heal()
    play.cluster.run_until(lambda: len(seen) == 40)
    assert workers
    play.end()
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_change_of_leader_repeats_no_job(seed: int) -> None:
    """Q7: the members tell the new leader what they have."""
    assert set(changes_of_leader(seed).values()) == {1}


@pytest.mark.slow
def test_a_leader_that_does_not_ask_gives_jobs_out_again() -> None:
    """Taken away, it is noticed."""
    with patch.object(dispatcher, "HELLO_S", 0.0), patch.object(dispatcher.Dispatcher, "held", _forget):
        assert any(max(changes_of_leader(seed).values()) > 1 for seed in range(5))


@pytest.mark.slow
@pytest.mark.parametrize("outage_s", [0.0, 40.0])
def test_a_failover_or_an_outage_is_not_taken_for_an_empty_queue(outage_s: float) -> None:
    play = Play(1)
    cluster, done, ended = play.cluster, set[int](), list[str]()
    play.send(30)

    async def drain(program: Program) -> None:
        async with program.client.queue(TOPIC, group="jobs", idle_ms=1_500) as queue:
            async for job in queue:
                await asyncio.sleep(0.2)
                cluster.history.queue.acknowledges(job)
                job.ack_nowait()
                done.add(job.record.offset)
        ended.append(program.name)

    survivor, other = Program(cluster, "survivor"), Program(cluster, "other")
    for program in (survivor, other):
        program.loop.spawn(drain(program))
    cluster.run_until(lambda: len(done) > 4)
    other.loop.die()  # the next leader waits for it before it hands out jobs
    for name in cluster.nodes if outage_s else [cluster.await_leader().name]:
        cluster.isolate(name)
    cluster.run(outage_s or 8.0)
    cluster.heal()
    cluster.run_until(lambda: bool(ended))
    assert len(done) == 30
    play.end()


def _forget(self: object, member_id: int, jobs: object, now_s: float) -> list[object]:
    return []
