"""docs/limits.md has the values that the code enforces."""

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
    "members of a cluster, including learners": "raft.engine.membership:MEMBERS_MAX",
}


@pytest.mark.parametrize("row", ROWS)
def test_the_page_has_the_enforced_value(row):
    page = (Path(__file__).parents[1] / "docs/limits.md").read_text()
    value = pkgutil.resolve_name(f"quorumlog.{ROWS[row]}")
    assert f"| {row} | {f'{value >> 20} MiB' if value >= 1 << 20 else f'{value:,}'} |" in page
