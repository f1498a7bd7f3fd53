"""Rebalancer: the classic group protocol, without I/O."""

from __future__ import annotations

import asyncio
import itertools
import math
import random
import struct
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from quorumlog.node.machine.group.group import Group, Member
from quorumlog.node.machine.part import Parts
from quorumlog.node.machine.topics import Topics
from quorumlog.node.service.group.classic import manager
from quorumlog.node.service.group.classic.rebalance import (
    GATHER_S,
    ClassicMember,
    GroupError,
    JoinResult,
    Rebalancer,
    State,
)
from quorumlog.node.service.group.classic.subscriptions import assigned_partitions, subscribed_topics
from quorumlog.proto import entry_pb2
from quorumlog.raft.base.errors import OutcomeUnknown
from quorumlog.raft.base.supervisor import Supervisor

SESSION_S, REBALANCE_S = 10, 30


def subscription(*topics, extra=b""):
    names = b"".join(struct.pack(">H", len(name)) + name.encode() for name in topics)
    return struct.pack(">hi", 0, len(topics)) + names + extra


def participant(kafka_id, instance_id="", protocols=None, on_join=None):
    protocols = {"range": subscription("t")} if protocols is None else protocols
    timeouts = SESSION_S * 1000, REBALANCE_S * 1000
    return ClassicMember(kafka_id, instance_id, "client", "host", "", *timeouts, protocols, on_join=on_join)


def replicated(rebalancer):
    """Return the group that the state machine has after saving the rebalancer."""
    group = Group(1, "g", entry_pb2.GROUP_CLASSIC, entry_pb2.GroupSettings(), "", 1)
    group.classic = entry_pb2.Generation(
        number=rebalancer.generation,
        protocol_type=rebalancer.protocol_type,
        protocol=rebalancer.protocol,
        leader=rebalancer.leader,
        size=len(rebalancer.members),
    )
    for number, each in enumerate(rebalancer.members.values(), 1):
        state = entry_pb2.GroupMember(
            member_id=number,
            kafka_id=each.kafka_id,
            instance_id=each.instance_id,
            lease_ms=each.session_ms,
            rebalance_ms=each.rebalance_ms,
            metadata=each.protocols[rebalancer.protocol],
            assignment=each.assignment,
        )
        group.members[number] = Member.of(state)
    return group


@contextmanager
def refused(code):
    with pytest.raises(GroupError, match=code):
        yield


class Driver:
    """A rebalancer with a clock. A request returns the list that gets its outcome."""

    def __init__(self):
        self.group, self.now_s = Rebalancer(), 0.0

    def join(self, kafka_id, instance_id="", protocols=None, protocol_type="consumer"):
        outcomes = []
        member = participant(kafka_id, instance_id, protocols, outcomes.append)
        self.group.join(member, protocol_type, self.now_s, is_new=kafka_id not in self.group.members)
        return outcomes

    def sync(self, kafka_id):
        outcomes, assignments = [], {each: each.encode() for each in self.group.members}
        self.group.sync(self.group.members[kafka_id], assignments, outcomes.append, self.now_s)
        return outcomes

    def save(self):
        self.group.saved(self.group.unsaved, self.now_s)

    def wait(self, seconds, beating=()):
        end_s = self.now_s + seconds
        while self.now_s < end_s:
            self.now_s = min(end_s, self.now_s + 1, self.group.next_s)
            if self.group.next_s <= self.now_s:
                self.group.tick(self.now_s)
            for member in filter(None, map(self.group.members.get, beating)):
                try:
                    self.group.heartbeat(member, self.now_s)
                except GroupError:
                    assert self.group.state is State.PREPARING


def stable(*dynamic, **static):
    """Return a driver in generation 1; the first member leads. `static`: member id -> instance id."""
    driver = Driver()
    for kafka_id, instance_id in (dict.fromkeys(dynamic, "") | static).items():
        driver.join(kafka_id, instance_id)
    driver.wait(GATHER_S)
    driver.sync(driver.group.leader)
    driver.save()
    assert (driver.group.state, driver.group.generation) == (State.STABLE, 1)
    return driver


def codes(outcomes):
    return [each.code for each in outcomes]


def test_members_that_start_together_need_one_rebalance():
    driver = Driver()
    first = driver.join("a")
    driver.wait(GATHER_S / 2)
    second = driver.join("b")
    assert first == second == []
    driver.wait(GATHER_S)
    members = [(name, "", subscription("t")) for name in "ab"]
    assert (first, second) == ([JoinResult(1, "range", "a", members)], [JoinResult(1, "range", "a", [])])


