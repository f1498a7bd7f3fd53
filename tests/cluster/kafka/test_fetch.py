"""Fetch and ListOffsets: waiting, sizes, gaps, native records, lookups by time, followers and racks."""

from __future__ import annotations

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import ProducerRecord
from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.fetching import LARGEST, consumed, found
from tests.support.kafka.wire import (
    EARLIEST,
    LATEST,
    Record,
    Wire,
    batch,
    batches_of,
    fetching,
    production,
    records_of,
    roles,
    values_of,
)
from tests.support.waiting import eventually

# Longer than Wire waits: a test fails if such a request is not answered early.
WAITING = {"max_wait": 600_000, "min_bytes": 1}


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 3)
        yield connection


@pytest.fixture
def waiter(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        yield connection


@pytest.fixture
def client(quorumlog_kafka):
    return quorumlog_kafka.client()


def shape(partition):
    return [(each.base_offset, each.next_offset, each.is_control) for each in batches_of(partition)]


# Waiting.


def test_a_fetch_at_the_end_is_empty_after_max_wait(wire):
    assert batches_of(wire.fetch("t", max_wait=30, min_bytes=1)) == []
    assert batches_of(wire.fetch("t", max_wait=-1, min_bytes=1)) == []
    assert batches_of(wire.fetch("t", **WAITING | {"min_bytes": 0})) == []


def test_a_write_to_any_partition_ends_the_wait(wire, waiter):
    waiter.send("Fetch", 12, **fetching("t", {0: 0, 1: 0, 2: 0}), **WAITING)
    wire.produce("t", batch(b"v"), partition=2)
    assert [values_of(each) for each in waiter.receive().responses[0].partitions] == [[], [], [b"v"]]


def test_a_fetch_waits_for_min_bytes(wire, waiter):
    wire.produce("t", batch(b"a"))
    assert values_of(wire.fetch("t", max_wait=30, min_bytes=5_000)) == [b"a"]
    waiter.send("Fetch", 12, **fetching("t", {0: 0}), **WAITING | {"min_bytes": 5_000})
    wire.produce("t", batch(b"b"))
    wire.produce("t", batch(bytes(5_000)))
    assert values_of(waiter.receive().responses[0].partitions[0]) == [b"a", b"b", bytes(5_000)]


def test_an_error_ends_the_wait(wire, waiter):
    for offset in (-1, 1):
        assert wire.fetch("t", offset, **WAITING).error_code == ErrorCode.offset_out_of_range
    waiter.send("Fetch", 12, **fetching("t", {0: 0}), **WAITING)
    wire.call("DeleteTopics", 5, topic_names=["t"])
    assert waiter.receive().responses[0].partitions[0].error_code == ErrorCode.unknown_topic_or_partition


POLLING = {"max_wait": 20, "min_bytes": 1}


def outcome(partition):
    return partition.error_code or (
        partition.log_start_offset,
        partition.high_watermark,
        values_of(partition),
    )


def recreate(wire):
    wire.call("DeleteTopics", 5, topic_names=["t"])
    wire.create("t")
    wire.produce("t", batch(b"x", b"y"))


def trim(wire):
    wire.call("DeleteRecords", 2, topics=[{"name": "t", "partitions": [{"partition_index": 0, "offset": 1}]}])


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda wire: wire.produce("t", batch(b"b"), partition=1), (0, 1, [])),
        (lambda wire: wire.produce("t", batch(b"b")), (0, 2, [b"b"])),
        (trim, (1, 1, [])),
        (lambda wire: wire.call("DeleteTopics", 5, topic_names=["t"]), ErrorCode.unknown_topic_or_partition),
        (recreate, (0, 2, [b"x", b"y"])),
    ],
    ids=["elsewhere", "write", "trim", "delete", "recreate"],
)
def test_a_repeated_fetch_sees_what_has_changed_since(wire, waiter, change, expected):
    wire.produce("t", batch(b"a"))
    for _ in range(3):
        assert outcome(waiter.fetch("t", 1, **POLLING)) == (0, 1, [])
    change(wire)
    assert outcome(waiter.fetch("t", 1, **POLLING)) == expected


