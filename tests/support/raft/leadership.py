"""Elects a leader in a simulated cluster, and follows its messages."""

from __future__ import annotations

from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.replica import Replica
from tests.explore.simulation.script import Cluster, Node


def up(node: Node) -> Replica:
    assert node.replica is not None
    return node.replica


def settled(cluster: Cluster) -> Node:
    cluster.run_until(lambda: cluster.leader is not None and cluster.converged())
    cluster.run(1.0)
    leader = cluster.leader
    assert leader is not None
    return leader


def others(cluster: Cluster, *nodes: Node) -> list[Node]:
    return [node for node in cluster.nodes.values() if node not in nodes]


def commit(cluster: Cluster, leader: Node, count: int = 1) -> int:
    for _ in range(count):
        outcomes = cluster.propose(leader)
        cluster.run_until(lambda: bool(outcomes))  # noqa: B023
        assert isinstance(outcomes[0], Committed), outcomes
    return outcomes[0].index


def deliver(cluster, sender, receiver, **fields):
    """Hand a node a message of its current term, as if a peer had sent it."""
    message = PeerMessage(term=up(receiver).engine.term, **fields)
    up(receiver).step(sender.name, cluster.session(receiver.name, sender.name), message, None)


def sent_by(cluster, node, kind):
    """Return a list that collects the node's messages of one kind from now on."""
    sent = []

    def collect(sender, receiver, message):
        if sender == node.name and message.HasField(kind):
            sent.append(getattr(message, kind))
        return False

    cluster.intercept = collect
    return sent


def term(cluster: Cluster) -> int:
    return max(up(node).engine.term for node in cluster.nodes.values() if node.running)
