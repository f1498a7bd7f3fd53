"""Ours: our cluster in a benchmark; Side: the methods that it shares with the clusters of peers."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, Protocol

import grpc.aio

from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses, with_kafka
from quorumlog.local.cluster import ProcessCluster
from quorumlog.local.observer import ClusterObserver
from quorumlog.local.process import NodeProcess
from quorumlog.node.config.settings import SETTINGS
from quorumlog.proto import service_pb2_grpc

Settings = Mapping[str, str]  # of nodes, by their dotted names

USUAL: Final[Settings] = MappingProxyType({})
_SETTLED_S = 60.0


class Side(Protocol):
    """A running cluster. `kind`: its writer and reader; `conditions`: its configuration, for the results."""

    @property
    def name(self) -> str: ...
    @property
    def kind(self) -> str: ...
    @property
    def conditions(self) -> str: ...
    @property
    def pids(self) -> list[int]:
        """The ids of all processes."""

    async def addresses(self) -> list[str]:
        """Return the client addresses, the leader first."""

    async def target(self) -> str:
        """Create a topic, or its equivalent, and return its name."""

    async def leader(self) -> str:
        """Return the leader."""

    async def settled(self) -> None:
        """Wait until every node has caught up with the leader."""

    async def transfer(self) -> None:
        """Move leadership to another node."""

    async def kill(self, name: str) -> None:
        """Kill a node with SIGKILL, and wait until its process is gone."""

    def start(self, name: str) -> None:
        """Start a node that was killed."""

    def pid_of(self, name: str) -> int:
        """Return the id of a node's process."""


@dataclass(frozen=True)
class Ours:
    """Our nodes, with a client."""

    nodes: ProcessCluster
    observer: ClusterObserver
    client: AsyncClient
    numbers: itertools.count[int]

    name = kind = "quorumlog"

    @property
    def conditions(self) -> str:
        """The replication and the sync policy."""
        return f"replication {len(self.nodes)}, sync always"

    @property
    def pids(self) -> list[int]:
        """The ids of all processes."""
        return [node.pid for node in self.nodes]

    async def addresses(self) -> list[str]:
        """Return the addresses of all nodes: the client finds the leader."""
        return self.nodes.servers

    async def target(self, partitions: int = 1) -> str:
        """Create a topic."""
        return (await self.client.create_topic(f"bench-{next(self.numbers)}", partitions)).name

    async def leader(self) -> str:
        """Return the leader's node id."""
        return (await self.client.status()).leader_id

    async def followers(self) -> list[NodeProcess]:
        """Return the other nodes."""
        leader = await self.leader()
        return [node for node in self.nodes if node.node_id != leader]

    async def entries(self) -> int:
        """Return how many entries are committed."""
        return max(node.commit_index for node in (await self.client.status()).nodes)

    async def settled(self) -> None:
        """Wait until every node has applied all entries that are committed now."""
        await self.observer.caught_up(_SETTLED_S)

    async def transfer(self) -> None:
        """Move leadership to the follower with the longest log."""
        await self.client.transfer_leadership()

    async def kill(self, name: str) -> None:
        """Kill a node with SIGKILL, and wait until its process is gone."""
        node = self.nodes[name]
        node.kill()
        assert await node.ended(_SETTLED_S)

    def start(self, name: str) -> None:
        """Start a node that was killed."""
        self.nodes[name].start()

    def pid_of(self, name: str) -> int:
        """Return the id of a node's process."""
        return self.nodes[name].pid

    async def stop(self, name: str) -> None:
        """Stop a node with SIGTERM, and wait until its process is gone."""
        node = self.nodes[name]
        node.terminate()
        assert await node.ended(_SETTLED_S)


def environment_of(settings: Settings) -> dict[str, str]:
    """Return the variables that give a node these settings."""
    return {SETTINGS[key].variable: value for key, value in settings.items()}


def log_stub(channel: grpc.aio.Channel) -> Any:
    """Return a stub for one node, without routing and retries."""
    return service_pb2_grpc.LogStub(channel)  # type: ignore[no-untyped-call]


@asynccontextmanager
async def our_side(
    directory: Path,
    count: int = 3,
    settings: Settings = USUAL,
    *,
    tls: bool = False,
    wire: bool = True,
    kafka: bool = False,
) -> AsyncIterator[Ours]:
    """Start nodes, wait until they follow a leader, and stop them at the end. `wire`: offer the fast wire."""
    addresses = [each if wire else replace(each, wire="") for each in free_addresses(count)]
    cluster = ProcessCluster(directory, with_kafka(addresses) if kafka else addresses, tls=tls)
    for node in cluster:
        node.environment = environment_of(settings)
    async with (
        cluster as nodes,
        ClusterObserver(nodes) as observer,
        AsyncClient(nodes.servers, connect_timeout_ms=30_000, tls=nodes.tls) as client,
    ):
        ours = Ours(nodes, observer, client, itertools.count(1))
        await ours.settled()
        yield ours
