"""Membership: configurations in the log; nodes that join, leave, or come back without data."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumlog.proto.entry_pb2 import Member, Membership
from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft import election
from quorumlog.raft.base.errors import MembershipRefused, NotLeader, OutcomeUnknown, RaftError
from quorumlog.raft.base.peer_identity import PeerIdentity
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.membership import Members, encode
from quorumlog.raft.proposals import Outcome
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import others, up
from tests.support.raft.membership import add, is_voter, join, settled, write
from tests.support.simulated_disk import SimulatedDisk


def member(name: str, directory: bytes = b"", *, learner: bool = False) -> Member:
    return Member(node_id=name, peer_address=f"{name}:1", directory_id=directory, learner=learner)


class TestConfigurations:
    def test_the_newest_appended_one_holds_and_a_truncation_brings_the_one_before_back(self) -> None:
        members = Members({"n1": "n1:1"})
        members.appended(5, encode([member("n1"), member("n2", learner=True)]))
        members.appended(9, encode([member("n1"), member("n2", b"2" * 16)]))
        assert members.current.voters == {"n1", "n2"}
        members.truncated_from(9)
        assert members.current.index == 5
        assert members.current.voters == {"n1"}
        members.truncated_from(5)
        assert members.current.index == 0
        assert set(members.current.members) == {"n1"}

    def test_a_committed_one_is_never_taken_back(self) -> None:
        members = Members({"n1": "n1:1"})
        members.appended(5, encode([member("n1"), member("n2", learner=True)]))
        members.forget_before(5)
        with pytest.raises(AssertionError, match="committed membership"):
            members.truncated_from(5)

    def test_one_from_a_state_replaces_the_configuration_files(self) -> None:
        members = Members({"n1": "n1:1", "n2": "n2:1"})
        members.restore(100, encode([member("n3")]))
        assert (members.current.index, set(members.current.members)) == (99, {"n3"})
        members.restore(1, b"")
        assert set(members.current.members) == {"n1", "n2"}

    def test_a_committed_entry_binds_a_name_to_a_directory(self) -> None:
        """Hazard 10: an uncommitted entry could come from a leader that is deposed already."""
        members = Members({"n1": "n1:1", "n2": "n2:1"})
        members.appended(5, encode([member("n1", b"1" * 16), member("n2", b"2" * 16)]))
        assert not members.binds("n2", b"2" * 16, commit_index=4)
        assert members.binds("n2", b"2" * 16, commit_index=5)
        assert not members.binds("n2", b"x" * 16, commit_index=5)
        members.appended(9, encode([member("n1", b"1" * 16), member("n2", b"2" * 16), member("n3")]))
        assert members.binds("n2", b"2" * 16, commit_index=5), "bound since entry 5"
        members.forget_before(9)
        assert members.binds("n2", b"2" * 16, commit_index=9)

    def test_a_learner_is_bound_when_it_is_promoted(self) -> None:
        members = Members({"n1": "n1:1"})
        members.appended(5, encode([member("n1"), member("n2", learner=True)]))
        assert not members.binds("n2", b"2" * 16, commit_index=9)
        members.appended(9, encode([member("n1"), member("n2", b"2" * 16)]))
        assert members.binds("n2", b"2" * 16, commit_index=5)

    def test_who_may_not_have_a_session(self) -> None:
        members = Members({"n1": "n1:1"})
        members.appended(5, encode([member("n1", b"1" * 16), member("n2")]))
        members.forget_before(5)

        def why_not(name: str, directory: bytes, known: int = 0) -> str | None:
            return members.why_not(name, PeerIdentity(directory, 1, known), commit_index=7)

        assert why_not("n1", b"1" * 16) is None
        assert why_not("n2", b"?" * 16) is None
        assert "remove 'n1'" in str(why_not("n1", b"x" * 16))
        assert "add it" in str(why_not("n9", b"9" * 16, known=7))
        assert why_not("n9", b"9" * 16, known=8) is None, "it may know better"
        members.appended(9, encode([member("n1", b"1" * 16)]))
        assert why_not("n2", b"?" * 16) is None, "its removal is not committed"

    def test_members_of_a_log_from_before_there_were_numbers_get_theirs_by_their_order(self) -> None:
        members = Members({"n1": "n1:1"})
        members.restore(8, Membership(members=[member("n2"), member("n3")]).SerializeToString())
        assert numbers(members) == {"n2": 1, "n3": 2}
        assert members.current.next_number == 3


def numbers(members: Members) -> dict[str, int]:
    return {name: each.number for name, each in members.current.members.items()}


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


def wipe(cluster: Cluster, node: Node) -> None:
    """It loses its disk and comes back under its old name."""
    node.kill()
    node.disk = SimulatedDisk()
    node.directory_id = b"wiped, new disk."
    node.start()


def remove(cluster: Cluster, leader: Node, name: str) -> list[Outcome]:
    outcomes: list[Outcome] = []
    up(leader).changes.remove(name, 5.0, outcomes.append)
    return outcomes


def hand_over(cluster: Cluster, leader: Node, target: Node) -> None:
    outcomes: list[object] = []
    up(leader).transfer.begin(target.name, 5.0, outcomes.append)
    cluster.run_until(lambda: bool(outcomes))
    assert outcomes == [target.name]


class TestBeginning:
    def test_the_directories_of_a_new_cluster_are_written_down(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        directories = {name: each.directory_id for name, each in up(leader).members.current.members.items()}
        assert directories == {name: node.directory_id for name, node in cluster.nodes.items()}

    def test_no_empty_directory_votes_before_all_are_known_to_be_empty(self) -> None:
        """Hazard 10: two of three could be a majority that lost what the third still has."""
        cluster = Cluster(3, seed=2)
        cluster.start(["n1", "n2"])
        cluster.run(5.0)
        assert cluster.leader is None
        assert {up(cluster.nodes[name]).engine.term for name in ("n1", "n2")} == {0}
        cluster.nodes["n3"].start()
        cluster.run_until(lambda: cluster.leader is not None)

    def test_members_and_votes_survive_restarts_of_all(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        join(cluster, "n4")
        add(cluster, leader, "n4")
        cluster.run_until(lambda: is_voter(cluster, "n4"))
        for node in cluster.nodes.values():
            node.kill(power_loss=True)
        for node in cluster.nodes.values():
            node.members = {"n1": "n1:1", "n2": "n2:1"}  # an old configuration file: the log knows better
            node.start()
        cluster.run_until(lambda: cluster.leader is not None and is_voter(cluster, "n4"))
        cluster.run_until(lambda: isinstance(write(cluster, cluster.await_leader()), Committed))
        cluster.check()


def test_a_number_is_a_member_s_for_good_and_never_another_s(cluster: Cluster) -> None:
    leader = settled(cluster)
    assert numbers(up(leader).members) == {"n1": 1, "n2": 2, "n3": 3}
    for name, number in (("n4", 4), ("n5", 5)):
        join(cluster, name)
        add(cluster, leader, name)
        cluster.run_until(lambda name=name: is_voter(cluster, name))  # type: ignore[misc]
        assert numbers(up(leader).members)[name] == number
        outcomes = remove(cluster, leader, name)
        cluster.run_until(lambda: bool(outcomes))  # noqa: B023 - it is called before the next turn
        assert isinstance(outcomes[0], Committed)
        cluster.nodes.pop(name).kill()
        cluster.run_until(lambda: not up(leader).changes.is_pending)


class TestAdding:
    def test_a_node_is_a_learner_until_it_has_caught_up(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        for _ in range(20):
            assert isinstance(write(cluster, leader), Committed)
        node = join(cluster, "n4")
        assert not up(node).context.hard_state.voter
        outcomes = add(cluster, leader, "n4")
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], Committed)
        assert "n4" in up(leader).members.current.members
        cluster.run_until(lambda: is_voter(cluster, "n4"))
        cluster.run_until(lambda: up(node).context.hard_state.voter)
        cluster.run_until(cluster.converged)
        # Four voters: with two of them gone nothing is acknowledged any more.
        for name in sorted({"n1", "n2", "n3"} - {leader.name}):
            cluster.nodes[name].kill()
        outcomes = cluster.propose(leader, timeout_s=1.0)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], RaftError)

    def test_a_learner_logs_its_promotion_once_it_is_promoted(self, cluster: Cluster, caplog) -> None:
        leader = settled(cluster)
        node = join(cluster, "n4")
        caplog.clear()
        caplog.set_level("INFO", election.logger.name)

        def logged() -> int:
            return sum(each.funcName == "log_promotion" for each in caplog.records)

        add(cluster, leader, "n4")
        cluster.run_until(lambda: up(node).context.hard_state.voter)
        assert (up(node).members.is_learner("n4"), logged()) == (True, 0)
        cluster.run_until(lambda: is_voter(cluster, "n4") and cluster.converged())
        assert logged() == 1

    def test_a_learner_that_is_away_is_not_counted(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        outcomes = add(cluster, leader, "n4")  # no node of that name runs
        cluster.run_until(lambda: bool(outcomes))
        cluster.run(3.0)
        assert up(leader).members.current.members["n4"].learner
        cluster.nodes[next(name for name in cluster.names if name != leader.name)].kill()
        assert isinstance(write(cluster, leader), Committed), "two of three voters are enough"

    def test_one_change_at_a_time(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        first = add(cluster, leader, "n4")
        with pytest.raises(MembershipRefused, match="not committed"):
            add(cluster, leader, "n5")
        with pytest.raises(MembershipRefused, match="not committed"):
            remove(cluster, leader, "n2")
        cluster.run_until(lambda: bool(first))
        cluster.run_until(lambda: bool(add(cluster, leader, "n5")))

    def test_no_change_before_the_leaders_first_entry_is_committed(self, cluster: Cluster) -> None:
        """The known defect of changing one server at a time."""
        leader = settled(cluster)
        cluster.run_until(cluster.converged)  # all know that the last change is committed
        leader.kill()
        cluster.intercept = lambda sender, receiver, message: message.HasField("append_reply")
        cluster.run_until(
            lambda: any(node.running and up(node).engine.is_leader for node in cluster.nodes.values())
        )
        candidate = next(
            node for node in cluster.nodes.values() if node.running and up(node).engine.is_leader
        )
        replica, before = up(candidate), up(candidate).members.current
        assert not replica.changes.is_pending
        with pytest.raises(MembershipRefused):
            add(cluster, candidate, "n4")
        with pytest.raises(MembershipRefused):
            remove(cluster, candidate, leader.name)
        with pytest.raises(MembershipRefused):
            replica.changes.move(leader.name, "elsewhere:1", 5.0, lambda outcome: None)
        assert replica.members.current is before
        cluster.intercept = None
        assert cluster.await_leader() is candidate
        add(cluster, candidate, "n4")
        assert replica.members.is_learner("n4")

    def test_no_automatic_change_before_the_leaders_first_entry_is_committed(self, cluster: Cluster) -> None:
        """A new cluster's first leader has the directory ids to record, and waits with that."""
        for node in cluster.nodes.values():
            node.disk_delay = (1.0, 1.0)
        cluster.run_until(lambda: any(up(node).engine.is_leader for node in cluster.nodes.values()))
        (leader,) = (up(node) for node in cluster.nodes.values() if up(node).engine.is_leader)
        cluster.run(0.5)  # several heartbeats
        assert leader.raft_log.commit_index < leader.engine.no_op_index == leader.raft_log.last_index
        assert up(settled(cluster)) is leader
        assert leader.members.current.index == leader.engine.no_op_index + 1

    def test_asking_again_for_a_member_changes_nothing_and_another_address_is_refused(
        self, cluster: Cluster
    ) -> None:
        leader = settled(cluster)
        before = up(leader).members.current
        outcomes = add(cluster, leader, "n2")
        assert isinstance(outcomes[0], Committed)
        assert up(leader).members.current is before
        with pytest.raises(MembershipRefused, match="set-address"):
            up(leader).changes.add("n2", "elsewhere:1", 1.0, outcomes.append)
        taken = before.members["n2"].peer_address
        with pytest.raises(MembershipRefused, match="is already the address of n2"):
            up(leader).changes.add("n9", taken, 1.0, outcomes.append)

    def test_only_the_leader_changes_members(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        follower = next(node for node in cluster.nodes.values() if node is not leader)
        with pytest.raises(NotLeader):
            add(cluster, follower, "n4")
        with pytest.raises(NotLeader):
            up(follower).changes.check_stop("n1")

    def test_a_change_that_no_majority_sees_is_rolled_back_with_its_entry(self, cluster: Cluster) -> None:
        """Hazard 9: a configuration is undone by a truncation and by nothing else."""
        leader = settled(cluster)
        cluster.isolate(leader.name)
        outcomes = add(cluster, leader, "n4")
        assert "n4" in up(leader).members.current.members
        cluster.run_until(lambda: cluster.leader is not None and cluster.leader is not leader)
        write(cluster, cluster.await_leader())
        cluster.heal()
        cluster.run_until(lambda: "n4" not in up(leader).members.current.members)
        cluster.run_until(cluster.converged)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], RaftError)


