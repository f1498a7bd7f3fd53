"""The coordinator of consumer groups: who gets what, when, and whose lease has ended. Time is an argument."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.node.machine.group.group import Group, Member
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.result import Refused
from quorumlog.node.service.group import coordinator as module
from quorumlog.node.service.group.assignors import ranges, sticky
from quorumlog.node.service.group.coordinator import GATHER_S, GIVE_BACK_S, GONE_S, Coordinator, LeaseClock
from quorumlog.node.service.group.expiry import expired, unused_names
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from tests.support.commands import MachineOnLog, append, create, machine_on_log, open_producer

pb = entry_pb2
LEASE_S = 30.0
DAY_MS = 86_400_000


# Assignors.

members = st.lists(st.integers(1, 20), min_size=1, max_size=8, unique=True)
sizes = st.dictionaries(st.integers(1, 6), st.integers(1, 12), min_size=1, max_size=4)


@given(sizes, members, st.randoms(use_true_random=False))
@pytest.mark.slow
def test_all_partitions_have_an_owner_and_loads_differ_by_one(
    topics: dict[int, int], subscribers: list[int], dice: Any
) -> None:
    partitions = {topic: range(count) for topic, count in topics.items()}
    before = {
        (topic, partition): dice.choice([*subscribers, 99])  # one is gone
        for topic, count in topics.items()
        for partition in range(count)
        if dice.random() < 0.7
    }
    read = dict.fromkeys(topics, subscribers)
    owners = sticky(partitions, read, before)
    assert owners.keys() == {(topic, partition) for topic in topics for partition in partitions[topic]}
    loads = Counter(dict.fromkeys(subscribers, 0))
    loads.update(owners.values())
    assert max(loads.values()) - min(loads.values()) <= 1
    assert sticky(partitions, read, owners) == owners, "nothing moves without a reason"
    # No more moves than it takes: who has too many gives away what is too much.
    kept = Counter(member for place, member in before.items() if member in subscribers)
    least = len(owners) // len(subscribers)
    needed = sum(max(0, count - least - 1) for count in kept.values())
    moved = sum(owners[place] != member for place, member in before.items() if member in subscribers)
    assert moved <= needed + sum(count > least for count in kept.values())


@given(sizes, members)
def test_members_that_read_other_topics_get_those_only(
    topics: dict[int, int], subscribers: list[int]
) -> None:
    partitions = {topic: range(count) for topic, count in topics.items()}
    read = {topic: [subscribers[number % len(subscribers)]] for number, topic in enumerate(topics)}
    owners = sticky(partitions, read, {})
    assert all(member in read[topic] for (topic, _), member in owners.items())


@given(st.integers(1, 12), members)
def test_ranges_give_equal_numbers_of_several_topics_to_one(count: int, subscribers: list[int]) -> None:
    partitions = {1: range(count), 2: range(count)}
    owners = ranges(partitions, dict.fromkeys(partitions, subscribers), {})
    assert all(owners[1, number] == owners[2, number] for number in range(count))
    assert len(owners) == 2 * count


def test_no_reader_no_owner() -> None:
    assert sticky({1: range(2)}, {1: []}, {}) == {}
    assert ranges({1: range(2)}, {1: []}, {}) == {}


# The coordinator.


class Side:
    """A leader's coordinator over a real state machine."""

    def __init__(self, node: MachineOnLog) -> None:
        self.node = node
        self.now_s = 100.0
        machine = node.machine
        self.subscribers = Subscribers(machine.topics)
        self.coordinator = Coordinator(machine.groups, machine.topics, self.subscribers)
        (created,) = self.do(create_group=pb.CreateGroup(name="billing"))
        self.group_id = created.group_id
        self.coordinator.start(self.now_s)

    def do(self, **operation: Any) -> Any:
        result = self.node.one(((pb.Operation(**operation),), ()))
        assert not isinstance(result, Refused), result
        return result

    @property
    def group(self) -> Group:
        found = self.node.machine.groups.find(self.group_id)
        assert isinstance(found, Group)
        return found

    def join(self, name: str, **fields: Any) -> Member:
        join = pb.JoinGroup(
            group_id=self.group_id,
            uuid=name.encode().ljust(16),
            client_id=name,
            lease_ms=int(LEASE_S * 1000),
            **{"topics": ["orders"], **fields},
        )
        (joined,) = self.do(join_group=join)
        self.coordinator.changed(self.group_id, self.now_s)
        member = self.group.members[joined.member_id]
        self.coordinator.on_heartbeat(member, self.now_s)
        return member

    def step(self, seconds: float = 0.0) -> list[str]:
        """Let time pass, and carry out everything that is due; return what that was."""
        done = self._carry_out()
        end_s = self.now_s + seconds
        while self.now_s < end_s:
            self.now_s = min(end_s, self.now_s + 0.05)
            done += self._carry_out()
        return done

    def _carry_out(self) -> list[str]:
        done = []
        while due := self.coordinator.due(self.now_s):
            operations = [self.coordinator.decide(group_id, self.now_s) for group_id in due]
            for operation in filter(None, operations):
                kind = operation.WhichOneof("operation")
                assert kind is not None
                self.do(**{kind: getattr(operation, kind)})
                self.coordinator.changed(self.group_id, self.now_s)
                done.append(kind)
        return done

    def owners(self) -> Counter[int]:
        return Counter(self.group.topics[1].owners)

    def give_back(self, member: Member) -> None:
        """Commit and release what a member is asked for."""
        ownership = self.group.topics[1]
        asked = [number for number in ownership.owned_by(member.member_id) if ownership.pending[number]]
        offsets = pb.TopicOffsets(
            topic_id=1,
            partitions=asked,
            offsets=[0] * len(asked),
            granted_at=[ownership.granted_at[number] for number in asked],
        )
        self.do(
            commit_offsets=pb.CommitOffsets(
                group_id=self.group_id, member_id=member.member_id, topics=[offsets], release=True
            )
        )


