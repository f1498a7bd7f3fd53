"""Who may use /v1: settings, other sites and grants."""

from __future__ import annotations

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.config.node_config import ConfigError
from quorumlog.node.http.sites import Sites
from tests.support.certificates import TestAuthority
from tests.support.local_node import config_for
from tests.support.node.access import tls_settings
from tests.support.node.http_api import (
    ENABLED,
    EVENTS,
    RECORDS,
    ChunkedStream,
    Stream,
    listeners,
    post,
    read,
    refusal,
    values,
)
from tests.support.waiting import until
from tests.support.web import context_of, get

ALLOW_ORIGIN = "access-control-allow-origin"


async def test_the_port_is_read_only_by_default(start_node):
    node = await start_node(http__listen="127.0.0.1:0")
    await node.create("orders")
    for response in (await post(node, values("a")), await read(node), await read(node, "/v1/openapi.json")):
        assert refusal(response) == (404, "BAD_REQUEST")
        assert "set http.records" in response.json["message"]
    assert b"http.records" not in (await read(node, "/v10")).body


@pytest.mark.parametrize("value", ["*", "null", "https://*.example", "https://a.example/", "a.example"])
def test_origins_are_listed_one_by_one(tmp_path, value):
    with pytest.raises(ConfigError) as raised:
        config_for(tmp_path, http__origins=value, **ENABLED)
    assert raised.value.key == "http.origins"


async def test_only_listed_origins_and_the_nodes_own_are_served(start_node):
    node = await start_node(http__origins="https://App.example:443", **ENABLED)
    await node.create("orders")
    address = node.node.http_address

    async def attempts(origin):
        headers = {"Origin": origin}
        preflight = await get(address, RECORDS, method="OPTIONS", headers=headers)
        answers = (
            preflight,
            await post(node, values(origin), headers=headers),
            await read(node, headers=headers),
        )
        return {(each.status, each.headers.get(ALLOW_ORIGIN)) for each in answers}

    for origin in ("null", "http://app.example", "https://app.example.org", "http://127.0.0.1:1"):
        assert await attempts(origin) == {(403, None)}
        assert (await read(node, headers=EVENTS | {"Origin": origin})).status == 403
    assert (
        await post(node, values("a"), headers={"Content-Type": "text/plain;application/json"})
    ).status == 415
    assert (await read(node)).json["records"] == []
    listed = "https://app.example"
    assert await attempts(listed) == {(204, listed), (200, listed)}
    assert await attempts(f"http://{address}") == {(204, None), (200, None)}


async def test_a_rebound_name_reaches_no_records_on_a_wildcard_address(start_node, tmp_path, monkeypatch):
    names = {"http__listen": "0.0.0.0:1", "peer__advertised": "n1:2", "http__hosts": "proxy.example"}
    assert Sites(config_for(tmp_path, **names)).allows_host("other.example", shows_records=True)
    sites = Sites(config_for(tmp_path, **ENABLED | names, insecure_plaintext="true"))
    monkeypatch.setattr("quorumlog.node.http.listener.Sites", lambda _: sites)  # the test stays on loopback
    node = await start_node(**ENABLED)
    await node.create("orders")
    rebound = {"Host": "other.example", "Origin": "http://other.example"}
    assert (await post(node, values("a"), headers=rebound)).status == 421
    for path in (RECORDS, "/topics/orders/records", "/topics/orders/records/0/0", "/topics/orders/tail"):
        assert (await read(node, path, headers=rebound)).status == 421
    for path in ("/livez", "/metrics"):
        assert (await read(node, path, headers=rebound)).status == 200
    for host in ("n1:9652", "Proxy.example", "localhost:1", "[::1]:1"):
        assert (await read(node, headers={"Host": host})).status == 200


@pytest.mark.slow
async def test_grants_apply_through_a_follower_and_to_an_open_stream(start_node, tmp_path):
    authority = TestAuthority(tmp_path / "certs")
    root = authority.client("root")
    leader = await start_node(tls=root, **tls_settings(authority, "n1"))
    node = await start_node("n2", leads=False, tls=root, **tls_settings(authority, "n2"), **ENABLED)
    node.follow(leader)
    trusted = authority.node("n1").authority
    writer, reader = (context_of(trusted, authority.client(name)) for name in ("writer", "reader"))
    async with AsyncClient(leader.address, tls=root) as client:
        await client.create_topic("orders")
        await client.grant("root", ["admin"])
        await client.grant("writer", ["produce"], topics=["orders"])
        grant_id = await client.grant("reader", ["consume"], topics=["orders"])
        other = "/v1/topics/other/records"
        assert refusal(await post(node, values("a"), tls=context_of(trusted))) == (401, "UNAUTHENTICATED")
        assert (await post(node, values("a"), tls=reader)).status == 403
        assert (await post(node, values("a"), other, tls=writer)).status == 403
        assert (await read(node, tls=writer)).status == 403
        assert (await read(node, other, tls=reader, headers=EVENTS)).status == 403
        assert (await post(node, values("b"), tls=writer)).status == 200
        async with Stream(node, tls=reader, max_wait_ms=20) as stream:
            assert (await stream.next())["value"] == "b"
            await client.revoke(grant_id)
            assert (await stream.next("refused"))["reason"] == "PERMISSION_DENIED"

        await client.grant("writer", ["consume"], topics=["orders"])
        grant_id = await client.grant("reader", ["consume"], topics=["orders"])
        async with (
            ChunkedStream(node, tls=writer, from_end="true") as first,
            ChunkedStream(node, tls=reader, from_end="true") as second,
        ):
            await until(lambda: listeners(node))
            await post(node, values("c"), tls=writer)
            assert [(await each.next())["value"] for each in (first, second)] == ["c", "c"]
            await client.revoke(grant_id)
            await post(node, values("d"), tls=writer)
            assert (await first.next())["value"] == "d"
            assert (await second.next("refused"))["reason"] == "PERMISSION_DENIED"