class TestRemoving:
    def test_a_removed_node_learns_it_and_does_no_harm(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        victim = next(node for node in cluster.nodes.values() if node is not leader)
        outcomes = remove(cluster, leader, victim.name)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], Committed)
        term = up(leader).engine.term
        cluster.run(5.0)
        assert cluster.connection(leader.name, victim.name) is None
        assert cluster.leader is leader
        assert up(leader).engine.term == term
        assert "not a member" in str(
            up(leader).handshake.why_refuse(victim.name, up(victim).handshake.identity())
        )
        assert isinstance(write(cluster, leader), Committed)

    def test_what_would_leave_no_majority_is_refused(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        dead, alive = (node for node in cluster.nodes.values() if node is not leader)
        dead.kill()
        cluster.run(2.0)
        with pytest.raises(MembershipRefused, match="no majority"):
            remove(cluster, leader, alive.name)
        outcomes = remove(cluster, leader, dead.name)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], Committed)

    def test_a_leader_is_not_removed_before_it_has_handed_over(self, cluster: Cluster) -> None:
        leader = settled(cluster)
        with pytest.raises(MembershipRefused, match="transfer leadership"):
            remove(cluster, leader, leader.name)
        with pytest.raises(MembershipRefused, match="not a member"):
            remove(cluster, leader, "n9")

    def test_a_new_leader_listens_before_it_says_who_answers(self, cluster: Cluster) -> None:
        """It may commit its first entry with one voter, and be asked to remove that one at once."""
        old = settled(cluster)
        successor, silent = (node for node in cluster.nodes.values() if node is not old)
        cluster.intercept = lambda sender, receiver, message: (
            sender == silent.name and message.HasField("append_reply")
        )
        up(old).transfer.begin(successor.name, 5.0, lambda outcome: None)
        cluster.run_until(lambda: up(successor).engine.is_leader_ready)
        assert up(successor).changes.awaits_first_replies
        with pytest.raises(MembershipRefused, match="no majority"):
            remove(cluster, successor, old.name)
        cluster.intercept = None
        cluster.run_until(lambda: not up(successor).changes.awaits_first_replies)
        outcomes = remove(cluster, successor, old.name)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], Committed)

    def test_who_stays_silent_is_not_waited_for_long(self, cluster: Cluster) -> None:
        old = settled(cluster)
        successor, silent = (node for node in cluster.nodes.values() if node is not old)
        cluster.intercept = lambda sender, receiver, message: (
            sender == silent.name and message.HasField("append_reply")
        )
        up(old).transfer.begin(successor.name, 5.0, lambda outcome: None)
        cluster.run_until(lambda: up(successor).engine.is_leader_ready)
        cluster.run_until(lambda: not up(successor).changes.awaits_first_replies, seconds=2.0)

    def test_a_cluster_of_two_shrinks_to_one_that_goes_on(self) -> None:
        """Hazard 3: a cluster may become one of a single node while it runs."""
        cluster = Cluster(2, seed=4)
        cluster.start()
        leader = settled(cluster)
        other = next(node for node in cluster.nodes.values() if node is not leader)
        outcomes = remove(cluster, leader, other.name)
        cluster.run_until(lambda: bool(outcomes))
        other.kill()
        assert isinstance(write(cluster, leader), Committed)
        assert up(leader).log.durable_index >= up(leader).raft_log.commit_index


