"""The feature level of a log: what it refuses, how it rises, and that an older build stops."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.feature_level import NEWEST_LEVEL, FeatureLevel, UnknownEntry
from quorumlog.node.machine.result import LevelSet, Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import (
    MachineOnLog,
    Operations,
    append,
    create,
    expect_end,
    machine_on_log,
    together,
)
from tests.support.machine.groups import Side, one
from tests.support.machine.operations import rise


@pytest.fixture
def node(tmp_path: Path) -> Iterator[MachineOnLog]:
    with machine_on_log(tmp_path) as made:
        yield made


def test_the_first_entry_decides(node: MachineOnLog) -> None:
    assert node.machine.feature_level == 0
    node.entry(create("orders"), level=1)
    assert node.machine.feature_level == 1
    node.entry(create("bills"), level=2)
    assert node.machine.feature_level == 1, "only an entry of its own raises it"


def test_what_the_level_lacks_is_not_proposed(node: MachineOnLog) -> None:
    node.entry(create("orders"), level=7)
    guarded = entry_pb2.Command(operations=together(expect_end(1, 0), append(1))[0])
    assert node.machine.why_unsupported(guarded) is None
    guarded.operations[0].guard.partition_count = 1
    refused = node.machine.why_unsupported(guarded)
    assert isinstance(refused, Refused)
    assert refused.reason is Reason.UNSUPPORTED
    assert "quorumlog cluster upgrade" in refused.message
    node.entry(rise(8), level=7)
    assert node.machine.why_unsupported(guarded) is None


def test_it_rises_and_never_falls(node: MachineOnLog) -> None:
    node.entry(create("orders"), level=1)
    for _ in range(2):
        assert node.one(rise(2)) == (LevelSet(2),)
    assert isinstance(node.one(rise(1)), Refused)
    assert node.machine.feature_level == 2


def test_an_older_build_stops_where_it_would_go_another_way(node: MachineOnLog) -> None:
    node.machine.parts[FeatureLevel].newest = NEWEST_LEVEL - 1
    node.entry(create("orders"), level=NEWEST_LEVEL - 1)
    with pytest.raises(UnknownEntry):
        node.entry(rise(NEWEST_LEVEL), level=NEWEST_LEVEL - 1)


def test_a_state_tells_its_level(node: MachineOnLog) -> None:
    node.entry(create("orders"), level=NEWEST_LEVEL)
    snapshot = entry_pb2.StateSnapshot.FromString(node.machine.snapshot())
    assert snapshot.feature_level == NEWEST_LEVEL


def limit(which: entry_pb2.LogLimit, value: int | None) -> Operations:
    return (entry_pb2.Operation(set_log_limit=entry_pb2.SetLogLimit(limit=which, value=value)),), ()


def omits_indexes(node: MachineOnLog) -> bool:
    return RetentionLimits().agreed(node.machine.log_limits).omits_indexes


@pytest.mark.parametrize(
    ("levels", "omits"),
    [((1, 5), True), ((2, 3, 5, 5), True), ((3, 4), False), ((3, 4, 5), False), ((5, 5), False)],
)
def test_only_an_upgrade_past_level_4_keeps_the_old_size_limit(
    node: MachineOnLog, levels: tuple[int, ...], omits: bool
) -> None:
    node.entry(create("orders"), level=levels[0])
    for level in levels[1:]:
        assert node.one(rise(level)) == (LevelSet(level),)
    state = node.machine.snapshot()
    node.one(limit(entry_pb2.LOG_RETENTION_BYTES, 0))
    assert not omits_indexes(node)
    node.machine.restore(entry_pb2.StateSnapshot.FromString(state).raft_index + 1, state)
    assert omits_indexes(node) == omits


def test_the_old_size_limit_outlasts_other_changes_of_the_limits(node: MachineOnLog) -> None:
    node.entry(limit(entry_pb2.LOG_RETENTION_BYTES, 0), level=3)
    node.one(rise(5))
    node.one(limit(entry_pb2.LOG_RETENTION_AGE_MS, 0))
    for value in (1 << 30, 2 << 30, None):
        node.one(limit(entry_pb2.LOG_RETENTION_BYTES, value))
    assert omits_indexes(node)


def test_level_4_refuses_the_limit_that_its_release_does_not_know(node: MachineOnLog) -> None:
    node.entry(create("orders"), level=4)
    assert isinstance(node.one(limit(entry_pb2.LOG_RETENTION_OMITS_INDEXES, 1)), Refused)


def grow(partitions: int) -> Operations:
    return (
        entry_pb2.Operation(add_partitions=entry_pb2.AddPartitions(topic_id=1, partitions=partitions)),
    ), ()


@pytest.mark.parametrize(("level", "has_grown"), [(7, False), (8, True)])
def test_from_level_8_a_topic_remembers_that_its_keys_have_moved(
    node: MachineOnLog, level, has_grown
) -> None:
    node.entry(create("orders", 1), level=level)
    node.one(grow(2))
    assert not node.machine.topics.named("orders").has_grown, "it had no records"
    node.one(append(1))
    node.one(grow(3))
    state = node.machine.snapshot()
    node.machine.restore(entry_pb2.StateSnapshot.FromString(state).raft_index + 1, state)
    assert node.machine.topics.named("orders").has_grown == has_grown


def test_a_guard_fails_if_partitions_were_added_after_the_leader_checked_it(node: MachineOnLog) -> None:
    node.entry(create("orders", 1))
    guard = expect_end(1, 0)
    guard[0][0].guard.partition_count = 1
    node.one(grow(2))
    assert dict(node.one(together(guard, append(1))).metadata)["guard"] == "partitions"


@pytest.mark.parametrize(("level", "birth_id"), [(3, b""), (4, b"assigned")])
def test_an_upgrade_assigns_the_cluster_id_from_level_4(
    node: MachineOnLog, level: int, birth_id: bytes
) -> None:
    node.entry(create("orders"), level=1)
    setting = entry_pb2.SetFeatureLevel(level=level, birth_id=b"assigned")
    node.one(((entry_pb2.Operation(set_feature_level=setting),), ()))
    assert node.machine.birth_id == birth_id


def test_a_partition_that_was_assigned_below_level_6_gets_its_assignment_epoch_later(
    node: MachineOnLog,
) -> None:
    def assign(partition: int) -> int:
        """Give the only member a partition, and return the epoch with which it learns of that."""
        (member,) = side.group.members.values()
        moves = entry_pb2.TopicMoves(topic_id=1, partitions=[partition], members=[member.member_id])
        ids = {"group_id": side.group_id}
        side.result(one(assign_partitions={**ids, "expected_epoch": side.group.epoch, "topics": [moves]}))
        side.result(one(consumer_heartbeat={**ids, "kafka_id": "a", "epoch": member.epoch}))
        return side.group.members[member.member_id].epoch

    node.entry(create("orders", 2), level=5)
    side = Side(node)
    side.result(
        one(consumer_heartbeat={"group_id": side.group_id, "kafka_id": "a", "member": {"topics": ["orders"]}})
    )
    first = assign(0)
    assert side.group.topics[1].assignment_epoch(0) == 0
    node.one(rise(6))
    second = assign(1)
    assert 0 < first < second
    assert [side.group.topics[1].assignment_epoch(each) for each in (0, 1)] == [first, second]
