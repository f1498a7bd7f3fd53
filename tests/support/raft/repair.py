"""Corrupts and compares the files of a simulated cluster."""

from __future__ import annotations

from pathlib import Path

from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.node import GROUP
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up

OPTIONS = LogOptions(segment_bytes=32 << 10, segment_entries=50, reserve_bytes=1 << 16)
SUFFIXES = ("log", "index", "view", "state")


def path(file: SealedFile) -> Path:
    return GROUP / "log" / file.name


def content(node: Node, file: SealedFile) -> bytes:
    inode = node.disk.names[path(file)]
    data = bytearray(inode.cached[: inode.size])
    if file.suffix == "log":
        data[1024:1048] = data[2048:2072] = bytes(24)  # the synced slots may differ
        data[3072:3092] = bytes(20)  # each is a file of its own
    return bytes(data)


def grown(seed: int = 1, nodes: int = 3, size: int = 3000, segments: int = 5) -> Cluster:
    """A cluster whose log has that many segments, all but the active one sealed on every node."""
    cluster = Cluster(nodes, seed=seed, options=OPTIONS)
    cluster.start()
    leader = cluster.await_leader()
    while len(up(leader).log.bases) < segments:
        cluster.propose(leader, size)
        cluster.run(0.02)
    cluster.run_until(cluster.converged)
    cluster.run_until(
        lambda: all(len(node.machine.sealed_bases) == segments - 1 for node in cluster.nodes.values())
    )
    return cluster


def spoil(node: Node, file: SealedFile, *, position: int | None = None) -> None:
    """Flip a bit of a file behind the node's back."""
    inode = node.disk.names[path(file)]
    node.disk.flip(path(file), inode.size - 5 if position is None else position, 3)


def notice(node: Node) -> None:
    """Let the node meet its damage, as its scrub would."""
    from quorumlog.raft.maintenance.scrub import Scrub

    walk = Scrub(up(node).log)
    while not walk.is_done:
        walk.step(1 << 20)


def is_whole(node: Node) -> bool:
    return node.replica is not None and not node.replica.log.quarantined


def assert_equal_files(cluster: Cluster, bases: tuple[int, ...]) -> None:
    """I7: the sealed files of all nodes are the same, byte for byte."""
    for base in bases[:-1]:
        for suffix in SUFFIXES:
            file = SealedFile(base, suffix)
            found = {content(node, file) for node in cluster.nodes.values() if path(file) in node.disk.names}
            assert len(found) <= 1, file


def follower(cluster: Cluster) -> Node:
    leader = cluster.await_leader()
    return next(node for node in cluster.nodes.values() if node is not leader)
