"""Nodes that hang, are slow, refuse, or vanish, in turn, while clients work with a fake cluster."""

from __future__ import annotations

import asyncio
import random
from types import TracebackType

import grpc

from tests.support.fake_node import FakeCluster, FakeNode, Fault, Refused

# Final refusals are no weather; applied requests without a response are the worst.
_FAULTS = [fault for fault in Fault if fault is not Fault.BAD_BATCH]
_FAULTS += [Fault.DROP_AFTER, Fault.UNKNOWN_AFTER] * 4


class Weather:
    """Bad weather for a cluster, drawn from dice; leaving the block brings back the sun."""

    def __init__(self, cluster: FakeCluster, dice: random.Random) -> None:
        self._cluster = cluster
        self._dice = dice
        self._task: asyncio.Task[None] | None = None
        self._is_over = False

    async def __aenter__(self) -> Weather:
        self._task = asyncio.create_task(self._blow())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._task is not None
        self._is_over = True  # no cancelling: a node would be left half stopped
        await self._task
        await self._clear_up()

    async def _blow(self) -> None:
        while not self._is_over:
            nodes = list(self._cluster.nodes.values())
            node = self._dice.choice([*nodes, *(each for each in nodes if each.leads)])
            kinds = (
                self._hang,
                self._slow,
                self._refuse,
                self._refuse,
                self._refuse,
                self._vanish,
                self._elect,
            )
            await self._dice.choice(kinds)(node)
            await asyncio.sleep(self._dice.random() * 0.01)
            if self._dice.random() < 0.2:
                await self._clear_up()

    async def _hang(self, node: FakeNode) -> None:
        node.stalled = node.asleep = True

    async def _slow(self, node: FakeNode) -> None:
        node.status_delay_s = self._dice.random()

    async def _refuse(self, node: FakeNode) -> None:
        node.faults.extend(self._dice.choices(_FAULTS, k=3))
        node.fetch_faults.append(Refused("SLOW_READER", grpc.StatusCode.RESOURCE_EXHAUSTED))

    async def _vanish(self, node: FakeNode) -> None:
        await node.stop()

    async def _elect(self, _: FakeNode) -> None:
        self._cluster.leader = self._dice.choice([*self._cluster.nodes, None])

    async def _clear_up(self) -> None:
        for node in self._cluster.nodes.values():
            node.stalled, node.asleep, node.status_delay_s = False, False, 0.0
            node.faults.clear()
            node.fetch_faults.clear()
            if node._server is None:
                await node.start()
        self._cluster.leader = self._cluster.leader or "n1"
