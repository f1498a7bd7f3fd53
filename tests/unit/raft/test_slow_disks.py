"""Every node's fsync is slow, so rolls, truncations and votes outlast the election timeout."""

import errno

import pytest

from quorumlog.raft.base.errors import NoSpace, OutcomeUnknown, StaleDirectory
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.hard_state import HardState
from quorumlog.storage.disk.procedure import Procedure
from tests.explore.simulation.node import GROUP
from tests.support.raft.disks import slow_down, started
from tests.support.raft.leadership import commit, others, up
from tests.support.seeds import seed_for

DELAYS = [(0.5, 0.5), (2.0, 2.0), (0.2, 2.0)]


def terms(cluster):
    return {up(node).engine.term for node in cluster.nodes.values() if node.running}


def write(cluster, size, within_s):
    outcomes = cluster.propose(cluster.await_leader(), size, within_s)
    cluster.run_until(lambda: bool(outcomes), within_s + 1, step_s=0.1)
    assert isinstance(outcomes[0], Committed)


@pytest.mark.parametrize("delay", DELAYS)
def test_rolls_cause_no_election(delay):
    cluster = started(seed=seed_for(f"rolls {delay}"))
    leader, before = cluster.await_leader(), terms(cluster)
    slow_down(cluster, delay)
    for _ in range(5):
        write(cluster, 25_000, 12 * delay[1])
    assert len(up(leader).log.bases) == 3
    assert terms(cluster) == before
    cluster.check()


@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("delay", DELAYS)
def test_a_killed_leader_is_replaced(count, delay):
    cluster = started(count, seed_for(f"killed {count} {delay}"))
    slow_down(cluster, delay)
    write(cluster, 100, 10.0)
    cluster.await_leader().kill()
    cluster.run_until(lambda: cluster.leader is not None, 60.0, step_s=0.1)
    elected = max(terms(cluster))
    for _ in range(3):
        write(cluster, 100, 6 * delay[1])
    assert terms(cluster) == {elected}
    cluster.check()


def test_the_idle_fsync_does_not_delay_a_steady_writer():
    cluster = started()
    slow_down(cluster, (2.0, 2.0))
    write(cluster, 100, 10.0)
    for _ in range(3):
        cluster.run(0.2)
        write(cluster, 100, 2.5)


def test_a_transfer_waits_for_the_votes_to_be_saved():
    cluster = started()
    slow_down(cluster, (2.0, 2.0))
    write(cluster, 100, 10.0)
    leader, outcomes = cluster.await_leader(), []
    target = others(cluster, leader)[0]
    up(leader).transfer.begin(target.name, 30.0, outcomes.append)
    cluster.run_until(lambda: bool(outcomes), step_s=0.1)
    assert outcomes == [target.name]


@pytest.mark.slow
def test_a_follower_that_truncates_keeps_following():
    cluster = started()
    old = cluster.await_leader()
    cluster.isolate(old.name)
    for _ in range(3):
        cluster.propose(old, 70_000)
        cluster.run(0.05)
    assert len(up(old).log.bases) > 2
    cluster.run_until(lambda: cluster.leader not in (None, old))
    commit(cluster, cluster.await_leader())
    elected = max(terms(cluster))
    slow_down(cluster, (2.0, 2.0))
    cluster.heal()
    cluster.run_until(cluster.converged, 60.0, step_s=0.1)
    assert len(up(old).log.bases) == 1
    assert terms(cluster) == {elected}


def test_commands_keep_their_order_across_a_roll():
    cluster = started()
    slow_down(cluster, (0.5, 0.5))
    outcomes = []
    for _ in range(12):
        outcomes.append(cluster.propose(cluster.await_leader(), 20_000, 60.0))
        cluster.run(0.3)
    cluster.run_until(lambda: all(outcomes), 60.0, step_s=0.1)
    places = [tuple(map(int, outcome.result.split("."))) for (outcome,) in outcomes]
    assert places == sorted(places)


def test_a_clean_stop_finishes_a_roll():
    cluster = started(1)
    node = cluster.await_leader()
    node.disk_delay = (2.0, 2.0)
    cluster.propose(node, 70_000, 60.0)
    cluster.run(0.1)
    log = up(node).log
    assert log.change is not None
    node.loop.spawn(node.consensus.stop())
    cluster.run(30.0)
    assert (log.change, len(log.bases), node.consensus._fail_stop.why_failed) == (None, 2, None)


class TestFullDisk:
    def test_a_failed_write_is_refused_only_when_no_power_loss_can_revive_it(self):
        cluster = started(1)
        node = cluster.await_leader()
        node.disk_delay = (2.0, 2.0)
        node.disk.fail("pwritev", errno.ENOSPC, name=".log")
        early = cluster.propose(node, timeout_s=1.0)
        cluster.run(3.0)
        node.disk.fail("pwritev", errno.ENOSPC, name=".log")
        patient = cluster.propose(node, timeout_s=10.0)
        cluster.run(10.0)
        assert [type(outcome) for outcome in early + patient] == [OutcomeUnknown, NoSpace]

    @pytest.mark.parametrize("operation", ["pwritev", "fsync"])
    def test_a_roll_without_space_for_its_header_is_refused(self, operation):
        cluster = started(1)
        node = cluster.await_leader()
        node.disk.fail(operation, errno.ENOSPC, name="next.log.tmp")
        outcomes = cluster.propose(node, 70_000)
        cluster.run(0.5)
        assert isinstance(outcomes[0], NoSpace)
        node.disk.faults.clear()
        write(cluster, 70_000, 5.0)

    def test_a_vote_that_finds_no_space_is_sent_once_it_is_saved(self):
        cluster = started()
        old = cluster.await_leader()
        for node in others(cluster, old):
            node.disk.fail("rename", errno.ENOSPC, name="term")
        old.kill()
        cluster.run(0.5)
        assert cluster.leader is None
        for node in others(cluster, old):
            node.disk.faults.clear()
        write(cluster, 100, 5.0)


def test_the_mark_of_a_stale_directory_overrides_a_save_in_flight():
    node = started(1).await_leader()
    state = up(node).context.hard_state
    state.change(state.term + 1, None)
    saving = Procedure(state.saving())
    saving.advance()
    saving.run()
    state.forget()
    saving.finish()
    with pytest.raises(StaleDirectory):
        HardState(node.disk, GROUP / "term", node.directory_id, is_new=False)


def test_an_fsync_on_the_loop_of_a_serving_node_is_rejected():
    node = started(1).await_leader()
    with node.loop.running(), pytest.raises(AssertionError):
        node.disk.sync_directory(GROUP)
