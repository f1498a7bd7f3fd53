"""Serves the followers' forwarding streams on the client port, and authorizes the calls on them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import grpc

from quorumlog.node.grpc.auth import current_access
from quorumlog.node.grpc.call import Context, GrpcCall
from quorumlog.node.peers.forwarding import decode_caller
from quorumlog.node.peers.pipeline_server import Authorize, PipelineServer
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.security.access import Access
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import PIPELINE

# A follower ends its stream within a few round trips. One that is stalled must not keep the port open.
_DRAIN_S: Final = 1.0


class ForwardingListener:
    """Adds Forwarding/Pipeline to a gRPC server, which GrpcListener starts and stops."""

    def __init__(
        self,
        server: grpc.aio.Server,
        pipelines: PipelineServer,
        new_call: Callable[[Context], GrpcCall],
        is_member: Callable[[str], bool],
    ) -> None:
        self._pipelines = pipelines
        self._new_call = new_call
        self._is_member = is_member
        _, service, name = PIPELINE.split("/")
        handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.stream_stream_rpc_method_handler(self._handle)
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, {name: handler})])

    async def start(self) -> None:
        """Do nothing: the port is bound already."""

    async def serve(self) -> None:
        """Do nothing: GrpcListener starts the server."""

    def drain(self) -> None:
        self._pipelines.drain()

    async def stop(self, grace_s: float) -> None:
        """Wait until no forwarded call is on its way. This must end before GrpcListener stops the server.

        A stopping server cancels the calls that it has not started, and their outcome would be unknown.
        """
        await self._pipelines.wait_drained(min(grace_s, _DRAIN_S))

    async def _handle(self, _requests: object, context: Context) -> None:
        stream = self._new_call(context)
        try:
            await self._pipelines.serve(stream, self._authorizer())
            await stream.respond(None)
        except Exception as error:  # noqa: BLE001 - the boundary: refused_for knows each, or logs it
            await stream.refuse(refused_for(error))
        finally:
            stream.close()

    def _authorizer(self) -> Authorize | None:
        node = current_access()
        if node is None:
            return None
        self._require_member(node)
        return partial(self._authorize, node)

    def _authorize(self, node: Access, method: Method, claimed: bytes) -> Access:
        self._require_member(node)  # it may have been removed since it opened the stream
        client = node.on_behalf_of(decode_caller(claimed), method)
        client.admit()
        return client

    def _require_member(self, node: Access) -> None:
        if not (node.identity.is_node and self._is_member(node.identity.name)):
            node.deny("only cluster members may forward calls for clients")
