"""Topics, configs and descriptions of the cluster."""

from __future__ import annotations

from contextlib import ExitStack
from uuid import uuid4

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.node.kafka.topic_configs import CONFIGS
from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.admin import alter, set_configs
from tests.support.kafka.wire import (
    BROKER_RESOURCE,
    EARLIEST,
    TOPIC_RESOURCE,
    Wire,
    batch,
    creation,
    errors_of,
    pairs,
    roles,
)
from tests.support.waiting import eventually


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        yield connection


@pytest.fixture
def client(quorumlog_kafka):
    return quorumlog_kafka.client()


def names(wire):
    return [each.name for each in wire.call("Metadata", 12, topics=None).topics]


# Topics.


def assigned(*partitions):
    return [{"partition_index": each, "broker_ids": [1]} for each in partitions]


@pytest.mark.parametrize("validate_only", [False, True])
def test_create_topics_judges_each_topic(wire, validate_only):
    wire.create("exists")
    cases = [
        (creation("default", -1), "none"),
        (creation("factor", 2) | {"replication_factor": 7}, "none"),
        (creation("assigned", -1) | {"assignments": assigned(1, 0, 2)}, "none"),
        (creation("exists"), "topic_already_exists"),
        (creation("not valid"), "invalid_topic_exception"),
        (creation("none", 0), "invalid_partitions"),
        (creation("many", 2**31 - 1), "invalid_partitions"),
        (creation("factor0") | {"replication_factor": 0}, "invalid_replication_factor"),
        (creation("hole", -1) | {"assignments": assigned(0, 2)}, "invalid_replica_assignment"),
        (creation("both") | {"assignments": assigned(0)}, "invalid_request"),
        (creation("config", configs={"no.such": "1"}), "invalid_config"),
        (creation("twice"), "invalid_request"),
    ]
    topics = [*(each for each, _ in cases), creation("twice")]
    results = wire.call("CreateTopics", 7, topics=topics, validate_only=validate_only).topics
    assert [(each.name, each.error_code.name) for each in results] == [
        (each["name"], code) for each, code in cases
    ]
    assert [(each.num_partitions, each.replication_factor) for each in results[:3]] == [
        (1, 1),
        (2, 1),
        (3, 1),
    ]
    assert names(wire) == (["exists"] if validate_only else ["assigned", "default", "exists", "factor"])


def test_metadata_creates_a_topic_only_if_the_client_allows_it(wire):
    assert wire.describe("t").error_code == ErrorCode.unknown_topic_or_partition
    (topic,) = wire.call("Metadata", 12, topics=[{"name": "t"}], allow_auto_topic_creation=True).topics
    assert (topic.error_code, len(topic.partitions)) == (ErrorCode.none, 1)


def test_a_topic_id_does_not_outlive_its_topic(wire):
    old = wire.create("t").topic_id
    assert wire.call("Metadata", 12, topics=[{"topic_id": old}]).topics[0].name == "t"
    results = wire.call(
        "DeleteTopics", 6, topics=[{"topic_id": old}, {"topic_id": uuid4()}, {"name": "t"}]
    ).responses
    assert (results[0].name, results[0].topic_id) == ("t", old)
    assert [each.error_code.name for each in results] == [
        "none",
        "unknown_topic_id",
        "unknown_topic_or_partition",
    ]
    assert wire.create("t").topic_id != old
    (gone,) = wire.call("Metadata", 12, topics=[{"topic_id": old}]).topics
    assert (gone.topic_id, gone.error_code) == (old, ErrorCode.unknown_topic_id)


@pytest.mark.parametrize("validate_only", [True, False])
def test_create_partitions(wire, client, validate_only):
    def grow(name, count):
        topics = [{"name": name, "count": count}]
        return (
            wire.call("CreatePartitions", 3, topics=topics, validate_only=validate_only).results[0].error_code
        )

    wire.create("t", 2, {"cleanup.policy": "compact"})
    assert grow("t", 2) == grow("t", 1) == ErrorCode.invalid_partitions
    assert grow("absent", 2) == ErrorCode.unknown_topic_or_partition
    assert grow("t", 5) == ErrorCode.none
    assert len(wire.describe("t").partitions) == (2 if validate_only else 5)


