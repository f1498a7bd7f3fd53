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

# The nearest node is kept for this long unless it fails, because a measurement costs several round trips per
# node.
_MEASURE_AGAIN_S = 60.0


class ReplicaChoice:
    """Chooses the replica for each new read stream, according to the consumer's `from_node` option.

    None or "any" selects any responsive node, "leader" the current leader, and "nearest" the node with the
    shortest round trip. Any other value is a node's id or address. An open stream stays on its node until
    that node fails or falls behind.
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
        """Run the read `attempt` on a replica. If any node will do, also try others when one is slow.

        Raises UnknownOption, NoLeader, ConnectionFailed, and whatever `attempt` raises.
        """
        return await self._connection.ask(attempt, node=await self.node(deadline), spread=self._spread)

    async def node(self, deadline: Deadline) -> Node:
        """Return the node to read from: "" for any, an address, or a function that picks one per attempt."""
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
        """Record that the chosen node has failed, so that the next stream chooses again."""
        self._spread += 1
        self._named = self._nearest = ""

    async def _nearest_address(self, deadline: Deadline) -> str:
        async with self._measuring:
            if not self._nearest or time.monotonic() - self._measured_s > _MEASURE_AGAIN_S:
                round_trips = await self._connection.round_trips_s(deadline)
                self._nearest = min(round_trips, key=lambda address: round_trips[address])
                self._measured_s = time.monotonic()
            return self._nearest
