"""Each kind of gap in a partition, against each client's rule for advancing its position."""

import pytest

from quorumlog.node.reading.selection import MAX_BATCHES
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.wire import Wire, batch, batches_of


def java(batches, offset):
    """Java and librdkafka skip control records, and continue after the last batch."""
    records = [record for each in batches if not each.is_control for record in each.records]
    return [each.value for each in records if each.offset >= offset], batches[-1].next_offset


def kafka_go(batches, offset):
    """kafka-go delivers control records too."""
    records = [record for each in batches for record in each.records]
    return [each.value for each in records if each.offset >= offset], batches[-1].next_offset


def sarama(batches, offset):
    """sarama continues after the last record that it has not seen yet, or else at the next offset."""
    offsets = [record.offset for each in batches for record in each.records]
    return java(batches, offset)[0], max(offset, *offsets) + 1


def one_aborted_batch(cluster, wire):
    producer = Transactional(wire)
    producer.write("t", *[b"aborted"] * 100)
    producer.abort()


def many_aborted_batches(cluster, wire):
    producer = Transactional(wire)
    producer.add("t")
    for _ in range(2 * MAX_BATCHES + 10):
        assert producer.produce("t", b"aborted") == 0
    producer.abort()


def markers(cluster, wire):
    producer = Transactional(wire)
    for _ in range(10):
        producer.add("t")
        producer.commit()


def redacted(cluster, wire):
    for offset in range(1, 11):
        wire.produce("t", batch(b"redacted"))
        cluster.client().redact("t", 0, offset)


CLIENTS = [(java, 12), (kafka_go, 10), (sarama, 10), (sarama, 11)]


def consume(wire, rule, version, offset, max_bytes):
    """Return the values up to the end, and the number of requests."""
    values, requests = [], 0
    while True:
        fetched = wire.fetch("t", offset, version=version, partition_max_bytes=max_bytes, isolation_level=1)
        if offset == fetched.high_watermark:
            return values, requests
        found, offset = rule(batches_of(fetched), offset)
        values, requests = values + found, requests + 1


@pytest.mark.parametrize(
    "gap", [one_aborted_batch, pytest.param(many_aborted_batches, marks=pytest.mark.slow), markers, redacted]
)
@pytest.mark.long
def test_every_client_passes_a_gap_and_sees_only_records(quorumlog_kafka, gap):
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.create("t")
        wire.produce("t", batch(b"first"))
        gap(quorumlog_kafka, wire)
        for rule, version in CLIENTS:
            assert consume(wire, rule, version, 0, 1 << 20)[0] == [b"first"]
        wire.produce("t", batch(b"last"))
        for rule, version in CLIENTS:
            values, requests = consume(wire, rule, version, 1, 1 << 20)
            assert (values, requests <= 3) == ([b"last"], True), (rule.__name__, version)
            assert consume(wire, rule, version, 0, 1)[0] == [b"first", b"last"]
