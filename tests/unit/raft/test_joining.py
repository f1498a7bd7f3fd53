"""A new node joins a long log: it begins near the end, and gets the segments before as files."""

from __future__ import annotations

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.proto.peer_pb2 import SEGMENT_STATE, SEGMENT_VIEW, FetchSegment
from quorumlog.raft.maintenance import script_runner, segment_server
from quorumlog.raft.maintenance.backfill import RETRY_S
from quorumlog.raft.proposals import Outcome
from quorumlog.storage.repair.backfill import Backfill
from quorumlog.storage.repair.check import FileCheck
from quorumlog.storage.repair.copy import Copy
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.leadership import up
from tests.support.raft.membership import join
from tests.support.raft.snapshots import write

LONG_BYTES = 150_000


def filled(seed: int = 1, count: int = 80, limits: RetentionLimits | None = None) -> Cluster:
    """Three nodes with some segments."""
    cluster = Cluster(3, seed=seed)
    cluster.retention = limits or RetentionLimits(replay_bytes=LONG_BYTES)
    cluster.start()
    cluster.run_until(lambda: up(cluster.await_leader()).members.current.is_settled)
    write(cluster, count)
    return cluster


def begin_joining(cluster: Cluster) -> tuple[Node, list[Outcome]]:
    """Have a fourth node be a learner."""
    joining = join(cluster, "n4")
    outcomes: list[Outcome] = []
    up(cluster.await_leader()).changes.add("n4", "n4:1", 30.0, outcomes.append)
    cluster.run_until(lambda: bool(outcomes))
    return joining, outcomes


def is_voter(cluster: Cluster, name: str = "n4") -> bool:
    return name in up(cluster.await_leader()).members.current.voters


def check_files(cluster: Cluster) -> None:
    """All nodes have the same segments, with the same views and states."""
    nodes = list(cluster.nodes.values())
    cluster.run_until(cluster.converged)
    bases = up(nodes[0]).log.bases
    for node in nodes:
        log = up(node).log
        assert log.bases == bases
        assert all(log.has_offset_index(base) for base in bases[:-1])
        assert [log.has_snapshot(base) for base in bases] == [
            up(nodes[0]).log.has_snapshot(base) for base in bases
        ]
        assert not log.quarantined
        names = {path.name[:20] for path in node.disk.names if path.suffix == ".log"}
        assert {int(name) for name in names if name.isdigit()} == set(log.bases), "nothing else is left"


def test_it_begins_near_the_end_and_ends_with_everything() -> None:
    cluster = filled()
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: up(joining).log.first_index > 1)
    began = up(joining).log.first_index
    assert began == up(cluster.await_leader()).log.newest_snapshot
    cluster.run_until(lambda: is_voter(cluster), 60.0)
    assert up(joining).log.first_index == 1
    assert not up(joining).context.lacks_files
    assert joining.machine.base == began, "entries that it has as files were applied one by one"
    check_files(cluster)
    cluster.check()


def test_a_short_log_is_replayed() -> None:
    cluster = filled(count=10)
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: is_voter(cluster))
    assert up(joining).snapshots.installs == 0
    check_files(cluster)


def test_it_does_not_vote_before_it_has_all_files() -> None:
    cluster = filled()
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: up(joining).log.first_index > 1)
    for node in cluster.nodes.values():
        if node is not joining:
            up(node).maintenance.segment_server.on_request = lambda *_: None  # type: ignore[method-assign]
    cluster.run(RETRY_S)
    write(cluster, 3)
    assert not is_voter(cluster)
    assert up(joining).context.lacks_files


@pytest.mark.slow
def test_segments_that_retention_drops_meanwhile_are_not_missed() -> None:
    cluster = filled(limits=RetentionLimits(size_bytes=250_000, replay_bytes=LONG_BYTES))
    _, _ = begin_joining(cluster)
    write(cluster, 60)
    cluster.run_until(lambda: is_voter(cluster), 60.0)
    cluster.run(5.0)
    check_files(cluster)
    assert up(cluster.await_leader()).log.first_index > 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_whatever_dies_meanwhile_it_gets_there(seed: int) -> None:
    """Processes are killed and disks lose power, the leader's too."""
    cluster = filled(seed, count=60)
    joining, _ = begin_joining(cluster)
    for _ in range(12):
        node = cluster.nodes[cluster.random.choice([joining.name, joining.name, *cluster.names])]
        cluster.run(cluster.random.uniform(0.005, 0.2))
        if cluster.random.random() < 0.5 and node.running:
            node.kill(power_loss=cluster.random.random() < 0.5)
        cluster.run(cluster.random.uniform(0.0, 0.3))
        for each in cluster.nodes.values():
            if not each.running:
                each.start()
    cluster.run_until(lambda: is_voter(cluster), 120.0)
    check_files(cluster)
    cluster.check()


def test_files_that_have_not_joined_are_gone_after_a_restart() -> None:
    cluster = filled()
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: up(joining).maintenance.backfiller._backfill is not None)
    backfill = up(joining).maintenance.backfiller._backfill
    assert backfill is not None
    cluster.run_until(lambda: bool(backfill.headers), step_s=0.0002)
    assert up(joining).log.first_index == backfill.joins, "the files have joined already"
    joining.kill()
    joining.start()
    log = up(joining).log
    assert log.first_index == backfill.joins
    names = {int(name.name[:20]) for name in joining.disk.names if name.name[:20].isdigit()}
    assert min(names) == backfill.joins
    cluster.run_until(lambda: is_voter(cluster), 60.0)
    check_files(cluster)


