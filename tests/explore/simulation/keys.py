"""Encryption in random runs: an operator changes the key at any moment, and retires old ones at last."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import KEY_BYTES, NO_KEY
from quorumlog.storage.format.keyring import Keyring
from tests.explore.simulation.clients import Client
from tests.explore.simulation.operations import AGAIN_S, CALL_S

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

FIRST_SEED: Final = 10_000_000  # lower seeds keep their meaning: tests name many of them
_KEYS: Final = [bytes([number]) * KEY_BYTES for number in range(3)]


def is_encrypted(seed: int) -> bool:
    return seed >= FIRST_SEED and seed % 3 == 0


class KeyRotator(Client):
    """See the module. Create it before the nodes start."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster, "rotator")
        cluster.keyring = Keyring(_KEYS)
        self._ids = [f"{each:08x}" for each in cluster.keyring.ids]
        self._is_finishing = False
        self._task = self.loop.spawn(self._rotate(self.random.choice((1.0, 10.0))))

    def finish(self) -> None:
        """End with a rewrite of everything under the last key."""
        self._is_finishing = True

    def retire_keys(self, within_s: float) -> None:
        """Wait for the rewrite; then leave the nodes the last key only."""
        cluster = self.cluster
        cluster.run_until(self._task.done, within_s)
        cluster.run_until(self._is_rewritten, 5 * within_s)  # two passes may each copy hundreds of tiny files
        for node in cluster.members():
            assert node.process is not None
            node.process.encryption.keyring = Keyring(_KEYS[-1:])

    def _is_rewritten(self) -> bool:
        cluster = self.cluster
        return cluster.converged() and not any(node.machine.redactions.topics for node in cluster.members())

    async def _rotate(self, pause_s: float) -> None:
        while not self._is_finishing:
            await self._use(self.random.choice([*self._ids, NO_KEY]), rewrite=self.random.random() < 0.2)
            await asyncio.sleep(self.random.uniform(0, 2 * pause_s))
        while not await self._use(self._ids[-1], rewrite=True):  # noqa: ASYNC110 - simulated time
            await asyncio.sleep(AGAIN_S)

    async def _use(self, key_id: str, *, rewrite: bool) -> bool:
        request = service_pb2.UseKeyRequest(key_id=key_id, rewrite=rewrite)
        with suppress(QuorumlogError):
            await self.call("UseKey", request.SerializeToString(), CALL_S, write=True)
            return True
        return False