class TestWipedNodes:
    def test_a_wiped_node_gets_no_session_until_it_is_removed_and_added(self, cluster: Cluster) -> None:
        """Hazard 10."""
        leader = settled(cluster)
        write(cluster, leader)
        victim = next(node for node in cluster.nodes.values() if node is not leader)
        wipe(cluster, victim)
        cluster.run(5.0)
        assert cluster.connection(leader.name, victim.name) is None
        assert not up(victim).context.hard_state.voter
        assert "the data directory is empty" in str(up(victim).handshake.why_not_voting())
        assert "remove" in str(up(leader).handshake.why_refuse(victim.name, up(victim).handshake.identity()))
        outcomes = remove(cluster, leader, victim.name)
        cluster.run_until(lambda: bool(outcomes))
        outcomes = add(cluster, leader, victim.name)
        cluster.run_until(lambda: bool(outcomes))
        cluster.run_until(lambda: is_voter(cluster, victim.name))
        cluster.run_until(cluster.converged)
        assert up(victim).handshake.why_not_voting() is None
        cluster.check()

    def test_a_node_that_was_wiped_before_it_was_bound_does_not_vote(self) -> None:
        """N1 and n2 hold an entry, n2 forgets it: n2 and n3 must not elect each other."""
        cluster = Cluster(3, seed=3)
        cluster.start()
        leader = cluster.await_leader()
        backer, late = (node for node in cluster.nodes.values() if node is not leader)
        cluster.isolate(late.name)
        # No name is bound yet: no configuration may leave the leader.
        cluster.run_until(lambda: isinstance(write(cluster, leader), Committed))
        leader.kill()
        wipe(cluster, backer)
        cluster.heal()
        cluster.run(10.0)
        assert cluster.leader is None
        leader.start()
        cluster.run_until(lambda: cluster.leader is not None)
        cluster.run_until(lambda: isinstance(write(cluster, cluster.await_leader()), Committed))
        cluster.check()

    def test_copies_of_a_directory_that_may_not_vote_are_not_counted(self, cluster: Cluster) -> None:
        """A wiped node's answers must not commit anything for a leader that is deposed already."""
        leader = settled(cluster)
        backer, other = (node for node in cluster.nodes.values() if node is not leader)
        progress = up(leader).leader.progress[backer.name]
        assert up(leader).leader.counts(backer.name)
        progress.voter = False
        assert up(leader).leader.counts(backer.name), "its name is bound to its directory"
        up(leader).peers.identities[backer.name] = up(leader).peers.identities[other.name]
        assert not up(leader).leader.counts(backer.name), "another directory behind the name"


