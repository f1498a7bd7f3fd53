"""The audit topic, the rotation of the audit file, and the ids of requests in events."""

from __future__ import annotations

import asyncio
import json
import logging
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.logs import audit as audit_module
from quorumlog.node.logs.audit import audit, write_audit_to
from quorumlog.node.logs.request import begin_request, record_with_ids
from quorumlog.node.security import audit_topic
from quorumlog.node.security.audit_topic import AuditorCall
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto import service_pb2_grpc
from quorumlog.proto.batch import decode_batch
from quorumlog.proto.identity import AUDIT_TOPIC
from quorumlog.proto.protocol import CALLER, REQUEST_ID
from tests.support.certificates import TestAuthority
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.access import Shop, tls_settings
from tests.support.node.fixtures import StartNode
from tests.support.node.requests import create_unchecked

TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
PARENT = f"00-{TRACE_ID}-b7ad6b7169203331-01"
DENIED = grpc.StatusCode.PERMISSION_DENIED


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(autouse=True)
def _logging_of_a_node(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(audit_topic, "PAUSE_S", 3600)  # the tests say when to write
    logger, factory = logging.getLogger(audit_module.NAME), logging.getLogRecordFactory()
    before, level = list(logger.handlers), logger.level
    logging.setLogRecordFactory(record_with_ids)
    yield
    logging.setLogRecordFactory(factory)
    logger.setLevel(level)
    for handler in set(logger.handlers) - set(before):
        logger.removeHandler(handler)
        handler.close()


@pytest.fixture
async def node(start_node: StartNode, authority: TestAuthority) -> LocalNode:
    settings = tls_settings(authority, "n1", logging__audit_topic_bytes="1MiB")
    return await start_node(tls=authority.client("ops"), **settings)


async def write(node: LocalNode) -> None:
    (topic,) = (each for each in node.node._parts.listeners if isinstance(each, audit_topic.AuditTopic))
    await topic.write()


async def events(node: LocalNode) -> list[dict[str, Any]]:
    await write(node)
    batches = (await node.fetch(AUDIT_TOPIC, 0)).batches
    return [
        json.loads(each.value)
        for batch in batches
        for each in decode_batch(batch.header, batch.body).records()
    ]


async def test_a_client_that_may_do_everything_can_only_read_the_topic(
    node: LocalNode, authority: TestAuthority
) -> None:
    assert (
        await node.topics.CreateTopic(pb.CreateTopicRequest(name=AUDIT_TOPIC, partitions=1)).code() is DENIED
    )
    await write(node)
    changes = {"Produce", "Transact", "ConfigureTopic", "AddPartitions", "TrimTopic", "Redact", "DeleteTopic"}
    assert await Shop(node, authority).denied_on(AUDIT_TOPIC) == changes
    dead_letters = pb.ConfigureGroupRequest(group="queue", dead_letters=AUDIT_TOPIC)
    assert await service_pb2_grpc.GroupsStub(node.channel).ConfigureGroup(dead_letters).code() is DENIED
    request = pb.ProduceRequest(batches=[batch_of(AUDIT_TOPIC)])
    assert await node.log.Produce(request, metadata=((CALLER, b"the audit log\naudit"),)).code() is DENIED
    assert Counter(each["event"] for each in await events(node))["denied"] == len(changes) + 3
    assert node.raft_group.reader.topic(AUDIT_TOPIC).settings.retention_bytes == 1 << 20


async def test_no_event_goes_to_a_user_topic_of_that_name(node: LocalNode) -> None:
    await create_unchecked(node, AUDIT_TOPIC)
    await node.create("orders")
    await node.produce(batch_of(AUDIT_TOPIC, [b'{"own": true}']))
    assert await events(node) == [{"own": True}]
    assert node.raft_group.reader.topic(AUDIT_TOPIC).settings.retention_bytes == 0
    request = pb.ProduceRequest(batches=[batch_of(AUDIT_TOPIC)]).SerializeToString()
    with pytest.raises(Refusal, match="cannot write audit events: a user's topic"):
        await node.node._parts.services.produce.produce(request, AuditorCall())
    await node.topics.DeleteTopic(pb.DeleteTopicRequest(name=AUDIT_TOPIC))
    assert "orders" in [each.get("name") for each in await events(node)]


@pytest.mark.slow
async def test_neither_a_flood_nor_a_quota_nor_an_election_hides_a_change(
    node: LocalNode, authority: TestAuthority
) -> None:
    await write(node)
    for _ in range(audit_topic.DENIALS_MAX + 7):
        audit("denied", is_denied=True, why="x" * 5000)
    async with AsyncClient(node.address, tls=authority.client("ops")) as ops:
        await ops.set_quota("*", produce_bytes_per_s=1)
    node.engine.lose_leader()
    await write(node)
    node.engine.lead()
    await write(node)
    *denials, called, requested, dropped = await events(node)
    assert len(denials) == audit_topic.DENIALS_MAX
    assert len(denials[0]["why"]) == audit_topic.FIELD_LENGTH_MAX + 3
    assert (called["caller"], called["method"]) == ("ops", "/quorumlog.v1.Cluster/SetQuota")
    assert "produce_bytes_per_s: 1" in requested["change"]
    assert (dropped["event"], dropped["count"], dropped["node"]) == ("dropped", 7, "n1")


@pytest.mark.parametrize("given", ["job-17", "x caller='root'"])
async def test_a_forwarded_call_has_the_same_ids_on_both_nodes(
    node: LocalNode, start_node: StartNode, authority: TestAuthority, given: str
) -> None:
    follower = await start_node(
        "n2", leads=False, tls=authority.client("ops"), **tls_settings(authority, "n2")
    )
    follower.follow(node)
    metadata = ((REQUEST_ID, given), ("traceparent", PARENT))
    await follower.topics.CreateTopic(pb.CreateTopicRequest(name="orders", partitions=1), metadata=metadata)
    found = await events(node)  # of both: they share this process's logger
    assert [(each.get("via"), each.get("name")) for each in found] == [
        (None, None),
        (None, "orders"),
        ("node n2", None),
        ("node n2", "orders"),
    ]
    ((request_id, trace_id),) = {(each["request_id"], each["trace_id"]) for each in found}
    assert (request_id == given, trace_id) == (given == "job-17", TRACE_ID)


async def test_a_denied_batch_of_a_stream_names_its_trace(node: LocalNode) -> None:
    traces = pb.RequestTraces(traces=[pb.BatchTrace(traceparent=PARENT)]).SerializeToString()
    request = pb.ProduceRequest(batches=[batch_of(AUDIT_TOPIC)]).SerializeToString()
    stream = node.channel.stream_stream("/quorumlog.v1.Log/ProduceStream")()
    for message in (traces + request, request):
        await stream.write(message)
        await stream.read()
    stream.cancel()
    assert [each.get("trace_id") for each in await events(node)] == [TRACE_ID, None]


async def test_work_that_a_call_has_only_started_does_not_get_its_id(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def say() -> None:
        logging.getLogger("quorumlog.test").warning("said")

    async def call() -> None:
        begin_request([(REQUEST_ID, "one")])
        await say()
        await asyncio.create_task(say())

    await asyncio.create_task(call())
    assert [getattr(each, "ids", None) for each in caplog.records] == [{"request_id": "one"}, None]


def test_the_file_rotates_and_stays_private(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_module, "FILE_BYTES", 1000)
    write_audit_to(tmp_path / "audit.log")
    for number in range(300):
        audit("called", number=number)
    files = sorted(tmp_path.glob("audit.log*"), reverse=True)
    assert len(files) == 1 + audit_module.FILES
    assert all(file.stat().st_size <= 1000 and not file.stat().st_mode & 0o007 for file in files)
    numbers = [json.loads(line)["number"] for file in files for line in file.read_text().splitlines()]
    assert numbers == list(range(numbers[0], 300))
