"""Fixtures with the clusters that the client's unit tests connect to."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from typing import Any

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base.loop_thread import LoopThread
from tests.support.fake_node import FakeCluster, FakeNode
from tests.support.flavours import Connect, synchronous


@pytest.fixture(params=["grpc", "wire"])
async def cluster(request: pytest.FixtureRequest) -> AsyncIterator[FakeCluster]:
    """Three nodes; n1 leads; topic "t" has three partitions and "one" has one. Over both wires."""
    async with AsyncExitStack() as running:
        yield await started(running, has_wire=request.param == "wire")


@pytest.fixture
async def near() -> AsyncIterator[FakeCluster]:
    """The same over gRPC alone."""
    async with AsyncExitStack() as running:
        yield await started(running)


@pytest.fixture
def distant() -> Iterator[FakeCluster]:
    """The same with the fast wire, on the loop of the synchronous clients: grpc.aio is best served by one."""
    thread, running = LoopThread.shared(), AsyncExitStack()
    yield thread.run(started(running, has_wire=True))
    thread.run(running.aclose())


@pytest.fixture(params=["aio", "sync"])
def both(request: pytest.FixtureRequest) -> tuple[Connect, FakeCluster]:
    """A cluster, and how to connect to it: one test for both flavours, and for both wires."""
    if request.param == "aio":
        return AsyncClient, request.getfixturevalue("near")
    return synchronous, request.getfixturevalue("distant")


async def started(running: AsyncExitStack, *, has_wire: bool = False) -> FakeCluster:
    cluster = FakeCluster(has_wire=has_wire)
    for node_id in ("n1", "n2", "n3"):
        await running.enter_async_context(FakeNode(cluster, node_id))
    cluster.leader = "n1"
    cluster.create("t", partitions=3)
    cluster.create("one")
    return cluster


def addresses(cluster: FakeCluster) -> list[str]:
    """Return the addresses of all nodes."""
    return [node.address for node in cluster.nodes.values()]


async def fill(client: Any, count: int, topic: str = "one", first: int = 0, partition: int = 0) -> None:
    """Send numbers, in small batches."""
    async with client.producer(max_batch_size=700) as producer:
        for number in range(first, first + count):
            await producer.submit(topic, b"%d" % number, partition=partition)
