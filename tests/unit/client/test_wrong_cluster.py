"""A client speaks to one cluster: nodes of another refuse what it asks, whatever addresses it was given."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base import errors
from quorumlog.client.connection.endpoints import Target
from tests.support.local_node import LocalNode, config_for


@pytest.fixture
async def orders(tmp_path: Path) -> AsyncIterator[LocalNode]:
    async with AsyncExitStack() as running:
        yield await started(running, tmp_path, "orders")


@pytest.fixture
async def bills(tmp_path: Path) -> AsyncIterator[LocalNode]:
    async with AsyncExitStack() as running:
        yield await started(running, tmp_path, "bills")


async def started(running: AsyncExitStack, directory: Path, cluster: str) -> LocalNode:
    node = await LocalNode.start(config_for(directory / cluster, cluster=cluster))
    running.push_async_callback(node.stop)
    await node.create("t")
    return node


async def test_addresses_of_two_clusters_are_noticed(orders: LocalNode, bills: LocalNode) -> None:
    client = AsyncClient([orders.address, bills.address])
    await client.connect()
    discovery = client._connection._discovery
    assert discovery is not None
    await discovery
    with pytest.raises(errors.WrongCluster) as failed:
        await client.create_topic("new")
    assert [attempt.address for attempt in failed.value.attempts] in ([orders.address], [bills.address])
    await client.close()


async def test_nothing_goes_to_a_second_cluster(orders: LocalNode, bills: LocalNode) -> None:
    """Every kind of call carries the id of the first, and a node of another cluster does nothing."""
    async with AsyncClient(orders.address) as client, client.producer() as producer:
        await producer.send("t", b"to orders")
        connection = client._connection
        for each in list(connection.book):
            connection.book._table.pop(each.address)
        connection.book.learn(bills.address)
        connection.book.set_leader(bills.address)
        with pytest.raises(errors.WrongCluster):
            await client.create_topic("new")
        with pytest.raises(errors.WrongCluster):
            await client.list_topics()
        with pytest.raises(errors.WrongCluster):
            async with client.consumer("t", start=0, end=1, partitions=[0]) as consumer:
                await consumer.getone()
        with pytest.raises(errors.WrongCluster):
            async with client.producer() as other:
                await other.send("t", b"to bills", partition=0)
    async with AsyncClient(bills.address) as client:
        assert [topic.name for topic in await client.list_topics()] == ["t"]
        assert await client.end_offsets("t") == {0: 0}


async def test_a_cluster_can_be_named(orders: LocalNode) -> None:
    async with AsyncClient(orders.address, cluster="orders") as client:
        assert await client.list_topics()
    with pytest.raises(errors.WrongCluster, match="'bills', but this node belongs to 'orders'") as failed:
        await AsyncClient(orders.address, cluster="bills").connect()
    assert failed.value.hint
    unconnected = AsyncClient(orders.address, config={"cluster": "bills"})
    with pytest.raises(errors.WrongCluster):
        await unconnected.create_topic("new")
    await unconnected.close()
    with pytest.raises(errors.UnknownOption, match="cluster"):
        AsyncClient(orders.address, cluster="no name\n")


async def test_two_clusters_of_one_name_are_told_apart(orders: LocalNode, tmp_path: Path) -> None:
    """As two of `quorumlog dev start` are: both are called local."""
    async with AsyncExitStack() as running:
        twin = await started(running, tmp_path / "twin", "orders")
        async with AsyncClient(orders.address) as client:
            assert await client.list_topics()
            with pytest.raises(errors.WrongCluster):
                await client._connection.nodes.fetch(Target(twin.address), 5)
            for each in list(client._connection.book):
                client._connection.book._table.pop(each.address)
            client._connection.book.learn(twin.address)
            with pytest.raises(errors.WrongCluster):
                await client.create_topic("new")
        async with AsyncClient(twin.address) as client:
            assert [topic.name for topic in await client.list_topics()] == ["t"]
