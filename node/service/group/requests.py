"""Validation and conversion shared by group requests."""

from __future__ import annotations

from collections.abc import Iterable

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.result import GroupCreated
from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.throttle import lowest_limit
from quorumlog.node.service.authorization import require_changeable
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason


async def group_named(
    raft_group: RaftGroup, wanted: entry_pb2.CreateGroup, caller: Caller, timeout_s: float
) -> Group:
    """Return the group with this name, creating it from `wanted` if necessary. Only the leader calls it.

    Raises Refusal, raft.errors.
    """
    groups, name = raft_group.machine.groups, wanted.name
    found = groups.named(name)
    if found is not None:
        return found
    if wanted.kind == entry_pb2.GROUP_QUEUE:
        require_dead_letters(wanted.settings)
    identity = caller.identity
    wanted.creator = identity.name if identity is not None else ""
    if wanted.creator and any(quota.max_groups for quota in raft_group.machine.quotas):
        made = sum(group.creator == wanted.creator for group in groups)
        require_quota(raft_group, wanted.creator, "max_groups", made, "consumer groups")
    try:
        _, created = await propose_one(raft_group, entry_pb2.Operation(create_group=wanted), timeout_s)
        assert isinstance(created, GroupCreated), f"expected a GroupCreated result, got {created!r}"
    except Refusal as refusal:
        if refusal.refused.reason is not Reason.GROUP_EXISTS:
            raise
    found = groups.named(name)
    if found is None:
        raise Refusal(Reason.UNKNOWN_GROUP, f"group {name} was deleted right after its creation")
    return found


def require_dead_letters(settings: entry_pb2.GroupSettings) -> None:
    """Raise Refusal for a limit on attempts that could be kept only by dropping jobs."""
    if settings.max_attempts and not settings.dead_letters:
        problem = "max_attempts: needs dead_letters, the topic for jobs that have failed this often"
        raise Refusal(Reason.BAD_REQUEST, f"{problem}; with neither, jobs are retried indefinitely")


def require_quota(raft_group: RaftGroup, name: str, kind: str, count: int, what: str) -> None:
    """Raise Refusal if `count`, such as the number of a client's groups, has reached the client's quota."""
    limit, pattern = lowest_limit(raft_group.machine.quotas, name, kind)
    if limit and count >= limit:
        problem = f"client {name} has {count} {what}, the maximum that the quota for {pattern} allows"
        raise Refusal(Reason.BAD_REQUEST, problem)


def settings_of(
    given: entry_pb2.GroupSettings, dead_letters: str, raft_group: RaftGroup, caller: Caller
) -> entry_pb2.GroupSettings:
    """Return a group's settings, with the name of its dead-letter topic resolved to the topic's id.

    Raises Refusal if that topic does not exist, or if the caller may not produce to it.
    """
    settings = entry_pb2.GroupSettings()
    settings.CopyFrom(given)
    settings.dead_letters = 0
    if dead_letters:
        caller.calling(Method.PRODUCE).require(dead_letters)
        require_changeable(caller, raft_group.machine, dead_letters)
        settings.dead_letters = raft_group.reader.topic(dead_letters).topic_id
    return settings


def offsets_of(given: Iterable[service_pb2.GroupOffset]) -> list[entry_pb2.TopicOffsets]:
    """Group partition offsets by topic, into the TopicOffsets messages that log entries store."""
    rows: dict[int, list[tuple[int, int, int, str]]] = {}
    for each in given:
        rows.setdefault(each.topic_id, []).append(
            (each.partition, each.offset, each.granted_at, each.metadata)
        )
    topics = []
    for topic_id, of_topic in rows.items():
        partitions, offsets, granted_at, metadata = zip(*of_topic, strict=True)
        topics.append(
            entry_pb2.TopicOffsets(
                topic_id=topic_id,
                partitions=partitions,
                offsets=offsets,
                granted_at=granted_at if any(granted_at) else (),
                metadata=metadata if any(metadata) else (),
            )
        )
    return topics
