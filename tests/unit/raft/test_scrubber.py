"""The scrub's schedule, in simulated time."""

import pytest

from quorumlog.raft.base.errors import EXIT_DAMAGED
from quorumlog.raft.maintenance import scrubber
from quorumlog.raft.maintenance.scrub import Scrub
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.lifecycle.quarantine import SealedFile
from tests.explore.simulation.node import GROUP
from tests.support.raft.leadership import up
from tests.support.raft.repair import grown, spoil


def scrubbing(rate, period_s, segments=8):
    cluster = grown(nodes=1, segments=segments)
    (node,) = cluster.nodes.values()
    node.settings = {"scrub_bytes_per_s": rate, "scrub_period_s": period_s}
    restart(node)
    return cluster, node


def restart(node):
    node.kill()
    node.start()


def status(node):
    return up(node).maintenance.scrubber.status


def test_short_runs_add_up_to_a_walk():
    cluster, node = scrubbing(50_000, 1000.0)
    spoil(node, SealedFile(up(node).log.bases[-3], "log"))
    found = walks = 0
    for _ in range(10):
        cluster.run(2.0)
        found, walks = found + status(node).found, walks + status(node).walks
        restart(node)
    assert (found, walks) == (1, 1)


def test_a_corrupt_checkpoint_restarts_the_walk():
    cluster, node = scrubbing(None, 1000.0)
    cluster.run_until(lambda: status(node).walks == 1)
    node.disk.flip(GROUP / "scrub", 8, 0)
    restart(node)
    cluster.run_until(lambda: status(node).walks == 1)


@pytest.mark.parametrize("segments", [8, 32])
def test_the_default_rate_follows_the_size(segments, monkeypatch):
    monkeypatch.setattr(scrubber, "BYTES_PER_S_MIN", 1000)
    cluster, node = scrubbing(None, 50.0, segments)
    cluster.run(5.0)
    assert status(node).walks == 0
    cluster.run(5.0)
    assert (status(node).walks, status(node).overdue_s) == (1, 0)


@pytest.mark.parametrize(("rate", "is_overdue"), [(0, False), (10_000, True), (None, False)])
def test_a_slow_scrub_is_overdue_even_after_a_restart(rate, is_overdue):
    cluster, node = scrubbing(rate, 3.0)
    cluster.run(5.0)
    restart(node)
    assert (status(node).overdue_s > 0) == is_overdue


def test_the_archive_does_not_wait_for_the_segments():
    log = up(scrubbing(0, 1.0)[1]).log
    log.archive.found(77)
    Scrub(log).step(1)
    assert list(log.quarantined) == [SealedFile(77, "data")]


def test_an_error_that_the_scrub_does_not_handle_ends_the_node(monkeypatch):
    def step(walk, budget):
        raise Corrupt("manifest", 0, None, "checksum")

    cluster, node = scrubbing(None, 1000.0, segments=2)
    monkeypatch.setattr(Scrub, "step", step)
    cluster.run_until(lambda: not node.running)
    assert node.exit_code == EXIT_DAMAGED


def test_a_walk_that_is_abandoned_in_its_last_step_does_not_count(monkeypatch):
    step, abandoned = Scrub.step, []

    def step_and_abandon(walk, budget):
        cost = step(walk, budget)
        if walk.is_done and not abandoned:
            abandoned.append(walk)
            up(node).maintenance.scrubber.abandon()
        return cost

    cluster, node = scrubbing(50_000, 1000.0, segments=3)
    monkeypatch.setattr(Scrub, "step", step_and_abandon)
    cluster.run_until(lambda: bool(abandoned))
    cluster.run(0.005)
    assert status(node).walks == 0
    cluster.run_until(lambda: status(node).walks == 1)