def test_no_member_gets_its_assignment_before_it_is_saved():
    driver = Driver()
    driver.join("a"), driver.join("b"), driver.wait(GATHER_S)
    follower, leader = driver.sync("b"), driver.sync("a")
    driver.wait(2 * REBALANCE_S)
    assert follower == leader == []
    with refused("rebalance_in_progress"):
        driver.group.check_commit(driver.group.members["a"], driver.now_s)
    driver.save()
    assert (leader, follower) == ([b"a"], [b"b"])


def test_a_save_that_a_rebalance_has_overtaken_changes_nothing():
    driver = Driver()
    driver.join("a"), driver.wait(GATHER_S)
    synced, change = driver.sync("a"), driver.group.unsaved
    driver.join("b")
    driver.group.saved(change, driver.now_s)
    assert (codes(synced), driver.group.state) == (["rebalance_in_progress"], State.PREPARING)


def test_a_failed_save_makes_the_members_join_again():
    driver = Driver()
    driver.join("a"), driver.wait(GATHER_S)
    synced = driver.sync("a")
    driver.group.not_saved(driver.group.unsaved, "coordinator_not_available", driver.now_s)
    assert codes(synced) == ["coordinator_not_available"]
    assert driver.join("a")[0].generation == 2


def test_a_silent_member_expires():
    driver = stable("a", "b")
    driver.wait(SESSION_S - 1, beating="b")
    assert driver.group.state is State.STABLE
    driver.wait(2, beating="b")
    with refused("unknown_member_id"):
        driver.group.current("a", "", 1)
    assert driver.join("b")[0][:3] == (2, "range", "b")
    with refused("illegal_generation"):
        driver.group.current("b", "", 1)


def test_the_rebalance_timeout_removes_dynamic_members_and_keeps_static_ones():
    driver = stable("a", "b", c="static")
    joined = driver.join("a")
    driver.wait(REBALANCE_S + 1, beating="bc")
    assert [each[0] for each in joined[0].members] == ["a", "c"]


def test_a_join_between_the_rebalance_timeout_and_the_tick_assigns_nothing_to_an_absent_member():
    driver = stable("a", "b", "c")
    joined = driver.join("a")
    driver.wait(REBALANCE_S - 1, beating="bc")
    driver.now_s += 1.01
    driver.join("b")
    driver.group.tick(driver.now_s)
    assert [each[0] for each in joined[0].members] == ["a", "b"]


def test_a_leader_that_never_assigns_is_removed():
    driver = Driver()
    driver.join("a"), driver.join("b"), driver.wait(GATHER_S)
    synced = driver.sync("b")
    driver.wait(REBALANCE_S + 1, beating="a")
    assert (codes(synced), list(driver.group.members)) == (["rebalance_in_progress"], ["b"])


def test_a_repeated_join_starts_a_rebalance_only_for_the_leader_or_with_new_metadata():
    driver = stable("a", "b")
    assert driver.join("b") == [JoinResult(1, "range", "a", [])]
    assert driver.sync("b") == [b"b"]
    assert driver.join("b", protocols={"range": subscription("other")}) == []
    assert stable("a", "b").join("a") == []


def test_a_restarted_static_member_keeps_its_assignment_and_fences_its_predecessor():
    driver = stable("a", b="static")
    joined = driver.join("b2", "static", {"range": subscription("t", extra=b"other user data")})
    assert joined == []
    with refused("fenced_instance_id"):
        driver.group.current("b", "static", 1)
    driver.save()
    assert joined == [JoinResult(1, "range", "a", [], keeps_assignment=True)]
    assert driver.sync("b2") == [b"b"]


def test_a_static_member_that_restarts_with_other_topics_starts_a_rebalance():
    driver = stable("a", b="static")
    driver.join("b2", "static", {"range": subscription("other")})
    assert driver.group.state is State.PREPARING


def test_an_operator_removes_a_static_member_by_its_instance_id():
    driver = stable(a="static")
    with refused("unknown_member_id"):
        driver.group.leave("", "other", driver.now_s)
    driver.group.leave("", "static", driver.now_s)
    assert (driver.group.state, driver.group.is_idle) == (State.EMPTY, True)


def test_the_protocol_is_the_favourite_among_those_that_all_support():
    driver = Driver()
    joined = driver.join("a", protocols=dict.fromkeys(("own", "range", "sticky"), b""))
    for name in "bc":
        driver.join(name, protocols=dict.fromkeys(("sticky", "range"), b""))
    for bad in ({"protocols": {"own": b""}}, {"protocols": {}}, {"protocol_type": "connect"}):
        with refused("inconsistent_group_protocol"):
            driver.join("d", **bad)
    driver.wait(GATHER_S)
    assert joined[0].protocol == "sticky"


