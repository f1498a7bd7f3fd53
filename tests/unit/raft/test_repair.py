"""Damage in sealed files of one node is fenced and mended from another; meanwhile the cluster goes on.

Whole replicas on virtual time, network and disks.
"""

from __future__ import annotations

import errno
import logging
import random

import pytest

from quorumlog.proto.peer_pb2 import SEGMENT_LOG, FetchSegment, PeerMessage, SegmentChunk
from quorumlog.raft.base.errors import EXIT_BUG, EXIT_DAMAGED, EXIT_SYNC_FAILED, Fatal, TransferFailed
from quorumlog.raft.maintenance import script_runner, segment_server
from quorumlog.raft.maintenance.repairer import RETRY_S
from quorumlog.raft.maintenance.script_runner import REPLY_S
from quorumlog.raft.maintenance.segment_server import CHUNK_BYTES
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.repair.copy import Copy
from tests.explore.simulation.history import Violation
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up
from tests.support.raft.repair import (
    OPTIONS,
    SUFFIXES,
    assert_equal_files,
    content,
    follower,
    grown,
    is_whole,
    notice,
    path,
    spoil,
)
from tests.support.simulated_disk import PowerCut


class TestRepair:
    @pytest.mark.parametrize(
        ("bytes_per_s", "expected"), [(1e9, range(8, 25)), (30e3, range(3, 8)), (4e3, range(1, 2))]
    )
    def test_a_voter_fills_a_long_link_but_builds_no_queue_on_a_slow_one(
        self, monkeypatch: pytest.MonkeyPatch, bytes_per_s: float, expected: range
    ) -> None:
        """Its heartbeats wait behind the chunks that are queued."""
        for module in (script_runner, segment_server):
            monkeypatch.setattr(module, "CHUNK_BYTES", 1 << 10)
        cluster = grown()
        node = follower(cluster)
        name = up(node).config.node_id
        cluster.network.lag[name] = 0.05, 0.05
        cluster.network.slow |= {(other, name): bytes_per_s for other in cluster.nodes}
        spoil(node, SealedFile(up(node).log.bases[2], "log"))
        notice(node)
        pieces = up(node).maintenance.repairer._runner._chunks
        seen: set[int] = set()
        cluster.run_until(lambda: seen.add(len(pieces)) or is_whole(node), 60.0)
        assert max(seen) in expected

    @pytest.mark.slow
    @pytest.mark.parametrize("role", ["leader", "follower"])
    @pytest.mark.parametrize("suffix", SUFFIXES)
    def test_a_damaged_sealed_file_is_fetched_and_the_cluster_goes_on(self, suffix: str, role: str) -> None:
        """Alarm, repair, equal files, on the leader as on a follower, while writes go on."""
        cluster = grown()
        node = cluster.await_leader() if role == "leader" else follower(cluster)
        bases = up(node).log.bases
        file = SealedFile(bases[2], suffix)
        before = content(node, file)
        spoil(node, file)
        notice(node)
        assert list(up(node).log.quarantined) == [file]
        cluster.run_until(lambda: up(node).alarms.raised == {f"DAMAGE {file.name}"})
        outcomes = [cluster.propose(cluster.await_leader()) for _ in range(5)]
        cluster.run_until(lambda: is_whole(node))
        cluster.run_until(lambda: up(node).alarms.raised == set())
        cluster.run_until(lambda: all(outcomes))
        assert content(node, file) == before
        cluster.run_until(cluster.converged)
        cluster.check()
        assert_equal_files(cluster, bases)

    def test_everything_damaged_at_once_is_repaired(self) -> None:
        cluster = grown()
        node = follower(cluster)
        bases = up(node).log.bases
        for base in bases[:-1]:
            for suffix in SUFFIXES:
                if path(SealedFile(base, suffix)) in node.disk.names:
                    spoil(node, SealedFile(base, suffix))
            spoil(node, SealedFile(base, "log"), position=50)  # the header, too
        notice(node)
        cluster.run_until(lambda: is_whole(node), 60)
        notice(node)
        assert is_whole(node)
        assert_equal_files(cluster, bases)

    def test_damage_that_a_read_meets_is_repaired(self) -> None:
        cluster = grown()
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[1], "log")
        spoil(node, file)
        with pytest.raises(Corrupt):
            up(node).log.read(up(node).log.bases[2] - 1)
        cluster.run_until(lambda: is_whole(node))
        for index in range(file.base, up(node).log.bases[2]):
            up(node).log.read(index)

    def test_a_file_that_vanished_is_fetched(self) -> None:
        cluster = grown()
        node = follower(cluster)
        for suffix in ("log", "view", "state"):
            file = SealedFile(up(node).log.bases[1], suffix)
            node.disk.unlink(path(file))
            notice(node)
            assert list(up(node).log.quarantined) == [file]
            cluster.run_until(lambda: is_whole(node))
        assert_equal_files(cluster, up(node).log.bases)

    def test_what_was_only_misread_needs_no_peer(self) -> None:
        cluster = grown()
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[1], "log")
        up(node).log.report(Corrupt(file.name, 5000, None, "misread"))
        cluster.isolate(node.name)
        cluster.run_until(lambda: is_whole(node))

    def test_an_index_is_made_from_the_log_without_a_peer(self) -> None:
        cluster = grown()
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[1], "index")
        before = content(node, file)
        spoil(node, file)
        notice(node)
        cluster.isolate(node.name)
        cluster.run_until(lambda: is_whole(node))
        assert content(node, file) == before

    def test_damage_that_is_there_when_a_node_starts_is_repaired(self) -> None:
        """A node with damage in a sealed segment takes part from the start."""
        cluster = grown()
        node = follower(cluster)
        bases = up(node).log.bases
        node.kill()
        spoil(node, SealedFile(bases[1], "log"))
        spoil(node, SealedFile(bases[-1], "state"))
        node.start()
        assert list(up(node).log.quarantined) == [SealedFile(bases[-1], "state")]
        notice(node)
        cluster.run_until(lambda: is_whole(node))
        cluster.run_until(cluster.converged)
        assert_equal_files(cluster, bases)

    def test_the_scrub_finds_it_by_itself(self) -> None:
        cluster = Cluster(3, seed=1, options=OPTIONS)
        for node in cluster.nodes.values():
            node.settings = {"scrub_bytes_per_s": 1 << 20, "scrub_period_s": 1.0}
        cluster.start()
        leader = cluster.await_leader()
        while len(up(leader).log.bases) < 4:
            cluster.propose(leader, 3000)
            cluster.run(0.02)
        cluster.run_until(cluster.converged)
        cluster.run(2.0)
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[1], "log")
        before = content(node, file)
        spoil(node, file)
        cluster.run_until(lambda: up(node).maintenance.scrubber.status.found == 1)
        cluster.run_until(lambda: is_whole(node) and content(node, file) == before)
        assert up(node).maintenance.scrubber.status.walks >= 1

    @pytest.mark.slow
    def test_the_scrub_keeps_to_its_rate_and_period(self) -> None:
        cluster = grown(segments=8)
        node = follower(cluster)
        node.kill()
        node.settings = {"scrub_bytes_per_s": 50_000, "scrub_period_s": 60.0}
        node.start()
        total = sum(each.size_bytes for each in up(node).log.segments if not each.is_active)
        least = total / 50_000
        began = cluster.events.now
        cluster.run_until(lambda: up(node).maintenance.scrubber.status.walks == 1, 60)
        assert cluster.events.now - began >= 0.7 * least
        cluster.run(began + 59 - cluster.events.now)
        assert up(node).maintenance.scrubber.status.walks == 1
        cluster.run(2 * least + 5)
        assert up(node).maintenance.scrubber.status.walks == 2


