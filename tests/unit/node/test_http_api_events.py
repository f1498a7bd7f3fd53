"""Server-sent events under /v1."""

from __future__ import annotations

import asyncio
import json
import socket
from contextlib import AsyncExitStack
from http.client import IncompleteRead
from unittest.mock import patch

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.http.api import events
from quorumlog.node.service.topic_read import TopicRead
from tests.support.local_node import batch_of
from tests.support.node.http_api import ENABLED, EVENTS, Stream, api, post, read, refusal, values
from tests.support.waiting import until

__all__ = ["api"]


async def resume(node, last_id, **query):
    return await read(node, headers=EVENTS | {"Last-Event-ID": last_id}, **query)


async def test_a_stream_resumes_after_each_event_on_another_node(api, start_node):
    follower = await start_node("n2", leads=False, **ENABLED)
    follower.follow(api)
    await post(api, values("old"))
    async with Stream(api, from_end="true") as stream, AsyncClient(api.address) as client:
        await client.add_partitions("orders", 3)
    for partition, texts in enumerate(("ab", "cd", "ef")):
        await post(api, values(*texts, partition=partition))
    seen = []
    for node in (follower, api) * 3:
        async with Stream(node, stream.last_id, from_end="true") as stream:
            seen.append((await stream.next())["value"])
    assert seen == list("abcdef")
    async with Stream(api, partition=1, offset=1) as one, Stream(follower, one.last_id, partition=1) as again:
        assert await again.next() == (await read(api, partition=1)).json["records"][1]
    assert (await resume(api, one.last_id)).status == 400
    assert (await resume(api, "", offset=1)).status == 400


async def test_a_stream_follows_new_partitions_up_to_its_limit(api, monkeypatch):
    monkeypatch.setattr(events, "_HEARTBEAT_S_MIN", 0.02)
    async with Stream(api, max_wait_ms=20) as stream, AsyncClient(api.address) as client:
        await client.add_partitions("orders", events.PARTITIONS_MAX)
        await post(api, values("a", partition=200))
        assert (await stream.next())["partition"] == 200
        await client.add_partitions("orders", events.PARTITIONS_MAX + 1)
        assert (await stream.next("refused"))["reason"] == "BAD_REQUEST"
    assert (await resume(api, stream.last_id)).status == 400


async def test_heartbeats_are_position_events_at_a_bounded_rate(api):
    waits_s = []

    async def no_records(_, wait_s):
        waits_s.append(wait_s)
        if len(waits_s) > 1:
            await asyncio.Future()
        return False

    for asked_ms, expected_s in ((1, 1), (2000, 2), (0, 5), (60_000, 5)):
        waits_s.clear()
        with patch.object(TopicRead, "wait_for_records", no_records):
            async with Stream(api, max_wait_ms=asked_ms) as stream:
                event = await stream.until(b"\n\n")
        assert event.decode() == f"event: position\nid: {stream.last_id}\ndata: {{}}\n\n"
        assert waits_s[0] == expected_s


async def test_a_stream_starts_at_its_cursor_unless_it_has_a_last_event_id(api):
    await post(api, values(*"abc"))
    cursor = (await read(api, all_partitions="true", max_records=1)).json["cursor"]
    async with Stream(api, cursor=cursor, from_end="true") as first:
        assert (await first.next())["value"] == "b"
    async with Stream(api, first.last_id, cursor=cursor) as second:
        assert (await second.next())["value"] == "c"
    assert [each["value"] for each in (await read(api, cursor=first.last_id)).json["records"]] == ["c"]


async def test_a_finite_stream_ends_with_an_event_or_is_cut_short(api):
    await post(api, values("a"))
    async with Stream(api, until_end="true") as stream:
        assert (await stream.next())["value"] == "a"
        await stream.next("end")
        assert await stream.rest() == b""
    api.http.drain()
    with pytest.raises(IncompleteRead):
        await resume(api, stream.last_id, until_end="true")


async def test_a_stream_queues_for_each_lookup_and_page(api):
    async with AsyncClient(api.address) as client:
        await client.add_partitions("orders", 5)
    await post(api, values(*"abcde", partition=0))
    scheduler = api.http._api._runner.scheduler
    with patch.object(scheduler, "wait", wraps=scheduler.wait) as wait:
        async with Stream(api, max_records=1, from_time_ms=0) as stream:
            assert [(await stream.next())["value"] for _ in range(5)] == list("abcde")
    assert wait.call_count >= 10


