"""KeyService: chooses the key that encrypts new records.

Encryption starts, with the leader's first configured key, once every node has that key. Until then, a cluster
that already has unencrypted records keeps accepting writes, so that a rolling restart can distribute the key.
An empty cluster refuses writes instead, so a new cluster with keys never stores an unencrypted record.
"""

from __future__ import annotations

import asyncio
import logging
import re
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.authorization import audit_request
from quorumlog.node.service.cluster import StatusSource
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import NO_KEY
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError

logger = logging.getLogger(__name__)

_PAUSE_S: Final = 0.25  # between two checks
_TIMEOUT_S: Final = 1.0  # how long a new leader's first writes wait for an unresponsive member


class KeyService:
    """Replicates the choice of an encryption key, after checking that every member has it."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter, statuses: StatusSource) -> None:
        self._router = router
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._encryption = raft_group.encryption
        self._statuses = statuses
        self._choosing = asyncio.Lock()  # so that the first key never replaces an operator's choice

    @handles(Method.USE_KEY)
    async def use(self, raw: bytes, call: Call) -> bytes:
        """Switch the cluster to another encryption key, if every node has that key."""
        request = await parse(service_pb2.UseKeyRequest, raw)
        use = entry_pb2.UseKey(key_id=_parse_id(request.key_id), rewrite=request.rewrite)
        audit_request(call.caller, request)

        async def apply(left_s: float) -> bytes:
            if request.key_id != NO_KEY:
                await check_members(self._statuses, use.key_id, left_s / 2)
            async with self._choosing:
                committed, _ = await call.writes.propose(
                    self._raft_group, entry_pb2.Operation(use_key=use), left_s / 2
                )
            token = token_at(self._raft_group.machine, committed.index)
            return service_pb2.UseKeyResponse(token=token).SerializeToString()

        return await self._router.submit(Method.USE_KEY, raw, call, apply)

    def resign(self) -> None:
        self._note(None)

    async def lead(self) -> None:
        """Choose the first encryption key, unless the log already has one."""
        if not self._encryption.keyring.ids:
            return
        consensus = self._raft_group.consensus
        while self._machine.current_key.key_id is None:
            try:
                if len(consensus.members) > 1:
                    # An entry that is not applied yet may name a key, or hold records.
                    await consensus.wait_applied(await consensus.read_index(_TIMEOUT_S), _TIMEOUT_S)
                    await self._begin(self._encryption.keyring.ids[0])
            except (Refusal, RaftError, TimeoutError) as error:
                logger.debug("cannot enable encryption yet: %s", error)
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
        # The next leader then needs no response from every member.
        operation = entry_pb2.Operation(use_key=entry_pb2.UseKey(key_id=key_id))
        async with self._choosing:
            if self._machine.current_key.key_id is None:
                await propose_one(self._raft_group, operation, _TIMEOUT_S)

    def _note(self, key_id: int | None, problem: str = "") -> None:
        self._encryption.first_key_id, self._encryption.why_not_first = key_id, problem


async def check_members(statuses: StatusSource, key_id: int, timeout_s: float) -> None:
    """Raise Refusal unless every member reports that it has the key."""
    name, nodes = f"{key_id:08x}", (await statuses.gather(timeout_s)).nodes
    if absent := ", ".join(node.node_id for node in nodes if not node.reachable):
        problem = f"no response from {absent}: start the node, or remove it from the cluster"
        raise Refusal(Reason.BAD_REQUEST, f"every member needs key {name}; {problem}")
    if lacking := ", ".join(node.node_id for node in nodes if name not in node.key_ids):
        advice = "add the key to those nodes, and wait until `quorumlog key ls` shows it"
        raise Refusal(Reason.BAD_REQUEST, f"key {name} is missing on {lacking}: {advice}")


def _parse_id(text: str) -> int:
    if text == NO_KEY:
        return 0
    if not re.fullmatch("[0-9a-f]{8}", text):  # the message leaves it out: it may be the key itself
        raise Refusal(Reason.BAD_REQUEST, f"key id: expected eight hexadecimal digits, or {NO_KEY}")
    return int(text, 16)