@pytest.mark.parametrize(
    ("policy", "error", "start"), [("compact", "policy_violation", 0), ("compact,delete", "none", 1)]
)
def test_delete_records_needs_the_delete_policy(wire, client, policy, error, start):
    wire.create("t", 1, {"cleanup.policy": policy})
    with client.producer() as producer:
        producer.send("t", b"schema", key=b"a")
    topics = [{"name": "t", "partitions": [{"partition_index": 0, "offset": -1}]}]
    (result,) = wire.call("DeleteRecords", 2, topics=topics).topics[0].partitions
    assert (result.error_code.name, wire.list_offset("t", EARLIEST, 0).offset) == (error, start)


def test_delete_records(wire):
    def delete(offset, partition=0):
        topics = [{"name": "t", "partitions": [{"partition_index": partition, "offset": offset}]}]
        (result,) = wire.call("DeleteRecords", 2, topics=topics).topics[0].partitions
        return result.error_code.name, result.low_watermark

    wire.create("t", 2)
    wire.produce("t", batch(b"a", b"b", b"c"), partition=1)
    assert delete(4, 1) == delete(-2, 1) == ("offset_out_of_range", -1)
    assert delete(0, 2) == ("unknown_topic_or_partition", -1)
    assert [delete(each, 1)[1] for each in (2, 1, -1)] == [2, 2, 3]
    assert delete(-1) == ("none", 0)
    assert wire.list_offset("t", EARLIEST, 1).offset == 3


@pytest.mark.parametrize("limit", [1, 2, 3, 100])
def test_describe_topic_partitions_in_pages(wire, limit):
    counts = {"a": 3, "b": 1, "c": 2}
    for name, count in counts.items():
        wire.create(name, count)
    found, cursor = [], None
    while True:
        page = wire.call("DescribeTopicPartitions", 0, response_partition_limit=limit, cursor=cursor)
        listed = [(topic.name, each.partition_index) for topic in page.topics for each in topic.partitions]
        assert 0 < len(listed) <= limit
        found += listed
        if page.next_cursor is None:
            break
        cursor = {
            "topic_name": page.next_cursor.topic_name,
            "partition_index": page.next_cursor.partition_index,
        }
    assert found == [(name, number) for name, count in counts.items() for number in range(count)]


# Configs.

LIMITS = {"retention.ms": "60000", "retention.bytes": "5000000"}


@pytest.mark.parametrize(
    ("configs", "settings"),
    [
        ({}, {"cleanup": "delete", "retention_ms": 0, "retention_bytes": 0}),
        (LIMITS, {"retention_ms": 60_000, "retention_bytes": 5_000_000}),
        ({"retention.ms": "-1", "retention.bytes": "0"}, {"retention_ms": 0, "retention_bytes": 1}),
        ({"retention.ms": str(2**63 - 1)}, {"retention_ms": 0}),
        (
            LIMITS | {"cleanup.policy": "compact"},
            {"cleanup": "compact", "retention_ms": 0, "retention_bytes": 0},
        ),
        (LIMITS | {"cleanup.policy": "delete,compact"}, {"cleanup": "compact", "retention_ms": 60_000}),
        (
            {"min.compaction.lag.ms": "5", "max.compaction.lag.ms": "7000", "delete.retention.ms": "0"},
            {"min_compaction_lag_ms": 5, "max_compaction_lag_ms": 7_000, "delete_retention_ms": 0},
        ),
        ({"segment.bytes": "52428800", "message.timestamp.type": "CreateTime"}, {"retention_bytes": 0}),
    ],
)
@pytest.mark.parametrize("api", ["CreateTopics", "AlterConfigs", "IncrementalAlterConfigs"])
def test_configs_become_settings_and_are_echoed(wire, client, api, configs, settings):
    wire.create("t", configs=configs if api == "CreateTopics" else None)
    if api != "CreateTopics":
        assert alter(wire, api, "t", configs) == ErrorCode.none
    assert set_configs(wire, "t") == configs
    topic = client.describe_topic("t", consistency="linearizable")
    assert {name: getattr(topic, name) or 0 for name in settings} == settings


