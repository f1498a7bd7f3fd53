"""Adds members to a simulated cluster."""

from __future__ import annotations

from quorumlog.raft.proposals import Outcome
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up


def settled(cluster: Cluster) -> Node:
    """A leader whose members are all bound to their directories."""
    cluster.run_until(
        lambda: (
            cluster.leader is not None
            and all(each.directory_id for each in up(cluster.leader).members.current.members.values())
            and not up(cluster.leader).changes.is_settling
        )
    )
    assert cluster.leader is not None
    return cluster.leader


def join(cluster: Cluster, name: str) -> Node:
    """Start a new, empty node; its configuration file names all nodes."""
    if name not in cluster.names:
        cluster.names.append(name)
    node = cluster.nodes[name] = Node(cluster, name)
    node.directory_id = bytes([cluster.random.randrange(256) for _ in range(16)])
    node.start()
    return node


def add(cluster: Cluster, leader: Node, name: str) -> list[Outcome]:
    outcomes: list[Outcome] = []
    up(leader).changes.add(name, f"{name}:1", 5.0, outcomes.append)
    return outcomes


def write(cluster: Cluster, leader: Node) -> Outcome:
    outcomes = cluster.propose(leader)
    cluster.run_until(lambda: bool(outcomes))
    return outcomes[0]


def is_voter(cluster: Cluster, name: str) -> bool:
    return all(
        up(node).members.is_voter(name) and up(node).members.current.index <= up(node).raft_log.applied_index
        for node in cluster.nodes.values()
        if node.replica is not None
    )
