"""Fixtures with nodes in the test's own process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.connection.tls import Tls
from tests.support.local_node import TIMEOUT_S, LocalNode, config_for
from tests.support.waiting import until

StartNode = Callable[..., Awaitable[LocalNode]]


@pytest.fixture
async def start_node(tmp_path: Path) -> AsyncIterator[StartNode]:
    """A function that starts a node; all are stopped in the end."""
    nodes: list[LocalNode] = []

    async def start(
        node_id: str = "n1", *, leads: bool = True, tls: Tls | None = None, **settings: str
    ) -> LocalNode:
        # Nothing is left to wait for when a test ends: a stop that hangs shall not hide behind a long grace.
        settings.setdefault("limits__shutdown_grace", "2s")
        config = config_for(tmp_path / node_id, node_id, **settings)
        nodes.append(await LocalNode.start(config, leads=leads, tls=tls))
        return nodes[-1]

    yield start
    for node in reversed(nodes):
        await node.stop()
    async with asyncio.timeout(TIMEOUT_S):  # no listener may leak a charge, whatever the test did
        await until(lambda: not any(node.admission.memory.used_bytes for node in nodes), pause_s=0)


@pytest.fixture
async def node(start_node: StartNode) -> LocalNode:
    """A node that leads."""
    return await start_node()


@pytest.fixture
async def pair(start_node: StartNode) -> tuple[LocalNode, LocalNode]:
    """A leader, and a follower that takes what it commits."""
    leader = await start_node("n1")
    follower = await start_node("n2", leads=False)
    follower.follow(leader)
    return leader, follower


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as client, client.producer() as producer:
        for topic in ("a", "b"):
            await client.create_topic(topic)
            await producer.send_many(topic, [b"1", b"2", b"3"])
        yield client