def test_an_offered_id_expires():
    driver = Driver()
    driver.group.offer(participant("a"), "consumer", 0.0)
    assert not driver.group.is_idle
    driver.wait(SESSION_S)
    assert driver.group.is_idle
    with refused("unknown_member_id"):
        driver.group.join(participant("a"), "consumer", driver.now_s, is_new=False)


def test_the_next_leader_continues_the_generation_unless_a_member_has_left():
    group = replicated(stable("a", "b").group)
    continued = Rebalancer.of(group, 100.0)
    assert (continued.state, continued.next_s) == (State.STABLE, 100.0 + SESSION_S)
    assert continued.current("b", "", 1).assignment == b"b"
    del group.members[1]
    assert Rebalancer.of(group, 100.0).state is State.PREPARING


def test_any_bytes_are_accepted_as_metadata_and_assignment():
    assignment = subscription("t", extra=struct.pack(">3I", 2, 0, 5))
    assert (subscribed_topics(assignment), assigned_partitions(assignment)) == (["t"], {"t": (0, 5)})
    draw = random.Random(1)
    for _ in range(2_000):
        data = bytes(draw.choice((each, each, each, 0, 255)) for each in assignment)[: draw.randrange(30)]
        subscribed_topics(data), assigned_partitions(data)


async def test_the_keeper_removes_members_that_a_timed_out_save_adds_after_they_have_left(monkeypatch):
    driver, group, log = Driver(), replicated(Rebalancer()), []
    driver.join("a"), driver.wait(GATHER_S), driver.sync("a")
    saved = replicated(driver.group)

    async def propose_one(_raft_group, operation, _timeout_s):
        log.append(operation)
        if len(log) == 1:
            driver.group.leave("a", "", driver.now_s)
            raise OutcomeUnknown("the disk is slow")
        if len(log) == 2:  # the first entry is applied before it
            group.members = saved.members
        for member_id in operation.leave_group.member_ids:
            del group.members[member_id]

    monkeypatch.setattr(manager, "propose_one", propose_one)
    monkeypatch.setattr(manager, "_RETRY_S", 0)
    groups = type("Groups", (list,), {"named": lambda _self, _name: group})()
    machine = SimpleNamespace(groups=groups, topics=Topics(Parts([])))
    consensus = SimpleNamespace(is_leader=True, on_leader_ready=[], supervisor=Supervisor(print))
    classic = manager.ClassicManager(SimpleNamespace(machine=machine, consensus=consensus))
    leading = asyncio.create_task(classic.lead())
    await asyncio.sleep(0)
    classic.changed("g", driver.group)
    await classic.replicated("g")
    leading.cancel()
    assert list(log[-1].leave_group.member_ids) == [1]


class Client:
    """A consumer as Kafka's clients implement it. `step` sends its next request."""

    def __init__(self, run):
        self.run = run
        self.instance_id = run.draw.choice(("", "", "", "s1", "s2"))
        self.protocols = dict.fromkeys(run.draw.sample(("range", "sticky"), 2), subscription("t"))
        self.kafka_id, self.joined, self.assignment = "", None, None
        self.waits_for = None  # the number of its request in flight

    def step(self):
        group, now_s = self.run.group, self.run.now_s
        try:
            if self.waits_for is not None:
                return
            if self.joined is None:
                self._join(group, now_s)
                return
            member = group.current(self.kafka_id, self.instance_id, self.joined.generation)
            if self.assignment is None:
                stamp = next(self.run.numbers)  # tells the assignments of one SyncGroup from all others
                assignments = {each[0]: f"{stamp} {each[0]}".encode() for each in self.joined.members}
                self._send(lambda callback: group.sync(member, assignments, callback, now_s))
            elif self.run.draw.random() < 0.5:
                group.heartbeat(member, now_s)
            else:
                group.check_commit(member, now_s)
                assert self.assignment.split()[0] == self.run.newest, "a commit for a lost assignment"
        except GroupError as error:
            self._failed(error.code)

    def _join(self, group, now_s):
        is_new = not self.kafka_id
        member = participant(self.kafka_id or f"m{next(self.run.numbers)}", self.instance_id, self.protocols)
        if is_new and not self.instance_id:
            group.offer(member, "consumer", now_s)
            self.kafka_id = member.kafka_id
            return

        def join(callback):
            member.on_join = callback
            group.join(member, "consumer", now_s, is_new=is_new)

        self._send(join, member.kafka_id)

    def _send(self, request, kafka_id=None):
        number = self.waits_for = next(self.run.numbers)
        kafka_id = kafka_id or self.kafka_id

        def callback(outcome):
            self.run.in_flight.remove(number)  # raises at a second call
            if isinstance(outcome, bytes):
                saved = {each.kafka_id: each.assignment for each in self.run.saved.members.values()}
                assert saved[kafka_id] == outcome != b"", "an assignment that is not saved"
                self.run.newest = outcome.split()[0]
            if self.waits_for != number:
                return
            self.waits_for = None
            if isinstance(outcome, GroupError):
                self._failed(outcome.code)
            elif isinstance(outcome, JoinResult):
                self.kafka_id, self.joined = kafka_id, outcome
            else:
                self.assignment = outcome

        self.run.in_flight.add(number)
        try:
            request(callback)
        except GroupError:
            self.run.in_flight.remove(number)
            raise

    def _failed(self, code):
        self.joined = self.assignment = self.waits_for = None
        if code == "unknown_member_id":
            self.kafka_id = ""
        elif code == "fenced_instance_id" and self in self.run.clients:
            self.run.clients.remove(self)