class TestPeers:
    def damaged(self, seed: int = 1) -> tuple[Cluster, Node, SealedFile, list[Node]]:
        cluster = grown(seed)
        node = cluster.nodes["n1"]
        file = SealedFile(up(node).log.bases[2], "log")
        spoil(node, file)
        return cluster, node, file, [cluster.nodes["n2"], cluster.nodes["n3"]]

    def test_a_bad_copy_at_the_first_peer_is_found_there_and_the_second_one_helps(self) -> None:
        """Damage must not spread between nodes: the peer finds its own damage, and repairs it, too."""
        cluster, node, file, others = self.damaged()
        spoil(others[0], file, position=4200)
        notice(node)
        cluster.run_until(lambda: is_whole(node))
        assert [damage.file for damage in up(others[0]).log.corruptions] == [file.name]
        cluster.run_until(lambda: is_whole(others[0]))
        assert_equal_files(cluster, up(node).log.bases)

    def test_a_copy_that_was_spoiled_on_its_way_is_not_installed(
        self, caplog: pytest.LogCaptureFixture
    ) -> None:
        """Without the check of the copy, this one would be swapped in."""
        cluster, node, _, _ = self.damaged()

        def spoiled(
            sender: str, receiver: str, message: PeerMessage, attachment: bytes | None
        ) -> bytes | None:
            if sender == "n2" and message.HasField("segment_chunk") and attachment:
                return attachment[:-1] + bytes([attachment[-1] ^ 1])
            return attachment

        cluster.network.tamper = spoiled
        notice(node)
        with caplog.at_level(logging.ERROR):
            cluster.run_until(lambda: is_whole(node))
        assert "the replacement file from n2 is also corrupt" in caplog.text
        assert_equal_files(cluster, up(node).log.bases)

    def test_a_peer_that_leaves_in_the_middle_is_left_for_the_next(self) -> None:
        cluster = grown(size=20_000)
        node = cluster.nodes["n1"]
        file = SealedFile(up(node).log.bases[2], "log")
        spoil(node, file)
        asked = []

        def leave(sender: str, receiver: str, message: PeerMessage) -> bool:
            if message.HasField("segment_chunk") and sender == "n2":
                asked.append(sender)
                cluster.events.after(0.0, lambda: cluster.nodes["n2"].running and cluster.nodes["n2"].kill())
                return True
            return False

        cluster.intercept = leave
        notice(node)
        cluster.run_until(lambda: is_whole(node))
        assert asked

    def test_a_peer_that_does_not_answer_is_given_up(self) -> None:
        cluster, node, _, _ = self.damaged()
        cluster.intercept = lambda sender, receiver, message: (
            sender == "n2" and message.HasField("segment_chunk")
        )
        began = cluster.events.now
        notice(node)
        cluster.run_until(lambda: is_whole(node))
        assert cluster.events.now - began >= REPLY_S

    @pytest.mark.slow
    def test_if_no_peer_can_help_all_are_asked_again(self) -> None:
        cluster, node, file, others = self.damaged()
        for other in others:
            spoil(other, file)
            notice(other)
        notice(node)
        cluster.run(3 * RETRY_S)
        for each in (node, *others):
            assert list(up(each).log.quarantined) == [file], "no node has a good copy, so none can repair it"
            with pytest.raises(Corrupt):
                up(each).log.read(file.base)
        outcome = cluster.propose(cluster.await_leader())
        cluster.run_until(lambda: bool(outcome))
        spoil(others[1], file)  # the same bit: it is right again
        cluster.run_until(lambda: all(is_whole(each) for each in (node, *others)), 60)
        assert_equal_files(cluster, up(node).log.bases)

    @pytest.mark.slow
    def test_unrequested_and_invalid_replies_change_nothing(self) -> None:
        cluster, node, file, _ = self.damaged()
        replica = up(node)
        session = replica.peers.sessions["n2"]
        before = content(node, file)
        for base, size, data in ((file.base, 10, b"0123456789"), (77, 1 << 60, b"x"), (0, 0, b"")):
            chunk = SegmentChunk(base=base, file=SEGMENT_LOG, size=size)
            replica.step("n2", session, PeerMessage(segment_chunk=chunk), data)
        assert content(node, file) == before
        notice(node)
        cluster.intercept = lambda sender, receiver, message: message.HasField("fetch_segment")
        cluster.run_until(lambda: replica.maintenance.repairer._runner._request is not None)
        request = replica.maintenance.repairer._runner._request
        assert request is not None
        for size, data in ((1 << 40, b"x" * CHUNK_BYTES + b"y"), (3, b"abcd"), (5, b"")):
            chunk = SegmentChunk(base=file.base, file=SEGMENT_LOG, size=size)
            session = replica.peers.sessions[request.peer_id]
            replica.step(request.peer_id, session, PeerMessage(segment_chunk=chunk), data)
            cluster.run(RETRY_S + 0.1)
            cluster.run_until(lambda: replica.maintenance.repairer._runner._request is not None, 2 * RETRY_S)
            request = replica.maintenance.repairer._runner._request
            assert request is not None
        assert list(replica.log.quarantined) == [file]

    def test_requests_for_unsealed_files_are_refused(self) -> None:
        cluster = grown()
        node = cluster.nodes["n1"]
        sent: list[tuple[str, SegmentChunk]] = []

        def look(sender: str, receiver: str, message: PeerMessage) -> bool:
            if message.HasField("segment_chunk"):
                sent.append((receiver, message.segment_chunk))
            return False

        cluster.intercept = look
        replica = up(node)
        active = replica.log.bases[-1]
        for base, kind, position in ((active, 0, 0), (7, 0, 0), (1, 9, 0), (1, 2, 0), (1, 0, 1 << 40)):
            fetch = FetchSegment(base=base, file=kind, position=position)  # type: ignore[arg-type]
            replica.step("n2", replica.peers.sessions["n2"], PeerMessage(fetch_segment=fetch), None)
            cluster.run(0.2)
            assert sent.pop() == (
                "n2",
                SegmentChunk(base=base, file=kind, position=position),  # type: ignore[arg-type]
            )


