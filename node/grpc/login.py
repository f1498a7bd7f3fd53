"""The login port: gRPC for users with a password or token instead of a certificate.

gRPC for Python either requires a client certificate or never asks for one, so one port cannot serve both.

Anyone can connect to this port, so every method is served as a stream. gRPC would receive a unary request of
up to 20 MiB before the handler runs, whereas a stream is read only after its caller is authenticated.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

import grpc

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import Config
from quorumlog.node.grpc.auth import Continuation, set_access
from quorumlog.node.grpc.channel_retries import final_status, is_resent_write
from quorumlog.node.grpc.listener import open_login_port
from quorumlog.node.logs.request import begin_request
from quorumlog.node.security.access import Access
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.logins import Logins
from quorumlog.proto.login.authorization import AUTHORIZATION
from quorumlog.proto.protocol import CALLER
from quorumlog.proto.reason import Reason

if TYPE_CHECKING:
    from quorumlog.node.security.tls import Certificates


class LoginInterceptor(grpc.aio.ServerInterceptor):
    """Authenticates and authorizes each call."""

    def __init__(self, logins: Logins, grants: Grants) -> None:
        self._logins = logins
        self._grants = grants

    async def intercept_service(
        self, continuation: Continuation, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        handler = await continuation(handler_call_details)
        return None if handler is None else self._wrap(handler_call_details.method, handler)

    async def _admit(self, method: str, context: Any) -> Access:
        """Authenticate the call and return its permissions. Raises Refusal."""
        metadata, peer = dict(context.invocation_metadata() or ()), context.peer()
        authorization = metadata.pop(AUTHORIZATION, "")
        begin_request(metadata.items())
        access = Access(
            method, await self._logins.authenticate(authorization, peer), peer, self._grants, None
        )
        if CALLER in metadata:
            access.deny("only cluster members may forward calls for clients")
        access.check_method()
        return access

    def _wrap(self, method: str, handler: Any) -> grpc.RpcMethodHandler[Any, Any]:
        behaviour = (
            handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
        )

        async def call(requests: Any, context: Any) -> Any:
            try:
                access = await self._admit(method, context)
                request = requests if handler.request_streaming else await _only_request(context)
                access.admit()  # again: the caller may have lost its permissions before it sent the request
                set_access(access)
            except Refusal as refusal:
                is_resent = is_resent_write(method, context.invocation_metadata())
                return await context.abort(*final_status(refusal.refused, is_resent=is_resent))
            if not inspect.isasyncgenfunction(behaviour):
                return await behaviour(request, context)
            async for response in behaviour(request, context):
                await context.write(response)
            return None

        made: Any = (
            grpc.stream_stream_rpc_method_handler
            if handler.response_streaming
            else grpc.stream_unary_rpc_method_handler
        )
        wrapped: grpc.RpcMethodHandler[Any, Any] = made(
            call, handler.request_deserializer, handler.response_serializer
        )
        return wrapped


async def _only_request(context: Any) -> Any:
    request = await context.read()
    if request is grpc.aio.EOF:
        raise Refusal(Reason.BAD_REQUEST, "expected a request")
    return request


class LoginListener:
    """Starts and stops the gRPC port for clients that authenticate with a password or token."""

    def __init__(self, config: Config, grants: Grants, certificates: Certificates) -> None:
        """Bind the port. Raises OSError."""
        self.logins = Logins(grants)
        self.port = open_login_port(config, LoginInterceptor(self.logins, grants), certificates)

    async def start(self) -> None:
        """Do nothing at startup, because the constructor has already bound the port."""

    async def serve(self) -> None:
        await self.port.server.start()

    def drain(self) -> None:
        """Do nothing before shutdown: gRPC clients learn of the new leader from response metadata."""

    async def stop(self, grace_s: float) -> None:
        await self.port.server.stop(grace_s)
        self.logins.close()
