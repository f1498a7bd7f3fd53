"""Retention: what goes, when, and that it goes everywhere alike."""

from __future__ import annotations

import errno
import itertools
from dataclasses import replace

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.proto import entry_pb2
from quorumlog.raft.maintenance.retention import PATIENCE_S, RetentionClock
from quorumlog.storage.errors import Corrupt
from tests.explore.simulation.script import Cluster, Faults
from tests.support.raft.leadership import up
from tests.support.raft.snapshots import started, write
from tests.unit.raft.story import KEEP_EVERYTHING

HOUR_S = 3600.0
LIMIT_BYTES = 200_000


def starts(cluster: Cluster) -> set[int]:
    return {up(node).log.first_index for node in cluster.nodes.values()}


def test_what_the_cluster_has_set_counts_in_place_of_a_node_s_own_limits() -> None:
    own = RetentionLimits(size_bytes=5, age_s=6.0, replay_bytes=7, reclaim_within_s=8.0)
    assert own.agreed({}) == own
    agreed = {
        entry_pb2.LOG_RETENTION_BYTES: 0,
        entry_pb2.LOG_RETENTION_AGE_MS: 1_500,
        entry_pb2.LOG_RECLAIM_WITHIN_MS: 0,
    }
    assert own.agreed(agreed) == RetentionLimits(None, 1.5, 7, 0.0)
    assert own.agreed({entry_pb2.LOG_RETENTION_AGE_MS: 0}) == replace(own, age_s=None)
    assert own.agreed({entry_pb2.LOG_REPLAY_BYTES: 0}) == replace(own, replay_bytes=0)


class Clocks:
    """A machine's two clocks."""

    def __init__(self) -> None:
        self.monotonic_s = 50.0
        self.wall_ms = 1_000_000
        self.retention = RetentionClock(lambda: self.monotonic_s, lambda: self.wall_ms, lambda: self.wall_ms)

    def after(self, seconds: float, *, jump_s: float = 0.0) -> int:
        """Both go on, read once a second; return the retention clock's distance from the wall in ms."""
        self.wall_ms += int(jump_s * 1000)
        while seconds > 0:
            step = min(seconds, 1.0)
            self.monotonic_s += step
            self.wall_ms += int(step * 1000)
            seconds -= step
            now = self.retention.now_ms()
        return self.wall_ms - now


def test_the_retention_clock_follows_the_wall_clock() -> None:
    assert Clocks().after(1000) == 0


def test_it_does_not_follow_a_jump_ahead_but_walks_towards_it() -> None:
    """An hour too early for a minute costs six seconds."""
    clocks = Clocks()
    clocks.after(10)
    assert clocks.after(60, jump_s=HOUR_S) == pytest.approx(HOUR_S * 1000 - 6000, abs=10)
    assert clocks.after(1, jump_s=-HOUR_S) == 0
    assert clocks.after(1, jump_s=HOUR_S) > 3_594_000  # only those six seconds are believed at once
    assert clocks.after(10 * HOUR_S) == 0  # in the end it is believed


def test_it_follows_at_once_where_the_wall_clock_is_set_back() -> None:
    assert Clocks().after(1, jump_s=-HOUR_S) == 0


def test_strobing_by_less_than_a_second_does_not_hurry_it() -> None:
    clocks = Clocks()
    for _ in range(1000):
        assert 0 <= clocks.after(1, jump_s=0.2) <= 200
        assert clocks.after(1, jump_s=-0.2) == 0


def test_old_segments_go_everywhere_alike_by_size() -> None:
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES))
    write(cluster, 120)
    cluster.run(5.0)
    cluster.run_until(cluster.converged)
    assert len(starts(cluster)) == 1
    for node in cluster.nodes.values():
        log = up(node).log
        assert log.first_index > 1
        assert LIMIT_BYTES <= log.size_bytes < LIMIT_BYTES + 3 * (64 << 10)
        named = {int(path.name[:20]) for path in node.disk.names if path.name[:20].isdigit()}
        assert min(named) == log.first_index, "a file of a dropped segment is still there"
    cluster.check()


def test_what_no_one_can_read_goes_everywhere_alike() -> None:
    cluster = started(RetentionLimits(replay_bytes=LIMIT_BYTES))
    write(cluster, 60)
    cluster.run(5.0)
    assert starts(cluster) == {1}
    for node in cluster.nodes.values():
        node.machine.is_read = False
    write(cluster, 60)
    cluster.run(5.0)
    cluster.run_until(cluster.converged)
    (start,) = starts(cluster)
    assert start > 1
    size = up(cluster.await_leader()).log.size_bytes
    assert LIMIT_BYTES <= size < LIMIT_BYTES + 3 * (64 << 10)
    cluster.check()


def test_nothing_goes_without_limits() -> None:
    cluster = started(KEEP_EVERYTHING)
    write(cluster, 60)
    cluster.run(5.0)
    assert starts(cluster) == {1}


