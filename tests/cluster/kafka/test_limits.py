"""Malformed and oversized frames, the bounds on memory, and the rules for what the node imports."""

from __future__ import annotations

import re
import struct
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode

import quorumlog.node
from quorumlog.node.kafka.apis import FRAME_BYTES_MAX
from quorumlog.node.kafka.codec import errors
from quorumlog.node.kafka.codec.reader import ELEMENTS_MAX
from quorumlog.node.machine.topics import MAX_PARTITIONS
from quorumlog.proto.reason import Reason
from tests.support.kafka.wire import (
    Wire,
    batch,
    body,
    creation,
    errors_of,
    fetching,
    framed,
    header,
    production,
    values_of,
)

MIB = 1 << 20


@pytest.fixture
def bystander(quorumlog_kafka):
    """A connection with a waiting Fetch, which must get its record after the test."""
    with Wire(quorumlog_kafka.bootstrap_servers) as reader, Wire(quorumlog_kafka.bootstrap_servers) as writer:
        writer.create("t", 2)
        reader.send("Fetch", 12, **fetching("t", {1: 0}), max_wait=60_000, min_bytes=1)
        yield writer
        assert writer.produce("t", batch(b"still served"), partition=1).base_offset == 0
        assert values_of(reader.receive().responses[0].partitions[0]) == [b"still served"]


@pytest.fixture
def growth(quorumlog_kafka):
    """Return a function that says by how many bytes the node's memory has grown."""
    if sys.platform != "linux":
        pytest.skip("it reads /proc")
    status = Path(f"/proc/{quorumlog_kafka._nodes['n1'].pid}/status")

    def resident():
        return 1024 * int(re.search(r"RssAnon:\s+(\d+)", status.read_text())[1])

    before = resident()
    return lambda: resident() - before


def size(number):
    return struct.pack(">i", number)


