"""Mistakes of other Kafka-compatible brokers, each of which has broken a client.

Numbers 16 and 19 to 21 are about consumer groups, and are tested with those. Number 25 needs transactions.
"""

from __future__ import annotations

import struct

import pytest
from kio.schema.errors import ErrorCode
from kio.serial import entity_reader

from quorumlog.node.config.node_config import ConfigError
from quorumlog.node.kafka.apis import APIS
from quorumlog.node.kafka.topic_configs import CONFIGS
from tests.cluster.kafka.wire import (
    LATEST,
    TOPIC_RESOURCE,
    Record,
    Wire,
    batch,
    batches_of,
    creation,
    errors_of,
    eventually,
    fetching,
    framed,
    header,
    is_array,
    leaves,
    message_class,
    production,
    roles,
    values_of,
)
from tests.unit.node.test_config import MINIMAL, load

NOT_REQUESTED = -(2**31)


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 3)
        yield connection


def advertised(wire):
    return {
        each.api_key: (each.min_version, each.max_version) for each in wire.call("ApiVersions", 3).api_keys
    }


def addresses(response):
    return {each.node_id: f"{each.host}:{each.port}" for each in response.brokers}


def test_01_api_versions_that_is_too_new_gets_an_error_in_version_0(wire):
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


def test_02_the_header_has_tags_only_in_flexible_versions_and_never_for_api_versions(wire):
    unknown_tag = b"\x01\x63\x02ab"
    for api, version, request, start in (
        ("ApiVersions", 3, b"\x02a\x021" + unknown_tag, bytes([0, 0, len(APIS) + 1])),
        ("Metadata", 8, bytes(7), bytes(7) + b"\x01"),  # throttle time, one broker
        ("Metadata", 9, b"\x01" + bytes(3) + unknown_tag, bytes(5) + b"\x02"),
    ):
        head = header(api, version, correlation=7)
        wire.socket.sendall(framed((head if version == 8 else head[:-1] + unknown_tag) + request))
        assert wire.receive_frame().startswith(b"\0\0\0\7" + start)


def test_03_produce_is_advertised_from_version_0(wire):
    assert advertised(wire)[0] == (0, 11)


def test_04_the_group_keys_are_advertised_from_version_0(wire):
    ranges = advertised(wire)
    assert [ranges[key][0] for key in (10, 11, 12, 13, 14, 15, 16, 8, 9)] == [0] * 7 + [2, 1]


@pytest.mark.parametrize(
    ("key", "version", "logged"),
    [
        (1, 3, "Fetch (key 1): expected version 4 to 17, got 3"),
        (1, 18, "Fetch (key 1): expected version 4 to 17, got 18"),
        (68, 1, "API key 68, version 1"),
        (1, 11, "Fetch (key 1), version 11"),  # its body is missing
    ],
)
def test_05_key_version_and_client_are_logged_when_a_connection_is_closed(
    quorumlog_kafka, key, version, logged
):
    """test_versions.py has the other half: every version of a range is served."""
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.socket.sendall(framed(struct.pack(">hhih", key, version, 1, 7) + b"old-app"))
        assert wire.is_closed()
    log = quorumlog_kafka._nodes["n1"].log
    eventually(lambda: any(logged in each and "old-app" in each for each in log.read_text().splitlines()))


def test_06_exactly_the_handler_table_is_advertised(wire):
    assert advertised(wire) == {api.key: (api.lowest, api.highest) for api in APIS.values()}
    assert not {68, 69} & set(APIS)  # KIP-848
    response = wire.call("ApiVersions", 4)
    assert response.supported_features == response.finalized_features == ()


def test_07_null_is_accepted_and_no_array_in_a_response_is_null(wire):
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


def test_08_a_lookup_by_time_gives_the_exact_record_or_none(wire):
    wire.produce("t", batch(*(Record(b"v", timestamp=each) for each in (100, 200, 300)), codec=1))
    found = [wire.list_offset("t", each) for each in (100, 101, 300, 301)]
    assert [(each.offset, each.timestamp) for each in found] == [(0, 100), (1, 200), (2, 300), (-1, -1)]


