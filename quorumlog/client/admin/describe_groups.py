"""Descriptions of consumer groups and queues, and their conversion from and to messages."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal, TypeAlias, get_args

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import INT64_MAX, OFFSET_MAX, UINT32_MAX, text, whole_number
from quorumlog.client.base.topic_partition import Offsets, TopicPartition, parse_partition
from quorumlog.client.consumer.group.options import start_settings
from quorumlog.client.consumer.starts import Start, parse_start
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import topic_of
from quorumlog.proto.protocol import FOR_EVER_MS, HANDLER_TIMEOUT_MS, MAX_ATTEMPTS

Assignor: TypeAlias = Literal["sticky", "range"]
GroupKind: TypeAlias = Literal["ordered", "queue", "kafka"]


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A consumer group in the result of list_groups(). `lag` is the number of uncommitted records."""

    name: str
    members: int
    partitions: int
    lag: int
    kind: GroupKind = "ordered"
    has_lag: bool = True  #: False if `lag` is only a lower bound: see `Group.has_lag`.


@dataclass(frozen=True, slots=True)
class GroupMember:
    """A member of a consumer group."""

    member_id: int
    client_id: str
    host: str
    instance_id: str
    identity: str  #: The name in its certificate; empty if it presented none.
    topics: tuple[str, ...]
    session_timeout_ms: int
    joined_ms: int

    @property
    def name(self) -> str:
        """A display name: the instance id, or else "client_id@host"."""
        return self.instance_id or f"{self.client_id or 'consumer'}@{self.host}"


@dataclass(frozen=True, slots=True)
class GroupPartition:
    """A group's progress in one partition. `offset`, `start` and `end` are read at the same moment."""

    topic: str
    partition: int
    offset: int | None  #: The committed offset; None if the partition was never assigned.
    start: int
    end: int
    committed_ms: int  #: When the offset was committed, in milliseconds since the Unix epoch.
    member_id: int  #: The partition's owner; 0 if it is unassigned.
    next_member_id: int  #: The next owner, once the current one releases it; 0 if no move is pending.
    granted_at: int  #: A fencing token for external systems, which increases with each new owner.
    metadata: str
    stopped_at: int | None  #: The offset of a missing record at which the group waits for a seek.
    done: int = 0  #: In a queue, the number of completed jobs after `offset`.
    failed: int = 0  #: The number of failed jobs that are being retried.
    stuck: int = 0  #: How many of those have used all attempts, in a queue without a dead-letter topic.
    waiting_since_ms: int = 0  #: The append time of the oldest unprocessed record; 0 if there is none.
    has_lag: bool = True  #: False if there are records, but a Kafka group has no offset among them.
    reopened: int = 0  #: In a queue, the delayed or redriven jobs that are due.

    @property
    def lag(self) -> int:
        """The number of unprocessed records."""
        ahead = self.end - max(self.start, self.offset or 0) - self.done
        return max(0, ahead) + self.reopened if self.has_lag else 0


@dataclass(frozen=True, slots=True)
class GroupEvent:
    """An event in a group's history, such as a member joining or a partition being reassigned."""

    time_ms: int
    kind: str
    member: str
    topic: str
    partition: int  #: The first affected partition.
    partitions: int  #: The number of affected partitions, which may be 0.
    reason: str