@pytest.mark.slow
def test_old_segments_go_by_age_and_the_active_one_never_does() -> None:
    cluster = started(RetentionLimits(age_s=600.0))
    write(cluster, 60)
    cluster.run(500.0)
    assert starts(cluster) == {1}
    cluster.run(110.0)
    (start,) = starts(cluster)
    assert start == up(cluster.await_leader()).log.bases[-1]
    write(cluster, 3)
    cluster.run_until(cluster.converged)
    cluster.check()


@pytest.mark.slow
def test_a_leader_whose_clock_jumps_ahead_deletes_nothing_early() -> None:
    """Within the minute that the jump lasts, at most six seconds early."""
    cluster = started(RetentionLimits(age_s=600.0))
    write(cluster, 60)
    leader = cluster.await_leader()
    leader.clock_ahead_s = HOUR_S
    cluster.run(60.0)
    write(cluster, 2)
    cluster.run(5.0)
    assert starts(cluster) == {1}
    leader.clock_ahead_s = 0.0
    cluster.run(400.0)
    assert starts(cluster) == {1}
    cluster.run(200.0)
    assert starts(cluster) != {1}


@pytest.mark.parametrize("wrong", [1, 2])
@pytest.mark.slow
def test_one_clock_that_is_a_year_ahead_deletes_nothing(wrong: int) -> None:
    """G11: not even the leader's, since its start. If most clocks are ahead, that is the time."""
    cluster = Cluster(3, seed=1)
    for node in cluster.nodes.values():
        node.retention = RetentionLimits(age_s=600.0)
    cluster.start()
    write(cluster, 60)
    leader = cluster.await_leader()
    others = [node for node in cluster.nodes.values() if node is not leader]
    for node in [leader, *others][:wrong]:
        node.kill()
        node.clock_ahead_s = 365 * 24 * HOUR_S
        node.start()
    cluster.run(5.0)
    ahead = [node for node in cluster.nodes.values() if node.clock_ahead_s]
    while (present := cluster.await_leader()) is not ahead[0]:
        present.kill()
        cluster.run(5.0)
        present.start()
        cluster.run(5.0)
    cluster.run(30.0)
    assert (starts(cluster) == {1}) == (wrong == 1)


def test_without_the_clocks_of_most_voters_nothing_is_old() -> None:
    """An age is not known then; a size is."""
    clock = RetentionClock(lambda: 1.0, lambda: 1_000, lambda: None)
    assert clock.now_ms() == 0


@pytest.mark.slow
def test_the_limits_of_the_leader_count_for_all() -> None:
    """Replicas that are configured otherwise, and look at another time, still drop the same."""
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES))
    leader = cluster.await_leader()
    for node in cluster.nodes.values():
        if node is not leader:
            node.kill()
            node.retention = RetentionLimits(size_bytes=10 * LIMIT_BYTES, age_s=0.5)
            node.clock_ahead_s = 100 * HOUR_S
            node.start()
            cluster.run(2.0)
    if cluster.await_leader() is leader:
        write(cluster, 120)
        cluster.run(5.0)
        cluster.run_until(cluster.converged)
        sizes = {up(node).log.size_bytes for node in cluster.nodes.values()}
        assert len(starts(cluster)) == len(sizes) == 1
        assert min(sizes) >= LIMIT_BYTES
    assert cluster.leader is leader


@pytest.mark.slow
def test_a_follower_is_waited_for_a_while_and_then_gets_a_snapshot() -> None:
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES))
    leader = cluster.await_leader()
    write(cluster, 10)
    cluster.run_until(cluster.converged)
    slow = next(node for node in cluster.nodes.values() if node is not leader)
    cluster.intercept = lambda _, receiver, message: (
        receiver == slow.name and message.append_entries.count > 0
    )
    write(cluster, 60)
    cluster.run(PATIENCE_S / 2)
    assert up(leader).log.first_index == 1, "nearly there: it is waited for"
    cluster.run(PATIENCE_S)
    assert up(leader).log.first_index > 1
    cluster.intercept = None
    cluster.run_until(cluster.converged)
    cluster.check()


@pytest.mark.slow
def test_a_follower_that_is_away_is_not_waited_for() -> None:
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES))
    leader = cluster.await_leader()
    away = next(node for node in cluster.nodes.values() if node is not leader)
    cluster.isolate(away.name)
    write(cluster, 120)
    cluster.run(3.0)
    assert up(leader).log.first_index > up(away).raft_log.last_index
    cluster.heal()
    cluster.run_until(cluster.converged)
    assert up(away).log.first_index > 1
    cluster.check()


@pytest.mark.slow
def test_who_has_not_written_the_state_yet_drops_when_it_has() -> None:
    """A seal that finds the disk full comes later; until then nothing goes there."""
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES))
    leader = cluster.await_leader()
    late = next(node for node in cluster.nodes.values() if node is not leader)
    late.disk.fail("create", errno.ENOSPC, name=".view", times=8)
    write(cluster, 60)
    cluster.run(5.0)
    assert up(leader).log.first_index > up(late).log.first_index == 1
    assert up(late).context.machine.log_start == up(leader).context.machine.log_start
    write(cluster, 120)
    cluster.run(10.0)
    cluster.run_until(cluster.converged)
    assert len(starts(cluster)) == 1


