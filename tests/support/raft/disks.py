"""Fills and slows the disks of a simulated cluster."""

from __future__ import annotations

from quorumlog.raft.base.proposal import Committed
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import settled, up


def fill(node: Node) -> None:
    """Others write until there is not a byte left."""
    node.disk.capacity = node.disk.used()


def writes(cluster: Cluster) -> bool:
    leader = cluster.leader
    if leader is None:
        return False
    outcomes = cluster.propose(leader)
    cluster.run(0.5)
    return bool(outcomes) and isinstance(outcomes[0], Committed)


def take_spares(node: Node) -> None:
    """Remove even the spare files, as after a start on a full disk."""
    replica = up(node)
    for spare in list(replica.context.hard_state._ready):
        node.disk.unlink(spare)
    replica.context.hard_state._ready.clear()
    fill(node)


def started(count=3, seed=1):
    cluster = Cluster(count, seed=seed)
    cluster.start()
    settled(cluster)
    cluster.run(1.0)
    return cluster


def slow_down(cluster, delay):
    for node in cluster.nodes.values():
        node.disk_delay = delay