def test_a_repeated_fetch_sees_a_write_during_its_wait(wire, waiter):
    request = fetching("t", {0: 0}) | {"max_wait": 1_000, "min_bytes": 1}
    waiter.call("Fetch", 12, **request)
    waiter.send("Fetch", 12, **request)
    waiter.send("ApiVersions", 3)
    wire.produce("t", batch(b"v"))
    first = values_of(waiter.receive().responses[0].partitions[0])
    assert waiter.receive().api_keys
    assert (first or values_of(waiter.call("Fetch", 12, **request).responses[0].partitions[0])) == [b"v"]


def test_another_fetch_is_no_repeat(wire):
    wire.produce("t", batch(b"a"))
    assert values_of(wire.fetch("t", 1, **POLLING)) == []
    assert wire.fetch("t", 1, version=11, **POLLING).high_watermark == 1
    assert values_of(wire.fetch("t", 0, version=11, **POLLING)) == [b"a"]


def test_there_are_no_fetch_sessions(wire):
    assert wire.call("Fetch", 12, **fetching("t", {0: 0}), session_epoch=0).session_id == 0
    refused = wire.call("Fetch", 12, session_id=7, session_epoch=1)
    assert (refused.error_code, refused.responses) == (ErrorCode.fetch_session_id_not_found, ())


# Sizes.


@pytest.mark.parametrize("size", [1, 1_000])
@pytest.mark.parametrize("limit", ["max_bytes", "partition_max_bytes"])
def test_a_response_stays_within_its_limits(wire, size, limit):
    for _ in range(100):
        wire.send("Produce", 9, **production("t", batch(bytes(size))))
    for _ in range(100):
        wire.receive()
    assert 2_000 <= len(wire.fetch("t", **{limit: 5_000}).records) <= 5_000
    assert [each.offset for each in consumed(wire, **{limit: 5_000})] == list(range(100))


def test_max_bytes_is_shared_by_the_partitions_in_their_order(wire):
    for partition in range(3):
        wire.produce("t", batch(bytes(1_000)), partition)
    for max_bytes, counts in ((0, [1, 0, 0]), (2_500, [1, 1, 0]), (5_000, [1, 1, 1])):
        (topic,) = wire.call("Fetch", 12, **fetching("t", {2: 0, 0: 0, 1: 0}), max_bytes=max_bytes).responses
        assert [len(values_of(each)) for each in topic.partitions] == counts
        assert [each.high_watermark for each in topic.partitions] == [1, 1, 1]


def test_the_whole_batch_that_holds_the_offset_is_sent_whatever_its_size(wire):
    values = [b"a" * 5_000, b"b", b"c"]
    wire.produce("t", batch(*values), partition=1)
    (topic,) = wire.call("Fetch", 12, **fetching("t", {0: 0, 1: 2}, 1), max_bytes=1).responses
    assert values_of(topic.partitions[1]) == values


# Gaps.


def write(kind, wire, client, values):
    if kind == "kafka":
        wire.produce("t", batch(*values, codec=1))
    else:
        with client.transaction() as transaction:
            for value in values:
                transaction.send("t", value, partition=0)


@pytest.mark.parametrize("kind", ["kafka", "native"])
@pytest.mark.parametrize(
    "redacted", [[0], [1], [2], [2, 3], [0, 1, 2], [3, 4, 5], [5], [2, 3, 4, 5], range(6)], ids=str
)
@pytest.mark.sample(3)
def test_a_consumer_passes_redacted_records_from_any_offset(wire, client, kind, redacted):
    write(kind, wire, client, [b"secret-0", b"secret-1", b"secret-2"])
    write(kind, wire, client, [b"secret-3", b"secret-4", b"secret-5"])
    consumed(wire)  # no cache may outlive the redaction
    for offset in redacted:
        client.redact("t", 0, offset)
    kept = [(offset, b"secret-%d" % offset) for offset in range(6) if offset not in redacted]
    assert [(each.offset, each.value) for each in records_of(wire.fetch("t"))] == kept
    for start in range(6):
        for max_bytes in (1, 1 << 20):
            found = [(each.offset, each.value) for each in consumed(wire, start, max_bytes=max_bytes)]
            assert found == [each for each in kept if each[0] >= start]
        controls = [each for each in shape(wire.fetch("t", start)) if each[2]]
        assert controls == ([(5, 6, True)] if 5 in redacted else [])


