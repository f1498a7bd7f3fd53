"""GrpcLink: the Link that uses gRPC, and converts its errors to the client's."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2

from quorumlog.client.base import causes, errors
from quorumlog.client.base.causes import cause_of
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import (
    SMALL_BYTES,
    Abandon,
    Leader,
    ProduceStream,
    Response,
    being_cancelled,
    lost,
    record_bytes,
    refusal,
)
from quorumlog.client.connection.stale_reads import READS
from quorumlog.client.connection.tls import Stamp, Tls
from quorumlog.client.grpc.channels import FOR_CALLS, Channels, OpenChannel, StreamSlots
from quorumlog.client.grpc.credentials import login_metadata
from quorumlog.client.grpc.methods import Methods
from quorumlog.client.grpc.proxies import Prober, RenewingStream, shows_proxy
from quorumlog.client.grpc.silence_watch import SilenceWatch
from quorumlog.proto import error_details, protocol, service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.error_details_pb2 import ErrorInfo
from quorumlog.proto.tasks import spawn

_NO_FORWARD = (protocol.NO_FORWARD, "1")
_PROBE_S = 2.0  # as long as one attempt to connect may take
_WITHOUT_EFFECT = READS | {service_pb2.StatusRequest, health_pb2.HealthCheckRequest}

_Metadata = tuple[tuple[str, str | bytes], ...]

# A status without ErrorInfo comes from gRPC itself, not from a node.
_BY_STATUS: dict[grpc.StatusCode, type[QuorumlogError]] = {
    grpc.StatusCode.UNAVAILABLE: errors.ConnectionFailed,
    grpc.StatusCode.DEADLINE_EXCEEDED: errors.Timeout,
    grpc.StatusCode.CANCELLED: errors.Unavailable,
    grpc.StatusCode.UNKNOWN: errors.Unavailable,  # how a stream ends when its node dies
    grpc.StatusCode.INTERNAL: errors.Unavailable,
    grpc.StatusCode.UNIMPLEMENTED: errors.Unsupported,
    grpc.StatusCode.RESOURCE_EXHAUSTED: errors.RecordTooLarge,  # gRPC's own limit on a message's size
    grpc.StatusCode.NOT_FOUND: errors.InvalidRequest,
    grpc.StatusCode.INVALID_ARGUMENT: errors.InvalidRequest,
    grpc.StatusCode.PERMISSION_DENIED: errors.PermissionDenied,
    grpc.StatusCode.UNAUTHENTICATED: errors.Unauthenticated,
    grpc.StatusCode.DATA_LOSS: errors.DataDamaged,
}
_TOO_MANY_CALLS = "Concurrent RPC limit exceeded"  # also RESOURCE_EXHAUSTED: only the text differs
_UNKNOWN_METHOD = f"check that this is a quorumlog client port; if it is, {protocol.UPGRADE_STEP}"


class GrpcLink:
    """The client's gRPC transport. It connects to an address on first use.

    If the TLS files are replaced, new calls use the new certificate, and calls that were rejected because of
    the old one are retried.

    A client with a password or token connects to each node's login port, which needs no client certificate,
    instead of its advertised client address.
    """

    def __init__(
        self, client_id: str, tls: Tls | None = None, open_channel: OpenChannel | None = None
    ) -> None:
        """Load the TLS credentials, if any. Raises UnknownOption if their files cannot be read."""
        self._tls = tls
        self._channels = Channels(f"{client_id} quorumlog-python", tls, open_channel)
        self._slots = StreamSlots()
        self._watch = SilenceWatch(self._channels, self._is_silent)
        self._login = login_metadata(tls)
        self._login_addresses: dict[str, str] = {}  # by client address
        self._common: _Metadata = self._login  # of every call
        self._closed = False

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        self._common = self._login if name is None else (*self._login, (protocol.CLUSTER_NAME, name))
        if cluster_id:
            self._common = (*self._common, (protocol.CLUSTER_ID, cluster_id))

    def watch_silence(self, suspect: Callable[[str, Abandon], None]) -> None:
        self._watch.on_silence = suspect

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        is_large = record_bytes(request) > SMALL_BYTES
        if type(request) not in _WITHOUT_EFFECT and not self._is_connected(target, is_large=is_large):
            deadline = Deadline.after(timeout_s)
            await self._connect(target, timeout_s, is_large=is_large)
            timeout_s = max(deadline.left_s, 0.001)
        return await self._call(target, request, timeout_s, is_large=is_large)

    def _is_connected(self, target: Target, *, is_large: bool) -> bool:
        address = self._dialled(target)
        number = self._slots.next_free(address) if is_large else FOR_CALLS
        return self._channels.is_connected(address, number)

    async def _connect(self, target: Target, timeout_s: float, *, is_large: bool) -> None:
        """Connect with a health check, because gRPC does not report whether it has sent a call that fails."""
        try:
            await self._call(target, health_pb2.HealthCheckRequest(), timeout_s, is_large=is_large)
        except QuorumlogError as error:
            # If only the check was refused, as by a proxy without a route for it, the write may succeed.
            is_lost = isinstance(error, errors.Unavailable) and not error.answered
            if is_lost or self._closed:
                error.unsent = True
                raise

    async def _call(self, target: Target, request: Message, timeout_s: float, *, is_large: bool) -> Response:
        if is_large:
            call = self._begin(
                target, lambda methods: partial(methods.call(type(request)), request, timeout=timeout_s)
            )
        else:
            method = self._channels.methods(self._dialled(target)).call(type(request))
            call = method(request, timeout=timeout_s, metadata=self._metadata(target))
            if target.no_forward:
                self._watch.add(self._dialled(target), call)
                self._watch.mark(call, target.address, is_read=False)
        stamp = self._channels.stamp
        try:
            message = await call
            self._watch.heard(self._dialled(target))
        except grpc.aio.AioRpcError as error:
            refused = from_rpc(error, target.address)
            if self._has_renewed(refused, stamp):
                return await self.call(target, request, timeout_s)
            raise refused from error
        except asyncio.CancelledError:
            if being_cancelled():
                raise
            if self._closed:
                raise errors.ClientClosed("the client was closed") from None
            raise self._cancelled(call, target.address, "call") from None
        if isinstance(message, service_pb2.StatusResponse):
            self.learn(message)
        return Response(message, leader_of(await call.trailing_metadata()))

    async def plain_status(self, target: Target, timeout_s: float) -> service_pb2.StatusResponse:
        """Return a node's own status without using grpcio."""
        from quorumlog.client.grpc.plain_status import plain_status  # few processes need h2

        return await plain_status(self._dialled(target), self._tls, self._common, timeout_s)

    def learn(self, status: service_pb2.StatusResponse) -> None:
        """Record, from a status response, where each node accepts password and token logins."""
        if self._login:
            self._login_addresses.update(status.login_addresses)

    def open_consume(self, target: Target, request: Message) -> GrpcStream:
        stream = self._open(target, lambda methods: partial(methods.stream(type(request)), request))
        if isinstance(request, service_pb2.ConsumeRequest):
            self._watch.mark(stream._call, target.address, is_read=True)
        return stream

    def open_produce(self, target: Target) -> Any:
        return RenewingStream(partial(self._open, target, Methods.produce), self._prober(target))

    def open_join(self, target: Target) -> GrpcStream:
        stream = self._open(target, Methods.join)
        if target.no_forward:
            self._watch.mark(stream._call, target.address, is_read=False)
        return stream

    async def close(self) -> None:
        self._closed = True
        await self._watch.close()
        await self._channels.close()

    def _dialled(self, target: Target) -> str:
        return self._login_addresses.get(target.address, target.address)

    def _metadata(self, target: Target) -> _Metadata:
        return (_NO_FORWARD, *self._common) if target.no_forward else self._common

    def _open(self, target: Target, method_of: Callable[[Methods], Callable[..., Any]]) -> GrpcStream:
        return GrpcStream(self, self._begin(target, method_of), target.address, self._dialled(target))

    def _begin(self, target: Target, method_of: Callable[[Methods], Callable[..., Any]]) -> Any:
        """Start a stream or large call on a separate connection, so that it cannot delay other requests."""
        address = self._dialled(target)
        number = self._slots.take(address)
        try:
            call = method_of(self._channels.methods(address, number))(metadata=self._metadata(target))
        except BaseException:
            self._slots.release(address, number)
            raise
        call.add_done_callback(lambda _: self._slots.release(address, number))
        self._watch.add(address, call)
        return call

    def _prober(self, target: Target) -> Prober:
        def begin(request: Message, timeout_s: float) -> Any:
            return self._begin(
                target, lambda methods: partial(methods.call(type(request)), request, timeout=timeout_s)
            )

        return Prober(target.address, begin)

    async def _is_silent(self, address: str) -> bool:
        """Probe a node, and return True if it does not respond. An error counts as a response."""
        check = self._channels.methods(address).call(health_pb2.HealthCheckRequest)
        try:
            await check(health_pb2.HealthCheckRequest(), timeout=_PROBE_S, metadata=self._common)
        except grpc.aio.AioRpcError as error:
            is_late = error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
            return is_late or causes.cause_of(error.details() or "") in causes.SILENT
        return False

    def _cancelled(self, call: Any, address: str, noun: str) -> QuorumlogError:
        return lost(address, causes.NO_PONG if call in self._watch.ended else f"the {noun} was cancelled")

    def _has_renewed(self, error: QuorumlogError, used: Stamp | None) -> bool:
        """Return whether a node rejected a certificate whose files have been replaced since."""
        return isinstance(error, errors.Unauthenticated) and self._channels.renew(used)

    def _ended(
        self, error: grpc.aio.AioRpcError, address: str, used: Stamp | None, *, accepted: bool
    ) -> QuorumlogError:
        """Convert a stream's gRPC error to a client error, retriable if a renewed certificate may help."""
        translated = from_rpc(error, address)
        if self._has_renewed(translated, used):
            return lost(address, translated.message)
        if accepted and self._tls is not None and isinstance(translated, errors.Unauthenticated):
            self._channels.recheck_tls()  # it was good when the stream began
            return lost(address, translated.message)
        return translated


