"""The client side of a fast wire connection."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from google.protobuf.message import DecodeError, Message

from quorumlog.client.base import causes, errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Leader, Response, lost, refusal
from quorumlog.client.grpc.methods import CALLS, DECODERS
from quorumlog.client.transport.base import Owner, Pending, Transport, TransportStream
from quorumlog.client.transport.tcp import Handshaking
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_PATH, Method
from quorumlog.proto.wire.connection import WireConnection
from quorumlog.proto.wire.frames import CALL_HEADER, MESSAGE, NO_FORWARD, ROOM, BadFrame, Frame, Kind
from quorumlog.proto.wire.stream import Stream, StreamEnded

_CLOSE_S: Final = 0.2  # for the last frames, and the round trip that ends TLS
_READ_BYTES: Final = 256 * 1024  # as much as asyncio reads at once


class _Scratch(threading.local):
    """A socket read buffer shared by a thread's connections, to avoid allocating 256 KiB per read."""

    def __init__(self) -> None:
        self.view = memoryview(bytearray(_READ_BYTES))


_scratch = _Scratch()


class ClientConnection(WireConnection, Handshaking, Transport, asyncio.BufferedProtocol):
    """A fast wire connection to one node. Any other node ends the handshake."""

    def __init__(self, owner: Owner, node_id: str, hello: service_pb2.WireHello) -> None:
        WireConnection.__init__(self)
        Transport.__init__(self, owner, node_id)
        Handshaking.__init__(self)
        self.leader: Leader | None = None  # as last reported by the node
        self.release = ""  # of the node, from its hello; 0.8.0 and older ones name none
        self._hello = hello
        self._numbers = 0
        self._calls: dict[int, Pending] = {}
        self._deadlines_s: dict[int, float] = {}  # of the calls
        self._expiry: asyncio.TimerHandle | None = None  # one for all calls: a timer for each costs more
        self._expiry_s = math.inf  # when it fires
        self._streams: dict[int, ClientStream] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.send_hello()

    def send_hello(self) -> None:
        """Send the HELLO frame, which names this client, the node and the expected cluster."""
        hello = service_pb2.WireHello(node_id=self.node_id)
        hello.MergeFrom(self._hello)
        self.send(Kind.HELLO, 0, hello.SerializeToString())

    def ping(self) -> None:
        self.send(Kind.PING, 0)

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        path, decode = CALLS[request.DESCRIPTOR.full_name]
        number = self._next_number()
        self.send(Kind.CALL, number, _request(BY_PATH[path], request.SerializeToString(), timeout_s, target))
        answered = self._calls[number] = Pending(loop=self._loop)
        answered.stake = target.stake
        self.watch(answered)
        deadline_s = self._deadlines_s[number] = self._loop.time() + timeout_s
        if deadline_s < self._expiry_s:
            self._expire_at(deadline_s)
        try:
            return Response(decode(await answered), self.leader)
        except (asyncio.CancelledError, QuorumlogError) as error:
            if not (isinstance(error, QuorumlogError) and error.answered):
                self.send(Kind.CANCEL, number)
            raise
        finally:
            del self._calls[number], self._deadlines_s[number]
            self.unwatch(answered)

    def open(self, target: Target, method: Method, request: bytes | None) -> ClientStream:
        number = self._next_number()
        stream = self._streams[number] = ClientStream(self, target, method, number)
        self.send(Kind.OPEN, number, _request(method, request or b"", 0.0, target))
        return stream

    def forget(self, number: int) -> None:
        """Unregister a stream that is no longer needed."""
        if self._streams.pop(number, None) is not None:
            self.send(Kind.CANCEL, number)

    def abort_threadsafe(self) -> None:
        """Close the socket from any thread."""
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(self.transport.abort)

    def _disconnect(self) -> None:
        if not self.disconnected.done():
            self.transport.close()
            timer = self._loop.call_later(_CLOSE_S, self.transport.abort)
            self.disconnected.add_done_callback(lambda _: timer.cancel())

    def received(self, frame: Frame) -> None:
        kind, number, payload = frame
        if kind == MESSAGE:
            if (stream := self._streams.get(number)) is not None:
                stream.arrived(payload)
        elif kind == Kind.RESPONSE:
            if (answered := self._calls.get(number)) is not None and not answered.done():
                answered.set_result(payload)
        elif kind == Kind.ROOM:
            if (stream := self._streams.get(number)) is not None:
                stream.stream.on_window_update(*ROOM.unpack(payload))
        elif kind == Kind.REFUSED:
            self._refused(number, payload)
        elif kind == Kind.ACCEPTED:
            if (stream := self._streams.get(number)) is not None:
                stream.decided(is_accepted=True)
        elif kind == Kind.END:
            if (stream := self._streams.pop(number, None)) is not None:
                stream.end(None)
        elif kind == Kind.LEADER:
            node_id, _, address = payload.decode().partition(" ")
            self.leader = Leader(node_id, address)
        elif kind == Kind.HELLO:
            self._greeted(payload)
        elif kind != Kind.PONG:
            raise BadFrame(f"the node sent a frame of unexpected kind {kind}")

    def get_buffer(self, sizehint: int) -> memoryview:
        return _scratch.view

    def buffer_updated(self, nbytes: int) -> None:
        self.data_received(_scratch.view[:nbytes])  # type: ignore[arg-type] # the splitter takes a view

    def data_received(self, data: bytes) -> None:
        self.heard += 1
        WireConnection.data_received(self, data)

    def lost(self, why: str) -> None:
        self.end_handshake(why or causes.CLOSED_BY_PEER)
        if self._expiry is not None:
            self._expiry.cancel()
        self.disconnected.set_result(None)
        self.close(lost(self.address, why))

    def _greeted(self, payload: bytes) -> None:
        try:
            self.release = service_pb2.WireHello.FromString(payload).release
        except DecodeError as problem:
            raise BadFrame("the node sent a hello that cannot be decoded") from problem
        self.end_handshake()

    def _refused(self, number: int, payload: bytes) -> None:
        try:
            failure = service_pb2.Failure.FromString(payload)
        except DecodeError as problem:
            raise BadFrame("the node sent an error response that cannot be decoded") from problem
        error = refusal(failure.reason, failure.message, failure.metadata, self.address)
        if (answered := self._calls.get(number)) is not None:
            answered.abort(error)
        elif (stream := self._streams.pop(number, None)) is not None:
            stream.end(self.refused(error))

    def _expire_at(self, deadline_s: float) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry, self._expiry_s = self._loop.call_at(deadline_s, self._expire), deadline_s

    def _expire(self) -> None:
        """Fail the calls that have timed out, and set the timer for the next deadline."""
        now_s, next_s = max(self._loop.time(), self._expiry_s), math.inf  # a timer may fire slightly early
        self._expiry, self._expiry_s = None, math.inf
        for number, deadline_s in self._deadlines_s.items():
            if deadline_s > now_s:
                next_s = min(next_s, deadline_s)
            else:
                self._calls[number].abort(lost(self.address, causes.TIMED_OUT, errors.Timeout))
        if next_s < math.inf:
            self._expire_at(next_s)

    def _next_number(self) -> int:
        self._numbers = self._numbers % (2**32 - 1) + 1
        return self._numbers