MALFORMED = {
    "negative size": size(-1),
    "size 0": size(0),
    "size below a header": size(7),
    "size above the limit": size(FRAME_BYTES_MAX + 1) + header("Metadata", 12),
    "HTTP": b"GET / HTTP/1.1\r\n\r\n",
    "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(32),
    "streamed records beyond the frame": framed(
        header("Produce", 7) + body("Produce", 7, **production("t", bytes(3 * MIB)))[:-1]
    )[: MIB // 4],
    "unknown key, before its body": size(MIB) + struct.pack(">hhi", 999, 0, 1),
    "negative key": framed(struct.pack(">hhih", -1, 0, 1, -1)),
    "negative version": framed(struct.pack(">hhih", 18, -1, 1, -1)),
    "no client id": framed(struct.pack(">hhi", 3, 1, 1)),
    "client id beyond the frame": framed(struct.pack(">hhih", 3, 1, 1, 500)),
    "header tags beyond the frame": framed(header("Metadata", 12)[:-1] + b"\x01\x00\x7f"),
    "no body": framed(header("Metadata", 12)),
    "compact count of 2**32": framed(header("Metadata", 12) + b"\xff\xff\xff\xff\x0f"),
    "count of 2**31": framed(header("Metadata", 1) + size(2**31 - 1)),
    "endless varint": framed(header("Metadata", 12) + b"\xff" * 100),
    "too many elements": framed(header("Metadata", 1) + size(ELEMENTS_MAX + 1) + bytes(2 * ELEMENTS_MAX + 2)),
    "too many tags": framed(header("ApiVersions", 3) + b"\x01\x01\xff\xff\x3f" + bytes(2 * MIB)),
    "name not UTF-8": framed(header("Metadata", 1) + size(1) + b"\x00\x01\xff"),
    "records beyond the frame": framed(
        header("Produce", 7) + body("Produce", 7, **production("t", b"abc"))[:-1]
    ),
}


@pytest.mark.parametrize("case", MALFORMED)
def test_a_malformed_frame_closes_only_its_connection(quorumlog_kafka, bystander, growth, case):
    """The client sends nothing more, so a node that waited for the announced bytes would fail this."""
    log = quorumlog_kafka._nodes["n1"].log
    start = log.stat().st_size
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.socket.sendall(MALFORMED[case])
        assert wire.is_closed()
    assert growth() < 32 * MIB
    assert b"unexpected error" not in log.read_bytes()[start:]


def test_a_request_may_arrive_byte_by_byte(bystander):
    for byte in framed(header("ApiVersions", 0, correlation=7)):
        bystander.socket.sendall(bytes([byte]))
    assert bystander.receive_frame().startswith(size(7) + b"\0\0")


def test_a_frame_of_the_largest_size_is_answered(bystander):
    overhead = len(header("Produce", 7) + body("Produce", 7, **production("t", b"")))
    result = bystander.produce("t", bytes(FRAME_BYTES_MAX - overhead), version=7)
    assert result.error_code == ErrorCode.message_too_large


@pytest.mark.parametrize("api", ["Fetch", "Produce"])
@pytest.mark.long
def test_more_partitions_than_a_cluster_has_are_refused(quorumlog_kafka, bystander, api):
    topics = [dict.fromkeys(("partitions", "partition_data"), [{}] * (MAX_PARTITIONS + 1))]
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.send(api, 4, acks=1, topics=topics, topic_data=topics)
        assert wire.is_closed()


def test_a_request_to_create_too_many_topics_creates_none(bystander):
    response = bystander.call("CreateTopics", 4, topics=[creation(f"t{each}") for each in range(10_001)])
    assert errors_of(response) == {"policy_violation"}


def test_announced_bytes_take_no_memory(quorumlog_kafka, bystander, growth):
    with ExitStack() as stack:
        for _ in range(100):
            wire = stack.enter_context(Wire(quorumlog_kafka.bootstrap_servers))
            wire.call("ApiVersions", 0)
            wire.socket.sendall(size(FRAME_BYTES_MAX) + header("Produce", 9))
        assert bystander.produce("t", batch(bytes(500_000))).base_offset == 0
        assert growth() < 32 * MIB


def test_a_client_that_reads_no_responses_is_not_served_further(quorumlog_kafka, bystander, growth):
    records = batch(bytes(1_000_000))
    bystander.produce("t", records)
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        for _ in range(200):
            wire.send("Fetch", 12, **fetching("t", {0: 0}))
        for _ in range(200):  # as long as the node would need to serve them all
            assert bystander.fetch("t").records[16:] == records[16:]
        assert growth() < 64 * MIB
        assert wire.receive().responses[0].partitions[0].records[16:] == records[16:]


def test_a_client_that_leaves_frees_its_connection(quorumlog_kafka, bystander):
    """Its Fetch would wait for a minute."""
    with Wire(quorumlog_kafka.bootstrap_servers) as wire:
        wire.send("Fetch", 12, **fetching("t", {0: 0}), max_wait=60_000, min_bytes=1)
        wire.socket.shutdown(1)
        assert wire.is_closed()


def test_the_node_never_uses_the_readers_of_kio():
    """They allocate by the counts on the wire."""
    readers = re.compile(r"entity_reader|get_(field_)?reader|kio\.\w+\.readers|_kio_native")
    files = list(Path(quorumlog.node.__file__).parent.rglob("*.py"))
    assert any("entity_writer" in each.read_text() for each in files)
    assert [each for each in files if readers.search(each.read_text())] == []


@pytest.mark.parametrize("area", ["PARTITIONS", "ADMIN", "CLUSTER", "GROUPS"])
def test_every_reason_has_an_error_code(area):
    table = getattr(errors, area)
    assert set(table) == set(Reason)
    assert not {ErrorCode.none, ErrorCode.duplicate_sequence_number, ErrorCode.fenced_leader_epoch} & {
        *table.values()
    }
    for reason in (
        Reason.OUTCOME_UNKNOWN,
        Reason.BUSY,
        Reason.NO_SPACE,
        Reason.KEY_MISSING,
        Reason.NOT_LEADER,
    ):
        assert table[reason].retriable


def test_nothing_is_imported_when_the_listener_is_off(start_cluster):
    cluster = start_cluster(1, serving=False)
    node = cluster["n1"]
    node.environment["PYTHONPROFILEIMPORTTIME"] = "1"
    cluster.start()
    cluster.wait_for_leader()
    imported = re.findall(r"^import time:.*\| +([\w.]+)$", node.log_text(), re.MULTILINE)
    assert "quorumlog.node.network" in imported
    assert [each for each in imported if re.match(r"(kio|quorumlog\.node\.kafka)(\.|$)", each)] == []