def test_09_every_node_has_one_log_directory(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic(partitions=2)
    with Wire(cluster.kafka_address(cluster.wait_leader())) as wire:
        wire.produce(name, batch(bytes(1_000)))
    cluster.wait_caught_up()
    for node_id in cluster.node_ids:
        with Wire(cluster.kafka_address(node_id)) as wire:
            assert len(wire.call("DescribeLogDirs", 4, topics=[]).results) == 1
            (directory,) = wire.call("DescribeLogDirs", 4, topics=None).results
        assert [each.partition_size >= 1_000 for each in directory.topics[0].partitions] == [True, False]


def test_10_every_config_has_a_value_and_a_source(wire):
    created = wire.create("new", configs={"retention.ms": "5000"}).configs
    for entries in (created, wire.configs("new").values()):
        assert {each.name: each.config_source for each in entries} == dict.fromkeys(CONFIGS, 5) | {
            "retention.ms": 1
        }
        assert None not in [each.value for each in entries]
    assert [wire.configs("t")[each].value for each in ("cleanup.policy", "retention.ms")] == ["delete", "-1"]


def test_11_the_whole_batch_that_holds_the_offset_is_sent_whatever_its_size(wire):
    values = [b"a" * 5_000, b"b", b"c"]
    wire.produce("t", batch(*values), partition=1)
    (topic,) = wire.call("Fetch", 12, **fetching("t", {0: 0, 1: 2}, 1), max_bytes=1).responses
    assert values_of(topic.partitions[1]) == values


def test_12_a_gap_at_the_end_is_a_control_batch(quorumlog_kafka, wire):
    for value in (b"a", b"b", b"c"):
        wire.produce("t", batch(value))
    for offset in (1, 2):
        quorumlog_kafka.client().redact("t", 0, offset)
    (marker,) = batches_of(wire.fetch("t", 1))
    assert (marker.is_control, marker.base_offset, marker.next_offset, marker.producer_id) == (True, 2, 3, 0)
    assert marker.records[0].key == b"\0\0\0\1"  # a commit
    wire.produce("t", batch(b"d"))
    assert [(each.is_control, each.base_offset) for each in batches_of(wire.fetch("t", 1))] == [(False, 3)]


def test_13_id_and_address_of_a_leader_hint_are_of_one_member(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    for _ in range(2):
        old, new = roles(cluster)
        cluster.client().transfer_leadership(new)
        with Wire(cluster.kafka_address(old)) as wire:
            response = wire.call("Produce", 11, **production(name, batch(b"v")))
            known = addresses(wire.call("Metadata", 12))
        (node,), hint = response.node_endpoints, response.responses[0].partition_responses[0].current_leader
        assert node.node_id == hint.leader_id
        assert known[node.node_id] == f"{node.host}:{node.port}" == cluster.kafka_address(new)


def test_14_the_leader_is_a_listed_broker_also_without_a_majority(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    leader, follower = roles(cluster)
    cluster.partition([leader], [follower])
    with Wire(cluster.kafka_address(leader)) as one, Wire(cluster.kafka_address(follower)) as other:
        for wire in (one, other):
            wire.send("Metadata", 12, topics=[{"name": name}])
        for response in (one.receive(), other.receive()):
            assert not errors_of(response)
            assert {response.controller_id, response.topics[0].partitions[0].leader_id} <= set(
                addresses(response)
            )


def test_15_leader_epochs_rise_and_that_of_metadata_is_never_fenced(quorumlog_kafka_cluster):
    """A fenced client refreshes its metadata, and would retry forever if that epoch were refused too."""
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    _, follower = roles(cluster)
    with Wire(cluster.kafka_address(follower)) as wire:
        before = wire.describe(name).partitions[0].leader_epoch
        cluster.client().transfer_leadership(follower)
        after = wire.describe(name).partitions[0].leader_epoch
        assert after > before
        for epoch, errors in (before, {"fenced_leader_epoch"}), (after, set()), (0, set()), (-1, set()):
            partition = {"current_leader_epoch": epoch, "last_fetched_epoch": epoch, "timestamp": LATEST}
            topics = [{"topic": name, "name": name, "partitions": [partition]}]
            assert errors_of(wire.call("Fetch", 12, topics=topics)) == errors
            assert errors_of(wire.call("ListOffsets", 7, topics=topics)) == errors


def test_17_each_item_is_answered_in_order_with_its_ids(wire):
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


def test_18_incremental_alter_configs(wire):
    def alter(*changes, validate_only=False):
        resources = [
            {
                "resource_type": TOPIC_RESOURCE,
                "resource_name": topic,
                "configs": [{"name": name, "config_operation": operation, "value": value}],
            }
            for topic, name, operation, value in changes
        ]
        response = wire.call("IncrementalAlterConfigs", 1, resources=resources, validate_only=validate_only)
        return [each.error_code.name for each in response.responses], wire.configs("t")[policy].value

    policy, (delete, append, subtract) = "cleanup.policy", (1, 2, 3)
    assert alter(("t", policy, append, "compact"), validate_only=True) == (["none"], "delete")
    assert alter(("absent", policy, append, "compact"), ("t", policy, append, "compact,delete")) == (
        ["unknown_topic_or_partition", "none"],
        "delete,compact",
    )
    assert alter(("t", policy, subtract, "delete")) == (["none"], "compact")
    assert alter(("t", "retention.ms", append, "1")) == (["invalid_config"], "compact")
    assert alter(("t", policy, delete, None)) == (["none"], "delete")


@pytest.mark.parametrize("is_asked", [False, True])
def test_22_authorized_operations_are_given_if_asked_for(wire, is_asked):
    flags = {f"include_{each}authorized_operations": is_asked for each in ("topic_", "cluster_", "")}
    metadata = wire.call("Metadata", 10, topics=None, **flags)
    for operations in (
        metadata.cluster_authorized_operations,
        metadata.topics[0].topic_authorized_operations,
        wire.call("DescribeCluster", 1, **flags).cluster_authorized_operations,
        wire.call("DescribeGroups", 5, groups=["g"], **flags).groups[0].authorized_operations,
    ):
        assert operations > 0 if is_asked else operations == NOT_REQUESTED


def test_23_metadata_lists_all_brokers_also_without_topics(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    everyone = set(cluster.bootstrap_servers.split(","))
    for address in everyone:
        with Wire(address) as wire:  # an earlier test may have cut the nodes' connections
            eventually(lambda: set(addresses(wire.call("Metadata", 12, topics=[])).values()) == everyone)


def test_24_a_wildcard_listener_needs_an_advertised_address(tmp_path):
    flags = "--kafka-listen", "0.0.0.0:9092"
    with pytest.raises(ConfigError, match=r"kafka\.advertised"):
        load(tmp_path, MINIMAL, *flags)
    (endpoint,) = load(
        tmp_path, MINIMAL, *flags, "--kafka-advertised", "broker.example:19092"
    ).kafka.endpoints
    assert str(endpoint.advertised) == "broker.example:19092"
