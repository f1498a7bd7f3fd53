"""Kafka consumers outlive the deletion and recreation of their topic. They know topics by name."""

import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kio.schema.errors import ErrorCode

from tests.support.kafka.clients import GROUP, Confluent, Kcat, committed
from tests.support.kafka.groups import Member, commit
from tests.support.kafka.restores import send
from tests.support.kafka.wire import Wire, values_of
from tests.support.waiting import eventually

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


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", [Confluent, Kcat])  # aiokafka and kafka-python can keep their old positions
def test_a_running_member_reads_all_of_the_new_topic(quorumlog_kafka, kind):
    read, stop, client = [], threading.Event(), quorumlog_kafka.client()
    client.create_topic("t")
    send(client, b"old", 5)
    with ThreadPoolExecutor() as pool:
        consumer = pool.submit(kind().consume, quorumlog_kafka.bootstrap_servers, "t", read, stop)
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


def test_an_evicted_member_may_commit_to_its_empty_group_without_a_generation(quorumlog_kafka):
    """aiokafka does this after its session has expired. If refused, it would reprocess forever."""
    client = quorumlog_kafka.client()
    client.create_topic("t")
    with wire_to(quorumlog_kafka) as wire:
        member = join(wire)
        assert commit(wire, "t", 5) == ErrorCode.unknown_member_id
        wire.call("LeaveGroup", 2, group_id=GROUP, member_id=member["member_id"])
        assert wire.call("Heartbeat", 3, group_id=GROUP, **member).error_code == ErrorCode.unknown_member_id
        assert commit(wire, "t", 5) == ErrorCode.none
    assert committed(client) == {0: 5}


def test_a_fetch_does_not_depend_on_earlier_fetches_or_on_group_members(quorumlog_kafka):
    client = quorumlog_kafka.client()
    client.create_topic("t")
    send(client, b"old", 5)
    with wire_to(quorumlog_kafka) as reader, wire_to(quorumlog_kafka) as member:
        assert reader.fetch("t").records
        recreate(client)
        new = send(client, b"new", 8)
        join(member)
        assert values_of(reader.fetch("t", 5)) == new[5:]
