"""ApiVersions, headers, null arrays and the order of items: details that clients depend on."""

import struct

import pytest
from kio.schema.errors import ErrorCode
from kio.serial import entity_reader

from quorumlog.node.kafka.apis import APIS
from tests.support.kafka.wire import Wire, creation, fetching, framed, header, is_array, leaves, message_class
from tests.support.waiting import eventually


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 3)
        yield connection


def advertised(wire):
    return {
        each.api_key: (each.min_version, each.max_version) for each in wire.call("ApiVersions", 3).api_keys
    }


def test_api_versions_that_is_too_new_gets_an_error_in_version_0(wire):
    wire.socket.sendall(framed(struct.pack(">hhih", 18, 99, 7, -1) + b"\xff a body of the future"))
    frame = wire.receive_frame()
    response, size = entity_reader(message_class("ApiVersions", 0, "Response"))(frame, 4)
    assert (frame[:4], 4 + size, response.error_code) == (
        b"\0\0\0\7",
        len(frame),
        ErrorCode.unsupported_version,
    )
    assert [(each.api_key, each.min_version, each.max_version) for each in response.api_keys] == [(18, 0, 4)]
    assert advertised(wire)


def test_the_header_has_tags_only_in_flexible_versions_and_never_for_api_versions(wire):
    unknown_tag = b"\x01\x63\x02ab"
    for api, version, request, start in (
        ("ApiVersions", 3, b"\x02a\x021" + unknown_tag, bytes([0, 0, len(APIS) + 1])),
        ("Metadata", 8, bytes(7), bytes(7) + b"\x01"),  # throttle time, one broker
        ("Metadata", 9, b"\x01" + bytes(3) + unknown_tag, bytes(5) + b"\x02"),
    ):
        head = header(api, version, correlation=7)
        wire.socket.sendall(framed((head if version == 8 else head[:-1] + unknown_tag) + request))
        assert wire.receive_frame().startswith(b"\0\0\0\7" + start)


def test_produce_is_advertised_from_version_0(wire):
    assert advertised(wire)[0] == (0, 11)


def test_the_group_keys_are_advertised_from_version_0(wire):
    ranges = advertised(wire)
    assert [ranges[key][0] for key in (10, 11, 12, 13, 14, 15, 16, 8, 9)] == [0] * 7 + [2, 1]


@pytest.mark.parametrize(
    ("key", "version", "logged"),
    [
        # Each key is logged once a minute, so no other test on this node may use these.
        (8, 1, "OffsetCommit (key 8): expected version 2 to 9, got 1"),
        (13, 6, "LeaveGroup (key 13): expected version 0 to 5, got 6"),
        (88, 1, "API key 88, version 1"),
        (1, 11, "Fetch (key 1), version 11"),  # its body is missing
    ],
)
def test_key_version_and_client_are_logged_when_a_connection_is_closed(quorumlog_kafka, key, version, logged):
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.socket.sendall(framed(struct.pack(">hhih", key, version, 1, 7) + b"old-app"))
        assert wire.is_closed()
    log = quorumlog_kafka._nodes["n1"].log
    eventually(lambda: any(logged in each and "old-app" in each for each in log.read_text().splitlines()))


def test_exactly_the_handler_table_is_advertised(wire):
    assert advertised(wire) == {api.key: (api.lowest, api.highest) for api in APIS.values()}
    response = wire.call("ApiVersions", 4)
    assert response.supported_features == response.finalized_features == ()


def test_null_is_accepted_and_no_array_in_a_response_is_null(wire):
    described = wire.call("DescribeTopicPartitions", 0, topics=None)
    assert described.topics[0].partitions[0].eligible_leader_replicas == ()
    for response in (
        described,
        wire.call("Metadata", 12, topics=None),
        wire.call("CreateTopics", 7, topics=[creation("t") | {"assignments": None, "configs": None}]),
        wire.call("Fetch", 12, **fetching("t", {0: 0, 9: 0}), forgotten_topics_data=None),
        wire.call("DescribeLogDirs", 4, topics=None),
        wire.call("ListPartitionReassignments", 0, topics=None),
    ):
        assert not [field.name for field, value in leaves(response) if is_array(field) and value is None]


def test_each_item_is_answered_in_order_with_its_ids(wire):
    asked = [("z", [4]), ("t", [2, 9, 0]), ("a", [1, 0])]
    topics = []
    for name, numbers in asked:
        partitions = [dict.fromkeys(("index", "partition", "partition_index"), each) for each in numbers]
        topics.append({"name": name, "topic": name, "partitions": partitions, "partition_data": partitions})
    for api in ("ListOffsets", "DeleteRecords"):
        answered = wire.call(api, 2, topics=topics).topics
        assert [(each.name, [p.partition_index for p in each.partitions]) for each in answered] == asked
    answered = wire.call("Fetch", 12, topics=topics).responses
    assert [(each.topic, [p.partition_index for p in each.partitions]) for each in answered] == asked
    answered = wire.call("Produce", 9, acks=1, topic_data=topics).responses
    assert [(each.name, [p.index for p in each.partition_responses]) for each in answered] == asked
    answered = wire.call("Metadata", 12, topics=topics * 2, allow_auto_topic_creation=False).topics
    assert [each.name for each in answered] == ["z", "t", "a"]