def test_a_state_that_no_node_has_does_not_stop_retention() -> None:
    cluster = started(KEEP_EVERYTHING, count=1)
    node = cluster.await_leader()
    write(cluster, 60)
    cluster.run(1.0)
    node.kill()
    lost = min(path for path in node.disk.names if path.suffix == ".state")
    node.disk.unlink(lost)
    node.retention = RetentionLimits(size_bytes=LIMIT_BYTES)
    node.start()
    write(cluster, 60)
    cluster.run_until(lambda: up(node).log.first_index > int(lost.stem))
    assert not up(node).log.quarantined


def test_a_full_disk_puts_a_drop_off() -> None:
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES), count=1)
    (node,) = cluster.nodes.values()
    cluster.await_leader()
    node.disk.fail("create", errno.ENOSPC, name="manifest", times=3)
    write(cluster, 60)
    cluster.run(1.5)
    assert up(node).log.first_index == 1
    cluster.run(5.0)
    assert up(node).log.first_index > 1


@pytest.mark.slow
@pytest.mark.parametrize("power_loss", [False, True])
@pytest.mark.parametrize("seed", range(6))
def test_restarts_amid_drops_end_with_the_same_start_everywhere(seed: int, *, power_loss: bool) -> None:
    """In loops, at random moments; the node finishes an interrupted drop after the restart."""
    cluster = started(RetentionLimits(size_bytes=LIMIT_BYTES), seed=seed)
    for _ in range(8):
        write(cluster, 15)
        cluster.run(cluster.random.uniform(0.0, 1.5))
        node = cluster.nodes[cluster.random.choice(cluster.names)]
        node.kill(power_loss=power_loss)
        cluster.run(cluster.random.uniform(0.0, 1.0))
        node.start()
    cluster.run(5.0)
    cluster.run_until(cluster.converged, seconds=60.0)
    cluster.run(5.0)
    assert len(starts(cluster)) == 1
    assert min(starts(cluster)) > 1
    states = {
        bytes(inode.cached[: inode.size])
        for node in cluster.nodes.values()
        for path, inode in node.disk.names.items()
        if path.name == f"{up(node).log.bases[-1]:020}.state"
    }
    assert len(states) == 1
    cluster.check()


def test_damage_of_a_view_stops_retention_and_nothing_else() -> None:
    cluster = started(RetentionLimits(age_s=5.0), count=1)
    (node,) = cluster.nodes.values()
    cluster.await_leader()
    write(cluster, 60)
    path = next(path for path in node.disk.names if path.name == f"{1:020}.view")
    node.disk.flip(path, 20, 1)
    cluster.run(10.0)
    assert up(node).alarms.raised == {f"DAMAGE {path.name}"}
    assert up(node).log.first_index == 1
    with pytest.raises(Corrupt):
        up(node).log.open_offset_index(1)
    write(cluster, 1)


@pytest.mark.parametrize("seed", range(24))
@pytest.mark.sample(8, reason="its cases are more seeds of one search")
def test_with_random_faults_nothing_acknowledged_is_lost(seed: int) -> None:
    """Retention, snapshots, kills, power losses, partitions and long absences together."""
    cluster = Cluster(3, seed, Faults(network_delay=(0.0005, 0.02), disk_delay=(0.0003, 0.03)))
    for node in cluster.nodes.values():
        node.retention = RetentionLimits(size_bytes=LIMIT_BYTES)
    cluster.start()
    random = cluster.random
    sizes = itertools.cycle([50, 3000, 20_000])
    for _ in range(250):
        cluster.run(random.uniform(0.001, 0.15))
        for node in cluster.nodes.values():
            if node.running and random.random() < 0.6:
                cluster.propose(node, next(sizes), timeout_s=2.0)
        node = cluster.nodes[random.choice(cluster.names)]
        match random.randrange(30):
            case 0 if all(each.running for each in cluster.nodes.values()):
                node.kill(power_loss=random.random() < 0.5)
            case 1 | 2 | 3 if not node.running:
                node.start()
            case 4:
                cluster.isolate(node.name)
            case 5 | 6:
                cluster.heal()
            case 7:
                cluster.disconnect(*random.sample(cluster.names, 2))
            case 8:
                node.clock_ahead_s = random.choice([0.0, -HOUR_S, HOUR_S])
    cluster.heal()
    for node in cluster.nodes.values():
        if not node.running:
            node.start()
    cluster.run(3.0)  # a leader that was cut off a moment ago may not know yet that it is deposed
    cluster.run_until(lambda: cluster.leader is not None and cluster.converged(), seconds=60.0)
    cluster.check()
    write(cluster, 1)
