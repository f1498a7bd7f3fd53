"""HTTP connections between requests, and after their caller has left."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest

from quorumlog.node.http import server
from tests.support.node.http_api import ENABLED, EVENTS, JSON, RECORDS, Raw, Stream, api, post, read, values
from tests.support.waiting import until

__all__ = ["api"]

GET = f"GET {RECORDS} HTTP/1.1"
REQUEST = f"{GET}\r\nHost: localhost\r\n\r\n".encode()
JAVA = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": "AAEAAEAA"}


async def response(raw):
    """Read a whole response, and return its status."""
    status = await raw.status()
    await raw.until(b"}\n")
    return status


async def test_an_idle_connection_outlives_the_header_timeout_and_common_pools(api, monkeypatch):
    assert server.IDLE_S > 90
    async with (
        Raw(api, GET, JAVA) as served,
        Raw(api, "POST /v1/none HTTP/1.1", JSON | {"Content-Length": 2}) as refused,
        Raw(api, GET, {}) as stalled,
    ):
        assert [await response(each) for each in (served, refused, stalled)] == [200, 404, 200]
        monkeypatch.setattr(server, "REQUEST_S", 0.05)
        refused.writer.write(b"{}")
        served.writer.write(REQUEST)
        assert await response(served) == 200
        stalled.writer.write(b"GET /unfinished")
        assert await stalled.rest() == b""

        monkeypatch.setattr(server, "IDLE_S", 0.01)
        for each in (served, refused):
            each.writer.write(REQUEST)
            assert await response(each) == 200
            assert await each.rest() == b""


async def test_idle_connections_give_way_to_clients_and_probes(start_node, monkeypatch):
    monkeypatch.setattr(server, "MAX_CONNECTIONS", 2)
    node = await start_node(limits__connections="2", **ENABLED)
    await node.create("orders")
    async with Stream(node) as stream, AsyncExitStack() as stack:
        idle = []
        for _ in range(5):
            idle.append(await stack.enter_async_context(Raw(node, GET, {})))
            assert await response(idle[-1]) == 200
        assert (await read(node, "/livez")).status == 200
        assert [await each.rest() for each in idle[:3]] == [b""] * 3
        idle[-1].writer.write(REQUEST)
        assert await response(idle[-1]) == 200
        await post(node, values("a"))
        assert (await stream.next())["value"] == "a"
        async with Stream(node):
            assert (await read(node)).status == 429, "requests in flight keep their limit"
            assert (await read(node, "/livez")).status == 200


@pytest.mark.parametrize(
    ("headers", "pipelined"),
    [(JAVA, b""), (JAVA | EVENTS, b""), ({}, REQUEST)],
    ids=["poll", "stream", "pipeline"],
)
async def test_a_caller_that_has_left_is_freed(api, headers, pipelined):
    async with Raw(api, f"GET {RECORDS}?max_wait_ms=60000 HTTP/1.1", headers) as raw:
        raw.writer.write(pipelined)
        await until(api.raft_group.tails.is_awaited)
        raw.writer.write_eof()
        await raw.rest()
    await until(lambda: not api.http._server._state.tasks)
