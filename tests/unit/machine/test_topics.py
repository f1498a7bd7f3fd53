"""Topics change: their limits, their starts, how many partitions they have."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumlog.node.machine.group import groups as groups_module
from quorumlog.node.machine.result import PartitionsAdded, Refused, StartsMoved, TopicConfigured
from quorumlog.node.machine.topics import UNLIMITED, Topic, TopicSettings
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import MachineOnLog, append, create, machine_on_log
from tests.support.machine.groups import Side, one

pb = entry_pb2


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MachineOnLog]:
    with machine_on_log(tmp_path / "log", segment_entries=4) as made:
        made.one(create("orders", 2))
        yield made


def topic(node: MachineOnLog) -> Topic:
    found = node.machine.topics.named("orders")
    assert found is not None
    return found


def configure(topic_id: int = 1, **limits: int) -> Any:
    return one(configure_topic=pb.ConfigureTopic(topic_id=topic_id, settings=pb.TopicSettings(**limits)))


def starts(*offsets: int, topic_id: int = 1) -> Any:
    start = pb.TopicStart(topic_id=topic_id, start_offsets=offsets)
    return one(move_starts=pb.MoveStarts(topics=[start]))


def grow(partitions: int, topic_id: int = 1) -> Any:
    return one(add_partitions=pb.AddPartitions(topic_id=topic_id, partitions=partitions))


def reason(result: object) -> Reason:
    assert isinstance(result, Refused), result
    return result.reason


def test_what_is_given_changes_and_the_rest_stays(node: MachineOnLog) -> None:
    assert topic(node).settings == UNLIMITED
    assert node.one(configure(retention_ms=5, retention_records=7)) == (TopicConfigured(1),)
    node.one(configure(retention_bytes=9))
    assert topic(node).settings == TopicSettings(5, 9, 7)
    node.one(configure(retention_ms=0))  # no limit any more
    assert topic(node).settings == TopicSettings(0, 9, 7)
    assert reason(node.one(configure(99, retention_ms=1))) is Reason.UNKNOWN_TOPIC


def test_a_topic_can_be_created_with_limits(node: MachineOnLog) -> None:
    creation = pb.CreateTopic(name="t", partitions=1, settings=pb.TopicSettings(retention_ms=3))
    node.one(one(create_topic=creation))
    found = node.machine.topics.named("t")
    assert found is not None
    assert found.settings == TopicSettings(retention_ms=3)


def test_limits_partitions_and_starts_are_in_the_state(node: MachineOnLog, tmp_path: Path) -> None:
    node.one(append(1, [b"a", b"b"]))
    node.one(configure(retention_ms=5, retention_bytes=6, retention_records=7))
    node.one(grow(3))
    node.one(starts(1))
    node.one(append(1, [b"c"], partition=2))
    expected = node.machine.snapshot()
    node.log.close()
    with machine_on_log(tmp_path / "log", segment_entries=4) as again:
        assert again.machine.snapshot() == expected
        assert topic(again).settings == TopicSettings(5, 6, 7)
        assert [(each.start_offset, each.next_offset) for each in topic(again).partitions] == [
            (1, 2),
            (0, 0),
            (0, 1),
        ]


def test_starts_move_up_and_never_down(node: MachineOnLog) -> None:
    node.one(append(1, [b"a", b"b", b"c"]))
    assert node.one(starts(2)) == (StartsMoved(),)
    node.one(starts(1, 0))
    assert [each.start_offset for each in topic(node).partitions] == [2, 0]


@pytest.mark.parametrize(
    ("offsets", "topic_id", "expected"),
    [
        ([4], 1, Reason.BAD_REQUEST),
        ([0, 0, 1], 1, Reason.UNKNOWN_PARTITION),
        ([0], 99, Reason.UNKNOWN_TOPIC),
    ],
)
def test_starts_that_cannot_be_are_refused(
    node: MachineOnLog, offsets: list[int], topic_id: int, expected: Reason
) -> None:
    node.one(append(1, [b"a", b"b", b"c"]))
    assert reason(node.one(starts(*offsets, topic_id=topic_id))) is expected
    assert [each.start_offset for each in topic(node).partitions] == [0, 0]


def test_a_group_goes_on_at_the_start_and_others_are_left_alone(node: MachineOnLog) -> None:
    node.one(append(1, [b"a", b"b", b"c"]))
    side = Side(node)
    member = side.join("one")
    side.assign({0: member, 1: member})
    node.one(starts(2))
    assert [side.group.topics[1].offset(number) for number in (0, 1)] == [2, 0]


def test_a_group_reads_new_partitions_from_their_first_record(node: MachineOnLog) -> None:
    """Though it begins at the end elsewhere: between the partition and its owner, records come."""
    side = Side(node)
    latest = pb.GroupSettings(latest=True)
    side.result(one(configure_group=pb.ConfigureGroup(group_id=side.group_id, settings=latest)))
    member = side.join("one")
    side.assign({0: member, 1: member})
    epoch = side.group.epoch
    assert node.one(grow(3)) == (PartitionsAdded(1),)
    assert side.group.epoch > epoch, "what the coordinator has decided before is out of date"
    node.one(append(1, [b"early"], partition=2))
    side.assign({2: member})
    assert side.group.topics[1].offset(2) == 0


def test_partitions_only_grow_within_the_bounds(node: MachineOnLog, monkeypatch: pytest.MonkeyPatch) -> None:
    for partitions in (1, 1_001):
        assert reason(node.one(grow(partitions))) is Reason.BAD_REQUEST
    assert reason(node.one(grow(3, 99))) is Reason.UNKNOWN_TOPIC
    assert node.one(grow(2)) == (PartitionsAdded(1),)
    side = Side(node)
    side.assign({0: side.join("one")})
    monkeypatch.setattr(groups_module, "MAX_PARTITIONS", 3)
    assert reason(node.one(grow(4))) is Reason.BAD_REQUEST
    node.one(grow(3))
    assert len(side.group.topics[1]) == len(topic(node).partitions) == 3