@pytest.mark.parametrize("kind", ["kafka", "native"])
def test_trimmed_records_are_out_of_range(wire, client, kind):
    write(kind, wire, client, [b"a", b"b", b"c"])
    client.trim_topic("t", 2, partition=0)
    assert wire.fetch("t", 1).error_code == ErrorCode.offset_out_of_range
    assert [each.value for each in consumed(wire, 2)] == [b"c"]
    assert wire.list_offset("t", EARLIEST).offset == wire.list_offset("t", 0).offset == 2
    client.trim_topic("t", 3, partition=0)
    fetched = wire.fetch("t", 3)
    assert (fetched.log_start_offset, fetched.high_watermark, fetched.records) == (3, 3, b"")
    assert wire.list_offset("t", 0).offset == wire.list_offset("t", LARGEST).offset == -1


def test_a_gap_at_the_end_is_a_control_batch(quorumlog_kafka, wire):
    for value in (b"a", b"b", b"c"):
        wire.produce("t", batch(value))
    for offset in (1, 2):
        quorumlog_kafka.client().redact("t", 0, offset)
    (marker,) = batches_of(wire.fetch("t", 1))
    assert (marker.is_control, marker.base_offset, marker.next_offset, marker.producer_id) == (True, 2, 3, 0)
    assert marker.records[0].key == b"\0\0\0\1"  # a commit
    wire.produce("t", batch(b"d"))
    assert [(each.is_control, each.base_offset) for each in batches_of(wire.fetch("t", 1))] == [(False, 3)]


# Native records.


@pytest.mark.parametrize("compression", [None, "lz4", "zstd"])
def test_native_records_are_translated(wire, client, compression):
    records = [
        Record(b"v" * 2_000, b"k", 5_000, (("h", b"1"), ("h", b""), ("é", b"2")), 0),
        Record(None, b"", 4_000, (), 1),
        Record(b"", None, 6_000, (), 2),
    ]
    given = [ProducerRecord(each.value, each.key, each.headers, 0, each.timestamp) for each in records]
    with client.producer(compression_type=compression) as producer:
        producer.send_records("t", given)
    wire.produce("t", batch(b"kafka"))
    assert records_of(wire.fetch("t")) == [*records, Record(b"kafka", offset=3)]
    assert {(each.codec, each.producer_id) for each in batches_of(wire.fetch("t"))} == {(0, -1)}
    assert consumed(wire, 1, max_bytes=1)[:2] == records[1:]


def test_a_large_native_batch_is_split(wire, client):
    values = [b"%01000d" % number for number in range(3_000)]
    with client.producer(compression_type="zstd", max_batch_size=4 << 20) as producer:
        producer.send_many("t", values, partition=0)
    assert len(wire.fetch("t", partition_max_bytes=8 << 20).records) <= 1 << 20
    assert len(wire.fetch("t", 1_500, partition_max_bytes=10_000).records) <= 10_000
    assert [each.value for each in consumed(wire)] == values


# ListOffsets.


def timed(*timestamps, **head):
    return batch(*(Record(b"v", timestamp=each) for each in timestamps), **head)


def test_the_special_timestamps(wire):
    assert [found(wire, each)[0] for each in range(-1, -7, -1)] == [0, 0, -1, 0, -1, -1]
    wire.produce("t", timed(10, 30, 30, 20))
    wire.produce("t", timed(30))
    expected = [(5, -1), (0, -1), (1, 30), (0, -1), (-1, -1), (-1, -1)]
    assert [found(wire, each) for each in range(-1, -7, -1)] == expected
    assert wire.list_offset("t", LATEST, partition=3).error_code == ErrorCode.unknown_topic_or_partition


