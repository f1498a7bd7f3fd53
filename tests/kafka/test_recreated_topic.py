"""Kafka consumers outlive the deletion and recreation of their topic. They know topics by name."""

import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kafka import KafkaConsumer
from kio.schema.errors import ErrorCode

from tests.kafka.clients import GROUP
from tests.kafka.test_clients import committed, library  # noqa: F401
from tests.kafka.test_groups import Member, commit
from tests.kafka.test_restore import send
from tests.kafka.wire import Wire, batch
from tests.support.waiting import eventually

pytestmark = pytest.mark.cluster

SUBSCRIPTION = struct.pack(">hih1s", 0, 1, 1, b"t")
ASSIGNMENT = SUBSCRIPTION + struct.pack(">ii", 1, 0)


def recreate(client):
    client.delete_topic("t")
    client.ensure_topic("t")  # a consumer may have auto-created it


def wire_to(cluster):
    return Wire(cluster.kafka_address(cluster.wait_leader()))


def join(wire, member_id="", assignment=ASSIGNMENT):
    """Become the only member, and return its id and generation."""
    joined = wire.call(
        "JoinGroup",
        3,
        group_id=GROUP,
        member_id=member_id,
        session_timeout=30_000,
        rebalance_timeout=30_000,
        protocol_type="consumer",
        protocols=[{"name": "range", "metadata": SUBSCRIPTION}],
    )
    member = {"member_id": joined.member_id, "generation_id": joined.generation_id}
    assignments = [{"member_id": joined.member_id, "assignment": assignment}]
    assert wire.call("SyncGroup", 3, group_id=GROUP, **member, assignments=assignments).error_code == 0
    return member


def test_a_running_member_reads_all_of_the_new_topic(quorumlog_kafka, library):  # noqa: F811
    read, stop, client = [], threading.Event(), quorumlog_kafka.client()
    client.create_topic("t")
    send(client, b"old", 5)
    with ThreadPoolExecutor() as pool:
        consumer = pool.submit(library.consume, quorumlog_kafka.bootstrap_servers, "t", read, stop)
        try:
            eventually(lambda: len(read) == 5 or consumer.done(), "the old records are read", 30)
            recreate(client)
            new = send(client, b"new", 8)
            eventually(lambda: set(new) <= set(read) or consumer.done(), "no new record is skipped", 30)
        finally:
            stop.set()
    consumer.result()
    assert set(new) <= set(read)


def test_a_cooperative_member_drops_its_position(quorumlog_kafka):
    client = quorumlog_kafka.client()
    client.create_topic("t")
    send(client, b"old", 5)
    member = Member(quorumlog_kafka, "t", {"partition_assignment_strategy": "cooperative-sticky"})
    try:
        eventually(lambda: member.poll() or len(member.read) == 5, "the old records are read", 30)
        member.read.clear()
        recreate(client)
        send(client, b"new", 8)
        eventually(lambda: member.poll() or len(set(member.read)) == 8, "no new record is skipped", 30)
    finally:
        member.close()


def test_an_old_position_is_not_committed_to_the_new_topic_after_a_failover(quorumlog_kafka_cluster):
    cluster, client = quorumlog_kafka_cluster, quorumlog_kafka_cluster.client()
    client.create_topic("t")
    with wire_to(cluster) as wire:
        member = join(wire)
        assert commit(wire, "t", 5, **member) == ErrorCode.none
    recreate(client)
    cluster.kill(cluster.wait_leader())
    with wire_to(cluster) as wire:
        eventually(lambda: commit(wire, "t", 5, **member) == ErrorCode.unknown_member_id, "it is refused")
        assert committed(client) == {}
        assert commit(wire, "t", 1, **join(wire)) == ErrorCode.none
    assert committed(client) == {0: 1}


@pytest.mark.parametrize(
    ("assignment", "outcome"),
    [(ASSIGNMENT, ErrorCode.unknown_member_id), (b"", ErrorCode.none)],
    ids=["kept", "revoked"],
)
def test_a_rebalance_while_the_topic_is_absent(quorumlog_kafka, assignment, outcome):
    client = quorumlog_kafka.client()
    client.create_topic("t")
    with wire_to(quorumlog_kafka) as wire:
        member = join(wire)
        client.delete_topic("t")
        client.create_topic("other")
        assert commit(wire, "other", 0, **member) == ErrorCode.none  # neither change evicts it
        member = join(wire, member["member_id"], assignment)
        client.create_topic("t")
        assert wire.call("Heartbeat", 3, group_id=GROUP, **member).error_code == outcome


