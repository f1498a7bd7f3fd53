"""Authentication and authorization of gRPC calls by client certificate, when TLS is on."""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from contextvars import ContextVar
from typing import Any

import grpc

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.grpc.channel_retries import final_status, is_resent_write
from quorumlog.node.logs.request import begin_request
from quorumlog.node.peers.forwarding import CALLER, decode_caller
from quorumlog.node.security.access import Access
from quorumlog.node.security.grants import Grants

# gRPC runs each call in its own task. The interceptor sets this before the handler runs.
_current: ContextVar[Access | None] = ContextVar("access", default=None)

Continuation = Callable[[grpc.HandlerCallDetails], Awaitable["grpc.RpcMethodHandler[Any, Any] | None"]]


def set_access(access: Access) -> None:
    """Set the permissions of the current call."""
    _current.set(access)


def current_access() -> Access | None:
    """Return the permissions of the current call, or None if TLS is off and everything is allowed."""
    return _current.get()


class AuthInterceptor(grpc.aio.ServerInterceptor):
    """Identifies the caller of every method, and checks its permission.

    A cluster member that forwards a request names the original client in `x-caller-bin`. From any other
    caller that header is an impersonation attempt, and the call is denied.
    """

    def __init__(self, cluster: str, grants: Grants, is_member: Callable[[str], bool]) -> None:
        """Set up authorization of gRPC calls. `is_member` returns whether a node id is in the cluster."""
        from quorumlog.node.security.tls import (
            CertificateParser,  # imported late: only TLS needs it
        )

        self._certificate_parser = CertificateParser(cluster)
        self._grants = grants
        self._is_member = is_member
        self._wrapped: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}

    async def intercept_service(
        self, continuation: Continuation, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        """Return the gRPC method's handler, wrapped so that it authorizes each call first."""
        method = handler_call_details.method
        wrapped_handler = self._wrapped.get(method)
        if wrapped_handler is None:
            handler = await continuation(handler_call_details)
            if handler is None:
                return None  # gRPC responds UNIMPLEMENTED; unknown names must not fill the cache
            wrapped_handler = self._wrapped[method] = self._wrap(method, handler)
        return wrapped_handler

    def access(self, method: str, context: Any) -> Access:
        """Authorize a call by its method, and return its permissions. Raises Refusal."""
        peer, pem = context.peer(), next(iter(context.auth_context().get("x509_pem_cert", ())), b"")
        principal = self._certificate_parser.principal(pem, peer)
        claimed = next((value for key, value in context.invocation_metadata() or () if key == CALLER), None)
        if claimed is None:
            forwarded = None
        elif principal.identity.is_node and self._is_member(principal.identity.name):
            forwarded = decode_caller(claimed)
        else:
            Access(method, principal, peer, self._grants, None).deny(
                "only cluster members may forward calls for clients"
            )
        access = Access(method, principal, peer, self._grants, forwarded)
        access.admit()
        return access

    async def _enter(self, method: str, context: Any) -> None:
        """Authorize a gRPC call. If it is denied, abort it with an error status."""
        begin_request(context.invocation_metadata())
        try:
            set_access(self.access(method, context))
        except Refusal as refusal:
            is_resent = is_resent_write(method, context.invocation_metadata())
            await context.abort(*final_status(refusal.refused, is_resent=is_resent))

    def _wrap(self, method: str, handler: grpc.RpcMethodHandler[Any, Any]) -> grpc.RpcMethodHandler[Any, Any]:
        made: Any = {
            (False, False): grpc.unary_unary_rpc_method_handler,
            (False, True): grpc.unary_stream_rpc_method_handler,
            (True, False): grpc.stream_unary_rpc_method_handler,
            (True, True): grpc.stream_stream_rpc_method_handler,
        }[handler.request_streaming, handler.response_streaming]
        known: Any = handler
        behaviour = known.unary_unary or known.unary_stream or known.stream_unary or known.stream_stream

        async def call(request: Any, context: Any) -> Any:
            await self._enter(method, context)
            return await behaviour(request, context)

        async def generate(request: Any, context: Any) -> AsyncIterator[Any]:
            await self._enter(method, context)
            async for answer in behaviour(request, context):
                yield answer

        wrapped: grpc.RpcMethodHandler[Any, Any] = made(
            generate if inspect.isasyncgenfunction(behaviour) else call,
            request_deserializer=known.request_deserializer,
            response_serializer=known.response_serializer,
        )
        return wrapped
