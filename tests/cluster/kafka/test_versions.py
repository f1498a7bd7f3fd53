"""Every advertised version of every API key gets a response that kio reads to its last byte."""

from __future__ import annotations

import struct
from uuid import uuid4

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.node.kafka.codec.reader import Cursor, reader_of
from tests.support.kafka.versions import (
    ERRORS,
    ERRORS_OF_VERSIONS,
    NAMED,
    values_for,
    versions,
)
from tests.support.kafka.wire import (
    Wire,
    batch,
    body,
    errors_of,
    fetching,
    filled,
    framed,
    is_array,
    leaves,
    message_class,
    production,
    roles,
    values_of,
)


@pytest.mark.parametrize("api", NAMED)
@pytest.mark.sample(3)
def test_a_request_with_an_item_in_every_array(quorumlog_kafka, api):
    for version in versions(api):
        with Wire(quorumlog_kafka.bootstrap_servers) as wire:
            values = values_for(api, wire.create(f"v{version}"))
            response = wire.call(api, version, **filled(message_class(api, version, "Request"), values))
        assert errors_of(response) == ERRORS_OF_VERSIONS.get((api, version), ERRORS.get(api, set())), response
        assert not [field.name for field, value in leaves(response) if is_array(field) and value is None]


@pytest.mark.parametrize("api", NAMED)
@pytest.mark.parametrize("has_items", [False, True], ids=["no items", "items"])
def test_a_request_of_zeros_and_empty_strings(quorumlog_kafka, api, has_items):
    for version in versions(api):
        fields = filled(message_class(api, version, "Request"), {}) if has_items else {}
        with Wire(quorumlog_kafka.bootstrap_servers) as wire:
            assert "unknown_server_error" not in errors_of(wire.call(api, version, **fields | {"acks": 1}))


@pytest.mark.parametrize("api", NAMED)
def test_the_reader_takes_a_request_to_its_last_byte(api):
    """The listener ignores trailing bytes, so a misread field could go unnoticed."""
    for version in versions(api):
        kind = message_class(api, version, "Request")
        cursor = Cursor(body(api, version, **filled(kind, {"name": "name", "records": b"records"})))
        reader_of(kind)(cursor)
        assert cursor.at == len(cursor.data)


@pytest.mark.parametrize("version", versions("Produce"))
def test_the_values_of_a_produce_response(quorumlog_kafka, version):
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.create("t", 2)
        wire.produce("t", batch(b"a", b"b", b"c"), partition=1)
        quorumlog_kafka.client().trim_topic("t", 2, partition=1)
        given = [(1, batch(b"d")), (7, batch(b"e")), (0, batch(b"f")[:-1] + b"?")]
        topics = [
            {"name": "t", "partition_data": [{"index": index, "records": each} for index, each in given]},
            *production("absent", batch(b"g"))["topic_data"],
        ]
        response = wire.call("Produce", version, acks=1, topic_data=topics)
    found = [(topic.name, each) for topic in response.responses for each in topic.partition_responses]
    assert [(name, each.index, each.error_code, each.base_offset) for name, each in found] == [
        ("t", 1, ErrorCode.none, 3),
        ("t", 7, ErrorCode.unknown_topic_or_partition, -1),
        ("t", 0, ErrorCode.corrupt_message, -1),
        ("absent", 0, ErrorCode.unknown_topic_or_partition, -1),
    ]
    assert not response.throttle_time
    assert all(each.log_append_time is None for _, each in found)
    if version >= 5:
        assert [each.log_start_offset for _, each in found] == [2, -1, -1, -1]
    if version >= 8:
        assert found[0][1].error_message is None
        assert "checksum" in found[2][1].error_message
        assert all(each.record_errors == () for _, each in found)
    if version >= 10:
        assert response.node_endpoints == ()


