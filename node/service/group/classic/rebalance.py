"""Rebalancer: Kafka's classic group protocol for one group. No I/O; the time is an argument.

    EMPTY --join--> PREPARING --all have joined, or timeout--> COMPLETING --assignment replicated--> STABLE
                        ^------------- a member joins, leaves, expires or changes its metadata -----------'

JoinGroup and SyncGroup wait, so their outcomes go to callbacks. Each callback is called once.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple, TypeAlias

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.memberships import MAX_MEMBERS_PER_GROUP
from quorumlog.node.service.group.classic.subscriptions import CONSUMER, subscribed_topics

# The first rebalance waits this long after each join, so that members that start together share it.
GATHER_S: Final = 0.3
_GATHER_S_MAX: Final = 3.0


class State(StrEnum):
    """The state of a classic group. The values are Kafka's names."""

    EMPTY = "Empty"
    PREPARING = "PreparingRebalance"
    COMPLETING = "CompletingRebalance"
    STABLE = "Stable"


class GroupError(Exception):
    """A refusal in the group protocol. `code` is the name of Kafka's error code, in lower case."""

    def __init__(self, code: str) -> None:
        super().__init__(code)
        self.code = code


class JoinResult(NamedTuple):
    """The result of a JoinGroup. Only the group leader gets `members`: (id, instance id, metadata) each."""

    generation: int
    protocol: str
    leader: str
    members: list[tuple[str, str, bytes]]
    keeps_assignment: bool = False  # a static member has rejoined: nothing needs assigning


OnJoin: TypeAlias = Callable[[JoinResult | GroupError], None]
OnSync: TypeAlias = Callable[[bytes | GroupError], None]


@dataclass(slots=True)
class ClassicMember:
    """A Kafka consumer in the coordinator's memory, with its session deadline and pending requests."""

    kafka_id: str
    instance_id: str
    client_id: str
    host: str
    identity: str
    session_ms: int
    rebalance_ms: int
    protocols: dict[str, bytes]  # name -> metadata, the preferred one first
    assignment: bytes = b""
    topics: frozenset[str] = frozenset()  # subscribed and authorized
    expires_s: float = math.inf
    on_join: OnJoin | None = None
    on_sync: OnSync | None = None

    @property
    def size(self) -> int:
        """The size of the member's ids, metadata and assignment, in bytes."""
        texts = self.kafka_id, self.instance_id, self.client_id, *self.protocols
        return sum(map(len, texts)) + sum(map(len, self.protocols.values())) + len(self.assignment)

    def fail(self, code: str) -> None:
        """Fail the member's waiting requests."""
        callbacks, self.on_join, self.on_sync = (self.on_join, self.on_sync), None, None
        for callback in filter(None, callbacks):
            callback(GroupError(code))