class TestLeadersAndChanges:
    """A change of members that meets a change of leader, or a node that missed it."""

    @pytest.mark.slow
    def test_a_new_leader_does_not_promote_a_learner_that_lags(self, cluster: Cluster) -> None:
        """It compared with the commit index of its last heartbeat, and there had been none: 0."""
        leader = settled(cluster)
        for _ in range(10):
            write(cluster, leader)
        learner = join(cluster, "n4")
        learner.disk_delay = (60.0, 60.0)
        outcomes = add(cluster, leader, "n4")
        cluster.run_until(lambda: bool(outcomes))
        cluster.run(1.0)
        target = others(cluster, leader, learner)[0]
        hand_over(cluster, leader, target)
        cluster.run(3.0)
        assert up(target).leader.progress["n4"].match < 10
        assert not up(target).members.is_voter("n4")
        learner.disk_delay = None
        cluster.run_until(lambda: up(target).members.is_voter("n4"), seconds=120.0)

    def test_a_member_that_was_away_follows_a_leader_that_joined_meanwhile(self, cluster: Cluster) -> None:
        """It refused a leader that it did not know: two of three voters were up, and none was elected."""
        leader = settled(cluster)
        away, gone = others(cluster, leader)
        away.kill()
        new = join(cluster, "n4")
        add(cluster, leader, "n4")
        cluster.run_until(lambda: is_voter(cluster, "n4"))
        outcomes = remove(cluster, leader, gone.name)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], Committed)
        hand_over(cluster, leader, new)
        away.start()
        cluster.run_until(lambda: up(away).engine.leader_id == "n4")
        leader.kill()
        cluster.run_until(lambda: cluster.leader in (new, away))
        assert isinstance(write(cluster, cluster.await_leader()), Committed)

    def test_a_member_that_was_away_follows_a_leader_that_came_back_with_another_directory(self) -> None:
        """To the one that was away it looked like a node that has forgotten its votes."""
        cluster = Cluster(4, seed=1)
        cluster.start()
        leader = settled(cluster)
        away, wiped, _ = others(cluster, leader)
        away.kill()
        outcomes = remove(cluster, leader, wiped.name)
        cluster.run_until(lambda: bool(outcomes))
        wiped.kill()
        wiped = join(cluster, wiped.name)
        add(cluster, leader, wiped.name)
        cluster.run_until(lambda: is_voter(cluster, wiped.name))
        cluster.run(1.0)  # two nodes that dial each other at the same moment have to try again
        hand_over(cluster, leader, wiped)
        away.start()
        cluster.run_until(lambda: up(away).engine.leader_id == wiped.name)

    def test_a_deposed_leader_follows_the_node_that_it_was_about_to_remove(self, cluster: Cluster) -> None:
        """An uncommitted entry kept it from the leader that would have replaced that entry."""
        leader = settled(cluster)
        victim, other = others(cluster, leader)
        for node in (victim, other):
            cluster.blocked |= {(leader.name, node.name), (node.name, leader.name)}
        remove(cluster, leader, victim.name)
        cluster.run_until(lambda: cluster.leader in (victim, other))
        cluster.isolate(leader.name)
        if cluster.leader is other:
            cluster.run(1.0)
            hand_over(cluster, other, victim)
        cluster.heal()
        cluster.run_until(lambda: up(leader).engine.leader_id == victim.name)
        cluster.run_until(lambda: up(leader).members.is_voter(victim.name))
        other.kill()
        cluster.run_until(lambda: isinstance(write(cluster, cluster.await_leader()), Committed))

    def test_a_node_that_founded_a_cluster_of_its_own_is_left_alone(self, cluster: Cluster) -> None:
        """It was started without 'peers', then added: their logs have nothing in common."""
        leader = settled(cluster)
        for _ in range(5):
            write(cluster, leader)
        term = up(leader).engine.term
        cluster.names.append("n4")
        node = cluster.nodes["n4"] = Node(cluster, "n4")
        node.members = {"n4": "n4:1"}
        cluster.judges_all = False  # two clusters
        node.start()
        cluster.run_until(lambda: up(node).engine.is_leader_ready)
        outcomes = add(cluster, leader, "n4")
        cluster.run_until(lambda: bool(outcomes))
        cluster.run(10.0)
        assert up(node).engine.is_leader_ready
        assert (cluster.leader, up(leader).engine.term) == (leader, term)
        assert isinstance(write(cluster, leader), Committed)

    def test_a_promotion_that_its_node_has_not_seen_does_not_keep_the_others_from_electing(
        self, cluster: Cluster
    ) -> None:
        """Four voters, one of them dead, and the fourth did not vote since it was no voter in its own log."""
        leader = settled(cluster)
        dead, other = others(cluster, leader)
        node = join(cluster, "n4")
        dead.kill()

        def promotes(_: str, receiver: str, message: PeerMessage) -> bool:
            is_late = up(leader).members.is_voter("n4") if leader.running else False
            return receiver == "n4" and message.HasField("append_entries") and is_late

        cluster.intercept = promotes
        add(cluster, leader, "n4")
        cluster.run_until(lambda: up(other).members.is_voter("n4"))
        assert not up(node).members.is_voter("n4")
        leader.kill()
        cluster.intercept = None
        leader.start()
        cluster.run_until(lambda: cluster.leader is not None)
        cluster.run_until(lambda: isinstance(write(cluster, cluster.await_leader()), Committed))
        cluster.check()

    def test_the_vote_of_another_directory_than_the_one_that_was_promoted_does_not_count(
        self, cluster: Cluster
    ) -> None:
        """It may have voted in this term before it was wiped."""
        leader = settled(cluster)
        voter, other = others(cluster, leader)
        assert up(leader).peers.may_elect(voter.name)
        up(leader).peers.identities[voter.name] = up(leader).peers.identities[other.name]
        assert not up(leader).peers.may_elect(voter.name)


