"""What a gRPC connection does differently if it ends at an HTTP proxy, such as nginx with `grpc_pass`.

To such a proxy a whole stream is one request body. nginx resets a stream after 1 MiB, or after 60 idle
seconds, just as it does when the node dies. So a failure explains nothing, and leaves a write's outcome
unknown. The client therefore avoids both limits, and probes before it sends a request that exceeds the first.

The proxy also chooses a node for each call, so a ping says nothing about the node of a stream.
"""

from __future__ import annotations

import asyncio
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import grpc.aio
from google.protobuf.any_pb2 import Any as AnyMessage
from google.protobuf.message import Message
from grpc_health.v1.health_pb2 import HealthCheckRequest

from quorumlog.client.base.errors import Attempt, QuorumlogError, RecordTooLarge, TransactionTooLarge
from quorumlog.client.connection.address_book import SLOTS
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ProduceStream, Response, transfer_s
from quorumlog.client.connection.silence import DEAD_S, Stake
from quorumlog.client.connection.targets import first_answer
from quorumlog.client.grpc.channels import Channels
from quorumlog.client.grpc.transport import GrpcRequest, GrpcStream, GrpcTransport
from quorumlog.client.transport.base import Owner, Watched
from quorumlog.client.transport.lazy_stream import LazyStream
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MIB, NODE
from quorumlog.proto.service_pb2 import TransactRequest
from quorumlog.proto.tasks import spawn

_BODY_BYTES: Final = MIB  # the default of nginx's client_max_body_size
_IDLE_S: Final = 30.0  # half of nginx's default timeouts
_PREFIX_BYTES: Final = 5  # gRPC's, before each message
_PROBE_S: Final = 5.0
_FLUSH_PAUSES_S: Final = (0.01, 0.03, 0.1, 0.3, 1.0)  # after these, keepalive pings do it


class ProxyAwareTransport(GrpcTransport):
    """Is a plain GrpcTransport unless the handshake's response has come through a proxy."""

    def __init__(self, owner: Owner, channels: Channels, channel: grpc.aio.Channel) -> None:
        super().__init__(owner, channels, channel)
        self._passed_bytes = _BODY_BYTES - _PREFIX_BYTES
        self._upstreams: dict[str, _Upstream] = {}  # by node id

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        if self.is_proxied and isinstance(request, TransactRequest):
            deadline = Deadline.after(timeout_s)
            await self.check_size(request.ByteSize(), TransactionTooLarge, timeout_s)
            timeout_s = max(deadline.left_s, 0.001)
        return await super().call(target, request, timeout_s)

    def open(self, target: Target, method: Method, request: bytes | None) -> ProduceStream:
        if not self.is_proxied:
            return self.open_call(target, method, request)

        def open_call() -> GrpcStream:
            stream = self.open_call(target, method, request)
            self._tasks.start(self._await_headers(stream))
            return stream

        async def open_writable() -> ProduceStream:
            first = await _first_accepted(open_call)
            return RenewingStream(self, first, open_call) if method is Method.PRODUCE_STREAM else first

        if (
            request is not None or method is Method.FETCH_STREAM
        ):  # its reader hedges, and sends a request first
            return open_call()
        return LazyStream(self.address, open_writable())

    async def check_size(self, size: int, kind: type[QuorumlogError], timeout_s: float) -> None:
        """Raise `kind` if the proxy refuses requests of `size` bytes."""
        if size <= self._passed_bytes:
            return
        try:
            await self.call_unwatched(_padded(size), timeout_s)
            self._passed_bytes = size
        except QuorumlogError as failure:
            # gRPC maps HTTP 413 to UNKNOWN, and a proxy's 502 to 504 for a failed node to UNAVAILABLE.
            status = failure.cause
            if isinstance(status, grpc.aio.AioRpcError) and status.code() is grpc.StatusCode.UNKNOWN:
                cause = f"a proxy refuses requests of {size} bytes"
                hint = "raise the proxy's limit (nginx: client_max_body_size 0), or write less at a time"
                error = kind(cause, attempts=[Attempt(self.address, cause)], hint=hint)
                error.unsent = True
                raise error from None

    async def _await_headers(self, stream: GrpcStream) -> None:
        flushing = self._tasks.start(self._flush())
        rpc = stream.rpc
        try:
            node_id = (await rpc.initial_metadata()).get(NODE)
        finally:
            flushing.cancel()
        # Writes and group members have timeouts of their own, but a reader would wait forever.
        if node_id and stream.stake in (Stake.READ, Stake.PINNED) and (owner := self._owner()) is not None:
            self._upstreams.setdefault(node_id, _Upstream(owner, node_id)).add(rpc)

    async def _flush(self) -> None:
        """With TLS, nginx holds a stream's headers back until it has something else to send."""
        for pause_s in _FLUSH_PAUSES_S:
            await asyncio.sleep(pause_s)
            self._tasks.start(self._nudge())

    async def _nudge(self) -> None:
        """Send a health check, and let it run: only its own timeouts make nginx take a node out."""
        with suppress(QuorumlogError):
            await self.call_unwatched(HealthCheckRequest(), _PROBE_S)


