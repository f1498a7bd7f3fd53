"""Fixtures with the clusters that the client's unit tests connect to.

Each has the topic "t" with three partitions, and "one" with one. It is a real node in this process. A test
with the mark `fake_nodes` gets three fake ones instead, of which n1 leads: use that only to script a fault,
or to see which requests a node gets.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.proto.batch import decode_batch
from quorumlog.raft.loop_guard import blocking_allowed
from tests.support.fake_node import FakeCluster, FakeNode
from tests.support.flavours import Connect, synchronous
from tests.support.local_node import LocalNode, config_for


class RealCluster:
    """One real node, with the means to look at it that a FakeCluster has."""

    def __init__(self, node: LocalNode, *, has_wire: bool) -> None:
        self.node = node
        self.nodes = {"n1": node}
        self.has_wire = has_wire
        self._loop = asyncio.get_running_loop()

    @property
    def topics(self) -> dict[str, Any]:
        """The partitions of each topic, as the state machine has them."""
        return {each.name: each.partitions for each in self.node.raft_group.machine.topics}

    def partition(self, topic: str, partition: int) -> Any:
        """Return the state of a partition."""
        return self.topics[topic][partition]

    async def batches(self, topic: str, partition: int = 0) -> list[Any]:
        """Return the stored batches of a partition."""
        found, offset = [], 0
        while batches := (await self._run(self.node.fetch(topic, offset, partition=partition))).batches:
            found += batches
            offset = batches[-1].base_offset + batches[-1].header.span
        return found

    async def create(self, topic: str, partitions: int = 1) -> None:
        """Create a topic."""
        await self._run(self.node.create(topic, partitions))

    async def _run(self, call: Any) -> Any:
        """The node's stubs belong to its event loop, which need not be the test's."""
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(call, self._loop))


Cluster = RealCluster | FakeCluster


@pytest.fixture(params=["grpc", "wire"])
async def cluster(request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    """A cluster on the test's event loop, once with and once without the fast wire."""
    async with AsyncExitStack() as running:
        yield await _started(request, running, has_wire=request.param == "wire")


@pytest.fixture
async def near(request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    """The same over gRPC alone."""
    async with AsyncExitStack() as running:
        yield await _started(request, running)


@pytest.fixture
def distant(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """The same with the fast wire, on the loop of the synchronous clients: grpc.aio is best served by one."""
    thread, running = LoopThread.shared(), AsyncExitStack()
    yield thread.run(_started(request, running, has_wire=True))
    thread.run(running.aclose())


@pytest.fixture(params=["aio", "sync"])
def both(request: pytest.FixtureRequest) -> tuple[Connect, Cluster]:
    """A cluster, and how to connect to it: one test for both flavours, and for both wires."""
    if request.param == "aio":
        return AsyncClient, request.getfixturevalue("near")
    return synchronous, request.getfixturevalue("distant")


async def _started(
    request: pytest.FixtureRequest, running: AsyncExitStack, *, has_wire: bool = False
) -> Cluster:
    if request.node.get_closest_marker("fake_nodes"):
        return await started(running, has_wire=has_wire)
    directory = Path(running.enter_context(TemporaryDirectory()))
    wire = {"wire__listen": "127.0.0.1:0"} if has_wire else {}
    node = await LocalNode.start(config_for(directory, limits__shutdown_grace="2s", **wire))
    running.push_async_callback(_stop, node)
    await node.create("t", partitions=3)
    await node.create("one")
    return RealCluster(node, has_wire=has_wire)


async def _stop(node: LocalNode) -> None:
    with blocking_allowed():  # it closes its log on the event loop, which an embedded log may share
        await node.stop()


async def started(running: AsyncExitStack, *, has_wire: bool = False) -> FakeCluster:
    cluster = FakeCluster(has_wire=has_wire)
    for node_id in ("n1", "n2", "n3"):
        await running.enter_async_context(FakeNode(cluster, node_id))
    cluster.leader = "n1"
    cluster.create("t", partitions=3)
    cluster.create("one")
    return cluster


def addresses(cluster: Cluster) -> list[str]:
    """Return the addresses of all nodes."""
    return [node.address for node in cluster.nodes.values()]


async def fill(client: Any, count: int, topic: str = "one", first: int = 0, partition: int = 0) -> None:
    """Send numbers, in small batches."""
    async with client.producer(max_batch_size=700) as producer:
        for number in range(first, first + count):
            await producer.submit(topic, b"%d" % number, partition=partition)


async def stored(cluster: Cluster, topic: str = "one", partition: int = 0) -> list[bytes | None]:
    """Return the values of a partition, in order."""
    batches = await cluster.batches(topic, partition)
    return [value for each in batches for value in decode_batch(each.header, each.body).values]
