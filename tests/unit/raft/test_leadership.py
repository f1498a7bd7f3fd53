"""Elections without disturbance, leadership transfers, and confirmed reads."""

from __future__ import annotations

import pytest

from quorumlog.proto.peer_pb2 import (
    AppendEntries,
    PeerMessage,
    PreVote,
    PreVoteReply,
    ReadIndex,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
)
from quorumlog.raft import read_index
from quorumlog.raft.base.errors import NotConfirmed, NotLeader, RaftError, Stopping, TransferFailed
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.read_index import ReadOutcome
from quorumlog.raft.transfer import TransferOutcome
from quorumlog.storage.format.frame import BadFrame
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import commit, deliver, others, sent_by, settled, up


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


class TestPreVote:
    def test_a_node_that_was_cut_off_comes_back_in_the_term_it_left(self, cluster: Cluster) -> None:
        """Hazard 12."""
        leader = settled(cluster)
        term = up(leader).engine.term
        away = others(cluster, leader)[0]
        cluster.isolate(away.name)
        cluster.run(30.0)
        assert up(away).engine.term == term
        assert up(away).leadership.leader_id is None, "it names a leader that it has not heard for long"
        cluster.heal()
        cluster.run(3.0)
        assert cluster.leader is leader
        assert up(leader).engine.term == term
        assert up(away).leadership.leader_id == leader.name

    def test_one_sided_links_do_not_change_the_leader(self, cluster: Cluster) -> None:
        """A follower that hears no other node asks for votes again and again, and gets none."""
        leader = settled(cluster)
        deaf = others(cluster, leader)[0]
        term = up(leader).engine.term
        for other in others(cluster, deaf):
            cluster.blocked.add((other.name, deaf.name))
        cluster.run(20.0)
        assert (cluster.leader, up(leader).engine.term) == (leader, term)
        commit(cluster, leader)

    def test_a_leader_that_no_node_hears_is_replaced(self, cluster: Cluster) -> None:
        """The other direction: it hears all, and steps down since nothing is answered."""
        leader = settled(cluster)
        for other in others(cluster, leader):
            cluster.blocked.add((leader.name, other.name))
        cluster.run_until(lambda: cluster.leader is not None and cluster.leader is not leader, seconds=10.0)
        commit(cluster, cluster.await_leader())

    def test_a_higher_term_does_not_lock_two_of_three_out(self, cluster: Cluster) -> None:
        """Hazard 12: the node with the higher term has the older log; its refusal must carry its term."""
        leader = settled(cluster)
        ahead, behind = others(cluster, leader)
        cluster.isolate(behind.name)
        commit(cluster, leader, 3)
        up(behind).engine.adopt_term(up(leader).engine.term + 5, leader.name)
        leader.kill()
        cluster.heal()
        cluster.run_until(lambda: cluster.leader is ahead, seconds=10.0)
        commit(cluster, ahead)

    @pytest.mark.slow
    def test_of_two_that_ask_at_once_one_makes_room(self) -> None:
        """A split vote costs an election timeout; nodes whose deadlines pass together must not split."""
        elections = 0
        for seed in range(40):
            cluster = Cluster(3, seed=seed)
            cluster.start()
            leader = settled(cluster)
            first, second = others(cluster, leader)
            term = up(leader).engine.term
            leader.kill()
            cluster.run(0.3)
            for node in (first, second):
                up(node).engine.hasten_election(0.0, 0.0)
            cluster.run_until(lambda: cluster.leader is not None, seconds=10.0)  # noqa: B023
            new = cluster.await_leader()
            elections += up(new).engine.term - term
        assert elections == 40, "one election each"

    def test_a_request_without_need_is_ignored_while_the_leader_is_heard(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node, other = others(cluster, leader)
        last = up(other).raft_log
        term = up(node).engine.term
        request = RequestVote(last_log_index=last.last_index, last_log_term=last.last_term)
        message = PeerMessage(term=term + 1, request_vote=request)
        up(node).step(other.name, cluster.session(node.name, other.name), message, None)
        assert up(node).engine.term == term
        request.transfer = True
        message = PeerMessage(term=term + 1, request_vote=request)
        up(node).step(other.name, cluster.session(node.name, other.name), message, None)
        assert up(node).engine.term == term + 1

    def test_a_node_that_made_room_for_another_does_not_stand_later_without_asking(
        self, cluster: Cluster
    ) -> None:
        """It had its majority when the other one asked: it stood half a timeout later, come what may."""
        leader = settled(cluster)
        node, other = others(cluster, leader)
        leader.kill()
        cluster.run(0.01)  # both know
        index, term = up(other).raft_log.last_index, up(other).raft_log.last_term
        question = PreVote(next_term=up(other).engine.term + 1, last_log_index=index, last_log_term=term)
        up(node).engine.campaign()
        term = up(node).engine.term
        up(node).step(
            other.name,
            cluster.session(node.name, other.name),
            PeerMessage(term=term, pre_vote=question),
            None,
        )
        up(node).tick(cluster.events.now)  # which answers
        cluster.isolate(node.name)
        cluster.run(5.0)
        assert up(node).engine.term == term


class TestTransfer:
    def ask(self, leader: Node, target: str | None = None, timeout_s: float = 5.0) -> list[TransferOutcome]:
        outcomes: list[TransferOutcome] = []
        up(leader).transfer.begin(target, timeout_s, outcomes.append)
        return outcomes

    def test_the_target_leads_and_nothing_is_lost(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        for number in range(10):
            target = others(cluster, leader)[number % 2]
            term = up(leader).engine.term
            pending = [cluster.propose(leader) for _ in range(5)]
            outcomes = self.ask(leader, target.name)
            began = cluster.events.now
            cluster.run_until(lambda: bool(outcomes))  # noqa: B023
            assert outcomes == [target.name]
            assert up(target).engine.term == term + 1
            assert cluster.events.now - began < 0.15
            cluster.run_until(lambda: cluster.leader is target)  # noqa: B023
            commit(cluster, target)
            cluster.run_until(lambda: all(pending))  # noqa: B023
            leader = target
            cluster.run(0.5)
        cluster.check()

    def test_who_waits_for_the_old_leader_is_sent_to_the_heir(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        target = others(cluster, leader)[0]
        self.ask(leader, target.name)
        waiting = cluster.propose(leader)
        cluster.run_until(lambda: bool(waiting))
        assert isinstance(waiting[0], NotLeader)
        assert waiting[0].leader_id == target.name

    def test_without_a_target_the_furthest_follower_is_taken(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        slow, fast = others(cluster, leader)
        slow.disk_delay = (3.0, 3.0)
        commit(cluster, leader, 3)
        outcomes = self.ask(leader)
        cluster.run_until(lambda: bool(outcomes))
        assert outcomes == [fast.name]

    def test_what_cannot_be_says_why_at_once(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        down, follower = others(cluster, leader)
        with pytest.raises(NotLeader):
            self.ask(follower)
        with pytest.raises(TransferFailed, match="already the leader"):
            self.ask(leader, leader.name)
        with pytest.raises(TransferFailed, match="not a voter"):
            self.ask(leader, "n9")
        down.kill()
        cluster.run(0.5)
        with pytest.raises(TransferFailed, match="not connected"):
            self.ask(leader, down.name)
        self.ask(leader, follower.name)
        with pytest.raises(TransferFailed, match="in progress"):
            self.ask(leader, follower.name)

    def test_a_target_that_lags_fails_in_time_and_the_leader_goes_on(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        slow = others(cluster, leader)[0]
        slow.disk_delay = (20.0, 20.0)
        commit(cluster, leader, 2)
        outcomes = self.ask(leader, slow.name, timeout_s=1.0)
        waiting = cluster.propose(leader)
        cluster.run_until(lambda: bool(outcomes), seconds=2.0)
        assert isinstance(outcomes[0], TransferFailed)
        assert "catch up" in str(outcomes[0])
        cluster.run_until(lambda: bool(waiting))
        assert isinstance(waiting[0], Committed), "what waited for the transfer goes on"

    def test_a_transfer_to_a_target_that_dies_fails_in_time(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        target = others(cluster, leader)[0]
        cluster.intercept = lambda sender, receiver, message: message.HasField("timeout_now")
        outcomes = self.ask(leader, target.name, timeout_s=60.0)
        cluster.run_until(lambda: bool(outcomes), seconds=3.0)
        assert isinstance(outcomes[0], TransferFailed)
        cluster.intercept = None
        commit(cluster, leader)

    def test_a_target_whose_connection_ends_fails_at_once(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        slow = others(cluster, leader)[0]
        slow.disk_delay = (20.0, 20.0)
        commit(cluster, leader, 2)
        outcomes = self.ask(leader, slow.name, timeout_s=60.0)
        slow.kill()
        cluster.run_until(lambda: bool(outcomes), seconds=2.0)
        assert "connection" in str(outcomes[0])

    def test_another_that_wins_is_named(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        target, other = others(cluster, leader)
        target.disk_delay = (20.0, 20.0)
        commit(cluster, leader, 2)
        outcomes = self.ask(leader, target.name, timeout_s=60.0)
        message = PeerMessage(term=up(leader).engine.term, timeout_now=TimeoutNow())
        up(other).step(leader.name, cluster.session(other.name, leader.name), message, None)
        cluster.run_until(lambda: bool(outcomes), seconds=5.0)
        assert f"{other.name} was elected instead" in str(outcomes[0])

    def test_only_the_leader_can_make_a_node_stand(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node, other = others(cluster, leader)
        term = up(leader).engine.term
        up(node).step(
            other.name,
            cluster.session(node.name, other.name),
            PeerMessage(term=term, timeout_now=TimeoutNow()),
            None,
        )
        cluster.run(3.0)
        assert (cluster.leader, up(leader).engine.term) == (leader, term)

    @pytest.mark.slow
    @pytest.mark.parametrize("seed", range(10))
    def test_heartbeats_behind_the_word_to_stand_do_not_prevent_it(self, seed: int) -> None:
        """Reads make the leader send all the time: the message after TimeoutNow showed a live leader."""
        cluster = Cluster(3, seed)
        cluster.start()
        leader = settled(cluster)
        target = others(cluster, leader)[0]
        outcomes: list[TransferOutcome] = []
        up(leader).transfer.begin(target.name, 5.0, outcomes.append)
        for _ in range(50):
            up(leader).reads.ask(1.0, lambda _: None)
            cluster.run(0.001)
        cluster.run_until(lambda: bool(outcomes))
        assert outcomes == [target.name]


class TestReadIndex:
    def ask(self, node: Node, timeout_s: float = 3.0) -> list[ReadOutcome]:
        outcomes: list[ReadOutcome] = []
        up(node).reads.ask(timeout_s, outcomes.append)
        return outcomes

    @pytest.mark.parametrize("who", ["leader", "follower"])
    def test_it_covers_all_earlier_acknowledgements(self, cluster: Cluster, who: str) -> None:
        """Hazard 13."""
        leader = settled(cluster)
        node = leader if who == "leader" else others(cluster, leader)[0]
        for _ in range(5):
            index = commit(cluster, leader)
            outcomes = self.ask(node)
            cluster.run_until(lambda: bool(outcomes))  # noqa: B023
            assert isinstance(outcomes[0], int)
            assert outcomes[0] >= index

    def test_one_node_confirms_itself(self) -> None:
        cluster = Cluster(1, seed=1)
        cluster.start()
        index = commit(cluster, cluster.await_leader())
        outcomes = self.ask(cluster.nodes["n1"])
        cluster.run_until(lambda: bool(outcomes))
        assert outcomes == [index]

    def test_many_share_a_round(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        sent: list[int] = []

        def count(sender: str, receiver: str, message: PeerMessage) -> bool:
            if sender == leader.name and message.append_entries.round:
                sent.append(message.append_entries.round)
            return False

        cluster.intercept = count
        outcomes = [self.ask(leader) for _ in range(200)]
        cluster.run_until(lambda: all(outcomes))
        assert len(sent) <= 8

    def test_a_leader_that_is_cut_off_confirms_nothing(self, cluster: Cluster) -> None:
        """A new leader may have acknowledged something that it does not know."""
        leader = settled(cluster)
        for other in others(cluster, leader):
            cluster.blocked |= {(leader.name, other.name), (other.name, leader.name)}
        outcomes = self.ask(leader, timeout_s=1.0)
        cluster.run_until(lambda: bool(outcomes), seconds=2.0)
        assert isinstance(outcomes[0], NotConfirmed)

    def test_answers_to_earlier_messages_prove_nothing(self, cluster: Cluster) -> None:
        """A round counts only messages sent after it began: earlier ones may have been answered before."""
        leader = settled(cluster)
        cluster.run(0.5)
        held: list[tuple[str, PeerMessage]] = []

        def hold(sender: str, receiver: str, message: PeerMessage) -> bool:
            if receiver == leader.name and message.HasField("append_reply"):
                held.append((sender, message))
                return True
            return False

        cluster.intercept = hold
        cluster.run_until(lambda: any(message.append_reply.round for _, message in held))
        early = list(held)
        outcomes = self.ask(leader, timeout_s=60.0)
        cluster.run(0.01)
        for sender, message in early:
            up(leader).step(sender, cluster.session(leader.name, sender), message, None)
        cluster.run(0.01)
        assert outcomes == []
        cluster.intercept = None
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], int)

    @pytest.mark.parametrize("who", ["leader", "follower"])
    def test_a_read_never_joins_a_confirmation_in_flight(self, cluster: Cluster, who: str) -> None:
        """A round or a follower's request has its index already, so it lacks the writes since it began."""
        leader = settled(cluster)
        node = leader if who == "leader" else others(cluster, leader)[0]
        held: list[tuple[str, PeerMessage]] = []

        def hold(sender: str, receiver: str, message: PeerMessage) -> bool:
            confirms = message.HasField("read_index_reply") or message.append_reply.round > 0
            if receiver == node.name and confirms:
                held.append((sender, message))
                return True
            return False

        cluster.intercept = hold
        earlier = self.ask(node)
        cluster.run(0.05)
        written = commit(cluster, leader)
        later = self.ask(node)
        cluster.run(0.02)
        assert earlier == later == []
        cluster.intercept = None
        for sender, message in held:
            up(node).step(sender, cluster.session(node.name, sender), message, None)
        cluster.run_until(lambda: bool(earlier and later))
        assert (earlier, later) == ([written - 1], [written])

    def test_a_new_leader_confirms_no_read_until_its_no_op_commits(self, cluster: Cluster) -> None:
        """It has a majority, but its commit index is still below an acknowledged entry."""
        old = settled(cluster)
        last = up(old).raft_log.last_index + 1
        cluster.intercept = lambda sender, receiver, message: message.append_entries.commit_index >= last
        assert commit(cluster, old) == last
        old.kill()
        for node in others(cluster, old):
            node.disk_delay = (2.0, 2.0)
        cluster.run_until(lambda: any(up(node).engine.is_leader for node in others(cluster, old)))
        (new,) = (node for node in others(cluster, old) if up(node).engine.is_leader)
        assert up(new).raft_log.commit_index < last
        cluster.intercept = None
        outcomes = self.ask(new, timeout_s=20.0)
        cluster.run_until(lambda: bool(outcomes))
        assert outcomes == [up(new).engine.no_op_index]

    def test_a_new_leader_answers_after_its_first_entry(self, cluster: Cluster) -> None:
        """Hazard 13: until it has applied its no-op, its commit index may be behind acknowledged entries."""
        leader = settled(cluster)
        index = commit(cluster, leader)
        first, second = others(cluster, leader)
        leader.kill()
        outcomes = [*[self.ask(first, 20.0)], *[self.ask(second, 20.0)]]
        cluster.run_until(lambda: all(outcomes), seconds=20.0)
        for outcome in outcomes:
            assert isinstance(outcome[0], int)
            assert outcome[0] >= index

    def test_a_follower_asks_again_when_the_leader_changes(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        index = commit(cluster, leader)
        follower = others(cluster, leader)[0]
        cluster.intercept = lambda sender, receiver, message: message.HasField("read_index_reply")
        outcomes = self.ask(follower, timeout_s=30.0)
        cluster.run(0.2)
        cluster.intercept = None
        leader.kill()
        cluster.run_until(lambda: bool(outcomes), seconds=20.0)
        assert isinstance(outcomes[0], int)
        assert outcomes[0] >= index

    def test_without_a_leader_it_says_so_in_time(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        first, second = others(cluster, leader)
        leader.kill()
        second.kill()
        outcomes = self.ask(first, timeout_s=1.0)
        cluster.run_until(lambda: bool(outcomes), seconds=1.5)
        assert isinstance(outcomes[0], RaftError)

    def test_a_followers_question_to_a_leader_with_too_many_reads_is_refused(
        self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """The leader's Busy ended its process."""
        monkeypatch.setattr(read_index, "WAITING_MAX", 0)
        leader = settled(cluster)
        follower = others(cluster, leader)[0]
        outcomes: list[ReadOutcome] = []
        cluster.intercept = lambda _, receiver, message: (
            receiver == follower.name
            and message.HasField("read_index_reply")
            and not outcomes.append(message.read_index_reply.index)
        )
        message = PeerMessage(term=up(leader).engine.term, read_index=ReadIndex(request=1))
        up(leader).step(follower.name, cluster.session(leader.name, follower.name), message, None)
        assert outcomes == [0]

    def test_an_answer_to_a_question_of_a_life_before_is_not_taken_for_a_later_one(
        self, cluster: Cluster
    ) -> None:
        """Questions are counted from 1 in every life, and an old answer covers less."""
        leader = settled(cluster)
        follower = others(cluster, leader)[0]
        # What echoes a round is lost, what acknowledges entries is not: the round waits, writes go on.
        cluster.intercept = lambda _, receiver, message: (
            receiver == leader.name and message.append_reply.round > 0
        )
        up(follower).reads.ask(60.0, lambda _: None)
        cluster.run(0.02)
        follower.kill()
        follower.start()
        written = commit(cluster, leader)
        cluster.run_until(lambda: up(follower).engine.leader_id == leader.name, seconds=0.5)
        outcomes: list[ReadOutcome] = []
        up(follower).reads.ask(60.0, outcomes.append)
        cluster.run(0.02)
        cluster.intercept = None
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], int)
        assert outcomes[0] >= written

    def test_a_follower_asks_again_when_its_request_was_never_answered(self, cluster: Cluster) -> None:
        """One request is in flight at a time, so a lost one must not hold up later reads for ever."""
        leader = settled(cluster)
        follower = others(cluster, leader)[0]
        cluster.intercept = lambda sender, receiver, message: message.HasField("read_index")
        lost = self.ask(follower, timeout_s=0.2)
        cluster.run(0.05)
        cluster.intercept = None
        later = self.ask(follower)
        cluster.run_until(lambda: bool(later))
        assert [type(each) for each in lost] == [NotConfirmed]
        assert later == [up(leader).raft_log.commit_index]

    def test_a_follower_gives_no_read_index_to_a_peer(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node, other = others(cluster, leader)
        sent = sent_by(cluster, node, "read_index_reply")
        deliver(cluster, other, node, read_index=ReadIndex(request=7))
        assert [(reply.request, reply.index) for reply in sent] == [(7, 0)]


class TestLateMessages:
    def test_a_pre_vote_of_a_closed_session_gets_no_reply_in_the_next(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node, other = others(cluster, leader)
        session = cluster.session(node.name, other.name)
        sent = sent_by(cluster, node, "pre_vote_reply")
        up(node).election.on_request(other.name, session - 1, PreVote(next_term=8))
        up(node).election.on_request(other.name, session, PreVote(next_term=9))
        up(node).election.answer_requests()
        assert [reply.next_term for reply in sent] == [9]

    def test_the_end_of_an_older_session_leaves_the_current_one(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node = others(cluster, leader)[0]
        session = cluster.session(node.name, leader.name)
        up(node).peer_disconnected(leader.name, session - 1)
        assert up(node).peers.sessions[leader.name] == session
        assert up(node).election.hears_leader

    def test_a_follower_ignores_a_reply_to_a_snapshot(self, cluster: Cluster) -> None:
        node, other = others(cluster, settled(cluster))
        deliver(cluster, other, node, snapshot_reply=SnapshotReply(base=9, installed=True))
        assert up(node).leader.progress == {}

    def test_append_entries_with_fewer_entries_than_it_announces_is_refused(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node = others(cluster, leader)[0]
        log = up(node).raft_log
        append = AppendEntries(previous_index=log.last_index, previous_term=log.last_term, count=1)
        with pytest.raises(BadFrame):
            deliver(cluster, leader, node, append_entries=append)
        assert log.last_index == append.previous_index

    def test_pre_votes_for_a_term_that_has_passed_start_no_election(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        node, other = others(cluster, leader)
        cluster.blocked.add((leader.name, node.name))
        cluster.run_until(lambda: up(node).election.asking > 0, step_s=0.001)
        asked = up(node).election.asking
        up(node).engine.adopt_term(asked, other.name)
        deliver(cluster, other, node, pre_vote_reply=PreVoteReply(next_term=asked, granted=True))
        assert not up(node).engine.wants_to_campaign
        assert up(node).election.asking == 0


def test_a_transfer_without_a_connected_voter_is_refused(cluster):
    leader = settled(cluster)
    cluster.isolate(leader.name)
    outcomes = []
    with pytest.raises(TransferFailed):
        up(leader).transfer.begin(None, 5.0, outcomes.append)
    assert (up(leader).transfer.in_progress, outcomes) == (False, [])


def test_a_stopping_leader_commits_what_is_in_flight_and_refuses_new_commands(cluster):
    leader = settled(cluster)
    replica = up(leader)
    leader.disk_delay = (0.05, 0.05)
    in_flight = cluster.propose(leader)
    leader.loop.spawn(leader.consensus.stop())
    cluster.run_until(lambda: replica.proposer.is_stopping)
    last = replica.raft_log.last_index
    cluster.propose(leader)
    assert isinstance(cluster.outcomes[-1], Stopping)
    cluster.run_until(lambda: bool(in_flight))
    assert in_flight[0].index == last == replica.raft_log.last_index


def test_a_silent_leader_sends_no_new_entry(cluster):
    leader = settled(cluster)
    last = up(leader).raft_log.last_index
    up(leader).leader.is_silent = True
    outcomes = cluster.propose(leader)
    cluster.run(0.02)
    assert up(leader).raft_log.last_index == last + 1
    assert [up(node).raft_log.last_index for node in others(cluster, leader)] == [last, last]
    assert outcomes == []


@pytest.mark.parametrize("seed", range(3))
def test_a_new_sole_voter_waits_for_no_election_timeout(seed):
    cluster = Cluster(1, seed=seed)
    cluster.start()
    cluster.run(0.15)  # simulated; a repeated PreVote takes at least 0.2
    assert cluster.leader is not None
