"""Decides, on the leader, when members of native and incremental groups expire and who gets which partition.

The caller reports heartbeats, disconnects and applied changes, and proposes the operations that `decide`
returns. Each operation names the state that it is based on, such as the group's epoch. If that state has
changed, the state machine refuses the operation, and the group is evaluated again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from quorumlog.node.machine.group.group import Group, Member
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.group.incremental import HEARTBEATS
from quorumlog.node.machine.group.ownership import NO_ONE
from quorumlog.node.machine.result import Refused
from quorumlog.node.machine.topics import Topics
from quorumlog.node.service.group.assignors import ASSIGNORS, Owners, PartitionKey
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2

# A disconnected member reconnects within this time, unless its process has ended.
GONE_S: Final = 5.0
# Members that start together are assigned together: the delay after the last join, and the maximum delay
# after the first.
GATHER_S: Final = 0.2
GATHER_S_MAX: Final = 2.0
GIVE_BACK_S: Final = 60.0
MOVES_MAX: Final = 2_048  # in one entry: applying it and telling the members takes about 15 ms
_TOPICS_MAX: Final = 512  # in one entry: applying a topic costs as much as ten moves
_RETRY_S: Final = 1.0  # the retry delay after a proposal that was not applied
_FULL_S: Final = 60.0  # the retry delay after an operation that exceeded the state's capacity
_STEP_S_MAX: Final = 1.0


class LeaseClock:
    """The clock for session timeouts. It advances by at most one second between two readings.

    A leader that was suspended or busy has received no heartbeats, and must not expire members for that.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seen = clock()
        self._now = 0.0

    def __call__(self) -> float:
        """Return the seconds since this clock was created, counting at most one second per reading."""
        seen = self._clock()
        self._now += min(max(0.0, seen - self._seen), _STEP_S_MAX)
        self._seen = seen
        return self._now


