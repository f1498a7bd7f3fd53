"""One consumer group: its members, partitions and events."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from copy import deepcopy
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final, NamedTuple

from quorumlog.node.machine.group.history import Event, History, events_of, history_of, with_event
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.part import Context
from quorumlog.node.machine.topics import Topic
from quorumlog.proto import entry_pb2

MAX_REASON_BYTES: Final = 200


class Member(NamedTuple):
    """One consumer in a group. It is immutable, because snapshots that are being written refer to it."""

    member_id: int  # the stamp of its join
    uuid: bytes
    instance_id: str
    client_id: str
    identity: str
    host: str
    topics: tuple[str, ...]
    globs: tuple[str, ...]
    lease_ms: int
    joined_ms: int
    # In a Kafka group:
    kafka_id: str = ""
    rebalance_ms: int = 0
    # In a classic one:
    metadata: bytes = b""
    assignment: bytes = b""
    # In an incremental one; entry.proto describes them:
    matched: int = 0
    regex: str = ""
    assignor: str = ""
    rack: str = ""
    epoch: int = 0
    previous_epoch: int = 0
    announced: int = 0
    acknowledged: int = 0
    has_deleted: bool = False

    @property
    def label(self) -> str:
        """The member's display name: its instance id, or else client_id@host."""
        return self.instance_id or f"{self.client_id}@{self.host}"

    @property
    def size(self) -> int:
        """The total length of this consumer's ids, subscription, metadata and assignment."""
        texts = *self.globs, self.client_id, self.identity, self.host, self.kafka_id, self.regex, self.rack
        return len("".join(self.topics + texts)) + len(self.metadata) + len(self.assignment)

    @property
    def named_topics(self) -> tuple[str, ...]:
        """The subscribed topics without the matches of `regex`."""
        return self.topics[: len(self.topics) - self.matched]

    @property
    def subscription(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """The subscribed topic names and patterns."""
        return self.topics, self.globs

    @classmethod
    def joining(cls, member_id: int, join: entry_pb2.JoinGroup, joined_ms: int) -> Member:
        """Create a group member from a JoinGroup operation."""
        return cls(
            member_id,
            join.uuid,
            join.instance_id,
            join.client_id,
            join.identity,
            join.host,
            tuple(join.topics),
            tuple(join.globs),
            join.lease_ms,
            joined_ms,
        )

    @classmethod
    def of(cls, state: entry_pb2.GroupMember) -> Member:
        """Return the member that a snapshot describes."""
        member = cls._make(attrgetter(*cls._fields)(state))
        return member._replace(topics=tuple(state.topics), globs=tuple(state.globs))

    def to_state(self) -> entry_pb2.GroupMember:
        """Return the member as a protobuf message for a snapshot."""
        return entry_pb2.GroupMember(**self._asdict())


class TopicChange(NamedTuple):
    """A topic deletion or an increase of its partition count, to be applied to the groups that read it.

    Groups without members apply the change later, at their next use. It stores the sequence number and time
    of the command that caused it, so that the delay does not affect the result.
    """

    topic_id: int
    partitions: int  # the new count; 0 for a deleted topic
    stamp: int
    time_ms: int


class FrozenGroup:
    """An immutable copy of a consumer group for snapshots. It is serialized on first use, and cached."""

    __slots__ = ("_content",)

    def __init__(
        self, head: entry_pb2.GroupState, topics: dict[int, Ownership], history: History = ()
    ) -> None:
        self._content: tuple[entry_pb2.GroupState, dict[int, Ownership], History] | bytes
        self._content = head, topics, history

    def fragment(self) -> bytes:
        """Serialize this consumer group as protobuf bytes, which are concatenated into a snapshot."""
        content = self._content
        if not isinstance(content, bytes):
            head, topics, history = content
            snapshot = entry_pb2.StateSnapshot(groups=[head])
            (state,) = snapshot.groups
            state.topics.extend(topics[topic_id].to_state(topic_id) for topic_id in sorted(topics))
            events = events_of(history)
            for time_ms, stamp, kind, member_id, topic_id, partition, partitions, reason in events:
                state.events.add(
                    time_ms=time_ms,
                    stamp=stamp,
                    kind=kind,
                    member_id=member_id,
                    topic_id=topic_id,
                    partition=partition,
                    partitions=partitions,
                    reason=reason,
                )
            content = self._content = snapshot.SerializeToString(deterministic=True)
        return content


class PatchedGroup(NamedTuple):
    """A consumer group captured for a snapshot, with topic changes to apply when it is serialized."""

    base: FrozenGroup
    changes: tuple[TopicChange, ...]

    @classmethod
    def of(cls, frozen: FrozenGroup | PatchedGroup, changes: tuple[TopicChange, ...]) -> PatchedGroup:
        """Combine a group's immutable copy with topic deletions and new partitions that happened later."""
        if isinstance(frozen, PatchedGroup):
            return cls(frozen.base, frozen.changes + changes)
        return cls(frozen, changes)

    def fragment(self) -> bytes:
        """Apply the pending topic changes to a copy of the group, and serialize it for a snapshot."""
        group = Group.of(entry_pb2.StateSnapshot.FromString(self.base.fragment()).groups[0])
        group.deferred = self.changes
        return group.freeze().fragment()


@dataclass(slots=True, eq=False)
class Group:
    """The replicated state of one consumer group or queue. Call Groups.change after modifying it.

    For speed, a group without members is not updated when a topic is deleted or gets more partitions. The
    update is deferred until the group is looked up or its `topics` are read, so callers never see old state.
    """

    group_id: int  # the stamp of its creation
    name: str
    kind: entry_pb2.GroupKind
    settings: entry_pb2.GroupSettings
    creator: str
    epoch: int  # stamp of the last change of members, subscriptions or assignment
    generation: int = 0
    emptied_ms: int = 0
    has_committed: bool = False
    members: dict[int, Member] = field(default_factory=dict)  # ascending: ids rise
    stored_topics: dict[int, Ownership] = field(default_factory=dict)  # without the deferred changes
    deferred: tuple[TopicChange, ...] = ()
    history: History = ()
    # The last generation of Kafka consumers; replaced, never modified.
    classic: entry_pb2.Generation | None = None
    is_incremental: bool = False  # a Kafka group whose last members used the consumer protocol (KIP-848)
    paused_stamp: int = 0  # of the command that paused the queue
    paused_ms: int = 0
    # Without the deferred changes; any other change resets it to None.
    frozen: FrozenGroup | PatchedGroup | None = None

    @property
    def topics(self) -> dict[int, Ownership]:
        """The owners and committed offsets of the group's partitions, by topic id in ascending order."""
        if self.deferred:
            self.catch_up()
        return self.stored_topics

    @topics.setter
    def topics(self, topics: dict[int, Ownership]) -> None:
        assert not self.deferred, f"group {self.name}: catch_up() must be called before its topics are set"
        self.stored_topics = topics

    @property
    def events(self) -> list[Event]:
        """The group's latest events, oldest first."""
        return list(map(Event._make, events_of(self.history)))

    def catch_up(self) -> None:
        """Apply the topic deletions and partition additions that were deferred while the group was idle."""
        changes, self.deferred = self.deferred, ()
        if changes and self.frozen is not None:
            self.frozen = PatchedGroup.of(self.frozen, changes)
        for change in changes:
            if change.partitions:
                self._grow(change)
            else:
                self._forget(change.topic_id)

    def _forget(self, topic_id: int) -> None:
        ownership = self.stored_topics.pop(topic_id)
        if self.is_incremental:
            for owner, granted_at in zip(ownership.owners, ownership.granted_at, strict=True):
                if owner and granted_at <= self.members[owner].acknowledged:
                    self.members[owner] = self.members[owner]._replace(has_deleted=True)

    def _grow(self, change: TopicChange) -> None:
        ownership = self.stored_topics[change.topic_id]
        ownership.grow(change.partitions, change.stamp, None if self.is_kafka else change.time_ms)
        self.bump_epoch(change)

    def with_uuid(self, uuid: bytes) -> Member | None:
        return next((member for member in self.members.values() if member.uuid == uuid), None)

    def with_kafka_id(self, kafka_id: str) -> Member | None:
        return next((member for member in self.members.values() if member.kafka_id == kafka_id), None)

    def instance(self, instance_id: str) -> Member | None:
        """Return the static member with this instance id."""
        if not instance_id:
            return None
        return next((each for each in self.members.values() if each.instance_id == instance_id), None)

    @property
    def is_kafka(self) -> bool:
        """Whether it is a group of Kafka consumers, so that Kafka's rules apply to its offsets."""
        return self.kind == entry_pb2.GROUP_CLASSIC

    @property
    def is_classic(self) -> bool:
        """Whether it is a group of Kafka consumers that assign the partitions themselves."""
        return self.is_kafka and not self.is_incremental

    @property
    def assignor(self) -> str:
        """The assignor that most members ask for, or else that of the group's settings."""
        votes = Counter(each.assignor for each in self.members.values() if each.assignor)
        return votes.most_common(1)[0][0] if votes else self.settings.assignor

    @property
    def is_idle(self) -> bool:
        """Whether it is a consumer group without members. A queue is never idle."""
        return not self.members and self.kind != entry_pb2.GROUP_QUEUE

    @property
    def partition_count(self) -> int:
        return sum(map(len, self.topics.values()))

    def lag(self, topic: Topic) -> list[int]:
        """Return the group's lag in each partition of a topic."""
        ownership = self.topics[topic.topic_id]
        lags = []
        for partition, stored in zip(topic.partitions, ownership.offsets, strict=True):
            if stored <= partition.start_offset:  # `stored` is the offset plus one
                lags.append(partition.next_offset - partition.start_offset)
            elif stored <= partition.next_offset:
                lags.append(partition.next_offset - stored + 1)
            else:  # a Kafka group's offset may even lie beyond the end
                lags.append(0)
        if self.is_kafka:  # without a commit, only the consumer knows where it began
            return [lag if stored else 0 for lag, stored in zip(lags, ownership.offsets, strict=True)]
        for number, settled in ownership.settled.items():
            lags[number] -= settled.done_count
        for number, waiting in ownership.timers.waiting.items() if ownership.timers is not None else ():
            lags[number] += waiting.ready
        return lags

    def bump_epoch(self, context: Context | TopicChange, changes: int = 1) -> None:
        """Advance the group's epoch, because its members, subscriptions or assignment changed."""
        self.epoch = context.stamp
        self.generation += changes

    def add_event(self, context: Context, kind: str, member_id: int = 0, **details: int | str) -> None:
        """Add an event to the group's bounded history. `details` are the other fields of Event."""
        reason = str(details.pop("reason", ""))
        shortened = reason.encode()[:MAX_REASON_BYTES].decode(errors="ignore")
        place = {name: int(value) for name, value in details.items()}
        event = Event(context.time_ms, context.stamp, kind, member_id, reason=shortened, **place)
        self.history = with_event(self.history, event)

    def remove(self, member_ids: Collection[int], context: Context) -> None:
        """Remove members. Each of their partitions goes to the member that waits for it, if any."""
        for ownership in self.topics.values():
            for partition, waiting in enumerate(ownership.pending):
                if waiting in member_ids:
                    self.cancel_move(ownership, partition)
            for partition, owner in enumerate(ownership.owners):
                if owner in member_ids:
                    if ownership.pending[partition] == owner:
                        ownership.pending[partition] = 0
                    ownership.release(partition, context.stamp)
        for member_id in member_ids:
            del self.members[member_id]
        if not self.members:
            self.emptied_ms = context.time_ms

    def cancel_move(self, ownership: Ownership, partition: int) -> None:
        """Leave a partition with its owner. A Kafka consumer may be revoking it, so it is assigned anew."""
        if ownership.pending[partition]:
            ownership.pending[partition] = ownership.owners[partition] if self.is_incremental else 0

    def freeze(self) -> FrozenGroup:
        """Return an immutable copy of the current state."""
        self.catch_up()
        if not isinstance(self.frozen, FrozenGroup):
            head = entry_pb2.GroupState(
                group_id=self.group_id,
                name=self.name,
                kind=self.kind,
                settings=self.settings,
                creator=self.creator,
                epoch=self.epoch,
                generation=self.generation,
                emptied_ms=self.emptied_ms,
                has_committed=self.has_committed,
                classic=self.classic,
                is_incremental=self.is_incremental,
                paused_stamp=self.paused_stamp,
                paused_ms=self.paused_ms,
                members=[member.to_state() for member in self.members.values()],
            )
            topics = {topic_id: ownership.copy() for topic_id, ownership in self.topics.items()}
            self.frozen = FrozenGroup(head, topics, self.history)
        return self.frozen

    @classmethod
    def of(cls, state: entry_pb2.GroupState) -> Group:
        """Return the group that a snapshot describes."""
        settings = entry_pb2.GroupSettings()
        settings.CopyFrom(state.settings)  # copy it: a reference would keep the whole snapshot in memory
        made = cls(
            state.group_id,
            state.name,
            state.kind,
            settings,
            state.creator,
            state.epoch,
            state.generation,
            state.emptied_ms,
            state.has_committed,
        )
        made.classic = deepcopy(state.classic) if state.HasField("classic") else None
        made.is_incremental = state.is_incremental
        made.paused_stamp, made.paused_ms = state.paused_stamp, state.paused_ms
        made.members = {each.member_id: Member.of(each) for each in state.members}
        made.topics = {each.topic_id: Ownership.of(each) for each in state.topics}
        made.history = history_of(map(attrgetter(*Event._fields), state.events))
        return made