@dataclass(frozen=True, slots=True)
class Group:
    """A consumer group or queue as one node sees it."""

    name: str
    start: str  #: Where partitions without an offset begin: "earliest", "latest" or a time.
    assignor: Assignor
    #: Deleted after this long unused. 0: never; None: only once it no longer needs its offsets.
    expires_after_ms: int | None
    members: tuple[GroupMember, ...]
    partitions: tuple[GroupPartition, ...]  #: Sorted by topic and partition.
    events: tuple[GroupEvent, ...]  #: The recent events, oldest first.
    kind: GroupKind = "ordered"
    queue: QueueSettings | None = None  #: None unless the group is a queue.
    stall_ms: int = 0  #: A consumer that has not polled for this long loses its partitions; 0 disables this.

    @property
    def lag(self) -> int:
        """The number of unprocessed records, excluding a queue's delayed jobs."""
        return sum(partition.lag for partition in self.partitions)

    @property
    def has_lag(self) -> bool:
        """False if `lag` is only a lower bound: a partition has none, or no consumer has named a topic."""
        return bool(self.partitions) and all(each.has_lag for each in self.partitions)

    @property
    def offsets(self) -> dict[TopicPartition, int]:
        """The committed offsets."""
        return {
            TopicPartition(each.topic, each.partition): each.offset
            for each in self.partitions
            if each.offset is not None
        }


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """A queue's settings and counters; see configure_group(). In a limit, 0 means unlimited."""

    max_attempts: int
    dead_letters: str  #: The dead-letter topic; if empty, jobs are retried indefinitely.
    handler_timeout_ms: int
    max_in_flight: int
    max_per_second: int
    max_age_ms: int
    weights: Mapping[str, int]
    paused_for_ms: int | None  #: 0 if the queue is not paused; None if it is paused until resumed.
    pause_reason: str
    #: The number of jobs that are not due yet: sent with a delay, or waiting for a retry. None if it is
    #: unknown: without a leader, before the first worker, or behind a long backlog.
    delayed: int | None
    dead: int  #: The number of jobs that were dead-lettered or terminated, and not redriven.
    expired: int
    stop_reason: str = ""  #: How the circuit breaker, a limit or a fault keeps jobs from workers, if it does.


def group_of(message: service_pb2.DescribeGroupResponse) -> Group:
    """Convert a protobuf message to a Group, without a queue's hidden topic."""
    hidden = topic_of(message.group_id)
    return Group(
        name=message.name,
        start=_start_of(message.settings),
        assignor="range" if message.settings.assignor == "range" else "sticky",
        expires_after_ms=(
            message.settings.expires_after_ms if message.settings.HasField("expires_after_ms") else None
        ),
        members=tuple(map(_member_of, message.members)),
        partitions=tuple(
            replace(
                _partition_of(each),
                reopened=each.reopened,
                has_lag=each.HasField("offset")
                or message.kind != entry_pb2.GROUP_CLASSIC
                or each.start == each.end,
            )
            for each in message.partitions
            if each.topic != hidden
        ),
        events=tuple(
            GroupEvent(
                each.time_ms,
                each.kind,
                each.member,
                each.topic,
                each.partition,
                each.partitions,
                each.reason,
            )
            for each in message.events
            if each.topic != hidden
        ),
        kind=kind_of(message.kind),
        queue=_queue_of(message) if message.kind == entry_pb2.GROUP_QUEUE else None,
        stall_ms=message.settings.stall_ms,
    )


def kind_of(kind: int) -> GroupKind:
    """Convert a protobuf group type to its name: "ordered", "queue" or "kafka"."""
    if kind == entry_pb2.GROUP_CLASSIC:
        return "kafka"
    return "queue" if kind == entry_pb2.GROUP_QUEUE else "ordered"


def _queue_of(message: service_pb2.DescribeGroupResponse) -> QueueSettings:
    settings = message.settings
    return QueueSettings(
        max_attempts=settings.max_attempts or MAX_ATTEMPTS,
        dead_letters=message.dead_letters,
        handler_timeout_ms=settings.handler_timeout_ms or HANDLER_TIMEOUT_MS,
        max_in_flight=settings.max_in_flight,
        max_per_second=settings.max_per_second,
        max_age_ms=settings.max_age_ms,
        weights=dict(settings.weights),
        paused_for_ms=None if settings.paused_for_ms == FOR_EVER_MS else settings.paused_for_ms,
        pause_reason=settings.pause_reason,
        delayed=message.jobs.delayed if message.jobs.group_id and not message.jobs.delayed_unknown else None,
        dead=max(0, sum(each.dead - each.redriven for each in message.given_up)),
        expired=sum(each.expired for each in message.given_up),
        stop_reason=message.jobs.stop_reason,
    )