class _Upstream(Watched):
    """The readers of one node behind the proxy. Only its peers can ping it, so that is done rarely."""

    def add(self, rpc: Any) -> None:
        reading = GrpcRequest(weakref.proxy(rpc), Stake.IDLE)
        self.watch(reading)
        rpc.add_done_callback(lambda _: self.unwatch(reading))

    def ping(self) -> None:
        self._tasks.start(self._ask_peers())

    async def _ask_peers(self) -> None:
        with suppress(QuorumlogError):
            if (owner := self._owner()) is not None:
                await owner.vouch_for(self.node_id, DEAD_S)
                self.heard += 1


async def _first_accepted(open_call: Callable[[], GrpcStream]) -> GrpcStream:
    """Hedge the opening of a stream, because the proxy may choose a frozen node. It may be a refused one."""
    losers: list[GrpcStream] = []

    async def attempt() -> GrpcStream:
        losers.append(stream := open_call())
        await stream.accepted()
        return stream

    try:
        winner = await first_answer(lambda: attempt() if len(losers) < SLOTS else None, lambda _: True)
        losers.remove(winner)
    finally:
        for each in losers:
            each.cancel()
    return winner


def _padded(size: int) -> HealthCheckRequest:
    """Return a health check of `size` bytes. They are in field 2, which it lacks and a node skips."""
    framing = AnyMessage(value=bytes(size)).ByteSize() - size
    return HealthCheckRequest.FromString(AnyMessage(value=bytes(size - framing)).SerializeToString())


class RenewingStream(ProduceStream):
    """A produce stream that continues on a new call before a proxy would end the current one.

    - A call is replaced only when all its requests have responses, which keeps their order.
    - Nothing is written after a failure. So if no response is outstanding then, the error is `unsent`.
    """

    def __init__(
        self, transport: ProxyAwareTransport, first: GrpcStream, open_call: Callable[[], GrpcStream]
    ) -> None:
        self._transport = transport
        self._open_call = open_call
        self._call = first
        self._written_bytes = 0  # on this call
        self._written_s = time.monotonic()
        self._outstanding = 0
        self._progress = asyncio.Event()  # set by each response
        self._has_ended = False
        self._refusal: QuorumlogError | None = None
        self._preparing: asyncio.Task[bool] | None = None  # a write that has to wait

    def is_superseded(self) -> bool:
        return self._call.is_superseded()

    async def accepted(self) -> bool:
        return await self._call.accepted()

    async def read(self) -> Any | None:
        while True:
            call = self._call
            try:
                response = await call.read()
            except QuorumlogError as error:
                if call is not self._call:
                    continue
                self.cancel()
                if self._refusal is not None:
                    raise self._refusal from None
                error.unsent = not self._outstanding
                raise
            if call is self._call:
                self._outstanding -= 1
                self._progress.set()
                return response

    @property
    def is_free(self) -> bool:
        return self._call.is_free and (self._preparing is None or self._preparing.done())

    def put(self, request: bytes) -> None:
        if self._fits(request):
            self._count(request)
            self._call.put(request)
        else:
            self._preparing = spawn(self._prepare_and_write(request))

    async def write(self, request: bytes) -> bool:
        if not await self._prepared():
            return False
        if self._fits(request):
            self._count(request)
            return await self._call.write(request)
        self._preparing = spawn(self._prepare_and_write(request))
        return await self._prepared()

    def cancel(self) -> None:
        self._has_ended = True
        self._call.cancel()
        if self._preparing is not None:
            self._preparing.cancel()

    def _fits(self, request: bytes) -> bool:
        size = self._written_bytes + _PREFIX_BYTES + len(request)
        return size <= _BODY_BYTES and time.monotonic() < self._written_s + _IDLE_S

    def _count(self, request: bytes) -> None:
        self._outstanding += 1
        self._written_bytes += _PREFIX_BYTES + len(request)
        self._written_s = time.monotonic()

    async def _prepared(self) -> bool:
        """Wait for the write that had to wait, if any. Return whether the stream is still open."""
        if self._preparing is not None and not self._preparing.done():
            await asyncio.wait([self._preparing])
        return not self._has_ended and (self._preparing is None or self._preparing.result())

    async def _prepare_and_write(self, request: bytes) -> bool:
        if not await self._renew(len(request)):
            return False
        self._count(request)
        return await self._call.write(request)

    async def _renew(self, size: int) -> bool:
        """Replace the call, and return whether the new one takes a request of `size` bytes."""
        while self._outstanding:
            self._progress.clear()
            await self._progress.wait()
        old = self._call
        try:
            await self._transport.check_size(size, RecordTooLarge, _PROBE_S + transfer_s(size))
            self._call = await _first_accepted(self._open_call)
        except QuorumlogError as error:
            self._refusal = error
            return False
        finally:
            old.cancel()
        self._written_bytes = 0
        return await self.accepted()
