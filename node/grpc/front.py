"""GrpcListener: the client port of a node, with the services, health and reflection."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc

from quorumlog.node.grpc.call import Context, GrpcCall
from quorumlog.node.grpc.health import Health
from quorumlog.node.grpc.listener import ClientPort
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.response_budget import ResponseBudget
from quorumlog.node.service.runner import CallRunner
from quorumlog.proto.methods import Method, Streaming


class GrpcListener:
    """Serves the services and the health check on the client port."""

    def __init__(
        self,
        port: ClientPort,
        runner: CallRunner,
        raft_group: RaftGroup,
        budget: ResponseBudget,
    ) -> None:
        self.server = port.server
        self.budget = budget
        self.health = Health(raft_group.consensus)
        self._sweeping: asyncio.Task[None] | None = None
        self._handlers = _Handlers(runner, budget)
        self.add_to(port)

    def add_to(self, port: ClientPort) -> None:
        """Register the handlers on a port."""
        port.server.add_generic_rpc_handlers([self._handlers])
        self.health.add_to(port.server)

    async def start(self) -> None:
        """Start the health service, which reports NOT_SERVING until `serve`."""
        await self.health.start()

    async def serve(self) -> None:
        await self.server.start()
        self._sweeping = asyncio.ensure_future(self.budget.sweep())
        await self.health.serving()

    def drain(self) -> None:
        """Do nothing: clients learn of the new leader from the responses."""

    async def stop(self, grace_s: float) -> None:
        await self.health.stop()
        await self.server.stop(grace_s)
        if self._sweeping is not None:
            self._sweeping.cancel()


class _Handlers(grpc.GenericRpcHandler):
    """Maps method paths to handlers, which take and return bytes.

    The services parse requests, not gRPC. That way a malformed request gets INVALID_ARGUMENT with a reason
    instead of INTERNAL, and a follower forwards a request without parsing it.
    """

    def __init__(self, runner: CallRunner, budget: ResponseBudget) -> None:
        self._handlers = {method.value: _handler(method, runner, budget) for method in Method}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        return self._handlers.get(handler_call_details.method)


def _handler(method: Method, runner: CallRunner, budget: ResponseBudget) -> Any:
    reads_requests = method.streaming is Streaming.BOTH

    async def handle(request: bytes, context: Context) -> bytes | None:
        return await runner.run(method, b"" if reads_requests else request, GrpcCall(context, budget, runner))

    if reads_requests:
        return grpc.stream_stream_rpc_method_handler(handle)
    if method.is_stream:
        return grpc.unary_stream_rpc_method_handler(handle)
    return grpc.unary_unary_rpc_method_handler(handle)
