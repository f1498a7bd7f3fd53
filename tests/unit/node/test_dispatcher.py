"""The dispatcher of a queue, over a real state machine: who gets what, and when it comes again."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumlog.node.machine.group.group import Group
from quorumlog.node.service.group.queue import circuit_breaker, queue_partition
from quorumlog.node.service.group.queue.dispatcher import HELLO_S, Dispatcher, Job
from quorumlog.node.service.group.queue.queue_partition import Range
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2
from tests.support.commands import MachineOnLog, append, create, machine_on_log
from tests.support.machine.groups import one

pb = entry_pb2
PLACE = 1, 0


class Side:
    """A queue that reads topic 1, which has one partition with a hundred records."""

    def __init__(self, node: MachineOnLog) -> None:
        self.node = node
        self.now_s = 100.0
        self.do(create_group=pb.CreateGroup(name="mail", kind=pb.GROUP_QUEUE))
        (self.group,) = node.machine.groups
        assert isinstance(self.group, Group)
        self.topics = [1]
        self.assign(1)
        self.node.machine.groups.settles = []
        self.lead()

    def lead(self) -> None:
        """Begin anew, as another leader."""
        machine = self.node.machine
        self.dispatcher = Dispatcher(self.group, machine.topics, Subscribers(machine.topics), self.now_s)

    def do(self, **operation: Any) -> Any:
        result = self.node.one(one(**operation))
        assert isinstance(result, tuple), result
        return result[0]

    def assign(self, topic_id: int) -> None:
        moves = pb.TopicMoves(topic_id=topic_id, partitions=[0], members=[0])
        epoch = self.group.epoch
        assignment = pb.AssignPartitions(group_id=self.group.group_id, expected_epoch=epoch, topics=[moves])
        self.do(assign_partitions=assignment)

    def join(self, name: str, wants: int = 10, topics: tuple[str, ...] = ("jobs",)) -> int:
        joining = pb.JoinGroup(
            group_id=self.group.group_id,
            uuid=name.encode().ljust(16, b"-"),
            client_id=name,
            topics=topics,
            lease_ms=30_000,
        )
        member: int = self.do(join_group=joining).member_id
        self.dispatcher.changed(self.now_s)
        self.dispatcher.want(member, wants)
        return member

    def leave(self, member: int) -> None:
        self.do(leave_group=pb.LeaveGroup(group_id=self.group.group_id, member_ids=[member]))
        self.dispatcher.changed(self.now_s)

    def settle(self, first: int, count: int = 0, topic_id: int = 1, **fields: Any) -> None:
        granted_at = self.group.topics[topic_id].granted_at[0]
        settle = pb.Settle(
            group_id=self.group.group_id, topic_id=topic_id, granted_at=granted_at, first=first, **fields
        )
        settle.runs.extend([count] if count else [])
        self.do(settle=settle)
        settles, self.node.machine.groups.settles = self.node.machine.groups.settles or [], []
        for each in settles:
            self.dispatcher.settled(each, self.now_s)

    def fail(self, offset: int, attempts: int = 1, delay_ms: int = 1_000) -> None:
        record = pb.FailedRecord(offset=offset, attempts=attempts, delay_ms=delay_ms)
        self.settle(0, failed=[record])

    def given(self) -> dict[int, list[tuple[int, int, int]]]:
        """Return what is handed out now: first offset, count and attempt, by member."""
        found: dict[int, list[tuple[int, int, int]]] = {}
        for job in self.dispatcher.dispatch(self.now_s):
            records = job.records
            found.setdefault(job.member_id, []).append((records.first, records.count, records.attempt))
        return found


@pytest.fixture
def side(tmp_path: Path) -> Iterator[Side]:
    with machine_on_log(tmp_path) as node:
        node.one(create("jobs", 1))
        node.one(append(1, [b"x"] * 100))
        yield Side(node)


def test_members_get_ranges_and_no_more_than_they_want(side: Side) -> None:
    first, second = side.join("a"), side.join("b", 5)
    assert side.given() == {first: [(0, 10, 1)], second: [(10, 5, 1)]}
    assert side.given() == {}
    side.settle(0, 3)
    assert side.given() == {first: [(15, 3, 1)]}


def test_few_records_are_shared(side: Side) -> None:
    side.settle(0, 96)
    members = [side.join(name) for name in "abc"]
    assert side.given() == {
        member: [(96 + number, 1, 1), *([(99, 1, 1)] if not number else [])]
        for number, member in enumerate(members)
    }


def test_a_failed_record_waits_for_its_time(side: Side) -> None:
    member = side.join("a", 3)
    side.given()
    side.fail(1)
    assert side.given() == {member: [(3, 1, 1)]}
    side.settle(0, 1)
    side.settle(2, 2)
    side.now_s += 1.0
    assert side.given() == {member: [(1, 1, 2), (4, 2, 1)]}
    side.fail(1, attempts=1)
    assert 1 in side.dispatcher.partitions[PLACE].in_flight, "that came late: the second attempt is under way"


def lose(side: Side, member: int, *begun: int) -> list[int]:
    """Have a member die while it works on some records; return those that have failed by that."""
    for offset in begun:
        side.dispatcher.begin(Job(member, PLACE, side.group.topics[1].granted_at[0], Range(offset, 1, 1)))
    side.leave(member)
    return [job.records.first for job in side.dispatcher.overdue(side.now_s)]


def test_a_loss_counts_only_against_the_record_that_it_points_to(side: Side) -> None:
    member = side.join("a", 4)
    side.given()
    assert lose(side, member) == []
    member = side.join("b", 5)
    assert side.given() == {member: [(0, 4, 1), (4, 1, 1)]}, "all come back together"
    assert lose(side, member, 0, 1) == []
    member = side.join("c", 5)
    assert side.given() == {member: [(0, 1, 1), (2, 3, 1), (5, 1, 1)]}, "one at a time of those that ran"
    assert lose(side, member) == [], "it was only prefetched"
    member = side.join("d", 1)
    assert side.given() == {member: [(0, 1, 1)]}
    assert lose(side, member, 0) == [0]
    assert list(side.dispatcher.overdue(side.now_s)) == [], "the leader settles it now"
    assert [job.records.first for job in side.dispatcher.overdue(side.now_s + 6)] == [0]


def test_records_of_a_disconnected_member_do_not_fail_by_a_timeout(side: Side) -> None:
    member = side.join("a", 2)
    side.given()
    side.dispatcher.disconnected(member)
    assert list(side.dispatcher.overdue(side.now_s + 601)) == []
    other = side.join("b", 2)
    assert side.given() == {other: [(0, 2, 1)]}


def test_a_member_that_no_longer_reads_a_topic_loses_its_records(side: Side) -> None:
    member = side.join("a", 2)
    side.given()
    assert side.join("a", 2, topics=("others",)) == member
    other = side.join("b", 2)
    assert side.given() == {other: [(0, 2, 1)]}
    side.lead()
    held = [Job(member, PLACE, side.group.topics[1].granted_at[0], Range(0, 2, 1))]
    assert list(side.dispatcher.held(member, held, side.now_s)) == held


def test_who_has_a_record_for_too_long_loses_it(side: Side) -> None:
    member = side.join("a", 2)
    side.given()
    side.now_s += 590
    side.dispatcher.extend(Job(member, PLACE, side.group.topics[1].granted_at[0], Range(1, 1, 1)), side.now_s)
    side.now_s += 20
    assert [job.records.first for job in side.dispatcher.overdue(side.now_s)] == [0]


def test_a_new_leader_asks_first(side: Side) -> None:
    member, silent = side.join("a", 2), side.join("b", 2)
    side.given()
    granted_at = side.group.topics[1].granted_at[0]
    side.settle(0, 1)
    side.lead()
    side.dispatcher.want(member, 4)
    held = [Job(member, PLACE, granted_at, Range(0, 2, 1))]
    lost = list(side.dispatcher.held(member, held, side.now_s))
    assert [job.records for job in lost] == [Range(0, 1, 1)], "it is done"
    assert side.given() == {}
    assert side.dispatcher.next_s(side.now_s) == side.now_s + HELLO_S
    side.now_s += HELLO_S
    assert side.given() == {member: [(2, 3, 1)]}
    late = [Job(silent, PLACE, granted_at, Range(2, 2, 1))]
    assert len(list(side.dispatcher.held(silent, late, side.now_s))) == 2


def test_topics_have_weights(side: Side) -> None:
    side.node.one(create("urgent", 1))
    (urgent,) = [topic.topic_id for topic in side.node.machine.topics if topic.name == "urgent"]
    side.node.one(append(urgent, [b"x"] * 100))
    side.assign(urgent)
    settings = pb.GroupSettings(weights={"urgent": 3})
    side.do(configure_group=pb.ConfigureGroup(group_id=side.group.group_id, settings=settings))
    side.join("a", 1, ("jobs", "urgent"))
    order = []
    for _ in range(40):
        ((_, place, _, records),) = side.dispatcher.dispatch(side.now_s)
        order.append(place[0])
        side.settle(records.first, 1, place[0])
    assert Counter(order) == {urgent: 30, 1: 10}


def test_a_busy_partition_does_not_starve_the_others(side: Side) -> None:
    side.node.one(create("wide", 3))
    topic = side.node.machine.topics.named("wide")
    assert topic is not None
    for partition, count in enumerate((100, 2, 50)):
        side.node.one(append(topic.topic_id, [b"x"] * count, partition=partition))
    moves = pb.TopicMoves(topic_id=topic.topic_id, partitions=[0, 1, 2], members=[0, 0, 0])
    group = side.group
    side.do(
        assign_partitions=pb.AssignPartitions(
            group_id=group.group_id, expected_epoch=group.epoch, topics=[moves]
        )
    )
    member = side.join("a", 0, topics=("wide",))
    served = []
    for wanted in range(1, 9):
        side.dispatcher.appended((topic.topic_id, 0))
        side.dispatcher.want(member, wanted)
        served += [job.place[1] for job in side.dispatcher.dispatch(side.now_s)]
    assert served == [0, 1, 2, 0, 1, 2, 0, 2]


def test_a_rate_and_a_pause(side: Side) -> None:
    member = side.join("a", 100)
    settings = pb.GroupSettings(max_per_second=10, paused_for_ms=1_000)
    side.do(configure_group=pb.ConfigureGroup(group_id=side.group.group_id, settings=settings))
    side.dispatcher.changed(side.now_s)
    assert side.given() == {}
    side.now_s += 1.0
    assert side.given() == {member: [(0, 10, 1)]}
    assert side.given() == {}
    side.now_s += 0.5
    assert side.given() == {member: [(10, 5, 1)]}


def test_too_many_that_wait_stop_a_partition(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue_partition, "MAX_SETTLED", 2)
    side.join("a", 5)
    side.given()
    side.settle(1, 1)
    side.settle(3, 1)
    assert side.given() == {}
    side.settle(0, 1)
    assert side.given()


def test_a_full_partition_still_gives_out_what_was_out_before(
    side: Side, monkeypatch: pytest.MonkeyPatch
) -> None:
    member = side.join("a", 2)
    side.given()
    monkeypatch.setattr(queue_partition, "MAX_SETTLED", 1)
    side.fail(0)
    side.settle(1, 1)
    assert side.given() == {}
    side.now_s += 1.1
    assert side.given() == {member: [(0, 1, 2)]}


def test_a_member_brings_no_more_than_there_is(side: Side) -> None:
    member = side.join("a", 2)
    granted_at = side.group.topics[1].granted_at[0]
    side.lead()
    held = [Job(member, PLACE, granted_at, Range(90, 1_000, 1))]
    assert list(side.dispatcher.held(member, held, side.now_s))
    assert len(side.dispatcher.partitions[PLACE].in_flight) <= 10


def test_a_pause_that_is_over_is_to_be_lifted(side: Side) -> None:
    settings = pb.GroupSettings(paused_for_ms=1_000)
    side.do(configure_group=pb.ConfigureGroup(group_id=side.group.group_id, settings=settings))
    side.dispatcher.changed(side.now_s)
    assert not side.dispatcher.is_pause_over(side.now_s)
    side.now_s += 1.1
    assert side.dispatcher.is_pause_over(side.now_s)


def test_patterns_leave_out_delayed_jobs_and_the_own_dead_letters(side: Side) -> None:
    for name in ("dead", "_later.77"):
        side.node.one(create(name, 1))
    dead = next(topic.topic_id for topic in side.node.machine.topics if topic.name == "dead")
    settings = pb.GroupSettings(dead_letters=dead)
    side.do(configure_group=pb.ConfigureGroup(group_id=side.group.group_id, settings=settings))
    joining = pb.JoinGroup(group_id=side.group.group_id, uuid=b"-" * 16, globs=["*"], lease_ms=30_000)
    member = side.do(join_group=joining).member_id
    assert Subscribers(side.node.machine.topics).of(side.group) == {1: [member]}


@pytest.mark.sample(8)
@pytest.mark.parametrize("seed", range(30))
def test_every_record_is_done_in_the_end(side: Side, seed: int) -> None:
    """Q3, with members that come, fail, die and bring what they have to new leaders."""
    dice = random.Random(seed)
    hands: dict[int, dict[int, int]] = {}  # member -> offset -> attempt
    names = iter(range(10_000))
    for _ in range(3_000):
        if side.group.topics[1].offset(0) == 100:
            return
        side.now_s += dice.choice((0.0, 0.1, 3.0))
        action, members = dice.randrange(12), sorted(hands)
        if len(members) < 3:
            hands[side.join(f"m{next(names)}", dice.randint(1, 20))] = {}
        elif action == 0:
            member = dice.choice(members)
            side.leave(member)
            del hands[member]
        elif action == 1:
            side.lead()
            granted_at = side.group.topics[1].granted_at[0]
            for member in members:
                jobs = [
                    Job(member, PLACE, granted_at, Range(offset, 1, attempt))
                    for offset, attempt in hands[member].items()
                ]
                for job in side.dispatcher.held(member, jobs, side.now_s):
                    del hands[member][job.records.first]
                side.dispatcher.want(member, dice.randint(1, 20))
        elif (member := dice.choice(members)) and hands[member]:
            offset, attempt = dice.choice(sorted(hands[member].items()))
            del hands[member][offset]
            if action < 4:
                side.fail(offset, attempt, delay_ms=100)
            else:
                side.settle(offset, 1)
        for job in list(side.dispatcher.overdue(side.now_s)):
            side.fail(job.records.first, job.records.attempt, delay_ms=0)
        for member, ranges in side.given().items():
            for first, count, attempt in ranges:
                for offset in range(first, first + count):
                    assert all(offset not in hand for hand in hands.values()), "two have it"
                    hands[member][offset] = attempt
    pytest.fail(f"not done: {side.group.topics[1].settled}")


def test_a_queue_whose_jobs_all_die_is_paused_and_tried(side: Side, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(circuit_breaker, "DEAD_MAX", 3)
    member = side.join("a", 10)
    side.given()

    def desired_settings() -> pb.GroupSettings | None:
        settings = side.dispatcher.breaker.desired_settings(side.group.settings, side.now_s)
        if settings is not None:
            side.do(configure_group=pb.ConfigureGroup(group_id=side.group.group_id, settings=settings))
            side.dispatcher.changed(side.now_s)
        return settings

    for offset in range(3):
        side.settle(offset, 1, given_up=pb.DEAD)
    assert desired_settings() is None
    side.settle(3, 1, given_up=pb.DEAD)
    first = desired_settings()
    assert first is not None
    assert first.paused_for_ms == circuit_breaker.PAUSE_MS
    side.settle(4, 6, given_up=pb.ENDED)
    assert side.given() == {}
    side.now_s += 301
    assert side.given() == {member: [(10, 1, 1)]}, "one is tried"
    side.fail(10)
    again = desired_settings()
    assert again is not None
    assert again.paused_for_ms != first.paused_for_ms
    assert side.given() == {}
    side.now_s += 301
    assert side.given() == {member: [(10, 1, 2)]}
    side.settle(10, 1)
    resumed = desired_settings()
    assert resumed is not None
    assert resumed.paused_for_ms == 0
    assert side.given() == {member: [(11, 10, 1)]}
