"""A majority confirms final errors: requests to a leader that was replaced and does not know it.

It lacks a topic that was made since, and holds a change of members that was never committed.
"""

from __future__ import annotations

import pytest
from google.protobuf.message import Message

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.proto import service_pb2
from tests.explore.simulation.node import Node
from tests.support.local_node import batch_of
from tests.support.raft.play import Play

LATE = "made-later"


class Deposed(Play):
    """A leader that is cut off and believes to lead for minutes; the others have elected another."""

    def __init__(self, seed: int = 1, count: int = 3) -> None:
        super().__init__(seed, count)
        self.send()
        self.cluster.run_until(self.cluster.converged)
        self.old = self.leader
        engine = self.old.consensus.replica.engine
        engine._SyncObj__conf.leaderFallbackTimeout = 1e9  # it steps down for a message alone
        self.cluster.isolate(self.old.name)

    def others_elect(self) -> Node:
        self.cluster.run_until(lambda: self.cluster.leader not in (None, self.old))
        assert self.cluster.leader is not None
        assert self.old.consensus.is_leader, "it knows already"
        return self.cluster.leader


QUESTIONS: dict[str, tuple[str, Message]] = {
    "produce": ("Produce", service_pb2.ProduceRequest(batches=[batch_of(LATE)])),
    "produce of two": ("Produce", service_pb2.ProduceRequest(batches=[batch_of(LATE), batch_of(LATE)])),
    "delete": ("DeleteTopic", service_pb2.DeleteTopicRequest(name=LATE)),
    "fetch": ("Fetch", service_pb2.FetchRequest(topic=LATE)),
    "offsets": (
        "ListOffsets",
        service_pb2.ListOffsetsRequest(topic=LATE, queries=[service_pb2.OffsetQuery(latest=True)]),
    ),
    "describe": ("DescribeTopic", service_pb2.DescribeTopicRequest(name=LATE)),
}


@pytest.mark.slow
@pytest.mark.parametrize("question", QUESTIONS)
def test_a_topic_that_was_made_since_is_not_said_to_be_unknown(question: str) -> None:
    play = Deposed()
    leader = play.others_elect()
    made = play.ask(leader, "CreateTopic", service_pb2.CreateTopicRequest(name=LATE, partitions=1))
    assert isinstance(made, bytes), made
    method, request = QUESTIONS[question]
    answer = play.ask(play.old, method, request)
    if isinstance(answer, bytes):  # each batch has its own outcome
        failures = [each.failure.reason for each in service_pb2.ProduceResponse.FromString(answer).results]
        assert failures == ["NO_LEADER"] * 2
    else:
        assert answer.retriable or answer.outcome_unknown, answer
        assert answer.code != "UNKNOWN_TOPIC"
    play.end()


@pytest.mark.slow
@pytest.mark.parametrize("question", QUESTIONS)
def test_another_leader_s_confirmation_is_not_its_own(question: str) -> None:
    """The partition heals while the question waits: it is put to the new leader, which confirms itself."""
    play = Deposed()
    leader = play.others_elect()
    made = play.ask(leader, "CreateTopic", service_pb2.CreateTopicRequest(name=LATE, partitions=1))
    assert isinstance(made, bytes), made
    play.cluster.events.after(0.2, play.cluster.heal)
    method, request = QUESTIONS[question]
    answer = play.ask(play.old, method, request)
    if isinstance(answer, bytes):
        if method == "Produce":
            failures = [
                each.failure.reason for each in service_pb2.ProduceResponse.FromString(answer).results
            ]
            assert "UNKNOWN_TOPIC" not in failures
    else:
        assert answer.code != "UNKNOWN_TOPIC", answer
    play.end()


def test_a_leader_that_learns_of_another_while_it_waits_does_not_say_that_it_leads() -> None:
    play = Deposed()
    play.others_elect()
    play.cluster.events.after(0.2, play.cluster.heal)
    stay = service_pb2.TransferLeadershipRequest(target=play.old.name, timeout_ms=1000)
    answer = play.ask(play.old, "TransferLeadership", stay)
    assert isinstance(answer, QuorumlogError), answer
    play.end()


