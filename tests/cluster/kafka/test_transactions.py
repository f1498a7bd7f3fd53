"""The requests of a transactional producer, and what Kafka consumers and admin clients see of them."""

import time

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import Client
from quorumlog.client.base import errors
from quorumlog.local.addresses import free_ports
from quorumlog.node.reading.selection import MAX_BATCHES
from tests.support.cluster.disks import SMALL_SEGMENTS, small_disk
from tests.support.kafka.transactional import TRANSACTIONAL, Transactional, read
from tests.support.kafka.wire import LATEST, Closed, Record, Wire, batch, batches_of, roles, values_of
from tests.support.waiting import eventually


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 2)
        yield connection


@pytest.fixture
def producer(wire):
    return Transactional(wire)


def offset_of(wire, timestamp, isolation_level):
    topics = [{"name": "t", "partitions": [{"partition_index": 0, "timestamp": timestamp}]}]
    response = wire.call("ListOffsets", 7, replica_id=-1, isolation_level=isolation_level, topics=topics)
    return response.topics[0].partitions[0].offset


def committed(wire, require_stable=True, topics=({"name": "t", "partition_indexes": [0]},)):
    """Return the offset of group g in t/0, or the error."""
    response = wire.call("OffsetFetch", 7, group_id="g", topics=topics, require_stable=require_stable)
    (found,) = response.topics[0].partitions
    return found.error_code or found.committed_offset


def stage(producer, offset):
    assert producer.add_group("g") == 0
    assert producer.send_offset("g", "t", offset) == 0


def test_records_become_visible_in_all_partitions_at_the_commit(wire, producer):
    producer.write("t", b"a", b"b")
    producer.write("t", b"c", partition=1)
    wire.produce("t", batch(b"plain"))
    assert read(wire, "t") == read(wire, "t", 1) == ([], 0)
    assert read(wire, "t", isolation_level=0) == ([b"a", b"b", b"plain"], 3)
    waiting = wire.fetch("t", 2, isolation_level=1)
    assert (waiting.error_code, waiting.last_stable_offset, waiting.high_watermark) == (0, 0, 3)
    assert (offset_of(wire, LATEST, 1), offset_of(wire, LATEST, 0)) == (0, 3)
    assert (offset_of(wire, 1, 1), offset_of(wire, 1, 0)) == (-1, 0)

    producer.commit()
    assert read(wire, "t") == ([b"a", b"b", b"plain"], 4)
    assert read(wire, "t", 1) == ([b"c"], 2)
    assert offset_of(wire, 10**12, 1) == -1, "a marker is no record"


def test_commits_and_aborts_alternate_in_one_epoch_between_two_producers(wire, producer):
    other = Transactional(wire, "other")
    for number in range(6):
        producer.write("t", b"p%d" % number)
        other.write("t", b"o%d" % number)
        assert producer.end(number % 2 == 0) == other.end(number % 3 == 0) == 0
    assert read(wire, "t") == ([b"p0", b"o0", b"p2", b"o3", b"p4"], 24)
    assert len(read(wire, "t", isolation_level=0)[0]) == 12


@pytest.mark.sample(2)
@pytest.mark.parametrize("limit", [1, 1 << 20])
def test_a_consumer_passes_more_aborted_batches_than_fit_into_a_response(wire, producer, limit):
    producer.add("t")
    for _ in range(MAX_BATCHES + 10):
        assert producer.produce("t", b"aborted") == 0
    producer.abort()
    wire.produce("t", batch(b"after"))
    assert read(wire, "t", partition_max_bytes=limit) == ([b"after"], MAX_BATCHES + 12)


def test_a_consumer_at_the_stable_offset_waits_until_the_transaction_ends(quorumlog_kafka, wire, producer):
    producer.write("t", b"a")
    with Wire(quorumlog_kafka.bootstrap_servers) as consumer:
        for _ in range(2):  # the second is answered from the cache of idle fetches
            began_s = time.monotonic()
            assert not consumer.fetch("t", isolation_level=1, min_bytes=1, max_wait=100).records
            assert time.monotonic() - began_s > 0.05
        producer.commit()
        assert values_of(consumer.fetch("t", isolation_level=1, min_bytes=1, max_wait=100)) == [b"a"]


