"""Raises the cluster's feature level, once every member supports the new level."""

from __future__ import annotations

import asyncio

from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.result import LevelSet
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.cluster import StatusSource
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.birth_id import birth_id_of
from quorumlog.proto.features import Feature
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.storage.format import KIND_MEMBERSHIP


class UpgradeService:
    """Handles requests to raise the feature level."""

    def __init__(
        self, raft_group: RaftGroup, router: WriteRouter, statuses: StatusSource, limits: RetentionLimits
    ) -> None:
        self._raft_group = raft_group
        self._router = router
        self._statuses = statuses
        self._limits = limits

    @handles(Method.UPGRADE)
    async def upgrade(self, raw: bytes, call: Call) -> bytes:
        """Raise the level to the requested one, or to the highest that all members support."""
        request = await parse(service_pb2.UpgradeRequest, raw)

        async def apply(left_s: float) -> bytes:
            await Leadership(self._raft_group.consensus).confirm(left_s / 2)
            before = self._raft_group.machine.feature_level
            level = request.level or self._common_level()
            if level != before or (Feature.BIRTH_ID.is_in(level) and self._lacks_birth_id):
                self._check_members(level)
                self._check_size_limit(before, level)
                birth_id = await self._birth_id(left_s / 4) if Feature.BIRTH_ID.is_in(level) else b""
                level = await self._set(call, level, birth_id, left_s / 2)
            return service_pb2.UpgradeResponse(feature_level=level, before=before).SerializeToString()

        return await self._router.submit(Method.UPGRADE, raw, call, apply, request.timeout_ms / 1000 or None)

    @property
    def _lacks_birth_id(self) -> bool:
        """Whether this node lacks the birth id, as after loading a snapshot of quorumlog's first release."""
        machine = self._raft_group.machine
        return bool(machine.membership) and not machine.birth_id

    async def _birth_id(self, timeout_s: float) -> bytes:
        """Return the cluster's unique id (birth id), which all members adopt during an upgrade.

        Snapshots written by quorumlog's first release lack the id. A node that loaded one derives the id from
        the start of the log, or gets it from another member. It generates a new id only as a last resort,
        because nodes reject peers with a different id.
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

    async def _set(self, call: Call, level: int, birth_id: bytes, left_s: float) -> int:
        setting = entry_pb2.SetFeatureLevel(level=level, birth_id=birth_id)
        operation = entry_pb2.Operation(set_feature_level=setting)
        _, result = await call.writes.propose(self._raft_group, operation, left_s)
        assert isinstance(result, LevelSet), f"expected a LevelSet result, got {result!r}"
        return result.level

    def _common_level(self) -> int:
        """Return the highest feature level that all nodes support. Raises Refusal if any is disconnected."""
        levels = self._levels()
        self._check_present(levels)
        return max(min(levels.values()), self._raft_group.machine.feature_level)

    def _levels(self) -> dict[str, int]:
        """Return the highest level that each member supports; 0 for a disconnected member."""
        consensus = self._raft_group.consensus
        levels = {peer.node_id: peer.feature_level for peer in consensus.peers.values()}
        return {**levels, consensus.node_id: self._raft_group.machine.newest_feature_level}

    def _check_members(self, level: int) -> None:
        levels = self._levels()
        self._check_present(levels)
        older = sorted(name for name, known in levels.items() if known < level)
        if older:
            problem = f"feature level {level} is not supported by {', '.join(older)}"
            raise Refusal(Reason.UNSUPPORTED, f"{problem}: install a newer quorumlog on each first")

    def _check_size_limit(self, before: int, level: int) -> None:
        """Refuse a level at which the size limit counts more files, and which cannot record an exception."""
        is_stricter = Feature.INDEXES_COUNT.is_in(level) and not Feature.INDEXES_COUNT.is_in(before)
        limits = self._limits.agreed(self._raft_group.machine.log_limits)
        if before and is_stricter and limits.size_bytes and not Feature.KEPT_SIZE_LIMIT.is_in(level):
            problem = (
                f"feature level {level} would delete records, because log.retention_bytes counts more files"
            )
            advice = (
                f"install this version on every node, and upgrade to level {Feature.KEPT_SIZE_LIMIT.level}"
            )
            raise Refusal(Reason.UNSUPPORTED, f"{problem}: {advice}")

    def _check_present(self, levels: dict[str, int]) -> None:
        absent = sorted(name for name, known in levels.items() if not known)
        if absent:
            problem = f"feature level: cannot check the version of {', '.join(absent)}"
            raise Refusal(Reason.UNSUPPORTED, f"{problem}: start the node, or remove it from the cluster")
