"""Nothing that is due is slept over, and a deadline that is left out does not go unnoticed."""

from __future__ import annotations

import errno
import math
from typing import Final

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.raft.replica import Replica
from quorumlog.raft.schedule import Part
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.history import Violation
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up
from tests.support.raft.repair import is_whole, notice, spoil

OPTIONS: Final = LogOptions(segment_bytes=32 << 10, segment_entries=50, reserve_bytes=1 << 16)
# Heartbeats are ticks, too: so far apart, they do not hide what should have been done before.
SETTINGS: Final = {
    "heartbeat_s": 0.4,
    "election_timeout_s_min": 1.3,
    "election_timeout_s_max": 1.6,
    "scrub_bytes_per_s": 100_000,
}

PARTS: Final = (
    "proposals", "election", "reads", "transfer", "timeout", "voter", "retention", "alarms", "term",
    "confirm", "directory", "recorder", "disk", "sealer", "scrubber", "repairer",
    "backfiller", "archive", "archive_replicator",
    "heartbeat", "apply", "push", "sync",
)  # fmt: skip


class Forgetful(Cluster):
    """A cluster of nodes that leave a deadline out."""

    def __init__(self, left_out: str | None) -> None:
        self._left_out = left_out
        super().__init__(3, seed=3, options=OPTIONS)
        self.retention = RetentionLimits(replay_bytes=50_000)  # so a new node gets segments as files
        for node in self.nodes.values():
            node.settings = dict(SETTINGS)

    def launch(self, node: Node) -> None:
        assert node.start()
        if self._left_out is not None:
            leave_out(up(node), self._left_out)


class Timeless:
    """A part without its deadline."""

    def __init__(self, part: Part) -> None:
        self.tick = part.tick

    def deadline(self) -> float:
        return math.inf


def leave_out(replica: Replica, name: str) -> None:
    schedule = replica.schedule
    if name in schedule.replication:
        schedule.replication[name] = lambda: math.inf
    else:
        schedule.parts[name] = Timeless(schedule.parts[name])


def live(cluster: Forgetful) -> None:
    """A life in which each part has something to do at a time that nothing else announces."""
    for node in cluster.nodes.values():
        cluster.launch(node)
    leader = cluster.await_leader()
    first, second = (node for node in cluster.nodes.values() if node is not leader)
    cluster.run(1.0)  # no entry follows the leader's first one, and takes its commit index along
    segments_of_some(cluster, leader, first)
    an_entry_behind_a_slow_sync(cluster, leader, first)
    damage(cluster, first)
    a_lost_transfer(cluster, leader, first)
    an_unanswered_read(cluster, second)
    one_more_member(cluster, leader)
    a_stall(cluster, second)
    a_file_for_all(cluster, leader)
    an_isolated_leader(cluster, leader)
    cluster.run_until(cluster.converged)
    cluster.check()


def segments_of_some(cluster: Cluster, leader: Node, follower: Node) -> None:
    """Some segments; a view of the follower finds no room at first."""
    follower.disk.fail("create", errno.ENOSPC, name=".view", times=1)
    while len(up(leader).log.bases) < 4:
        cluster.propose(leader, 3000)
        cluster.run(0.02)
    cluster.run(3.0)
    cluster.run_until(lambda: len(follower.machine.sealed_bases) >= 3)


def an_entry_behind_a_slow_sync(cluster: Cluster, leader: Node, follower: Node) -> None:
    follower.disk_delay = (9.0, 9.0)  # half the limit of a stalled disk is passed, too

    def is_notice(sender, receiver, message):  # without it, a heartbeat brings the commit index
        request = message.append_entries
        return receiver == follower.name and request.commit_index and not (request.count or request.round)

    cluster.intercept = is_notice
    for _ in range(3):
        cluster.propose(leader)
        cluster.run(0.7)
    cluster.intercept = None
    follower.disk_delay = None
    cluster.run(10.0)


def damage(cluster: Cluster, node: Node) -> None:
    file = SealedFile(up(node).log.bases[1], "log")
    spoil(node, file)
    notice(node)
    cluster.run_until(lambda: is_whole(node))


def a_lost_transfer(cluster: Cluster, leader: Node, target: Node) -> None:
    cluster.intercept = lambda sender, receiver, message: message.HasField("timeout_now")
    sender = up(leader).leader
    due_at = sender.heartbeat_at
    cluster.run_until(lambda: sender.heartbeat_at > due_at)  # the attempt ends between the next two
    outcomes: list[object] = []
    up(leader).transfer.begin(target.name, 0.5, outcomes.append)
    cluster.run_until(lambda: bool(outcomes))
    cluster.intercept = None


def an_unanswered_read(cluster: Cluster, follower: Node) -> None:
    cluster.intercept = lambda sender, receiver, message: message.HasField("read_index")
    outcomes: list[object] = []
    up(follower).reads.ask(0.3, outcomes.append)
    cluster.run_until(lambda: bool(outcomes))
    cluster.intercept = None


def one_more_member(cluster: Forgetful, leader: Node) -> None:
    node = cluster.grow()
    assert isinstance(node, Node)
    node.settings = dict(SETTINGS)
    node.members = {name: f"{name}:1" for name in cluster.names}
    cluster.launch(node)
    outcomes: list[object] = []
    up(leader).changes.add(node.name, f"{node.name}:1", 5.0, outcomes.append)
    cluster.run_until(lambda: not up(leader).members.current.members[node.name].learner)


def a_stall(cluster: Cluster, node: Node) -> None:
    node.stall(1.0)
    cluster.run(8.0)


def a_file_for_all(cluster: Cluster, leader: Node) -> None:
    """No node has it, so the leader waits in vain."""
    outcomes: list[object] = []
    up(leader).maintenance.archive_replicator.begin([7], 1.0, outcomes.append)
    cluster.run_until(lambda: bool(outcomes))


def an_isolated_leader(cluster: Cluster, leader: Node) -> None:
    cluster.isolate(leader.name)
    outcomes = cluster.propose(leader, timeout_s=0.3)
    cluster.run_until(lambda: bool(outcomes))
    cluster.run_until(lambda: cluster.leader not in (None, leader))
    cluster.heal()


@pytest.mark.slow
def test_a_flush_that_is_left_out_is_noticed(monkeypatch):
    monkeypatch.setattr(Replica, "flush", lambda self: None)
    with pytest.raises(Violation, match="misses a deadline"):
        live(Forgetful(None))


@pytest.mark.slow
def test_nothing_is_slept_over() -> None:
    cluster = Forgetful(None)
    live(cluster)
    schedule = up(cluster.await_leader()).schedule
    assert {*schedule.parts, *schedule.replication} == {*PARTS, "snapshots", "leaderless"}


@pytest.mark.slow
@pytest.mark.parametrize("part", PARTS)
def test_a_deadline_that_is_left_out_is_noticed(part: str) -> None:
    with pytest.raises(Violation, match=rf"misses a deadline: {part}"):
        live(Forgetful(part))
