"""The fast path for one small command, and where ticks take over."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft.base.messages import SMALL_BYTES
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.durability import Durability
from quorumlog.raft.leader import LAZY_PUSH_S
from quorumlog.raft.proposals import CALM_COUNT
from quorumlog.storage.format.frame import BadFrame
from tests.explore.simulation.history import Violation
from tests.explore.simulation.paths import CountedReplica
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import up
from tests.support.raft.membership import settled


def calm(count=3):
    """Return a cluster in which everything is applied, its leader and its followers."""
    cluster = Cluster(count, seed=1)
    cluster.start()
    leader = settled(cluster)
    write(cluster, leader)
    cluster.run_until(cluster.converged)
    cluster.run(0.6)
    CountedReplica.counts = Counter()
    return cluster, leader, [node for node in cluster.nodes.values() if node is not leader]


def write(cluster, leader, size=100):
    outcomes = cluster.propose(leader, size)
    cluster.run_until(lambda: bool(outcomes), step_s=0.0005)
    assert isinstance(outcomes[0], Committed)
    return outcomes[0]


@pytest.mark.parametrize("count", [1, 3, 5])
def test_a_lone_command_needs_no_tick(count):
    cluster, leader, followers = calm(count)
    for _ in range(5):
        write(cluster, leader)
        cluster.run(0.008)
    counts = CountedReplica.counts
    assert (counts["propose"], counts["commit"], counts["crossed"]) == (5, 5, 0)
    assert counts["short"] >= 2 * 5 * len(followers)
    cluster.run(0.05)
    assert cluster.converged()
    cluster.check()


def test_concurrent_commands_keep_their_order_and_share_entries():
    cluster, leader, _ = calm()
    burst = [cluster.propose(leader) for _ in range(4)]
    cluster.run_until(lambda: all(burst))
    first = burst[0][0].index
    assert [each.index for (each,) in burst] == [first, first + 1, first + 1, first + 1]
    burst = [cluster.propose(leader) for _ in range(4)]
    cluster.run_until(lambda: all(burst))
    assert [each.index for (each,) in burst] == [first + 2] * 4
    for _ in range(CALM_COUNT + 1):
        write(cluster, leader)
    assert CountedReplica.counts["propose"] == 2


def test_a_small_command_does_not_overtake_a_large_one():
    cluster, leader, _ = calm()
    large, small = cluster.propose(leader, SMALL_BYTES + 1), cluster.propose(leader)
    cluster.run_until(lambda: bool(large and small))
    assert large[0].index <= small[0].index


@pytest.mark.parametrize("slow", ["leader", "followers"])
def test_nothing_is_committed_before_the_leader_and_a_follower_have_synced(slow):
    cluster, leader, followers = calm()
    for node in [leader] if slow == "leader" else followers:
        node.disk_delay = (0.05, 0.05)
    outcomes = cluster.propose(leader)
    cluster.run(0.045)
    assert not outcomes
    assert up(leader).raft_log.commit_index < up(leader).log.last_index
    cluster.run(0.02)
    assert isinstance(outcomes[0], Committed)


def test_one_follower_of_four_commits_nothing():
    cluster, leader, followers = calm(5)
    for node in followers[1:]:
        node.disk_delay = (0.05, 0.05)
    outcomes = cluster.propose(leader)
    cluster.run(0.045)
    assert not outcomes
    cluster.run(0.02)
    assert isinstance(outcomes[0], Committed)


def test_a_sync_that_ends_in_a_newer_term_acknowledges_nothing():
    cluster, leader, (follower, other) = calm()
    follower.disk_delay = (0.03, 0.03)
    cluster.propose(leader)
    cluster.run(0.01)
    sent = []

    def lose_all(sender, receiver, message: PeerMessage):
        sent.append((sender, message.WhichOneof("message")))
        return True

    cluster.intercept = lose_all
    replica = up(follower)
    assert replica.log.durable_index < replica.log.last_index
    replica.engine.adopt_term(replica.engine.term + 1, other.name)
    cluster.run(0.2)
    assert replica.context.hard_state.is_saved
    assert replica.log.durable_index == replica.log.last_index
    assert (follower.name, "append_reply") not in sent


def test_a_sync_acknowledges_only_the_entries_that_it_covers():
    cluster, leader, (quick, slow) = calm()
    slow.disk_delay = (0.03, 0.03)
    first, second = write(cluster, leader), write(cluster, leader)
    cluster.run_until(lambda: up(leader).leader.progress[slow.name].match >= first.index, step_s=0.001)
    assert up(slow).log.last_index == second.index
    assert up(leader).leader.progress[slow.name].match == up(slow).log.durable_index == first.index
    assert quick.running


@pytest.mark.parametrize("slow", ["leader", "followers"])
def test_counting_an_entry_early_stops_the_node(slow, monkeypatch):
    cluster, leader, followers = calm()
    for node in [leader] if slow == "leader" else followers:
        node.disk_delay = (0.5, 0.5)
    monkeypatch.setattr(Durability, "countable", lambda self, index: index)
    cluster.propose(leader)
    with pytest.raises(Violation, match="before its fsync"):
        cluster.run(0.4)


def test_a_follower_that_lacks_an_entry_takes_no_later_one():
    cluster, leader, (follower, _) = calm()
    last = up(follower).log.last_index
    lost = []

    def lose_one(sender, receiver, message: PeerMessage):
        if receiver == follower.name and message.append_entries.count and not lost:
            lost.append(message)
            return True
        return False

    cluster.intercept = lose_one
    session = up(follower).peers.sessions[leader.name]
    write(cluster, leader)
    write(cluster, leader)
    cluster.run_until(cluster.converged)
    assert lost
    assert up(follower).log.last_index == last + 2
    assert up(follower).peers.sessions[leader.name] == session  # it asked for the entry, and saw no bad frame


def test_a_follower_applies_in_batches_until_a_read_begins():
    cluster, leader, followers = calm()
    write(cluster, leader)
    committed = write(cluster, leader).index - 1
    follower = max(followers, key=lambda node: up(node).raft_log.commit_index)
    assert up(follower).raft_log.applied_index < up(follower).raft_log.commit_index == committed
    follower.loop.call_soon(follower.consensus.catch_up)
    cluster.run(0.00001)
    assert up(follower).raft_log.applied_index == committed


def test_the_leader_keeps_its_quorum_while_one_follower_is_always_the_slower():
    cluster, leader, (quick, slow) = calm()
    slow.disk_delay = (0.01, 0.01)
    term = up(leader).engine.term
    for _ in range(150):
        write(cluster, leader)
        cluster.run(0.01)
    quick.kill()
    write(cluster, leader)
    assert up(leader).engine.term == term


@pytest.mark.parametrize("is_awaited", [False, True])
def test_listeners_hear_of_a_plain_append_at_once_only_if_readers_wait(is_awaited):
    cluster, leader, _ = calm()
    consensus, heard = leader.consensus, []
    consensus.is_awaited = lambda: is_awaited
    consensus.on_applied.append(lambda: heard.append(consensus.applied_index))
    propose = up(leader).propose
    up(leader).propose = lambda proposal, *rest: propose(replace(proposal, may_notify_late=True), *rest)
    outcomes = cluster.propose(leader)
    cluster.run_until(lambda: bool(outcomes), step_s=0.0001)
    assert heard == [outcomes[0].index] * is_awaited
    cluster.run(LAZY_PUSH_S + 0.002)
    assert heard == [outcomes[0].index]


def test_a_leader_steps_down_before_it_reads_a_newer_leaders_corrupt_message():
    cluster, leader, (other, _) = calm()
    replica = up(leader)
    message = PeerMessage(term=replica.engine.term + 1, append_entries={"count": 1})
    with pytest.raises(BadFrame):
        replica.step(other.name, cluster.session(leader.name, other.name), message, b"no frame")
    assert replica.leadership.leader_id == other.name
    assert not replica.leader.progress, "it would send entries in the other leader's term"
