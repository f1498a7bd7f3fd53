"""Reads over gRPC and HTTP that resume behind a tombstone which compaction has removed."""

import asyncio
import json

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.cleaner import cleaner, planner
from quorumlog.proto.features import Feature
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.local_node import TIMEOUT_S, error_info
from tests.support.node.http_api import ENABLED, EVENTS, Stream, read, refusal
from tests.support.older_level import older_level

pytestmark = pytest.mark.slow


@pytest.fixture
def start(start_node, monkeypatch):
    """Starts a node whose topic has ada, bob and eve, and is compacted at every chance."""
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)

    async def started():
        node = await start_node(log__segment_entries="7", **ENABLED)
        async with AsyncClient(node.address) as client:
            await client.create_topic(
                "orders", cleanup="compact", delete_retention="0s", max_compaction_lag="1ms"
            )
            await client.create_topic("noise")
            for key in (b"ada", b"bob", b"eve"):
                await client.append("orders", b"admin", key=key)
        return node

    return started


async def delete_ada_for_good(node):
    archives = node.raft_group.machine.archives
    async with AsyncClient(node.address) as client, asyncio.timeout(TIMEOUT_S):
        await client.append("orders", None, key=b"ada")
        while not any(any(each.deletes_gone) for each in archives.topics.values()):
            await client.append("noise", b"x")


def keys(page):
    return [each["key"] for each in page["records"]]


async def test_a_reader_that_resumes_is_refused_until_it_chooses(start):
    node = await start()
    stub = RecordsStub(node.channel)
    cursor = (await read(node, max_records=1)).json["cursor"]
    await delete_ada_for_good(node)

    for options in ({}, {"until_end": "true"}, {"headers": EVENTS}, {"key": "bob"}):
        assert refusal(await read(node, cursor=cursor, **options)) == (409, "DELETES_MISSED")
    for call in (
        stub.Consume(ConsumeRecordsRequest(topic="orders", cursor=cursor)),
        stub.ConsumeStream(ConsumeRecordsRequest(topic="orders", cursor=cursor)).read(),
        stub.ConsumeStream(ConsumeRecordsRequest(topic="orders", offset=1)).read(),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await call
        assert error_info(raised.value).reason == "DELETES_MISSED"
    assert keys((await read(node, cursor=cursor, allow_missed_deletes="true")).json) == ["bob", "eve"]

    noted = (await read(node, offset=1)).json
    assert (keys(noted), "deletes_since" in noted) == (["bob", "eve"], True)
    assert "deletes_since" not in (await read(node, offset=0)).json


async def test_a_reader_that_begins_afterwards_pages_and_resumes_freely(start):
    node = await start()
    await delete_ada_for_good(node)

    found, page = [], {"cursor": "", "caught_up": False}
    while not page["caught_up"]:
        page = (await read(node, cursor=page["cursor"], max_records=1)).json
        found += keys(page)
    assert found == ["bob", "eve"]
    assert keys((await read(node, cursor=page["cursor"])).json) == []

    async with Stream(node) as stream:
        assert (await stream.next())["key"] == "bob"
    async with Stream(node, last_id=stream.last_id) as resumed:
        assert (await resumed.next())["key"] == "eve"
    dump = await read(node, until_end="true", max_records=1)
    assert [key for line in dump.body.splitlines() for key in keys(json.loads(line))] == found


async def test_a_cursor_keeps_the_form_that_older_nodes_accept_until_the_level_rises(start):
    with older_level(Feature.DATED_CURSORS.level - 1):
        node = await start()
        await delete_ada_for_good(node)
        cursor = (await read(node, max_records=1)).json["cursor"]
        assert "s" not in cursor
        assert keys((await read(node, cursor=cursor)).json) == ["eve"]
