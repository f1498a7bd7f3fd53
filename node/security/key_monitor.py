"""Keeps this node's encryption keys in sync with their source and with the cluster."""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import Final

from quorumlog.node.config.key_source import KeySource
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.cluster import StatusSource
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.errors import RaftError
from quorumlog.raft.base.supervisor import Kept
from quorumlog.storage.format.keyring import BadKeys

logger = logging.getLogger("quorumlog.node.security.key_watch")  # stable in log output

LOOK_S: Final = 1.0
_TIMEOUT_S: Final = 3.0
# A quarter of the 2**32 that NIST SP 800-38D allows for random nonces. The rest is time to react, and a
# margin for the encryptions that no entry counts: of refused and repeated batches, and of abandoned files.
ROTATE_AT: Final = 1 << 30


class KeyMonitor:
    """Reloads the encryption keys, and raises alarms if the current key is missing or due for rotation."""

    def __init__(self, raft_group: RaftGroup, statuses: StatusSource, source: KeySource | None) -> None:
        self._raft_group = raft_group
        self._consensus = raft_group.consensus
        self._encryption = raft_group.encryption
        self._statuses = statuses
        self._source = source
        self._tasks: list[Kept] = []

    def start(self) -> None:
        keep = self._consensus.supervisor.keep
        self._tasks.append(keep(NodeDuty.KEY_MONITOR, self._watch_cluster))
        if self._source is not None:
            self._tasks.append(keep(NodeDuty.KEY_RELOAD, partial(self._watch_source, self._source)))

    def stop(self) -> None:
        while self._tasks:
            self._tasks.pop().cancel()

    async def _watch_source(self, source: KeySource) -> None:
        while True:
            await asyncio.sleep(source.reload_s)
            try:
                keyring = await source.load()
            except BadKeys as error:
                logger.warning("%s: %s; keeping the current keys", source.setting, error)
                continue
            if keyring.ids != self._encryption.keyring.ids:
                self._encryption.keyring = keyring
                logger.info("encryption keys: %s", ", ".join(f"{each:08x}" for each in keyring.ids))

    async def _watch_cluster(self) -> None:
        while True:
            self._consensus.catch_up()
            if self._raft_group.is_current:  # a replay passes through keys that were retired long ago
                try:
                    await self._check()
                except RaftError as error:
                    logger.debug("failed to transfer leadership to a node that has the key: %s", error)
            await asyncio.sleep(LOOK_S)

    async def _check(self) -> None:
        key_id, lacks_key = f"{self._encryption.key_id:08x}", self._encryption.lacks_key
        problem = f"the cluster encrypts with key {key_id}, which this node lacks"
        self._consensus.set_alarm(Alarm.KEY_MISSING, problem if lacks_key else "")
        self._consensus.set_alarm(Alarm.KEY_NOT_SHARED, self._encryption.why_not_first)
        count = self._raft_group.machine.current_key.encryptions
        problem = f"key {key_id} has encrypted up to {count} batches: rotate it"
        self._consensus.set_alarm(Alarm.KEY_ROTATION_DUE, problem if count >= ROTATE_AT else "")
        if lacks_key and self._consensus.is_leader:
            await self._transfer_leadership(key_id)

    async def _transfer_leadership(self, key_id: str) -> None:
        """Transfer leadership to a voter that has the current encryption key, which this node lacks."""
        for node in (await self._statuses.gather(_TIMEOUT_S)).nodes:
            member = self._consensus.members.get(node.node_id)
            if key_id in node.key_ids and member is not None and not member.learner:
                await self._consensus.transfer_leadership(node.node_id, _TIMEOUT_S)
                return