@pytest.mark.slow
@pytest.mark.parametrize("question", QUESTIONS)
def test_a_topic_that_does_not_exist_is_said_to_be_unknown_by_a_confirmed_leader(question: str) -> None:
    play = Play()
    method, request = QUESTIONS[question]
    answer = play.ask(play.leader, method, request)
    if isinstance(answer, bytes):
        failures = [each.failure.reason for each in service_pb2.ProduceResponse.FromString(answer).results]
        assert failures == ["UNKNOWN_TOPIC"] * 2
    else:
        assert answer.code == "UNKNOWN_TOPIC"


@pytest.mark.slow
def test_a_removal_that_is_not_committed_is_not_said_to_have_happened() -> None:
    """Five nodes: seed 883500790 of release 0.1's first simulation."""
    play = Deposed(count=5)
    gone = play.others(play.old)[0].name
    removal = service_pb2.RemoveMemberRequest(node_id=gone, timeout_ms=1000)
    first = play.ask(play.old, "RemoveMember", removal)
    assert isinstance(first, QuorumlogError)
    assert first.outcome_unknown
    assert gone not in play.old.consensus.members
    second = play.ask(play.old, "RemoveMember", removal)
    assert isinstance(second, QuorumlogError)
    assert "is not a member" not in str(second)
    answer = play.ask(play.old, "CheckStop", service_pb2.CheckStopRequest(node_id=gone))
    assert isinstance(answer, QuorumlogError), "it said that the node can be stopped"
    play.others_elect()
    play.end()
    assert all(gone in node.consensus.members for node in play.cluster.nodes.values())


def test_a_leader_that_was_replaced_neither_takes_a_member_for_added_nor_itself_for_the_leader() -> None:
    play = Deposed()
    play.others_elect()
    known = play.others(play.old)[0].name
    add = service_pb2.AddMemberRequest(node_id=known, peer_address=f"{known}:9651", timeout_ms=1000)
    assert isinstance(play.ask(play.old, "AddMember", add), QuorumlogError)
    stay = service_pb2.TransferLeadershipRequest(target=play.old.name, timeout_ms=1000)
    assert isinstance(play.ask(play.old, "TransferLeadership", stay), QuorumlogError)
    stop = service_pb2.CheckStopRequest(node_id=known)
    answer = play.ask(play.old, "CheckStop", stop)
    assert isinstance(answer, QuorumlogError) or not service_pb2.CheckStopResponse.FromString(answer).safe
    play.end()


def test_a_member_that_comes_back_empty_is_not_said_to_take_part() -> None:
    play = Play()
    play.send()
    play.cluster.run(2.0)  # bound to their directories
    node = play.others(play.leader)[0]
    node.kill()
    node.wipe()
    node.start()
    play.cluster.run_until(lambda: bool(play.leader.consensus.peers[node.name].refused))
    add = service_pb2.AddMemberRequest(
        node_id=node.name, peer_address=play.leader.consensus.members[node.name].peer_address, timeout_ms=1000
    )
    answer = play.ask(play.leader, "AddMember", add)
    assert isinstance(answer, QuorumlogError)
    assert answer.code == "MEMBERSHIP_REFUSED"
    assert f"remove '{node.name}'" in str(answer)


def test_a_removal_that_a_confirmed_leader_has_not_committed_may_still_be_taken_back() -> None:
    """Heartbeats pass, so that a majority confirms the leader; the entry of the removal does not."""
    play = Play()
    play.send()
    play.cluster.run(2.0)
    play.cluster.network.intercept = lambda sender, receiver, message: message.append_entries.count > 0
    gone = play.others(play.leader)[0].name
    removal = service_pb2.RemoveMemberRequest(node_id=gone, timeout_ms=500)
    for _ in range(2):
        answer = play.ask(play.leader, "RemoveMember", removal)
        assert isinstance(answer, QuorumlogError)
        assert answer.code != "UNKNOWN_NODE"
    assert gone not in play.leader.consensus.members
    play.cluster.network.intercept = None
    play.end()
