"""One gRPC connection to a node, and its calls and streams.

A closed channel keeps its socket, and even keeps dialling, as long as one of its call objects exists. Errors
live in reference cycles until the next garbage collection, so no traceback may lead to such an object.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Any, Final

import grpc
import grpc.aio
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Response, being_cancelled, is_large, lost
from quorumlog.client.connection.silence import DEAD_S, Stake
from quorumlog.client.connection.targets import first_answer
from quorumlog.client.grpc.channels import Channels
from quorumlog.client.grpc.methods import Methods
from quorumlog.client.grpc.statuses import from_rpc, leader_of
from quorumlog.client.transport.base import Owner, Transport, TransportStream, Watched
from quorumlog.proto import protocol
from quorumlog.proto.methods import Method
from quorumlog.proto.tasks import spawn

_NO_FORWARD: Final = (protocol.NO_FORWARD, "1")
_PING_S: Final = 600.0  # the detector decides, and sends no second ping
_VOUCH_S: Final = 0.1  # before a ping that may be queued behind records also takes another connection


class GrpcTransport(Transport):
    """A channel that is used only as long as its first connection lasts."""

    def __init__(self, owner: Owner, channels: Channels, channel: grpc.aio.Channel) -> None:
        super().__init__(owner, "")
        self.bulk = 0  # streams and large calls in flight
        self._channels = channels
        self._channel = channel
        self._methods = Methods(channel)
        self._stamp = channels.stamp
        self._closing: asyncio.Task[None] | None = None

    def check_open(self) -> bool:
        """Return whether it takes requests. Retire it if it has disconnected, or has an old certificate."""
        if not self.is_retired and not (self._is_ready() and self._channels.is_current(self._stamp)):
            self.retire()
        return not self.is_retired

    def look_for_wire(self) -> None:
        """Let the pool replace this connection, which it otherwise does only for a new request."""
        if (owner := self._owner()) is not None:
            owner.pick(is_bulk=True)

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        call = self._begin(target, request, timeout_s)
        is_bulk = is_large(request)
        self.bulk += is_bulk
        self.watch(call)
        try:
            return await self._response(call)
        finally:
            self.bulk -= is_bulk
            self.unwatch(call)

    async def call_unwatched(self, request: Message, timeout_s: float) -> Response:
        """Make a handshake or a ping. Raises QuorumlogError."""
        return await self._response(self._begin(Target(self.address), request, timeout_s))

    def open_call(self, target: Target, method: Method, request: bytes | None) -> GrpcStream:
        """Open a stream that is one gRPC call. Raises Unavailable."""
        self._check_not_closed()
        call = self._methods.open(method, request, self._metadata(target))
        self._channels.cancelled_calls.watch(call)
        stream = GrpcStream(self, target, method, call)
        self.bulk += 1
        call.add_done_callback(partial(self._stream_ended, stream))
        return stream

    def ping(self) -> None:
        self._tasks.start(self.probe(self))

    async def probe(self, waiting: Watched) -> None:
        """Ping with a health check, because gRPC answers HTTP/2 pings even if a node's loop is blocked.

        gRPC does not report a message that is partly transferred. So on a slow link, only another connection
        can tell that the node responds.
        """
        ways = [self._check_health]
        if self.bulk and (owner := self._owner()) is not None:
            ways.append(partial(owner.vouch_for, self.node_id, DEAD_S))
        with suppress(QuorumlogError):
            await first_answer(lambda: ways.pop(0)() if ways else None, lambda _: self.is_closed, _VOUCH_S)
            waiting.heard += 1

    def failure(self, error: grpc.aio.AioRpcError) -> QuorumlogError:
        """Convert the status of a call or stream."""
        failure = from_rpc(error.with_traceback(None), self.address)
        self.heard += failure.answered
        return failure

    async def _check_health(self) -> None:
        try:
            await self.call_unwatched(health_pb2.HealthCheckRequest(), _PING_S)
        except QuorumlogError as error:  # a refusal is a response, too
            if isinstance(error, errors.Timeout) or not self._is_ready():
                raise

    def _is_ready(self) -> bool:
        return not self.is_closed and self._channel.get_state() is grpc.ChannelConnectivity.READY

    def _check_not_closed(self) -> None:
        if self.is_closed:
            error = lost(self.address, "the connection was closed")
            error.unsent = True
            raise error

    def _begin(self, target: Target, request: Message, timeout_s: float) -> GrpcRequest:
        self._check_not_closed()
        method = self._methods.call(type(request))
        rpc = method(request, timeout=timeout_s, metadata=self._metadata(target))
        self._channels.cancelled_calls.watch(rpc)
        return GrpcRequest(rpc, target.stake)

    async def _response(self, call: GrpcRequest) -> Response:
        try:
            message = await call.rpc
            if not self.heard:  # an HTTP proxy adds one of these headers, and no node does
                self.is_proxied = any(
                    key in ("server", "date") for key, _ in await call.rpc.initial_metadata()
                )
            self.heard += 1
            return Response(message, leader_of(await call.rpc.trailing_metadata()))
        except grpc.aio.AioRpcError as error:
            raise self.failure(error) from error
        except asyncio.CancelledError as cancelled:
            cancelled.__traceback__ = None
            if being_cancelled():
                raise
            raise call.why or lost(self.address, "the call was cancelled") from None
        finally:
            call.rpc = _Released()

    def _metadata(self, target: Target) -> tuple[tuple[str, str | bytes], ...]:
        return (_NO_FORWARD, *self._channels.metadata) if target.no_forward else self._channels.metadata

    def _stream_ended(self, stream: GrpcStream, _call: object) -> None:
        self.bulk -= 1
        self.unwatch(stream)

    def _disconnect(self) -> None:
        self._closing = spawn(self._channel.close())
        self._closing.add_done_callback(lambda _: self.disconnected.set_result(None))


class _Released:
    """Replaces a call object that is no longer needed, and behaves like a cancelled one."""

    def cancel(self) -> None:
        pass

    async def read(self) -> None:
        raise asyncio.CancelledError

    code = initial_metadata = read


class GrpcRequest:
    """A gRPC call as a Request."""

    def __init__(self, rpc: Any, stake: Stake) -> None:
        self.rpc = rpc
        self.stake = stake
        self.why: QuorumlogError | None = None

    def abort(self, why: QuorumlogError) -> None:
        self.why = why
        self.rpc.cancel()


class GrpcStream(TransportStream):
    """Adapts a streaming gRPC call to the client's transport-independent stream interfaces."""

    _transport: GrpcTransport

    def __init__(self, transport: GrpcTransport, target: Target, method: Method, call: Any) -> None:
        super().__init__(transport, target, method)
        self.rpc = call
        self._why: QuorumlogError | None = None  # it was aborted
        self._has_written = False
        self._is_open = False  # the last write succeeded, and write() is not running
        self._putting: asyncio.Task[bool] | None = None

    def is_superseded(self) -> bool:
        self._transport.look_for_wire()
        return self._transport.is_retired

    async def accepted(self) -> bool:
        try:
            if protocol.ACCEPTED in (await self.rpc.initial_metadata() or ()):
                return True
            await self.rpc.code()  # the status of the refusal is still on its way
        except grpc.aio.AioRpcError:
            return False
        except asyncio.CancelledError:
            if being_cancelled():
                raise
        return False

    async def read(self) -> Any | None:
        cancellations = _cancellations()
        try:
            response = await self.rpc.read()
        except grpc.aio.AioRpcError as error:
            if _cancellations() > cancellations:  # gRPC swallows one that comes while a stream fails to open
                raise asyncio.CancelledError from None
            raise self._transport.refused(self._transport.failure(error)) from error
        except asyncio.CancelledError as cancelled:
            cancelled.__traceback__ = None
            if being_cancelled():
                raise
            raise self._why or lost(self._transport.address, "the stream was cancelled") from None
        self._transport.heard += 1
        self._note_response()
        return None if response is grpc.aio.EOF else response

    @property
    def is_free(self) -> bool:
        return self._is_open and (self._putting is None or self._putting.done())

    def put(self, request: bytes) -> None:
        self._putting = spawn(self._write(request))

    async def write(self, request: bytes) -> bool:
        self._is_open = False
        putting, self._putting = self._putting, None
        if putting is not None:  # gRPC allows one write at a time
            await putting
        self._is_open = await self._write(request)
        return self._is_open

    async def _write(self, request: bytes) -> bool:
        if self._why is not None:
            return False
        self._note_request()
        writing = self.rpc.write(request)
        if not self._has_written:  # gRPC never ends a write whose stream is cancelled while it connects
            self._has_written = True
            writing = spawn(writing)
            self._transport._channels.cancelled_calls.follow(writing)
            self.rpc.add_done_callback(lambda _: writing.cancel())
        try:
            await writing
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            return False
        except asyncio.CancelledError:
            if being_cancelled():
                raise
            return False
        return True

    def abort(self, why: QuorumlogError) -> None:
        self._why = self._why or why
        self.rpc.cancel()
        self.rpc = _Released()


def _cancellations() -> int:
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()
