"""Drops segments in a simulated cluster, so that a follower needs a snapshot."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.loop_guard import blocking_allowed
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up
from tests.support.raft.membership import settled


def write(cluster: Cluster, count: int, size: int = 5000) -> None:
    """Commit so many entries, under any leader."""
    for _ in range(count):
        outcomes = cluster.propose(cluster.await_leader(), size)
        cluster.run_until(partial(bool, outcomes))
        assert isinstance(outcomes[0], Committed), outcomes


def drop(node: Node, segments: int = 1) -> int:
    """Drop all sealed segments but the last few; return the new start."""
    log = up(node).log
    base = [base for base in log.bases if log.has_snapshot(base)][-segments]
    with blocking_allowed():
        log.drop_before(base)
    return base


def left_behind(cluster: Cluster, entries: int = 60) -> tuple[Node, Node, Node]:
    """A leader and a follower that have dropped what a third node lacks, which is cut off."""
    leader = settled(cluster)
    write(cluster, 5)
    cluster.run_until(cluster.converged)
    away, other = [node for node in cluster.nodes.values() if node is not leader]
    cluster.isolate(away.name)
    write(cluster, entries)
    cluster.run(1.0)
    assert drop(leader) == drop(other)
    assert up(leader).log.first_index > up(away).raft_log.last_index + 1
    return leader, other, away


def sends(cluster: Cluster, see: Callable[[str, str, PeerMessage, bytes | None], bytes | None]) -> None:
    """Let `see` look at every message; it returns the attachment that arrives, and raises Lost."""
    before = cluster.network.tamper

    def tamper(sender: str, receiver: str, message: PeerMessage, attachment: bytes | None) -> bytes | None:
        attachment = see(sender, receiver, message, attachment)
        return before(sender, receiver, message, attachment) if before is not None else attachment

    cluster.network.tamper = tamper


class Pieces:
    """Counts the pieces of states that are sent, and does something at one of them."""

    def __init__(self, cluster: Cluster) -> None:
        self.positions: list[int] = []
        self.bases: list[int] = []
        self.events: dict[int, Callable[[bytes], bytes]] = {}  # at the n-th, from 1; gives what arrives
        sends(cluster, self._see)

    def _see(self, sender: str, receiver: str, message: PeerMessage, piece: bytes | None) -> bytes | None:
        if message.WhichOneof("message") == "install_snapshot" and piece is not None:
            self.positions.append(message.install_snapshot.position)
            self.bases.append(message.install_snapshot.base)
            event = self.events.pop(len(self.positions), None)
            return event(piece) if event is not None else piece
        return piece


def settle(cluster: Cluster) -> None:
    """All run, nothing is cut; everything heals and agrees."""
    cluster.heal()
    for node in cluster.nodes.values():
        if not node.running:
            node.start()
    cluster.run_until(lambda: cluster.leader is not None and cluster.converged())
    write(cluster, 2)
    cluster.run_until(cluster.converged)
    cluster.check()


def started(limits: RetentionLimits, seed: int = 1, count: int = 3) -> Cluster:
    cluster = Cluster(count, seed=seed)
    for node in cluster.nodes.values():
        node.retention = limits
    cluster.start()
    return cluster
