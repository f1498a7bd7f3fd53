"""Keeps writes within the limits of an HTTP proxy, such as nginx with `grpc_pass`.

To such a proxy a whole stream is one request body. nginx resets a stream after 1 MiB, or after 60 idle
seconds, just as it does when the node dies. So a failure explains nothing, and leaves a write's outcome
unknown. The client therefore avoids both limits, and probes before it sends a request that exceeds the first.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, Protocol

import grpc.aio
from google.protobuf.any_pb2 import Any as AnyMessage
from grpc_health.v1.health_pb2 import HealthCheckRequest

from quorumlog.client.base.errors import Attempt, QuorumlogError, RecordTooLarge
from quorumlog.client.connection.link import ProduceStream, being_cancelled, transfer_s
from quorumlog.proto.protocol import MIB
from quorumlog.proto.tasks import spawn

_BODY_BYTES: Final = MIB  # the default of nginx's client_max_body_size
_IDLE_S: Final = 30.0  # half of nginx's default timeouts
_PREFIX_BYTES: Final = 5  # gRPC's, before each message
_PROBE_S: Final = 5.0
_FLUSH_PAUSES_S: Final = (0.01, 0.03, 0.1, 0.3, 1.0)  # after these, keepalive pings do it


def shows_proxy(headers: Any) -> bool:
    """Return whether a response has headers that an HTTP proxy adds, and that no node sends."""
    return any(name in ("server", "date") for name, _ in headers or ())


class Prober:
    """Sends health checks to an address that may be a proxy."""

    def __init__(self, address: str, check_health: Callable[[HealthCheckRequest, float], Any]) -> None:
        """`check_health(request, timeout_s)` starts a gRPC call on the connection for streams."""
        self._address = address
        self._check_health = check_health
        self._passed_bytes: float = _BODY_BYTES - _PREFIX_BYTES

    async def check_size(self, size: int, kind: type[QuorumlogError] = RecordTooLarge) -> None:
        """Raise `kind` if a proxy refuses requests of `size` bytes."""
        if size > self._passed_bytes and await self._is_refused(size):
            cause = f"a proxy refuses requests of {size} bytes"
            hint = "raise the proxy's limit (nginx: client_max_body_size 0), or write less at a time"
            error = kind(cause, attempts=[Attempt(self._address, cause)], hint=hint)
            error.unsent = True
            raise error

    async def flushing(self, headers: Awaitable[bool]) -> bool:
        """Await a stream's headers. With TLS, nginx holds them back until it has something else to send."""
        flushing = spawn(self._flush())
        try:
            return await headers
        finally:
            flushing.cancel()

    async def _flush(self) -> None:
        with suppress(grpc.aio.AioRpcError, QuorumlogError):
            for pause_s in _FLUSH_PAUSES_S:
                await asyncio.sleep(pause_s)
                if not await self._is_proxy():
                    return

    async def _is_proxy(self) -> bool:
        call = self._check_health(HealthCheckRequest(), _PROBE_S)
        await call
        return shows_proxy(await call.initial_metadata())

    async def _is_refused(self, size: int) -> bool:
        is_proxy = False
        try:
            is_proxy = await self._is_proxy()
            if is_proxy:
                await self._check_health(_padded(size), _PROBE_S + transfer_s(size))
            self._passed_bytes = size if is_proxy else math.inf
        except grpc.aio.AioRpcError as error:
            # gRPC maps HTTP 413 to UNKNOWN, and a proxy's 502 to 504 for a failed node to UNAVAILABLE.
            return is_proxy and error.code() is grpc.StatusCode.UNKNOWN
        except asyncio.CancelledError:
            if being_cancelled():
                raise
        return False


def _padded(size: int) -> HealthCheckRequest:
    """Return a health check of `size` bytes. They are in field 2, which it lacks and a node skips."""
    framing = AnyMessage(value=bytes(size)).ByteSize() - size
    return HealthCheckRequest.FromString(AnyMessage(value=bytes(size - framing)).SerializeToString())


class Call(ProduceStream, Protocol):
    """A produce stream that is a single gRPC call."""

    async def is_proxied(self) -> bool:
        """Wait for the response headers, and return whether they came through an HTTP proxy."""


class RenewingStream(ProduceStream):
    """A produce stream that continues on a new call before a proxy would end the current one.

    - A call is replaced only when all its requests have responses, which keeps their order.
    - Nothing is written after a failure. So if no response is outstanding then, the error is `unsent`.
    """

    def __init__(self, open_call: Callable[[], Call], prober: Prober) -> None:
        self.has_fast_wire: Callable[[], bool] = lambda: False
        self._open_call = open_call
        self._prober = prober
        self._call = open_call()
        self._written_bytes = 0  # on this call
        self._written_s = time.monotonic()
        self._is_direct = False  # False while that is unknown
        self._outstanding = 0
        self._progress = asyncio.Event()  # set by each response
        self._has_ended = False
        self._refusal: QuorumlogError | None = None
        self._preparing: asyncio.Task[bool] | None = None  # a write that has to wait

    def is_superseded(self) -> bool:
        return self.has_fast_wire()

    async def accepted(self) -> bool:
        return await self._prober.flushing(self._call.accepted())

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
        if self._is_direct:
            return True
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
        self._is_direct = not await self._prober.flushing(self._call.is_proxied())
        if not self._is_direct and not await self._renew(len(request)):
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
            await self._prober.check_size(size)
            self._call = self._open_call()
        except QuorumlogError as error:
            self._refusal = error
            return False
        finally:
            old.cancel()
        self._written_bytes = 0
        return await self.accepted()
