"""What a directory has confirmed, its peers know: one that knows less is refused, and no other one is."""

from __future__ import annotations

import errno
import logging
import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c, masked
from quorumlog.proto.entry_pb2 import Member
from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft.base.errors import EXIT_BUG, EXIT_DAMAGED, StaleDirectory
from quorumlog.raft.base.peer_identity import PeerIdentity
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.maintenance import confirmation_file as recorder
from quorumlog.raft.maintenance.confirmations import Confirmations, Record, encode
from quorumlog.raft.replica import Replica
from quorumlog.storage.disk.stamp import Stamp
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.node import GROUP
from tests.explore.simulation.script import Cluster, Node
from tests.support.simulated_disk import SimulatedDisk

D2 = b"directory of n2."


def life(starts: int, drawn: int = 7) -> int:
    return starts << 32 | drawn


def said(starts: int, term: int = 9, durable_index: int = 99, drawn: int = 7) -> PeerIdentity:
    return PeerIdentity(D2, term, 0, life(starts, drawn), durable_index)


@pytest.fixture
def known() -> Confirmations:
    """n2's directory was started for the third time, and confirmed 50 entries in term 4."""
    confirmations = Confirmations(b"directory of n1.")
    confirmations.add(D2, Record("n2", life(3), 4, 50, 60))
    return confirmations


class TestRecords:
    def test_who_knows_as_much_has_not_forgotten(self, known: Confirmations) -> None:
        assert known.why_stale(said(4, term=4, durable_index=50)) is None
        assert known.why_stale(PeerIdentity(b"of another node.", 1, 0, life(1), 0)) is None

    @pytest.mark.parametrize(
        ("identity", "why"),
        [
            (said(4, durable_index=49), "had acknowledged entry 50, but its log ends at 49"),
            (said(4, term=3), "was in term 4, but now reports term 3"),
            (said(2), "count of starts went from 3 to 2"),
            (said(3, drawn=8), "count of starts went from 3 to 3"),
        ],
    )
    def test_who_knows_less_has(self, known: Confirmations, identity: PeerIdentity, why: str) -> None:
        assert why in str(known.why_stale(identity))

    def test_a_process_forgets_nothing_while_it_runs(self, known: Confirmations) -> None:
        """Its Hello may be older than what it confirmed by another session meanwhile."""
        assert known.why_stale(said(3, term=1, durable_index=0)) is None

    def test_a_verdict_on_a_directory_stays(self, known: Confirmations) -> None:
        """Though it may have got, from others, what it lacked."""
        assert known.why_stale(said(4, durable_index=1)) is not None
        known.add(D2, Record("n2", life(4)))
        assert known.why_stale(said(4, durable_index=1)) is not None
        assert known.why_stale(said(5)) is not None

    def test_a_hello_that_comes_late_is_no_verdict_on_the_process_that_runs(
        self, known: Confirmations
    ) -> None:
        assert known.why_stale(said(2)) is not None
        assert known.why_stale(said(4)) is None

    def test_a_clone_that_has_forgotten_is_no_verdict_on_the_original(self, known: Confirmations) -> None:
        """An old image of the disk was started elsewhere, under the same name, while the node goes on."""
        clone, original = said(4, durable_index=1, drawn=1), said(3)
        assert known.why_stale(clone) is not None
        assert known.why_refuse(clone) is not None
        assert known.why_refuse(original) is None, "its session would end"
        assert known.why_stale(original) is None
        for starts in (4, 5):
            restarted = said(starts)
            assert known.why_stale(restarted) is None
            known.add(D2, Record("n2", restarted.incarnation))
            assert known.why_refuse(restarted) is None
        assert known.why_stale(clone) is not None

    def test_records_are_joined_to_what_both_say(self, known: Confirmations) -> None:
        known.add(D2, Record("n2", life(4), 3, 70, 40))
        assert known.records[D2] == Record("n2", life(4), 4, 70, 60)
        known.add(D2, Record("n2", life(4, drawn=9), 0))
        assert known.records[D2].incarnation == life(4), "the first of two that were started equally often"

    def test_what_others_tell_is_compared_with_who_is_there(self, known: Confirmations) -> None:
        """Two sessions that met in the other order: the leader's record comes after the Hello was taken."""
        there = said(4, durable_index=55)
        assert known.why_stale(there) is None
        known.add(D2, Record("n2", life(4), 9))
        assert not known.take([encode(D2, Record("n2", life(4), 9, 80))], [there]), "its own, of just now"
        assert known.take([encode(D2, Record("n2", life(3), 4, 56))], [there])
        assert "had acknowledged entry 56" in known.forgotten[D2].why

    def test_a_loss_under_a_weak_policy_is_logged_once_and_is_no_reason_to_refuse(
        self, known: Confirmations
    ) -> None:
        assert known.why_stale(said(4, durable_index=55)) is None
        assert known.take_loss(said(4, durable_index=55)) == (56, 60)
        assert known.take_loss(said(4, durable_index=55)) is None

    def test_of_those_that_can_never_count_again_nothing_is_kept(self, known: Confirmations) -> None:
        known.keep_members({"n2": Member(node_id="n2")})
        assert D2 in known.records
        known.keep_members({"n2": Member(node_id="n2", directory_id=b"another one. 16b")})
        assert not known.records

    def test_what_it_knows_of_itself_is_for_others_to_say(self) -> None:
        own = Confirmations(D2)
        own.add(D2, Record("n2", life(9), 9, 9))
        assert not own.records