def test_a_new_instance_aborts_the_transaction_and_fences_the_old_one(wire, producer):
    producer.write("t", b"zombie")
    stage(producer, 5)
    successor = Transactional(wire)
    assert (successor.producer_id, successor.epoch) == (producer.producer_id, producer.epoch + 1)
    old, new = ErrorCode.invalid_producer_epoch, ErrorCode.producer_fenced
    assert producer.produce("t", b"late") == producer.produce("t", b"late", partition=1) == old
    assert producer.send_offset("g", "t", 6) == old
    assert [producer.end(True, 1), producer.add_group("g", 1), *producer.add("t", version=1)] == [old] * 3
    assert [producer.end(True, 2), producer.add_group("g", 2), *producer.add("t", version=2)] == [new] * 3
    assert (producer.init(3), producer.init(4)) == (old, new)
    successor.write("t", b"new")
    successor.commit()
    assert read(wire, "t")[0] == [b"new"]
    assert committed(wire) == -1


def test_a_retried_init_neither_raises_the_epoch_nor_aborts(wire, producer):
    before = producer.ids
    assert producer.init() == 0
    producer.write("t", b"a")
    again = wire.call("InitProducerId", 4, transaction_timeout=60_000, **before)
    assert (again.error_code, again.producer_epoch) == (0, producer.epoch)
    producer.commit()
    assert read(wire, "t")[0] == [b"a"]


def test_only_the_last_outcome_can_be_repeated(wire, producer):
    assert producer.end(True) == producer.end(False) == ErrorCode.invalid_txn_state
    producer.write("t", b"a")
    producer.commit()
    assert (producer.end(True), producer.end(False)) == (0, ErrorCode.invalid_txn_state)
    assert offset_of(wire, LATEST, 0) == 2


def test_a_batch_outside_its_transaction_is_refused(wire, producer):
    assert producer.produce("t", b"not added") == ErrorCode.invalid_txn_state
    assert producer.add("t", 0, 9) == [
        ErrorCode.operation_not_attempted,
        ErrorCode.unknown_topic_or_partition,
    ]
    assert producer.produce("t", b"not added") == ErrorCode.invalid_txn_state
    producer.add("t")
    ids = producer.producer_id, producer.epoch, 0
    assert wire.produce("t", batch(b"plain", producer=ids)).error_code == ErrorCode.invalid_txn_state
    marked = batch(b"x", producer=ids, attributes=TRANSACTIONAL)
    assert wire.produce("t", marked).error_code == ErrorCode.invalid_record
    assert (
        wire.produce("t", marked, transactional_id="other").error_code
        == ErrorCode.invalid_producer_id_mapping
    )
    assert offset_of(wire, LATEST, 0) == 0


def test_an_idempotent_producer_cannot_write_a_transactional_batch(wire):
    producer_id = wire.call("InitProducerId", 4, transactional_id=None).producer_id
    assert wire.produce("t", batch(b"a", producer=(producer_id, 0, 0))).error_code == 0
    following = batch(b"b", producer=(producer_id, 0, 1), attributes=TRANSACTIONAL)
    assert (
        wire.produce("t", following, transactional_id="tx").error_code
        == ErrorCode.invalid_producer_id_mapping
    )


def test_a_retried_batch_is_stored_once_even_in_the_next_transaction(wire, producer):
    producer.write("t", b"a")
    producer.abort()
    producer.sequences.clear()
    producer.write("t", b"a")
    producer.commit()
    assert read(wire, "t") == ([], 3)


@pytest.mark.parametrize(
    ("name", "timeout_ms", "code"),
    [
        ("tx", 900_001, ErrorCode.invalid_transaction_timeout),
        ("tx", 0, ErrorCode.invalid_transaction_timeout),
        ("", 1_000, ErrorCode.invalid_request),
        ("x" * 250, 1_000, ErrorCode.transactional_id_authorization_failed),
    ],
)
def test_a_bad_id_or_timeout_is_refused(wire, name, timeout_ms, code):
    response = wire.call("InitProducerId", 4, transactional_id=name, transaction_timeout=timeout_ms)
    assert (response.error_code, response.producer_id) == (code, -1)


def test_a_transaction_times_out_and_its_producer_is_fenced(wire):
    producer = Transactional(wire, timeout_ms=300)
    producer.write("t", b"slow")
    wire.produce("t", batch(b"plain"))
    eventually(lambda: read(wire, "t") == ([b"plain"], 3))
    assert producer.end(True) == producer.init() == ErrorCode.producer_fenced


def test_offsets_are_unstable_until_the_transaction_ends(quorumlog_kafka, wire, producer):
    assert producer.send_offset("g", "t", 5) == ErrorCode.invalid_txn_state
    stage(producer, 5)
    assert committed(wire) is committed(wire, topics=None) is ErrorCode.unstable_offset_commit
    assert committed(wire, require_stable=False) == -1
    with pytest.raises(errors.QuorumlogError, match="open Kafka transaction"):
        quorumlog_kafka.client().delete_group("g")
    producer.commit()
    assert committed(wire) == 5
    stage(producer, 7)
    producer.abort()
    assert committed(wire) == 5
    stage(producer, -1)
    producer.commit()
    assert committed(wire) == -1


