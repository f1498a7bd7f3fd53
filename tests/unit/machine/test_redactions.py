"""Redacted records: who may not see them, and when nothing is left of them."""

from __future__ import annotations

import pytest

from quorumlog.node.machine.archive import redactions
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.result import RecordsRedacted, Refused
from quorumlog.proto import entry_pb2
from tests.support.commands import MachineOnLog, Operations, append, create, delete
from tests.support.machine.groups import one
from tests.support.machine.operations import archive, rise

TOPIC = 1


def redact(partition: int, *offsets: int, done: bool = False, topic_id: int = TOPIC) -> Operations:
    change = entry_pb2.Redact(topic_id=topic_id, partition=partition, offsets=offsets, done=done)
    return (entry_pb2.Operation(redact=change),), ()


def refusal(node: MachineOnLog, operations: Operations) -> str:
    result = node.one(operations)
    assert isinstance(result, Refused), result
    return result.message


def test_redactions_add_up_and_survive_a_restart(node: MachineOnLog) -> None:
    assert node.one(redact(0, 3)) == (RecordsRedacted(TOPIC),)
    node.one(redact(0, 1, 3))
    node.one(redact(1, 5))
    again = LogMachine(node.machine.offset_indexes)
    again.restore(node.machine.applied_index + 1, node.machine.snapshot())
    for machine in (node.machine, again):
        assert machine.redactions.hidden(TOPIC, 0) == (1, 3)
        assert machine.redactions.hidden(TOPIC, 1) == (5,)
        assert machine.redactions.hidden(9, 0) == ()


def test_only_records_that_are_there_are_redacted(
    node: MachineOnLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "expected 0 to 5" in refusal(node, redact(0, 6))
    assert "expected 0 to 5" in refusal(node, redact(0))
    assert "partition" in refusal(node, redact(2, 0))
    assert "topic" in refusal(node, redact(0, 0, topic_id=9))
    monkeypatch.setattr(redactions, "MAX_OFFSETS", 2)
    node.one(redact(0, 1, 2))
    assert "2 redacted records await erasure" in refusal(node, redact(0, 3))


def test_they_are_done_when_the_log_begins_behind_them(node: MachineOnLog) -> None:
    assert "not yet erased" in refusal(node, redact(0, done=True))
    node.one(redact(0, 1))
    at = node.machine.applied_index
    assert "not yet erased" in refusal(node, redact(0, done=True))
    node.machine.redactions.log_starts_at(at)
    assert not node.machine.redactions.is_done(TOPIC, at)
    node.machine.redactions.log_starts_at(at + 1)
    assert node.one(redact(0, done=True)) == (RecordsRedacted(TOPIC),)
    assert node.machine.redactions.hidden(TOPIC, 0) == ()


@pytest.mark.parametrize("level", [3])
def test_a_deleted_topic_is_noted_until_the_log_begins_behind_it(node: MachineOnLog) -> None:
    found = node.machine.redactions
    node.one(redact(0, 1))
    node.one(delete(TOPIC))
    assert found.count == 1, "its bytes are not erased yet"
    first, first_ms = found.deleted_before, found.deleted_ms
    assert first == node.machine.applied_index
    assert first_ms > 0
    node.one(create("other", 1))
    node.one(delete(first + 1))
    assert (found.deleted_before, found.deleted_ms) == (first + 2, first_ms)
    found.log_starts_at(first + 2)
    assert found.deleted_before == first + 2
    found.log_starts_at(first + 3)
    assert (found.deleted_before, found.deleted_ms) == (0, 0)
    assert node.one(redact(0, done=True)) == (RecordsRedacted(TOPIC),)
    assert found.topics == {}


@pytest.mark.parametrize("partition", [0, 7], ids=["stored", "refused"])
@pytest.mark.parametrize("level", [3])
def test_a_deletion_purges_up_to_the_last_batch(node: MachineOnLog, partition: int) -> None:
    machine = node.machine
    node.one(rise(NEWEST_LEVEL))
    empty, dropped, written = (node.one(create(name, 1))[0].topic_id for name in "abc")
    node.one(append(dropped))
    node.one(append(written, partition=partition))
    last = machine.applied_index
    snapshot = entry_pb2.StateSnapshot.FromString(machine.snapshot())
    machine.topics.delete(written)
    machine.topics.load(snapshot)()
    machine.redactions.log_starts_at(last)
    node.one(delete(empty))
    node.one(delete(dropped))
    assert (machine.redactions.deleted_before, machine.redactions.deleted_ms) == (0, 0)
    node.one(delete(written))
    assert machine.redactions.deleted_before == last
    node.one(delete(TOPIC))
    assert machine.redactions.deleted_before == machine.applied_index, "its batches predate level 4"


def finish(through):
    return (entry_pb2.Operation(redact=entry_pb2.Redact(topic_id=TOPIC, done=True, through=through)),), ()


def rewrite():
    return (entry_pb2.Operation(use_key=entry_pb2.UseKey(key_id=0, rewrite=True)),), ()


@pytest.mark.parametrize("rewrites_first", [True, False])
def test_the_oldest_round_is_done_while_more_arrive(node, rewrites_first):
    found = node.machine.redactions
    node.one(rewrite() if rewrites_first else redact(0, 1))
    first = node.machine.applied_index
    node.one(redact(0, 1) if rewrites_first else rewrite())
    node.one(redact(1, 2))
    before = dict(found.topics)
    found.load(entry_pb2.StateSnapshot.FromString(node.machine.snapshot()))()
    assert found.topics == before
    found.log_starts_at(first + 2)
    assert "not yet erased" in refusal(node, finish(first + 1))
    assert "not yet erased" in refusal(node, finish(0))
    node.one(finish(first))
    assert (found.hidden(TOPIC, 0), found.hidden(TOPIC, 1)) == ((1,) if rewrites_first else (), (2,))
    assert found.topics[TOPIC].changes_key != rewrites_first


@pytest.mark.parametrize("level", [2])
def test_a_log_of_level_2_keeps_the_state_of_that_level(node):
    node.one(redact(0, 1))
    node.one(redact(0, 2))
    assert node.machine.redactions.topics[TOPIC].earlier is None
    node.one(delete(TOPIC))
    assert node.machine.redactions.topics == {}


@pytest.mark.parametrize(("level", "is_done"), [(2, False), (NEWEST_LEVEL, True)])
def test_only_at_level_2_a_clean_undo_delays_a_redaction(node, is_done):
    compacted = entry_pb2.TopicSettings(cleanup=entry_pb2.CLEANUP_COMPACT)
    node.one(one(configure_topic={"topic_id": TOPIC, "settings": compacted}))
    node.one(redact(0, 1))
    index = node.machine.applied_index
    node.one(archive(0, 5, 7, redacted_through=index))
    node.one(archive(index + 1, 9, 8, newest_only=True, redacted_through=index))
    assert node.machine.archives.topics[TOPIC].before.redacted_through == index
    node.machine.redactions.log_starts_at(index + 1)
    assert node.machine.redactions.is_done(TOPIC, index) == is_done