@dataclass(slots=True)
class Rebalancer:
    """Runs Kafka's rebalance protocol (JoinGroup, SyncGroup, Heartbeat) for one group, without I/O.

    - A member gets its assignment only after the caller has replicated it and called `saved`.
    - A member does not expire while its JoinGroup or SyncGroup waits for a response.
    - The caller must call `tick` at the time `next_s`, which is never later than the next timeout.
    """

    state: State = State.EMPTY
    generation: int = 0
    protocol_type: str = ""
    protocol: str = ""
    leader: str = ""
    members: dict[str, ClassicMember] = field(default_factory=dict)
    unsaved: int = 0  # counts changes that wait for replication; 0: there is none
    next_s: float = math.inf
    _changes: int = 0
    _offered: dict[str, float] = field(default_factory=dict)  # ids for new members, until they expire
    _deadline_s: float = math.inf  # the timeout of PREPARING or COMPLETING
    _gathers_until_s: float = 0.0
    _first_join_s: float = -math.inf  # when the first member joined an empty group

    @classmethod
    def of(cls, group: Group, now_s: float) -> Rebalancer:
        """Create the rebalancer from a group's replicated state. Every member gets a full session timeout."""
        if (last := group.classic) is None:
            return cls()
        made = cls(State.EMPTY, last.number, last.protocol_type, last.protocol, last.leader)
        for each in group.members.values() if group.is_classic else ():
            member = made.members[each.kafka_id] = ClassicMember(
                *(each.kafka_id, each.instance_id, each.client_id, each.host, each.identity),
                *(each.lease_ms, each.rebalance_ms, {last.protocol: each.metadata}, each.assignment),
                frozenset(each.topics),
            )
            made._renew_session(member, now_s)
        if made.members:
            made.state = State.STABLE
            if len(made.members) < last.size:
                made._prepare(now_s)
        return made

    @property
    def is_idle(self) -> bool:
        """Whether the group has no members and no reserved member ids, so this object can be discarded."""
        return not self.members and not self._offered

    def has_instance(self, instance_id: str) -> bool:
        """Return whether a static member has this instance id."""
        return self._instance(instance_id) is not None

    # Requests. They raise GroupError.

    def offer(self, member: ClassicMember, protocol_type: str, now_s: float) -> None:
        """Reserve an id for a new member, which must then join again with that id (KIP-394)."""
        self._check_protocols(member, protocol_type, None)
        if len(self._offered) >= MAX_MEMBERS_PER_GROUP:
            del self._offered[next(iter(self._offered))]
        self._offered[member.kafka_id] = self._by(now_s + member.session_ms / 1000)

    def join(self, member: ClassicMember, protocol_type: str, now_s: float, *, is_new: bool) -> None:
        """Handle a JoinGroup, and pass its result to `member.on_join`. `is_new` marks a first-time member."""
        if is_new:
            before = self._instance(member.instance_id)
        elif member.kafka_id in self._offered and not member.instance_id:
            before = None
        else:
            before = self.member(member.kafka_id, member.instance_id)
        self._check_protocols(member, protocol_type, before)
        if before is None and len(self.members) >= MAX_MEMBERS_PER_GROUP:
            raise GroupError("group_max_size_reached")
        self._offered.pop(member.kafka_id, None)
        is_same_type, self.protocol_type = protocol_type == self.protocol_type, protocol_type
        if before is not None:
            before.fail("fenced_instance_id" if is_new else "rebalance_in_progress")
            member.assignment = before.assignment
            if is_new:
                del self.members[before.kafka_id]
                self.leader = member.kafka_id if self.leader == before.kafka_id else self.leader
        self.members[member.kafka_id] = member
        if before is None or not is_same_type:
            self._add(now_s)
        elif is_new and self.state is State.STABLE and self._keeps_subscription(before, member):
            self._change()
        elif not is_new and self._may_skip_rebalance(before, member):
            self._respond_to_join(member, now_s)
        else:
            self._prepare(now_s)
        self._complete_if_joined(now_s)

    def sync(
        self, member: ClassicMember, assignments: Mapping[str, bytes], on_sync: OnSync, now_s: float
    ) -> None:
        """Handle a SyncGroup request. The member's generation must already have been validated."""
        if self.state is State.PREPARING:
            raise GroupError("rebalance_in_progress")
        self._renew_session(member, now_s)
        if self.state is State.STABLE:
            on_sync(member.assignment)
            return
        member.fail("rebalance_in_progress")
        member.on_sync = on_sync
        if member.kafka_id == self.leader and not self.unsaved:
            for each in self.members.values():
                each.assignment = assignments.get(each.kafka_id, b"")
            self._deadline_s = math.inf
            self._change()

    def heartbeat(self, member: ClassicMember, now_s: float) -> None:
        """Handle a Heartbeat request. The member's generation must already have been validated."""
        self._renew_session(member, now_s)
        if self.state is State.PREPARING:
            raise GroupError("rebalance_in_progress")

    def check_commit(self, member: ClassicMember, now_s: float) -> None:
        """Check that a member of the current generation may commit offsets in the group's present state."""
        if self.state is State.COMPLETING:
            raise GroupError("rebalance_in_progress")
        self._renew_session(member, now_s)

    def leave(self, kafka_id: str, instance_id: str, now_s: float) -> None:
        """Remove a member. An operator may name a static one by its instance id alone."""
        if self._offered.pop(kafka_id, None) is None:
            static = None if kafka_id else self._instance(instance_id)
            self._remove([static or self.member(kafka_id, instance_id)], now_s)

    def member(self, kafka_id: str, instance_id: str) -> ClassicMember:
        """Return the member with these ids. Raises GroupError if it is unknown or was fenced."""
        member = self.members.get(kafka_id)
        if member is not None and instance_id in ("", member.instance_id):
            return member
        raise GroupError("unknown_member_id" if self._instance(instance_id) is None else "fenced_instance_id")

    def current(self, kafka_id: str, instance_id: str, generation: int) -> ClassicMember:
        """Return the member with these ids. Raises GroupError if it is unknown or `generation` is stale."""
        member = self.member(kafka_id, instance_id)
        if generation != self.generation:
            raise GroupError("illegal_generation")
        return member

    # Events.

    def saved(self, change: int, now_s: float) -> None:
        """Send members their assignments after replication, unless the group has changed again meanwhile."""
        if change != self.unsaved:
            return
        self.unsaved, self.state = 0, State.STABLE
        for member in self.members.values():
            if member.on_join is not None:
                self._respond_to_join(member, now_s, keeps_assignment=True)
            elif (on_sync := member.on_sync) is not None:
                member.on_sync = None
                self._renew_session(member, now_s)
                on_sync(member.assignment)

    def not_saved(self, change: int, code: str, now_s: float) -> None:
        """Make the members rejoin, because version `change` of the assignment could not be replicated."""
        if change == self.unsaved:
            self.fail_all(code, now_s)
            self._prepare(now_s)

    def fail_all(self, code: str, now_s: float) -> None:
        """End all waiting requests with an error."""
        for member in self.members.values():
            if member.on_join or member.on_sync:
                self._renew_session(member, now_s)
                member.fail(code)

    def tick(self, now_s: float) -> None:
        """Expire sessions and rebalance deadlines. Call it again at the time `next_s`."""
        self._offered = {each: at_s for each, at_s in self._offered.items() if at_s > now_s}
        silent = [each for each in self.members.values() if each.on_join is None and each.on_sync is None]
        is_over, keeps_static = now_s >= self._deadline_s, self.state is State.PREPARING
        gone = [
            each
            for each in silent
            if each.expires_s <= now_s or (is_over and not (keeps_static and each.instance_id))
        ]
        if gone:
            self._remove(gone, now_s)
        self._complete_if_joined(now_s)
        waits = [each.expires_s for each in self.members.values() if not (each.on_join or each.on_sync)]
        times = [*waits, *self._offered.values(), self._deadline_s, self._gathers_until_s]
        self.next_s = min((each for each in times if each > now_s), default=math.inf)

    # Transitions.

    def _add(self, now_s: float) -> None:
        if self.state is State.EMPTY:
            self._first_join_s = now_s
        self._prepare(now_s)
        if now_s < self._first_join_s + _GATHER_S_MAX:
            self._gathers_until_s = self._by(min(now_s + GATHER_S, self._deadline_s))

    def _remove(self, gone: list[ClassicMember], now_s: float) -> None:
        for member in gone:
            del self.members[member.kafka_id]
            member.fail("unknown_member_id")
        if self.members:
            self._prepare(now_s)
            self._complete_if_joined(now_s)
        else:
            self.state, self.unsaved, self._deadline_s = State.EMPTY, 0, math.inf

    def _prepare(self, now_s: float) -> None:
        if self.state is State.PREPARING:
            return
        for member in self.members.values():
            if member.on_sync is not None:
                self._renew_session(member, now_s)
                member.fail("rebalance_in_progress")
        self.state, self.unsaved = State.PREPARING, 0
        self._set_deadline(now_s)

    def _complete_if_joined(self, now_s: float) -> None:
        if self.state is not State.PREPARING or now_s < self._gathers_until_s:
            return
        joined = [each for each in self.members.values() if each.on_join is not None]
        absent = [each for each in self.members.values() if each.on_join is None]
        # After the deadline, `tick` removes the absent members that are not static.
        if not joined or any(now_s < self._deadline_s or not each.instance_id for each in absent):
            return
        self.state, self.generation, self.protocol = State.COMPLETING, self.generation + 1, self._vote()
        self._first_join_s = -math.inf
        if all(each.kafka_id != self.leader for each in joined):
            self.leader = joined[0].kafka_id
        self._set_deadline(now_s)
        for member in joined:
            self._respond_to_join(member, now_s)

    def _change(self) -> None:
        self.unsaved = self._changes = self._changes + 1

    def _respond_to_join(
        self, member: ClassicMember, now_s: float, *, keeps_assignment: bool = False
    ) -> None:
        on_join, member.on_join = member.on_join, None
        assert on_join is not None, "the member must have a pending JoinGroup request"
        listed = self.members.values() if member.kafka_id == self.leader else ()
        members = [(each.kafka_id, each.instance_id, each.protocols[self.protocol]) for each in listed]
        self._renew_session(member, now_s)
        on_join(JoinResult(self.generation, self.protocol, self.leader, members, keeps_assignment))

    # Rules.

    def _check_protocols(
        self, member: ClassicMember, protocol_type: str, before: ClassicMember | None
    ) -> None:
        others = [each.protocols for each in self.members.values() if each is not before]
        is_shared = any(all(name in each for each in others) for name in member.protocols)
        if not protocol_type or not is_shared or (others and protocol_type != self.protocol_type):
            raise GroupError("inconsistent_group_protocol")

    def _vote(self) -> str:
        """Return the protocol that most members prefer, among those that all support."""
        supported = [each.protocols for each in self.members.values()]
        shared = set(supported[0]).intersection(*supported)
        votes = Counter(next(name for name in each if name in shared) for each in supported)
        return votes.most_common(1)[0][0]

    def _may_skip_rebalance(self, before: ClassicMember, member: ClassicMember) -> bool:
        """Return whether a member that rejoins with unchanged metadata can stay in this generation."""
        if before.protocols != member.protocols or self.unsaved:
            return False
        return self.state is State.COMPLETING or (
            self.state is State.STABLE and member.kafka_id != self.leader
        )

    def _keeps_subscription(self, before: ClassicMember, member: ClassicMember) -> bool:
        """Return whether a restarted static member has the same topics, and so may keep its assignment."""
        if self.protocol not in member.protocols:
            return False
        old, new = before.protocols[self.protocol], member.protocols[self.protocol]
        return self.protocol_type != CONSUMER or set(subscribed_topics(old)) == set(subscribed_topics(new))

    def _instance(self, instance_id: str) -> ClassicMember | None:
        if not instance_id:
            return None
        return next((each for each in self.members.values() if each.instance_id == instance_id), None)

    def _renew_session(self, member: ClassicMember, now_s: float) -> None:
        member.expires_s = self._by(now_s + member.session_ms / 1000)

    def _set_deadline(self, now_s: float) -> None:
        self._deadline_s = self._by(now_s + max(each.rebalance_ms for each in self.members.values()) / 1000)

    def _by(self, at_s: float) -> float:
        self.next_s = min(self.next_s, at_s)
        return at_s