class TestCrashes:
    @pytest.mark.slow
    @pytest.mark.parametrize("power_loss", [False, True])
    def test_a_kill_at_any_file_operation_of_a_repair_loses_nothing(self, power_loss: bool) -> None:
        """For the swap: afterwards the file is the damaged one or the good one, and is mended."""
        killed = 0
        for step in range(1, 40):
            cluster = grown(seed=step, segments=3)
            node = cluster.nodes["n1"]
            file = SealedFile(up(node).log.bases[1], "log")
            good = content(node, file)
            spoil(node, file)
            bad = content(node, file)
            notice(node)
            node.disk.kill_at(step, random.Random(step))
            try:
                cluster.run_until(lambda node=node: is_whole(node), 5)  # type: ignore[misc]
            except PowerCut:
                killed += 1
            else:
                break
            node.kill(power_loss=power_loss)
            assert content(node, file) in (good, bad)
            node.start()
            notice(node)
            cluster.run_until(lambda node=node: is_whole(node))  # type: ignore[misc]
            assert content(node, file) == good
            cluster.run_until(cluster.converged)
            cluster.check()
        else:
            pytest.fail("the repair never ended")
        assert killed > 4

    def test_a_full_disk_postpones_a_repair(self) -> None:
        cluster = grown()
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[2], "log")
        spoil(node, file)
        notice(node)
        node.disk.capacity = node.disk.used() + 100
        cluster.run(RETRY_S)
        assert list(up(node).log.quarantined) == [file]
        assert "DISK_FULL" in up(node).alarms.raised
        node.disk.capacity = 1 << 40
        cluster.run_until(lambda: is_whole(node), 60)

    def test_an_fsync_error_of_a_repair_ends_the_node(self) -> None:
        cluster = grown()
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[2], "log")
        spoil(node, file)
        notice(node)
        node.disk.fail("fsync", errno.EIO, name="copy")
        cluster.run_until(lambda: not node.running)
        assert node.exit_code == EXIT_SYNC_FAILED

    def test_a_segment_that_is_dropped_meanwhile_needs_no_repair(self) -> None:
        cluster = grown()
        node = follower(cluster)
        file = SealedFile(up(node).log.bases[0], "log")
        spoil(node, file)
        notice(node)
        cluster.run_until(lambda: up(node).maintenance.repairer._file == file, step_s=0.0005)
        up(node).log.drop_before(up(node).log.bases[1])
        cluster.run_until(lambda: up(node).maintenance.repairer._file is None)
        assert is_whole(node)
        cluster.run(0.5)
        assert not [each for each in node.disk.names if "copy" in each.name]