class GrpcStream(ProduceStream):
    """Adapts a streaming gRPC call to the client's transport-independent stream interfaces."""

    def __init__(self, link: GrpcLink, call: Any, address: str, dialled: str) -> None:
        self._link = link
        self._call = call
        self._address = address
        self._dialled = dialled
        self._stamp = link._channels.stamp
        self._accepted = False
        self._has_written = False
        self._is_open = False  # the last write succeeded, and write() is not running
        self._putting: asyncio.Task[bool] | None = None
        self.has_fast_wire: Callable[[], bool] = lambda: False

    def is_superseded(self) -> bool:
        return self.has_fast_wire()

    async def accepted(self) -> bool:
        try:
            if protocol.ACCEPTED in (await self._call.initial_metadata() or ()):
                self._accepted = True
            else:
                await self._call.code()  # the status of the refusal is still on its way
        except grpc.aio.AioRpcError:
            return False
        except asyncio.CancelledError:
            if being_cancelled():
                raise
            return False
        return self._accepted

    async def is_proxied(self) -> bool:
        return shows_proxy(await self._call.initial_metadata())

    async def read(self) -> Any | None:
        cancellations = _cancellations()
        try:
            response = await self._call.read()
        except grpc.aio.AioRpcError as error:
            if _cancellations() > cancellations:  # gRPC swallows one that comes while a stream fails to open
                raise asyncio.CancelledError from None
            raise self._link._ended(error, self._address, self._stamp, accepted=self._accepted) from error
        except asyncio.CancelledError:
            if being_cancelled():
                raise
            raise self._link._cancelled(self._call, self._address, "stream") from None
        self._link._watch.heard(self._dialled)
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
        writing = self._call.write(request)
        if not self._has_written:  # gRPC never ends a write whose stream is cancelled while it connects
            self._has_written = True
            writing = spawn(writing)
            self._call.add_done_callback(lambda _: writing.cancel())
        try:
            await writing
        except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
            return False
        except asyncio.CancelledError:
            if being_cancelled():
                raise
            return False
        return True

    def cancel(self) -> None:
        self._call.cancel()


