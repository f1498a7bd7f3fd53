"""A bit flips in an index file under a running node: no node is held up, and the file is made again."""

from __future__ import annotations

import pytest

from quorumlog.raft import log as recent_frames
from quorumlog.storage.format import INDEX_HEADER_BYTES, INDEX_SLOT
from quorumlog.storage.lifecycle.quarantine import SealedFile
from tests.support.raft.leadership import up
from tests.support.raft.repair import assert_equal_files, follower, grown, is_whole, notice, path

FIELDS = {"position": 0, "size": 4, "term": 8}  # of a slot


def append(cluster, leader, count, size):
    for _ in range(count):
        cluster.propose(leader, size)
        cluster.run(0.02)


@pytest.mark.parametrize("field", FIELDS)
@pytest.mark.parametrize(
    ("victim", "segment"), [("leader", "active"), ("leader", "sealed"), ("follower", "active")]
)
def test_a_follower_resumes_at_an_entry_whose_slot_is_corrupt(victim, segment, field, monkeypatch):
    monkeypatch.setattr(recent_frames, "REST_BYTES", 0)  # as if much had been written since
    cluster = grown(segments=2)
    leader, away = cluster.await_leader(), follower(cluster)
    node = leader if victim == "leader" else away
    append(cluster, leader, 2, 10)
    cluster.run_until(cluster.converged)
    last, file = up(away).log.last_index, SealedFile(up(away).log.bases[-1], "index")
    cluster.isolate(away.name)
    cluster.network.break_between(leader.name, away.name)
    append(cluster, leader, 3, 10)
    if segment == "sealed":
        append(cluster, leader, 3, 20_000)
    assert up(leader).log.is_sealed(last) == (segment == "sealed")
    cluster.run(1.0)
    for index in (last - 1, last, last + 1):
        position = INDEX_HEADER_BYTES + (index - file.base) * INDEX_SLOT.size + FIELDS[field]
        node.disk.flip(path(file), position, 6)

    cluster.heal()
    cluster.run_until(cluster.converged, 5.0)
    assert cluster.leader is leader
    assert not up(node).log.corruptions  # no intact log file was blamed

    append(cluster, leader, 3, 20_000)
    cluster.run_until(cluster.converged)
    notice(node)
    cluster.run_until(lambda: is_whole(node))
    cluster.run(1.0)
    assert_equal_files(cluster, up(leader).log.bases)


@pytest.mark.parametrize("field", FIELDS)
@pytest.mark.parametrize("victim", ["leader", "follower"])
def test_a_corrupt_sealed_index_changes_no_read_and_raises_an_alarm(victim, field):
    cluster = grown(segments=3)
    node = cluster.await_leader() if victim == "leader" else follower(cluster)
    log, alarms = up(node).log, up(node).alarms
    file, seen = SealedFile(log.bases[1], "index"), set()
    alarms.on_change.append(lambda: seen.update(alarms.raised))

    def reads():
        return log.term_at(file.base), log.read(file.base), log.read_raw(file.base, 1)

    before = reads()
    node.disk.flip(path(file), INDEX_HEADER_BYTES + FIELDS[field], 6)
    assert reads() == before
    notice(node)
    cluster.run_until(lambda: is_whole(node) and not alarms.raised)
    assert seen == {f"DAMAGE {file.name}"}
    assert_equal_files(cluster, log.bases)