class TestApplying:
    @pytest.mark.parametrize("index", ["there", "missing"])
    def test_an_entry_in_a_fenced_segment_waits_for_the_repair(self, index: str) -> None:
        """A follower replays through a segment that is damaged: it goes on following, and applies later."""
        cluster = grown()
        node = follower(cluster)
        bases = up(node).log.bases
        node.kill()
        # The newest two states are gone: replay begins before the damaged segment.
        for base in bases[-2:]:
            node.disk.unlink(path(SealedFile(base, "state")))
        spoil(node, SealedFile(bases[-2], "log"))
        if index == "missing":
            node.disk.unlink(path(SealedFile(bases[-2], "index")))
        cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
        node.start()
        cluster.run(3.0)
        assert up(node).raft_log.applied_index < bases[-1] - 1
        assert up(node).log.quarantined
        outcome = cluster.propose(cluster.await_leader())
        cluster.run_until(lambda: bool(outcome))
        cluster.run_until(
            lambda: up(node).raft_log.last_index == up(cluster.await_leader()).raft_log.last_index
        )
        cluster.intercept = None
        cluster.run_until(cluster.converged, 60)
        cluster.check()
        assert_equal_files(cluster, bases)

    def test_it_does_not_stand_while_it_waits(self) -> None:
        cluster = grown()
        node = follower(cluster)
        bases = up(node).log.bases
        node.kill()
        for base in bases[-2:]:
            node.disk.unlink(path(SealedFile(base, "state")))
        spoil(node, SealedFile(bases[-2], "log"))
        cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
        node.start()
        cluster.run(3.0)
        leader = cluster.await_leader()
        outcomes: list[object] = []
        up(leader).transfer.begin(node.name, 2.0, outcomes.append)
        cluster.run_until(lambda: bool(outcomes))
        assert isinstance(outcomes[0], TransferFailed), "it was told to stand"
        assert cluster.await_leader() is leader
        cluster.intercept = None
        cluster.run_until(cluster.converged, 60)
        outcomes.clear()
        up(leader).transfer.begin(node.name, 2.0, outcomes.append)
        cluster.run_until(lambda: outcomes == [node.name])

    def test_damage_in_the_active_segment_ends_a_node_that_has_to_apply_it(self) -> None:
        """The active segment cannot be repaired while the node runs: exit code 75, and never a bad entry."""
        cluster = grown()
        node = follower(cluster)
        replica = up(node)
        index = replica.log.last_index
        for suffix in ("log",):
            spoil(node, SealedFile(replica.log.bases[-1], suffix), position=4096 + 60)
        replica.raft_log._recent.clear()
        index = replica.log.bases[-1]
        with pytest.raises(Fatal) as caught:
            replica.applier._apply(index)
        assert caught.value.exit_code == EXIT_DAMAGED

    def test_damage_in_the_active_segment_is_an_alarm_until_it_is_sealed_and_repaired(self) -> None:
        cluster = grown()
        leader = cluster.await_leader()
        replica = up(leader)
        file = SealedFile(replica.log.bases[-1], "log")
        spoil(leader, file, position=4096 + 60)
        with pytest.raises(Corrupt) as caught:
            replica.log.read(file.base)
        replica.alarms.report_corruption(caught.value)
        cluster.run(0.1)
        assert replica.alarms.raised == {f"DAMAGE {file.name}"}
        assert not replica.log.quarantined
        while replica.log.bases[-1] == file.base:
            cluster.propose(leader, 3000)
            cluster.run(0.02)
        cluster.run_until(lambda: replica.alarms.raised == set(), 60)
        cluster.run_until(cluster.converged)
        assert_equal_files(cluster, replica.log.bases)


