"""When the state is written, and that every replica decides the same."""

from __future__ import annotations

import random
import shutil
from pathlib import Path

import pytest

from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.snapshot import LOG_PER_SNAPSHOT, SEGMENTS_MAX, SnapshotCapture, SnapshotInterval
from quorumlog.proto import entry_pb2
from quorumlog.storage.errors import SnapshotLost
from quorumlog.storage.log import Log
from tests.support.commands import IDENTITY, append, create, delete, machine_on_log


def capture_of(size: int) -> SnapshotCapture:
    """A state of about that size."""
    return SnapshotCapture(entry_pb2.StateSnapshot(membership=bytes(size)), [])


def test_the_log_grows_by_four_times_the_state_before_the_newest() -> None:
    interval = SnapshotInterval()
    assert interval.is_due(1), "the first segment is followed by a state"
    interval.made(capture_of(100))
    assert interval.is_due(1), "there was none before the newest"
    interval.made(capture_of(100))
    size = len(capture_of(100).to_bytes())
    assert not interval.is_due(LOG_PER_SNAPSHOT * size - 1)
    assert interval.is_due(1)


def test_a_large_state_is_written_after_a_number_of_segments() -> None:
    interval = SnapshotInterval()
    interval.start(1 << 30, 1 << 30)
    assert [interval.is_due(1) for _ in range(SEGMENTS_MAX)] == [False] * (SEGMENTS_MAX - 1) + [True]


@pytest.mark.parametrize("seed", range(5))
def test_who_begins_with_any_state_writes_the_same_ones(seed: int) -> None:
    dice = random.Random(seed)
    rolls = [(dice.randint(1, 5_000), capture_of(dice.randint(0, 3_000))) for _ in range(200)]

    def states(interval: SnapshotInterval, first: int) -> dict[int, tuple[int, int]]:
        """Roll -> what its state says of the one before, and its size."""
        found = {}
        for number, (segment_bytes, capture) in enumerate(rolls[first:], first):
            if interval.is_due(segment_bytes):
                found[number] = interval.newest_bytes, len(capture.to_bytes())
                interval.made(capture)
            if dice.random() < 0.5:
                interval.sealed()
        return found

    everywhere = states(SnapshotInterval(), 0)
    assert len(everywhere) < 150
    for number, sizes in everywhere.items():
        late = SnapshotInterval()
        late.start(*sizes)
        assert states(late, number + 1).items() == {*everywhere.items()} - {
            each for each in everywhere.items() if each[0] <= number
        }


def test_a_state_that_is_written_is_not_kept_in_memory() -> None:
    interval = SnapshotInterval()
    capture = capture_of(100)
    interval.made(capture)
    interval.sealed()
    assert isinstance(interval._newest, SnapshotCapture), "its bytes are not made yet"
    capture.to_bytes()
    interval.sealed()
    assert interval._newest == len(capture.to_bytes())


def states_of(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.glob("log/*.state")}


@pytest.mark.slow
def test_a_log_with_few_states_starts_from_each_of_them(tmp_path: Path) -> None:
    """The replay makes the later ones again, with the same bytes."""
    with machine_on_log(tmp_path / "log", segment_entries=4) as node:
        for number in range(90):
            node.one(create(f"topic-{number}"))
        bases = node.log.bases
        began_with = {base for base in bases if node.log.has_snapshot(base)}
        assert 5 < len(began_with) < len(bases) - 5
        expected = node.machine.snapshot()
    everything = states_of(tmp_path / "log")
    for kept in sorted(began_with):
        copy = tmp_path / f"from-{kept}"
        shutil.copytree(tmp_path / "log", copy)
        for name in everything:
            if int(name.removesuffix(".state")) > kept:
                (copy / "log" / name).unlink()
        with machine_on_log(copy, segment_entries=4) as again:
            assert again.machine.snapshot() == expected
        assert states_of(copy) == everything


def test_a_log_that_lost_its_states_misses_only_those_that_it_had(tmp_path: Path) -> None:
    with machine_on_log(tmp_path / "log", segment_entries=4) as node:
        for number in range(90):
            node.one(create(f"topic-{number}"))
        began_with = [base for base in node.log.bases if node.log.has_snapshot(base)]
        node.log.drop_before(began_with[2])
        assert node.log.bases[-1] not in began_with, "the newest segment has none"
    for name in states_of(tmp_path / "log"):
        (tmp_path / "log" / "log" / name).unlink()
    log = Log.open(tmp_path / "log", IDENTITY)
    with pytest.raises(SnapshotLost):
        log.load_snapshot()
    assert {file.base for file in log.quarantined} == {began_with[2], began_with[-1]}
    log.close()


@pytest.mark.parametrize("level", [3, NEWEST_LEVEL])
def test_a_state_follows_the_deletion_of_a_topic(tmp_path: Path, level: int) -> None:
    """The log can only begin with a state: without one, a quiet log would keep the topic's bytes for ever."""
    with machine_on_log(tmp_path / "log", segment_entries=4) as node:
        for number in range(90):
            node.entry(create(f"topic-{number}"), level=level)
        for topic in list(node.machine.topics)[:2]:
            node.one(append(topic.topic_id))
            node.one(delete(topic.topic_id))
            deleted_at = node.log.last_index
            while node.log.bases[-1] <= deleted_at:
                node.one(create(f"later-{node.log.last_index}"))
            assert node.log.has_snapshot(node.log.bases[-1])