def _cancellations() -> int:
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()


def from_rpc(error: grpc.aio.AioRpcError, address: str) -> QuorumlogError:
    """Return the error for a failed call to `address`, with the gRPC error as its cause."""
    info = error_info(error)
    if info is not None:
        translated = refusal(info.reason, error.details() or "", info.metadata, address)
    elif _TOO_MANY_CALLS in (error.details() or ""):
        cause = "the node has reached limits.concurrent_calls"
        translated = errors.Busy(cause, attempts=[Attempt(address, cause)])
    else:
        cause = cause_of(error.details() or error.code().name)
        kind = _BY_STATUS.get(error.code(), QuorumlogError)
        hint = _UNKNOWN_METHOD if kind is errors.Unsupported else ""
        translated = kind(cause, attempts=[Attempt(address, cause)], hint=hint)
    translated.__cause__ = error
    return translated


def error_info(error: grpc.aio.AioRpcError) -> ErrorInfo | None:
    """Return the error details that a node attached, or None if gRPC or a proxy produced the error."""
    for key, value in error.trailing_metadata() or ():
        if key == error_details.DETAILS_KEY and isinstance(value, bytes):
            unpacked = error_details.unpack(value)
            if unpacked is None:
                return None
            status, info = unpacked
            # A proxy that rewrites the status leaves the node's details beside it.
            is_nodes_own = (status.code, status.message) == (error.code().value[0], error.details())
            return info if is_nodes_own else None
    return None


def leader_of(metadata: Any) -> Leader | None:
    """Return the leader that trailing metadata names, if any."""
    for key, value in metadata or ():
        if key == protocol.LEADER and " " in value:
            node_id, _, address = value.partition(" ")
            return Leader(node_id, address)
    return None
