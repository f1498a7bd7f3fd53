"""A leader reads old segments for a lagging follower in a thread: a cold disk delays only that follower."""

from __future__ import annotations

import pytest

from quorumlog.raft.base.errors import EXIT_SYNC_FAILED
from quorumlog.raft.base.proposal import Committed
from quorumlog.storage.errors import OutOfLog, SyncFailed
from quorumlog.storage.log import Log
from tests.explore.simulation.process import Worker
from tests.explore.simulation.script import Cluster


class Lagging(Cluster):
    """One follower is down, and lacks segments that the leader no longer has in memory."""

    def __init__(self):
        super().__init__(3, seed=1)
        self.start()
        self.source = self.await_leader()
        self.behind, self.current = (each for each in self.nodes.values() if each is not self.source)
        self.write(1)
        self.behind.kill()
        self.write(80)
        self.run(1.0)
        self.held = []

    def write(self, count):
        for _ in range(count):
            outcomes = self.propose(self.await_leader(), 30_000)
            self.run_until(outcomes.__len__)
            assert isinstance(outcomes[0], Committed), outcomes

    def hold_next_read(self):
        """Start the follower, and let the leader's first read for it hang."""
        worker = self.source.consensus._read_worker

        def hold(work, done):
            self.held.append((work, done))
            del worker.submit

        worker.submit = hold
        self.behind.start()
        self.run_until(self.held.__len__)

    def release(self, work=None):
        ((held, done),) = self.held
        worker = self.source.consensus._read_worker
        worker._loop.call_soon(worker.submit, work or held, done)

    def has_caught_up(self):
        return self.behind.replica.raft_log.applied_index == self.source.replica.log.last_index


def test_sealed_entries_are_never_read_on_the_event_loop(monkeypatch):
    cluster, reads, workers = Lagging(), [], []
    read_raw, run_work = Log.read_raw, Worker._work

    def noted_read(log, first, max_bytes):
        if log.is_sealed(first):
            reads.append("thread" if workers else "loop")
        return read_raw(log, first, max_bytes)

    def noted_work(worker, work, result):
        workers.append(worker)
        run_work(worker, work, result)
        workers.pop()

    monkeypatch.setattr(Log, "read_raw", noted_read)
    monkeypatch.setattr(Worker, "_work", noted_work)
    cluster.behind.start()
    cluster.run_until(cluster.has_caught_up)
    assert set(reads) == {"thread"}
    cluster.check()


@pytest.mark.slow
def test_writes_and_heartbeats_continue_during_a_slow_read():
    cluster = Lagging()
    term = cluster.source.replica.engine.term
    cluster.hold_next_read()
    cluster.write(5)
    cluster.run(5.0)
    assert not cluster.has_caught_up()
    assert cluster.behind.replica.engine.leader_id == cluster.source.name
    cluster.release()
    cluster.run_until(cluster.has_caught_up)
    assert cluster.source.replica.engine.term == term
    cluster.check()


def test_a_read_that_returns_nothing_is_repeated():
    def dropped():
        raise OutOfLog(1, 2, 3)

    cluster = Lagging()
    cluster.hold_next_read()
    cluster.release(dropped)
    cluster.run_until(cluster.has_caught_up)
    cluster.check()


def test_a_read_from_an_earlier_leadership_is_discarded():
    cluster = Lagging()
    cluster.hold_next_read()
    leader = cluster.source.replica.leader
    cluster.isolate(cluster.source.name)
    cluster.run_until(lambda: not leader.progress)
    cluster.release()
    cluster.run(1.0)
    assert not leader._catch_up._ready
    cluster.heal()
    cluster.write(1)
    cluster.run_until(cluster.has_caught_up)
    cluster.check()


@pytest.mark.slow
def test_an_unexpected_error_of_a_read_ends_the_leader():
    def fail():
        raise SyncFailed("the disk is gone")

    cluster = Lagging()
    cluster.hold_next_read()
    cluster.release(fail)
    cluster.run_until(lambda: not cluster.source.running)
    assert cluster.source.exit_code == EXIT_SYNC_FAILED