@pytest.mark.parametrize(
    "configs",
    [
        {"no.such": "1"},
        {"message.timestamp.type": "AppendTime"},
        {"cleanup.policy": "compact,shred"},
        {"retention.ms": "soon"},
        {"retention.ms": "-2"},
        {"retention.ms": str(2**63)},
        {"retention.ms": None},
        {"preallocate": "maybe"},
        {"max.message.bytes": "0"},
        {"leader.replication.throttled.replicas": "0:1," * 5_000},
    ],
    ids=lambda configs: str(configs)[:50],
)
def test_an_invalid_config_changes_nothing(wire, configs):
    wire.create("t", configs=LIMITS)
    for api in ("AlterConfigs", "IncrementalAlterConfigs"):
        assert alter(wire, api, "t", {"segment.ms": "5"} | configs) == ErrorCode.invalid_config
    assert set_configs(wire, "t") == LIMITS


def test_stored_retention_takes_effect_when_the_policy_gains_delete(wire, client):
    wire.create("t", configs=LIMITS | {"cleanup.policy": "compact"})
    alter(wire, "IncrementalAlterConfigs", "t", {"cleanup.policy": "compact,delete"})
    assert client.describe_topic("t", consistency="linearizable").retention_ms == 60_000


def test_concurrent_incremental_changes_of_a_topic_are_all_kept(quorumlog_kafka, wire):
    wire.create("t")
    configs = LIMITS | {"segment.ms": "5", "segment.bytes": "1000000", "cleanup.policy": "compact"}
    with ExitStack() as stack:
        others = [stack.enter_context(Wire(quorumlog_kafka.bootstrap_servers)) for _ in configs]
        for other, (name, value) in zip(others, configs.items(), strict=True):
            resource = {
                "resource_type": TOPIC_RESOURCE,
                "resource_name": "t",
                "configs": pairs({name: value}),
            }
            other.send("IncrementalAlterConfigs", 1, resources=[resource])
        assert not any(errors_of(other.receive()) for other in others)
    assert set_configs(wire, "t") == configs


def test_native_settings_are_shown_and_kept(wire, client):
    wire.create("t", configs=LIMITS)
    client.alter_topic("t", cleanup="compact", retention_ms=7_000, max_record_bytes=99)
    expected = LIMITS | {"cleanup.policy": "compact,delete", "retention.ms": "7000"}
    assert set_configs(wire, "t") == expected
    assert alter(wire, "IncrementalAlterConfigs", "t", {"segment.ms": "5"}) == ErrorCode.none
    assert set_configs(wire, "t") == expected | {"segment.ms": "5"}
    assert alter(wire, "AlterConfigs", "t", {"cleanup.policy": "compact"}) == ErrorCode.none
    assert set_configs(wire, "t") == {"cleanup.policy": "compact"}
    topic = client.describe_topic("t", consistency="linearizable")
    assert (topic.max_record_bytes, topic.retention_ms or 0) == (99, 0)


def test_describe_configs_by_name_with_synonyms(wire):
    wire.create("t", configs=LIMITS)
    resource = {
        "resource_type": TOPIC_RESOURCE,
        "resource_name": "t",
        "configuration_keys": ["retention.ms", "x"],
    }
    (entry,) = wire.call("DescribeConfigs", 4, resources=[resource], include_synonyms=True).results[0].configs
    assert [(each.name, each.value, each.source) for each in entry.synonyms] == [("retention.ms", "60000", 1)]


def test_broker_configs_are_read_only(wire):
    broker = str(wire.call("Metadata", 12).controller_id)
    configs = wire.configs(broker, BROKER_RESOURCE)
    assert configs["inter.broker.protocol.version"].value
    assert all(each.read_only for each in configs.values())
    assert (
        alter(wire, "AlterConfigs", broker, {"num.partitions": "2"}, BROKER_RESOURCE)
        == ErrorCode.invalid_request
    )


def test_every_config_has_a_value_and_a_source(wire):
    wire.create("t", 3)
    created = wire.create("new", configs={"retention.ms": "5000"}).configs
    for entries in (created, wire.configs("new").values()):
        assert {each.name: each.config_source for each in entries} == dict.fromkeys(CONFIGS, 5) | {
            "retention.ms": 1
        }
        assert None not in [each.value for each in entries]
    assert [wire.configs("t")[each].value for each in ("cleanup.policy", "retention.ms")] == ["delete", "-1"]


def test_incremental_alter_configs(wire):
    wire.create("t", 3)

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


# The cluster.