def lanes_of(message: service_pb2.DescribeGroupResponse) -> list[service_pb2.GroupPartition]:
    """Return the partitions of the hidden topic in which a queue's jobs wait below feature level 8."""
    hidden = topic_of(message.group_id)
    return [each for each in message.partitions if each.topic == hidden]


def changed_settings(
    before: entry_pb2.GroupSettings,
    start: Start | None,
    assignor: Assignor | None,
    expires_after_ms: int | Literal["default"] | None,
    stall_ms: int | None,
) -> entry_pb2.GroupSettings:
    """Return a group's settings with these changes. Raises UnknownOption."""
    settings = entry_pb2.GroupSettings()
    settings.CopyFrom(before)
    if start is not None:
        settings.ClearField("start")
        settings.MergeFrom(start_settings(parse_start(start)))
    if assignor is not None:
        if assignor not in get_args(Assignor):
            raise errors.UnknownOption(f"assignor: expected 'sticky' or 'range', got {assignor!r}")
        settings.assignor = assignor
    if expires_after_ms == "default":
        settings.ClearField("expires_after_ms")
    elif expires_after_ms is not None:
        settings.expires_after_ms = whole_number("expires_after_ms", expires_after_ms, 0, INT64_MAX)
    if stall_ms is not None:
        settings.stall_ms = whole_number("stall_ms", stall_ms, 0, INT64_MAX)
    return settings


def change_queue(
    settings: entry_pb2.GroupSettings, weights: Mapping[str, int] | None, **numbers: int | None
) -> None:
    """Apply changes to a queue's settings; None leaves one unchanged. Raises InvalidRequest, WrongType."""
    for name, value in numbers.items():
        if value is not None:
            most = UINT32_MAX if name.startswith("max_") and name != "max_age_ms" else INT64_MAX
            setattr(settings, name, whole_number(name, value, 0, most))
    if weights is not None:
        settings.weights.clear()
        for topic, weight in weights.items():
            settings.weights[text("weights", topic)] = whole_number("weights", weight, 1, 1_000_000)


def wire_offsets(offsets: Offsets) -> list[service_pb2.GroupOffset]:
    """Convert offsets to their protobuf form. Raises UnknownOption."""
    return [
        service_pb2.GroupOffset(
            topic=partition.topic,
            partition=partition.partition,
            offset=whole_number("offset", offset, 0, OFFSET_MAX),
        )
        for partition, offset in ((parse_partition(each), offset) for each, offset in offsets.items())
    ]


def _start_of(settings: entry_pb2.GroupSettings) -> str:
    if settings.HasField("start_time_ms"):
        return dt.datetime.fromtimestamp(settings.start_time_ms / 1000, dt.UTC).isoformat()
    return "latest" if settings.latest else "earliest"


def _member_of(member: entry_pb2.GroupMember) -> GroupMember:
    return GroupMember(
        member.member_id,
        member.client_id,
        member.host,
        member.instance_id,
        member.identity,
        tuple(member.topics),
        member.lease_ms,
        member.joined_ms,
    )


def _partition_of(each: service_pb2.GroupPartition) -> GroupPartition:
    return GroupPartition(
        topic=each.topic,
        partition=each.partition,
        offset=each.offset if each.HasField("offset") else None,
        start=each.start,
        end=each.end,
        committed_ms=each.commit_ms,
        member_id=each.member_id,
        next_member_id=each.next_member_id,
        granted_at=each.granted_at,
        metadata=each.metadata,
        stopped_at=each.stopped_at if each.HasField("stopped_at") else None,
        done=each.done,
        failed=each.failed,
        stuck=each.stuck,
        waiting_since_ms=each.waiting_since_ms,
    )