class Coordinator:
    """Expires members and assigns partitions, without I/O. Times come from a LeaseClock."""

    def __init__(self, groups: Groups, topics: Topics, subscribers: Subscribers) -> None:
        self._groups = groups
        self._topics = topics
        self._leases: dict[int, float] = {}  # member id -> when it ends
        self._due_s: dict[int, float] = {}  # group id -> next evaluation; idle groups are absent
        self._epochs: dict[int, tuple[int, float]] = {}  # of gathering groups: the epoch, and since when
        self._unsettled: dict[int, float] = {}  # group id -> since when it has needed a rebalance
        self._balanced: dict[int, object] = {}  # group id -> the state in which it last needed no move
        self.full: set[int] = set()  # ids of the groups whose last assignment exceeded a limit
        self._subscribers = subscribers
        # Group, place, grant -> when it is revoked.
        self._asked: dict[tuple[int, PartitionKey, int], float] = {}
        self._stalled: dict[int, set[int]] = {}  # group id -> ids of members that have stopped polling

    def start(self, now_s: float) -> None:
        """Start coordinating as the new leader, and give every member a full session timeout."""
        self._leases.clear()
        self._epochs.clear()
        self._unsettled.clear()
        self._balanced.clear()
        self.full.clear()
        self._asked.clear()
        self._stalled.clear()
        for group in self._groups.active():
            if group.is_classic:
                continue
            for member in group.members.values():
                self._leases[member.member_id] = now_s + member.lease_ms / 1000
            if group.members:
                self._due_s[group.group_id] = now_s

    def on_heartbeat(self, member: Member, now_s: float) -> None:
        """Restart a group member's session timeout."""
        self._leases[member.member_id] = now_s + member.lease_ms / 1000

    def on_poll_delay(self, group_id: int, member: Member, busy_ms: int, now_s: float) -> bool:
        """Record how long a member has not polled; return whether it became stalled or recovered."""
        group = self._groups.find(group_id)
        if isinstance(group, Refused):
            return False
        stalled = self._stalled.get(group_id, set())
        is_stalled = 0 < group.settings.stall_ms <= busy_ms
        if is_stalled == (member.member_id in stalled):
            return False
        self._stalled[group_id] = (stalled ^ {member.member_id}) & group.members.keys()
        self._due_s[group_id] = now_s
        return True

    def disconnected(self, member: Member, now_s: float) -> None:
        """Shorten a disconnected member's session timeout, unless it is static and may be restarting."""
        if not member.instance_id and member.member_id in self._leases:
            ends_s = min(self._leases[member.member_id], now_s + GONE_S)
            self._leases[member.member_id] = ends_s
            for group_id, at_s in self._due_s.items():
                group = self._groups.find(group_id)
                if isinstance(group, Group) and member.member_id in group.members:
                    self._due_s[group_id] = min(at_s, ends_s)

    def changed(self, group_id: int, now_s: float) -> None:
        """Schedule a group whose replicated state changed for a rebalance check, or forget a deleted one."""
        if isinstance(self._groups.find(group_id), Refused):
            self._due_s.pop(group_id, None)
            self._unsettled.pop(group_id, None)
            self._balanced.pop(group_id, None)
            self.full.discard(group_id)
            self._epochs.pop(group_id, None)
            self._stalled.pop(group_id, None)
        else:
            self._due_s[group_id] = now_s

    def topics_changed(self, now_s: float) -> None:
        """Retry unfinished rebalances after a topic change, which may have freed the capacity they need."""
        self._due_s.update(dict.fromkeys(self._unsettled, now_s))

    @property
    def next_s(self) -> float:
        """The earliest time at which a group must be checked for expired members or a rebalance."""
        return min(self._due_s.values(), default=float("inf"))

    def due(self, now_s: float) -> list[int]:
        """Return the ids of the groups to check now for expired members or a rebalance."""
        return [group_id for group_id, at_s in self._due_s.items() if at_s <= now_s]

    def decide(self, group_id: int, now_s: float) -> entry_pb2.Operation | None:
        """Return a group's next change to replicate, such as a member's expiry or an assignment, or None."""
        group = self._groups.find(group_id)
        if isinstance(group, Refused) or group.is_classic:  # its members assign the partitions themselves
            self._due_s.pop(group_id, None)
            return None
        self._due_s[group_id] = now_s + _RETRY_S  # also if this fails
        taking = self._fencing if group.is_incremental else self._taking
        operation = self._leaving(group, now_s) or taking(group, now_s) or self._taking_over(group)
        operation = operation or self._assignment(group, now_s)
        if operation is None and group.members:
            self._due_s[group_id] = self._next_due_s(group)
        elif operation is None:
            del self._due_s[group_id]
        return operation

    def is_assigning(self, group_id: int, now_s: float) -> bool:
        """Return whether a group may soon get a new assignment."""
        return group_id in self._unsettled or self._due_s.get(group_id, float("inf")) <= now_s

    def forget_former_members(self) -> None:
        """Drop the session timeouts of members that have left."""
        members = {member_id for group in self._groups.active() for member_id in group.members}
        self._leases = {member_id: at_s for member_id, at_s in self._leases.items() if member_id in members}

    def refused(self, group_id: int, now_s: float) -> None:
        """Postpone a group's next rebalance attempt, because the last one exceeded a cluster-wide limit."""
        if group_id in self._due_s:
            self._due_s[group_id] = now_s + _FULL_S
            self.full.add(group_id)

    def _next_due_s(self, group: Group) -> float:
        times = [self._leases[member_id] for member_id in group.members]
        times += [at_s for (group_id, _, _), at_s in self._asked.items() if group_id == group.group_id]
        if group.group_id in self._unsettled:
            times.append(self._settles_s(group))
        return min(times, default=float("inf"))

    # Expired members.

    def _leaving(self, group: Group, now_s: float) -> entry_pb2.Operation | None:
        for member in group.members.values():  # one that joined just now, and may have disconnected meanwhile
            self._leases.setdefault(member.member_id, now_s + min(GONE_S, member.lease_ms / 1000))
        gone = [member_id for member_id in group.members if self._leases[member_id] <= now_s]
        return _remove(group, gone, "its session timed out")

    # Partitions that were not released.

    def _taking(self, group: Group, now_s: float) -> entry_pb2.Operation | None:
        asked = {
            ((topic_id, partition), ownership.granted_at[partition]): GIVE_BACK_S
            for topic_id, ownership in group.topics.items()
            for partition, waiting in enumerate(ownership.pending)
            if waiting
        }
        late: dict[int, list[tuple[int, int]]] = {}
        for (topic_id, partition), granted_at in self._overdue(group, asked, now_s):
            late.setdefault(topic_id, []).append((partition, granted_at))
        return _take(group, late, f"not released within {GIVE_BACK_S:.0f} s")

    def _fencing(self, group: Group, now_s: float) -> entry_pb2.Operation | None:
        """Remove the Kafka consumers that hold up a partition for longer than their rebalance timeout."""
        asked: dict[tuple[PartitionKey, int], float] = {}
        for topic_id, ownership in group.topics.items():
            for partition, owner in enumerate(ownership.owners):
                member, granted_at = group.members.get(owner), ownership.granted_at[partition]
                if member and (
                    ownership.pending[partition] or (member.has_deleted and granted_at > member.announced)
                ):
                    # Taking a partition and revoking it each get the timeout, from the next heartbeat.
                    stage = granted_at if granted_at <= member.acknowledged else -granted_at
                    wait_ms = member.rebalance_ms + member.lease_ms / HEARTBEATS
                    asked[(topic_id, partition), stage] = wait_ms / 1000
        late = self._overdue(group, asked, now_s)
        owners = {group.topics[topic_id].owners[partition] for (topic_id, partition), _ in late}
        return _remove(group, sorted(owners), "it did not revoke its partitions within its rebalance timeout")

    def _overdue(
        self, group: Group, asked: Mapping[tuple[PartitionKey, int], float], now_s: float
    ) -> list[tuple[PartitionKey, int]]:
        """Start the timeouts of a group's new revocations, and return those that have ended."""
        ends = {key: self._asked.get((group.group_id, *key), now_s + wait_s) for key, wait_s in asked.items()}
        self._asked = {key: at_s for key, at_s in self._asked.items() if key[0] != group.group_id}
        self._asked |= {(group.group_id, *key): at_s for key, at_s in ends.items()}
        return [key for key, at_s in ends.items() if at_s <= now_s]

    def _taking_over(self, group: Group) -> entry_pb2.Operation | None:
        """Revoke the partitions of members that have stopped polling, if others can read them."""
        stalled = self._stalled.get(group.group_id)
        if not stalled:
            return None
        theirs: dict[int, list[tuple[int, int]]] = {}
        for topic_id, members in self._subscribers.of(group).items():
            ownership = group.topics.get(topic_id)
            if ownership is None or stalled.issuperset(members):
                continue
            for partition, owner in enumerate(ownership.owners):
                if owner in stalled:
                    theirs.setdefault(topic_id, []).append((partition, ownership.granted_at[partition]))
        seconds = group.settings.stall_ms / 1000
        return _take(group, theirs, f"its consumer has not polled for {seconds:g} s")

    # Assignment.

    def _assignment(self, group: Group, now_s: float) -> entry_pb2.Operation | None:
        group_id, basis = group.group_id, (group.epoch, self._topics.version)
        if group.is_incremental and self._balanced.get(group_id) == basis:  # it changes with every release
            return None
        if group_id in self._epochs and self._is_gathering(group, now_s):
            return None
        moves = self._moves(group)
        if not moves:
            self._unsettled.pop(group_id, None)
            self._epochs.pop(group_id, None)
            self.full.discard(group_id)
            self._balanced[group_id] = basis
            return None
        self._unsettled.setdefault(group_id, now_s)
        if self._is_gathering(group, now_s):
            return None
        del self._epochs[group_id]
        assignment = entry_pb2.AssignPartitions(group_id=group.group_id, expected_epoch=group.epoch)
        by_topic: dict[int, list[tuple[int, int]]] = {}
        for (topic_id, partition), member_id in sorted(moves.items())[:MOVES_MAX]:
            by_topic.setdefault(topic_id, []).append((partition, member_id))
        for topic_id, places in islice(by_topic.items(), _TOPICS_MAX):
            assignment.topics.add(
                topic_id=topic_id,
                partitions=[partition for partition, _ in places],
                members=[member_id for _, member_id in places],
            )
        return entry_pb2.Operation(assign_partitions=assignment)

    def _is_gathering(self, group: Group, now_s: float) -> bool:
        """Return whether an assignment that is due should wait for further members."""
        if self._epochs.get(group.group_id, (0, 0.0))[0] != group.epoch:
            self._epochs[group.group_id] = group.epoch, now_s
        return len(group.members) > 1 and now_s < self._settles_s(group)

    def _settles_s(self, group: Group) -> float:
        """Return when to rebalance: shortly after the group's last change, but within GATHER_S_MAX."""
        _, last_s = self._epochs[group.group_id]
        return min(last_s + GATHER_S, self._unsettled[group.group_id] + GATHER_S_MAX)

    def _moves(self, group: Group) -> Owners:
        """Return the group's partitions that must be assigned, or reassigned to another member."""
        read = self._subscribers.of(group)
        if stalled := self._stalled.get(group.group_id):
            read = {topic_id: _eligible(group, topic_id, read[topic_id], stalled) for topic_id in read}
        if group.kind == entry_pb2.GROUP_QUEUE:  # members share each partition, so it only needs a start
            return dict.fromkeys(self._subscribers.unread(group, read), 0)
        current = dict(_effective(group))
        partitions = {topic_id: self._subscribers.readable(group, topic_id) for topic_id in read}
        assign = ASSIGNORS.get(group.assignor, ASSIGNORS["sticky"])
        wanted = assign(partitions, read, current)
        moves = {place: member for place, member in wanted.items() if current.get(place, 0) != member}
        moves |= {place: 0 for place in current if place not in wanted}
        return moves