@pytest.mark.long
def test_a_followers_produce_response_in_every_version(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    leader, follower = roles(cluster)
    with Wire(cluster.kafka_address(follower)) as wire:
        (described,) = wire.describe(name).partitions
        for version in versions("Produce"):
            response = wire.call("Produce", version, **production(name, batch(b"v")))
            (result,) = response.responses[0].partition_responses
            assert (result.error_code, result.base_offset) == (ErrorCode.not_leader_or_follower, -1)
            if version >= 10:
                hint, (node,) = result.current_leader, response.node_endpoints
                assert (hint.leader_id, hint.leader_epoch) == (described.leader_id, described.leader_epoch)
                assert (node.node_id, node.rack) == (described.leader_id, None)
                assert f"{node.host}:{node.port}" == cluster.kafka_address(leader)


@pytest.mark.parametrize("version", versions("Fetch"))
def test_the_values_of_a_fetch_response(quorumlog_kafka, version):
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        topic_id, absent_id = wire.create("t", 3).topic_id, uuid4()
        for value in (b"a", b"b", b"c" * 300):
            wire.produce("t", batch(value), partition=1)
        quorumlog_kafka.client().trim_topic("t", 1, partition=1)
        topics = fetching("t", {1: 1, 0: 0, 2: 5, 7: 0}, topic_id=topic_id)["topics"]
        topics += fetching("absent", {0: 0}, topic_id=absent_id)["topics"]
        response = wire.call("Fetch", version, topics=topics)
    if version >= 13:
        assert [each.topic_id for each in response.responses] == [topic_id, absent_id]
    else:
        assert [each.topic for each in response.responses] == ["t", "absent"]
    found = [each for topic in response.responses for each in topic.partitions]
    assert [(each.partition_index, each.error_code, each.high_watermark) for each in found] == [
        (1, ErrorCode.none, 3),
        (0, ErrorCode.none, 0),
        (2, ErrorCode.offset_out_of_range, -1),
        (7, ErrorCode.unknown_topic_or_partition, -1),
        (0, ErrorCode.unknown_topic_id if version >= 13 else ErrorCode.unknown_topic_or_partition, -1),
    ]
    assert values_of(found[0]) == [b"b", b"c" * 300]
    assert [each.records for each in found[1:]] == [b""] * 4
    assert all(each.last_stable_offset == each.high_watermark for each in found)
    assert all(each.aborted_transactions == () for each in found)
    assert not response.throttle_time
    if version >= 5:
        assert [each.log_start_offset for each in found] == [1, 0, -1, -1, -1]
    if version >= 7:
        assert (response.error_code, response.session_id) == (ErrorCode.none, 0)
    if version >= 11:
        assert {each.preferred_read_replica for each in found} == {-1}


@pytest.mark.parametrize("version", versions("Metadata"))
def test_the_values_of_a_metadata_response(quorumlog_kafka, version):
    """Its topics and partitions are spliced together from encoded parts."""
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        created = wire.create("t", 200)
        response = wire.call("Metadata", version, topics=[{"name": "t"}, {"name": "not valid"}])
    (broker,), (topic, invalid) = response.brokers, response.topics
    assert f"{broker.host}:{broker.port}" == quorumlog_kafka.bootstrap_servers
    assert (topic.name, getattr(topic, "topic_id", created.topic_id)) == ("t", created.topic_id)
    assert [each.partition_index for each in topic.partitions] == list(range(200))
    ids = {(each.leader_id, *each.replica_nodes, *each.isr_nodes) for each in topic.partitions}
    assert ids == {(broker.node_id,) * 3}
    assert (invalid.name, invalid.error_code) == ("not valid", ErrorCode.invalid_topic_exception)


@pytest.mark.parametrize(("version", "validate_only", "message"), [(0, b"", b""), (1, b"\0", b"\xff\xff")])
def test_the_first_versions_of_create_topics(quorumlog_kafka, version, validate_only, message):
    request = struct.pack(">hhih ih1sihii i", 19, version, 7, -1, 1, 1, b"t", 3, 1, 0, 0, 5_000)
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.socket.sendall(framed(request + validate_only))
        assert wire.receive_frame() == struct.pack(">iih1sh", 7, 1, 1, b"t", 0) + message
        assert len(wire.describe("t").partitions) == 3
