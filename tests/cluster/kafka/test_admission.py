"""The limits that the Kafka listener shares with the native listeners."""

from __future__ import annotations

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.proto.kafka import compression
from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.wire import Wire, batch, fetching, production

MIB = 1 << 20


def test_an_uncompressed_record_above_the_limit_of_the_node_is_refused(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.create("t", configs={"max.message.bytes": str(4 * MIB)})
        refused = wire.produce("t", batch(bytes(2 * MIB)))
        assert refused.error_code == ErrorCode.message_too_large
        assert "limits.record_bytes" in refused.error_message
        assert wire.produce("t", batch(bytes(MIB), bytes(MIB))).base_offset == 0
        assert wire.produce("t", batch(bytes(2 * MIB), codec=compression.GZIP)).base_offset == 2


@pytest.fixture
def one_slot(tmp_path):
    """The Kafka address of a node that runs one call at a time on each listener."""
    with KafkaCluster(tmp_path, 1, settings={"limits.concurrent_calls": 1}) as cluster:
        yield cluster.bootstrap_servers


@pytest.mark.long
def test_a_request_beyond_the_limit_on_calls_waits_for_a_free_slot(one_slot):
    with Wire(one_slot) as reader, Wire(one_slot) as writer:
        writer.create("t")
        reader.call("ApiVersions", 0)
        reader.send("Fetch", 12, **fetching("t", {0: 0}), max_wait=1_000, min_bytes=1)
        writer.call("ApiVersions", 0)  # the Fetch has arrived when this returns
        writer.send("Produce", 9, **production("t", batch(b"late")))
        assert reader.receive().responses[0].partitions[0].records == b"", "the write had to wait"
        assert writer.receive().responses[0].partition_responses[0].base_offset == 0


def test_pipelined_writes_and_closed_connections_release_their_slots(one_slot):
    with Wire(one_slot) as first, Wire(one_slot) as second:
        first.create("t")
        with Wire(one_slot) as gone:
            gone.send("Fetch", 12, **fetching("t", {0: 0}), max_wait=60_000, min_bytes=MIB)
        for wire in (first, second) * 20:
            wire.send("Produce", 9, **production("t", batch(b"v")))
        responses = [wire.receive() for wire in (first, second) * 20]
        offsets = [each.responses[0].partition_responses[0].base_offset for each in responses]
        assert sorted(offsets) == list(range(40))
