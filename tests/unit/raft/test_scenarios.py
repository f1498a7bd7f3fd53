"""Scripts of the simulation, one per hazard of the engine (hazards.md numbers them)."""

from __future__ import annotations

import errno
from functools import partial

import pytest

from quorumlog.proto import entry_pb2
from quorumlog.proto.peer_pb2 import AppendEntries, AppendReply, PeerMessage, RequestVote, Vote
from quorumlog.raft import applier
from quorumlog.raft.base.errors import EXIT_SYNC_FAILED, Dropped, NoSpace, NotLeader, OutcomeUnknown
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.base.status import Role
from quorumlog.raft.progress import BATCH_BYTES_MAX, State
from quorumlog.raft.replica import Replica
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.script import Cluster, Faults, Node


def up(node: Node) -> Replica:
    assert node.replica is not None
    return node.replica


def followers_of(cluster: Cluster, leader: Node) -> list[Node]:
    return [node for node in cluster.nodes.values() if node is not leader]


def committed(cluster: Cluster, leader: Node, count: int = 1, size: int = 100) -> list[Committed]:
    """Propose one after the other and wait for each."""
    results = []
    for _ in range(count):
        outcomes = cluster.propose(leader, size)
        cluster.run_until(partial(bool, outcomes))
        assert isinstance(outcomes[0], Committed), outcomes
        results.append(outcomes[0])
    return results


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(3, seed=1)
    cluster.start()
    return cluster