async def test_a_record_cannot_forge_an_event(api):
    forged = "".join(f"{end * 2}id: 9{end}data: 1{end * 2}" for end in "\n\r\x0b\x1c\x85\u2028\u2029")
    pretty = json.dumps([forged], indent="\r\n", ensure_ascii=False)
    record = {"key": forged, "value": pretty, "headers": [{"name": forged, "value": forged}]}
    await post(api, {"records": [record]})
    await api.produce(batch_of("orders", [b"\xff\n\n"]))
    for encoding, value in (("text", pretty), ("json", [forged])):
        async with Stream(api, encoding=encoding) as stream:
            assert (await stream.next()).items() >= (record | {"value": value}).items()
            assert (await stream.next())["value_base64"] == "/woK"


async def test_a_permanent_refusal_is_an_event_and_then_a_status(api):
    async with Stream(api) as stream, AsyncClient(api.address) as client:
        first = stream.last_id
        await post(api, values("a"))
        await stream.next()
        await client.trim_topic("orders", before=1)
        assert refusal(await resume(api, first)) == (416, "OFFSET_OUT_OF_RANGE")
        await client.delete_topic("orders")
        assert (await stream.next("refused"))["reason"] == "UNKNOWN_TOPIC"
        assert await stream.rest() == b""
    await api.create("orders")
    assert refusal(await resume(api, first)) == (404, "TOPIC_REPLACED")
    assert refusal(await resume(api, "1" * 32 + first[32:])) == (409, "WRONG_CLUSTER")
    assert refusal(await resume(api, "7")) == (400, "BAD_REQUEST")


@pytest.mark.parametrize("fault", ["drain", "cut off"])
async def test_a_temporary_refusal_lets_a_browser_reconnect(api, fault):
    async with Stream(api) as stream:
        if fault == "drain":
            api.http.drain()
        else:
            api.engine.lose_leader()
            api.raft_group.readiness.stop()
            api.raft_group.readiness._become_stale()
        assert (await stream.rest()).startswith(b': {"reason"')
    answer = await resume(api, stream.last_id)
    assert (answer.status, answer.headers["content-type"]) == (200, "text/event-stream")
    assert answer.text.startswith("retry: ")
    assert "event: refused" not in answer.text


@pytest.mark.slow
async def test_streams_fill_their_own_limit_and_leave_the_probes_alone(start_node):
    node = await start_node(limits__connections="300", **ENABLED)
    await node.create("orders")
    async with AsyncExitStack() as stack:
        streams = [await stack.enter_async_context(Stream(node)) for _ in range(300)]
        assert refusal(await read(node)) == (429, "BUSY")
        assert (await resume(node, "")).status == 200
        assert (await read(node, "/livez")).status == 200
        await node.produce(batch_of("orders"))
        assert {(await each.next())["value"] for each in streams} == {"value"}
    await until(lambda: not (node.http._server._state.tasks or node.raft_group.tails.is_awaited()))
    assert (await read(node)).status == 200


@pytest.mark.slow
async def test_a_steady_reader_renews_its_write_timeout_after_few_bytes(api):
    async with Stream(api) as stream:
        # Before any record is sent: the kernel would grow the buffer, and keep what it holds by then.
        stream.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        for _ in range(8):
            await api.produce(batch_of("orders", [b"x" * 100_000] * 9))
        (connection,) = api.http._server._state.connections
        for _ in range(4):
            await until(lambda: connection.flow.write_paused)
            timer = connection._write_timer
            await stream.reader.readexactly(600_000)  # far less than a third of a full send buffer
            await until(timer.cancelled)


@pytest.mark.slow
async def test_a_stream_outlasts_the_write_timeout_while_nobody_needs_its_memory(start_node):
    node = await start_node(limits__write_timeout="50ms", **ENABLED)
    await node.create("orders")
    for _ in range(8):
        await node.produce(batch_of("orders", [b"x" * 100_000] * 9))
    slots, time = node.grpc.budget._slots, asyncio.get_running_loop().time
    async with Stream(node, until_end="true") as stream:
        await until(lambda: any(each.peer and time() - each.since_s > 0.2 for each in slots))
        assert b"event: end\n" in await stream.rest()
