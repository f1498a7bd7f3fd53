"""Which replica a consumer reads: any, the leader, a follower, the nearest, or one that is named."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext
from typing import Any, TypeVar

from quorumlog.client.connection.connection import Connection, Node
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream
from quorumlog.proto.deadline import Deadline

_Answer = TypeVar("_Answer")

# The nearest node is kept for this long unless it fails, because a measurement costs several round trips per
# node.
_MEASURE_AGAIN_S = 60.0


class ReplicaChoice:
    """Chooses the replica for each new read stream, according to the consumer's `from_node` option.

    None or "any" selects any responsive node, "leader" the current leader, and "nearest" the node with the
    shortest round trip. Any other value is a node's id or address. An open stream stays on its node until
    that node fails or falls behind.

    "follower" selects any node but the leader, as long as one can serve, unless a node has that id.
    """

    def __init__(self, connection: Connection, name: str | None) -> None:
        self._connection = connection
        self._name = name or "any"
        self._spread = int(connection.random() * 1000)  # so that consumers do not all read the same node
        self._named = ""
        self._prefers_followers: bool | None = None  # decided by the first read with "follower"
        self._leader = ""
        self._leader_lookups = 0  # that have succeeded
        self._nearest = ""
        self._measured_s = 0.0
        self._measuring = asyncio.Lock()

    async def read(
        self, attempt: Callable[[Target], Coroutine[Any, Any, _Answer]], deadline: Deadline
    ) -> _Answer:
        """Run the read `attempt` on a replica. If any node will do, also try others when one is slow.

        Raises UnknownOption, NoLeader, ConnectionFailed, and whatever `attempt` raises.
        """
        return await self._connection.ask(attempt, node=await self.node(deadline), spread=self._spread)

    async def node(self, deadline: Deadline) -> Node:
        """Return the node to read from, in one of the forms that Connection.ask() takes."""
        if self._name == "any":
            return ""
        if self._name == "follower" and await self._means_any_follower(deadline):
            return self._connection.followers
        if self._name not in ("leader", "nearest"):
            self._named = self._named or await self._connection.address_of(self._name, deadline)
            return self._named
        is_first = True

        async def choose() -> str:
            nonlocal is_first
            if not is_first:
                self.failed()
            is_first = False
            if self._name == "leader":
                return await self._leader_address(deadline)
            return await self._nearest_address(deadline)

        return choose

    def watching(self, stream: ResponseStream, target: Target) -> AbstractContextManager[None]:
        """Return the context in which to read a stream. It ends early if another node should serve it."""
        if self._prefers_followers:
            return self._connection.followers.watching(stream, target)
        return nullcontext()

    def prefer(self, node_id: str) -> None:
        """Try this node first, if any node will do."""
        for number, endpoint in enumerate(self._connection.book):
            if node_id and endpoint.node_id == node_id:
                self._spread = number

    def failed(self) -> None:
        """Record that the chosen node has failed, so that the next stream chooses again."""
        self._spread += 1
        self._named = self._nearest = ""

    async def _means_any_follower(self, deadline: Deadline) -> bool:
        async with self._measuring:
            if self._prefers_followers is None:
                await self._connection.learn_followers(deadline)
                self._prefers_followers = self._connection.book.address_of("follower") is None
            return self._prefers_followers

    async def _leader_address(self, deadline: Deadline) -> str:
        """Share a lookup among the partitions that wait for it, because it retries throughout an outage."""
        lookups = self._leader_lookups
        async with self._measuring:
            if lookups == self._leader_lookups:
                self._leader = await self._connection.leader_address(deadline)
                self._leader_lookups += 1
            return self._leader

    async def _nearest_address(self, deadline: Deadline) -> str:
        async with self._measuring:
            if not self._nearest or time.monotonic() - self._measured_s > _MEASURE_AGAIN_S:
                self._nearest = await self._connection.nearest_address(deadline)
                self._measured_s = time.monotonic()
            return self._nearest