class TestOrdinaryDays:
    def test_a_leader_is_elected_and_commits(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        results = committed(cluster, leader, 5)
        assert [result.index for result in results] == sorted(result.index for result in results)
        cluster.run_until(cluster.converged)
        cluster.check()
        assert all(up(node).raft_log.last_index > 4 for node in cluster.nodes.values())

    @pytest.mark.parametrize("count", [1, 2, 5])
    def test_clusters_of_other_sizes(self, count: int) -> None:
        """Hazard 11: one node is a cluster too."""
        cluster = Cluster(count, seed=count)
        cluster.start()
        committed(cluster, cluster.await_leader(), 3)
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_entries_are_the_same_bytes_and_segments_begin_at_the_same_entries(
        self, cluster: Cluster
    ) -> None:
        leader = cluster.await_leader()
        committed(cluster, leader, 60, size=5000)
        cluster.run_until(cluster.converged)
        bases = {
            node.name: [segment.base for segment in up(node).log.segments] for node in cluster.nodes.values()
        }
        assert len(bases["n1"]) > 3
        assert bases["n1"] == bases["n2"] == bases["n3"]
        raw = {up(node).log.last_chain for node in cluster.nodes.values()}
        assert len(raw) == 1

    def test_finished_segments_are_sealed_and_a_restart_replays_the_last_one_only(
        self, cluster: Cluster
    ) -> None:
        leader = cluster.await_leader()
        committed(cluster, leader, 60, size=5000)
        cluster.run_until(cluster.converged)
        cluster.run(1.0)
        follower = followers_of(cluster, leader)[0]
        bases = [segment.base for segment in up(follower).log.segments]
        assert follower.machine.sealed_bases == bases[:-1]
        follower.kill()
        follower.start()
        assert follower.machine.base == bases[-1]
        assert up(follower).raft_log.applied_index == bases[-1] - 1
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_what_waits_shares_an_entry(self, cluster: Cluster) -> None:
        """Hazards 16 and 20: few, large entries; no wait when nothing is under way."""
        leader = cluster.await_leader()
        before = up(leader).raft_log.last_index
        outcomes = [cluster.propose(leader) for _ in range(100)]
        cluster.run_until(lambda: all(outcomes))
        assert up(leader).raft_log.last_index - before <= 3
        cluster.check()

    def test_a_follower_with_waiting_readers_gets_the_commit_index_at_once(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        follower = followers_of(cluster, leader)[0]
        follower.consensus.is_awaited = lambda: True
        committed(cluster, leader, 2)  # its answers say so
        told: list[int] = []

        def look(sender: str, receiver: str, message: PeerMessage) -> bool:
            if receiver == follower.name:
                told.append(message.append_entries.commit_index)
            return False

        cluster.intercept = look
        (result,) = committed(cluster, leader)
        assert max(told) == result.index

    @pytest.mark.parametrize("count", [1, 3])
    def test_a_leader_whose_disk_is_the_last_commits_as_soon_as_it_is_done(self, count: int) -> None:
        """No tick of the clock is waited for, whether there are others or not."""
        cluster = Cluster(count, faults=Faults(network_delay=(0.0005, 0.001), disk_delay=(0.0003, 0.0005)))
        cluster.start()
        leader = cluster.await_leader()
        committed(cluster, leader)
        cluster.run(0.3)  # the entry that binds the nodes to their directories is on disk, too
        leader.disk_delay = (0.004, 0.004)
        before = up(leader).context.stages.total.cumulative()
        committed(cluster, leader, 10)
        took = {
            bound: now - then
            for (bound, then), (_, now) in zip(
                before, up(leader).context.stages.total.cumulative(), strict=True
            )
        }
        assert (took["0.0025"], took["0.005"]) == (0, 10)


class TestTruncation:
    def test_a_late_heartbeat_does_not_take_back_acknowledged_entries(self, cluster: Cluster) -> None:
        """Hazard 1: a message of this term's leader that begins further back deletes nothing that matches."""
        leader = cluster.await_leader()
        committed(cluster, leader, 5)
        cluster.run_until(cluster.converged)
        follower = up(followers_of(cluster, leader)[0])
        last = follower.raft_log.last_index
        late = AppendEntries(previous_index=1, previous_term=follower.raft_log.term_at(1), commit_index=0)
        message = PeerMessage(term=follower.engine.term, append_entries=late)
        follower.step(leader.name, cluster.session(follower.config.node_id, leader.name), message, None)
        assert follower.raft_log.last_index == last

    def test_a_deposed_leaders_tail_is_replaced_and_its_callers_are_told(self, cluster: Cluster) -> None:
        """A suffix that no majority has is never acknowledged."""
        old = cluster.await_leader()
        committed(cluster, old, 2)
        cluster.isolate(old.name)
        lost = [cluster.propose(old, timeout_s=60.0) for _ in range(3)]
        cluster.run_until(lambda: cluster.leader not in (None, old))
        new = cluster.leader
        assert new is not None
        committed(cluster, new, 3)
        cluster.heal()
        cluster.run_until(cluster.converged)
        cluster.run(5.0)
        assert all(
            outcome and isinstance(outcome[0], (Dropped, OutcomeUnknown, NotLeader)) for outcome in lost
        )
        cluster.check()

    def test_truncation_at_or_below_the_commit_index_is_a_bug(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        committed(cluster, leader)
        journal = up(leader).raft_log
        with pytest.raises(AssertionError, match="committed"):
            journal.truncate_from(up(leader).raft_log.commit_index)

    def test_the_engine_never_truncates_by_itself(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        with pytest.raises(AssertionError, match="truncate"):
            up(leader).engine._SyncObj__deleteEntriesFrom(1)


class TestDurability:
    def test_nothing_is_acknowledged_before_a_majority_has_it_on_disk(self) -> None:
        """Hazard 3: the network is fast and the disks are slow; the answer waits for the disks."""
        cluster = Cluster(3, seed=2, faults=Faults(disk_delay=(0.5, 0.5)))
        cluster.start()
        leader = cluster.await_leader()
        cluster.run_until(cluster.converged)
        outcome = cluster.propose(leader)
        cluster.run(0.4)
        assert not outcome
        cluster.run_until(lambda: bool(outcome))
        durable = [up(node).log.durable_index for node in cluster.nodes.values()]
        assert sum(index >= up(leader).raft_log.commit_index for index in durable) >= 2

    @pytest.mark.parametrize("slow_leader", [True, False])
    def test_a_slow_disk_of_the_leader_or_of_both_followers_holds_the_answer(
        self, *, slow_leader: bool
    ) -> None:
        """The leader counts itself only when its own copy is durable."""
        cluster = Cluster(3, seed=3)
        cluster.start()
        leader = cluster.await_leader()
        cluster.run_until(cluster.converged)
        for node in [leader] if slow_leader else followers_of(cluster, leader):
            node.disk_delay = (0.5, 0.5)
        outcome = cluster.propose(leader)
        cluster.run(0.4)
        assert not outcome
        cluster.run_until(lambda: bool(outcome))

    def test_a_live_follower_with_a_slow_disk_keeps_its_leader(self, cluster: Cluster) -> None:
        """Hazard 3: while an ack waits, the answer that claims nothing feeds check-quorum."""
        leader = cluster.await_leader()
        term = up(leader).engine.term
        for node in followers_of(cluster, leader):
            node.disk_delay = (3.0, 3.0)
        outcome = cluster.propose(leader, timeout_s=20.0)
        cluster.run_until(lambda: bool(outcome), seconds=20.0)
        assert (up(leader).engine.term, cluster.leader) == (term, leader)

    def test_one_node_alone_waits_for_its_own_disk(self) -> None:
        """Hazard 3: it commits in the tick; the commit loop must not see entries that are not durable."""
        cluster = Cluster(1, seed=4)
        cluster.start()
        leader = cluster.await_leader()
        cluster.run_until(cluster.converged)
        leader.disk_delay = (0.5, 0.5)
        outcome = cluster.propose(leader)
        cluster.run(0.4)
        assert not outcome
        leader.kill(power_loss=True)
        leader.disk_delay = None
        leader.start()
        committed(cluster, cluster.await_leader())
        cluster.check()

    def test_an_ack_of_an_older_term_is_not_counted(self, cluster: Cluster) -> None:
        """Hazards 3 and 4: also when it was held back and its term has gone."""
        leader = cluster.await_leader()
        follower = followers_of(cluster, leader)[0]
        outcome = cluster.propose(leader)
        progress = up(leader).leader.progress[follower.name]
        index = up(leader).raft_log.last_index + 1
        cluster.run(0.0001)
        reply = AppendReply(outcome=AppendReply.MATCHED, index=index)
        stale = PeerMessage(term=up(leader).engine.term - 1, append_reply=reply)
        up(leader).step(follower.name, cluster.session(leader.name, follower.name), stale, None)
        assert progress.match < index
        cluster.run_until(lambda: bool(outcome))

    def test_an_ack_of_an_older_session_is_not_counted(self, cluster: Cluster) -> None:
        """Hazard 4: a late message of a connection that was replaced."""
        leader = cluster.await_leader()
        follower = followers_of(cluster, leader)[0]
        cluster.run_until(cluster.converged)
        older = cluster.session(leader.name, follower.name)
        cluster.disconnect(leader.name, follower.name)
        cluster.run_until(lambda: cluster.connection(leader.name, follower.name) is not None)
        cluster.propose(leader)
        cluster.run(0.0)
        progress = up(leader).leader.progress[follower.name]
        before = progress.match
        reply = AppendReply(outcome=AppendReply.MATCHED, index=up(leader).raft_log.last_index)
        late = PeerMessage(term=up(leader).engine.term, append_reply=reply)
        up(leader).step(follower.name, older, late, None)
        assert progress.match == before

    def test_a_claim_belongs_to_the_session_in_which_it_was_made(self, cluster: Cluster) -> None:
        """Hazard 4: what a sync makes durable after a reconnect waits for the leader's next message."""
        leader = cluster.await_leader()
        follower = followers_of(cluster, leader)[0]
        cluster.run_until(cluster.converged)
        follower.disk_delay = (0.25, 0.25)
        cluster.propose(leader)
        cluster.run(0.02)
        assert up(follower).log.durable_index < up(follower).raft_log.last_index
        claims: list[AppendReply] = []
        is_silent = True

        def intercept(sender: str, receiver: str, message: PeerMessage) -> bool:
            if (sender, receiver) == (follower.name, leader.name) and message.HasField("append_reply"):
                claims.append(message.append_reply)
            return is_silent and (sender, receiver) == (leader.name, follower.name)

        cluster.disconnect(leader.name, follower.name)
        cluster.intercept = intercept
        cluster.run_until(lambda: cluster.connection(leader.name, follower.name) is not None)
        index = up(follower).raft_log.last_index
        # Not an election timeout: the leader is silent in this session.
        cluster.run_until(lambda: up(follower).log.durable_index >= index, seconds=0.6)
        cluster.run(0.01)
        assert not claims, "an old claim went by the new session"
        is_silent = False
        follower.disk_delay = (0.05, 0.05)
        cluster.run_until(lambda: bool(claims))
        cluster.propose(cluster.await_leader())
        cluster.run_until(cluster.converged)
        assert any(not each.round for each in claims), "what became durable was claimed by heartbeats alone"
        cluster.check()

    def test_what_the_leader_held_dies_with_its_leadership(self, cluster: Cluster) -> None:
        """Hazard 3 (seen): acks that a leader held outlived its term and lost data."""
        leader = cluster.await_leader()
        cluster.run_until(cluster.converged)
        leader.disk_delay = (5.0, 5.0)
        cluster.propose(leader)
        cluster.run(0.1)
        held = up(leader).leader.progress
        assert any(progress.match > progress.counted for progress in held.values())
        up(leader).engine.adopt_term(up(leader).engine.term + 5, followers_of(cluster, leader)[0].name)
        up(leader).tick(cluster.events.now)
        assert up(leader).leader.progress == {}
        cluster.run_until(cluster.converged, seconds=60.0)
        cluster.check()

    def test_a_sync_that_began_before_a_truncation_proves_only_what_stayed(self, cluster: Cluster) -> None:
        """Hazard 3 (seen): a sync finishing over a truncation."""
        old = cluster.await_leader()
        cluster.run_until(cluster.converged)
        base, term = up(old).raft_log.last_index, up(old).engine.term
        cluster.isolate(old.name)
        cluster.propose(old)
        cluster.run(0.1)
        log = up(old).log
        pending = log.begin_sync()  # the disk worker saves the new term only after its own sync
        pending.run()
        cluster.run_until(lambda: cluster.leader not in (None, old))
        cluster.heal()
        cluster.run_until(lambda: log.last_index == base or log.last_term > term, step_s=0.0002)
        assert log.finish_sync(pending) == base
        cluster.run_until(cluster.converged, seconds=60.0)
        cluster.check()

    def test_an_fsync_error_stops_the_node_and_the_cluster_goes_on(self, cluster: Cluster) -> None:
        """No retry, its own exit code."""
        leader = cluster.await_leader()
        committed(cluster, leader)
        victim = followers_of(cluster, leader)[0]
        victim.disk.fail("fdatasync", errno.EIO)
        outcome = cluster.propose(leader)
        cluster.run_until(lambda: bool(outcome))
        assert isinstance(outcome[0], Committed)
        cluster.run_until(lambda: victim.exit_code is not None)
        assert victim.exit_code == EXIT_SYNC_FAILED
        committed(cluster, cluster.await_leader(), 3)
        cluster.check()

    def test_power_loss_of_all_nodes_keeps_acknowledged_entries(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        for _ in range(20):
            cluster.propose(leader)
            cluster.run(0.003)
        for node in cluster.nodes.values():
            node.kill(power_loss=True)
        for node in cluster.nodes.values():
            node.start()
        committed(cluster, cluster.await_leader())
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_when_nothing_comes_the_file_says_how_far_it_is_durable(self, cluster: Cluster) -> None:
        """Else damage to the newest entries would be taken for a torn tail, and cut."""
        leader = cluster.await_leader()
        committed(cluster, leader)
        cluster.run(2.0)
        leader.kill()
        (path,) = (path for path in leader.disk.names if path.name.endswith(".log"))
        leader.disk.flip(path, len(leader.disk.names[path].cached.rstrip(b"\0")) - 50, 0)
        with pytest.raises(Corrupt):
            leader.start()

    def test_under_a_weaker_policy_the_ack_says_so(self, cluster: Cluster) -> None:
        for node in cluster.nodes.values():
            node.machine.sync_policy = entry_pb2.SYNC_INTERVAL
        leader = cluster.await_leader()
        (result,) = committed(cluster, leader)
        assert result.sync_policy == entry_pb2.SYNC_INTERVAL
        cluster.run_until(
            lambda: all(up(n).log.durable_index >= result.index for n in cluster.nodes.values())
        )
        for node in cluster.nodes.values():
            node.machine.sync_policy = entry_pb2.SYNC_OS
        (last,) = committed(cluster, leader)
        cluster.run(3.0)
        assert up(leader).log.durable_index < last.index


class TestCommit:
    def test_an_entry_of_an_older_term_is_not_committed_by_counting(self) -> None:
        """Figure 8 of the Raft paper: a majority holds the entry, and a later leader still replaces it."""
        cluster = Cluster(3, seed=1, options=LogOptions(segment_bytes=2 * BATCH_BYTES_MAX))
        cluster.start()
        first = cluster.await_leader()
        cluster.run(1.0)
        index, old_term = up(first).raft_log.last_index + 1, up(first).engine.term
        # (a) Only the first leader has the entry. It fills a message, so it will travel without a no-op.
        cluster.isolate(first.name)
        cluster.propose(first, size=BATCH_BYTES_MAX)
        # (b) Only the second leader has another entry at that index: its no-op.
        cluster.intercept = lambda sender, receiver, message: message.append_entries.count > 0
        rest = followers_of(cluster, first)
        cluster.run_until(lambda: any(up(node).engine.is_leader for node in rest))
        third, second = sorted(rest, key=lambda node: up(node).engine.is_leader)
        newer_term = up(second).engine.term
        second.kill()
        cluster.run_until(lambda: not up(first).engine.is_leader)
        # (c) The first leads again, and copies its old entry, but not its new no-op, to the third node.
        cluster.intercept = lambda sender, receiver, message: (
            message.append_entries.previous_index + message.append_entries.count > index
        )
        cluster.heal()
        cluster.run_until(lambda: up(third).log.durable_index == index)
        cluster.run(0.05)
        assert up(third).raft_log.term_at(index) == old_term
        assert up(first).leader.progress[third.name].counted == index
        assert up(first).raft_log.commit_index == up(first).raft_log.applied_index == index - 1
        # (d) The second leads again, and replaces the entry.
        first.kill()
        cluster.intercept = None
        second.start()
        assert cluster.await_leader() is second
        assert up(third).raft_log.term_at(index) == newer_term

    def test_a_deposed_leader_does_not_apply_its_own_tail(self, cluster: Cluster) -> None:
        """Hazard 2: the new leader has committed another entry at that index."""
        old = cluster.await_leader()
        cluster.run(1.0)
        shared, term = up(old).raft_log.last_index, up(old).engine.term
        cluster.intercept = lambda sender, receiver, message: sender == old.name
        cluster.propose(old)
        cluster.run(0.01)
        new = followers_of(cluster, old)[0]
        heartbeat = AppendEntries(previous_index=shared, previous_term=term, commit_index=shared + 1)
        message = PeerMessage(term=term + 1, append_entries=heartbeat)
        up(old).step(new.name, cluster.session(old.name, new.name), message, None)
        cluster.run(0.1)
        log = up(old).raft_log
        assert up(old).engine.leader_id == new.name
        assert (log.applied_index, log.commit_index, log.last_index) == (shared, shared, shared + 1)

    def test_a_follower_commits_only_what_the_message_verified(self, cluster: Cluster) -> None:
        """Hazard 2: its own tail is not the leader's, whatever the leader has committed."""
        leader = cluster.await_leader()
        committed(cluster, leader)
        cluster.run_until(cluster.converged)
        node = followers_of(cluster, leader)[0]
        follower = up(node)
        last, term = follower.raft_log.last_index, follower.engine.term
        message = AppendEntries(
            previous_index=last, previous_term=follower.raft_log.term_at(last), commit_index=last + 9
        )
        follower.step(
            leader.name,
            cluster.session(follower.config.node_id, leader.name),
            PeerMessage(term=term, append_entries=message),
            None,
        )
        assert follower.raft_log.commit_index == last

    def test_every_node_applies_each_committed_entry_once_and_in_order(self, cluster: Cluster) -> None:
        """Also over a change of leader, and when a node receives many entries at once."""
        applied: dict[str, list[int]] = {name: [] for name in cluster.names}

        def note(node: Node, frame: Frame) -> None:
            assert frame.index <= up(node).raft_log.commit_index
            applied[node.name].append(frame.index)

        cluster.note = note
        old = cluster.await_leader()
        committed(cluster, old, 3)
        cluster.isolate(old.name)
        cluster.run_until(lambda: cluster.leader not in (None, old))
        committed(cluster, cluster.await_leader(), 5)
        cluster.heal()
        cluster.run_until(cluster.converged)
        last = up(cluster.await_leader()).raft_log.last_index
        assert applied == {name: list(range(1, last + 1)) for name in cluster.names}

    def test_a_restart_begins_at_what_the_state_covers(self, cluster: Cluster) -> None:
        """Hazards 7 and 23: no persisted commit index."""
        leader = cluster.await_leader()
        committed(cluster, leader, 5)
        for node in list(cluster.nodes.values()):
            node.kill()
        leader.start()
        assert (up(leader).raft_log.commit_index, up(leader).raft_log.applied_index) == (0, 0)
        cluster.run(5.0)
        assert up(leader).raft_log.commit_index == 0  # alone it knows nothing

    def test_a_minority_acknowledges_nothing(self, cluster: Cluster) -> None:
        """Check-quorum: it stops leading within about an election timeout."""
        leader = cluster.await_leader()
        cluster.isolate(leader.name)
        outcome = cluster.propose(leader, timeout_s=10.0)
        cluster.run(2.0)
        assert not up(leader).engine.is_leader
        cluster.run(10.0)
        assert not any(isinstance(result, Committed) for result in outcome)
        assert isinstance(outcome[0], OutcomeUnknown)

    def test_work_per_tick_is_bounded(self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
        """Hazard 25: what remains goes to the next tick."""
        leader = cluster.await_leader()
        committed(cluster, leader, 30)
        victim = followers_of(cluster, leader)[0]
        victim.kill()
        monkeypatch.setattr(applier, "ENTRIES_PER_TICK_MAX", 4)
        victim.start()
        tick, steps = up(victim).tick, []

        def measured(now: float) -> float:
            before = up(victim).raft_log.applied_index
            deadline = tick(now)
            steps.append(up(victim).raft_log.applied_index - before)
            return deadline

        monkeypatch.setattr(up(victim), "tick", measured)
        cluster.run_until(cluster.converged)
        assert max(steps) == 4


class TestElections:
    def test_a_vote_that_arrives_twice_counts_once(self) -> None:
        """Hazard 4: as shipped, votes are counted, not collected."""
        cluster = Cluster(5, seed=5)
        cluster.start()
        cluster.intercept = lambda sender, receiver, message: message.HasField("vote")
        cluster.run(0.5)
        candidate = None
        while candidate is None:
            cluster.run(0.01)
            candidate = next((n for n in cluster.nodes.values() if up(n).engine.role is Role.CANDIDATE), None)
        voter = next(name for name in cluster.names if name != candidate.name)
        cluster.run_until(lambda: cluster.connection(candidate.name, voter) is not None)
        term = up(candidate).engine.term
        for _ in range(3):
            up(candidate).step(
                voter, cluster.session(candidate.name, voter), PeerMessage(term=term, vote=Vote()), None
            )
        assert up(candidate).engine.role is Role.CANDIDATE

    def test_a_vote_is_not_given_twice_over_a_restart(self, cluster: Cluster) -> None:
        """Hazard 3: term and vote are durable before the vote is sent, also over a power loss."""
        leader = cluster.await_leader()
        node = followers_of(cluster, leader)[0]
        term = up(node).engine.term
        vote = up(node).engine._SyncObj__votedForNodeId
        node.kill(power_loss=True)
        node.start()
        assert (up(node).engine.term, up(node).engine._SyncObj__votedForNodeId) == (term, vote)

    @pytest.mark.parametrize("restarts", [False, True])
    def test_the_second_candidate_of_a_term_gets_no_vote(self, cluster: Cluster, *, restarts: bool) -> None:
        first = cluster.await_leader()
        cluster.run(1.0)
        node, second = followers_of(cluster, first)
        term = up(node).engine.term + 1
        votes: list[tuple[str, int]] = []

        def record(sender: str, receiver: str, message: PeerMessage) -> bool:
            if sender == node.name and message.HasField("vote"):
                votes.append((receiver, message.term))
            return True

        def request_vote(candidate: Node, term: int) -> None:
            cluster.run_until(lambda: cluster.connection(node.name, candidate.name) is not None)
            request = RequestVote(last_log_index=99, last_log_term=term - 1, transfer=True)
            session = cluster.session(node.name, candidate.name)
            up(node).step(candidate.name, session, PeerMessage(term=term, request_vote=request), None)
            cluster.run(0.01)

        cluster.intercept = record
        request_vote(first, term)
        if restarts:
            node.kill(power_loss=True)
            node.start()
        request_vote(second, term)
        request_vote(second, term + 1)
        assert votes == [(first.name, term), (second.name, term + 1)]

    def test_an_append_of_an_older_term_is_answered_with_the_newer_one(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        follower = followers_of(cluster, leader)[0]
        up(follower).engine.adopt_term(up(follower).engine.term + 3, leader.name)
        term = up(follower).engine.term
        cluster.run(0.15)  # a heartbeat and its reply; no node stands for election so soon
        assert up(leader).engine.term >= term
        committed(cluster, cluster.await_leader())
        cluster.check()

    def test_a_request_of_a_log_that_is_behind_is_not_granted(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        committed(cluster, leader)
        cluster.run_until(cluster.converged)
        node, other = followers_of(cluster, leader)
        request = PeerMessage(
            term=up(node).engine.term + 1,
            request_vote=RequestVote(last_log_index=0, last_log_term=0, transfer=True),
        )
        up(node).step(other.name, cluster.session(node.name, other.name), request, None)
        assert up(node).engine._SyncObj__votedForNodeId is None


class TestLiveness:
    def test_a_diverged_follower_is_found_in_a_few_probes(self, cluster: Cluster) -> None:
        """Hazard 22 (seen): as shipped, resets of a pipelined tail undo each other for ever."""
        old = cluster.await_leader()
        committed(cluster, old)
        cluster.run_until(cluster.converged)
        for other in followers_of(cluster, old):  # silent, but not broken: the sessions stay
            cluster.blocked |= {(old.name, other.name), (other.name, old.name)}
        for _ in range(30):
            cluster.propose(old, size=300_000)
            cluster.run(0.001)
        cluster.run_until(lambda: cluster.leader not in (None, old))
        new = cluster.leader
        assert new is not None
        committed(cluster, new, 30)
        resets = 0

        def count(sender: str, receiver: str, message: PeerMessage) -> bool:
            nonlocal resets
            resets += message.HasField("append_reply") and message.append_reply.outcome == AppendReply.RESET
            return False

        cluster.intercept = count
        cluster.heal()
        # The next leader probes at its own end.
        up(new).engine.adopt_term(up(new).engine.term + 1, old.name)
        cluster.run_until(cluster.converged)
        assert 0 < resets < 10
        cluster.check()

    def test_a_follower_that_was_away_catches_up_from_the_files(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        away = followers_of(cluster, leader)[0]
        away.kill()
        committed(cluster, leader, 80, size=20_000)
        away.start()
        cluster.run_until(cluster.converged)
        assert up(leader).leader.progress[away.name].state is State.REPLICATE
        cluster.check()

    def test_no_space_refuses_writes_and_goes_on_when_there_is_room(self, cluster: Cluster) -> None:
        """Hazard 26: asked before the engine hears of it."""
        leader = cluster.await_leader()
        committed(cluster, leader)
        leader.disk.capacity = leader.disk.used()
        refused = False
        for _ in range(200):
            outcome = cluster.propose(leader, size=5000)
            cluster.run_until(lambda out=outcome: bool(out))
            if isinstance(outcome[0], NoSpace):
                refused = True
                break
        assert refused
        assert up(leader).alarms.raised == {"DISK_FULL"}
        assert cluster.leader is leader
        leader.disk.capacity = 1 << 40
        committed(cluster, leader, 3, size=5000)
        assert up(leader).alarms.raised == set()
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_a_full_follower_does_not_hold_the_others(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        full = followers_of(cluster, leader)[0]
        full.disk.capacity = full.disk.used()
        committed(cluster, leader, 60, size=5000)
        assert up(full).alarms.raised == {"DISK_FULL"}
        assert cluster.leader is leader
        full.disk.capacity = 1 << 40
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_lost_callbacks_do_not_lose_outcomes(self, cluster: Cluster) -> None:
        """Hazard 15: every proposal has an outcome within its deadline."""
        leader = cluster.await_leader()
        for node in followers_of(cluster, leader):
            node.kill()
        outcomes = [cluster.propose(leader, timeout_s=3.0) for _ in range(5)]
        cluster.run(3.5)
        # The first became an entry at once; the others waited for its commit.
        assert [type(each) for (each,) in outcomes] == [OutcomeUnknown, *[NotLeader] * 4]


class TestWhatAReviewFound:
    """Each was a defect of this adapter, not of the engine; hazards.md does not number them."""

    def test_an_index_that_comes_again_answers_its_own_callers(self, cluster: Cluster) -> None:
        """A deposed leader is re-elected after its tail was replaced by a shorter one."""
        old = cluster.await_leader()
        committed(cluster, old)
        cluster.run_until(cluster.converged)
        cluster.isolate(old.name)
        lost = []
        for _ in range(6):
            lost.append(cluster.propose(old, size=70_000, timeout_s=60.0))
            cluster.run(0.03)  # each starts a segment
        assert up(old).proposer.proposals.in_flight_count >= 3
        cluster.run_until(lambda: cluster.leader not in (None, old))
        cluster.heal()
        cluster.run_until(cluster.converged)
        while (leader := cluster.await_leader()) is not old:
            cluster.isolate(leader.name)
            cluster.run(2.0)
            cluster.heal()
            cluster.run_until(cluster.converged)
        assert up(old).proposer.proposals.in_flight_count == 0
        outcomes = [cluster.propose(old, size=70_000) for _ in range(6)]
        cluster.run_until(lambda: all(outcomes))
        assert all(isinstance(outcome[0], Committed) for outcome in outcomes)
        assert all(outcome and not isinstance(outcome[0], Committed) for outcome in lost)
        cluster.check()

    def test_a_follower_obeys_the_leaders_policy_not_its_own_lagging_one(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        cluster.run_until(cluster.converged)
        for node in followers_of(cluster, leader):
            node.machine.sync_policy = entry_pb2.SYNC_OS  # they have not applied the switch to `always` yet
        (result,) = committed(cluster, leader)
        assert result.sync_policy == entry_pb2.SYNC_ALWAYS
        durable = [up(node).log.durable_index >= result.index for node in cluster.nodes.values()]
        assert durable.count(True) >= 2

    def test_a_follower_that_lost_unsynced_entries_gets_them_again(self, cluster: Cluster) -> None:
        for node in cluster.nodes.values():
            node.machine.sync_policy = entry_pb2.SYNC_OS
        leader = cluster.await_leader()
        committed(cluster, leader, 30)
        victim = followers_of(cluster, leader)[0]
        victim.kill(power_loss=True)
        victim.start()
        cluster.run_until(lambda: up(victim).raft_log.last_index == up(leader).raft_log.last_index)
        assert cluster.leader is leader

    def test_a_deposed_leader_with_a_full_disk_gives_up_its_tail_and_rejoins(self, cluster: Cluster) -> None:
        old = cluster.await_leader()
        committed(cluster, old)
        cluster.isolate(old.name)
        for _ in range(10):
            cluster.propose(old, size=60_000)
            cluster.run(0.002)
        old.disk.capacity = old.disk.used() + 1000
        cluster.run_until(lambda: cluster.leader not in (None, old))
        cluster.heal()
        cluster.run_until(cluster.converged)
        cluster.check()

    def test_a_clock_that_jumps_inside_the_engine_leaves_no_command_behind(
        self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        leader = cluster.await_leader()
        looks = iter([0.0, 1.0])
        now = cluster.events.now

        def jumping() -> float:
            return now + next(looks, 1.0)

        outcome = cluster.propose(leader)
        with monkeypatch.context() as patched:
            patched.setattr("pysyncobj.syncobj.monotonicTime", jumping)
            up(leader).proposer.propose_waiting()
        cluster.run_until(lambda: bool(outcome))
        assert isinstance(outcome[0], Committed)