def test_timestamps_are_in_no_order(wire, client):
    wire.produce("t", timed(50, 10, codec=4))
    wire.produce("t", timed(20, 90, 30, max_timestamp=-1))
    with client.producer() as producer:
        producer.send("t", b"v", partition=0, timestamp_ms=95)
    wire.produce("t", timed(60))
    assert [found(wire, each) for each in (0, 51, 91, 96)] == [(0, 50), (3, 90), (5, 95), (-1, -1)]
    client.redact("t", 0, 5)
    assert found(wire, LARGEST) == (3, 90)
    client.redact("t", 0, 3)
    assert found(wire, 51) == found(wire, LARGEST) == (6, 60)


def test_a_lookup_among_thousands_of_batches(wire, client):
    """The index keeps one timestamp for 2,048 batches."""
    given = [{"index": 0, "records": timed(9_000 if number == 7 else number)} for number in range(4_200)]
    for part in (given[:2_100], given[2_100:]):
        wire.call("Produce", 9, acks=-1, topic_data=[{"name": "t", "partition_data": part}])
        assert found(wire, 3_000) == found(wire, LARGEST) == (7, 9_000)
    client.trim_topic("t", 8, partition=0)
    assert [found(wire, each)[0] for each in (0, 2_047, 2_048, 4_100, 4_200)] == [8, 2_047, 2_048, 4_100, -1]
    assert found(wire, LARGEST) == (4_199, 4_199)


def test_a_lookup_by_time_gives_the_exact_record_or_none(wire):
    wire.produce("t", batch(*(Record(b"v", timestamp=each) for each in (100, 200, 300)), codec=1))
    found = [wire.list_offset("t", each) for each in (100, 101, 300, 301)]
    assert [(each.offset, each.timestamp) for each in found] == [(0, 100), (1, 200), (2, 300), (-1, -1)]


# Followers.


