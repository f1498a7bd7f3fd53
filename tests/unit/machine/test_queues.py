"""Queues in the state machine: records that are done one by one, that fail, and that wait."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.node.machine.group import job_acks
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.group.settled import Settled, lengths_of, runs_of
from quorumlog.node.machine.result import RecordsSettled, Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import MachineOnLog, append, create, delete, machine_on_log, together
from tests.support.machine.groups import move_start, one, reason
from tests.support.machine.operations import archive

pb = entry_pb2


class Side:
    """A queue named `mail` that reads a topic of one partition with ten records."""

    def __init__(self, node: MachineOnLog) -> None:
        self.node = node
        made = node.one(one(create_group=pb.CreateGroup(name="mail", kind=pb.GROUP_QUEUE)))
        assert isinstance(made, tuple), made
        self.group_id = made[0].group_id  # type: ignore[union-attr]
        moves = pb.TopicMoves(topic_id=1, partitions=[0], members=[0])
        request = pb.AssignPartitions(group_id=self.group_id, expected_epoch=self.group.epoch, topics=[moves])
        assert isinstance(node.one(one(assign_partitions=request)), tuple)

    @property
    def group(self) -> Group:
        found = self.node.machine.groups.find(self.group_id)
        assert isinstance(found, Group)
        return found

    @property
    def ownership(self) -> Ownership:
        return self.group.topics[1]

    def settle(
        self,
        first: int = 0,
        runs: tuple[int, ...] = (),
        failed: tuple[tuple[int, int], ...] = (),
        **fields: Any,
    ) -> Any:
        fields = {"granted_at": self.ownership.granted_at[0], **fields}
        records = [pb.FailedRecord(offset=offset, attempts=attempts) for offset, attempts in failed]
        request = pb.Settle(
            group_id=self.group_id, topic_id=1, first=first, runs=runs, failed=records, **fields
        )
        result = self.node.one(one(settle=request))
        return result if isinstance(result, Refused) else result[0]


@pytest.fixture
def side(tmp_path: Path, level: int) -> Iterator[Side]:
    with machine_on_log(tmp_path) as node:
        node.entry(create("jobs", 1), level=level)
        node.one(append(1, [b"x"] * 10))
        yield Side(node)


def failures(side: Side) -> dict[int, int]:
    """Return how often each record has failed."""
    return {offset: failure.attempts for offset, failure in side.ownership.settled[0].failed.items()}


@pytest.mark.parametrize(("level", "reasons"), [(5, []), (6, ["3 records are lost"])])
def test_jobs_in_a_declared_gap_get_an_event_from_level_6(side: Side, reasons: list[str]) -> None:
    side.node.one(archive(0, 1, 7, lost=[pb.LostRange(topic_id=1, first=2, end=5)]))
    assert side.settle(0, (6,)) == RecordsSettled(6)
    assert [event.reason for event in side.group.events if event.kind == "skipped"] == reasons


@pytest.mark.parametrize(("level", "gaps"), [(8, {}), (9, {(1, 0): (range(2, 5),)})])
def test_a_failed_job_keeps_a_trimmed_gap_declared_from_level_9(side: Side, gaps: object) -> None:
    side.node.one(archive(0, 1, 7, lost=[pb.LostRange(topic_id=1, first=2, end=5)]))
    side.settle(failed=((0, 1),))
    side.node.one(one(move_starts=pb.MoveStarts(topics=[pb.TopicStart(topic_id=1, start_offsets=[6])])))
    assert side.node.machine.lost_records.gaps == gaps


def test_records_are_done_in_any_order(side: Side) -> None:
    assert side.settle(3, (2,)) == RecordsSettled(0)
    assert side.settle(1, (1, 3, 1)) == RecordsSettled(0), "1 and 5, but not 2 to 4"
    assert side.settle(0, (1,)) == RecordsSettled(2)
    assert side.settle(2, (1,)) == RecordsSettled(6)
    assert not side.ownership.settled
    assert side.settle(0, (6,)) == RecordsSettled(6), "a repeat changes nothing"
    assert reason(side.settle(9, (2,))) is Reason.BAD_REQUEST, "there are ten records"


def test_a_failure_counts_once(side: Side) -> None:
    side.settle(failed=((4, 1),))
    side.settle(failed=((4, 1),))
    side.settle(failed=((4, 3),))
    assert failures(side) == {4: 1}
    side.settle(failed=((4, 2),))
    assert failures(side) == {4: 2}
    side.settle(4, (1,))
    side.settle(failed=((4, 3),))
    assert failures(side) == {}, "it is done, and stays so"


def test_one_of_two_wins(side: Side) -> None:
    side.settle(2, (1,), require_open=True)
    refused = side.settle(2, (1,), require_open=True)
    assert reason(refused) is Reason.ALREADY_DONE
    assert dict(refused.metadata)["offset"] == "2"
    side.settle(0, (2,))
    assert reason(side.settle(0, (1,), require_open=True)) is Reason.ALREADY_DONE


def test_a_seek_ends_what_was_in_hand(side: Side) -> None:
    old = side.ownership.granted_at[0]
    side.settle(0, (2, 2, 2))
    offsets = pb.TopicOffsets(topic_id=1, partitions=[0], offsets=[0])
    side.node.one(one(seek_group=pb.SeekGroup(group_id=side.group_id, topics=[offsets])))
    assert reason(side.settle(3, (1,), granted_at=old)) is Reason.FENCED_MEMBER
    assert (side.ownership.offset(0), side.ownership.settled) == (0, {})


def test_retention_takes_the_ready_jobs_and_spares_those_that_wait_for_a_retry(side: Side) -> None:
    side.settle(2, (1, 4, 1), failed=((5, 1), (9, 1)))
    move_start(side.node, 7)
    assert side.ownership.offset(0) == 8
    assert failures(side) == {5: 1, 9: 1}
    assert [side.ownership.is_open(0, offset) for offset in (4, 5, 6)] == [False, True, False]
    assert side.group.events[-1].reason == "5 records are gone"


def test_a_queue_has_no_other_commits(side: Side) -> None:
    offsets = pb.TopicOffsets(topic_id=1, partitions=[0], offsets=[5])
    commit = pb.CommitOffsets(group_id=side.group_id, topics=[offsets])
    assert reason(side.node.one(one(commit_offsets=commit))) is Reason.BAD_REQUEST
    ordered = side.node.one(one(create_group=pb.CreateGroup(name="billing")))
    group_id = ordered[0].group_id  # type: ignore[index, union-attr]
    settle = pb.Settle(group_id=group_id, topic_id=1, runs=[1])
    assert reason(side.node.one(one(settle=settle))) is Reason.BAD_REQUEST


def test_records_that_were_given_up_are_counted(side: Side) -> None:
    side.settle(1, (1,))
    side.settle(1, (2,), given_up=pb.ENDED, reason="bad address")
    side.settle(5, (2,), given_up=pb.EXPIRED)
    assert (side.ownership.dead, side.ownership.expired) == (1, 2)
    assert [event.kind for event in side.group.events][-2:] == ["ended", "expired"]
    assert side.group.events[-2].reason == "offset 1: bad address"


def test_the_bounds(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_acks, "MAX_SETTLED", 2)
    side.settle(1, (1, 2, 1))
    assert reason(side.settle(7, (1,))) is Reason.BAD_REQUEST
    assert side.settle(2, (2,)) == RecordsSettled(0), "it fills a gap: then less is kept"
    assert side.settle(7, (1,)) == RecordsSettled(0)
    assert reason(side.settle(9, (1,))) is Reason.BAD_REQUEST
    monkeypatch.setattr(job_acks, "MAX_SETTLED", 100)
    monkeypatch.setattr(job_acks, "FAIR_SETTLED", 2)
    monkeypatch.setattr(job_acks, "MAX_ALL_SETTLED", 2)
    assert reason(side.settle(9, (1,))) is Reason.BAD_REQUEST
    monkeypatch.setattr(job_acks, "FAIR_SETTLED", 3)
    assert side.settle(9, (1,)) == RecordsSettled(0)


def test_a_deleted_topic_of_dead_letters_pauses_the_queue(side: Side) -> None:
    topic_id = side.node.one(create("dead", 1))[0].topic_id  # type: ignore[index, union-attr]
    settings = pb.GroupSettings(dead_letters=topic_id)
    configure = one(configure_group=pb.ConfigureGroup(group_id=side.group_id, settings=settings))
    side.node.one(configure)
    side.node.one(delete(topic_id))
    assert (side.group.settings.dead_letters, side.group.settings.paused_for_ms) == (0, 2**64 - 1)
    assert reason(side.node.one(configure)) is Reason.UNKNOWN_TOPIC


def test_the_end_of_a_pause_does_not_undo_a_later_change(side: Side) -> None:
    def configure(**fields):
        return side.node.one(one(configure_group=pb.ConfigureGroup(group_id=side.group_id, **fields)))

    short, endless = pb.GroupSettings(paused_for_ms=100), pb.GroupSettings(paused_for_ms=2**64 - 1)
    configure(settings=endless)
    assert reason(configure(settings=pb.GroupSettings(), expected=short)) is Reason.STALE_EPOCH
    assert side.group.settings == endless
    configure(settings=pb.GroupSettings(), expected=endless)
    assert side.group.settings.paused_for_ms == 0


def test_a_state_has_everything(side: Side, tmp_path: Path) -> None:
    side.settle(2, (1, 4, 1), failed=((5, 1), (9, 1)))
    side.settle(6, (1,), given_up=pb.EXPIRED)
    state = side.node.machine.snapshot()
    with machine_on_log(tmp_path / "other") as other:
        other.machine.restore(side.node.machine.applied_index + 1, state)
        assert other.machine.snapshot() == state
        (group,) = other.machine.groups
        assert list(group.topics[1].settled[0].runs) == [(2, 3), (6, 8)]
        assert group.topics[1].settled[0].failed.keys() == {5, 9}


_RUNS = st.tuples(st.integers(0, 30), st.integers(1, 8)).map(lambda each: (each[0], each[0] + each[1]))


@pytest.mark.slow
@given(st.lists(st.one_of(_RUNS, st.integers(0, 30)), max_size=12))
def test_settled_is_a_set(steps: list[tuple[int, int] | int]) -> None:
    """Against the plain set of what is done: runs are added, and the offset rises."""
    settled, done, offset = Settled(), set[int](), 0
    for step in steps:
        if isinstance(step, int):
            offset = max(offset, step)
        elif step[1] > offset:
            run = max(step[0], offset), step[1]
            assert settled.overlaps(run) == bool(done & set(range(*run)))
            settled.add(run)
            done |= set(range(*run))
        while offset in done:
            offset += 1
        assert settled.lift(offset) == offset
        done = {each for each in done if each > offset}
        runs = list(settled.runs)
        assert {each for run in runs for each in range(*run)} == done
        assert len(done) == settled.done_count
        assert all(end < first for (_, end), (first, _) in pairwise(runs))
        assert list(runs_of(offset, [0, *lengths_of(offset, runs)])) == runs
        for each in range(40):
            assert settled.is_done(each) == (each in done)
            assert settled.next_done(each) == min((one for one in done if one > each), default=None) or (
                settled.is_done(each)
            )


def test_a_command_settles_a_partition_only_once(side: Side) -> None:
    place = {"group_id": side.group_id, "topic_id": 1, "granted_at": side.ownership.granted_at[0]}
    first, second = (one(settle={**place, "first": offset, "runs": [1]}) for offset in (0, 1))
    assert reason(side.node.one(together(first, second))) is Reason.BAD_REQUEST
    assert side.ownership.offset(0) == 0


def test_a_late_failure_of_a_finished_job_is_ignored(side: Side) -> None:
    side.settle(0, (2,))
    assert isinstance(side.settle(failed=((1, 1), (3, 1))), RecordsSettled)
    assert (side.ownership.offset(0), failures(side)) == (2, {3: 1})
