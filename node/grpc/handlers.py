"""The gRPC handlers of the node's methods."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeAlias

import grpc

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.grpc.call import Context, GrpcCall
from quorumlog.node.requests.external import ExternalView
from quorumlog.node.requests.refusal_table import drop_frames
from quorumlog.node.requests.runner import CallRunner
from quorumlog.proto.methods import Method, Streaming

NewCall: TypeAlias = Callable[[Context, Method], GrpcCall]

# grpcio has one accept queue for each registered method, and one for all others. A flood of these methods
# then delays no status request and no new stream. Each further queue would make every call slower.
_WITH_OWN_QUEUE: Final = (Method.PRODUCE, Method.FETCH, Method.RECORDS_PRODUCE, Method.RECORDS_CONSUME)


class Handlers(grpc.GenericRpcHandler):
    """Maps method paths to handlers, which take and return bytes.

    The services parse requests, not gRPC. That way a malformed request gets INVALID_ARGUMENT with a reason
    instead of INTERNAL, and a follower forwards a request without parsing it.

    Every method is registered with a stream of requests. gRPC would otherwise receive the whole request
    before the handler starts, even if the node has no memory for it.
    """

    def __init__(self, runner: CallRunner, view: ExternalView | None, new_call: NewCall) -> None:
        self._handlers = {method.value: _handler(method, runner, view, new_call) for method in Method}

    def add_to(self, server: grpc.aio.Server) -> None:
        """Register all methods with a server."""
        server.add_generic_rpc_handlers([self])
        for method in _WITH_OWN_QUEUE:
            _, service, name = method.split("/")
            server.add_registered_method_handlers(service, {name: self._handlers[method]})

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        return self._handlers.get(handler_call_details.method)


def _handler(method: Method, runner: CallRunner, view: ExternalView | None, new_call: NewCall) -> Any:
    reads_requests = method.streaming is Streaming.BOTH
    scheduler = runner.scheduler

    async def receive(call: GrpcCall) -> bytes:
        scheduler.expect(call)
        try:
            scheduler.check_deadline(call)
            return b"" if reads_requests else await call.read_request()
        finally:
            scheduler.received(call)

    async def run(call: GrpcCall) -> bytes | None:
        try:
            request = await receive(call)
        except Refusal as refusal:
            if method is Method.RECORDS_PRODUCE:  # only its handler can tell whether a channel may repeat it
                call.end_retries()
            await call.refuse(refusal.refused)
            return None
        response = await runner.run(method, request, call, view)
        return None if response is None else call.outgoing(response)

    async def handle(_requests: object, context: Context) -> bytes | None:
        call = new_call(context, method)
        try:
            return await run(call)
        except grpc.aio.AbortError as abort:
            # gRPC keeps this exception in the context, so its frames are in a cycle with the request.
            drop_frames(abort)
            raise
        finally:
            call.close()

    if method.is_stream:
        return grpc.stream_stream_rpc_method_handler(handle)
    return grpc.stream_unary_rpc_method_handler(handle)