def test_a_follower_knows_every_acknowledged_write(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    leader, follower = map(cluster.kafka_address, roles(cluster))
    with Wire(leader) as writer, Wire(follower) as reader:
        for name in map(str, range(10)):
            writer.create(name)
            assert reader.fetch(name).error_code == ErrorCode.none
            writer.produce(name, batch(b"a"))
            assert reader.fetch(name, 1).error_code == ErrorCode.none
            writer.produce(name, batch(b"b"))
            assert reader.list_offset(name, LATEST).offset == 2
            reader.send("Fetch", 12, **fetching(name, {0: 2}), **WAITING)
            writer.produce(name, batch(b"c"))
            assert values_of(reader.receive().responses[0].partitions[0]) == [b"c"]


@pytest.mark.long
def test_a_node_that_is_cut_off_sends_its_clients_elsewhere(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    _, follower = roles(cluster)
    with Wire(cluster.kafka_address(follower)) as wire:
        assert wire.fetch(name, **POLLING).error_code == ErrorCode.none
        cluster.partition([follower])
        elsewhere = ErrorCode.not_leader_or_follower
        with Wire(cluster.kafka_address(follower)) as waiter:
            assert waiter.fetch(name, **WAITING).error_code == elsewhere
        assert wire.fetch(name, **POLLING).error_code == elsewhere
        assert wire.fetch(name, 5).error_code == wire.fetch("absent").error_code == elsewhere
        assert wire.list_offset(name, LATEST).error_code == elsewhere
        with Wire(cluster.kafka_address(follower)) as asker:
            assert asker.describe(name).partitions[0].leader_id == -1
            assert asker.is_closed()
        with Wire(cluster.kafka_address(follower)) as asker:
            assert asker.describe("absent").error_code == ErrorCode.leader_not_available
            assert asker.is_closed()
        cluster.heal()
        eventually(lambda: wire.fetch(name).error_code == ErrorCode.none)


class RackedCluster(KafkaCluster):
    """Each node is in a rack of its own name."""

    def _new_nodes(self):
        nodes = super()._new_nodes()
        for node in nodes:
            node.environment["QUORUMLOG_KAFKA__RACK"] = node.node_id
        return nodes


@pytest.mark.long
def test_the_leader_names_a_replica_in_the_clients_rack(tmp_path):
    with RackedCluster(tmp_path, 2) as cluster:
        name = cluster.topic()
        leader, follower = roles(cluster)
        with Wire(cluster.kafka_address(leader)) as wire, Wire(cluster.kafka_address(follower)) as near:
            wire.produce(name, batch(b"v"))
            ids = {each.rack: each.node_id for each in wire.call("Metadata", 12).brokers}
            for version in (11, 12):
                sent_on = wire.fetch(name, version=version, rack_id=follower, **WAITING)
                assert (sent_on.preferred_read_replica, sent_on.records) == (ids[follower], b"")
            for node, rack in ((wire, ""), (wire, leader), (wire, "other"), (near, follower), (near, leader)):
                served = node.fetch(name, rack_id=rack, **WAITING)
                assert (served.preferred_read_replica, values_of(served)) == (-1, [b"v"])
            assert near.call("Produce", 10, **production(name, batch(b"v"))).node_endpoints[0].rack == leader


@pytest.mark.long
def test_a_stale_follower_returns_its_consumers_to_the_leader(tmp_path):
    with RackedCluster(tmp_path, 3) as cluster:
        name = cluster.topic()
        leader, follower = roles(cluster)
        cluster.wait_caught_up()
        with Wire(cluster.kafka_address(leader)) as wire, Wire(cluster.kafka_address(follower)) as near:
            cluster.fill_disk(follower)
            wire.produce(name, batch(b"v"))
            assert (
                near.fetch(name, rack_id=follower, **WAITING).error_code == ErrorCode.not_leader_or_follower
            )
            eventually(lambda: values_of(wire.fetch(name, rack_id=follower)) == [b"v"])
            cluster.repair_disk(follower)
            eventually(lambda: wire.fetch(name, rack_id=follower).preferred_read_replica >= 0)


@pytest.mark.long
def test_a_stale_follower_sends_a_client_away_that_asks_for_a_missing_topic(tmp_path):
    with RackedCluster(tmp_path, 3) as cluster:
        name = cluster.topic()
        leader, follower = roles(cluster)
        cluster.fill_disk(follower)
        with Wire(cluster.kafka_address(leader)) as wire, Wire(cluster.kafka_address(follower)) as near:
            wire.create("new")
            eventually(lambda: near.fetch(name).error_code)
            for _ in range(2):
                assert len(near.call("Metadata", 12, topics=[{"name": name}]).brokers) == 3
            assert near.describe("new").error_code == ErrorCode.leader_not_available
            assert near.is_closed()


def test_reconnecting_does_not_escape_the_consume_quota(quorumlog_kafka):
    client, counts = quorumlog_kafka.client(), []
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.create("t")
        for _ in range(5):
            wire.produce("t", batch(bytes(100_000)))
    client.set_quota("*", consume_bytes_per_s=2_000)
    try:
        for _ in range(3):
            with Wire(quorumlog_kafka.bootstrap_servers) as wire:
                response = wire.call("Fetch", 12, **fetching("t", {0: 0}))
            assert 0 < response.throttle_time.total_seconds() < 50
            counts.append(len(values_of(response.responses[0].partitions[0])))
    finally:
        client.set_quota("*")
    assert counts == [1, 0, 0]


@pytest.mark.parametrize("version", [4, 10])
@pytest.mark.parametrize("kept", [0, 1])
def test_a_client_that_ignores_the_control_bit_passes_a_gap_without_a_record(
    quorumlog_kafka, wire, version, kept
):
    for offset in range(3):
        wire.produce("t", batch(b"v"))
        if offset >= kept:
            quorumlog_kafka.client().redact("t", 0, offset)
    offset, visible = 0, []
    for _ in range(kept + 1):
        for each in batches_of(wire.fetch("t", offset, version=version)):
            assert each.epoch == wire.describe("t").partitions[0].leader_epoch
            visible += [record.offset for record in each.records if record.offset >= offset]
            offset = each.next_offset
    assert (visible, offset) == (list(range(kept)), 3)