def test_check_stop_counts_who_keeps_up(cluster: Cluster) -> None:
    leader = settled(cluster)
    first, second = (node for node in cluster.nodes.values() if node is not leader)
    cluster.run(1.0)
    assert up(leader).changes.check_stop(first.name)[0]
    safe, reason = up(leader).changes.check_stop(leader.name)
    assert safe
    assert "transfer leadership" in reason
    second.kill()
    cluster.run(2.0)
    assert not up(leader).changes.check_stop(first.name)[0]
    assert up(leader).changes.check_stop(second.name)[0]
    assert up(leader).changes.check_stop("n9") == (True, "n9 is not a member")


def test_a_change_whose_callback_never_comes_gets_an_honest_outcome(cluster: Cluster) -> None:
    leader = settled(cluster)
    cluster.isolate(leader.name)
    outcomes = add(cluster, leader, "n4")
    cluster.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], OutcomeUnknown)


def test_nodes_of_another_cluster_of_the_same_name_get_no_session(cluster: Cluster) -> None:
    node, peer = up(settled(cluster)), up(cluster.nodes["n1"]).handshake.identity()
    assert node.handshake.why_refuse("n1", replace(peer, birth_id=b"b" * 16)) is None, (
        "it does not know its own yet"
    )
    node.context.machine.birth_id = b"a" * 16
    assert "another cluster of the same name" in str(
        node.handshake.why_refuse("n1", replace(peer, birth_id=b"b" * 16))
    )
    assert node.handshake.why_refuse("n1", replace(peer, birth_id=b"a" * 16)) is None
    assert node.handshake.why_refuse("n1", peer) is None, "the peer has not applied the log so far"


