"""Classic consumer groups on real nodes: with real clients, and with the raw one for exact error codes."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
from confluent_kafka import (
    OFFSET_INVALID,
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from kio.schema.errors import ErrorCode

from quorumlog.client import QuorumlogError
from tests.support.kafka.clients import GROUP, TIMEOUT_S
from tests.support.kafka.groups import Member, commit, fetch_offsets, join
from tests.support.kafka.wire import Wire
from tests.support.waiting import eventually
from tests.support.web import fetch

ALL = {0, 1, 2, 3}
COMMAND = sys.executable, "-m", "quorumlog.command.entry"


class Scene:
    """A topic with four partitions of five records, and the members that read it."""

    def __init__(self, cluster):
        self.cluster, self.client, self.members = cluster, cluster.client(), []
        self.topic = cluster.topic(partitions=len(ALL))
        self.admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
        self.produce(5)

    def produce(self, count):
        with self.client.producer() as producer:
            for partition in [*ALL] * count:
                producer.send(self.topic, b"value", partition=partition)

    def member(self, *, subscribes=True, **settings):
        self.members.append(member := Member(self.cluster, self.topic if subscribes else None, settings))
        member.topic = self.topic
        return member

    def until(self, condition, what):
        def polled():
            for member in self.members:
                if member.is_open:
                    member.poll()
            return condition()

        return eventually(polled, what, 40)

    def split(self, *members):
        """Wait until these members share all partitions equally."""

        def is_split():
            owned = [each.partitions for each in members]
            return set().union(*owned) == ALL and {len(each) for each in owned} == {len(ALL) // len(members)}

        self.until(is_split, "the members share the partitions")

    def wire(self, node_id=None):
        return Wire(self.cluster.kafka_address(node_id or self.cluster.wait_leader()))

    def described(self):
        return self.admin.describe_consumer_groups([GROUP])[GROUP].result(TIMEOUT_S)

    def offsets(self):
        """Return the committed offsets as the native client sees them."""
        partitions = self.client.describe_group(GROUP, consistency="linearizable").partitions
        return {each.partition: each.offset for each in partitions if each.offset is not None}

    def close(self):
        for member in self.members:
            member.close()
        del self.admin


@pytest.fixture
def scene(quorumlog_kafka):
    yield (made := Scene(quorumlog_kafka))
    made.close()


@pytest.fixture
def three(quorumlog_kafka_cluster):
    yield (made := Scene(quorumlog_kafka_cluster))
    made.close()


def code_of(action, *arguments):
    with pytest.raises(KafkaException) as raised:
        action(*arguments)
    return raised.value.args[0].code()


def join_alone(wire, **options):
    """Become the only member, and return the fields that name it."""
    join(wire, **options)
    joined = wire.receive()
    names = {"group_id": GROUP, "member_id": joined.member_id, "generation_id": joined.generation_id}
    assignments = [{"member_id": joined.member_id, "assignment": b"everything"}]
    assert wire.call("SyncGroup", 3, **names, assignments=assignments).assignment == b"everything"
    return names


@pytest.mark.sample(2)
@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
def test_two_members_split_the_partitions_and_one_takes_over(scene, strategy):
    first = scene.member(partition_assignment_strategy=strategy)
    scene.until(lambda: len(first.read) == 20, "the first member reads everything")
    first.consumer.commit(asynchronous=False)
    second = scene.member(partition_assignment_strategy=strategy)
    scene.split(first, second)
    assert set(first.revoked) == (ALL if strategy == "range" else second.partitions)

    scene.produce(1)
    scene.until(lambda: len(first.read) + len(second.read) >= 24, "both read the new records")
    assert sorted(second.read) == [(each, 5) for each in sorted(second.partitions)]
    first.consumer.commit(asynchronous=False)
    first.close()
    scene.split(second)
    scene.produce(1)
    scene.until(lambda: {(each, 6) for each in ALL} <= set(second.read), "the second member continues")
    assert set(first.read).isdisjoint(second.read)
    assert first.errors == second.errors == []


@pytest.mark.long
def test_the_partitions_of_a_killed_member_are_reassigned_when_its_session_expires(scene):
    settings = {"group.id": GROUP, "session.timeout.ms": 2_000, "heartbeat.interval.ms": 100}
    program = f"""if True:
        from confluent_kafka import Consumer
        consumer = Consumer({settings | {"bootstrap.servers": scene.cluster.bootstrap_servers}})
        consumer.subscribe([{scene.topic!r}])
        while True:
            consumer.poll(0.05)
    """
    survivor = scene.member()
    scene.split(survivor)
    with subprocess.Popen([sys.executable, "-c", program]) as process:
        try:
            scene.until(lambda: len(survivor.partitions) == 2, "the other member has joined")
        finally:
            process.kill()
    scene.split(survivor)
    assert len(scene.client.describe_group(GROUP, consistency="linearizable").members) == 1


def test_only_a_member_of_the_current_generation_commits(scene):
    with scene.wire() as first, scene.wire() as second:
        old = join_alone(first)
        assert commit(first, scene.topic, 1) == ErrorCode.unknown_member_id
        join(second)
        eventually(lambda: first.call("Heartbeat", 3, **old).error_code, "the rebalance begins")
        assert commit(first, scene.topic, 2, **old) == 0, "it commits before it gives up its partitions"
        join(first, old["member_id"])
        new = old | {"generation_id": first.receive().generation_id}
        assert second.receive().generation_id == new["generation_id"]
        assert commit(first, scene.topic, 3, **new) == ErrorCode.rebalance_in_progress
        assert first.call("SyncGroup", 3, **new).error_code == 0
        assert commit(first, scene.topic, 4, **old) == ErrorCode.illegal_generation
        assert first.call("LeaveGroup", 1, **new).error_code == 0
        assert commit(first, scene.topic, 5, **new) == ErrorCode.unknown_member_id
    assert scene.offsets() == {0: 2}


def test_a_static_member_restarts_without_a_rebalance(scene):
    members = {name: scene.member(group_instance_id=name) for name in ("a", "b")}
    scene.split(*members.values())
    for name, other in (("a", "b"), ("b", "a")):  # one of them is the group's leader
        owned, assignments = members[name].partitions, members[other].assignments
        members[name].close()
        members[name] = scene.member(group_instance_id=name)
        scene.split(*members.values())
        members[other].commit(1, min(members[other].partitions))
        assert (members[name].partitions, members[other].assignments) == (owned, assignments)
    assert {each.group_instance_id for each in scene.described().members} == {"a", "b"}


def test_a_second_process_with_the_instance_id_fences_the_first(scene):
    first = scene.member(group_instance_id="a")
    scene.split(first)
    second = scene.member(group_instance_id="a")
    scene.until(lambda: first.errors and second.partitions == ALL, "the first one is fenced")
    assert "fenced" in first.errors[0].str()
    code_of(first.commit, 1)
    second.commit(2)
    assert scene.offsets() == {0: 2}


@pytest.mark.long
def test_a_fenced_static_member_stays_fenced_after_a_failover(three):
    with three.wire() as wire:
        old, new = (join_alone(wire, instance_id="a") for _ in range(2))
    assert old["generation_id"] == new["generation_id"]
    three.cluster.kill(three.cluster.wait_leader())
    with three.wire() as wire:
        eventually(lambda: wire.call("Heartbeat", 3, **new).error_code == 0, "the member continues")
        assert commit(wire, three.topic, 1, **old, group_instance_id="a") == ErrorCode.fenced_instance_id
        assert commit(wire, three.topic, 2, **new, group_instance_id="a") == 0
        removed = wire.call("LeaveGroup", 4, group_id=GROUP, members=[{"group_instance_id": "a"}])
        assert (removed.error_code, removed.members[0].error_code) == (0, 0)
    assert not three.client.describe_group(GROUP, consistency="linearizable").members


def test_an_offset_that_was_never_committed_is_minus_1_without_an_error(scene):
    member, topic = scene.member(subscribes=False), scene.topic
    assert member.committed() == OFFSET_INVALID
    member.commit(3, 1)
    asked = {topic: [0, 1, 99], "unknown": [0]}
    entries = [(topic, 0, -1, 0), (topic, 1, 3, 0), (topic, 99, -1, 0), ("unknown", 0, -1, 0)]
    with scene.wire() as wire:
        for version in range(1, 10):
            assert fetch_offsets(wire, version, asked) == (0, entries)
            assert fetch_offsets(wire, version, {topic: [1]}, "unknown") == (0, [(topic, 1, -1, 0)])
            assert fetch_offsets(wire, version, {}) == (0, [])
            if version >= 2:
                assert fetch_offsets(wire, version, None) == (0, [(topic, 1, 3, 0)])
    assert [each.name for each in scene.client.list_groups()] == [GROUP]


def test_a_node_that_cannot_know_an_offset_says_so(three):
    cluster, asked = three.cluster, {three.topic: [0]}
    old = cluster.wait_leader()
    with three.wire(next(each for each in cluster.node_ids if each != old)) as follower:
        assert fetch_offsets(follower, 7, asked)[0] == ErrorCode.not_coordinator
        assert fetch_offsets(follower, 1, asked)[1][0][3] == ErrorCode.not_coordinator
    with three.wire(old) as deposed:
        cluster.pause(old)
        with three.wire() as wire:
            eventually(lambda: commit(wire, three.topic, 3) == 0, "the new leader commits")
        cluster.partition([old])
        cluster.resume(old)  # it still believes that it leads, and has never heard of the group
        retriable = ErrorCode.not_coordinator, ErrorCode.coordinator_not_available
        assert fetch_offsets(deposed, 8, asked)[0] in retriable
        assert commit(deposed, three.topic, 1) in retriable
    cluster.heal()
    assert three.member(subscribes=False).committed() == 3


def test_only_the_leader_lists_groups(three):
    three.member(subscribes=False).commit(1)
    three.cluster.wait_caught_up()
    for node_id in three.cluster.node_ids:
        with three.wire(node_id) as wire:
            listed = wire.call("ListGroups", 4)
        assert (listed.error_code, len(listed.groups)) == (0, node_id == three.cluster.wait_leader())
    listed = three.admin.list_consumer_groups().result(TIMEOUT_S)
    assert ([each.group_id for each in listed.valid], listed.errors) == ([GROUP], [])


def test_a_group_is_described_listed_and_deleted(scene):
    def listed(state):
        return [each.group_id for each in scene.admin.list_consumer_groups(states={state}).result().valid]

    def delete():
        scene.admin.delete_consumer_groups([GROUP])[GROUP].result(TIMEOUT_S)

    member = scene.member(client_id="billing")
    scene.split(member)
    member.commit(2)
    group = scene.described()
    assert (group.state, group.partition_assignor) == (ConsumerGroupState.STABLE, "range")
    (described,) = group.members
    assert (described.client_id, described.host) == ("billing", "/127.0.0.1")
    assert {each.partition for each in described.assignment.topic_partitions} == ALL
    assert (listed(ConsumerGroupState.STABLE), listed(ConsumerGroupState.EMPTY)) == ([GROUP], [])
    assert code_of(delete) == KafkaError.NON_EMPTY_GROUP

    member.close()
    eventually(lambda: listed(ConsumerGroupState.EMPTY) == [GROUP], "the member has left")
    delete()
    assert scene.described().state == ConsumerGroupState.DEAD
    assert code_of(delete) == KafkaError.GROUP_ID_NOT_FOUND
    assert scene.member(subscribes=False).committed() == OFFSET_INVALID


def test_offsets_are_deleted_only_in_topics_without_subscribers_and_take_their_lag_along(scene):
    member, former = scene.member(), scene.cluster.topic("former")
    scene.client.producer().send(former, b"value")
    scene.split(member)
    member.commit(2), member.commit(1, topic=former)
    topics = [{"name": name, "partitions": [{"partition_index": 0}]} for name in (scene.topic, former, "no")]
    with scene.wire() as wire:
        response = wire.call("OffsetDelete", 0, group_id=GROUP, topics=topics)
        unknown = wire.call("OffsetDelete", 0, group_id="unknown", topics=topics)
    codes = [ErrorCode.group_subscribed_to_topic, 0, ErrorCode.unknown_topic_or_partition]
    assert [each.partitions[0].error_code for each in response.topics] == codes
    assert unknown.error_code == ErrorCode.group_id_not_found
    assert (member.committed(), member.committed(topic=former)) == (2, OFFSET_INVALID)
    group = scene.client.describe_group(GROUP)
    assert ({each.topic for each in group.partitions}, group.lag) == ({scene.topic}, 3)


@pytest.mark.long
def test_a_topic_without_commits_fails_the_lag_check_until_its_offsets_are_deleted(scene):
    def check():
        words = ["group", "lag", GROUP, "--most", "100", "-s", scene.cluster.servers]
        return subprocess.run([*COMMAND, *words], capture_output=True, timeout=TIMEOUT_S).returncode

    second = scene.cluster.topic("second")
    scene.client.producer().send(second, b"value")
    member = scene.member(subscribes=False)
    member.consumer.subscribe([scene.topic, second])
    scene.until(lambda: len(member.read) == 21, "the member reads both topics")
    member.consumer.commit(offsets=[TopicPartition(scene.topic, each, 5) for each in ALL], asynchronous=False)
    assert check() == 1
    member.consumer.unsubscribe()
    scene.until(lambda: not scene.client.describe_group(GROUP).members, "the member leaves")
    assert check() == 1
    topics = [{"name": second, "partitions": [{"partition_index": 0}]}]
    with scene.wire() as wire:
        wire.call("OffsetDelete", 0, group_id=GROUP, topics=topics)
    assert check() == 0


def test_an_offset_beyond_the_end_is_kept_and_the_consumer_resets_by_its_own_setting(scene):
    wanted = ConsumerGroupTopicPartitions(GROUP, [TopicPartition(scene.topic, 0, 1_000)])
    scene.admin.alter_consumer_group_offsets([wanted])[GROUP].result(TIMEOUT_S)
    assert (scene.offsets(), scene.client.describe_group(GROUP).lag) == ({0: 1_000}, 0)
    member = scene.member()
    scene.until(lambda: len(member.read) == 20, "the consumer starts at the earliest offset")
    assert member.committed() == 1_000


def test_commit_metadata_is_returned_and_bounded(scene):
    member = scene.member(subscribes=False)
    member.commit(1, metadata="é" * 2_000)
    with scene.wire() as wire:
        assert commit(wire, scene.topic, 2, metadata="é" * 2_049) == ErrorCode.offset_metadata_too_large
    (found,) = member.consumer.committed([TopicPartition(scene.topic, 0)], TIMEOUT_S)
    assert (found.offset, found.metadata) == (1, "é" * 2_000)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_a_group_continues_without_a_rebalance_when_its_leader_is_cut_off(three, fault):
    cluster = three.cluster
    members = [three.member() for _ in range(2)]
    three.split(*members)
    three.until(lambda: sum(len(each.read) for each in members) >= 20, "the members read")
    before, old = [(each.partitions, each.assignments) for each in members], cluster.wait_leader()
    cluster.pause(old) if fault == "pause" else cluster.partition([old])
    assert cluster.wait_leader() != old
    if fault == "pause":  # a client gives up a silent connection only after its own long timeouts
        cluster.resume(old)
    three.produce(1)
    for member in members:
        last = {(each, 5) for each in member.partitions}
        three.until(lambda: last <= set(member.read), "the member reads the new records")  # noqa: B023
        three.until(lambda: _commits(member), "the new leader accepts its commit")  # noqa: B023
    assert three.offsets() == dict.fromkeys(ALL, 6)
    assert [(each.partitions, each.assignments) for each in members] == before


def _commits(member):
    try:
        for partition in member.partitions:
            member.commit(6, partition)
    except KafkaException as error:
        if error.args[0].code() not in (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE):
            raise
        return False
    return True


def test_a_group_keeps_its_offsets_between_kafka_and_native_consumers(scene):
    def native():
        return scene.client.consumer(scene.topic, group=GROUP)

    member = scene.member()
    scene.split(member)
    for partition, offset in enumerate((3, 5, 5, 1_000)):
        member.commit(offset, partition)
    with pytest.raises(QuorumlogError, match="in use by Kafka consumers"), native() as consumer:
        next(iter(consumer))
    member.close()
    eventually(lambda: not scene.client.describe_group(GROUP).members, "the member has left")

    with native() as consumer:
        records = iter(consumer)
        assert [(each.partition, each.offset) for each in (next(records), next(records))] == [(0, 3), (0, 4)]
        consumer.commit()
        with scene.wire() as wire:
            join(wire)
            assert wire.receive().error_code == ErrorCode.inconsistent_group_protocol
            assert commit(wire, scene.topic, 0) == ErrorCode.inconsistent_group_protocol
    assert scene.offsets() == dict.fromkeys(ALL, 5)

    scene.produce(1)
    member = scene.member()
    scene.until(lambda: len(member.read) >= 4, "the Kafka consumer continues")
    assert sorted(member.read) == [(each, 5) for each in sorted(ALL)]


def test_a_native_seek_is_refused_while_the_group_has_members(scene):
    member = scene.member()
    scene.split(member)
    member.commit(4)
    for change in (scene.client.seek_group, scene.client.commit_offsets):
        with pytest.raises(QuorumlogError, match="stop them first"):
            change(GROUP, {(scene.topic, 0): 1})
    member.close()
    eventually(lambda: not scene.client.describe_group(GROUP).members, "the member has left")
    scene.client.seek_group(GROUP, {(scene.topic, 0): 1})
    assert scene.member(subscribes=False).committed() == 1


@pytest.mark.long
def test_the_cli_the_web_page_and_the_metrics_show_a_kafka_group(scene):
    def table(*arguments):
        command = [*COMMAND, "group", *arguments, "-s", scene.cluster.servers]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True)
        return [line.split() for line in done.stdout.splitlines()[1:]]

    member = scene.member(client_id="billing")
    scene.split(member)
    member.commit(2)
    assert table("list") == [[GROUP, "kafka", "stable", "1", "4", ">=3"]]  # three lags are unknown
    rows = table("describe", GROUP)
    assert rows[0][:5] == [scene.topic, "0", "2", "5", "3"]
    assert [row[-1] for row in rows] == ["billing@127.0.0.1"] * 4

    address = scene.cluster.http_address(scene.cluster.wait_leader())
    view = fetch(address, f"/group?name={GROUP}").json
    assert (view["members"], view["partitions"], view["lag"]) == (1, 4, 3)
    assert (view["kind"], view["state"], view["partitions_without_lag"]) == ("kafka", "stable", 3)
    assert [each["partition"] for each in view["positions"] if each["has_lag"]] == [0]
    assert {each["member"] for each in view["positions"]} == {"billing@127.0.0.1"}
    metrics = fetch(address, "/metrics").text
    assert re.search(rf'group_members{{.*group="{GROUP}".*}} 1\b', metrics)
    assert re.search(rf'group_lag_records{{.*topic="{scene.topic}".*}} 3\b', metrics)


@pytest.mark.long
def test_lag_is_unknown_only_in_partitions_with_records_and_no_commit(scene):
    def known():
        group = scene.client.describe_group(GROUP, consistency="linearizable")
        (listed,) = scene.client.list_groups()
        address = scene.cluster.http_address(scene.cluster.wait_leader())
        view = fetch(address, f"/group?name={GROUP}").json
        command = [*COMMAND, "group", "lag", GROUP, "--most", "100", "-s", scene.cluster.servers]
        return {
            group.has_lag,
            listed.has_lag,
            not view["partitions_without_lag"],
            all(each["has_lag"] for each in view["positions"]),
            f'group_lag_records{{group="{GROUP}"' in fetch(address, "/metrics").text,
            subprocess.run(command, capture_output=True, timeout=TIMEOUT_S, check=False).returncode == 0,
        }

    member = scene.member(subscribes=False)
    member.commit(5)
    assert known() == {False}
    for partition in ALL - {0}:
        scene.client.trim_topic(scene.topic, 5, partition=partition)
    assert known() == {True}


def test_the_fixture_deletes_a_group_whose_members_have_not_left(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        join_alone(wire, instance_id="a")
    quorumlog_kafka.reset()
    assert quorumlog_kafka.client().list_groups() == []
