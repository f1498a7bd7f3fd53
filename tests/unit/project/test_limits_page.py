"""docs/limits.md and docs/kafka.md have the values that the code enforces."""

import pkgutil
from pathlib import Path

import pytest

ROWS = {
    "headers of a record": "client.base.arguments:HEADERS_MAX",
    "partitions of a topic": "node.machine.topics:MAX_PARTITIONS_PER_TOPIC",
    "partitions of all topics": "node.machine.topics:MAX_PARTITIONS",
    "archive files of all topics": "node.machine.archive.archives:MAX_FILES",
    "offsets in pending redactions": "node.machine.archive.redactions:MAX_OFFSETS",
    "partitions that one producer writes to": "node.machine.producer.producers:MAX_STREAMS_PER_PRODUCER",
    "named producers": "node.machine.producer.producers:MAX_NAMES",
    "total size of the batch bodies": "proto.protocol:TRANSACTION_BYTES_MAX",
    "groups and queues in total": "node.machine.group.groups:MAX_GROUPS",
    "partitions of all groups": "node.machine.group.groups:MAX_PARTITIONS",
    "members of a group": "node.machine.group.memberships:MAX_MEMBERS_PER_GROUP",
    "members of all groups": "node.machine.group.memberships:MAX_MEMBERS",
    "subscriptions of all members": "node.machine.group.memberships:MAX_ALL_JOINS",
    "patterns with `*` in a subscription": "node.machine.group.memberships:MAX_GLOBS",
    "users": "node.machine.access:MAX_USERS",
    "roles": "node.machine.access:MAX_ROLES",
    "grants (ACLs)": "node.machine.access:MAX_GRANTS",
    "quotas": "node.machine.settings:MAX_QUOTAS",
    "request or response": "proto.protocol:MESSAGE_BYTES_MAX",
    "batches in a request": "proto.protocol:PRODUCE_BATCHES_MAX",
    "members of a cluster, including learners": "raft.membership:MEMBERS_MAX",
}
KAFKA_ROWS = {
    "request": "node.kafka.connection:FRAME_BYTES_MAX",
    "array elements and tagged fields in a request": "node.kafka.codec.reader:ELEMENTS_MAX",
    "records in a batch": "proto.kafka.records:RECORDS_MAX",
    "uncompressed size of a batch that a node decodes": "proto.kafka.records:UNPACKED_BYTES_MAX",
    "topic configs of a topic, as JSON": "node.machine.topics:KAFKA_CONFIGS_BYTES",
    "metadata and assignments of a group's members": "node.service.group.classic.manager:GROUP_BYTES_MAX",
}


def shown(constant):
    value = pkgutil.resolve_name(f"quorumlog.{constant}")
    return f"{value >> 20} MiB" if value >= 1 << 20 else f"{value:,}"


@pytest.mark.parametrize("row", ROWS)
def test_the_page_has_the_enforced_value(row):
    page = (Path(__file__).parents[3] / "docs/limits.md").read_text()
    assert f"| {row} | {shown(ROWS[row])} |" in page


@pytest.mark.parametrize("row", KAFKA_ROWS)
def test_the_kafka_page_has_the_enforced_value(row):
    page = (Path(__file__).parents[3] / "docs/kafka.md").read_text()
    assert f"| {row} | {shown(KAFKA_ROWS[row])}" in page