def test_the_only_voter_refuses_a_stranger_before_it_has_elected_itself() -> None:
    """A copy of a log has the birth id of its original, and records of its own."""
    alone = Cluster(1)
    alone.start()
    node = settled(alone)
    node.kill()
    node.start()
    assert not up(node).engine.is_leader
    stranger = replace(up(node).handshake.identity(), directory_id=b"d" * 16, configuration=99)
    assert "not a member" in str(up(node).handshake.why_refuse("n2", stranger))


def test_a_learner_that_voted_elsewhere_is_refused_without_a_birth_id(cluster: Cluster) -> None:
    """The states of the first release have none."""
    leader = settled(cluster)
    voter = replace(up(leader).handshake.identity(), directory_id=b"d" * 16, logged_birth_id=b"")
    assert voter.is_voter
    add(cluster, leader, "n4")
    assert "another cluster" in str(up(leader).handshake.why_refuse("n4", voter))
    assert up(leader).handshake.why_refuse("n4", replace(voter, is_voter=False)) is None


def test_a_new_leader_ends_its_session_with_an_unproved_learner(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = settled(cluster)
    learner = up(join(cluster, "n4"))
    foreign = replace(learner.handshake.identity(), term=1, configuration=99, is_voter=True)
    monkeypatch.setattr(learner.handshake, "identity", lambda: foreign)
    add(cluster, leader, "n4")
    cluster.run(5.0)
    assert len(learner.context.peers.sessions) == 2, "only the leader refuses it"
    leader.kill()
    cluster.run(10.0)
    assert cluster.leader is not None
    assert learner.raft_log.last_index == 0


def test_only_a_voter_s_log_may_begin_with_another_configuration(cluster: Cluster) -> None:
    """A first leader can fail before its first entry is committed. Any other such log is foreign."""
    leader = settled(cluster)
    node = up(leader)
    voter = next(name for name in cluster.nodes if name != leader.name)
    ours = up(cluster.nodes[voter]).handshake.identity()
    assert ours.logged_birth_id == node.handshake.identity().logged_birth_id != b""
    other = replace(ours, logged_birth_id=b"b" * 16)
    add(cluster, leader, "n4")
    cluster.run_until(lambda: node.context.members.is_learner("n4"))
    assert node.handshake.why_refuse(voter, other) is None
    assert node.handshake.why_refuse("n4", ours) is None
    assert "another cluster" in str(node.handshake.why_refuse("n4", other))


@pytest.mark.parametrize("seed", range(5))
def test_nodes_that_join_later_found_nothing_with_the_first(seed: int) -> None:
    """A StatefulSet of five starts at once, and three of them are the first members.

    If n4 and n5 counted themselves as first members, one of them could lead a cluster that does not name it.
    """
    cluster = Cluster(3, seed=seed)
    first = {name: f"{name}:1" for name in cluster.names}
    late = cluster.random.choice(cluster.names)
    for name in ("n4", "n5"):
        cluster.names.append(name)
        cluster.nodes[name] = Node(cluster, name)
        cluster.nodes[name].members = first
    for name in cluster.names:
        if name != late:
            cluster.nodes[name].start()
    cluster.run(cluster.random.uniform(1.0, 6.0))
    cluster.nodes[late].start()
    leader = settled(cluster)
    assert set(up(leader).members.current.members) == set(first)
    assert [name for name in cluster.names if up(cluster.nodes[name]).context.hard_state.voter] == sorted(
        first
    )
    for name in ("n4", "n5"):
        cluster.run_until(lambda: not up(cluster.await_leader()).changes.is_pending)
        outcomes = add(cluster, cluster.await_leader(), name)
        cluster.run_until(lambda: bool(outcomes))  # noqa: B023
        cluster.run_until(lambda: up(cluster.await_leader()).members.is_voter(name))  # noqa: B023
    cluster.check()


def test_a_full_cluster_takes_no_further_member(cluster, monkeypatch):
    monkeypatch.setattr("quorumlog.raft.member_changes.MEMBERS_MAX", 3)
    leader = settled(cluster)
    with pytest.raises(MembershipRefused):
        add(cluster, leader, "n4")
    assert len(up(leader).members.current.members) == 3


def test_no_change_during_a_leadership_transfer(cluster):
    leader = settled(cluster)
    up(leader).transfer.begin(None, 5.0, lambda outcome: None)
    with pytest.raises(MembershipRefused):
        add(cluster, leader, "n4")
    assert "n4" not in up(leader).members.current.members


def test_only_a_member_s_address_can_change(cluster):
    leader, outcomes = settled(cluster), []
    with pytest.raises(MembershipRefused):
        up(leader).changes.move("n9", "n9:1", 5.0, outcomes.append)
    name = others(cluster, leader)[0].name
    up(leader).changes.move(name, f"{name}:2", 5.0, outcomes.append)
    cluster.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], Committed)
    assert up(leader).members.current.members[name].peer_address == f"{name}:2"


