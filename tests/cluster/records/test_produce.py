"""Produce and ProduceStream."""

import queue
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.proto.protocol import MIB
from quorumlog.proto.records_pb2 import Record
from tests.support.records import TIMEOUT_S, Records, failover_options, positions, refused, values, write

KEYED = [{"key": b"key %d" % number, "value": b"%d" % number} for number in range(30)]


def stored(nodes, topic):
    return sum(nodes.client().end_offsets(topic, consistency="linearizable").values())


@pytest.mark.quick
def test_every_field_reaches_both_kinds_of_reader(nodes, follower):
    topic = nodes.topic()
    headers = [{"name": "é", "value": b"1"}, {"name": "a"}, {"name": "é", "value": b"2"}]
    sent = [
        {"timestamp_ms": 0},
        {"value": b"", "key": b"", "timestamp_ms": 2**62 - 1},
        {"value": b"v", "key": b"k", "headers": headers, "timestamp_ms": -(2**62)},
    ]
    assert positions(follower.produce(topic, *sent, b"now")) == [(0, 0), (0, 1), (0, 2), (0, 3)]
    *found, last = follower.read(topic)
    assert found == [Record(offset=offset, **fields) for offset, fields in enumerate(sent)]
    assert last.timestamp_ms / 1000 == pytest.approx(time.time(), abs=600)
    native = nodes.client().consumer(topic, end="latest", consistency="linearizable")
    assert [(each.value, each.key, tuple(each.headers), each.timestamp_ms) for each in native] == [
        (None, None, (), 0),
        (b"", b"", (), 2**62 - 1),
        (b"v", b"k", (("é", b"1"), ("a", b""), ("é", b"2")), -(2**62)),
        (b"now", None, (), last.timestamp_ms),
    ]


def test_keys_get_the_partitions_of_the_python_client(nodes, follower):
    topic = nodes.topic(partitions=7)
    sent = [*KEYED, {"key": b"", "value": b"empty"}, {"key": bytes(100_001), "value": b"long"}]
    written = positions(follower.produce(topic, *sent))
    with nodes.client().producer() as producer:
        for fields, (partition, offset) in zip(sent, written, strict=True):
            assert producer.send(topic, **fields).partition == partition
            (found,) = follower.consume(topic, partition=partition, offset=offset, max_records=1).records
            assert (found.partition, found.offset, found.value) == (partition, offset, fields["value"])
    assert {each.partition for each in follower.produce(topic, *KEYED, partition=0).positions} == {0}


@pytest.mark.parametrize("is_idempotent", [False, True])
def test_records_without_a_key_stay_together_and_requests_spread(nodes, leader, is_idempotent):
    topic, producer_id, used = nodes.topic(partitions=2), leader.open(), set()
    for sequence in range(1, 41):
        fields = {"producer_id": producer_id, "sequence": sequence} if is_idempotent else {}
        first, second = leader.produce(topic, b"a", b"b", **fields).positions
        assert (second.partition, second.offset) == (first.partition, first.offset + 1)
        used.add(first.partition)
    assert used == {0, 1}


