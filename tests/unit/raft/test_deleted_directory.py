"""A node whose data directory is deleted under it stops, and acknowledges nothing more."""

from __future__ import annotations

import pytest

from quorumlog.proto import entry_pb2
from quorumlog.raft.base.errors import EXIT_DIRECTORY_GONE, NotProposed
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.maintenance.maintenance import POLL_S
from tests.explore.simulation.node import DATA, GROUP
from tests.explore.simulation.script import Cluster, Node


def started(count: int) -> tuple[Cluster, Node]:
    cluster = Cluster(count, seed=1)
    cluster.start()
    leader = cluster.await_leader()
    outcomes = cluster.propose(leader)
    cluster.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], Committed)
    return cluster, leader


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("path", [DATA, GROUP, GROUP / "log"])
def test_a_leader_acknowledges_nothing_more(count: int, path: object) -> None:
    cluster, leader = started(count)
    before = dict(cluster.acknowledged)
    for other in cluster.nodes.values():  # the others are of no help to it
        if other is not leader:
            other.kill()
    leader.disk.delete_directory(path)  # type: ignore[arg-type]
    outcomes = cluster.propose(leader)
    cluster.run_until(lambda: not leader.running)
    assert leader.exit_code == EXIT_DIRECTORY_GONE
    assert not any(isinstance(each, Committed) for each in outcomes)
    assert cluster.acknowledged == before


@pytest.mark.parametrize("policy", [entry_pb2.SYNC_OS, entry_pb2.SYNC_INTERVAL, entry_pb2.SYNC_ALWAYS])
def test_a_node_that_syncs_nothing_notices_it_too(policy: int) -> None:
    cluster, leader = started(1)
    leader.machine.sync_policy = policy
    cluster.run(3 * POLL_S)
    began = cluster.events.now
    leader.disk.delete_directory(DATA)
    cluster.run_until(lambda: not leader.running)
    assert leader.exit_code == EXIT_DIRECTORY_GONE
    assert cluster.events.now - began < 2 * POLL_S
    with pytest.raises((NotProposed, AssertionError)):
        cluster.propose(leader)


def test_the_others_go_on() -> None:
    cluster, leader = started(3)
    leader.disk.delete_directory(DATA)
    cluster.run_until(lambda: not leader.running)
    successor = cluster.await_leader()
    outcomes = cluster.propose(successor)
    cluster.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], Committed)
    cluster.check()


def test_the_files_that_a_roll_renames_are_no_sign_of_it() -> None:
    cluster, leader = started(3)
    for _ in range(60):
        outcomes = cluster.propose(leader, 5_000)
        cluster.run_until(lambda: bool(outcomes))  # noqa: B023
    assert all(node.replica and len(node.replica.log.bases) > 2 for node in cluster.nodes.values())
    cluster.run(3 * POLL_S)
    assert all(node.running for node in cluster.nodes.values())
