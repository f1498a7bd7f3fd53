"""Keeps one consumer informed of the partitions that its group assigns to it.

The current assignment is compared with what the consumer was last told, and the difference is sent. That one
mechanism covers rebalances, offset resets and leader changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.refusal_table import failure_for, refused_at
from quorumlog.node.service.group.coordinator import GIVE_BACK_S
from quorumlog.node.service.group.manager import GroupManager
from quorumlog.node.service.group.requests import offsets_of
from quorumlog.proto import entry_pb2, service_pb2

pb = service_pb2


class MemberPartitions:
    """Sends a consumer its partition assignments, and handles its commits. Implements MemberWork."""

    def __init__(
        self,
        raft_group: RaftGroup,
        manager: GroupManager,
        group_id: int,
        member_id: int,
        held: Iterable[service_pb2.GroupOffset],
        owner: str,
    ) -> None:
        """Track one consumer's assignment. `held` lists the partitions that it owned before reconnecting."""
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._manager = manager
        self._group_id = group_id
        self._member_id = member_id
        self._owner = owner
        self._sent: dict[tuple[int, int], int] = {}  # topic id and partition -> the last grant sent
        self._names: dict[int, str] = {}  # the names of the topics that were sent to the member
        self._asked: dict[tuple[int, int], int] = {}  # the grants whose revocation was requested
        self._releasing: set[tuple[int, int]] = set()  # being released now
        self._compared: object = None  # the result of held_by() that was last sent to the member
        for each in held:
            self._sent[each.topic_id, each.partition] = each.granted_at
            self._names[each.topic_id] = each.topic

    async def take(self, message: service_pb2.MemberMessage) -> service_pb2.GroupMessage | None:
        if not message.HasField("commit"):
            return None
        return pb.GroupMessage(committed=await self._commit(message.commit))

    def leaving(self, leave: service_pb2.MemberLeave) -> Sequence[entry_pb2.Operation]:
        """Return a leaving consumer's final offset commit, so that processed records are not redelivered."""
        if not leave.offsets:
            return ()
        offsets = entry_pb2.CommitOffsets(
            group_id=self._group_id, member_id=self._member_id, topics=offsets_of(leave.offsets)
        )
        return [entry_pb2.Operation(commit_offsets=offsets)]

    def end(self) -> None:
        """Do nothing: a consumer whose stream ends keeps its partitions until it leaves or times out."""

    async def _commit(self, commit: service_pb2.MemberCommit) -> service_pb2.MemberCommitted:
        answer = pb.MemberCommitted(number=commit.number)
        offsets = entry_pb2.CommitOffsets(
            group_id=self._group_id,
            member_id=self._member_id,
            topics=offsets_of(commit.offsets),
            release=commit.release,
            keep=commit.keep,
        )
        places = {(each.topic_id, each.partition) for each in commit.offsets if commit.release}
        self._releasing |= places  # they are neither reassigned nor lost meanwhile
        try:
            committed, _ = await propose_one(
                self._raft_group, entry_pb2.Operation(commit_offsets=offsets), PROPOSAL_S, owner=self._owner
            )
        except Exception as error:  # noqa: BLE001 - as for each batch of a produce stream, the member hears why
            answer.failure.CopyFrom(failure_for(refused_at(self._machine, error)))
        else:
            answer.token = token_at(self._machine, committed.index)
            for place in places:
                self._sent.pop(place, None)
        finally:
            self._releasing -= places
            if places:
                self._compared = None
        return answer

    def updates(self, group: Group) -> Iterable[service_pb2.GroupMessage]:
        held = self._manager.held_by(group, self._member_id)
        if held is self._compared:
            return ()
        self._compared = held
        given, asked, lost = pb.PartitionsGiven(), pb.PartitionsGiven(), pb.PartitionsGiven()
        for place in held:
            if place in self._releasing:
                continue
            ownership, partition = group.topics[place[0]], place[1]
            granted_at = ownership.granted_at[partition]
            if self._sent.get(place) != granted_at:
                self._sent[place] = granted_at
                self._describe(given, group, *place)
            if ownership.pending[partition] and self._asked.get(place) != granted_at:
                self._asked[place] = granted_at
                self._describe(asked, group, *place)
        kept = self._releasing.union(held)
        for topic_id, partition in [place for place in self._sent if place not in kept]:
            del self._sent[topic_id, partition]
            lost.partitions.add(topic=self._names.get(topic_id, ""), topic_id=topic_id, partition=partition)
        return self._messages(given, asked, lost)

    def _describe(
        self, into: service_pb2.PartitionsGiven, group: Group, topic_id: int, partition: int
    ) -> None:
        topic, ownership = self._machine.topics.with_id(topic_id), group.topics[topic_id]
        assert topic is not None, f"group {group.name} must not refer to the deleted topic {topic_id}"
        self._names[topic_id] = topic.name
        described = into.partitions.add(
            topic=topic.name,
            topic_id=topic_id,
            partition=partition,
            offset=ownership.offset(partition) or 0,
            granted_at=ownership.granted_at[partition],
            gap_start=ownership.gap_start(partition),
            created_ms=topic.created_ms,
            metadata=ownership.metadata.get(partition, ""),
        )
        for each in topic.restores:
            end = each.ends[partition] if partition < len(each.ends) else 0
            described.restored_ends[each.raft_index << STAMP_BITS] = end

    def _messages(
        self,
        given: service_pb2.PartitionsGiven,
        asked: service_pb2.PartitionsGiven,
        lost: service_pb2.PartitionsGiven,
    ) -> Iterable[service_pb2.GroupMessage]:
        if lost.partitions:
            yield pb.GroupMessage(lost=lost)
        if given.partitions:
            # An offset may be committed long after the assignment, so a lagging node may lack that record.
            given.token = token_at(self._machine, self._machine.applied_index)
            yield pb.GroupMessage(give=given)
        if asked.partitions:
            asked.within_ms = int(GIVE_BACK_S * 1000)
            yield pb.GroupMessage(give_back=asked)
