"""Nodes of an older build beside newer ones; later all are new, and the log's feature level rises."""

from __future__ import annotations

import asyncio
from itertools import product
from typing import TYPE_CHECKING, Final

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.proto import service_pb2
from quorumlog.proto.features import FLOOR_LEVEL
from tests.explore.simulation.clients import Client

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

OLDER_LEVEL: Final = FLOOR_LEVEL
CALL_S: Final = 3.0


class MixedBuilds:
    """Made before the nodes start. Each gets the new build between two of its processes."""

    def __init__(self, cluster: Cluster, first_s: float, pause_s: float, *, rolls_back: bool = False) -> None:
        """`first_s`: when the first node gets the new build; `pause_s`: between two nodes, at most.

        `rolls_back`: all nodes begin with the older build, and return to it once before the level rises.
        """
        self.done = False
        self._cluster = cluster
        self._client = Client(cluster, "upgrader")
        draw = self._client.random
        count = len(cluster.names) if rolls_back else draw.randint(1, len(cluster.names))
        self._older = draw.sample(cluster.names, count)
        self._rounds = (NEWEST_LEVEL, OLDER_LEVEL, NEWEST_LEVEL) if rolls_back else (NEWEST_LEVEL,)
        for name in self._older:
            cluster.nodes[name].newest_level = OLDER_LEVEL
        self._client.loop.spawn(self._upgrade(first_s, pause_s))

    async def _upgrade(self, first_s: float, pause_s: float) -> None:
        await asyncio.sleep(first_s)
        for level, name in product(self._rounds, self._older):
            node = self._cluster.nodes[name]
            node.newest_level = level
            self._cluster.trace(f"{name}: has the {'new' if level == NEWEST_LEVEL else 'old'} build")
            if node.running:
                node.kill()
            if not node.running:
                node.start()
            await asyncio.sleep(self._client.random.uniform(0, pause_s))
        while not self.done:
            self.done = await self._is_raised()
            await asyncio.sleep(0.1)

    async def _is_raised(self) -> bool:
        """Ask once; members that are absent, or not ready yet, are a reason to ask again."""
        try:
            raw = await self._client.call(
                "Upgrade", service_pb2.UpgradeRequest().SerializeToString(), CALL_S, write=True
            )
        except QuorumlogError as error:
            self._cluster.trace(f"upgrader: {error.message}")
            return False
        return service_pb2.UpgradeResponse.FromString(raw).feature_level == NEWEST_LEVEL
