"""Which replica a consumer reads: any, the leader, the nearest, or one that is named."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from quorumlog.client.connection.connection import Connection, Node
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto.deadline import Deadline

_Answer = TypeVar("_Answer")

# The nearest stays so for this long, unless it fails: a measurement costs a few round trips to each node.
_MEASURE_AGAIN_S = 60.0


class ReplicaChoice:
    """Chooses a node for each stream when it starts; a running stream stays until its node fails or is stale.

    None or "any": any node that answers, another one for each consumer. "leader": the node that leads when
    the stream starts. "nearest": the node with the smallest round trip. Else a node's id or address, and no
    other.
    """

    def __init__(self, connection: Connection, name: str | None) -> None:
        self._connection = connection
        self._name = name or "any"
        self._spread = int(connection.random() * 1000)  # so that consumers do not all read the same node
        self._named = ""
        self._nearest = ""
        self._measured_s = 0.0
        self._measuring = asyncio.Lock()

    async def read(
        self, attempt: Callable[[Target], Coroutine[Any, Any, _Answer]], deadline: Deadline
    ) -> _Answer:
        """Make one attempt to read; if any node will do and the first is silent, ask another one too.

        Raises UnknownOption, NoLeader, ConnectionFailed, and what `attempt` raises.
        """
        return await self._connection.ask(attempt, node=await self.node(deadline), spread=self._spread)

    async def node(self, deadline: Deadline) -> Node:
        """Return "" for any node, the named node's address, or a function that chooses for each attempt."""
        if self._name == "any":
            return ""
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
                return await self._connection.leader_address(deadline)
            return await self._nearest_address(deadline)

        return choose

    def failed(self) -> None:
        """Take note that the chosen node has failed: begin with another one, and measure again."""
        self._spread += 1
        self._named = self._nearest = ""

    async def _nearest_address(self, deadline: Deadline) -> str:
        async with self._measuring:
            if not self._nearest or time.monotonic() - self._measured_s > _MEASURE_AGAIN_S:
                round_trips = await self._connection.round_trips_s(deadline)
                self._nearest = min(round_trips, key=lambda address: round_trips[address])
                self._measured_s = time.monotonic()
            return self._nearest
