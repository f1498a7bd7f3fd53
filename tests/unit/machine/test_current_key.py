"""How often each key has encrypted: the count that every node derives from the log."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumlog.node.machine.current_key import MAX_KEYS
from quorumlog.proto import entry_pb2
from quorumlog.proto.features import Feature
from tests.support.commands import MachineOnLog, Operations, append, create, delete, machine_on_log
from tests.support.machine.operations import TOPIC, archive, rise


def use(key_id: int) -> Operations:
    return (entry_pb2.Operation(use_key=entry_pb2.UseKey(key_id=key_id)),), ()


def encrypted(key_id: int) -> Operations:
    """One batch of three records."""
    operations, bodies = append(TOPIC, [b"a", b"b", b"c"])
    operations[0].append.batch.key_id = key_id
    return operations, bodies


def count_after(node: MachineOnLog, *commands: Operations) -> int:
    for command in commands:
        node.one(command)
    return node.machine.current_key.encryptions


def key_counts(node: MachineOnLog) -> list[int]:
    return [each.key_id for each in entry_pb2.StateSnapshot.FromString(node.machine.snapshot()).key_counts]


def test_each_key_keeps_its_count_over_rotations_deletions_and_restarts(tmp_path: Path) -> None:
    with machine_on_log(tmp_path, segment_entries=2) as node:
        assert count_after(node, create("t"), append(TOPIC), encrypted(7), encrypted(7)) == 2
        assert count_after(node, archive(0, 3, 1, records_written=4)) == 6
        assert count_after(node, use(8), encrypted(8)) == 1
        assert count_after(node, use(0), append(TOPIC), delete(TOPIC)) == 0
        count_after(node, *(create(f"later-{number}") for number in range(4)))
    with machine_on_log(tmp_path, segment_entries=2) as node:
        assert node.log.load_snapshot()[0] > 9, "the counts come from a state"
        assert [count_after(node, use(key_id)) for key_id in (7, 8)] == [6, 1]


@pytest.mark.parametrize("level", [2])
def test_an_older_log_has_an_estimate_and_the_state_of_older_builds(node: MachineOnLog) -> None:
    assert count_after(node, use(7), encrypted(7)) == 15
    assert key_counts(node) == []
    assert count_after(node, rise(Feature.KEY_COUNTS.level), use(8)) == 0
    assert count_after(node, use(7), encrypted(7)) == 16


def test_the_key_that_was_chosen_longest_ago_is_forgotten(node: MachineOnLog) -> None:
    node.entry(*map(use, [*range(1, MAX_KEYS + 1), 1, MAX_KEYS + 1]))
    assert key_counts(node) == [*range(3, MAX_KEYS + 1), 1, MAX_KEYS + 1]
