"""A topic is deleted and created again under a consumer: it gets an error, and skips nothing."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from quorumlog.client import AsyncClient, TopicReplaced, UnknownPartition, UnknownTopic
from tests.support.client.clusters import addresses, fill
from tests.support.fake_node import FakeCluster
from tests.support.flavours import Connect

Both = tuple[Connect, FakeCluster]


async def values(consumer: Any, count: int) -> list[int]:
    """Read that many records."""
    return [int((await consumer.getone()).value) for _ in range(count)]


async def replace(client: Any, topic: str = "one", partitions: int = 1) -> None:
    await client.delete_topic(topic)
    await client.create_topic(topic, partitions)


async def told(consumer: Any) -> list[int]:
    """Read until the consumer says that there is a new topic; return what it gave before."""
    seen: list[int] = []
    while True:
        try:
            seen += await values(consumer, 1)
        except TopicReplaced:
            return seen
        except UnknownTopic:
            continue  # it was asked for when the old one was gone, and the new one was not there


async def nothing(_: Any) -> None:
    """Read on, and no more."""


async def pause(consumer: Any) -> None:
    await consumer.pause()
    assert await consumer.getmany(0) == []
    await consumer.resume()


async def seek(consumer: Any) -> None:
    await consumer.seek("one", 0, 5)


@pytest.mark.parametrize("meanwhile", [nothing, pause, seek])
async def test_a_new_topic_is_read_from_its_start_when_the_consumer_was_told(
    both: Both, meanwhile: Callable[[Any], Awaitable[None]]
) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.consumer("one") as consumer:
        await fill(client, 10)
        assert await values(consumer, 10) == list(range(10))
        await replace(client)
        await fill(client, 20, first=100)
        await meanwhile(consumer)
        assert await told(consumer) == []
        assert await consumer.position("one", 0) == 0
        assert await values(consumer, 20) == list(range(100, 120))


@pytest.mark.fake_nodes
async def test_reading_backwards_begins_again_at_the_new_end(both: Both) -> None:
    connect, cluster = both
    for node in cluster.nodes.values():
        node.fetch_limit = 100
    async with connect(addresses(cluster)) as client:
        await fill(client, 200)
        async with client.consumer("one", reverse=True, max_buffered_bytes=1) as consumer:
            assert await values(consumer, 1) == [199]
            await replace(client)
            await fill(client, 20, first=300)
            seen = await told(consumer)
            assert seen == list(range(198, 198 - len(seen), -1))
            assert await values(consumer, 20) == list(range(319, 299, -1))


@pytest.mark.fake_nodes
async def test_a_consumer_that_was_cut_off_meanwhile_gets_the_error(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.consumer("one") as consumer:
        await fill(client, 10)
        assert await values(consumer, 10) == list(range(10))
        for node in cluster.nodes.values():
            await node.stop()
        cluster.create("one")
        for node in cluster.nodes.values():
            await node.start()
        await fill(client, 20, first=100)
        with pytest.raises(TopicReplaced):
            await consumer.getone()
        assert await values(consumer, 20) == list(range(100, 120))


async def test_many_partitions_raise_one_error(both: Both) -> None:
    """All partitions of the new topic are read, also if it has more or fewer."""
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.consumer("t") as consumer:
        for partitions in (5, 2):
            await fill(client, 5, "t", partition=1)
            assert await values(consumer, 5) == list(range(5))
            await client.delete_topic("t")
            with pytest.raises(UnknownTopic):
                await consumer.getone()
            await client.create_topic("t", partitions)
            assert await told(consumer) == []
            places = [("t", partition) for partition in range(partitions)]
            assert await consumer.assignment() == places
            for partition in range(partitions):
                await fill(client, 3, "t", partition=partition, first=10 * partition)
            found = sorted(await values(consumer, 3 * partitions))
            assert found == sorted(10 * partition + at for partition in range(partitions) for at in range(3))
            await replace(client, "t", 3)
            assert await told(consumer) == []


async def test_partitions_that_were_chosen_and_are_gone_are_an_error(both: Both) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client, client.consumer("t", partitions=[2]) as consumer:
        await consumer.getmany(0)
        await replace(client, "t", 1)
        assert await told(consumer) == []
        with pytest.raises(UnknownPartition, match="partitions 0 to 0, got 2"):
            await consumer.getone()
        await replace(client, "t", 3)
        await fill(client, 3, "t", partition=2)
        assert await told(consumer) == []
        assert await values(consumer, 3) == [0, 1, 2]
