"""Machines with too much to do: processes that get no processor time for a while, again and again."""

from __future__ import annotations

import random
from collections.abc import Iterable

import pytest

from quorumlog.raft.base.alarms import Alarm
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up
from tests.support.raft.membership import settled

MINUTE_S = 60.0


def stall_at_random(cluster: Cluster, nodes: Iterable[Node], longest_s: float) -> None:
    """From now on each of these stalls for up to `longest_s`, about half of the time."""
    chance = random.Random(cluster.seed)  # its own: what the nodes draw changes with what they do

    def strike(node: Node) -> None:
        if node.running:
            node.stall(chance.uniform(0.0, longest_s))
        cluster.events.after(chance.uniform(0.2, 1.8) * longest_s, strike, node)

    for node in nodes:
        strike(node)


def under_load(cluster: Cluster, seconds: float) -> int:
    """Let time pass with something to do; return how often the term has changed."""
    before = max(up(node).engine.term for node in cluster.nodes.values())
    end = cluster.events.now + seconds
    while cluster.events.now < end:
        leader = cluster.leader
        if leader is not None:
            cluster.propose(leader, 1000)
        cluster.run(0.05)
    return max(up(node).engine.term for node in cluster.nodes.values()) - before


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("longest_s", [0.4, 0.8])
@pytest.mark.sample(8, reason="it guards availability")
def test_machines_that_stall_keep_their_leader(seed: int, longest_s: float) -> None:
    cluster = Cluster(3, seed)
    cluster.start()
    settled(cluster)
    stall_at_random(cluster, cluster.nodes.values(), longest_s)
    assert under_load(cluster, MINUTE_S) <= 1
    assert any(Alarm.OVERLOADED in up(node).alarms.raised for node in cluster.nodes.values())