def test_a_committed_offset_keeps_its_leader_epoch_until_a_reset(quorumlog_kafka, wire, producer):
    def epoch():
        response = wire.call("OffsetFetch", 7, group_id="g", topics=[{"name": "t", "partition_indexes": [1]}])
        return response.topics[0].partitions[0].committed_leader_epoch

    def offsets(leader_epoch):
        partition = {"partition_index": 1, "committed_offset": 0, "committed_leader_epoch": leader_epoch}
        return {"group_id": "g", "topics": [{"name": "t", "partitions": [partition]}]}

    wire.call("OffsetCommit", 8, generation_id_or_member_epoch=-1, **offsets(0))
    assert epoch() == 0
    producer.add_group("g")
    wire.call("TxnOffsetCommit", 3, **producer.ids, **offsets(7))
    producer.commit()
    assert epoch() == 7
    quorumlog_kafka.client().seek_group("g", "earliest")
    assert epoch() == -1


def test_the_offset_that_was_sent_last_wins(wire, producer):
    other = Transactional(wire, "other")
    stage(producer, 1)
    stage(other, 2)
    other.commit()
    producer.commit()
    assert committed(wire) == 2
    stage(producer, 3)
    topics = [{"name": "t", "partitions": [{"partition_index": 0, "committed_offset": 4}]}]
    wire.call("OffsetCommit", 8, group_id="g", generation_id_or_member_epoch=-1, topics=topics)
    producer.commit()
    assert committed(wire) == 4


def test_offsets_of_a_member_are_checked_against_its_generation(wire, producer):
    protocols = [{"name": "range", "metadata": b""}]
    timeouts = {"session_timeout": 30_000, "rebalance_timeout": 30_000}
    joining = {"group_id": "g", "protocols": protocols} | timeouts
    joined = wire.call("JoinGroup", 5, protocol_type="consumer", group_instance_id="one", **joining)
    member = {"member_id": joined.member_id, "generation_id_or_member_epoch": joined.generation_id}
    producer.add_group("g")
    assert producer.send_offset("g", "t", 1, **member) == ErrorCode.coordinator_load_in_progress
    assert (
        wire.call("SyncGroup", 3, group_id="g", generation_id=joined.generation_id, **member).error_code == 0
    )
    assert producer.send_offset("g", "t", 1, **member) == 0
    assert producer.send_offset("g", "t", 2, version=0) == 0, "old versions name no member"
    for wrong, code in (
        ({"generation_id_or_member_epoch": joined.generation_id + 1}, ErrorCode.illegal_generation),
        ({"member_id": "stranger"}, ErrorCode.unknown_member_id),
        ({"member_id": "stranger", "group_instance_id": "one"}, ErrorCode.fenced_instance_id),
    ):
        assert producer.send_offset("g", "t", 9, **member | wrong) == code
    producer.commit()
    assert committed(wire) == 2


DELAYED = {
    "AddPartitionsToTxn": lambda producer: producer.add("t", 1),
    "AddOffsetsToTxn": lambda producer: producer.add_group("late"),
    "EndTxn": lambda producer: producer.end(True),
    "TxnOffsetCommit": lambda producer: producer.send_offset("g", "t", 1),
}


@pytest.mark.parametrize("request_name", DELAYED)
def test_a_request_that_is_delayed_into_the_next_transaction_has_no_effect(
    quorumlog_kafka, wire, request_name
):
    slow, producer = wire, Transactional(wire)
    producer.write("t", b"first")
    with Wire(quorumlog_kafka.bootstrap_servers) as retrying:
        producer.wire = retrying
        stage(producer, 1)
        producer.commit()
        producer.write("t", b"second")
        producer.add_group("g")
        producer.wire = slow
        with pytest.raises(Closed):
            DELAYED[request_name](producer)
        assert committed(retrying) == 1
        producer.wire = retrying
        producer.abort()
        assert (read(retrying, "t")[0], read(retrying, "t", 1)) == ([b"first"], ([], 0))


