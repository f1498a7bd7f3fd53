"""A disk whose sync hangs: its node raises an alarm, and does not keep a healthy majority from working."""

from __future__ import annotations

import pytest

from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.proposal import Committed
from tests.explore.simulation.node import GROUP
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up
from tests.support.raft.membership import settled

LIMIT_S = 4.0  # ten of the shortest election timeouts
HANGS = (1000.0, 1000.0)


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


def stalled(cluster: Cluster, node: Node) -> None:
    """From now on this node's syncs hang, and there is something to sync."""
    cluster.run_until(cluster.converged)
    cluster.run(1.0)
    node.disk_delay = HANGS
    cluster.propose(cluster.await_leader())


@pytest.mark.slow
@pytest.mark.parametrize("transfer_works", [True, False])
def test_a_leader_whose_sync_hangs_gives_way(cluster: Cluster, *, transfer_works: bool) -> None:
    """It hears and is heard, so that no election comes by itself."""
    old = settled(cluster)
    stalled(cluster, old)
    if not transfer_works:
        cluster.intercept = lambda sender, receiver, message: message.HasField("timeout_now")
    began = cluster.events.now
    cluster.run_until(lambda: Alarm.DISK_STALLED in up(old).alarms.raised)
    assert cluster.events.now - began <= LIMIT_S / 2 + 0.1
    assert cluster.leader is old
    cluster.run_until(lambda: cluster.leader not in (None, old), seconds=LIMIT_S + 3.0)
    cluster.run(0.5)
    outcomes = cluster.propose(cluster.await_leader())
    cluster.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], Committed)
    cluster.run(60.0)
    assert cluster.leader is not old
    cluster.check()


def test_its_alarm_ends_with_the_stall_and_it_may_lead_again(cluster: Cluster) -> None:
    old = settled(cluster)
    old.disk_delay = (6.0, 6.0)
    cluster.propose(old)
    cluster.run_until(lambda: Alarm.DISK_STALLED in up(old).alarms.raised)
    old.disk_delay = None
    cluster.run_until(lambda: Alarm.DISK_STALLED not in up(old).alarms.raised, seconds=20.0)
    cluster.run_until(cluster.converged, seconds=30.0)
    outcomes: list[object] = []
    up(cluster.await_leader()).transfer.begin(
        old.name, 5.0, outcomes.append
    ) if cluster.leader is not old else None
    cluster.run_until(lambda: cluster.leader is old)
    cluster.check()


def test_a_follower_whose_sync_hangs_does_not_stand(cluster: Cluster) -> None:
    leader = settled(cluster)
    follower, other = [node for node in cluster.nodes.values() if node is not leader]
    stalled(cluster, follower)
    cluster.run_until(lambda: Alarm.DISK_STALLED in up(follower).alarms.raised)
    cluster.run(LIMIT_S)
    leader.kill()
    cluster.run(10.0)
    assert cluster.leader in (None, other)
    leader.start()
    cluster.run_until(lambda: cluster.leader in (leader, other))
    cluster.check()


def test_on_a_disk_that_hangs_no_term_is_saved(cluster: Cluster) -> None:
    """The write would block the loop, which could then answer neither a status call nor a SIGTERM."""
    old = settled(cluster)
    cluster.run_until(cluster.converged)
    old.disk_delay = (30.0, 30.0)
    saved = bytes(old.disk.names[GROUP / "term"].cached)
    cluster.propose(old)
    cluster.run_until(lambda: cluster.leader not in (None, old), seconds=LIMIT_S + 3.0)
    old.disk_delay = None  # of the syncs after the one that hangs
    cluster.run(10.0)
    assert bytes(old.disk.names[GROUP / "term"].cached) == saved
    assert Alarm.DISK_STALLED in up(old).alarms.raised
    cluster.run_until(cluster.converged, seconds=40.0)
    assert up(old).engine.term == up(cluster.await_leader()).engine.term
    cluster.check()


def test_without_a_majority_that_holds_its_entries_a_leader_stays(cluster: Cluster) -> None:
    """All disks hang: handing over would gain nothing."""
    leader = settled(cluster)
    cluster.run_until(cluster.converged)
    for node in cluster.nodes.values():
        node.disk_delay = HANGS
    cluster.propose(leader)
    cluster.run(4 * LIMIT_S)
    assert cluster.leader is leader
    assert all(Alarm.DISK_STALLED in up(node).alarms.raised for node in cluster.nodes.values())


def test_a_slow_disk_is_no_stalled_one(cluster: Cluster) -> None:
    leader = settled(cluster)
    cluster.run_until(cluster.converged)
    for node in cluster.nodes.values():
        node.disk_delay = (1.0, 1.5)
    for _ in range(20):
        cluster.propose(leader)
        cluster.run(1.0)
    assert cluster.leader is leader
    assert not up(leader).alarms.raised