class TestTheFile:
    def test_what_was_written_is_there_again(self, known: Confirmations) -> None:
        again = Confirmations(b"directory of n1.")
        again.take(recorder.decode(recorder.encode(known.to_wire()))[0])
        assert again.records == known.records

    def test_every_flipped_bit_and_every_cut_is_noticed_and_costs_only_the_knowledge(
        self, known: Confirmations, caplog: pytest.LogCaptureFixture
    ) -> None:
        content = recorder.encode(known.to_wire())
        for position in range(len(content) * 8):
            flipped = bytearray(content)
            flipped[position // 8] ^= 1 << position % 8
            with pytest.raises(ValueError, match=r"expected|stated|Confirmations"):
                recorder.decode(bytes(flipped))
        for size in range(len(content)):
            with pytest.raises(ValueError, match=r"expected|stated|Confirmations"):
                recorder.decode(content[:size])
        disk = SimulatedDisk()
        disk.open(Path("/confirmed"), create=True).pwritev([content[:-1]], 0)
        assert recorder.load(disk, Path("/confirmed")) == []
        assert "discarding the saved history" in caplog.text
        assert recorder.load(disk, Path("/nothing")) == []


class TestHardState:
    def test_each_process_has_an_incarnation_of_its_own(self, tmp_path: Path) -> None:
        disk, path = SimulatedDisk(), Path("/data/term")
        seen = []
        for drawn in (5, 6):
            state = HardState(disk, path, D2, is_new=True)
            state.begin_life(drawn)
            seen.append(state.incarnation)
        assert seen == [life(1, 5), life(2, 6)]

    def test_on_a_full_disk_it_goes_on_as_the_one_before(self) -> None:
        disk, path = SimulatedDisk(), Path("/data/term")
        HardState(disk, path, D2, is_new=True).begin_life(5)
        disk.capacity = disk.used()
        state = HardState(disk, path, D2, is_new=False)
        state.begin_life(6)
        assert state.incarnation == life(1, 5)

    def test_a_spare_of_an_earlier_process_has_room(self) -> None:
        disk, path = SimulatedDisk(), Path("/data/term")
        HardState(disk, path, D2, is_new=True).prepare()
        disk.capacity = disk.used()
        state = HardState(disk, path, D2, is_new=False)
        state.begin_life(6)
        assert state.incarnation == life(1, 6)

    def test_one_that_has_forgotten_is_never_opened_again(self) -> None:
        disk, path = SimulatedDisk(), Path("/data/term")
        state = HardState(disk, path, D2, is_new=True)
        state.become_voter()
        state.forget()
        assert not state.voter
        with pytest.raises(StaleDirectory):
            HardState(disk, path, D2, is_new=False)


SMALL = LogOptions(segment_bytes=64 << 10, segment_entries=20, reserve_bytes=64 << 10)


def up(node: Node) -> Replica:
    assert node.replica is not None
    return node.replica


def write(cluster: Cluster, count: int = 1) -> None:
    """Have so many entries acknowledged, one after another."""
    while count:
        outcomes = cluster.propose(cluster.await_leader())
        cluster.run_until(lambda outcomes=outcomes: bool(outcomes))
        count -= isinstance(outcomes[0], Committed)


class Shelf:
    """A cluster of three, and the disk of one follower as it was at an earlier moment."""

    def __init__(self, seed: int = 1, count: int = 5) -> None:
        self.cluster = Cluster(3, seed=seed, options=SMALL)
        self.cluster.start()
        write(self.cluster, 3)
        self.cluster.run_until(self.cluster.converged)
        leader = self.cluster.await_leader()
        self.old, self.other = (node for node in self.cluster.nodes.values() if node is not leader)
        self.image = self.old.disk.copy()
        write(self.cluster, count)
        self.cluster.run_until(self.cluster.converged)
        self.cluster.run(1.5)  # a leader tells what it knows once a second

    def put_back(self) -> None:
        self.old.put_back(self.image)
        self.old.start()


def has_ended(node: Node) -> bool:
    return not node.running and node.exit_code == EXIT_DAMAGED


def test_an_old_image_is_refused_and_stays_so_without_the_peers_that_know() -> None:
    """Item 22: it cost acknowledged records, and their offsets were used again."""
    shelf = Shelf()
    shelf.put_back()
    shelf.cluster.run_until(lambda: has_ended(shelf.old), 5.0)
    for node in shelf.cluster.nodes.values():
        if node.running:
            node.kill()
    with pytest.raises(StaleDirectory):
        shelf.old.start()


def test_a_follower_knows_what_its_leader_knew() -> None:
    """The leader is away when the old image comes back, and the other follower had not led."""
    shelf = Shelf()
    leader = shelf.cluster.await_leader()
    shelf.old.kill()
    leader.kill()
    shelf.put_back()
    shelf.cluster.run_until(lambda: has_ended(shelf.old), 5.0)
    leader.start()
    write(shelf.cluster)
    shelf.cluster.check()


def test_what_peers_know_survives_their_restarts_up_to_the_last_roll() -> None:
    shelf = Shelf(count=30)
    write(shelf.cluster, 25)  # another segment begins
    shelf.cluster.run(0.5)
    for node in shelf.cluster.nodes.values():
        node.kill(power_loss=True)
    shelf.other.start()
    shelf.put_back()
    shelf.cluster.run_until(lambda: has_ended(shelf.old), 5.0)


def test_one_that_is_let_in_by_a_node_that_does_not_know_loses_that_session_too() -> None:
    """The leader cannot reach the old one, and tells the other follower, which had let it in."""
    shelf = Shelf()
    leader = shelf.cluster.await_leader()
    up(shelf.other).maintenance.confirmations.keep_members({})
    shelf.cluster.intercept = lambda sender, receiver, message: message.HasField("confirmations")
    shelf.old.kill()
    ways = [(leader.name, shelf.old.name), (shelf.old.name, leader.name)]
    shelf.cluster.block(ways)
    shelf.put_back()
    shelf.cluster.run_until(lambda: shelf.old.name in up(shelf.other).peers.sessions, 5.0)
    shelf.cluster.intercept = None
    shelf.cluster.run_until(lambda: has_ended(shelf.old), 5.0)


def test_a_message_that_was_late_ends_no_process_that_runs() -> None:
    """Its Hello says less than it confirmed meanwhile, by the session that it had before."""
    shelf = Shelf()
    shelf.cluster.network.lag[shelf.old.name] = (0.3, 0.5)
    for _ in range(5):
        shelf.cluster.disconnect(shelf.old.name, shelf.cluster.await_leader().name)
        write(shelf.cluster, 3)
    shelf.cluster.network.lag.clear()
    shelf.cluster.run_until(shelf.cluster.converged)
    assert shelf.old.running


def test_the_file_is_written_when_a_segment_begins_and_when_a_peer_restarts() -> None:
    shelf = Shelf(count=1)
    leader = shelf.cluster.await_leader()

    def on_disk() -> dict[str, Record]:
        confirmations = Confirmations(leader.directory_id)
        confirmations.take(recorder.load(leader.disk, GROUP / recorder.NAME))
        return {record.node_id: record for record in confirmations.records.values()}

    before = on_disk()[shelf.old.name]
    shelf.old.kill()
    shelf.old.start()
    shelf.cluster.run_until(lambda: on_disk()[shelf.old.name].incarnation != before.incarnation, 2.0)
    base = up(leader).log.bases[-1]
    while up(leader).log.bases[-1] == base:
        write(shelf.cluster)
    shelf.cluster.run(1.0)
    assert base <= on_disk()[shelf.old.name].index <= up(leader).log.last_index


def test_a_full_disk_only_puts_the_file_off_and_is_said_once(caplog: pytest.LogCaptureFixture) -> None:
    shelf = Shelf(count=1)
    leader = shelf.cluster.await_leader()
    leader.disk.fail("create", errno.ENOSPC, name=recorder.NAME, times=3)
    shelf.old.kill()
    shelf.old.start()
    shelf.cluster.run(0.5)
    assert leader.running
    shelf.cluster.run_until(
        lambda: (
            not up(leader).maintenance.parts["recorder"].busy
            and not up(leader).maintenance.confirmations.is_urgent
        ),
        5.0,
    )
    assert leader.disk.faults[0].times == 0
    assert caplog.text.count("cannot save the history of peers") == 1


class Forgetful(Node):
    """A node under a weak policy: a contradiction after a power cut may stop it, and it starts again."""

    cluster: PowerCuts

    def make_machine(self, log: Any) -> Any:
        machine = super().make_machine(log)
        machine.sync_policy = self.cluster.policy
        return machine

    def _judge(self, exit_code: int, message: str) -> None:
        self.exit_code = exit_code
        self.cluster.exits.append(exit_code)


class PowerCuts(Cluster):
    """All nodes lose power again and again, amid writes."""

    def __init__(self, policy: int, seed: int) -> None:
        self.policy = policy
        self.exits: list[int] = []
        super().__init__(3, seed=seed, options=SMALL)
        self.judges_all = policy == entry_pb2.SYNC_ALWAYS

    def make_node(self, name: str) -> Node:
        return Forgetful(self, name)

    def cut(self, seconds: float) -> None:
        """Write for a while, then let the power go, and come back."""
        end = self.events.now + seconds
        while self.events.now < end:
            if self.leader is not None:
                self.propose(self.leader)
            self.run(0.02)
        for node in self.nodes.values():
            if node.running:
                node.kill(power_loss=True)
        for node in self.nodes.values():
            node.start()

    def settled(self) -> bool:
        """Do all hold and apply the same log to its end?"""
        if self.leader is None or not all(node.running for node in self.nodes.values()):
            return False
        ends = {
            (up(node).raft_log.applied_index, up(node).raft_log.last_index) for node in self.nodes.values()
        }
        return len(ends) == 1 and len(set(next(iter(ends)))) == 1

    def settle(self) -> None:
        """Let all find each other; one that a contradiction stopped starts again."""

        def is_settled() -> bool:
            for node in self.nodes.values():
                if not node.running:
                    node.start()
            return self.settled()

        self.run_until(is_settled, 30.0)


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("policy", [entry_pb2.SYNC_ALWAYS, entry_pb2.SYNC_INTERVAL, entry_pb2.SYNC_OS])
@pytest.mark.sample(8, reason="its cases are more seeds of one search")
def test_after_a_power_cut_of_all_no_node_counts_as_forgetful(policy: int, seed: int) -> None:
    """Under a weak policy a majority may lose what a minority had synced, and goes on without it."""
    cluster = PowerCuts(policy, seed)
    cluster.start()
    cluster.await_leader()
    for number in range(8):
        cluster.cut(0.3 + 0.4 * (number % 4))
        cluster.settle()
    for node in cluster.nodes.values():
        assert not up(node).maintenance.confirmations.forgotten
    assert set(cluster.exits) <= ({EXIT_BUG} if policy != entry_pb2.SYNC_ALWAYS else set())


class Unlucky(random.Random):
    """With it, a power loss takes every page that was not synced."""

    def random(self) -> float:
        return 0.0


@pytest.mark.parametrize("policy", [entry_pb2.SYNC_INTERVAL, entry_pb2.SYNC_OS])
def test_what_a_majority_never_synced_is_no_reason_to_refuse_one_that_had_it(
    policy: int, caplog: pytest.LogCaptureFixture
) -> None:
    """A power cut took it from the majority, which goes on without it: the loss is reported."""
    cluster = PowerCuts(policy, 3)
    cluster.start()
    leader = cluster.await_leader()
    synced, other = (node for node in cluster.nodes.values() if node is not leader)
    cluster.run(3.0)
    cluster.run_until(cluster.settled)
    for node in (leader, other):
        node.disk_delay = (60.0, 60.0)
    write(cluster, 10)
    if policy == entry_pb2.SYNC_OS:  # nothing syncs by itself
        up(synced).log.sync()
    cluster.run(3.0)
    last = up(synced).log.durable_index
    assert last >= up(leader).log.durable_index + 10
    assert last <= up(leader).raft_log.commit_index
    for node in (leader, other):  # as when a segment begins; the sync under way still hangs
        node.disk_delay = None
        up(node).maintenance.confirmations.is_urgent = True
    cluster.run(0.2)
    for node in cluster.nodes.values():
        node.kill()
        node.disk = node.disk.after_power_loss(Unlucky())
    leader.start()
    other.start()
    cluster.await_leader()
    cluster.run(3.0)
    synced.start()
    cluster.settle()
    assert up(synced).log.last_index < last
    with caplog.at_level(logging.ERROR):
        synced.kill()
        synced.start()
        cluster.settle()
    assert not any(up(node).maintenance.confirmations.forgotten for node in cluster.nodes.values())
    assert f"{synced.name} has lost entries" in caplog.text


def test_what_was_never_committed_is_no_reason_to_refuse() -> None:
    """A minority had it on its disks; another leader replaced it by less."""
    cluster = Cluster(5, seed=2, options=SMALL)
    cluster.start()
    write(cluster, 3)
    cluster.run_until(cluster.converged)
    leader = cluster.await_leader()
    follower, *others = (node for node in cluster.nodes.values() if node is not leader)
    for node in others:
        for one in (leader, follower):
            cluster.block([(one.name, node.name), (node.name, one.name)])
    for _ in range(10):
        cluster.propose(leader, size=40_000)
        cluster.run(0.02)
    last = up(follower).log.durable_index
    assert last == up(leader).log.last_index >= up(leader).raft_log.commit_index + 4
    assert (
        up(leader).handshake.why_stale(up(follower).handshake.identity()) is None
    )  # it takes down what it knows just now
    cluster.run_until(lambda: not up(leader).engine.is_leader)
    cluster.heal()
    cluster.run_until(lambda: cluster.leader in others)
    cluster.run_until(lambda: up(follower).log.last_index < last, 10.0)
    follower.kill()
    follower.start()
    cluster.run_until(cluster.converged)
    cluster.run(2.0)
    assert all(node.running for node in cluster.nodes.values())
    cluster.check()


def test_a_node_survives_an_old_clone_of_itself() -> None:
    """An old image of its disk is started on another machine: that one is refused, and the node goes on."""
    cluster = Cluster(3, seed=4)
    cluster.start()
    leader = cluster.await_leader()
    cluster.run_until(cluster.converged)
    node = next(node for node in cluster.nodes.values() if node is not leader)
    others = [each for each in cluster.nodes.values() if each is not node]
    image = up(node).handshake.identity()
    write(cluster, 10)
    cluster.run(2.0)  # the others know what the node has
    clone = replace(image, incarnation=life(9, drawn=9))
    for other in others:
        assert "is stale" in str(up(other).handshake.why_stale(clone))
        up(other).update_network()  # as when the members change: sessions are judged again
    for _ in range(3):
        cluster.run_until(cluster.converged)
        node.kill()
        node.start()
        for other in others:
            assert up(other).handshake.why_stale(clone) is not None
    cluster.run(5.0)
    assert node.running
    assert node.exit_code in (None, 0)
    cluster.check()


def test_a_refusal_is_heard_from_peers_only() -> None:
    """The mark is permanent, so only a peer with a known identity may cause it."""
    shelf = Shelf()
    refusal = PeerMessage()
    refusal.hello_refused.forgotten = True
    assert refusal.HasField("hello_refused")
    with pytest.raises(Exception, match="refuses this node"):
        up(shelf.old).handshake.forget("n9", "because")
    assert not up(shelf.old).context.hard_state.voter


def test_a_file_that_is_longer_than_its_header_says_is_refused_despite_its_checksum(known):
    body = recorder.encode(known.to_wire())[:-4] + b"\0"
    with pytest.raises(ValueError, match="body"):
        recorder.decode(body + masked(crc32c(body)).to_bytes(4, "little"))


def test_accepting_a_copy_restamps_the_file_and_creates_none(known):
    disk, path = SimulatedDisk(), Path("/confirmed")
    recorder.restamp(disk, path)
    assert not disk.exists(path)
    disk.open(path, create=True).pwritev([recorder.encode(known.to_wire(), Stamp(99, 1))], 0)
    assert recorder.why_copied(disk, path)
    recorder.restamp(disk, path)
    assert not recorder.why_copied(disk, path)
    assert recorder.load(disk, path) == known.to_wire()
