"""GroupOffsets: how far a group is done with each partition."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat
from typing import Any, Final, NamedTuple, TypeAlias

from quorumlog.node.machine.context import Context
from quorumlog.node.machine.group.group import MAX_EVENTS, Group
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.part import Handler, Part, Parts, Place
from quorumlog.node.machine.result import GroupSought, OffsetsCommitted, Refused
from quorumlog.node.machine.topics import Topic, Topics, unknown_id, unknown_partition
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason

MAX_METADATA_BYTES: Final = 4_096

_Offsets: TypeAlias = Sequence[entry_pb2.TopicOffsets]


class _Step(NamedTuple):
    """The offset of one partition in a request."""

    topic_id: int
    partition: int
    offset: int
    granted_at: int
    metadata: str


class GroupOffsets(Part):
    """See the module.

    - A member commits only what it has, and under the grant that it has it by.
    - The last commit counts, also a lower one: a consumer may go back.
    - A seek ends the present grants, so whatever was in hand before it cannot be committed any more.
    """

    def __init__(self, parts: Parts) -> None:
        self._groups = parts[Groups]
        self._topics = parts[Topics]

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        """See Part."""
        return {
            "commit_offsets": Handler(self._check_commit, self._commit, Place.CHANGE, level=2),
            "seek_group": Handler(self._check_seek, self._seek, level=2),
        }

    def _check_commit(self, commit: entry_pb2.CommitOffsets, context: Context) -> Group | Refused:
        group = self._groups.find(commit.group_id)
        if isinstance(group, Refused):
            return group
        if group.kind == entry_pb2.GROUP_QUEUE:
            problem = "its records are acknowledged one by one"
            return Refused(Reason.BAD_REQUEST, f"group {group.name} is a queue: {problem}: seek it instead")
        for each in commit.topics:
            if len(each.granted_at) != (len(each.partitions) if commit.member_id else 0):
                return Refused(Reason.BAD_REQUEST, "offsets: a member names the grant of each partition")
        owner = partial(_why_not_owner, group, commit.member_id)
        return self._check(group, commit.topics, context, owner)

    def _check_seek(self, seek: entry_pb2.SeekGroup, context: Context) -> Group | Refused:
        group = self._groups.find(seek.group_id)
        return group if isinstance(group, Refused) else self._check(group, seek.topics, context)

    def _check(
        self,
        group: Group,
        topics: _Offsets,
        context: Context,
        why_not: Callable[[Topic, _Step], Refused | None] = lambda topic, step: None,
    ) -> Group | Refused:
        """`why_not`: what else speaks against an offset."""
        if any(len(each.partitions) != len(each.offsets) for each in topics):
            return Refused(Reason.BAD_REQUEST, "offsets: one for each partition")
        for step in _steps(topics):
            topic = self._topics.with_id(step.topic_id)
            if topic is None:
                return unknown_id(step.topic_id)
            refused = _why_bad(topic, step) or why_not(topic, step)
            if refused is not None:
                return refused
            key = group.group_id, step.topic_id, step.partition
            if key in context.staged:
                return Refused(
                    Reason.BAD_REQUEST, f"{topic.name}/{step.partition}: named twice in one command"
                )
            context.staged[key] = True
        return self._groups.why_no_room(group, [each.topic_id for each in topics]) or group

    def _commit(self, commit: entry_pb2.CommitOffsets, group: Group, context: Context) -> OffsetsCommitted:
        steps = self._kept_steps(group, commit.topics)
        for step in steps:
            ownership = group.topics[step.topic_id]
            if not commit.keep:
                ownership.set_offset(step.partition, self._readable(step), context.time_ms)
            if commit.release and commit.member_id:
                ownership.release(step.partition, context.stamp)
        if not commit.keep:
            self._groups.set_metadata((group.topics[s.topic_id], s.partition, s.metadata) for s in steps)
        group.has_committed = True
        if not group.members:
            group.emptied_ms = context.time_ms
        self._groups.change(group, moves=commit.release)
        return OffsetsCommitted()

    def _seek(self, seek: entry_pb2.SeekGroup, group: Group, context: Context) -> GroupSought:
        steps = self._kept_steps(group, seek.topics)
        for step in steps:
            ownership = group.topics[step.topic_id]
            ownership.set_offset(step.partition, self._readable(step), context.time_ms)
            was_stopped = ownership.stopped_at.pop(step.partition, None) is not None
            owner, waiting = ownership.owners[step.partition], ownership.pending[step.partition]
            if owner or group.kind == entry_pb2.GROUP_QUEUE:
                ownership.settled.pop(step.partition, None)
                ownership.grant(step.partition, owner, context.stamp)
                ownership.pending[step.partition] = waiting
            elif was_stopped:
                group.regroup(context)  # it can be given out again
        for step in steps[-MAX_EVENTS:]:  # earlier events would be dropped at once
            group.tell(
                context,
                "sought",
                group.topics[step.topic_id].owners[step.partition],
                topic_id=step.topic_id,
                partition=step.partition,
                partitions=1,
                reason=f"to offset {step.offset}",
            )
        group.emptied_ms = context.time_ms
        self._groups.change(group)
        return GroupSought(context.stamp)

    def _kept_steps(self, group: Group, topics: _Offsets) -> list[_Step]:
        """Return the offsets of a request, and have the group keep their topics."""
        steps = list(_steps(topics))
        self._groups.add_topics(group, dict.fromkeys(step.topic_id for step in steps))
        return steps

    def _readable(self, step: _Step) -> int:
        """Return the offset, or the first one that can still be read."""
        topic = self._topics.with_id(step.topic_id)
        assert topic is not None, f"topic {step.topic_id} was checked"
        return max(step.offset, topic.partitions[step.partition].start_offset)


def _steps(topics: _Offsets) -> Iterator[_Step]:
    """Yield the offsets of a request, one by one."""
    for each in topics:
        granted = each.granted_at or repeat(0)
        metadata = each.metadata or repeat("")
        rows = zip(repeat(each.topic_id), each.partitions, each.offsets, granted, metadata, strict=False)
        yield from map(tuple.__new__, repeat(_Step), rows)  # as _Step._make, without a Python call for each


def _why_bad(topic: Topic, step: _Step) -> Refused | None:
    if step.partition >= len(topic.partitions):
        return unknown_partition(topic, step.partition)
    end = topic.partitions[step.partition].next_offset
    if len(step.metadata.encode()) > MAX_METADATA_BYTES:
        problem = f"metadata: at most {MAX_METADATA_BYTES} bytes"
    elif step.offset > end:
        problem = f"offset: at most {end}, got {step.offset}"
    else:
        return None
    return Refused(Reason.BAD_REQUEST, f"{topic.name}/{step.partition}: {problem}")


def _why_not_owner(group: Group, member_id: int, topic: Topic, step: _Step) -> Refused | None:
    """Return why a member may not commit there, or why no one may without being a member."""
    ownership = group.topics.get(topic.topic_id)
    owner = ownership.owners[step.partition] if ownership is not None else 0
    granted_at = ownership.granted_at[step.partition] if ownership is not None else 0
    if owner == member_id and (not member_id or granted_at == step.granted_at):
        return None
    return _fenced(group, f"{topic.name}/{step.partition}", owner, granted_at)


def _fenced(group: Group, place: str, owner: int, since: int) -> Refused:
    member = group.members.get(owner)
    who = f"{member.label} has it" if member is not None else "no one has it"
    metadata = (("place", place), ("owner", str(owner)), ("since", str(since)))
    problem = f"group {group.name}: {place} is not this member's any more: {who}"
    return Refused(Reason.FENCED_MEMBER, problem, metadata)
