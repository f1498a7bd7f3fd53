"""Writes the limits that the code enforces into the tables of limits.md and kafka.md in docs/reference.

A row is found by its description. Only the number at the start of the next cell is generated.
"""

from __future__ import annotations

import pkgutil
import tempfile
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from quorumlog.node.machine.capacity import tables
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.machine import LogMachine
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.storage.log import Log, LogIdentity, LogOptions
from tools.generate import DOCS, Files, with_values

_NUMBER = r"\d+(?:,\d{3})*(?: MiB)?"

ROWS = {
    "headers of a record": "client.base.arguments:HEADERS_MAX",
    "partitions of a topic": "node.machine.topics:MAX_PARTITIONS_PER_TOPIC",
    "partitions that one producer writes to": "node.machine.producer.producers:MAX_STREAMS_PER_PRODUCER",
    "total size of the batch bodies": "proto.protocol:TRANSACTION_BYTES_MAX",
    "members of a group": "node.machine.group.memberships:MAX_MEMBERS_PER_GROUP",
    "patterns with `*` in a subscription": "node.machine.group.memberships:MAX_GLOBS",
    "request or response": "proto.protocol:MESSAGE_BYTES_MAX",
    "size of any string or bytes field, except record data, a guard's key and a job's failure reason": (
        "proto.request_limits:FIELD_BYTES_MAX"
    ),
    "elements of any repeated field, except records to redact and ranges of jobs": (
        "proto.request_limits:FIELD_ELEMENTS_MAX"
    ),
    "elements of all repeated fields, unknown fields and bytes of packed numbers together": (
        "proto.request_limits:REQUEST_ELEMENTS_MAX"
    ),
    "batches in a request": "proto.protocol:PRODUCE_BATCHES_MAX",
    "batches in a packed request": "proto.protocol:PACKED_BATCHES_MAX",
    "members of a cluster, including learners": "raft.membership:MEMBERS_MAX",
}
KAFKA_ROWS = {
    "request": "node.kafka.apis:FRAME_BYTES_MAX",
    "array elements and tagged fields in a request": "node.kafka.codec.reader:ELEMENTS_MAX",
    "records in a batch": "proto.kafka.records:RECORDS_MAX",
    "uncompressed size of a batch that a node decodes": "proto.kafka.records:UNPACKED_BYTES_MAX",
    "topic configs of a topic, as JSON": "node.machine.topics:KAFKA_CONFIGS_BYTES",
    "topic names of one member with the consumer protocol, including the matches of its regular expression": (
        "node.machine.group.incremental:MAX_SUBSCRIPTION_BYTES"
    ),
    "regular expression": "node.kafka.patterns:PATTERN_LENGTH_MAX",
    "metadata and assignments of a group's members": "node.service.group.classic.manager:GROUP_BYTES_MAX",
}


def _constants(rows: Mapping[str, str]) -> dict[str, str]:
    values = {row: pkgutil.resolve_name(f"quorumlog.{constant}") for row, constant in rows.items()}
    return {row: f"{value >> 20} MiB" if value >= 1 << 20 else f"{value:,}" for row, value in values.items()}


def _state_tables() -> dict[str, str]:
    """Return the limits that a node reports at the newest feature level."""
    identity, options = (
        LogIdentity(bytes(16), 0, bytes(16)),
        LogOptions(segment_bytes=1 << 16, reserve_bytes=0),
    )
    with (
        tempfile.TemporaryDirectory() as name,
        closing(Log.open(Path(name), identity, options=options)) as log,
    ):
        machine = LogMachine(log.offset_indexes)
        machine.restore(1, StateSnapshot(feature_level=NEWEST_LEVEL).SerializeToString())
        return {f"`{each.name}`": f"{each.limit:,}" for each in tables(machine)}


def files() -> Files:
    """Yield both pages with fresh values."""
    for page, values in (
        (DOCS / "reference" / "limits.md", _constants(ROWS) | _state_tables()),
        (DOCS / "reference" / "kafka.md", _constants(KAFKA_ROWS)),
    ):
        yield page, with_values(page.read_text(), values, _NUMBER)
