"""The start of the log moves: what can be read from then on, the same on every node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumlog.node.machine.result import LogStartMoved, Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import (
    MachineOnLog,
    Operations,
    append,
    create,
    delete,
    expiry_before,
    machine_on_log,
    open_producer,
)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MachineOnLog]:
    with machine_on_log(tmp_path / "log", segment_entries=4) as made:
        yield made


def move_to(base: int, *starts: tuple[int, list[int]]) -> Operations:
    topics = [entry_pb2.TopicStart(topic_id=topic_id, start_offsets=offsets) for topic_id, offsets in starts]
    move = entry_pb2.MoveLogStart(raft_index=base, topics=topics)
    return (entry_pb2.Operation(move_log_start=move),), ()


def move(node: MachineOnLog, base: int) -> Operations:
    """As a leader proposes it."""
    return (expiry_before(node.machine, base),), ()


def offsets(node: MachineOnLog) -> dict[str, list[tuple[int, int]]]:
    return {
        topic.name: [(each.start_offset, each.next_offset) for each in topic.partitions]
        for topic in node.machine.topics
    }


def filled(node: MachineOnLog, entries: int = 14) -> None:
    """Segments 1, 5, 9, 13: topic 1 with two partitions, topic 2 that begins in segment 5."""
    node.one(create("orders", 2))
    for number in range(3):
        node.one(append(1, [b"%d" % number], partition=number % 2))
    node.one(create("late"))
    while node.log.last_index < entries:
        node.one(append(1, [b"a", b"b"]))
        node.one(append(5, [b"late"]))


def test_the_readable_records_are_those_at_that_base(node: MachineOnLog) -> None:
    filled(node)
    assert node.log.bases == (1, 5, 9, 13)
    before = offsets(node)
    assert node.one(move(node, 5)) == (LogStartMoved(5),)
    assert offsets(node) == {"orders": [(2, before["orders"][0][1]), (1, 1)], "late": before["late"]}
    assert node.machine.log_start == 5
    assert node.one(move(node, 13)) == (LogStartMoved(13),)
    orders, late = offsets(node)["orders"], offsets(node)["late"]
    assert orders == [(10, before["orders"][0][1]), (1, 1)]
    assert late[0][0] == 3


def test_a_start_never_goes_back_nor_into_an_unsealed_segment(node: MachineOnLog) -> None:
    filled(node)
    node.one(move(node, 9))
    after = offsets(node)
    for base in (0, 5, 9, 10**6):
        refused = node.one(move_to(base, (1, [1, 0])))
        assert isinstance(refused, Refused)
        assert refused.reason is Reason.BAD_REQUEST
    assert offsets(node) == after
    node.one(move_to(13, (1, [1, 0]), (99, [7])))  # lower offsets change nothing, nor do unknown topics
    assert offsets(node) == after


def test_a_deleted_topic_is_left_out(node: MachineOnLog) -> None:
    filled(node)
    node.one(delete(1))
    assert node.one(move(node, 13)) == (LogStartMoved(13),)
    assert [topic.name for topic in node.machine.topics] == ["late"]


def test_states_are_equal_wherever_replay_began(node: MachineOnLog, tmp_path: Path) -> None:
    """I7: live, after a restart that replays the move, and on a node that installed that base's state."""
    filled(node, entries=20)
    node.one(open_producer())
    node.one(move(node, 9))
    node.one(append(1, [b"x"]))
    header, state = node.log.header_of(9), node.log.open_snapshot(9)
    with machine_on_log(tmp_path / "other", segment_entries=4) as other:
        other.log.install(header, state.read(0, state.size))
        base, loaded = other.log.load_snapshot()
        other.machine.restore(base, loaded)
        for index in range(base, node.log.last_index + 1):
            other.take(node.log.read(index))
        assert other.machine.snapshot() == node.machine.snapshot()
        assert other.log.bases == node.log.bases[2:]
    node.log.drop_before(9)
    expected = node.machine.snapshot()
    node.log.close()
    with machine_on_log(tmp_path / "log", segment_entries=4) as again:
        assert again.machine.snapshot() == expected
        assert again.machine.log_start == again.log.first_index == 9


def test_a_machine_that_starts_over_keeps_the_topics_that_readers_hold(
    node: MachineOnLog, tmp_path: Path
) -> None:
    filled(node)
    with machine_on_log(tmp_path / "other") as other:
        other.one(create("orders", 2))
        other.one(append(1, [b"0"]))
        held = other.machine.topics.named("orders")
        assert held is not None
        other.machine.take_changed()
        state = node.log.open_snapshot(13)
        other.log.install(node.log.header_of(13), state.read(0, state.size))
        other.machine.restore(*other.log.load_snapshot())
        assert other.machine.topics.named("orders") is held
        assert held.partitions[0].next_offset == offsets(node)["orders"][0][1] - 2
        assert other.machine.take_changed().keys() == {(1, 0), (1, 1), (5, 0)}
        assert other.machine.offset_indexes.earliest_offset(1, 0) == held.partitions[0].next_offset