@pytest.mark.long
def test_a_follower_forwards_admin_requests_and_shows_their_effect(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    with Wire(cluster.kafka_address(roles(cluster)[1])) as wire:
        assert wire.create("t").replication_factor == 3
        assert alter(wire, "IncrementalAlterConfigs", "t", LIMITS) == ErrorCode.none
        assert set_configs(wire, "t") == LIMITS
        assert not errors_of(wire.call("CreatePartitions", 3, topics=[{"name": "t", "count": 2}]))
        assert len(wire.describe("t").partitions) == 2
        assert not errors_of(wire.call("DeleteTopics", 5, topic_names=["t"]))
        assert names(wire) == []
        assert not errors_of(
            wire.call("Metadata", 12, topics=[{"name": "t"}], allow_auto_topic_creation=True)
        )


@pytest.mark.long
def test_every_node_describes_the_same_cluster(quorumlog_kafka_cluster):
    cluster, described = quorumlog_kafka_cluster, set()
    roles(cluster)
    for node_id in cluster.node_ids:
        with Wire(cluster.kafka_address(node_id)) as wire:
            eventually(lambda: wire.call("Metadata", 12, topics=[]).cluster_id, "the node knows the id")
            response, metadata = wire.call("DescribeCluster", 2), wire.call("Metadata", 12)
            (quorum,) = wire.call("DescribeQuorum", 2).topics[0].partitions
        assert (response.cluster_id, response.controller_id) == (metadata.cluster_id, quorum.leader_id)
        described.add((response.cluster_id, response.controller_id, len(quorum.current_voters)))
    ((cluster_id, _, voters),) = described
    assert (len(cluster_id), voters) == (22, 3)


@pytest.mark.long
def test_a_topic_keeps_the_id_that_it_got_in_the_first_moment_of_its_cluster(tmp_path):
    with KafkaCluster(tmp_path) as cluster, Wire(cluster.kafka_address(cluster.wait_leader())) as wire:
        wire.create("early")
        first = wire.describe("early").topic_id
        eventually(lambda: wire.call("Metadata", 12, topics=[]).cluster_id, "the cluster has its id")
        assert wire.describe("early").topic_id == first


@pytest.mark.long
def test_configs_report_the_retention_in_effect(tmp_path):
    topics = {
        "default": ({}, "60000", str(1 << 30)),
        "forever": ({"retention.ms": "-1", "retention.bytes": str(1 << 40)}, "-1", str(1 << 30)),
        "longer": ({"retention.ms": "90000"}, "90000", str(1 << 30)),
        "shorter": ({"retention.ms": "5000", "retention.bytes": "7"}, "5000", "7"),
        "compacted": ({"cleanup.policy": "compact"}, "-1", "-1"),
    }
    with KafkaCluster(tmp_path, 1) as cluster, Wire(cluster.bootstrap_servers) as wire:
        cluster.client().set_setting("log.retention_age", "1m")
        cluster.client().set_setting("log.retention_bytes", "1GiB")
        for name, (configs, *expected) in topics.items():
            for entries in (
                {each.name: each for each in wire.create(name, 1, configs).configs},
                wire.configs(name),
            ):
                assert [entries["retention.ms"].value, entries["retention.bytes"].value] == expected
        assert wire.configs("1", BROKER_RESOURCE)["log.retention.ms"].value == "60000"


@pytest.mark.long
def test_every_node_has_one_log_directory(quorumlog_kafka_cluster):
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


def test_common_configs_of_other_brokers_are_accepted_unless_they_protect_records(quorumlog_kafka):
    harmless = {"confluent.value.schema.validation": "false", "confluent.placement.constraints": ""}
    harmless |= {"remote.log.copy.disable": "false", "max.message.bytes": "10485760"}
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        created = {each.name: each.value for each in wire.create("t", configs=harmless).configs}
        assert created["max.message.bytes"] == wire.configs("t")["max.message.bytes"].value == str(8 << 20)
        assert not [name for name in wire.configs("t") if name.startswith("confluent.")]
        changes = [{"name": name, "value": value} for name, value in harmless.items()]
        resource = {"resource_type": TOPIC_RESOURCE, "resource_name": "t", "configs": changes}
        assert not errors_of(wire.call("IncrementalAlterConfigs", 1, resources=[resource]))
        for name, value in {
            "confluent.placement.constraints": '{"version": 1}',
            "redpanda.remote.write": "true",
            "redpanda.remote.delete": "false",
            "remote.log.copy.disable": "true",
            "max.message.bytes": str(2**31),
        }.items():
            response = wire.call("CreateTopics", 7, topics=[creation("u", configs={name: value})])
            assert errors_of(response) == {"invalid_config"}, name
