"""A node that has lost its states after retention dropped the log's beginning: its peers have them."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from pathlib import Path

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.raft.base.status import Role
from quorumlog.raft.maintenance.segment_server import ServedFile
from quorumlog.raft.replica import Replica
from quorumlog.storage.errors import SnapshotLost
from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.node import GROUP
from tests.explore.simulation.script import Cluster, Node
from tests.support.simulated_disk import PowerCut

OPTIONS = LogOptions(segment_bytes=32 << 10, segment_entries=50, reserve_bytes=1 << 16)
LIMITS = RetentionLimits(100_000)


def up(node: Node) -> Replica:
    assert node.replica is not None
    return node.replica


def write(cluster: Cluster, until: Callable[[], bool]) -> None:
    """Propose at the current leader until the condition holds."""
    while not until():
        cluster.propose(cluster.await_leader(), 3000)
        cluster.run(0.02)


def shortened(count: int = 3, seed: int = 1) -> Cluster:
    """A cluster whose retention has dropped the log's beginning on every node."""
    cluster = Cluster(count, seed=seed, options=OPTIONS)
    for node in cluster.nodes.values():
        node.retention = LIMITS
    cluster.start()
    cluster.await_leader()
    write(cluster, lambda: all(up(node).log.first_index > 1 for node in cluster.nodes.values()))
    cluster.run_until(lambda: cluster.converged() and len(starts(cluster)) == 1)
    return cluster


def starts(cluster: Cluster) -> set[int]:
    return {up(node).log.first_index for node in cluster.nodes.values()}


def files(node: Node, suffix: str) -> list[Path]:
    return sorted(path for path in node.disk.names if path.suffix == suffix and GROUP in path.parents)


def lose(node: Node, suffix: str = ".state") -> None:
    """The node ends, and all its files of that kind are gone."""
    if node.running:
        node.kill()
    node.disk.lose(files(node, suffix))
    assert not files(node, suffix)


def follower(cluster: Cluster) -> Node:
    leader = cluster.await_leader()
    return next(node for node in cluster.nodes.values() if node is not leader)


def others(cluster: Cluster, node: Node) -> list[Node]:
    return [each for each in cluster.nodes.values() if each is not node]


def takes_part(node: Node) -> bool:
    replica = node.replica
    if replica is None:
        return False
    return not (replica.lacks_snapshot or replica.snapshots.is_installing or replica.log.quarantined)


