"""Guards that mutants showed to be untested: each takes one guard at its word."""

from __future__ import annotations

import pytest

from quorumlog.proto.peer_pb2 import AppendReply, PeerMessage, PreVote, ReadIndexReply
from quorumlog.raft import snapshot
from quorumlog.raft.read_index import ReadOutcome
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import commit, others, settled, up
from tests.support.raft.snapshots import Pieces, left_behind, settle


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


def question(cluster: Cluster, index: int, term: int) -> PreVote:
    leader = cluster.await_leader()
    next_term = up(leader).engine.term + 1
    return PreVote(next_term=next_term, last_log_index=index, last_log_term=term)


def test_a_node_that_hears_its_leader_would_vote_for_no_other_node(cluster: Cluster) -> None:
    """A node that alone has lost the leader must not take it from the others."""
    leader = settled(cluster)
    first, second = others(cluster, leader)
    asked = question(cluster, up(leader).raft_log.last_index + 9, up(leader).engine.term)
    assert not up(first).election.answer(second.name, asked).granted
    leader.kill()
    cluster.run(0.01)
    assert up(first).election.answer(second.name, asked).granted, "the session with the leader has ended"


def test_a_node_would_not_vote_for_a_log_that_lacks_its_entries(cluster: Cluster) -> None:
    leader = settled(cluster)
    commit(cluster, leader)
    cluster.run_until(cluster.converged)
    first, second = others(cluster, leader)
    index, term = up(first).raft_log.last_index, up(leader).engine.term
    asked = question(cluster, index - 1, term)
    older = question(cluster, index + 9, term - 1)
    level = question(cluster, index, term)
    leader.kill()
    cluster.run(0.01)
    assert not up(first).election.answer(second.name, asked).granted
    assert not up(first).election.answer(second.name, older).granted
    assert up(first).election.answer(second.name, level).granted


def test_a_claim_dies_with_its_term(cluster: Cluster) -> None:
    """Hazard 3: a sync that ends after the term has changed says nothing to the leader of the old one."""
    leader = settled(cluster)
    follower = others(cluster, leader)[0]
    follower.disk_delay = (0.25, 0.25)
    cluster.propose(leader)
    cluster.run(0.02)
    replica = up(follower)
    assert replica.log.durable_index < replica.raft_log.last_index
    term = replica.engine.term
    claims: list[AppendReply] = []

    def intercept(sender: str, receiver: str, message: PeerMessage) -> bool:
        if sender == follower.name and message.HasField("append_reply"):  # a short one names the old term
            claims.append(message.append_reply)
        return receiver == follower.name  # no leader speaks to it in the new term

    cluster.intercept = intercept
    index = replica.raft_log.last_index
    replica.engine.adopt_term(term + 1, leader.name)
    cluster.run_until(lambda: replica.log.durable_index >= index, seconds=0.6)
    cluster.run(0.01)
    assert not claims
    cluster.intercept = None
    follower.disk_delay = None
    cluster.run_until(cluster.converged, seconds=30.0)
    cluster.check()


def test_a_leader_that_leads_again_answers_the_reads_of_its_first_time(cluster: Cluster) -> None:
    """The round that was under way proves nothing any more, and must not stand in the way of the next."""
    leader = settled(cluster)
    cluster.intercept = lambda sender, receiver, message: (
        receiver == leader.name and message.append_reply.round > 0
    )
    outcomes: list[ReadOutcome] = []
    up(leader).reads.ask(60.0, outcomes.append)
    cluster.run(0.02)
    up(leader).engine.adopt_term(up(leader).engine.term + 1, others(cluster, leader)[0].name)
    up(leader).tick(cluster.events.now)
    cluster.intercept = None
    cluster.run_until(lambda: cluster.leader is not None)
    handed: list[object] = []
    if cluster.leader is not leader:
        cluster.run(1.0)
        up(cluster.await_leader()).transfer.begin(leader.name, 5.0, handed.append)
        cluster.run_until(lambda: cluster.leader is leader)
    cluster.run_until(lambda: bool(outcomes))
    again: list[ReadOutcome] = []
    up(leader).reads.ask(5.0, again.append)
    cluster.run_until(lambda: bool(again))
    assert all(isinstance(outcome, int) for outcome in (*outcomes, *again))


def test_an_answer_counts_for_the_question_that_it_answers(cluster: Cluster) -> None:
    leader = settled(cluster)
    follower, other = others(cluster, leader)
    cluster.intercept = lambda sender, receiver, message: message.HasField("read_index_reply")
    outcomes: list[ReadOutcome] = []
    up(follower).reads.ask(60.0, outcomes.append)
    cluster.run(0.05)
    asked = up(follower).reads._request
    assert asked is not None
    up(follower).reads.on_reply(leader.name, ReadIndexReply(request=asked.number + 1, index=1))
    up(follower).reads.on_reply(other.name, ReadIndexReply(request=asked.number, index=1))
    assert not outcomes
    up(follower).reads.on_reply(leader.name, ReadIndexReply(request=asked.number, index=7))
    assert outcomes == [7]


def test_a_piece_that_comes_twice_is_taken_once(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "CHUNK_BYTES", 10)
    pieces = Pieces(cluster)
    _, _, away = left_behind(cluster)
    repeated: list[int] = []

    def repeat(sender: str, raw: bytes) -> None:
        message = PeerMessage.FromString(raw)
        session = cluster.session(away.name, sender)
        up(away).step(sender, session, message, b"0123456789")
        repeated.append(message.install_snapshot.position)

    def twice(sender: str, receiver: str, message: PeerMessage) -> bool:
        if message.install_snapshot.position == 30 and receiver == away.name and not repeated:
            for position in (20, 0):  # both have come already
                late = PeerMessage.FromString(message.SerializeToString())
                late.install_snapshot.position = position
                raw = late.SerializeToString()
                cluster.events.after(0.0, lambda raw=raw: repeat(sender, raw))  # type: ignore[misc]
        return False

    cluster.intercept = twice
    cluster.heal()
    cluster.run_until(lambda: up(away).snapshots.installs > 0)
    cluster.intercept = None
    assert repeated == [20, 0]
    assert pieces.positions.count(0) == 1, "the state was fetched again"
    settle(cluster)


def test_an_entry_that_is_not_committed_is_not_held_against_a_node(cluster: Cluster) -> None:
    """A later leader may truncate it. The node would then look as if it had lost a confirmed entry."""
    leader = settled(cluster)
    committed = commit(cluster, leader)
    cluster.isolate(leader.name)
    cluster.propose(leader)
    cluster.run_until(lambda: up(leader).log.durable_index > committed)
    assert max(each.weak_index for each in up(leader).maintenance.exchange.record_progress()) == committed
