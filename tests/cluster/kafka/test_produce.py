"""Produce: the checks before the log, idempotent producers, acks, pipelining and quotas."""

from __future__ import annotations

import select

import cramjam
import pytest
from kio.schema.errors import ErrorCode

from quorumlog.proto.kafka.compression import compress
from quorumlog.proto.kafka.records import encode_record
from tests.support.kafka.wire import (
    LATEST,
    Record,
    Wire,
    batch,
    batches_of,
    production,
    records_of,
    roles,
    values_of,
)
from tests.support.waiting import eventually

GOOD = batch(b"a", b"b")
COMPACT = {"cleanup.policy": "compact"}


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 2)
        yield connection


def end_of(wire, name="t"):
    return wire.list_offset(name, LATEST).offset


def claiming(count, size):
    return batch(b"", count=count, last_offset_delta=count - 1, attributes=1, packed=bytes(size))


REFUSED = {
    "null": (None, ErrorCode.invalid_record),
    "empty": (b"", ErrorCode.invalid_record),
    "cut in the head": (GOOD[:40], ErrorCode.invalid_record),
    "cut in the records": (GOOD[:-1], ErrorCode.invalid_record),
    "two batches": (GOOD + GOOD, ErrorCode.invalid_record),
    "magic 1": (GOOD[:16] + b"\x01" + GOOD[17:], ErrorCode.invalid_record),
    "checksum": (GOOD[:-1] + b"?", ErrorCode.corrupt_message),
    "no records": (batch(), ErrorCode.invalid_record),
    "count below span": (batch(b"a", last_offset_delta=1), ErrorCode.invalid_record),
    "count above span": (batch(b"a", b"b", last_offset_delta=0), ErrorCode.invalid_record),
    "control": (batch(b"a", attributes=0x20), ErrorCode.invalid_record),
    "transactional": (batch(b"a", attributes=0x10), ErrorCode.invalid_record),
    "unknown codec": (batch(b"a", attributes=5), ErrorCode.invalid_record),
    "producer 0": (batch(b"a", producer=(0, 0, 0)), ErrorCode.invalid_record),
    "no sequence": (batch(b"a", producer=(5, 0, -1)), ErrorCode.invalid_record),
    "too many bytes": (batch(bytes(1_048_588)), ErrorCode.message_too_large),
    "too many records": (claiming(131_073, 10_000), ErrorCode.message_too_large),
    "too many records for its size": (claiming(32 * 50 + 1, 10), ErrorCode.message_too_large),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_bad_batch_is_refused_and_the_connection_stays(wire, case):
    records, code = REFUSED[case]
    result = wire.produce("t", records)
    assert (result.error_code, result.base_offset) == (code, -1)
    assert wire.produce("t", GOOD).base_offset == 0


def test_a_bad_request_is_refused(wire):
    assert wire.produce("t", GOOD, acks=2).error_code == ErrorCode.invalid_required_acks
    assert wire.produce("t", GOOD, partition=-1).error_code == ErrorCode.unknown_topic_or_partition
    assert wire.produce("not valid", GOOD).error_code == ErrorCode.invalid_topic_exception
    assert end_of(wire) == 0


def test_an_empty_transactional_id_is_none(wire):
    assert wire.produce("t", GOOD, transactional_id="").error_code == ErrorCode.none


def test_max_message_bytes_is_of_the_whole_batch(wire):
    wire.create("small", configs={"max.message.bytes": str(len(GOOD))})
    assert wire.produce("small", GOOD).error_code == ErrorCode.none
    assert wire.produce("small", batch(b"a", b"bb")).error_code == ErrorCode.message_too_large
    wire.create("large", configs={"max.message.bytes": str(8 << 20)})
    assert wire.produce("large", batch(*[bytes(1 << 20)] * 7)).error_code == ErrorCode.none
    assert values_of(wire.fetch("large")) == [bytes(1 << 20)] * 7


def test_max_record_bytes_is_of_a_decompressed_record(quorumlog_kafka, wire):
    quorumlog_kafka.client().alter_topic("t", max_record_bytes=1_000)
    assert wire.produce("t", batch(*[bytes(900)] * 3, codec=1)).error_code == ErrorCode.none
    assert wire.produce("t", batch(bytes(1_001), codec=1)).error_code == ErrorCode.message_too_large


def test_a_compacted_topic_needs_decodable_records_with_keys(wire):
    wire.create("c", configs=COMPACT)
    keyed = Record(b"v", b"k")
    for refused in (batch(b"v"), batch(keyed, b"v", codec=1), batch(keyed, packed=b"no records")):
        assert wire.produce("c", refused).error_code == ErrorCode.invalid_record
    for version in (8, 9):
        refused = wire.produce("c", batch(b"v", keyed, b"v"), version=version)
        assert [each.batch_index for each in refused.record_errors] == [0, 2]
    assert wire.produce("c", batch(keyed, Record(None, b""))).base_offset == 0


@pytest.mark.parametrize("codec", range(5))
def test_a_batch_is_stored_as_it_comes_and_native_clients_read_it(quorumlog_kafka, wire, codec):
    sent = batch(Record(b"v" * 500, b"k", 2_000, (("h", b"1"), ("null", None))), Record(None), codec=codec)
    wire.produce("t", GOOD)
    assert wire.produce("t", sent).base_offset == 2
    epoch = wire.describe("t").partitions[0].leader_epoch
    assert wire.fetch("t", 2).records == (2).to_bytes(8) + sent[8:12] + epoch.to_bytes(4) + sent[16:]
    with quorumlog_kafka.client().consumer("t", partitions=[0], start=2, end="latest") as consumer:
        read = [
            (each.offset, each.key, each.value, each.timestamp_ms, tuple(each.headers)) for each in consumer
        ]
    assert read == [(2, b"k", b"v" * 500, 2_000, (("h", b"1"), ("null", b""))), (3, None, None, 1_000, ())]


@pytest.mark.parametrize("timestamp", [-1, -(2**63), 2**63 - 1])
@pytest.mark.parametrize("configs", [{}, COMPACT], ids=["plain", "compacted"])
def test_any_timestamp_is_kept(wire, timestamp, configs):
    wire.create("times", configs=configs)
    assert wire.produce("times", batch(Record(b"v", b"k", timestamp))).error_code == ErrorCode.none
    assert [each.timestamp for each in records_of(wire.fetch("times"))] == [timestamp]


# Idempotent producers.


@pytest.fixture
def send(wire):
    """Return a function that produces as a new producer; it returns the base offset or the error's name."""
    opened = wire.call("InitProducerId", 4)
    assert (opened.error_code, opened.producer_epoch) == (ErrorCode.none, 0)

    def send(sequence, count=1, epoch=0, partition=0):
        records = batch(*[b"v"] * count, producer=(opened.producer_id, epoch, sequence))
        result = wire.produce("t", records, partition)
        return result.error_code.name if result.error_code else result.base_offset

    return send


def test_a_retry_of_the_last_five_batches_gets_its_first_offset(wire, send):
    assert [send(2 * each, 2) for each in range(6)] == [0, 2, 4, 6, 8, 10]
    assert [send(2 * each, 2) for each in range(6)] == ["out_of_order_sequence_number", 2, 4, 6, 8, 10]
    assert end_of(wire) == 12


def test_sequences_begin_at_zero_in_each_partition_and_have_no_gaps(wire, send):
    assert send(1) == "out_of_order_sequence_number"
    assert send(0, 2) == 0
    assert {send(3), send(1), send(0, 3), send(2, partition=1)} == {"out_of_order_sequence_number"}
    assert (send(2), send(0, partition=1)) == (2, 0)


def test_a_producer_raises_its_own_epoch(send):
    assert send(0) == 0
    assert send(1, epoch=1) == "out_of_order_sequence_number"
    assert send(0, epoch=1) == 1
    assert send(1) == "invalid_producer_epoch"
    assert send(1, epoch=1) == 2


def test_after_a_deleted_topic_a_stream_begins_anywhere_and_sequences_wrap(wire, send):
    assert send(0) == 0
    wire.call("DeleteTopics", 5, topic_names=["t"])
    wire.create("t")
    assert [send(2**31 - 2, 3), send(2**31 - 2, 3), send(1), send(1)] == [0, 0, 3, 3]


def test_an_id_that_was_never_given_is_refused(wire):
    assert wire.produce("t", batch(b"v", producer=(2**62, 0, 0))).error_code == ErrorCode.unknown_producer_id


def test_every_producer_gets_another_id(wire):
    first = wire.call("InitProducerId", 4)
    again = wire.call("InitProducerId", 4, producer_id=first.producer_id, producer_epoch=0)
    assert 0 < first.producer_id < again.producer_id


def test_a_retry_is_recognized_by_the_next_leader(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    leader, follower = roles(cluster)
    with Wire(cluster.kafka_address(leader)) as old, Wire(cluster.kafka_address(follower)) as new:
        records = batch(b"v", producer=(new.call("InitProducerId", 4).producer_id, 0, 0))
        assert new.produce(name, records).error_code == ErrorCode.not_leader_or_follower
        assert old.produce(name, records).base_offset == 0
        cluster.client().transfer_leadership(follower)
        assert new.produce(name, records).base_offset == 0
        assert end_of(old, name) == 1


def test_the_gap_after_a_retriable_refusal_is_retriable_once(quorumlog_kafka_cluster):
    """At a sequence error, librdkafka renumbers its batches, including one that may have been stored."""
    cluster = quorumlog_kafka_cluster
    name = cluster.topic(partitions=2)
    _, follower = roles(cluster)
    with Wire(cluster.kafka_address(follower)) as wire:
        producer_id = wire.call("InitProducerId", 4).producer_id

        def send(sequence, partition=0):
            return wire.produce(name, batch(b"a", b"b", producer=(producer_id, 0, sequence)), partition)

        assert send(0).error_code == ErrorCode.not_leader_or_follower
        cluster.client().transfer_leadership(follower)
        assert send(2, partition=1).error_code == ErrorCode.out_of_order_sequence_number
        assert [send(each).error_code for each in (2, 4)] == [ErrorCode.not_leader_or_follower] * 2
        assert send(2).error_code == ErrorCode.out_of_order_sequence_number  # it gave up the first batch
        assert [send(each).base_offset for each in (0, 2, 4)] == [0, 2, 4]


def test_a_write_without_a_majority_gets_no_definite_error(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    leader, _ = roles(cluster)
    with Wire(cluster.kafka_address(leader)) as wire:
        cluster.partition([leader])
        result = wire.produce(name, GOOD, acks=1, timeout=50)
    # The second: the node had stepped down before the request, and has proposed nothing.
    assert result.error_code in (ErrorCode.request_timed_out, ErrorCode.not_leader_or_follower)
    assert result.base_offset == -1


# Acks and pipelining.


def test_acks_0_gets_no_response(wire):
    wire.send("Produce", 9, **production("t", GOOD) | {"acks": 0})
    assert end_of(wire) == 2


def test_an_error_with_acks_0_closes_the_connection(wire):
    wire.send("Produce", 9, **production("absent", GOOD) | {"acks": 0})
    assert wire.is_closed()


@pytest.mark.parametrize("configs", [{}, COMPACT], ids=["plain", "compacted"])
def test_writes_with_acks_0_outlive_their_connection(quorumlog_kafka, wire, configs):
    """Such a client has nothing to wait for, so it may exit right after its last send."""
    wire.create("fire", configs=configs)
    values = [b"%d" % number for number in range(400)]
    with Wire(quorumlog_kafka.bootstrap_servers) as hasty:
        quorumlog_kafka.pause("n1")  # it finds the requests and the end of the stream together
        for value in values:
            hasty.send("Produce", 9, **production("fire", batch(Record(value, value))) | {"acks": 0})
    quorumlog_kafka.resume("n1")
    eventually(lambda: end_of(wire, "fire") == len(values))
    assert values_of(wire.fetch("fire")) == values


def test_a_drained_connection_stops_at_its_first_error(quorumlog_kafka, wire):
    wire.create("c", configs=COMPACT)
    with Wire(quorumlog_kafka.bootstrap_servers) as hasty:
        quorumlog_kafka.pause("n1")
        for key in [b"k"] * 20 + [None, b"k"]:
            hasty.send("Produce", 9, **production("c", batch(Record(b"v", key))) | {"acks": 0})
    quorumlog_kafka.resume("n1")
    eventually(lambda: end_of(wire, "c") >= 20)
    assert wire.produce("c", batch(Record(b"v", b"k"))).base_offset == 20


def test_pipelined_requests_are_applied_and_answered_in_order(wire):
    """Some are proposed at once, some decoded in a thread first, and some refused."""
    producer_id = wire.call("InitProducerId", 4).producer_id
    for number in range(300):
        head = {"max_timestamp": -1} if number % 70 == 3 else {}
        wire.send(
            "Produce", 9, **production("t", batch(b"%d" % number, producer=(producer_id, 0, number), **head))
        )
        if number % 100 == 50:
            wire.send("Produce", 9, **production("absent", GOOD))
            wire.send("ApiVersions", 3)
    for number in range(300):
        assert wire.receive().responses[0].partition_responses[0].base_offset == number
        if number % 100 == 50:
            assert wire.receive().responses[0].name == "absent"
            assert wire.receive().api_keys
    assert values_of(wire.fetch("t")) == [b"%d" % number for number in range(300)]


def test_one_request_writes_to_many_partitions(wire):
    wire.create("wide", 500)
    given = [{"index": number, "records": batch(b"%d" % number)} for number in reversed(range(500))]
    response = wire.call("Produce", 9, acks=-1, topic_data=[{"name": "wide", "partition_data": given}])
    results = [(each.index, each.base_offset) for each in response.responses[0].partition_responses]
    assert results == [(each["index"], 0) for each in given]
    assert [each.records[0].value for each in batches_of(wire.fetch("wide", partition=321))] == [b"321"]


# Quotas.


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["produce_bytes_per_s", "consume_bytes_per_s"])
def test_a_client_beyond_its_quota_is_told_and_muted(quorumlog_kafka, wire, kind):
    client, records = quorumlog_kafka.client(), batch(bytes(100_000))
    wire.produce("t", records)
    topics = [{"topic": "t", "partitions": [{"partition": 0, "partition_max_bytes": 1}]}]
    client.set_quota("*", **{kind: 100})
    try:
        api = "Produce" if kind == "produce_bytes_per_s" else "Fetch"
        response = wire.call(api, 11, **production("t", records), topics=topics)
        assert 900 < response.throttle_time.total_seconds() < 1_100
        wire.send("Produce", 9, **production("t", GOOD, partition=1))
        with Wire(quorumlog_kafka.bootstrap_servers) as other:
            assert other.fetch("t", partition=1, max_wait=100, min_bytes=1).high_watermark == 0
    finally:
        client.set_quota("*")
    assert wire.receive().responses[0].partition_responses[0].base_offset == 0


def test_a_small_produce_overtakes_the_debt_of_another_connection(quorumlog_kafka, wire):
    client = quorumlog_kafka.client()
    client.set_quota("*", produce_bytes_per_s=10_000)
    try:
        assert wire.call("Produce", 9, **production("t", batch(bytes(900_000)))).throttle_time
        with Wire(quorumlog_kafka.bootstrap_servers) as other:
            for _ in range(3):
                assert not other.call("Produce", 9, **production("t", GOOD, partition=1)).throttle_time
    finally:
        client.set_quota("*")


def test_requests_count_against_their_quota(quorumlog_kafka, wire):
    client = quorumlog_kafka.client()
    client.set_quota("*", requests_per_s=5)
    try:
        assert any(wire.call("DescribeCluster", 1).throttle_time for _ in range(200))
    finally:
        client.set_quota("*")


RECORD = encode_record(0, 0, b"k", b"v")
MALFORMED = {
    "truncated": RECORD[:-2],
    "trailing bytes": RECORD + b"\0",
    "one record too many": RECORD + encode_record(0, 1, b"k", b"v"),
    "offset delta": encode_record(0, 50, b"k", b"v"),
    "record length": b"\x0e" + RECORD[1:],
    "negative record length": bytes([RECORD[0] | 1]) + RECORD[1:],
    "negative key length": RECORD.replace(b"\x02k", b"\x03k"),
    "negative header count": RECORD[:-1] + b"\x01",
    "null header name": encode_record(0, 0, b"k", b"v", [("", b"")])[:-2] + b"\x01\x00",
    "endless varint": b"\xff" * 20,
    "timestamp": encode_record(2**63 - 1, 0, b"k", b"v"),
    "large and truncated": encode_record(0, 0, b"k", bytes(100_000))[:-2],
}


@pytest.mark.parametrize("codec", range(5))
def test_malformed_records_are_refused(wire, codec):
    for case, records in MALFORMED.items():
        refused = wire.produce("t", batch(b"", codec=codec, packed=compress(codec, records)))
        assert refused.error_code == ErrorCode.invalid_record, case
    assert wire.produce("t", batch(b"", codec=codec, packed=b"junk")).error_code == ErrorCode.invalid_record
    assert wire.produce("t", batch(b"", codec=codec, packed=compress(codec, RECORD))).base_offset == 0


def test_linked_lz4_blocks_are_refused(wire):
    compressor = cramjam.lz4.Compressor(block_linked=True)
    compressor.compress(encode_record(0, 0, None, bytes(200_000)))
    packed = bytes(compressor.finish())
    assert wire.produce("t", batch(b"", codec=3, packed=packed)).error_code == ErrorCode.invalid_record


@pytest.mark.long
@pytest.mark.parametrize("version", [3, 9])
@pytest.mark.parametrize(("partitions", "size"), [(6, 900_000), (1_000, 1), (1_000, 500)])
def test_a_wide_request_is_served_between_pipelined_ones(wire, version, partitions, size):
    names, records = [wire.create(f"t{each}", partitions).name for each in range(5)], batch(bytes(size))
    data = [{"index": each, "records": records} for each in range(partitions)]
    wire.send("Produce", version, **production("t0", batch(b"before")))
    wire.send(
        "Produce", version, acks=-1, topic_data=[{"name": each, "partition_data": data} for each in names]
    )
    wire.send("Produce", version, **production("t0", batch(b"after")))
    responses = [wire.receive() for _ in range(3)]
    offsets = [
        each.base_offset for one in responses for topic in one.responses for each in topic.partition_responses
    ]
    assert offsets == [0, 1, *[0] * (5 * partitions - 1), 2]
    assert values_of(wire.fetch("t4", partition=partitions - 1)) == [bytes(size)]


def test_a_large_request_with_acks_0_outlives_its_connection(quorumlog_kafka, wire):
    data = [{"index": 0, "records": batch(bytes(900_000))}] * 8
    with Wire(quorumlog_kafka.bootstrap_servers) as producer:
        producer.send("Produce", 9, acks=0, topic_data=[{"name": "t", "partition_data": data}])
    eventually(lambda: end_of(wire) == 8)


def test_a_new_connection_waits_for_the_debt_of_its_owner(quorumlog_kafka, wire):
    client = quorumlog_kafka.client()
    client.set_quota("*", produce_bytes_per_s=1_000)
    with Wire(quorumlog_kafka.bootstrap_servers) as second:
        try:
            wire.produce("t", batch(bytes(100_000)))
            second.send("Produce", 9, **production("t", GOOD))
            assert not select.select([second.socket], [], [], 0.5)[0]
        finally:
            client.set_quota("*")
        assert second.receive().responses[0].partition_responses[0].base_offset == 1
