"""What a power loss does to a cluster whose sync policy acknowledges before the fsync."""

from __future__ import annotations

import pytest

from quorumlog.proto import entry_pb2
from quorumlog.raft.base.proposal import Committed
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import others, up
from tests.support.raft.membership import settled, write


@pytest.mark.slow
@pytest.mark.parametrize("more", [0, 60])
@pytest.mark.parametrize("seed", [2, 3, 5, 9])  # if the power loss takes enough of both
def test_who_remembers_what_a_majority_lost_stops_and_the_majority_goes_on(seed: int, more: int) -> None:
    """Its honest 'matched' ended every leader in turn, or counted as a copy of the new entries."""
    cluster = Cluster(3, seed)
    cluster.start()
    leader = settled(cluster)
    witness, other = others(cluster, leader)
    for node in cluster.nodes.values():
        node.machine.sync_policy = entry_pb2.SYNC_OS
    for _ in range(50):
        write(cluster, leader)
    cluster.run(0.1)
    committed = up(witness).raft_log.commit_index
    for node in (leader, other):
        node.kill(power_loss=True)
        node.start()
    assert {up(node).raft_log.last_index for node in (leader, other)} < {*range(committed)}
    cluster.isolate(witness.name)
    cluster.forget()  # the lost entries are no violation
    for _ in range(1 + more):
        cluster.run_until(lambda: isinstance(write(cluster, cluster.await_leader()), Committed))
    leader = cluster.await_leader()
    cluster.heal()
    with pytest.raises(AssertionError, match="lost the entry in a power loss"):
        cluster.run(10.0)
    cluster.forgive()
    assert up(leader).engine.is_leader
    witness.start()
    cluster.run_until(lambda: cluster.leader is leader and cluster.converged())
    cluster.check()


def test_an_acknowledgement_names_a_weak_policy_that_came_and_went_while_it_was_in_flight():
    cluster = Cluster(3, 1)
    cluster.start()
    leader = settled(cluster)
    first = up(leader).raft_log.last_index + 1
    policies = {first: entry_pb2.SYNC_OS, first + 1: entry_pb2.SYNC_ALWAYS}
    machine, apply = leader.machine, leader.machine.apply

    def apply_with_policy(frame):
        machine.sync_policy = policies.get(frame.index, machine.sync_policy)
        return apply(frame)

    machine.apply = apply_with_policy
    outcomes = [cluster.propose(leader, size=300_000) for _ in range(3)]  # an entry each, pipelined
    cluster.run_until(lambda: all(outcomes))
    ((last,),) = outcomes[2:]
    assert (last.index, last.sync_policy) == (first + 2, entry_pb2.SYNC_OS)
    assert write(cluster, leader).sync_policy == entry_pb2.SYNC_ALWAYS
