"""The time of entries: a minority's wall clock does not affect it."""

import pytest

from tests.support.raft.leadership import up
from tests.support.raft.snapshots import started, write
from tests.unit.raft.story import KEEP_EVERYTHING

YEAR_S = 365 * 86_400.0
pytestmark = pytest.mark.parametrize("wrong_s", [YEAR_S, 5.0, -5.0, -900.0])


def error_s(cluster):
    """Write an entry, and return how far its time is from the true one."""
    write(cluster, 1, 10)
    return cluster.await_leader().machine.time_ms / 1000 - cluster.events.now


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("is_one_down", [False, True])
def test_a_step_of_the_leader_s_clock(wrong_s, count, is_one_down):
    cluster = started(KEEP_EVERYTHING, count=count)
    leader = cluster.await_leader()
    cluster.run(2.0)
    if is_one_down:
        next(node for node in cluster.nodes.values() if node is not leader).kill()
    leader.clock_ahead_s = wrong_s
    for pause_s in (0.0, 20.0):
        cluster.run(pause_s)
        assert abs(error_s(cluster)) < 0.2
    leader.clock_ahead_s = 0.0
    cluster.run(2.0)
    assert abs(up(leader).maintenance.retention.time_ms / 1000 - cluster.events.now) < 1.2


def test_a_leader_that_has_started_with_a_wrong_clock(wrong_s):
    cluster = started(KEEP_EVERYTHING)
    write(cluster, 1)
    leader = cluster.await_leader()
    wrong = next(node for node in cluster.nodes.values() if node is not leader)
    wrong.kill()
    wrong.clock_ahead_s = wrong_s
    wrong.start()
    cluster.run(2.0)
    write(cluster, 1)
    cluster.run(0.5)
    up(leader).transfer.begin(wrong.name, 5.0, lambda _: None)
    cluster.run_until(lambda: up(wrong).engine.is_leader)
    outcomes = cluster.propose(wrong, 10)  # before any follower has replied
    cluster.run_until(lambda: bool(outcomes))
    assert abs(wrong.machine.time_ms / 1000 - cluster.events.now) < 0.2


def test_the_time_of_a_majority_counts(wrong_s):
    cluster = started(KEEP_EVERYTHING)
    leader = cluster.await_leader()
    for node in cluster.nodes.values():
        node.clock_ahead_s = 0.0 if node is leader else wrong_s
    cluster.run(2.0)
    assert error_s(cluster) == pytest.approx(wrong_s, abs=0.2)
