"""A new part is one line in a table: its operation, its bounds and its state come with it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from quorumlog.node.machine import machine as machine_module
from quorumlog.node.machine.feature_level import UnknownEntry
from quorumlog.node.machine.machine import PARTS
from quorumlog.node.machine.part import CommandPosition, Context, Handler, Part, Parts, Saved
from quorumlog.node.machine.result import Refused, TopicDeleted
from quorumlog.node.machine.topics import Topics, unknown_id
from quorumlog.proto import batch_pb2, entry_pb2
from tests.support.commands import MachineOnLog, Operations, append, create, delete, machine_on_log, together


class Tally(Part):
    """Counts for topics: what any operation of a part to come may need."""

    def __init__(self, parts: Parts) -> None:
        self._topics = parts[Topics]
        self.counts: dict[int, int] = {}

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        return {"count": Handler(self._check, self._count, CommandPosition.CHANGE)}

    def forget_topic(self, topic_id: int, context: Context) -> None:
        self.counts.pop(topic_id, None)

    def save(self) -> Saved:
        return partial(self._write, dict(self.counts))

    def load(self, snapshot: Any) -> Callable[[], None]:
        return partial(setattr, self, "counts", dict(snapshot.counts))

    def _check(self, operation: Any, context: Context) -> int | Refused:
        if self._topics.with_id(operation.topic_id) is None:
            return unknown_id(operation.topic_id)
        key = type(self), operation.topic_id
        context.staged[key] = context.staged.get(key, self.counts.get(operation.topic_id, 0)) + 1
        return int(context.staged[key])

    def _count(self, operation: Any, count: int, context: Context) -> Any:
        self.counts[operation.topic_id] = count
        return count, context.raft_index

    @staticmethod
    def _write(counts: dict[int, int], snapshot: Any) -> Iterable[bytes]:
        snapshot.counts.update(counts)
        return ()


@pytest.fixture
def more_operations(monkeypatch: pytest.MonkeyPatch) -> None:
    """As if entry.proto had the operation `count`, and states had `counts`."""
    file = descriptor_pb2.FileDescriptorProto()
    entry_pb2.DESCRIPTOR.CopyToProto(file)
    messages = {message.name: message for message in file.message_type}
    kinds = descriptor_pb2.FieldDescriptorProto
    count = file.message_type.add(name="Count")
    count.field.add(name="topic_id", number=1, type=kinds.TYPE_UINT64, label=kinds.LABEL_OPTIONAL)
    messages["Operation"].field.add(
        name="count",
        number=15,
        type=kinds.TYPE_MESSAGE,
        type_name=".quorumlog.v1.Count",
        label=kinds.LABEL_OPTIONAL,
        oneof_index=0,
    )
    state = messages["StateSnapshot"]
    entries = state.nested_type.add(name="CountsEntry")
    entries.options.map_entry = True
    for number, name in enumerate(("key", "value"), 1):
        entries.field.add(name=name, number=number, type=kinds.TYPE_UINT64, label=kinds.LABEL_OPTIONAL)
    state.field.add(
        name="counts",
        number=100,
        type=kinds.TYPE_MESSAGE,
        type_name=".quorumlog.v1.StateSnapshot.CountsEntry",
        label=kinds.LABEL_REPEATED,
    )
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(batch_pb2.DESCRIPTOR.serialized_pb)
    pool.Add(file)
    for module, names in ((batch_pb2, ["BatchHeader"]), (entry_pb2, [*messages, "Count"])):
        for name in names:
            made = message_factory.GetMessageClass(pool.FindMessageTypeByName(f"quorumlog.v1.{name}"))
            monkeypatch.setattr(module, name, made, raising=name != "Count")


def count(topic_id: int) -> Operations:
    message = entry_pb2.Count(topic_id=topic_id)  # type: ignore[attr-defined]
    return (entry_pb2.Operation(count=message),), ()  # type: ignore[call-arg]


@pytest.mark.usefixtures("more_operations")
def test_an_operation_without_a_part_stops_the_node(tmp_path: Path) -> None:
    with machine_on_log(tmp_path) as node, pytest.raises(UnknownEntry, match="unknown operation"):
        node.one(count(1))


@pytest.mark.usefixtures("more_operations")
def test_a_part_is_added_by_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_module, "PARTS", (*PARTS, Tally))
    with machine_on_log(tmp_path, segment_entries=4) as node:
        node.one(create("orders"))
        node.one(create("gone"))
        assert node.one(together(count(1), append(1), count(1)))[0::2] == ((1, 3), (2, 3))
        assert isinstance(node.one(together(count(1), count(9))), Refused), "all of a command, or nothing"
        assert node.one(together(count(1), count(2))) == ((3, 5), (1, 5))
        assert node.one(delete(2)) == (TopicDeleted(2),)
        assert counts(node) == {1: 3}
        state = node.machine.snapshot()
    with machine_on_log(tmp_path, segment_entries=4) as again:  # from a state, and the entries after it
        assert again.machine.snapshot() == state
        assert counts(again) == {1: 3}


def counts(node: MachineOnLog) -> dict[int, int]:
    return node.machine.parts[Tally].counts


def test_two_parts_cannot_have_the_same_operation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Rival(Topics):
        pass

    monkeypatch.setattr(machine_module, "PARTS", (*PARTS, Rival))
    with pytest.raises(AssertionError, match="create_topic must have one handler, but Rival"):
        MachineOnLog(tmp_path)