class TestLostStates:
    def test_the_state_comes_from_a_peer_and_the_log_stays(self) -> None:
        cluster = shortened()
        node = follower(cluster)
        first, last = up(node).log.first_index, up(node).log.last_index
        lose(node)
        assert node.start()
        assert up(node).lacks_snapshot
        newest = up(node).log.bases[-1]
        assert set(up(node).log.quarantined) == {SealedFile(first, "state"), SealedFile(newest, "state")}
        assert (up(node).log.first_index, up(node).log.last_index) == (first, last)
        assert "this node's snapshots are lost" in str(up(node).handshake.why_not_voting())
        cluster.run_until(lambda: bool(up(node).alarms.raised))
        assert f"DAMAGE {SealedFile(first, 'state').name}" in up(node).alarms.raised
        cluster.run_until(lambda: takes_part(node))
        assert up(node).snapshots.installs == 0
        assert up(node).log.first_index == first
        cluster.run_until(lambda: not up(node).alarms.raised and up(node).handshake.why_not_voting() is None)
        outcomes = cluster.propose(cluster.await_leader())
        cluster.run_until(lambda: bool(outcomes) and cluster.converged())
        cluster.check()

    @pytest.mark.slow
    def test_retention_goes_on_at_a_leader_that_has_only_some_states(self) -> None:
        """It fetches the states that are still missing when it needs them."""
        cluster = shortened()
        node = follower(cluster)
        lose(node)
        node.start()
        cluster.run_until(lambda: takes_part(node))
        assert len(files(node, ".state")) < len(up(node).log.bases)
        cluster.await_leader().consensus.replica.transfer.begin(node.name, 5.0, lambda outcome: None)
        cluster.run_until(lambda: cluster.leader is node)
        last = up(node).log.last_index
        write(cluster, lambda: min(starts(cluster)) > last)
        assert cluster.leader is node

    @pytest.mark.slow
    def test_damaged_states_are_as_good_as_lost_ones(self) -> None:
        cluster = shortened()
        node = follower(cluster)
        node.kill()
        for path in files(node, ".state"):
            node.disk.flip(path, node.disk.names[path].size - 1, 3)
        node.start()
        assert up(node).lacks_snapshot
        cluster.run_until(lambda: takes_part(node))
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_it_neither_votes_nor_stands_and_waits_for_a_peer(self) -> None:
        """Its own list of members may be wrong: with one peer there would be a majority, but for that."""
        cluster = shortened()
        node = follower(cluster)
        for each in cluster.nodes.values():
            if each.running:
                each.kill()
        lose(node)
        node.start()
        term = up(node).engine.term
        cluster.run(20)
        assert (up(node).engine.term, up(node).engine.role) == (term, Role.FOLLOWER)
        assert up(node).lacks_snapshot
        others(cluster, node)[0].start()
        cluster.run_until(lambda: takes_part(node))  # no leader was needed for that
        outcomes = cluster.propose(cluster.await_leader())
        cluster.run_until(lambda: bool(outcomes))
        cluster.check()

    def test_it_gives_no_vote(self) -> None:
        """Nor is there a leader for want of it: the third node is away."""
        cluster = shortened()
        node, leader = follower(cluster), cluster.await_leader()
        third = next(each for each in others(cluster, node) if each is not leader)
        leader.kill()
        lose(node)
        cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
        node.start()
        cluster.run(20)
        assert node.name in up(third).peers.sessions
        assert up(node).lacks_snapshot
        assert cluster.leader is None
        cluster.intercept = None
        cluster.run_until(lambda: takes_part(node))
        cluster.await_leader()

    def test_two_that_lack_it_wait_for_the_third(self) -> None:
        cluster = shortened()
        nodes = list(cluster.nodes.values())
        for node in nodes:
            node.kill()
        for node in nodes[:2]:
            lose(node)
            node.start()
        cluster.run(20)
        assert all(up(node).lacks_snapshot for node in nodes[:2])
        nodes[2].start()
        cluster.run_until(lambda: all(map(takes_part, nodes)))
        cluster.run_until(cluster.converged)
        cluster.check()

    @pytest.mark.slow
    @pytest.mark.parametrize("lost", [(".state",), (".state", ".view")])
    def test_if_the_peers_have_dropped_that_state_the_leader_sends_its_own(
        self, lost: tuple[str, ...]
    ) -> None:
        """What this log holds from there on may be acknowledged: it stays."""
        cluster = shortened()
        node = follower(cluster)
        first = up(node).log.first_index
        node.retention = RetentionLimits()  # it keeps what it has
        base = up(node).log.bases[-2]
        for suffix in lost:
            lose(node, suffix)
        write(cluster, lambda: min(up(each).log.first_index for each in others(cluster, node)) >= base)
        last = max(int(path.name[:20]) for path in files(node, ".log"))
        node.start()
        assert up(node).log.first_index == first
        cluster.run_until(lambda: takes_part(node), 60)
        assert up(node).log.first_index > first
        assert (up(node).snapshots.installs == 0) == (up(node).log.first_index <= last)
        cluster.run_until(cluster.converged)
        cluster.check()

    @pytest.mark.slow
    def test_if_the_peers_have_dropped_all_its_entries_its_log_starts_over(self) -> None:
        cluster = shortened()
        node = follower(cluster)
        last = up(node).log.last_index
        lose(node)
        write(cluster, lambda: min(up(each).log.first_index for each in others(cluster, node)) > last + 1)
        node.start()
        cluster.run_until(lambda: takes_part(node), 60)
        assert up(node).snapshots.installs == 1
        cluster.run_until(cluster.converged)
        cluster.check()

    @pytest.mark.slow
    @pytest.mark.parametrize("power_loss", [False, True])
    def test_a_crash_at_each_step_of_the_search(self, power_loss: bool) -> None:
        cluster = shortened()
        node = follower(cluster)
        crashes = 0
        for step in itertools.count(1):
            lose(node)
            node.start()
            node.disk.kill_at(step, cluster.random)
            try:
                cluster.run_until(lambda: takes_part(node))
            except PowerCut:
                crashes += 1
                node.kill(power_loss=power_loss)
                node.start()
                cluster.run_until(lambda: takes_part(node))
                cluster.run_until(cluster.converged)
            else:
                break
        assert crashes >= 5  # make, write, sync and rename the copy, sync the directory
        node.disk.spare()
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_a_state_of_another_log_is_not_taken(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """The file names only its index: the entry before it must be the same one."""
        cluster = shortened()
        node = follower(cluster)
        lose(node)
        read = ServedFile.read

        def read_of_another_log(loan: ServedFile, position: int) -> tuple[bytes, int] | None:
            piece = read(loan, position)
            term, chain = loan.previous
            loan.previous = (term, chain ^ 1)
            return piece

        monkeypatch.setattr(ServedFile, "read", read_of_another_log)
        cluster.intercept = lambda sender, receiver, message: message.HasField("install_snapshot")
        node.start()
        cluster.run(5)
        assert up(node).lacks_snapshot
        assert not files(node, ".state")

    @pytest.mark.slow
    def test_one_that_was_removed_is_refused_and_says_so_once(self, caplog: pytest.LogCaptureFixture) -> None:
        """Its configuration file names it still; only the others know."""
        cluster = shortened()
        node, leader = follower(cluster), cluster.await_leader()
        lose(node)
        removed: list[object] = []
        up(leader).changes.remove(node.name, 5.0, removed.append)
        cluster.run_until(lambda: bool(removed))
        cluster.run(1)
        caplog.clear()
        node.start()
        cluster.run(60)
        assert up(node).lacks_snapshot
        assert "is not a member" in str(node.consensus.why_not_voting)
        assert len(caplog.records) < 10, [record.getMessage() for record in caplog.records]
        assert cluster.leader is leader

    def test_a_cluster_of_one_says_what_to_do(self) -> None:
        cluster = shortened(1)
        (node,) = cluster.nodes.values()
        lose(node)
        with pytest.raises(SnapshotLost, match="restore that one file"):
            node.start()


def test_nothing_is_applied_without_a_snapshot():
    cluster = shortened()
    node = follower(cluster)
    lose(node)
    cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
    node.start()
    applied = up(node).raft_log.applied_index
    cluster.run(0.5)
    up(node).catch_up()
    assert up(node).lacks_snapshot
    assert (up(node).raft_log.applied_index, node.machine.time_ms) == (applied, 0)


@pytest.mark.slow
def test_the_leader_s_snapshot_replaces_a_lost_one_and_the_entries_after_it_stay():
    cluster = shortened()
    node = follower(cluster)
    lose(node)
    base = up(cluster.await_leader()).log.newest_snapshot
    for other in others(cluster, node):
        up(other).log.drop_before(base)
    cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")  # no repair
    node.start()
    last = up(node).log.last_index
    assert up(node).log.first_index < base <= last
    cluster.run_until(lambda: not up(node).lacks_snapshot)
    assert (up(node).log.first_index, up(node).snapshots.installs) == (base, 0)
    assert up(node).log.last_index >= last
    cluster.run_until(cluster.converged)
    cluster.check()


def test_a_membership_in_the_log_names_the_peers_that_have_the_snapshot():
    cluster = shortened()
    leader, node = cluster.await_leader(), follower(cluster)
    third = next(each for each in others(cluster, node) if each is not leader)
    removed = []
    up(leader).changes.remove(third.name, 5.0, removed.append)
    cluster.run_until(lambda: bool(removed))
    lose(node)
    node.members = {node.name: f"{node.name}:1"}
    node.start()
    assert up(node).lacks_snapshot
    assert up(node).members.current.voters == {node.name, leader.name}
    cluster.run_until(lambda: takes_part(node))


def corrupt_before_replay(node, position):
    """Corrupt the last sealed segment, and lose the snapshot after it, as after an earlier kill."""
    *_, sealed, active = up(node).log.bases
    node.kill()
    node.disk.lose([path for path in files(node, ".state") if int(path.stem) == active])
    node.disk.flip(next(path for path in files(node, ".log") if int(path.stem) == sealed), position, 0)
    node.is_damaged = True


def with_sealed_segments(count):
    cluster = Cluster(count, seed=1, options=OPTIONS)
    cluster.start()
    write(cluster, lambda: all(len(up(node).log.bases) > 1 for node in cluster.nodes.values()))
    cluster.run_until(cluster.converged)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("new_cluster", [shortened, with_sealed_segments])
@pytest.mark.parametrize("position", [75, SEGMENT_HEADER_BYTES + 1], ids=["segment header", "entry header"])
def test_a_node_that_cannot_search_a_segment_for_memberships_waits_for_its_repair(new_cluster, position):
    cluster = new_cluster(3)
    node = follower(cluster)
    last = up(node).log.last_index
    corrupt_before_replay(node, position)
    cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
    assert node.start()
    cluster.run(30)
    assert up(node).handshake.why_not_voting()
    assert up(node).log.last_index == last
    cluster.intercept = lambda sender, receiver, message: False
    cluster.run_until(lambda: takes_part(node), 120)
    outcomes = cluster.propose(cluster.await_leader())
    cluster.run_until(lambda: bool(outcomes) and cluster.converged())
    assert up(node).handshake.why_not_voting() is None
    cluster.check()
