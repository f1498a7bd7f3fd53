"""Raises the cluster's feature level. docs/reference/compatibility.md states the policy.

- A leader that finds a level below the floor raises it before it does anything else. That needs no consent,
  because every release that may join the cluster supports the floor.
- The next level ends the possibility of a rollback, so it needs all members. It follows once they have
  supported it for a day, or at an operator's request.

A leader also turns off the topic setting `key_guards` of old data, which keeps appends off the fast path.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import Final

from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.result import LevelSet
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.cluster import StatusSource
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.birth_id import birth_id_of
from quorumlog.proto.features import FLOOR_LEVEL
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.errors import RaftError
from quorumlog.raft.base.status import Role
from quorumlog.raft.base.supervisor import Kept
from quorumlog.storage.format import KIND_MEMBERSHIP

logger = logging.getLogger(__name__)

TRIAL_MS: Final = 86_400_000  # how long an operator has to notice a problem with a release, and to roll back
CHECK_S: Final = 5.0
_STATUS_S: Final = 1.0  # writes may be waiting for these responses
_RETRY_S: Final = 0.2


class UpgradeService:
    """Handles requests to raise the feature level, and raises it by itself while this node leads."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter, statuses: StatusSource) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._router = router
        self._statuses = statuses
        self._to_floor: Kept | None = None
        raft_group.consensus.on_low_level.append(self._on_low_level)

    @handles(Method.UPGRADE)
    async def upgrade(self, raw: bytes, call: Call) -> bytes:
        """Raise the level to the requested one, or to the highest that all members support."""
        request = await parse(service_pb2.UpgradeRequest, raw)

        async def apply(left_s: float) -> bytes:
            await Leadership(self._raft_group.consensus).confirm(left_s / 2)
            before = self._machine.feature_level
            level = request.level or self._common_level()
            if level != before or self._lacks_birth_id:
                self._check_members(level)
                operation = _operation(level, await self._birth_id(left_s / 4))
                _, result = await call.writes.propose(self._raft_group, operation, left_s / 2)
                assert isinstance(result, LevelSet), f"expected a LevelSet result, got {result!r}"
            return service_pb2.UpgradeResponse(feature_level=level, before=before).SerializeToString()

        return await self._router.submit(Method.UPGRADE, raw, call, apply, request.timeout_ms / 1000 or None)

    async def raise_to_newest(self) -> None:
        """Raise the level of a log without other members. If its disk refuses that, the level stays."""
        if 0 < self._machine.feature_level < self._machine.newest_feature_level:
            with suppress(RaftError):
                await self._raise_to(self._machine.newest_feature_level)

    async def _raise_to(self, level: int) -> None:
        """Raise the level in one entry, without asking the members. Raises Refusal, raft.errors.

        It must not stop at a level in between: level 4 alone would delete records (Settings.raise_level).
        """
        before, birth_id = self._machine.feature_level, b""
        with suppress(Refusal):  # `lead` assigns the id when the absent member is back
            birth_id = await self._birth_id(_STATUS_S)
        if level > before or birth_id:
            await propose_one(self._raft_group, _operation(level, birth_id), PROPOSAL_S)
        if level > before:
            logger.info("raised the feature level from %d to %d", before, level)

    async def lead(self) -> None:
        await self._turn_off_key_guards()
        await self._raise_when_due()

    def resign(self) -> None:
        if self._to_floor is not None:
            self._to_floor.cancel()
            self._to_floor = None

    def _on_low_level(self) -> None:
        if self._to_floor is None:
            supervisor = self._raft_group.consensus.supervisor
            self._to_floor = supervisor.keep(NodeDuty.FEATURE_LEVEL, self._raise_to_floor)

    async def _raise_to_floor(self) -> None:
        while self._machine.is_below_floor and self._raft_group.consensus.role is Role.LEADER:
            try:
                await self._raise_to(FLOOR_LEVEL)
            except (RaftError, Refusal):  # without a majority or disk space, which have their own alarms
                await asyncio.sleep(_RETRY_S)

    async def _turn_off_key_guards(self) -> None:
        """Once in a term is enough, because this leader never stores the setting."""
        off = entry_pb2.TopicSettings(key_guards=False)
        while guarded := [each.topic_id for each in self._machine.topics if each.settings.key_guards]:
            try:
                for topic_id in guarded:
                    change = entry_pb2.ConfigureTopic(topic_id=topic_id, settings=off)
                    await propose_one(
                        self._raft_group, entry_pb2.Operation(configure_topic=change), PROPOSAL_S
                    )
            except (RaftError, Refusal):  # a topic was deleted, or there is no majority or disk space
                await asyncio.sleep(CHECK_S)

    async def _raise_when_due(self) -> None:
        machine = self._machine
        while machine.feature_level < machine.newest_feature_level or self._lacks_birth_id:
            await asyncio.sleep(CHECK_S)
            with suppress(RaftError, Refusal):
                if (level := await self._due_level()) > machine.feature_level or self._lacks_birth_id:
                    await self._raise_to(level)

    async def _due_level(self) -> int:
        """Return the level that all members have supported for long enough, or the present one."""
        if not 0 < self._machine.feature_level < self._common_level():
            return self._machine.feature_level
        nodes = (await self._statuses.gather(_STATUS_S)).nodes
        tried = {each.node_id for each in nodes if each.feature_level_supported_ms >= TRIAL_MS}
        # A member may have been added, or restarted with another release, while the others responded.
        return self._common_level() if tried >= self._levels().keys() else self._machine.feature_level

    @property
    def _lacks_birth_id(self) -> bool:
        """Whether this node lacks the birth id, as after loading a snapshot of quorumlog's first release."""
        return bool(self._machine.membership) and not self._machine.birth_id

    async def _birth_id(self, timeout_s: float) -> bytes:
        """Return the cluster's unique id (birth id), which all members adopt during an upgrade.

        Snapshots written by quorumlog's first release lack the id. A node that loaded one derives the id from
        the start of the log, or gets it from another member. It generates a new id only as a last resort,
        because nodes reject peers with a different id. Raises Refusal if an absent member may have it.
        """
        group = self._raft_group
        if not self._lacks_birth_id:
            return group.machine.birth_id
        if group.log.first_index == 1:
            first = await asyncio.get_running_loop().run_in_executor(group.executor, self._first_membership)
            return birth_id_of(b"", first)
        nodes = (await self._statuses.gather(timeout_s)).nodes
        if known := max(node.cluster_id for node in nodes):
            return known
        if silent := ", ".join(node.node_id for node in nodes if not node.reachable):
            raise Refusal(Reason.BUSY, f"cannot assign a cluster id: no status response from {silent}")
        return group.machine.birth_id or birth_id_of(b"", group.machine.membership)

    def _first_membership(self) -> bytes:
        """Read the log's first membership entry, from which the cluster's unique id is derived."""
        index = 1
        while (frame := self._raft_group.log.read(index)).kind != KIND_MEMBERSHIP:
            index += 1
        return bytes(frame.payload())

    def _common_level(self) -> int:
        """Return the highest feature level that all nodes support. Raises Refusal if any is disconnected."""
        levels = self._levels()
        self._check_present(levels)
        return max(min(levels.values()), self._machine.feature_level)

    def _levels(self) -> dict[str, int]:
        """Return the highest level that each member supports; 0 for a disconnected member."""
        consensus = self._raft_group.consensus
        levels = {peer.node_id: peer.feature_level for peer in consensus.peers.values()}
        return {**levels, consensus.node_id: self._machine.newest_feature_level}

    def _check_members(self, level: int) -> None:
        levels = self._levels()
        self._check_present(levels)
        older = sorted(name for name, known in levels.items() if known < level)
        if older:
            problem = f"feature level {level} is not supported by {', '.join(older)}"
            raise Refusal(Reason.UNSUPPORTED, f"{problem}: install a newer quorumlog on each first")

    def _check_present(self, levels: dict[str, int]) -> None:
        absent = sorted(name for name, known in levels.items() if not known)
        if absent:
            problem = f"feature level: cannot check the version of {', '.join(absent)}"
            raise Refusal(Reason.UNSUPPORTED, f"{problem}: start the node, or remove it from the cluster")


def _operation(level: int, birth_id: bytes) -> entry_pb2.Operation:
    return entry_pb2.Operation(set_feature_level=entry_pb2.SetFeatureLevel(level=level, birth_id=birth_id))