def test_a_refused_request_stores_nothing(nodes, follower):
    topic, producer_id = nodes.topic(partitions=5), follower.open()
    large = [each | {"value": bytes(MIB // 2)} for each in KEYED]
    for reason, records, fields in [
        ("BAD_REQUEST", [], {}),
        ("BAD_REQUEST", [*KEYED, {"partition": 2}], {}),
        ("BAD_REQUEST", [*KEYED, {"timestamp_ms": 2**62}], {}),
        ("BAD_REQUEST", [b""] * 32_769, {}),
        ("BAD_REQUEST", KEYED, {"expected_end_offset": 0}),
        ("BAD_REQUEST", KEYED, {"open_producer": True}),
        ("BAD_REQUEST", KEYED, {"sequence": 1}),
        ("BAD_REQUEST", KEYED, {"producer_id": producer_id}),
        ("BAD_REQUEST", KEYED, {"producer_id": producer_id[:8], "sequence": 1}),
        ("OUT_OF_SEQUENCE", KEYED, {"producer_id": producer_id, "sequence": 2}),
        ("UNKNOWN_PARTITION", KEYED, {"partition": 5}),
        ("BATCH_TOO_LARGE", [*KEYED, bytes(MIB + 1)], {}),
        ("BATCH_TOO_LARGE", [*KEYED, {"key": b"k", "headers": [{"value": bytes(MIB)}]}], {}),
        ("BATCH_TOO_LARGE", large[:17], {"partition": 0}),
        ("TRANSACTION_TOO_LARGE", large, {}),
    ]:
        with refused(reason):
            follower.produce(topic, *records, **fields)
    with refused("UNKNOWN_TOPIC", topic="absent"):
        follower.produce("absent", b"a")
    assert stored(nodes, topic) == 0
    follower.produce(topic, bytes(MIB), *[b""] * 32_767, producer_id=producer_id, sequence=1)
    assert stored(nodes, topic) == 32_768


def test_the_expected_end_offset_is_a_condition(nodes, follower):
    topic = nodes.topic()
    once = {"producer_id": follower.open(), "sequence": 1}
    follower.produce(topic, b"a", expected_end_offset=0)
    for fields in ({}, once):
        with refused("GUARD_FAILED", actual=1):
            follower.produce(topic, b"late", expected_end_offset=0, **fields)
    for _ in range(2):
        assert positions(follower.produce(topic, b"b", expected_end_offset=1, **once)) == [(0, 1)]
    assert values(follower.read(topic)) == [b"a", b"b"]


def test_a_retry_gets_its_first_result_whatever_has_changed(nodes, leader, follower):
    topic, producer_id, client = nodes.topic(partitions=3), leader.open(), nodes.client()
    leader.produce(topic, *KEYED)
    leader.produce(topic, *KEYED, producer_id=producer_id, sequence=1)
    request = write(topic, bytes(100), *KEYED, b"no key", producer_id=producer_id, sequence=2)
    first = leader.stub.Produce(request, timeout=TIMEOUT_S)
    assert not first.duplicate
    first.duplicate = True
    client.add_partitions(topic, 11, force=True)
    client.alter_topic(topic, max_record_bytes=50)
    with refused("BATCH_TOO_LARGE"):
        follower.produce(topic, bytes(100))
    for killed in ([nodes.wait_leader()], nodes.node_ids):
        for node_id in killed:
            nodes.kill(node_id)
        nodes.start(*killed)
        nodes.wait_leader()
        for node_id in nodes.node_ids:
            with Records(nodes.address(node_id), failover_options()) as node:
                assert node.stub.Produce(request, timeout=TIMEOUT_S) == first
                assert sum(len(node.read(topic, partition=each)) for each in range(11)) == 92


def test_only_the_last_request_can_be_repeated(nodes, follower):
    topic, producer_id = nodes.topic(), follower.open()
    follower.produce(topic, b"a", producer_id=producer_id, sequence=1)
    follower.produce(topic, b"b", producer_id=producer_id, sequence=2)
    for value, sequence in ((b"a", 1), (b"other", 2), (b"d", 4)):
        with refused("OUT_OF_SEQUENCE", expected=3):
            follower.produce(topic, value, producer_id=producer_id, sequence=sequence)
    assert values(follower.read(topic)) == [b"a", b"b"]
    nodes.client().delete_topic(topic)
    nodes.client().create_topic(topic)
    with refused("ALREADY_DONE"):
        follower.produce(topic, b"b", producer_id=producer_id, sequence=2)
    assert positions(follower.produce(topic, b"c", producer_id=producer_id, sequence=3)) == [(0, 0)]


def test_overlapping_calls_of_a_producer_acknowledge_only_what_is_stored(nodes, leader):
    topic, producer_id = nodes.topic(), leader.open()
    for node_id in nodes.node_ids:
        nodes.slow_disk(node_id, 0.05)  # so that the calls overlap

    def send(sequence):
        request = write(topic, b"%d" % sequence, producer_id=producer_id, sequence=sequence)
        call = leader.stub.Produce.future(request, timeout=TIMEOUT_S)
        if call.exception() is None:
            assert positions(call.result()) == [(0, sequence - 1)]
        else:
            with refused("OUT_OF_SEQUENCE"):
                call.result()

    with ThreadPoolExecutor(3) as pool:
        for sequence in range(1, 6):
            list(pool.map(send, [sequence, sequence, min(sequence + 1, 5)]))
    assert values(leader.read(topic)) == [b"1", b"2", b"3", b"4", b"5"]


def test_a_producer_of_another_cluster_is_refused(nodes, follower, start_cluster):
    follower.open()
    with Records(start_cluster(1).servers) as other, refused("WRONG_CLUSTER"):
        follower.produce(nodes.topic(), b"a", producer_id=other.open(), sequence=1)


@pytest.mark.parametrize("node", ["leader", "follower"])
def test_a_stream_stores_its_requests_in_order_up_to_the_first_failure(nodes, node, request):
    records, topic = request.getfixturevalue(node), nodes.topic()
    producer_id = records.open()
    good = [write(topic, b"%d" % n, producer_id=producer_id, sequence=n + 1) for n in range(20)]
    assert len(list(records.stub.ProduceStream(iter(good[:10]), timeout=TIMEOUT_S))) == 10
    requests = [*good[10:], write(topic, b"late", expected_end_offset=0), *[write(topic, b"after")] * 50]
    responses = records.stub.ProduceStream(iter(requests), timeout=TIMEOUT_S)
    assert [positions(next(responses)) for _ in range(10)] == [[(0, n)] for n in range(10, 20)]
    with refused("GUARD_FAILED"):
        next(responses)
    for _ in range(20):  # the status must not get lost in a race with the later requests
        with refused("BAD_REQUEST"):
            next(records.stub.ProduceStream(iter([write(topic), *requests[11:] * 10]), timeout=TIMEOUT_S))
    assert values(records.read(topic)) == [b"%d" % n for n in range(20)]


def test_streams_outlast_a_leader_change_and_end_with_their_node(nodes, leader, follower, follower_id):
    topic, old_leader = nodes.topic(), nodes.wait_leader()
    requests = {each: queue.SimpleQueue() for each in (leader, follower)}
    streams = {}
    for node, queued in requests.items():
        streams[node] = node.stub.ProduceStream(iter(queued.get, None), timeout=TIMEOUT_S)
        queued.put(write(topic, b"a"))
        next(streams[node])
    nodes.client().transfer_leadership(follower_id)
    for offset, (node, queued) in enumerate(requests.items(), start=2):
        queued.put(write(topic, b"b"))
        assert positions(next(streams[node])) == [(0, offset)]
    reading = leader.stream(topic)
    next(reading)
    nodes.stop(old_leader)
    for stream in (streams[leader], reading):
        with refused("SHUTTING_DOWN"):
            next(stream)
    for queued in requests.values():
        queued.put(None)
