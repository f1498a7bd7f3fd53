"""MemberRelay: passes a request that is meant for one member on to it.

A client behind a published port or a tunnel cannot reach the addresses that nodes advertise. It names the
member in the request's `node_id`, and asks any node. As with writes, a request is forwarded only once.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import grpc

from quorumlog.node.peers.channels import Channels
from quorumlog.node.peers.forwarding import forwarded, said_by_leader
from quorumlog.node.peers.router import UnaryCallable
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.service.call import Call, ServerStreamMethod, StreamCall, UnaryMethod, parse
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import Method
from quorumlog.proto.reason import Reason
from quorumlog.raft.consensus import Consensus

_REQUESTS: Final[
    dict[
        str,
        type[
            service_pb2.DiagnoseRequest
            | service_pb2.DescribeSettingsRequest
            | service_pb2.SumSegmentsRequest
            | service_pb2.ReadStateRequest
        ],
    ]
] = {
    Method.DIAGNOSE: service_pb2.DiagnoseRequest,
    Method.DESCRIBE_SETTINGS: service_pb2.DescribeSettingsRequest,
    Method.SUM_SEGMENTS: service_pb2.SumSegmentsRequest,
    Method.READ_STATE: service_pb2.ReadStateRequest,
}


class MemberRelay:
    """See the module; the services know it as MemberRouter."""

    def __init__(self, node_id: str, consensus: Consensus, channels: Channels) -> None:
        self._node_id = node_id
        self._consensus = consensus
        self._channels = channels

    def unary(self, path: str, here: UnaryMethod) -> UnaryMethod:
        """See MemberRouter."""

        async def routed(raw: bytes, call: Call) -> bytes:
            if (address := self._address(path, raw, call)) is None:
                return await here(raw, call)
            method: UnaryCallable = self._channels.to(address).unary_unary(path)
            with _translated(address):
                return bytes(await method(raw, timeout=_timeout_s(call), metadata=forwarded(call)))

        return routed if path in _REQUESTS else here

    def stream(self, path: str, here: ServerStreamMethod) -> ServerStreamMethod:
        """See MemberRouter."""

        async def routed(raw: bytes, call: StreamCall) -> None:
            if (address := self._address(path, raw, call)) is None:
                await here(raw, call)
                return
            method: grpc.aio.UnaryStreamMultiCallable[bytes, bytes]
            method = self._channels.to(address).unary_stream(path)
            responses = method(raw, timeout=_timeout_s(call), metadata=forwarded(call))
            try:
                with _translated(address):
                    async for response in responses:
                        await call.write(response)
            finally:
                responses.cancel()

        return routed if path in _REQUESTS else here

    def _address(self, path: str, raw: bytes, call: Call) -> str | None:
        """Return the client address of the member that a request names; None: it is for this node."""
        node_id = parse(_REQUESTS[path], raw).node_id
        if node_id in ("", self._node_id):
            return None
        peer = self._consensus.peers.get(node_id)
        if peer is None or not call.may_forward:
            raise Refusal(Reason.BAD_REQUEST, f"node_id: {self._node_id} cannot forward to {node_id!r}")
        if peer.client_address is None:
            raise Refusal(Reason.BUSY, f"{node_id} has not connected to {self._node_id} yet")
        return peer.client_address


def _timeout_s(call: Call) -> float | None:
    left_s = call.time_left_s(math.inf)
    return None if left_s == math.inf else left_s


@contextmanager
def _translated(address: str) -> Iterator[None]:
    """Raise the member's refusal, or BUSY for its silence: these requests may be repeated."""
    try:
        yield
    except grpc.aio.AioRpcError as error:
        silence = Refusal(Reason.BUSY, f"the node at {address} did not respond: {error.details()}")
        raise said_by_leader(error) or silence from error