class ClientStream(TransportStream):
    """The client's end of a streaming call over the fast wire."""

    _transport: ClientConnection

    def __init__(self, connection: ClientConnection, target: Target, method: Method, number: int) -> None:
        super().__init__(connection, target, method)
        self.stream = Stream(connection, number)
        self._number = number
        self._decode = DECODERS[method]
        self._is_accepted: bool | None = None  # None: the node has not decided yet
        self._deciding: asyncio.Future[None] | None = None

    async def accepted(self) -> bool:
        if self._is_accepted is None:
            self._deciding = self._deciding or asyncio.get_running_loop().create_future()
            await asyncio.shield(self._deciding)
        return bool(self._is_accepted)

    async def read(self) -> Any | None:
        message = await self.stream.read()
        return None if message is None else self._decode(message)

    async def write(self, request: bytes) -> bool:
        self._note_request()
        try:
            if not self.stream.is_free:  # put() has filled it
                await self.stream.wait_writable()
            await self.stream.write(request)
        except StreamEnded:
            return False
        return True

    @property
    def is_free(self) -> bool:
        return self.stream.is_free

    def put(self, request: bytes) -> None:
        self.stream.put(request)
        self._note_request()

    async def feed(self, take: Callable[[Any], None]) -> None:
        """Call `take` with each response, in the loop iteration in which it arrives."""
        await self.stream.feed(lambda message: take(self._decode(message)))

    def abort(self, why: QuorumlogError) -> None:
        self._transport.forget(self._number)
        self.end(why)

    # For the connection.

    def arrived(self, message: bytes) -> None:
        """Handle a received message."""
        if self._is_accepted is None:
            self.decided(is_accepted=True)
        self._note_response()
        self.stream.arrived(message)

    def end(self, why: QuorumlogError | None) -> None:
        """End the stream, with an error or normally."""
        self.decided(is_accepted=why is None)
        self.stream.close(why)
        self._transport.unwatch(self)

    def decided(self, *, is_accepted: bool) -> None:
        """Record whether the node has accepted the stream."""
        if self._is_accepted is None:
            self._is_accepted = is_accepted
            if self._deciding is not None:
                self._deciding.set_result(None)


def _request(method: Method, request: bytes, timeout_s: float, target: Target) -> bytes:
    timeout_ms = max(1, int(timeout_s * 1000)) if timeout_s else 0
    flags = NO_FORWARD if target.no_forward else 0
    return CALL_HEADER.pack(method.number, flags, min(timeout_ms, 2**32 - 1)) + request
