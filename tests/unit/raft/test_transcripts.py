"""Raft transcripts: what replicas say to each other and do on their disks, as text."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.raft.base.errors import EXIT_DAMAGED, EXIT_SYNC_FAILED
from quorumlog.storage.errors import Corrupt
from tests.explore.simulation.node import GROUP
from tests.support.simulated_disk import SimulatedDisk
from tests.unit.raft.story import SMALL, Story


@pytest.fixture
def story() -> Story:
    return Story()


def test_commit_by_majority(story: Story) -> None:
    """An entry is committed when a majority has it on disk. The third node gets it when it is back.

    The leader counts itself only when its own sync has returned. Any two of three nodes include one that has
    the entry, so every later leader has it.
    """
    story.begin("n1 leads; n3 is down")
    story.nodes["n3"].kill()
    story.run(0.1)
    outcomes = story.append()
    story.run_until(lambda: bool(outcomes))
    story.run(0.3)
    story.say("n3 starts")
    story.nodes["n3"].start()
    story.run_until(story.converged)
    story.run(0.2)
    story.check_as(test_commit_by_majority)


def test_held_acknowledgement(story: Story) -> None:
    """A follower confirms only what is on its disk. Here both have slow disks, and the client waits.

    The entry is in the memory of all three nodes at once. That counts for nothing: a power loss of the whole
    cluster would take it. The client gets its answer after the first of the two syncs.
    """
    story.begin("n1 leads; n2 and n3 need 50 ms and 80 ms for a sync")
    story.nodes["n2"].disk_delay = (0.05, 0.05)
    story.nodes["n3"].disk_delay = (0.08, 0.08)
    outcomes = story.append()
    story.run(0.02)
    assert not outcomes
    story.say("20 ms later: no answer yet")
    story.run_until(lambda: bool(outcomes))
    story.run(0.1)
    story.check_as(test_held_acknowledgement)


def test_election(story: Story) -> None:
    """The leader dies, and another node takes over. Each vote is on disk before it is sent.

    n2 asks first (PreVote) and raises its term only with a majority of yeses. n3 saves its vote, so it cannot
    vote twice in one term, not even after a power loss. A new leader begins with an entry of its own term,
    and commits the entries of earlier terms together with it.
    """
    story.begin("n1 leads, all have the same log")
    story.say("n1 DIES")
    story.from_here_any()
    story.nodes["n1"].kill()
    story.run_until(lambda: story.leader is not None)
    story.run(0.3)
    story.check_as(test_election, leader="n2")


def test_pre_vote_refused(story: Story) -> None:
    """A follower that does not hear the leader asks for votes. The others do hear it, and say no.

    A PreVote raises no term and is not remembered. So a node with a bad connection cannot depose a leader
    that serves the others.
    """
    story.begin("n1 leads; messages from n1 to n3 do not arrive")
    story.block([("n1", "n3")])
    story.run(3.0)
    assert story.leader is story.nodes["n1"]
    story.say("n3 hears n1 again")
    story.heal()
    outcomes = story.append()
    story.run_until(lambda: bool(outcomes))
    story.run(0.2)
    story.check_as(test_pre_vote_refused)


def test_conflict(story: Story) -> None:
    """A leader that was cut off has an entry that is not committed. The new leader replaces it.

    n1 never had a majority for its entry, so no client was told that it is safe. The new leader finds the
    last entry that both logs have, n1 cuts its log behind it, and then takes what follows.
    """
    story.begin("n1 leads, and is cut off from the others")
    story.isolate("n1")
    story.append("n1")
    story.from_here_any()
    story.run_until(lambda: story.leader not in (None, story.nodes["n1"]))
    story.run(0.3)
    story.say("a client appends a record at the new leader")
    outcomes = story.propose(story.await_leader())
    story.run_until(lambda: bool(outcomes))
    story.run(0.3)
    story.say("n1 is connected again")
    story.heal()
    story.run_until(story.converged)
    story.run(0.2)
    story.check_as(test_conflict, leader="n2")


def test_leader_restarts(story: Story) -> None:
    """A leader is killed and starts again at once. It finds another leader, and follows it.

    The others notice the closed connections, and do not wait for an election timeout. n1 has lost nothing
    that was on its disk: it says in its Hello up to where its log is durable.
    """
    story.begin("n1 leads")
    story.shows_hellos = True
    story.say("n1 IS KILLED, and starts 200 ms later")
    story.from_here_any()
    story.nodes["n1"].kill()
    story.run(0.2)
    story.nodes["n1"].start()
    story.run_until(lambda: story.leader is not None and story.converged())
    story.run(0.2)
    story.check_as(test_leader_restarts, leader="n2")


def test_transfer_of_leadership(story: Story) -> None:
    """The leader hands over to a follower that has all its entries. No election timeout passes.

    n3 stands at once, and the others vote although they have just heard n1: the request says that n1 wants
    it. A node that is asked to stop does the same first.
    """
    story.begin("n1 leads")
    is_done = story.ask("n1", story.nodes["n1"].consensus.transfer_leadership("n3", 1.0))
    story.run_until(is_done)
    story.run(0.3)
    assert story.leader is story.nodes["n3"]
    story.check_as(test_transfer_of_leadership)


def test_read_index(story: Story) -> None:
    """A follower serves a linearizable read. The leader first makes sure that it still leads.

    n1 asks the others, and a majority answers. So no other leader can have committed anything before the read
    began. n2 reads from its own log as soon as it has applied the entry that n1 names.
    """
    story.begin("n1 leads; a client wants a linearizable read at n2")
    story.run(0.02)
    story.repeat()
    is_done = story.ask("n2", story.nodes["n2"].consensus.read_index(1.0))
    story.run_until(is_done, 0.05)
    story.check_as(test_read_index)


def test_read_index_without_majority(story: Story) -> None:
    """A leader that is cut off cannot confirm a read, and refuses it.

    There may be another leader already, with newer entries. The client tries another node.
    """
    story.begin("n1 leads, and is cut off; a client wants a linearizable read at n1")
    story.isolate("n1")
    story.shown = {"n1"}
    is_done = story.ask("n1", story.nodes["n1"].consensus.read_index(0.3))
    story.run_until(is_done)
    story.check_as(test_read_index_without_majority)


def test_member_added(story: Story) -> None:
    """A new node joins as a learner, and becomes a voter when it has the log.

    As a learner it gets all entries and counts for no majority, so the cluster is never weaker while it
    catches up. Each change is an entry in the log, and one is committed before the next begins.
    """
    story.commit(3)
    story.run(0.5)
    story.begin("n1 leads, with n2 and n3; n4 starts with an empty disk")
    story.grow()
    story.nodes["n4"].start()
    story.run(0.3)
    is_done = story.ask("n1", story.nodes["n1"].consensus.add_member("n4", "n4:1", 5.0))
    story.run_until(is_done)
    story.run(0.2)
    story.check_as(test_member_added)


def test_member_removed(story: Story) -> None:
    """A node is removed. From then on the majority is one of the nodes that are left.

    The change holds on each node as soon as it is in its log. n3 learns it from a peer that refuses its
    connection.
    """
    story.begin("n1 leads, with n2 and n3")
    is_done = story.ask("n1", story.nodes["n1"].consensus.remove_member("n3", 5.0))
    story.run_until(is_done)
    story.run(0.5)
    outcomes = story.append()
    story.run_until(lambda: bool(outcomes))
    story.check_as(test_member_removed)


def test_retention() -> None:
    """Old segments go on all nodes alike, by an entry in the log.

    The leader proposes the new start. Each node removes its files when it has applied that entry and its
    state for the new start is on disk.
    """
    story = Story(SMALL, RetentionLimits(size_bytes=20_000))
    story.commit(7, 3000)
    story.run(2.0)
    story.begin("n1 leads; the log may keep 20 kB, and is about to exceed that")
    story.append("n1", 10_000)
    story.run_until(lambda: all(node.consensus.log.first_index > 1 for node in story.nodes.values()))
    story.run(0.2)
    story.check_as(test_retention)


def test_state_installed() -> None:
    """A follower comes back, and the entries that it lacks are no longer kept. It gets a state for them.

    The state is what the dropped entries add up to. n3 takes it only as a whole and with the right checksum,
    and one rename decides between the old log and the new one. Then entries follow as usual.
    """
    story = Story(SMALL, RetentionLimits(size_bytes=20_000))
    story.nodes["n3"].kill()
    story.commit(20, 3000)
    story.run(3.0)
    story.begin("n1 leads; n3 was down, and the log begins later by now")
    story.say("n3 starts")
    story.nodes["n3"].start()
    story.run_until(story.converged)
    story.run(0.3)
    story.check_as(test_state_installed)


def test_damaged_segment_fetched() -> None:
    """The disk of n2 spoils a sealed file. n2 fetches it from a peer, and serves nothing bad meanwhile.

    A peer sends only what it has just verified. n2 checks the whole copy before it puts it in place.
    """
    story = Story(SMALL)
    story.commit(8, 3000)
    story.run(1.0)
    story.begin("n1 leads; segment 1 is sealed everywhere")
    story.say("THE DISK OF n2 FLIPS A BIT in 1.log; a reader meets it")
    node = story.nodes["n2"]
    node.disk.flip(GROUP / "log" / f"{1:020}.log", 4096 + 400, 3)
    log = node.consensus.log
    with pytest.raises(Corrupt):
        [log.read(index) for index in range(1, 6)]
    story.run_until(lambda: not log.quarantined)
    story.say("all entries can be read")
    assert [log.read(index).index for index in range(1, 6)] == [1, 2, 3, 4, 5]
    story.check_as(test_damaged_segment_fetched)


def test_full_disk_at_a_follower() -> None:
    """The disk of n3 is full. The others go on, and n3 catches up when there is room.

    n3 says so and stays in the cluster: it hears its leader, and it can vote, since the space for that is
    reserved.
    """
    story = Story(SMALL)
    story.commit(3)
    story.run(0.5)
    story.begin("n1 leads; the disk of n3 is full, and the next entry begins a segment")
    disk = story.nodes["n3"].disk
    disk.capacity = disk.used()
    outcomes = story.append()
    story.run_until(lambda: bool(outcomes))
    story.run(0.1)
    story.say("n3 has room again")
    disk.capacity = 1 << 40
    story.run_until(story.converged)
    story.run(0.2)
    story.check_as(test_full_disk_at_a_follower)


def test_slow_sync_hands_over(story: Story) -> None:
    """A sync on the leader's disk does not return. The leader hands over to a node whose disk works.

    n1 is alive and connected, so no election would come by itself, and every client would wait for its disk.
    """
    story.begin("n1 leads; a sync on its disk hangs")
    story.nodes["n1"].disk_delay = (1000.0, 1000.0)
    story.append()
    story.from_here_any()
    story.run_until(lambda: story.leader not in (None, story.nodes["n1"]), 20.0)
    story.run(0.05)
    story.check_as(test_slow_sync_hands_over, leader="n2")


def test_failed_sync(story: Story) -> None:
    """A sync fails on a follower. Its process ends, and the next one looks at what is really on the disk.

    After a failed sync the kernel may call pages clean that are not on the disk, and a second sync would
    succeed. So the node never tries again. The next process reads the file from the disk, not from the cache.
    """
    story.begin("n1 leads")
    node = story.nodes["n3"]
    node.allowed_exits.add(EXIT_SYNC_FAILED)
    node.disk.fail("fdatasync", errno.EIO)
    outcomes = story.append()
    story.run_until(lambda: bool(outcomes) and node.exit_code is not None)
    assert node.exit_code == EXIT_SYNC_FAILED
    story.run(0.1)
    story.say("n3 starts")
    node.start()
    story.run_until(story.converged)
    story.run(0.2)
    story.check_as(test_failed_sync)


def test_power_loss_of_all(story: Story) -> None:
    """All nodes lose power at once, right after an answer to a client. The entry is there afterwards.

    A majority had synced it before the answer. The next leader must have a log that is as long as that of a
    majority.
    """
    story.begin("n1 leads")
    outcomes = story.append()
    story.run_until(lambda: bool(outcomes))
    story.say("ALL LOSE POWER, and start again")
    story.from_here_any()
    for node in story.nodes.values():
        node.kill(power_loss=True)
    story.start()
    story.run_until(lambda: story.leader is not None and story.converged())
    story.run(0.2)
    story.check_as(test_power_loss_of_all, leader="n1")


def test_old_image_refused(story: Story) -> None:
    """The disk of n3 is put back to an older state. The others know what it confirmed, and refuse it.

    n3 has forgotten an entry that it once acknowledged, and may have forgotten a vote. A majority that counts
    it could lose committed entries. So it saves that it has forgotten, ends, and is replaced like a node that
    lost its disk.
    """
    node = story.nodes["n3"]
    image = node.disk.copy()
    story.commit(3)
    story.run(1.5)
    story.shows_hellos = True
    story.begin("n1 leads; all have entries 1 to 5")
    story.say("THE DISK OF n3 IS PUT BACK to a state with entries 1 and 2; n3 starts")
    node.put_back(image)
    story.observe(node)
    node.start()
    story.run_until(lambda: node.exit_code == EXIT_DAMAGED)
    story.check_as(test_old_image_refused)


def test_wiped_disk_refused(story: Story) -> None:
    """n3 comes back with an empty disk, under its old name. It gets no connection.

    An empty directory has forgotten its votes and its entries. The log says which directory belongs to each
    name, so the others notice. An operator removes n3 and adds it again: then it begins as a learner.
    """
    story.shows_hellos = True
    story.begin("n1 leads")
    node = story.nodes["n3"]
    node.kill()
    story.say("n3 STARTS WITH AN EMPTY DISK")
    node.disk, node.directory_id = SimulatedDisk(), b"another one. 16b"
    story.observe(node)
    node.start()
    story.run(0.5)
    story.check_as(test_wiped_disk_refused)


def test_session_replaced(story: Story) -> None:
    """A connection breaks while an entry is on its way. The next one begins with a question, not a guess.

    Messages of the old connection are gone, or are dropped when they arrive. The leader asks what n2 has, and
    sends the rest.
    """
    story.shows_hellos = True
    story.begin("n1 leads")
    outcomes = story.append()
    story.run(0.0005)
    story.say("THE CONNECTION BETWEEN n1 AND n2 BREAKS")
    story.disconnect("n1", "n2")
    story.run_until(lambda: bool(outcomes) and story.converged())
    story.run(0.2)
    story.check_as(test_session_replaced)


def test_each_transcript_has_a_test() -> None:
    kept = {file.stem for file in (Path(__file__).parent / "transcripts").glob("*.txt")}
    assert kept == {name.removeprefix("test_") for name in globals() if name.startswith("test_")} - {
        "each_transcript_has_a_test"
    }