def test_an_evicted_member_cannot_commit_as_an_outsider(quorumlog_kafka):
    client = quorumlog_kafka.client()
    client.create_topic("t")
    with wire_to(quorumlog_kafka) as wire, wire_to(quorumlog_kafka) as operator:
        member = join(wire)
        recreate(client)
        assert wire.call("Heartbeat", 3, group_id=GROUP, **member).error_code == ErrorCode.unknown_member_id
        eventually(lambda: commit(operator, "t", 0) == ErrorCode.none, "the group has no members")
        assert commit(wire, "t", 5) == ErrorCode.unknown_member_id
        assert commit(wire, "t", 5, group_id="another") == ErrorCode.none
        assert committed(client) == {0: 0}

        wire.call("LeaveGroup", 2, group_id=GROUP, member_id=join(wire)["member_id"])
        assert commit(wire, "t", 1) == ErrorCode.none


def test_a_kafka_python_member_that_is_evicted_while_it_rejoins_reads_all_of_the_new_topic(quorumlog_kafka):
    client, read = quorumlog_kafka.client(), []
    client.create_topic("t")
    send(client, b"old", 5)
    consumer = KafkaConsumer(
        "t",
        bootstrap_servers=quorumlog_kafka.bootstrap_servers,
        group_id=GROUP,
        auto_offset_reset="earliest",
        allow_auto_create_topics=False,
    )

    def has_read(values):
        read.extend(each.value for records in consumer.poll(100).values() for each in records)
        return set(values) <= set(read)

    with consumer:
        eventually(lambda: has_read([]) and len(read) == 5, "the old records are read", 30)
        client.delete_topic("t")
        client.create_topic("t", partitions=2)
        new = [b"new-%d" % number for number in range(8)]
        with wire_to(quorumlog_kafka) as wire:
            wire.produce("t", batch(*new))
        consumer.topics()  # it sees the second partition, and starts a rebalance
        eventually(lambda: has_read(new), "no new record is skipped", 30)


@pytest.fixture
def reader(quorumlog_kafka):
    """A connection that has read 5 records of a topic, which has since been recreated with 8."""
    client = quorumlog_kafka.client()
    client.create_topic("t")
    send(client, b"old", 5)
    with wire_to(quorumlog_kafka) as wire:
        assert wire.fetch("t").records
        recreate(client)
        send(client, b"new", 8)
        yield wire


@pytest.mark.parametrize("offset", [5, 3], ids=["after_the_last_response", "within_it"])
def test_a_member_that_fetches_at_its_old_position_is_refused_once(reader, offset):
    assert commit(reader, "t", offset, group_id="another") == ErrorCode.none
    join(reader)
    assert reader.fetch("t", offset).error_code == ErrorCode.offset_out_of_range
    assert reader.fetch("t", offset).records


def test_a_member_that_has_read_on_before_it_rejoins_is_refused_too(reader):
    assert reader.fetch("t", 5).records
    join(reader)
    assert reader.fetch("t", 8).error_code == ErrorCode.offset_out_of_range


@pytest.mark.parametrize("offset", [0, 6])
def test_a_member_may_fetch_elsewhere(reader, offset):
    join(reader)
    assert reader.fetch("t", offset).records


def test_a_member_may_resume_at_a_committed_offset_that_equals_its_old_position(reader):
    assert commit(reader, "t", 5, **join(reader)) == ErrorCode.none
    assert reader.fetch("t", 5).records
    assert reader.fetch("t", 8).error_code == ErrorCode.none


def test_a_member_may_start_at_an_end_that_equals_its_old_position(reader):
    assert reader.fetch("t", 5).records
    join(reader)
    assert reader.fetch("t", reader.list_offset("t", -1).offset).error_code == ErrorCode.none


def test_a_consumer_outside_the_group_may_seek_to_its_old_position(quorumlog_kafka, reader):
    with wire_to(quorumlog_kafka) as member:
        member.client_id = "another"
        join(member)
        assert reader.fetch("t", 5).records
