"""Applies the operations of consumer groups to a state machine."""

from __future__ import annotations

from typing import Any

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.result import Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import MachineOnLog, Operations

pb = entry_pb2
LEASE_MS = 30_000


def one(**operation: Any) -> Operations:
    return (pb.Operation(**operation),), ()


class Side:
    """A group named `billing`, as its coordinator and its members see it."""

    def __init__(self, node: MachineOnLog) -> None:
        self.node = node
        result = node.one(one(create_group=pb.CreateGroup(name="billing")))
        assert isinstance(result, tuple), result
        self.group_id = result[0].group_id  # type: ignore[union-attr]

    @property
    def group(self) -> Group:
        found = self.node.machine.groups.find(self.group_id)
        assert isinstance(found, Group)
        return found

    def result(self, operation: Operations) -> Any:
        result = self.node.one(operation)
        return result if isinstance(result, Refused) else result[0]

    def join(self, name: str, topics: tuple[str, ...] = ("orders",), **fields: Any) -> Any:
        join = {"uuid": name.encode().ljust(16, b"-"), "client_id": name, "lease_ms": LEASE_MS, **fields}
        made = pb.JoinGroup(group_id=self.group_id, topics=topics, **join)
        result = self.result(one(join_group=made))
        return result if isinstance(result, Refused) else result.member_id

    def leave(self, *members: int) -> Any:
        leaving = pb.LeaveGroup(group_id=self.group_id, member_ids=members, reason="done")
        return self.result(one(leave_group=leaving))

    def assign(
        self, owners: dict[int, int], topic_id: int = 1, epoch: int | None = None, **fields: Any
    ) -> Any:
        moves = pb.TopicMoves(topic_id=topic_id, partitions=owners, members=owners.values(), **fields)
        expected = self.group.epoch if epoch is None else epoch
        request = pb.AssignPartitions(group_id=self.group_id, expected_epoch=expected, topics=[moves])
        return self.result(one(assign_partitions=request))

    def commit(
        self, member: int, partition: int, offset: int, grant: int | None = None, **fields: Any
    ) -> Any:
        grants = [] if not member else [self.grant(partition) if grant is None else grant]
        offsets = pb.TopicOffsets(topic_id=1, partitions=[partition], offsets=[offset], granted_at=grants)
        request = pb.CommitOffsets(group_id=self.group_id, member_id=member, topics=[offsets], **fields)
        return self.result(one(commit_offsets=request))

    def seek(self, partition: int, offset: int) -> Any:
        offsets = pb.TopicOffsets(topic_id=1, partitions=[partition], offsets=[offset])
        request = pb.SeekGroup(group_id=self.group_id, topics=[offsets])
        return self.result(one(seek_group=request))

    def grant(self, partition: int) -> int:
        return self.group.topics[1].granted_at[partition]

    def owners(self) -> list[int]:
        return list(self.group.topics[1].owners)

    def offset(self, partition: int) -> int | None:
        return self.group.topics[1].offset(partition)


def reason(result: Any) -> Reason:
    assert isinstance(result, Refused), result
    return result.reason


def move_start(node: MachineOnLog, offset: int) -> None:
    starts = [pb.TopicStart(topic_id=1, start_offsets=[offset])]
    base = node.machine.active_base
    result = node.one(one(move_log_start=pb.MoveLogStart(raft_index=base, topics=starts)))
    assert not isinstance(result, Refused), result
