"""QuotaService: sets and lists how much clients may write and read."""

from __future__ import annotations

from quorumlog.node.raft_group.freshness import WAIT_S
from quorumlog.node.raft_group.proposals import run_alone
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.session import raft_index_after, token_at
from quorumlog.node.service.call import Call, WriteRouter, deadline_of, handles, parse
from quorumlog.node.service.rights import audit_request
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method

pb = service_pb2


class QuotaService:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._router = router

    @handles(Method.SET_QUOTA)
    async def set(self, raw: bytes, call: Call) -> bytes:
        """Replicate a quota."""
        request = parse(pb.SetQuotaRequest, raw)
        audit_request(call.caller, request)

        async def apply(left_s: float) -> bytes:
            operation = entry_pb2.Operation(set_quota=request.quota)
            committed, _ = await run_alone(self._raft_group, operation, left_s)
            return pb.SetQuotaResponse(token=token_at(self._machine, committed.index)).SerializeToString()

        return await self._router.submit(Method.SET_QUOTA, raw, call, apply)

    @handles(Method.LIST_QUOTAS)
    async def list(self, raw: bytes, call: Call) -> bytes:
        """List all quotas as this node has them."""
        request = parse(pb.ListQuotasRequest, raw)
        deadline = deadline_of(call, WAIT_S)
        asked = raft_index_after(self._machine, request.after)
        await self._raft_group.freshness.applied(asked, deadline)
        await self._raft_group.freshness.reached(request.consistency, asked, deadline)
        return pb.ListQuotasResponse(
            quotas=[entry_pb2.SetQuota(**quota._asdict()) for quota in self._machine.quotas],
            token=token_at(self._machine, self._machine.applied_index),
        ).SerializeToString()