def test_a_follower_that_lacks_what_its_leader_has_fenced_waits_for_the_repair() -> None:
    """The leader never sends damaged entries; its heartbeats go on, so no other node stands for election."""
    cluster = grown(segments=3)
    leader = cluster.await_leader()
    cluster.forget()
    first = up(leader).log.bases[0]
    spoil(leader, SealedFile(first, "log"))
    notice(leader)
    cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
    up(leader).raft_log._recent.clear()
    term = up(leader).engine.term
    cluster.names.append("n4")
    behind = cluster.nodes["n4"] = Node(cluster, "n4")
    behind.start()
    up(leader).changes.add("n4", "n4:1", 5.0, lambda outcome: None)
    cluster.run(3.0)
    assert up(behind).log.last_index < up(leader).log.bases[1]
    assert up(leader).engine.term == term
    assert cluster.leader is leader
    cluster.intercept = None
    cluster.run_until(cluster.converged, 60)
    cluster.check()


def broken(*arguments):
    raise RuntimeError("a bug in the disk worker")


@pytest.mark.parametrize("work", ["read_origins", "remove"])
def test_a_bug_in_the_upkeep_of_the_archive_ends_the_node(work, monkeypatch):
    cluster = grown(nodes=1, segments=1)
    node = cluster.await_leader()
    archive = up(node).log.archive
    monkeypatch.setattr(type(archive), work, broken)
    archive.found(77)
    if work == "remove":
        archive.origins[77] = (1, 1)
    with pytest.raises(Violation):
        cluster.run(5.0)
    assert node.exit_code == EXIT_BUG


def test_a_bug_in_discarding_a_copy_ends_the_node(monkeypatch):
    cluster = grown(nodes=2, segments=2)
    node = cluster.await_leader()
    monkeypatch.setattr(Copy, "discard", broken)
    cluster.intercept = lambda sender, receiver, message: message.HasField("segment_chunk")
    spoil(node, SealedFile(1, "view"))
    notice(node)
    with pytest.raises(Violation):
        cluster.run(2 * REPLY_S)
    assert node.exit_code == EXIT_BUG
