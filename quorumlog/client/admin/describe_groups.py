"""Consumer groups, as an operator sees them."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias, get_args

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import INT64_MAX, OFFSET_MAX, UINT32_MAX, text, whole_number
from quorumlog.client.base.topic_partition import Offsets, TopicPartition, parse_partition
from quorumlog.client.consumer.group.options import start_settings
from quorumlog.client.consumer.starts import Start, parse_start
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import PREFIX, READY
from quorumlog.proto.protocol import FOR_EVER_MS, HANDLER_TIMEOUT_MS, MAX_ATTEMPTS

Assignor: TypeAlias = Literal["sticky", "range"]
GroupKind: TypeAlias = Literal["ordered", "queue"]


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A consumer group in a list. `lag`: how many records it has not committed yet."""

    name: str
    members: int
    partitions: int
    lag: int
    kind: GroupKind = "ordered"


@dataclass(frozen=True, slots=True)
class GroupMember:
    """A consumer in a group."""

    member_id: int
    client_id: str
    host: str
    instance_id: str
    identity: str  # of its certificate; empty: it showed none
    topics: tuple[str, ...]
    session_timeout_ms: int
    joined_ms: int

    @property
    def name(self) -> str:
        """What people call it."""
        return self.instance_id or f"{self.client_id or 'consumer'}@{self.host}"


@dataclass(frozen=True, slots=True)
class GroupPartition:
    """A partition in a group; offsets and ends are of the same moment."""

    topic: str
    partition: int
    offset: int | None  # where the group goes on; None: no consumer had the partition yet
    start: int
    end: int
    committed_ms: int  # when the offset was committed
    member_id: int  # who reads it; 0: no one
    next_member_id: int  # who gets it when the member has given it back; 0: it stays
    granted_at: int  # rises with each change of the member: a fence for other systems
    metadata: str
    stopped_at: int | None  # the record at this offset is gone, and the group waits for a seek
    done: int = 0  # of a queue: records above `offset` that are done
    failed: int = 0  # that have failed, and are tried again
    stuck: int = 0  # of these, how many have failed as often as they may: there is no topic for dead letters
    waiting_since_ms: int = 0  # when the first record was appended that is not done; 0: there is none

    @property
    def lag(self) -> int:
        """How many records are not done yet."""
        return self.end - (self.start if self.offset is None else self.offset) - self.done


@dataclass(frozen=True, slots=True)
class GroupEvent:
    """Something that happened in a group."""

    time_ms: int
    kind: str
    member: str
    topic: str
    partition: int  # the first
    partitions: int  # how many; 0: it concerns none
    reason: str


@dataclass(frozen=True, slots=True)
class Group:
    """A consumer group as one node sees it."""

    name: str
    start: str  # of partitions without an offset: "earliest", "latest", or a time
    assignor: Assignor
    # Deleted when it was not used for so long; 0: never; None: 30 days, or 1 if it never had a partition.
    expires_after_ms: int | None
    members: tuple[GroupMember, ...]
    partitions: tuple[GroupPartition, ...]  # by topic and number
    events: tuple[GroupEvent, ...]  # the last ones, oldest first
    kind: GroupKind = "ordered"
    queue: QueueSettings | None = None  # None: it is none
    # Partitions go to others when their consumer's program has asked for no record for so long; 0: never.
    stall_ms: int = 0

    @property
    def lag(self) -> int:
        """How many records are not done yet, without the delayed jobs of a queue."""
        return sum(partition.lag for partition in self.partitions)

    @property
    def offsets(self) -> dict[TopicPartition, int]:
        """Where the group goes on."""
        return {
            TopicPartition(each.topic, each.partition): each.offset
            for each in self.partitions
            if each.offset is not None
        }


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """Settings and totals of a queue; 0: no limit."""

    max_attempts: int
    dead_letters: str  # topic; empty: records are tried on
    handler_timeout_ms: int
    max_in_flight: int
    max_per_second: int
    max_age_ms: int
    weights: Mapping[str, int]
    paused_for_ms: int | None  # None: until it is resumed; 0: it is not paused
    pause_reason: str
    delayed: int  # jobs that were sent with a delay, and wait
    dead: int  # records that went to the dead letters, or were ended
    expired: int


def group_of(message: service_pb2.DescribeGroupResponse) -> Group:
    """Return the value for a message."""
    return Group(
        name=message.name,
        start=_start_of(message.settings),
        assignor="range" if message.settings.assignor == "range" else "sticky",
        expires_after_ms=(
            message.settings.expires_after_ms if message.settings.HasField("expires_after_ms") else None
        ),
        members=tuple(map(_member_of, message.members)),
        partitions=tuple(
            _partition_of(each) for each in message.partitions if not _is_lane(each.topic, each.partition)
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
        ),
        kind="queue" if message.kind == entry_pb2.GROUP_QUEUE else "ordered",
        queue=_queue_of(message) if message.kind == entry_pb2.GROUP_QUEUE else None,
        stall_ms=message.settings.stall_ms,
    )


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
        delayed=sum(
            _partition_of(each).lag for each in message.partitions if _is_lane(each.topic, each.partition)
        ),
        dead=sum(each.dead for each in message.given_up),
        expired=sum(each.expired for each in message.given_up),
    )


def _is_lane(topic: str, partition: int) -> bool:
    """Do delayed jobs wait there?"""
    return topic.startswith(PREFIX) and partition != READY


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
    """Change a queue's settings; None: it stays. Raises InvalidRequest, WrongType."""
    for name, value in numbers.items():
        if value is not None:
            most = UINT32_MAX if name.startswith("max_") and name != "max_age_ms" else INT64_MAX
            setattr(settings, name, whole_number(name, value, 0, most))
    if weights is not None:
        settings.weights.clear()
        for topic, weight in weights.items():
            settings.weights[text("weights", topic)] = whole_number("weights", weight, 1, 1_000_000)


def wire_offsets(offsets: Offsets) -> list[service_pb2.GroupOffset]:
    """Return offsets as requests have them. Raises UnknownOption."""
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