@pytest.mark.slow
def test_files_that_retention_has_passed_are_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are no part of the log, so nothing else would: redacted records may be in them."""
    cluster = filled()
    monkeypatch.setattr(Backfill, "is_whole", False)
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: up(joining).maintenance.backfiller._backfill is not None)
    backfill = up(joining).maintenance.backfiller._backfill
    assert backfill is not None
    cluster.run_until(lambda: bool(backfill.headers), step_s=0.0002)
    assert up(joining).log.first_index == backfill.joins, "the files have joined already"
    # The others have dropped the segments that are still to come.
    monkeypatch.setattr(segment_server.SegmentServer, "on_request", lambda *_: None)
    up(joining).context.machine.log_start = backfill.joins  # type: ignore[misc]
    cluster.run(60.0)
    names = {path.name[:20] for path in joining.disk.names if path.suffix == ".log"}
    assert {int(name) for name in names if name.isdigit()} == set(up(joining).log.bases)
    assert up(joining).maintenance.backfiller._backfill is None


def test_a_state_that_did_not_come_is_fetched_later(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else each replaced node would pass the gap on, until no node has that state."""
    cluster = filled()
    on_request = segment_server.SegmentServer.on_request
    ignored = [FetchSegment(base=up(cluster.await_leader()).log.bases[1], file=SEGMENT_STATE)]

    def forgetful(
        server: segment_server.SegmentServer, peer_id: str, session: int, request: FetchSegment
    ) -> None:
        if request in ignored:
            ignored.clear()
        else:
            on_request(server, peer_id, session, request)

    monkeypatch.setattr(segment_server.SegmentServer, "on_request", forgetful)
    begin_joining(cluster)
    cluster.run_until(lambda: is_voter(cluster), 60.0)
    cluster.run(1.0)
    assert not ignored
    check_files(cluster)


@pytest.mark.slow
def test_a_damaged_copy_is_not_taken() -> None:
    cluster = filled()
    leader = cluster.await_leader()
    bad = next(node for node in cluster.nodes.values() if node is not leader)
    base = up(bad).log.bases[1]
    path = next(path for path in bad.disk.names if path.name == f"{base:020}.log")
    bad.disk.flip(path, 5000, 3)
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: is_voter(cluster), 90.0)
    assert up(joining).log.first_index == 1
    cluster.run_until(lambda: not up(bad).log.quarantined, 60.0)
    check_files(cluster)


def test_a_new_node_asks_for_many_pieces_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Over a long link each one after the other would take a round trip."""
    for module in (script_runner, segment_server):
        monkeypatch.setattr(module, "CHUNK_BYTES", 1 << 10)
    cluster = filled()
    joining, _ = begin_joining(cluster)
    pieces = up(joining).maintenance.backfiller._runner._chunks
    most = 0

    def has_joined() -> bool:
        nonlocal most
        most = max(most, len(pieces))
        return is_voter(cluster)

    cluster.run_until(has_joined, 60.0)
    assert most == script_runner.CHUNKS_MAX
    check_files(cluster)
    cluster.check()


@pytest.mark.slow
@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_segment_is_checked_while_it_arrives(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, is_damaged: bool
) -> None:
    """The check never takes missing bytes for damage. A bit that flips on the way costs one attempt."""
    for module in ("raft.maintenance.script_runner", "raft.maintenance.segment_server"):
        monkeypatch.setattr(f"quorumlog.{module}.CHUNK_BYTES", 1 << 9)
    for name in ("copy.SYNC_BYTES", "check.PIECE_BYTES", "backfill.PIECE_BYTES"):
        monkeypatch.setattr(f"quorumlog.storage.repair.{name}", 1 << 12)
    read, flips = segment_server.ServedFile.read, [9 << 9] if is_damaged else []

    def flipping(served: segment_server.ServedFile, position: int) -> tuple[bytes, int] | None:
        piece = read(served, position)
        if piece is None or served.file.suffix != "log" or position not in flips:
            return piece
        flips.clear()
        return bytes([piece[0][0] ^ 1]) + piece[0][1:], piece[1]

    def begin_check(backfill: Backfill, copy: Copy) -> FileCheck:
        check = real_begin_check(backfill, copy)
        if copy.file.suffix == "log":
            verified.append(check.verified)
        return check

    real_begin_check, verified = Backfill.begin_check, list[int]()
    monkeypatch.setattr(Backfill, "begin_check", begin_check)
    monkeypatch.setattr(segment_server.ServedFile, "read", flipping)
    cluster = filled()
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: is_voter(cluster), 60.0)
    assert min(verified) > 0
    assert caplog.text.count("is corrupt") == is_damaged
    joining.kill(power_loss=True)
    joining.start()
    check_files(cluster)
    cluster.check()


def test_a_segment_whose_offset_index_does_not_arrive_is_fetched_from_another_peer():
    cluster = filled(count=45)
    asked = []

    def lose_first_peer_s(sender, receiver, message):
        if message.HasField("fetch_segment") and message.fetch_segment.file == SEGMENT_VIEW:
            asked.append(receiver)
            return receiver == "n1"
        return False

    cluster.intercept = lose_first_peer_s
    joining, _ = begin_joining(cluster)
    cluster.run_until(lambda: "n2" in asked, 60.0)
    cluster.intercept = None
    cluster.run_until(lambda: is_voter(cluster), 60.0)
    assert (asked[0], up(joining).log.first_index) == ("n1", 1)
    check_files(cluster)
