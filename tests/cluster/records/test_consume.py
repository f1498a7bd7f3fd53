"""Consume and ConsumeStream."""

import random
import time

import pytest

from quorumlog.client import ProducerRecord
from quorumlog.proto.protocol import MIB
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, Record
from tests.support.records import TIMEOUT_S, refused, values
from tests.support.seeds import seed_for
from tests.support.waiting import eventually


def test_any_page_equals_what_the_python_client_reads(nodes, follower):
    dice, topic, client = random.Random(seed_for("record pages")), nodes.topic(), nodes.client()

    def record():
        return ProducerRecord(
            dice.choice([None, b"", dice.randbytes(5), b"long" * 50]),
            dice.choice([None, b"", b"key"]),
            dice.choice([[], [("a", b"1"), ("a", b"")]]),
            timestamp_ms=dice.randrange(10**12),
        )

    for compression in (None, "lz4", "zstd"):
        with client.producer(compression_type=compression) as producer:
            for count in (*[1] * 40, 600, 7):  # the node merges the small batches
                producer.send_records(topic, [record() for _ in range(count)])
    end = 3 * 647
    for offset in {0, 1, end - 1, *dice.sample(range(end), 5)}:
        client.redact(topic, 0, offset)
    expected = [
        Record(
            value=each.value,
            key=each.key,
            headers=[{"name": name, "value": value} for name, value in each.headers],
            timestamp_ms=each.timestamp_ms,
            offset=each.offset,
        )
        for each in client.consumer(topic, end="latest")
    ]
    assert follower.read(topic) == follower.read(topic, max_records=37) == expected
    for offset in (0, end - 1, end, *dice.sample(range(end), 60)):
        count = dice.choice([1, 2, 50, 300])
        response = follower.consume(topic, offset=offset, max_records=count)
        assert response.records == [each for each in expected if offset <= each.offset < response.next_offset]
        assert 0 < len(response.records) <= count or response.next_offset == end


def test_starts_and_trimmed_offsets(nodes, follower):
    topic, client = nodes.topic(partitions=2), nodes.client()
    follower.produce(topic, b"a", b"b", b"c", partition=0)
    later_ms = int(time.time() * 1000) + 50
    eventually(lambda: time.time() * 1000 > later_ms + 500, "the cluster's clock has passed that time")
    follower.produce(topic, b"d", partition=0)
    client.trim_topic(topic, 1, partition=0)
    for start, expected in [
        ({}, b"bcd"),
        ({"from_start": True}, b"bcd"),
        ({"offset": 2}, b"cd"),
        ({"from_end": True}, b""),
        ({"from_time_ms": 0}, b"bcd"),
        ({"from_time_ms": later_ms}, b"d"),
        ({"from_time_ms": 2**63 - 1}, b""),
    ]:
        response = follower.consume(topic, partition=0, **start)
        assert b"".join(values(response.records)) == expected
        assert (response.start_offset, response.next_offset, response.end_offset) == (1, 4, 4)
        assert response.partition_count == 2
    for offset in (0, 5):
        with refused("OFFSET_OUT_OF_RANGE", earliest=1, latest=4):
            follower.consume(topic, partition=0, offset=offset)
        with refused("OFFSET_OUT_OF_RANGE", earliest=1, latest=4):
            next(follower.stream(topic, partition=0, offset=offset))
    stream = follower.stream(topic, partition=0)
    next(stream)
    client.delete_topic(topic)
    with refused("UNKNOWN_TOPIC"):
        next(stream)
    client.create_topic(topic)
    with refused("TOPIC_REPLACED"):
        follower.consume(topic, offset=0, topic_id=response.topic_id)


def test_readers_wait_at_the_tail(nodes, leader, follower):
    topic = nodes.topic()
    leader.produce(topic, b"old")
    assert not follower.consume(topic, offset=1, max_wait_ms=20).records
    request = ConsumeRecordsRequest(topic=topic, offset=1, max_wait_ms=60_000)
    waiting = follower.stub.Consume.future(request, timeout=TIMEOUT_S)
    stream = follower.stream(topic, from_end=True, max_records=1)
    heartbeats = follower.stream(topic, from_end=True, max_wait_ms=20)
    for response in (next(stream), next(heartbeats), next(heartbeats), next(heartbeats)):
        assert (values(response.records), response.next_offset) == ([], 1)
    leader.produce(topic, b"a", b"b")
    assert values(waiting.result().records) == [b"a", b"b"]
    assert [values(next(stream).records) for _ in range(2)] == [[b"a"], [b"b"]]


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("record", "count"),
    [
        (ProducerRecord(bytes(MIB - 100)), 7),
        (ProducerRecord(b"", headers=[("h", bytes(MIB - 100))]), 7),
        (ProducerRecord(b"x" * 200), 30_000),
    ],
    ids=["values", "headers", "many"],
)
def test_responses_fit_the_default_limit_of_grpc(nodes, follower, record, count):
    topic = nodes.topic()
    with nodes.client().producer(compression_type="zstd", max_batch_size=4 * MIB) as producer:
        producer.send_records(topic, [record] * count)
    assert [each.offset for each in follower.read(topic)] == list(range(count))


def test_a_lagging_follower_returns_acknowledged_writes(nodes, leader, follower, follower_id):
    topic = nodes.topic()
    nodes.slow_link(follower_id, 0.03)
    for fields in ({}, {"after": [b""]}):
        offset = leader.produce(topic, b"a").positions[0].offset
        assert follower.consume(topic, **fields).end_offset == offset + 1
        leader.produce(topic, b"b")
        assert next(follower.stream(topic, **fields)).end_offset == offset + 2
    for end, allow_stale in ((5, False), (6, True)):
        token = leader.produce(topic, b"c").token
        assert follower.consume(topic, after=[token], allow_stale=allow_stale).end_offset == end
    leader.produce(topic, b"d")
    assert follower.consume(topic, offset=7, allow_stale=True).next_offset == 7


def test_a_node_that_is_cut_off_serves_only_stale_reads(nodes, leader, follower, follower_id):
    topic = nodes.topic()
    token = leader.produce(topic, b"a").token
    stream = follower.stream(topic)
    assert values(next(stream).records) == [b"a"]
    nodes.isolate(follower_id)
    leader.produce(topic, b"b")
    with refused("NOT_CAUGHT_UP"):
        next(stream)
    for fields in ({}, {"after": [token]}):
        with refused("NOT_CAUGHT_UP"):
            follower.consume(topic, **fields)
    assert values(follower.read(topic, allow_stale=True)) == [b"a"]


@pytest.mark.long
def test_readers_that_wait_after_a_redacted_record_hold_no_buffer_space(nodes, leader):
    topic = nodes.topic()
    leader.produce(topic, *[bytes(MIB)] * 7, b"redacted")
    nodes.client().redact(topic, 0, 7)
    request = ConsumeRecordsRequest(topic=topic, offset=7, max_wait_ms=60_000)
    waiting = []
    for _ in range(10):  # together, their copies of that batch exceed the node's response budget
        waiting.append(leader.stub.Consume.future(request))
        assert leader.consume(topic, max_records=1).records
    leader.produce(topic, b"next")
    assert [values(each.result(TIMEOUT_S).records) for each in waiting] == [[b"next"]] * 10
