"""KeyService: changes the key that encrypts new records."""

from __future__ import annotations

import asyncio
import re

from quorumlog.node.raft_group.proposals import run_alone
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.session import token_at
from quorumlog.node.service.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.cluster import StatusSource
from quorumlog.node.service.first_key import FirstKey, check_members
from quorumlog.node.service.rights import audit_request
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import NO_KEY
from quorumlog.proto.reason import Reason


class KeyService:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter, statuses: StatusSource) -> None:
        self._raft_group = raft_group
        self._router = router
        self._statuses = statuses
        self._choosing = asyncio.Lock()  # so that the first key never replaces an operator's choice
        self._first = FirstKey(raft_group, statuses, self._choosing)

    def stop(self) -> None:
        """Choose no first key any more."""
        self._first.stop()

    @handles(Method.USE_KEY)
    async def use(self, raw: bytes, call: Call) -> bytes:
        """Replicate the choice of a key, if every member has it."""
        request = parse(service_pb2.UseKeyRequest, raw)
        use = entry_pb2.UseKey(key_id=_parse_id(request.key_id), rewrite=request.rewrite)
        audit_request(call.caller, request)

        async def apply(left_s: float) -> bytes:
            if request.key_id != NO_KEY:
                await check_members(self._statuses, use.key_id, left_s / 2)
            async with self._choosing:
                committed, _ = await run_alone(self._raft_group, entry_pb2.Operation(use_key=use), left_s / 2)
            token = token_at(self._raft_group.machine, committed.index)
            return service_pb2.UseKeyResponse(token=token).SerializeToString()

        return await self._router.submit(Method.USE_KEY, raw, call, apply)


def _parse_id(text: str) -> int:
    if text == NO_KEY:
        return 0
    if not re.fullmatch("[0-9a-f]{8}", text):  # the message leaves it out: it may be the key itself
        raise Refusal(Reason.BAD_REQUEST, f"key id: expected eight hexadecimal digits, or {NO_KEY}")
    return int(text, 16)