@pytest.fixture
def side(tmp_path: Path) -> Iterator[Side]:
    """Topic 1 with four partitions."""
    with machine_on_log(tmp_path) as node:
        node.one(create("orders", 4))
        node.one(append(1, [b"x"] * 10))
        yield Side(node)


def test_the_first_member_gets_everything_at_once(side: Side) -> None:
    one = side.join("a")
    assert side.step() == ["assign_partitions"]
    assert side.owners() == {one.member_id: 4}


def test_members_that_come_together_are_assigned_together(side: Side) -> None:
    side.join("a")
    side.join("b")
    assert side.step() == []
    assert side.step(GATHER_S / 2) == []
    side.join("c")
    assert side.step(GATHER_S / 2) == [], "since the last one"
    assert side.step(GATHER_S) == ["assign_partitions"]
    assert sorted(side.owners().values()) == [1, 1, 2]


def test_members_that_keep_coming_hold_nothing_up(side: Side) -> None:
    done = []
    for number in range(30):
        side.join(f"m{number}")
        done += side.step(0.15)
    assert done


def test_what_moves_waits_for_its_owner(side: Side) -> None:
    one = side.join("a")
    side.step()
    two = side.join("b")
    assert side.step(1.0) == ["assign_partitions"]
    assert side.owners() == {one.member_id: 4}, "it has not given them back"
    side.give_back(one)
    assert side.owners() == {one.member_id: 2, two.member_id: 2}
    assert side.step(5.0) == []


def test_what_is_not_given_back_is_taken(side: Side) -> None:
    one = side.join("a")
    side.step()
    two = side.join("b")
    side.step(1.0)
    for member in (one, two):
        side.coordinator.on_heartbeat(member, side.now_s + GIVE_BACK_S)
    assert side.step(GIVE_BACK_S - 1) == []
    assert side.step(2.0) == ["take_partitions"]
    assert side.owners() == {one.member_id: 2, two.member_id: 2}


def test_who_asks_for_nothing_loses_its_partitions_if_the_group_says_so(side: Side) -> None:
    one, two = side.join("a"), side.join("b")
    side.step(1.0)
    assert side.owners() == {one.member_id: 2, two.member_id: 2}

    def on_poll_delay(member: Member, busy_s: int) -> list[str]:
        for each in (one, two):
            side.coordinator.on_heartbeat(each, side.now_s)
        side.coordinator.on_poll_delay(side.group_id, member, busy_s * 1000, side.now_s)
        return side.step(1.0)

    assert on_poll_delay(one, 3_600) == [], "never, by default"
    side.do(
        configure_group=pb.ConfigureGroup(group_id=side.group_id, settings=pb.GroupSettings(stall_ms=60_000))
    )
    assert on_poll_delay(one, 59) == []
    assert on_poll_delay(one, 60) == ["take_partitions", "assign_partitions"]
    assert side.owners() == {two.member_id: 4}
    assert "its consumer has not polled for 60 s" in {event.reason for event in side.group.events}
    assert on_poll_delay(two, 60) == [], "there is no one else"
    assert on_poll_delay(one, 0) == ["take_partitions", "assign_partitions"], (
        "it has come back, and the other has not"
    )
    assert side.owners() == {one.member_id: 4}
    assert on_poll_delay(two, 0) == ["assign_partitions"]


def test_a_member_that_is_silent_leaves_after_its_lease(side: Side) -> None:
    one, two = side.join("a"), side.join("b")
    side.step(1.0)
    side.coordinator.on_heartbeat(two, side.now_s)
    assert side.step(LEASE_S - 2) == []
    side.coordinator.on_heartbeat(two, side.now_s)
    assert side.step(3.0) == ["leave_group", "assign_partitions"]
    assert side.owners() == {two.member_id: 4}
    assert one.member_id not in side.group.members


def test_a_broken_connection_ends_a_lease_early_but_not_for_a_static_member(side: Side) -> None:
    side.join("a")
    static = side.join("b", instance_id="w1")
    side.step(1.0)
    for member in list(side.group.members.values()):
        side.coordinator.disconnected(member, side.now_s)
    assert side.step(GONE_S - 1) == []
    assert side.step(2.0) == ["leave_group", "assign_partitions"]
    assert list(side.group.members) == [static.member_id]