class Run:
    """Clients, a rebalancer, and a keeper whose saves are slow and may fail."""

    def __init__(self, seed):
        self.draw, self.numbers = random.Random(seed), itertools.count(1)
        self.group, self.now_s = Rebalancer(), 0.0
        self.saved = replicated(self.group)
        self.saving = None  # the change in flight, and its group
        self.clients, self.in_flight = [], set()
        self.newest = b""  # the stamp of the last assignment that a member got

    def write(self, *, fails=False):
        if self.saving is not None:
            (change, group), self.saving = self.saving, None
            if not fails or self.draw.random() < 0.5:  # the outcome of a failure is unknown
                assert group.classic.number >= self.saved.classic.number
                self.saved = group
            if fails:
                self.group.not_saved(change, "coordinator_not_available", self.now_s)
            else:
                self.group.saved(change, self.now_s)
        elif self.group.unsaved:
            self.saving = self.group.unsaved, replicated(self.group)
        else:
            members = self.saved.members.items()
            self.saved.members = {key: each for key, each in members if each.kafka_id in self.group.members}

    def tick(self):
        def seen():
            return self.group.state, self.group.is_idle, list(self.group.members), set(self.in_flight)

        before, is_due = seen(), self.group.next_s <= self.now_s
        if is_due or self.draw.random() < 0.3:
            self.group.tick(self.now_s)
            assert is_due or seen() == before, "next_s is late"
            assert self.group.next_s > self.now_s

    def fault(self):
        client = self.draw.choice(self.clients) if self.clients else None
        kind = self.draw.choice(
            ("start", "start", "crash", "leave", "retry", "rejoin", "fail", "elect", "nap")
        )
        if kind == "start" or client is None:
            self.clients.append(Client(self))
        elif kind in ("crash", "leave"):
            self.clients.remove(client)
            if kind == "leave" and client.kafka_id in self.group.members:
                self.group.leave(client.kafka_id, client.instance_id, self.now_s)
        elif kind == "retry":  # its connection has broken
            client.waits_for = None
        elif kind == "rejoin":
            client.protocols = dict.fromkeys(client.protocols, subscription(self.draw.choice("tu")))
            client.joined = client.assignment = client.waits_for = None
        elif kind == "fail":
            self.write(fails=True)
        elif kind == "elect":
            if self.saving is not None and self.draw.random() < 0.5:
                self.saved = self.saving[1]
            self.group.fail_all("not_coordinator", 0.0)
            assert not self.in_flight
            self.group, self.saving = Rebalancer.of(self.saved, self.now_s), None
        else:
            self.now_s += self.draw.uniform(0, REBALANCE_S)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", range(0, 200, 50))
def test_random_runs_keep_the_invariants_and_end_in_one_stable_generation(seeds):
    for seed in range(seeds, seeds + 50):
        print("seed", seed)
        check_run(Run(seed))


def check_run(run):
    fault_rate = run.draw.choice((0.03, 0.1, 0.3))
    for _ in range(600):
        run.now_s += run.draw.expovariate(10)
        if run.draw.random() < fault_rate:
            run.fault()
        else:
            run.draw.choice([run.write, run.tick, *(each.step for each in run.clients)])()
    end_s = run.now_s + 3 * REBALANCE_S
    while run.now_s < end_s:
        run.now_s += 0.5
        for step in (run.tick, run.write, *(each.step for each in run.clients)):
            step()
    assert not run.in_flight
    assert run.group.state is (State.STABLE if run.clients else State.EMPTY)
    assert {each.kafka_id for each in run.clients} == run.group.members.keys()
    assert {each.kafka_id: each.assignment for each in run.clients} == {
        each.kafka_id: each.assignment for each in run.saved.members.values()
    }
    assert all(each.joined.generation == run.saved.classic.number for each in run.clients)
    assert run.clients or run.group.next_s == math.inf
