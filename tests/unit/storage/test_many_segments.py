"""What a log costs with very many segments: nothing that is done often walks over all of them."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, SupportsIndex

import pytest

from quorumlog.raft.cluster_clock import ClusterClock
from quorumlog.raft.maintenance.retention import Retention
from quorumlog.raft.maintenance.scrub import Scrub
from quorumlog.storage.catalogue.archived_topic import ArchivedTopic
from quorumlog.storage.errors import NotReplicated
from quorumlog.storage.format.offset_index import ActiveOffsetIndex
from quorumlog.storage.lifecycle.derived_files import DerivedFiles
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.log import Log
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.model import GROUP, TOPIC, Model

MANY = 20_000


class Counted(tuple[int, ...]):
    """Bases that count how many of them were looked at."""

    looked_at = 0

    def __getitem__(self, key: Any) -> Any:
        found = super().__getitem__(key)
        self.looked_at += len(found) if isinstance(found, tuple) else 1
        return found

    def __iter__(self) -> Any:
        self.looked_at += len(self)
        return super().__iter__()

    def __contains__(self, base: object) -> bool:
        self.looked_at += len(self)
        return super().__contains__(base)

    def index(self, value: Any, start: SupportsIndex = 0, stop: SupportsIndex = 1 << 60) -> int:
        self.looked_at += len(self)
        return super().index(value, start, stop)


def with_segments(count: int) -> Log:
    """A log of so many segments of one record each, all sealed but the last; its offsets are index - 1."""
    model = Model(SimulatedDisk(keeps_history=False))
    for _ in range(count):
        model.append(10, rolls=True)
    model.sync()
    model.seal()
    offset_index = ActiveOffsetIndex(count)
    offset_index.ensure(TOPIC, 0, count - 1)
    model.log.offset_indexes.begin(offset_index)
    return model.log


def look_at_retention(log: Log, expected: int = 1) -> None:
    """What one look of a leader takes; it is to allow that two more segments go, and to begin a drop.

    `expected`: how often it does both.
    """
    begun: list[Callable[[], None]] = []

    class Worker:
        def submit(self, work: Callable[[], None], done: Any) -> None:
            begun.append(work)

    context: Any = SimpleNamespace(
        log=log,
        machine=SimpleNamespace(log_start=3, time_ms=0),
        config=SimpleNamespace(node_id="n1"),
        members=SimpleNamespace(current=SimpleNamespace(voters=frozenset({"n1"}))),
        host=SimpleNamespace(seal_worker=Worker(), clock=lambda: 1.0, wall_clock_ms=lambda: 0),
        engine=SimpleNamespace(is_leader_ready=True),
        alarms=None,
    )
    leader: Any = SimpleNamespace(progress={}, has_majority=lambda *_: True)
    retention = Retention(context, leader, ClusterClock(context, leader), lambda: False)
    retention.tick(1.0)
    assert len(begun) == retention.may_start_at(5) == expected


OPERATIONS: dict[str, Callable[[Log], object]] = {
    "size": lambda log: log.size_bytes,
    "header": lambda log: log.header_of(log.bases[1]),
    "place": lambda log: log.neighbours_of(log.bases[1]),
    "file": lambda log: [log.has_file(SealedFile(2, suffix)) for suffix in ("log", "index", "view", "state")],
    "check": lambda log: [log.begin_check(SealedFile(2, suffix)) for suffix in ("log", "view", "state")],
    "entry": lambda log: log.read(2),
    "body": lambda log: log.read_body(2, 4096, 10),
    "rows": lambda log: log.offset_indexes.rows(TOPIC, 0, 1, 100, 1),
    "earliest": lambda log: log.offset_indexes.earliest_offset(TOPIC, 0),
    "time": lambda log: log.offset_indexes.offset_at_time(TOPIC, 0, 1002),
    "ends": lambda log: log.offset_indexes.offset_at_segment(TOPIC, 0, 2),
    "scrub": lambda log: Scrub(log).progress,
    "state": lambda log: log.write_snapshot(2, b"state"),
    "drop": lambda log: log.begin_drop(3),
    "retention": look_at_retention,
}


@pytest.fixture(scope="module")
def logs() -> list[Log]:
    return [with_segments(count) for count in (10, 400)]


@pytest.mark.slow
@pytest.mark.parametrize("operation", OPERATIONS)
def test_it_looks_at_a_few_segments_however_many_there_are(operation: str, logs: list[Log]) -> None:
    few, many = logs
    looked_at = []
    for log in (few, many):
        log.offset_indexes.load_catalogue()
        log._bases = bases = Counted(log._bases)
        OPERATIONS[operation](log)
        looked_at.append(bases.looked_at)
    # Six more steps for a bisection, a few times.
    assert looked_at[1] - looked_at[0] <= 40, looked_at


def test_the_usable_snapshots_are_found_in_one_walk() -> None:
    """20,000 segments took 14 s."""
    bases = Counted(range(1, MANY + 1))
    directory = SegmentDirectory(SimulatedDisk(), GROUP)
    derived = DerivedFiles(directory, set(range(1, MANY)), set(range(2, MANY + 1)))
    assert derived.usable_snapshots(bases) == list(range(MANY, 1, -1))
    assert bases.looked_at <= MANY


def test_a_snapshot_that_lacks_an_offset_index_before_it_is_not_usable() -> None:
    derived = DerivedFiles(SegmentDirectory(SimulatedDisk(), GROUP), {1, 2, 4}, {2, 3, 4, 5})
    assert derived.usable_snapshots((1, 2, 3, 4, 5)) == [3, 2]
    assert derived.newest_snapshot == 5
    derived.forget(5)
    assert derived.newest_snapshot == 4


def test_sizes_are_summed_up_as_segments_come_and_go() -> None:
    model = Model(SimulatedDisk())
    for size in (10, 200, 3000, 40, 500):
        model.append(size, rolls=True)
    model.sync()
    model.seal()

    def check() -> None:
        log = model.log
        assert log.size_bytes == sum(each.size_bytes for each in log.segments)
        assert log.sealed_bytes == log.size_bytes - log.segments[-1].size_bytes
        assert len(log.segments) == len(log.bases)

    check()
    model.append(100, rolls=True)
    model.append(100, rolls=True)
    check()
    model.truncate(6)
    check()
    model.drop(2)
    check()
    model.install(100, 7)
    check()


def test_segments_stay_until_the_archive_files_in_their_place_are_here() -> None:
    log = with_segments(10)
    log.archive.topics = {1: ArchivedTopic(1, (77,), (100,), 3)}
    look_at_retention(log, expected=0)
    log.archive.found(77)
    look_at_retention(log, expected=1)


def test_nothing_is_skipped_between_the_archive_and_a_log_that_begins_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """So it is at a node that begins with a state from before its segments."""
    log = with_segments(10)
    log.archive.topics = {TOPIC: ArchivedTopic(3, (77,), (100,), 3)}
    monkeypatch.setattr(log.archive, "end", lambda *_: 2)
    monkeypatch.setattr(log.archive, "rows", lambda *_: [])
    assert [row.base_offset for _, row in log.offset_indexes.rows(TOPIC, 0, 1, 0, 1)] == [2]
    log._bases = log.bases[5:]
    log.offset_indexes.forget_before(log.first_index)
    for offset in (1, 2, 4):
        with pytest.raises(NotReplicated, match="have not been backfilled"):
            log.offset_indexes.rows(TOPIC, 0, offset, 0, 1)
    assert [row.base_offset for _, row in log.offset_indexes.rows(TOPIC, 0, 5, 0, 1)] == [5]
