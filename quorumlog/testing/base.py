"""Cluster: what a test does with a cluster besides faults, whether its nodes are processes or containers."""

from __future__ import annotations

import asyncio
import itertools
import secrets
from abc import ABC, abstractmethod
from collections.abc import Coroutine, Iterable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Any, TypeVar

from quorumlog.client import AsyncClient, Client, QuorumlogError, Tls, Unavailable, UnknownTopic
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.local.observer import SETTLED_S, ClusterObserver, Link, Nodes

_Result = TypeVar("_Result")


class Cluster(ABC):
    """Clients, topics and waits of a cluster under test."""

    _nodes: Nodes

    def __init__(self) -> None:
        self._thread = LoopThread()  # its own: a test that blocks its event loop must not stop the relay
        self._observer: ClusterObserver | None = None
        self._cut: set[Link] = set()  # changed in place, so that a wait in progress sees it
        self._clients: list[Client] = []
        self._topics: list[str] = []
        self._numbers = itertools.count(1)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end()

    def reset(self) -> None:
        """Undo all faults, close the clients and delete the topics. The fixture does so after each test."""
        self._repair()
        topics, self._topics = self._topics, []
        self._thread.run(self._delete(topics))

    @abstractmethod
    def _repair(self) -> None:
        """Undo all faults, close the clients, and wait for a leader."""

    # Clients and topics.

    @property
    def node_ids(self) -> Sequence[str]:
        """The ids of all nodes, running or not."""
        return tuple(node.node_id for node in self._nodes)

    @property
    def servers(self) -> str:
        """The client addresses of all nodes, in the form of `bootstrap_servers`."""
        return ",".join(self._nodes.servers)

    @property
    def tls(self) -> Tls | None:
        """The `ca`, `cert` and `key` files of a client named `local`, with all roles; None without TLS."""
        return self._nodes.tls

    def address(self, node_id: str) -> str:
        """Return the client address of one node."""
        return self._nodes[node_id].client_address

    def client(self) -> Client:
        """Return a connected client. The fixture closes it after the test, if the test does not."""
        client = Client(self.servers, tls=self.tls)
        client.connect()
        self._clients.append(client)
        return client

    def async_client(self) -> AsyncClient:
        """Return an AsyncClient that is not yet connected; use it with `async with`."""
        return AsyncClient(self.servers, tls=self.tls)

    def topic(self, name: str = "topic", partitions: int = 1) -> str:
        """Create a topic for this test, and return its name: `name` with a unique suffix."""
        # Not from `random`, which a test suite may seed.
        unique = f"{name}-{next(self._numbers)}-{secrets.token_hex(4)}"
        self._thread.run(self._observing().client.create_topic(unique, partitions))
        self._topics.append(unique)
        return unique

    # Waiting.

    async def leader(self, timeout_s: float = SETTLED_S) -> str:
        """Wait until a majority follows one leader and is not cut off from it; return its node id."""
        return await self._awaited(self._leader(timeout_s))

    def wait_leader(self, timeout_s: float = SETTLED_S) -> str:
        """Block until a majority follows one leader and is not cut off from it; return its node id."""
        return self._thread.run(self._leader(timeout_s))

    async def caught_up(self, timeout_s: float = SETTLED_S) -> None:
        """Wait until every running, unpaused node has applied all entries that are committed now."""
        await self._awaited(self._caught_up(timeout_s))

    def wait_caught_up(self, timeout_s: float = SETTLED_S) -> None:
        """Block until every running, unpaused node has applied all entries that are committed now."""
        self._thread.run(self._caught_up(timeout_s))

    # Internal. Coroutines run on the cluster's own thread.

    def _check_nodes(self, *node_ids: str) -> None:
        if unknown := set(node_ids) - set(self.node_ids):
            raise ValueError(
                f"unknown nodes: {', '.join(sorted(unknown))}; expected {', '.join(self.node_ids)}"
            )

    def _links_of(self, node_id: str) -> list[Link]:
        self._check_nodes(node_id)
        return [link for link in itertools.permutations(self.node_ids, 2) if node_id in link]

    def _links_between(self, groups: Iterable[Iterable[str]]) -> list[Link]:
        sides = [set(group) for group in groups]
        named = set().union(*sides)
        self._check_nodes(*named)
        sides.append(set(self.node_ids) - named)
        return [
            (one, other) for side in sides for one in side for other in self.node_ids if other not in side
        ]

    def _cut_only(self, links: Sequence[Link]) -> None:
        self._cut.update(links)  # first, so that a link that stays cut never seems intact
        self._cut.intersection_update(links)

    async def _awaited(self, coroutine: Coroutine[Any, Any, _Result]) -> _Result:
        return await asyncio.wrap_future(self._thread.begin(coroutine))

    def _observing(self) -> ClusterObserver:
        self._observer = self._observer or ClusterObserver(self._nodes)
        return self._observer

    async def _leader(self, timeout_s: float) -> str:
        return (await self._observing().leader(timeout_s, self._cut)).node_id

    async def _caught_up(self, timeout_s: float) -> None:
        await self._observing().caught_up(timeout_s)

    async def _delete(self, topics: Sequence[str]) -> None:
        for topic in topics:
            with suppress(UnknownTopic, Unavailable):  # already deleted, or harmless to leave
                await self._observing().client.delete_topic(topic)

    def _close_clients(self) -> None:
        clients, self._clients = self._clients, []
        for client in clients:
            with suppress(QuorumlogError):  # checking deliveries is the test's task
                client.close()

    def _end(self) -> None:
        self._close_clients()
        self._thread.run(self._close())
        self._thread.stop()

    async def _close(self) -> None:
        observer, self._observer = self._observer, None
        if observer is not None:
            await observer.client.close()
