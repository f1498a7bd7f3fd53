"""FirstKey: a leader begins to encrypt with its first key when every member has it.

Until then a log that has plain records takes more of them, so that a rolling restart can distribute the key.
An empty log takes none: a new cluster with keys never stores a plain record.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from quorumlog.node.raft_group.proposals import run_alone
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.service.cluster import StatusSource
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError
from quorumlog.raft.base.status import Role

logger = logging.getLogger(__name__)

_PAUSE_S: Final = 0.25  # between two checks
_TIMEOUT_S: Final = 1.0  # a new leader's first records wait so long for a member that hangs


class FirstKey:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, statuses: StatusSource, choosing: asyncio.Lock) -> None:
        """`choosing`: held while a change of the key is replicated."""
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._encryption = raft_group.encryption
        self._statuses = statuses
        self._choosing = choosing
        self._task: asyncio.Task[None] | None = None
        raft_group.consensus.on_role.append(self._on_role)

    def stop(self) -> None:
        """End the checks, and forget their result."""
        if self._task is not None:
            self._task.cancel()
        self._task = None
        self._note(None)

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        self.stop()
        if role is Role.LEADER and self._encryption.keyring.ids:
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        consensus = self._raft_group.consensus
        while self._machine.current_key.key_id is None:
            try:
                if len(consensus.members) > 1:
                    # An entry that is not applied yet may name a key, or hold records.
                    await consensus.wait_applied(await consensus.read_index(_TIMEOUT_S), _TIMEOUT_S)
                    await self._begin(self._encryption.keyring.ids[0])
            except (Refusal, RaftError, TimeoutError) as error:
                logger.debug("the log names no encryption key yet: %s", error)
            await asyncio.sleep(_PAUSE_S)
        self._note(None)

    async def _begin(self, key_id: int) -> None:
        try:
            await check_members(self._statuses, key_id, _TIMEOUT_S)
        except Refusal as problem:
            has_records = any(each.next_offset for topic in self._machine.topics for each in topic.partitions)
            self._note(0 if has_records else None, str(problem))
            return
        self._note(key_id)
        # The next leader then needs no answer from every member. Feature level 1 refuses this operation;
        # there the first batch names the key.
        operation = entry_pb2.Operation(use_key=entry_pb2.UseKey(key_id=key_id))
        async with self._choosing:
            if self._machine.current_key.key_id is None:
                await run_alone(self._raft_group, operation, _TIMEOUT_S)

    def _note(self, key_id: int | None, problem: str = "") -> None:
        self._encryption.first_key_id, self._encryption.why_not_first = key_id, problem


async def check_members(statuses: StatusSource, key_id: int, timeout_s: float) -> None:
    """Raise Refusal unless every member reports that it has the key."""
    name, nodes = f"{key_id:08x}", (await statuses.gather(timeout_s)).nodes
    if absent := ", ".join(node.node_id for node in nodes if not node.reachable):
        problem = f"no answer from {absent}: start the node, or remove it from the cluster"
        raise Refusal(Reason.BAD_REQUEST, f"every member needs key {name}; {problem}")
    if lacking := ", ".join(node.node_id for node in nodes if name not in node.key_ids):
        advice = "add it there, and wait until `quorumlog key ls` shows it"
        raise Refusal(Reason.BAD_REQUEST, f"key {name} is missing on {lacking}: {advice}")
