"""A request that takes longer than the client's hedging delay still succeeds, and takes effect once."""

import asyncio

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base.errors import ConnectionFailed
from quorumlog.client.connection.targets import SILENCE_S
from quorumlog.testing.cluster import LocalCluster


@pytest.fixture(scope="module")
def slow(tmp_path_factory):
    settings = {"raft.election_timeout_min": "2s", "raft.election_timeout_max": "4s"}
    with LocalCluster(tmp_path_factory.mktemp("slow"), settings=settings) as cluster:
        with cluster.client() as client:
            client.create_topic("orders")
            client.create_topic("rows")
        for node_id in cluster.node_ids:
            cluster.slow_disk(node_id, 3 * SILENCE_S)
        yield cluster


@pytest.mark.long
async def test_a_producer_starts_although_only_followers_reach_the_leader(slow, monkeypatch):
    leader = slow.address(slow.wait_leader())
    servers = [slow.address(each) for each in slow.node_ids if slow.address(each) != leader]
    servers += [each.replace("127.0.0.1", "localhost") for each in servers]  # as on the host of compose
    async with AsyncClient(servers, fast_wire=False) as client:
        link = client._connection._link
        call = link.call

        async def call_a_follower(target, request, timeout_s):
            if target.address == leader:
                raise ConnectionFailed("the name does not resolve")
            await asyncio.sleep(1.5 * SILENCE_S)  # so that all nodes are asked before the first responds
            return await call(target, request, timeout_s)

        monkeypatch.setattr(link, "call", call_a_follower)
        for endpoint in client._connection.book:
            endpoint.reached = endpoint.reached and endpoint.address != leader
        async with client.producer(delivery_timeout_ms=15_000) as producer:
            assert (await producer.send("orders", b"first")).offset == 0


@pytest.mark.long
async def test_a_named_producer_is_opened_once(slow):
    async with AsyncClient(slow.servers, route="any") as client:
        async with client.outbox("relay") as outbox:
            await outbox.send("rows", b"row", mark=1)
        assert [each.epoch for each in await client.list_producers()] == [0]