def test_a_member_that_hangs_up_while_it_joins_is_not_waited_for(side: Side) -> None:
    side.join("a")
    side.coordinator._leases.clear()  # its stream never got so far
    assert side.step(GONE_S - 1) == ["assign_partitions"]
    assert side.step(2.0) == ["leave_group"]


def test_a_new_leader_gives_everybody_a_whole_lease(side: Side) -> None:
    side.join("a")
    side.step()
    side.now_s += LEASE_S - 1
    side.coordinator.start(side.now_s)
    assert side.step(LEASE_S - 1) == []
    assert side.step(2.0) == ["leave_group"]


def test_a_new_topic_is_given_to_those_who_named_a_pattern(side: Side) -> None:
    one = side.join("a", globs=["order*"], topics=[])
    side.step()
    side.subscribers.follow(side.group_id, side.group)
    side.node.one(create("other", 1))
    assert side.subscribers.subscribed_to(side.node.machine.topics.created_after(1)) == []
    side.node.one(create("orders-eu", 2))
    side.subscribers.topics_changed()
    assert side.subscribers.subscribed_to(side.node.machine.topics.created_after(1)) == [side.group_id]
    side.coordinator.changed(side.group_id, side.now_s)
    assert side.step() == ["assign_partitions"]
    assert {number: set(each.owners) for number, each in side.group.topics.items()} == {
        1: {one.member_id},
        max(side.group.topics): {one.member_id},
    }


def test_a_large_group_is_assigned_in_steps(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MOVES_MAX", 3)
    side.join("a")
    assert side.step() == ["assign_partitions"] * 2


def test_a_group_that_is_deleted_is_forgotten(side: Side) -> None:
    side.do(delete_group=pb.DeleteGroup(group_id=side.group_id))
    assert side.step() == []
    assert side.coordinator.next_s == float("inf")


def test_the_lease_clock_does_not_jump() -> None:
    """A leader whose process slept must not throw everybody out."""
    times = iter([10.0, 10.5, 100.0, 100.2])
    clock = LeaseClock(lambda: next(times))
    assert [round(clock(), 3) for _ in range(3)][-1] < 20


# Expiry.


@pytest.mark.parametrize(
    ("changes", "minutes"),
    [
        ({}, 10),
        ({"settings": pb.GroupSettings(on_gap=pb.GAP_STOP)}, 1_440),
        ({"stored_topics": {1: Ownership(1)}, "settings": pb.GroupSettings(on_gap=pb.GAP_STOP)}, 30 * 1_440),
        ({"stored_topics": {1: Ownership(1)}, "settings": pb.GroupSettings(expires_after_ms=DAY_MS)}, 1_440),
        ({"settings": pb.GroupSettings(expires_after_ms=0)}, None),
    ],
)
def test_a_group_that_no_one_uses_expires(side: Side, changes: dict[str, Any], minutes: int | None) -> None:
    fields: dict[str, Any] = {"settings": pb.GroupSettings(), **changes}
    settings = fields.pop("settings")
    group = Group(7, "billing", pb.GROUP_ORDERED, settings, "", epoch=7, emptied_ms=5, **fields)
    after_ms = 5 + (minutes or 10**7) * 60_000
    assert list(expired([group], side.node.machine, after_ms - 1)) == []
    wanted = [] if minutes is None else [pb.DeleteGroup(group_id=7, emptied_ms=5)]
    assert list(expired([group], side.node.machine, after_ms)) == wanted
    assert list(expired([group], side.node.machine, 0)) == [], "the time is not known"


def test_a_group_with_members_does_not_expire(side: Side) -> None:
    side.join("a")
    assert list(expired([side.group], side.node.machine, 10**15)) == []


def test_a_name_is_forgotten_only_if_it_was_not_used_in_the_meantime(tmp_path: Path) -> None:
    def forget(used_ms: int) -> Any:
        forgetting = pb.ForgetProducers(producer_ids=[1], used_ms=used_ms)
        return node.one(((pb.Operation(forget_producers=forgetting),), ()), time_ms=9_000)

    def open_relay(time_ms: int) -> None:
        node.one(open_producer(name="relay"), time_ms=time_ms)

    with machine_on_log(tmp_path) as node:
        open_relay(5_000)
        (forgetting,) = unused_names(node.machine.producers.named(), 5_000 + 7 * DAY_MS)
        assert forgetting.used_ms == 5_000
        assert not list(unused_names(node.machine.producers.named(), 4_999 + 7 * DAY_MS))
        open_relay(6_000)
        assert forget(5_000).reason is Reason.STALE_EPOCH
        again = pb.StateSnapshot.FromString(node.machine.snapshot())
        assert again.producers[0].opened_ms == 6_000
        assert not isinstance(forget(6_000), Refused)
        assert not node.machine.producers.named()
