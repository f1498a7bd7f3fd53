"""Cluster: what a test does alike with a cluster of processes and with one of containers."""

from __future__ import annotations

import asyncio
import itertools
import math
import secrets
from abc import ABC, abstractmethod
from collections.abc import Coroutine, Iterable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Any, Final, Literal, TypeVar

from quorumlog.client import AsyncClient, Client, QuorumlogError, Tls, Unavailable, UnknownTopic
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.local.observer import SETTLED_S, ClusterObserver, Link, Nodes
from quorumlog.local.process import UnknownNode
from quorumlog.testing.proxy import ClientProxy, Port

LOG_LINES: Final = 60  # of each node: enough for a few elections, and short enough for a test's report

_Result = TypeVar("_Result")


class UnsupportedFault(NotImplementedError):
    """A fault that this kind of cluster cannot inject."""


class Cluster(ABC):
    """Clients, topics and waits of a cluster under test, and the faults between programs and its nodes."""

    _nodes: Nodes
    _proxy: ClientProxy | None = None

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
        return ",".join(map(self.address, self.node_ids))

    @property
    def tls(self) -> Tls | None:
        """The `ca`, `cert` and `key` files of a client named `local`, with all roles; None without TLS."""
        return self._nodes.tls

    def address(self, node_id: str) -> str:
        """Return the client address of one node."""
        return self._proxied(node_id, "client") or self._nodes[node_id].client_address

    def http_address(self, node_id: str) -> str:
        """Return the address of one node's HTTP API, web page and metrics."""
        return self._proxied(node_id, "http") or self._own_address(node_id, "http")

    def kafka_address(self, node_id: str) -> str:
        """Return the Kafka address of one node, or "" if it has no Kafka listener."""
        return self._proxied(node_id, "kafka") or self._own_address(node_id, "kafka")

    @property
    def bootstrap_servers(self) -> str:
        """The Kafka addresses of all nodes, for `bootstrap.servers`."""
        return ",".join(filter(None, map(self.kafka_address, self.node_ids)))

    @abstractmethod
    def _own_address(self, node_id: str, port: Literal["http", "kafka"]) -> str:
        """Return the address of a node's port without a proxy."""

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

    def logs(self) -> str:
        """Return the end of every node's log. The report of a failed test shows it."""
        return "\n".join(f"--- {node_id} ---\n{self._end_of_log(node_id)}" for node_id in self.node_ids)

    @abstractmethod
    def _end_of_log(self, node_id: str) -> str:
        """Return the last LOG_LINES lines of a node's log."""

    # Faults between programs and the nodes. Without node ids, they apply to all nodes.

    def cut_clients(self, *node_ids: str, reset: bool = False) -> None:
        """Cut programs off from these nodes, or from all, until heal(). The nodes still reach each other.

        Packets vanish, so programs notice only by a timeout. With `reset`, connections are reset at once.
        """
        proxy, chosen = self._proxy_for(node_ids)
        self._thread.run(proxy.reset(chosen) if reset else proxy.drop(chosen))

    def slow_clients(self, *node_ids: str, delay_s: float = 0.0, bytes_per_s: float = math.inf) -> None:
        """Add latency between programs and these nodes, or all, or limit their bandwidth, until heal().

        Both values apply to each connection and each direction.
        """
        proxy, chosen = self._proxy_for(node_ids)
        check_slowness("slow_clients", delay_s, bytes_per_s)
        self._thread.run(proxy.slow(chosen, delay_s, bytes_per_s))

    def lose_responses(self, *node_ids: str) -> None:
        """Let programs' requests reach these nodes, or all, but discard what they send back, until heal().

        A connection that needs a handshake must be open already, or its requests are never sent.
        """
        proxy, chosen = self._proxy_for(node_ids)
        self._thread.run(proxy.lose_responses(chosen))

    def heal(self) -> None:
        """Undo all network faults, between the nodes and between programs and nodes."""
        self._heal_clients()
        self.partition()

    @abstractmethod
    def partition(self, *groups: Iterable[str]) -> None:
        """Block all traffic between nodes of different groups, and clear earlier faults between nodes."""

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

    def _proxied(self, node_id: str, port: Port) -> str:
        return "" if self._proxy is None else self._proxy.address(node_id, port)

    def _proxy_for(self, node_ids: Sequence[str]) -> tuple[ClientProxy, Sequence[str]]:
        self._check_nodes(*node_ids)
        if self._proxy is None:
            raise UnsupportedFault(
                "faults between programs and nodes need a proxy: mark the test with "
                "@pytest.mark.quorumlog_proxied, or create the cluster with proxied=True; "
                "an existing compose project cannot have one"
            )
        return self._proxy, node_ids or self.node_ids

    def _heal_clients(self) -> None:
        if self._proxy is not None:
            self._thread.run(self._proxy.heal())

    def _check_nodes(self, *node_ids: str) -> None:
        if unknown := set(node_ids) - set(self.node_ids):
            raise UnknownNode(unknown, self.node_ids)

    def _links_of(self, node_id: str) -> list[Link]:
        self._check_nodes(node_id)
        return [link for link in itertools.permutations(self.node_ids, 2) if node_id in link]

    def _links_between(self, groups: Iterable[Iterable[str]]) -> list[Link]:
        sides = [set(group) for group in groups]
        named = set().union(*sides)
        self._check_nodes(*named)
        if shared := sorted(each for each in named if sum(each in side for side in sides) > 1):
            raise ValueError(f"groups: expected each node in at most one, got {', '.join(shared)} in several")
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
        self._observer = self._observer or ClusterObserver(self._nodes, discovery=self._proxy is None)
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
        self._heal_clients()  # or closing the clients would wait for their timeouts
        self._close_clients()
        self._thread.run(self._close())
        self._thread.stop()

    async def _close(self) -> None:
        observer, self._observer = self._observer, None
        if observer is not None:
            await observer.client.close()
        if self._proxy is not None:
            await self._proxy.close()


def check_slowness(fault: str, delay_s: float, bytes_per_s: float) -> None:
    """Raise ValueError unless the arguments of a fault describe a slow link."""
    if not 0 <= delay_s < math.inf:
        raise ValueError(f"delay_s: expected a finite number of at least 0, got {delay_s}")
    if not bytes_per_s > 0:
        raise ValueError(f"bytes_per_s: expected more than 0, got {bytes_per_s}")
    if not delay_s and bytes_per_s == math.inf:
        raise ValueError(f"{fault}() needs delay_s or bytes_per_s")
