"""A request that takes longer than the client's hedging delay still succeeds, and takes effect once."""

import asyncio

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base.errors import ConnectionFailed
from quorumlog.client.connection.targets import SILENCE_S

SETTINGS = {"raft.election_timeout_min": "2s", "raft.election_timeout_max": "4s"}
pytestmark = [pytest.mark.slow, pytest.mark.simulated(settings=SETTINGS)]


@pytest.fixture(autouse=True)
def _slow_disks(cluster):
    for name in "orders", "rows":
        cluster.client().create_topic(name)
    for node_id in cluster.node_ids:
        cluster.slow_disk(node_id, 3 * SILENCE_S)


async def test_a_producer_starts_although_only_followers_reach_the_leader(cluster, monkeypatch):
    leader = cluster.address(cluster.wait_leader())
    servers = [cluster.address(each) for each in cluster.node_ids if cluster.address(each) != leader]
    async with AsyncClient(servers) as client:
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


async def test_a_named_producer_is_opened_once(cluster):
    async with AsyncClient(cluster.servers, route="any") as client:
        async with client.outbox("relay") as outbox:
            await outbox.send("rows", b"row", mark=1)
        assert [each.epoch for each in await client.list_producers()] == [0]
