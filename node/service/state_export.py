"""StateExport: the replicated state as of the newest entry, for backups. Their records come by Fetch."""

from __future__ import annotations

import asyncio
from typing import Final

from quorumlog.node.raft_group.freshness import WAIT_S
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.call import StreamCall, deadline_of, handles, parse
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method

PIECE_BYTES: Final = 1 << 20


class StateExport:
    """See the module."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._machine = raft_group.machine
        self._freshness = raft_group.freshness
        self._consensus = raft_group.consensus
        self._leases = raft_group.backup_leases

    @handles(Method.READ_STATE)
    async def read(self, raw: bytes, call: StreamCall) -> None:
        """Write the state in pieces. It covers all that was acknowledged before the call.

        The lease is taken first, so that the cleaner starts nothing new after the state.
        """
        request = parse(service_pb2.ReadStateRequest, raw)
        is_leased = False
        if request.lease_step == service_pb2.LEASE_STEP_RELEASE:
            self._leases.release(request.lease_id)
        elif request.lease_id and self._consensus.is_leader:
            is_leased = self._leases.renew(request.lease_id)
        if request.lease_step != service_pb2.LEASE_STEP_TAKE:
            await call.write(service_pb2.StatePiece(is_leased=is_leased).SerializeToString())
            return
        await self._freshness.reached(service_pb2.CONSISTENCY_LINEARIZABLE, 0, deadline_of(call, WAIT_S))
        state = await asyncio.to_thread(self._machine.cut().to_bytes)
        for position in range(0, len(state), PIECE_BYTES):
            piece = service_pb2.StatePiece(data=state[position : position + PIECE_BYTES], is_leased=is_leased)
            await call.write(piece.SerializeToString())