def test_a_learner_can_always_stop(cluster):
    leader = settled(cluster)
    add(cluster, leader, "n4")
    others(cluster, leader)[0].kill()
    assert up(leader).changes.check_stop("n4")[0]


def test_adding_fails_if_the_learner_is_removed_before_its_promotion(cluster):
    leader = settled(cluster)
    errors = []

    async def call():
        try:
            await leader.consensus.add_member("n4", "n4:1", 5.0)
        except RaftError as error:
            errors.append(type(error))

    leader.loop.spawn(call())
    cluster.run_until(lambda: up(leader).members.is_learner("n4") and not up(leader).changes.is_pending)
    remove(cluster, leader, "n4")
    cluster.run_until(lambda: bool(errors))
    assert errors == [MembershipRefused]


def test_a_stranger_is_refused_before_the_restored_membership_is_known_as_committed():
    members = Members({"n1": "n1:1"})
    members.restore(100, encode([member("n1")]))
    assert members.why_not("n9", PeerIdentity(b"9" * 16, 1), commit_index=0) is not None


def test_a_deposed_leader_does_not_confirm_that_a_node_is_a_member():
    cluster = Cluster(3, seed=1)
    cluster.start()
    leader = settled(cluster)
    cluster.run(1.0)
    known = others(cluster, leader)[0].name
    outcomes = []

    async def add_again():
        try:
            outcomes.append(await leader.consensus.add_member(known, f"{known}:1", 30.0))
        except RaftError as error:
            outcomes.append(error)

    term = up(leader).engine.term
    cluster.intercept = lambda sender, receiver, message: sender == leader.name and message.term == term
    leader.loop.spawn(add_again())
    cluster.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], NotLeader)
    assert outcomes[0].leader_id == cluster.await_leader().name != leader.name