def test_a_transaction_survives_a_failover(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    leader, follower = roles(cluster)
    with Wire(cluster.kafka_address(leader)) as wire, Wire(cluster.kafka_address(follower)) as elsewhere:
        wire.create("t")
        producer = Transactional(wire)
        producer.write("t", Record(b"a"))
        stage(producer, 1)
        cluster.wait_caught_up()
        assert read(elsewhere, "t") == ([], 0)
        producer.wire = elsewhere
        assert producer.end(True) == ErrorCode.not_coordinator
        assert not elsewhere.call("ListTransactions", 0).transaction_states
    cluster.kill(leader)
    with Wire(cluster.kafka_address(cluster.wait_leader())) as wire:
        producer.wire = wire
        eventually(lambda: producer.end(True) == 0)
        assert (read(wire, "t")[0], committed(wire)) == ([b"a"], 1)
        record, marker = batches_of(wire.fetch("t"))
        assert record.epoch < marker.epoch, "or a consumer would detect a truncation"


def test_a_transaction_ends_although_its_topic_was_deleted_or_trimmed(quorumlog_kafka, wire, producer):
    wire.create("deleted")
    producer.write("deleted", b"a")
    producer.write("t", b"a", b"b")
    producer.add_group("g")
    assert producer.send_offset("g", "deleted", 1) == 0
    quorumlog_kafka.client().delete_topic("deleted")
    wire.call("DeleteRecords", 2, topics=[{"name": "t", "partitions": [{"partition_index": 0, "offset": 1}]}])
    assert offset_of(wire, LATEST, 1) == 1, "the stable offset is never below the start"
    producer.abort()
    assert read(wire, "t", offset=1) == ([], 3)


@pytest.mark.long
@pytest.mark.parametrize("ending", ["abort", "timeout", "forget"])
def test_a_transaction_can_be_aborted_on_a_full_disk(start_cluster, ending):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    cluster = start_cluster(1, {**SMALL_SEGMENTS, "kafka.listen": address}, serving=False)
    with small_disk(cluster, "n1") as disk:
        cluster.start()
        cluster.wait_for_leader()
        with Wire(address) as wire, Client(cluster["n1"].client_address) as client:
            wire.create("t", 2)
            producer = Transactional(wire, timeout_ms=3_000 if ending == "timeout" else 60_000)
            producer.write("t", b"a")
            disk.fill(leave_bytes=4 << 20)  # less than the reserve
            for size in (10_000, 1):
                while not (code := wire.produce("t", batch(bytes(size)), 1).error_code):
                    pass
                assert code == ErrorCode.kafka_storage_error
            if ending == "abort":
                producer.abort()
            elif ending == "forget":
                client.forget_producer("tx")
            eventually(lambda: read(wire, "t") == ([], 2))
        cluster.kill_all()


def test_admin_clients_see_open_and_ended_transactions(quorumlog_kafka, wire, producer):
    ended, _ = Transactional(wire, "ended"), Transactional(wire, "empty")
    ended.write("t", b"a", b"b")
    ended.commit()
    producer.write("t", b"c")

    def listed(**filters):
        response = wire.call("ListTransactions", 2, **filters)
        return response.error_code or {
            e.transactional_id: e.transaction_state for e in response.transaction_states
        }

    assert listed() == {"tx": "Ongoing", "ended": "CompleteCommit", "empty": "Empty"}
    assert (
        listed(state_filters=["Ongoing"])
        == listed(producer_id_filters=[producer.producer_id])
        == {"tx": "Ongoing"}
    )
    assert listed(duration_filter=3_600_000) == {}
    eventually(lambda: listed(duration_filter=0) == {"tx": "Ongoing"})
    assert set(listed(transactional_id_pattern="e.*[dy]")) == {"ended", "empty"}
    assert listed(transactional_id_pattern="(") == ErrorCode.invalid_regular_expression
    assert wire.call("ListTransactions", 0, state_filters=["Odd"]).unknown_state_filters == ("Odd",)

    found, missing = wire.call("DescribeTransactions", 0, transactional_ids=["tx", "none"]).transaction_states
    assert (found.transaction_state, found.producer_id, found.topics[0].partitions) == (
        "Ongoing",
        producer.producer_id,
        (0,),
    )
    assert missing.error_code == ErrorCode.transactional_id_not_found

    response = wire.call("DescribeProducers", 0, topics=[{"name": "t", "partition_indexes": [0]}])
    active = response.topics[0].partitions[0].active_producers
    assert {e.producer_id: (e.last_sequence, e.current_txn_start_offset) for e in active} == {
        ended.producer_id: (1, -1),
        producer.producer_id: (0, 3),
    }
    named = {
        each.name: bool(each.open_since_ms)
        for each in quorumlog_kafka.client().list_producers()
        if each.is_kafka
    }
    assert named == {"tx": True, "ended": False, "empty": False}