def _remove(group: Group, member_ids: Sequence[int], reason: str) -> entry_pb2.Operation | None:
    leaving = entry_pb2.LeaveGroup(group_id=group.group_id, member_ids=member_ids, reason=reason)
    return entry_pb2.Operation(leave_group=leaving) if member_ids else None


def _take(
    group: Group, places: Mapping[int, Sequence[tuple[int, int]]], reason: str
) -> entry_pb2.Operation | None:
    """Return the operation that revokes partitions, given by topic as (partition, generation) pairs."""
    if not places:
        return None
    topics = [
        entry_pb2.GrantedPartitions(
            topic_id=topic_id,
            partitions=[partition for partition, _ in pairs],
            granted_at=[granted_at for _, granted_at in pairs],
        )
        for topic_id, pairs in places.items()
    ]
    taking = entry_pb2.TakePartitions(group_id=group.group_id, topics=topics, reason=reason)
    return entry_pb2.Operation(take_partitions=taking)


def _eligible(group: Group, topic_id: int, members: list[int], stalled: Collection[int]) -> list[int]:
    """Return the members that may be assigned a topic's partitions: those that are still polling.

    If all have stalled, fall back to the current owners of its partitions, and then to all `members`.
    """
    owners = group.topics[topic_id].owners if topic_id in group.topics else ()
    able = [member for member in members if member not in stalled]
    return able or [member for member in members if member in owners] or members


def _effective(group: Group) -> Iterator[tuple[PartitionKey, int]]:
    """Yield each partition with the member that will own it once the current rebalance completes."""
    for topic_id, ownership in group.topics.items():
        for partition, owner in enumerate(ownership.owners):
            waiting = ownership.pending[partition]
            member = owner if not waiting else 0 if waiting == NO_ONE else waiting
            if member:
                yield (topic_id, partition), member
