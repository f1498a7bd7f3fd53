"""Nodes that take connections and answer nothing: every call ends, and one node that is awake is enough.

Timeouts of one attempt are an hour here: what waits for a sleeping node before it asks the next never ends.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base import errors
from tests.support.client.clusters import addresses, fill
from tests.support.fake_node import FakeCluster
from tests.support.waiting import UNIT_S

HOUR_MS = 3_600_000
Call: TypeAlias = Callable[[AsyncClient], Awaitable[Any]]


async def read(client: AsyncClient, **options: Any) -> list[bytes | None]:
    async with client.consumer("one", end="latest", **options) as consumer:
        return [record.value async for record in consumer]


async def open_and_send(client: AsyncClient) -> None:
    async with client.producer() as producer:
        await producer.send("one", b"value")


READS: dict[str, Call] = {
    "describe": lambda client: client.describe_topic("one"),
    "list": lambda client: client.list_topics(),
    "offsets": lambda client: client.end_offsets("one"),
    "status": lambda client: client.status(local=True),
    "consume": read,
    "consume backwards": lambda client: read(client, reverse=True),
    "consume from the leader": lambda client: read(client, from_node="leader"),
}
TO_THE_LEADER: dict[str, Call] = {
    "open a producer": open_and_send,
    "check a stop": lambda client: client.check_stop("n2"),
}


@pytest.mark.sample(8)
@pytest.mark.parametrize("awake", ["n1", "n3"])
@pytest.mark.parametrize("call", READS.values(), ids=READS.keys())
@pytest.mark.fake_nodes
async def test_one_node_that_is_awake_answers_reads(cluster: FakeCluster, call: Call, awake: str) -> None:
    client = AsyncClient(addresses(cluster), request_timeout_ms=HOUR_MS, attempt_timeout_ms=HOUR_MS)
    async with asyncio.timeout(20 * UNIT_S), client:
        await fill(client, 3)
        if awake == "n3":
            cluster.leader = "n3"
        for node in cluster.nodes.values():
            node.asleep = node.node_id != awake
        await call(client)


@pytest.mark.parametrize("call", TO_THE_LEADER.values(), ids=TO_THE_LEADER.keys())
@pytest.mark.fake_nodes
async def test_a_new_leader_is_found_while_the_old_one_sleeps(cluster: FakeCluster, call: Call) -> None:
    client = AsyncClient(addresses(cluster), request_timeout_ms=HOUR_MS, attempt_timeout_ms=HOUR_MS)
    async with asyncio.timeout(20 * UNIT_S), client:
        await fill(client, 3)
        cluster.leader = "n3"
        cluster.nodes["n1"].asleep = True
        await call(client)


@pytest.mark.sample(18)
@pytest.mark.parametrize("call", READS.values(), ids=READS.keys())
@pytest.mark.fake_nodes
async def test_a_read_that_no_node_answers_ends_as_a_timeout(cluster: FakeCluster, call: Call) -> None:
    client = AsyncClient(addresses(cluster), request_timeout_ms=500, attempt_timeout_ms=HOUR_MS)
    async with asyncio.timeout(20 * UNIT_S), client:
        for node in cluster.nodes.values():
            node.asleep = True
        with pytest.raises(errors.Timeout) as failed:
            await call(client)
    assert not failed.value.outcome_unknown
    assert failed.value.retriable
    assert failed.value.attempts


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_a_write_is_in_flight_at_one_node_only_and_ends_as_unknown(cluster: FakeCluster) -> None:
    client = AsyncClient(addresses(cluster), request_timeout_ms=1000, attempt_timeout_ms=HOUR_MS)
    async with asyncio.timeout(20 * UNIT_S), client:
        await client.status()
        for node in cluster.nodes.values():
            node.asleep = True
        with pytest.raises(errors.OutcomeUnknown):
            await client.create_topic("new")
    assert [node.arrived.count("CreateTopic") for node in cluster.nodes.values()] == [1, 0, 0]


@pytest.mark.sample(2)
@pytest.mark.parametrize("known", [False, True], ids=["of a new client", "of one that has sent before"])
@pytest.mark.fake_nodes
async def test_a_delivery_ends_in_its_time_whatever_is_waited_for(cluster: FakeCluster, known: bool) -> None:
    client = AsyncClient(addresses(cluster), request_timeout_ms=HOUR_MS, attempt_timeout_ms=HOUR_MS)
    async with asyncio.timeout(20 * UNIT_S), client, client.producer(delivery_timeout_ms=500) as producer:
        if known:
            await producer.send("one", b"before")
        for node in cluster.nodes.values():
            node.asleep = node.stalled = True
        with pytest.raises((errors.DeliveryTimeout, errors.Timeout)) as failed:
            await producer.send("one", b"value")
    assert failed.value.outcome_unknown == known


@pytest.mark.fake_nodes
async def test_a_sleeping_node_is_asked_last_and_comes_back(cluster: FakeCluster) -> None:
    client = AsyncClient(addresses(cluster), request_timeout_ms=HOUR_MS, attempt_timeout_ms=HOUR_MS)
    async with asyncio.timeout(20 * UNIT_S), client:
        discovery = client._connection._discovery
        assert discovery is not None
        await discovery
        first = cluster.nodes["n1"]
        first.asleep = True
        await client.list_topics()
        asked = first.arrived.count("ListTopics")
        await client.list_topics()
        assert first.arrived.count("ListTopics") == asked
        first.asleep = False
        client._connection.book.succeeded(first.address)
        await client.list_topics()
        assert first.arrived.count("ListTopics") == asked + 1


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_a_reader_of_the_leader_asks_the_next_one(cluster: FakeCluster) -> None:
    """The others named a leader that was asleep, and have elected another one since."""
    async with AsyncClient(addresses(cluster), attempt_timeout_ms=500) as client:
        await fill(client, 3)
        sleeper = cluster.nodes["n1"]
        sleeper.asleep = True
        sleeper.arrived.clear()
        async with asyncio.timeout(20 * UNIT_S):
            reading = asyncio.create_task(read(client, from_node="leader"))
            while "ListOffsets" not in sleeper.arrived:  # noqa: ASYNC110 - no event says it
                await asyncio.sleep(0.01)
            cluster.leader = "n3"
            assert len(await reading) == 3


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_partitions_that_are_read_alone_take_turns_at_the_nodes(cluster: FakeCluster) -> None:
    """Thousands of requests that begin at once are all late, and would be asked for again, at each node."""
    cluster.create("many", partitions=200)
    async with AsyncClient(addresses(cluster), attempt_timeout_ms=3000) as client:
        async with client.producer() as producer:
            for partition in range(200):
                await producer.submit("many", b"value", partition=partition)
        for node in cluster.nodes.values():  # a node that sleeps through the handshake gets no request
            await client.status(node=node.address, local=True)
        async with client.consumer("many", reverse=True) as consumer:
            for node in cluster.nodes.values():
                node.asleep = True
                node.arrived.clear()
            began = [node.arrived for node in cluster.nodes.values()]
            async with asyncio.timeout(20 * UNIT_S):
                while min(each.count("Fetch") for each in began) < 2:  # noqa: ASYNC110 - no event says it
                    await asyncio.sleep(0.01)
            assert max(each.count("Fetch") for each in began) == 2
            for node in cluster.nodes.values():
                node.asleep = False
            read: set[int] = set()
            async with asyncio.timeout(50 * UNIT_S):
                while len(read) < 200:
                    read |= {record.partition for record in await consumer.getmany()}


@pytest.mark.long
@pytest.mark.fake_nodes
async def test_a_grpc_stream_leaves_a_node_that_answers_only_pings(near: FakeCluster) -> None:
    def streaming() -> list[Any]:
        return [node for node in near.nodes.values() if "FetchStream" in node.arrived]

    async with asyncio.timeout(30 * UNIT_S), AsyncClient(addresses(near)) as client:
        await fill(client, 1)
        async with client.consumer("one") as consumer:
            await consumer.getone()
            first = streaming()
            for node in first:
                node.asleep = True
            while streaming() == first:
                assert not await consumer.getmany(100)
