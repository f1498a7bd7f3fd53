"""A single node, or all nodes of a cluster, step their wall clocks. The tests measure true time."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar
from unittest.mock import patch

import pytest

from quorumlog.node.raft_group.stopwatch import Stopwatch
from quorumlog.proto import service_pb2
from quorumlog.raft.maintenance import retention
from tests.explore.simulation.cluster import Cluster
from tests.explore.simulation.program import Program
from tests.explore.simulation.run import TOPIC, rewind, run
from tests.explore.simulation.true_time import YEAR_S
from tests.support.raft.play import Play

T = TypeVar("T")

DELAY_S = 20.0
BACK_S = -900.0


class Scene(Play):
    """A cluster with a queue, and one worker that notes when it gets jobs."""

    def __init__(self, count: int) -> None:
        super().__init__(count=count)
        self.program = Program(self.cluster, "program")
        self.delivered_s: list[float] = []

    def do(self, work: Coroutine[Any, Any, T]) -> T:
        task = self.program.loop.spawn(work)
        self.cluster.run_until(task.done)
        return task.result()

    def set_clocks(self, offset_s: float) -> None:
        self.cluster.true_time.set_clocks(self.cluster.nodes.values(), offset_s)
        self.cluster.run(2.0)

    def restart(self, down_s: float = 0.0, offset_s: float | None = None) -> None:
        for node in self.cluster.nodes.values():
            node.kill()
            node.wall_offset_s = node.wall_offset_s if offset_s is None else offset_s
        self.cluster.run(down_s)
        self.cluster.start()
        self.cluster.await_leader()

    def retain(self, age_ms: int) -> None:
        request = service_pb2.ConfigureTopicRequest(name=TOPIC)
        request.settings.retention_ms = age_ms
        self.do(self.client.call("ConfigureTopic", request.SerializeToString(), 5.0, write=True))

    def send_job(self, delay_s: float) -> float:
        """Return when it was sent."""

        async def send() -> None:
            async with self.program.client.queue(TOPIC, group="jobs") as queue:
                await queue.send(b"job", delay=f"{delay_s}s")

        sent_s = self.cluster.events.now
        self.cluster.history.sends(b"job")
        self.do(send())
        return sent_s

    def work(self, *, fails_first: bool = False) -> None:
        async def work() -> None:
            async with self.program.client.queue(TOPIC, group="jobs") as queue:
                async for job in queue:
                    self.delivered_s.append(self.cluster.events.now)
                    self.cluster.history.queue.acknowledges(job)
                    await (job.nack(delay=f"{DELAY_S}s") if fails_first and job.attempt == 1 else job.ack())

        self.program.loop.spawn(work())

    def await_job(self, count: int = 1) -> float:
        self.cluster.run_until(lambda: len(self.delivered_s) >= count, 3 * DELAY_S)
        return self.delivered_s[count - 1]

    @property
    def start_offset(self) -> int:
        return self.cluster.await_leader().machine.topics.named(TOPIC).partitions[0].start_offset


def is_ahead(cluster: Cluster) -> bool:
    return "LOG_TIME_AHEAD" in cluster.await_leader().consensus.alarms


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "before_s", "after_s", "then"),
    [
        (1, 0.0, YEAR_S, ""),
        (1, 0.0, BACK_S, ""),
        (1, BACK_S, 0.0, ""),
        (1, YEAR_S, 0.0, "rewind"),
        (1, 0.0, YEAR_S, "restart"),
        (1, 0.0, BACK_S, "restart"),
        (1, YEAR_S, 0.0, "restart"),
        (3, 0.0, YEAR_S, "new leader"),
        (3, BACK_S, 0.0, "new leader"),
    ],
)
def test_a_delayed_job_is_neither_early_nor_stuck(
    count: int, before_s: float, after_s: float, then: str
) -> None:
    """The clocks are `before_s` from true time when the job is sent, and `after_s` while it waits."""
    scene = Scene(count)
    scene.set_clocks(before_s)
    scene.cluster.run(4.0)
    sent_s = scene.send_job(DELAY_S)
    scene.cluster.run(4.0)
    if then == "new leader":  # the old one has no time to record the step
        scene.cluster.await_leader().kill()
    scene.set_clocks(after_s)
    if then == "restart":
        scene.restart()
    if then == "rewind":
        rewind(scene.cluster)
    lost_s = scene.cluster.events.now - sent_s if then == "restart" else 0.0
    scene.work()
    assert 0 <= scene.await_job() - sent_s - DELAY_S <= 2.0 + lost_s


@pytest.mark.parametrize("offset_s", [0.0, YEAR_S, BACK_S])
def test_downtime_counts_as_waiting(offset_s: float) -> None:
    """Also if the clock was wrong for four seconds before."""
    scene = Scene(1)
    sent_s = scene.send_job(DELAY_S)
    scene.set_clocks(offset_s)
    scene.set_clocks(0.0)
    rewind(scene.cluster)
    scene.restart(down_s=DELAY_S / 2)
    scene.work()
    assert 0 <= scene.await_job() - sent_s - DELAY_S <= (6.0 if offset_s else 2.0)


@pytest.mark.parametrize("offset_s", [YEAR_S, BACK_S])
def test_a_retry_is_neither_early_nor_stuck(offset_s: float) -> None:
    scene = Scene(1)
    scene.send_job(0.1)
    scene.work(fails_first=True)
    failed_s = scene.await_job()
    scene.cluster.run(1.0)
    scene.set_clocks(offset_s)
    scene.restart()
    assert 0 <= scene.await_job(2) - failed_s - DELAY_S <= 6.0


@pytest.mark.parametrize("fault", ["behind", "behind at the start", "ahead"])
def test_retention_is_neither_early_nor_stuck(fault: str) -> None:
    """A record is written while the clock is wrong."""
    scene = Scene(1)
    scene.retain(10_000)
    if fault == "behind at the start":
        scene.restart(offset_s=BACK_S)
    scene.set_clocks(YEAR_S if fault == "ahead" else BACK_S)
    scene.cluster.run(4.0)
    sent_s = scene.cluster.events.now
    scene.send()
    scene.set_clocks(0.0)
    assert is_ahead(scene.cluster) == (fault == "ahead")
    if fault == "ahead":
        rewind(scene.cluster)
    scene.cluster.run_until(lambda: scene.start_offset == 1, 20.0)
    assert scene.cluster.events.now - sent_s >= 9.0, "after a step, the retention clock may run 10% fast"
    assert not is_ahead(scene.cluster)


def test_a_step_after_a_rewind_deletes_nothing() -> None:
    """The node has started a year ahead, so its retention clock had believed that time."""
    scene = Scene(1)
    scene.restart(offset_s=YEAR_S)
    scene.send()
    scene.set_clocks(0.0)
    rewind(scene.cluster)
    scene.retain(3_600_000)
    scene.cluster.run(2.0)
    scene.set_clocks(YEAR_S)
    scene.cluster.run(5.0)
    assert scene.start_offset == 0


@pytest.mark.slow
def test_the_checker_notices_waits_by_the_wall_clock() -> None:
    def by_wall_clock(self: Stopwatch, raft_index: int, time_ms: int) -> int:
        return self._consensus.cluster_time_ms - time_ms

    with patch.object(Stopwatch, "since_entry_ms", by_wall_clock):
        assert any("before its time" in (run(seed, 1, 10.0, "clocks").violation or "") for seed in range(20))


@pytest.mark.slow
def test_the_checker_notices_retention_by_the_wall_clock() -> None:
    with patch.object(retention, "CATCH_UP", YEAR_S):
        assert any("is deleted" in (run(seed, 1, 10.0, "clocks").violation or "") for seed in range(20))
