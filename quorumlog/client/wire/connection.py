"""The client side of a fast wire connection."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from google.protobuf.message import DecodeError

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.link import Abandon, Leader, ProduceStream, lost, refusal
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.wire.connection import WireConnection
from quorumlog.proto.wire.frames import CALL_HEADER, MESSAGE, NO_FORWARD, ROOM, BadFrame, Frame, Kind
from quorumlog.proto.wire.stream import Stream, StreamEnded

# Keepalive, while a response is outstanding: after these periods of silence, ping the node, suspect it, and
# close the connection.
_ASK_S: Final = 1.0
_SUSPECT_S: Final = 0.5  # after the ping
_SILENT_S: Final = 5.0
_READ_BYTES: Final = 256 * 1024  # as much as asyncio reads at once


class _Scratch(threading.local):
    """A socket read buffer shared by a thread's connections, to avoid allocating 256 KiB per read."""

    def __init__(self) -> None:
        self.view = memoryview(bytearray(_READ_BYTES))


_scratch = _Scratch()


class ClientConnection(WireConnection, asyncio.BufferedProtocol):
    """A fast wire connection to one node. It calls `ended(connection)` once when it closes."""

    def __init__(self, address: str, hello: bytes, ended: Callable[[ClientConnection], None]) -> None:
        """Set up a fast wire connection, not yet open. `address` identifies the node in error messages."""
        super().__init__()
        self.address = address
        self.leader: Leader | None = None  # as last reported by the node
        self._hello = hello
        self._tell_end = ended
        self._loop = asyncio.get_running_loop()
        self._numbers = 0
        self._calls: dict[int, asyncio.Future[bytes]] = {}
        self._deadlines_s: dict[int, float] = {}  # of the calls
        self._expiry: asyncio.TimerHandle | None = None  # one for all calls: a timer for each costs more
        self._expiry_s = math.inf  # when it fires
        self._streams: dict[int, ClientStream] = {}
        self.on_silence: Callable[[str, Abandon], None] = lambda address, abandon: None
        self._leader_calls: set[int] = set()
        self._heard_s = self._asked_s = 0.0
        self._watch: asyncio.TimerHandle | None = None
        self._welcome: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._why: QuorumlogError | None = None  # the error that closed the connection

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.send_hello(self._hello)

    def send_hello(self, hello: bytes) -> None:
        """Send the HELLO frame, which names this client and the expected cluster."""
        self.send(Kind.HELLO, 0, hello)

    async def wait_for_hello(self) -> None:
        """Wait for the node's HELLO. Raises ConnectionError."""
        await self._welcome

    @property
    def is_open(self) -> bool:
        """Whether new calls can be started."""
        return self._why is None and not self.transport.is_closing()

    async def call(self, method: int, request: bytes, timeout_s: float, *, no_forward: bool) -> bytes:
        """Send a request and return its response. Raises QuorumlogError."""
        number = self._next_number()
        answered = self._calls[number] = self._loop.create_future()
        self.send(Kind.CALL, number, _request(method, request, timeout_s, no_forward=no_forward))
        self._keep_watch()
        if no_forward:
            self._leader_calls.add(number)
        deadline_s = self._deadlines_s[number] = self._loop.time() + timeout_s
        if deadline_s < self._expiry_s:
            self._expire_at(deadline_s)
        try:
            response: bytes = await answered
            return response
        except asyncio.CancelledError:
            self.send(Kind.CANCEL, number)
            raise
        finally:
            del self._calls[number], self._deadlines_s[number]
            self._leader_calls.discard(number)

    def open(
        self, method: int, request: bytes, decode: Callable[[bytes], Any], *, no_forward: bool
    ) -> ClientStream:
        """Open a stream."""
        number = self._next_number()
        stream = self._streams[number] = ClientStream(self, number, decode)
        stream.is_read = method == Method.CONSUME.number
        stream.needs_leader = no_forward and method == Method.JOIN_GROUP.number
        self.send(Kind.OPEN, number, _request(method, request, 0.0, no_forward=no_forward))
        self._keep_watch()
        return stream

    def forget(self, number: int) -> None:
        """Unregister a stream that is no longer needed."""
        if self._streams.pop(number, None) is not None:
            self.send(Kind.CANCEL, number)

    def abort_threadsafe(self) -> None:
        """Close the socket from any thread."""
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(self.transport.abort)

    def close(self, why: QuorumlogError) -> None:
        """Close the connection, failing all calls and streams in flight."""
        if self._why is None:
            self._why = why
            self.transport.close()
            self._end_all(why)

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
            if not self._welcome.done():
                self._welcome.set_result(None)
        elif kind != Kind.PONG:
            raise BadFrame(f"the node sent a frame of unexpected kind {kind}")

    def get_buffer(self, sizehint: int) -> memoryview:
        return _scratch.view

    def buffer_updated(self, nbytes: int) -> None:
        self.data_received(_scratch.view[:nbytes])  # type: ignore[arg-type] # the splitter takes a view

    def data_received(self, data: bytes) -> None:
        """Note the time for the keepalive check, and parse the received bytes into frames."""
        self._heard_s = self._loop.time()
        WireConnection.data_received(self, data)

    def lost(self, why: str) -> None:
        self._why = self._why or lost(self.address, why)
        if not self._welcome.done():
            self._welcome.set_exception(ConnectionError(why))
            self._welcome.exception()  # whoever dialled may have given up
        for timer in (self._watch, self._expiry):
            if timer is not None:
                timer.cancel()
        self._end_all(self._why)
        self._tell_end(self)
        self.ended.set_result(None)

    def _refused(self, number: int, payload: bytes) -> None:
        try:
            failure = service_pb2.Failure.FromString(payload)
        except DecodeError as problem:
            raise BadFrame("the node sent an error response that cannot be decoded") from problem
        error = refusal(failure.reason, failure.message, failure.metadata, self.address)
        if (answered := self._calls.get(number)) is not None and not answered.done():
            answered.set_exception(error)
        if isinstance(error, errors.Unauthenticated):  # streams try again: the certificate may be renewed
            self.close(lost(self.address, error.message))
        elif (stream := self._streams.pop(number, None)) is not None:
            stream.end(error)

    def _end_all(self, why: QuorumlogError) -> None:
        for answered in self._calls.values():
            if not answered.done():
                answered.set_exception(why)
        streams, self._streams = self._streams, {}
        for stream in streams.values():
            stream.end(why)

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
            elif not (answered := self._calls[number]).done():
                self.send(Kind.CANCEL, number)
                cause = "request timed out"
                answered.set_exception(errors.Timeout(cause, attempts=[Attempt(self.address, cause)]))
        if next_s < math.inf:
            self._expire_at(next_s)

    def _next_number(self) -> int:
        self._numbers = self._numbers % (2**32 - 1) + 1
        return self._numbers

    # Keepalive.

    def _keep_watch(self) -> None:
        if self._watch is None:
            loop = asyncio.get_running_loop()
            self._heard_s = loop.time()
            self._watch = loop.call_later(_ASK_S, self._look)

    def _look(self) -> None:
        self._watch = None
        if not self._calls and not self._streams:
            return
        loop = asyncio.get_running_loop()
        silent_s = loop.time() - self._heard_s
        if silent_s >= _SILENT_S:
            self._why = lost(self.address, f"no data from the node for {silent_s:.0f} s")
            self.transport.abort()
            return
        now_s, wait_s = loop.time(), _SUSPECT_S
        if self._asked_s > self._heard_s:
            self.on_silence(self.address, partial(self._abandon, self._heard_s))
        elif silent_s >= _ASK_S:
            self._asked_s = now_s
            self.send(Kind.PING, 0)
        else:
            wait_s = max(_ASK_S - silent_s, _SUSPECT_S / 10)
        self._watch = loop.call_later(wait_s, self._look)

    def _abandon(self, heard_s: float, is_deposed: bool) -> None:
        if self._heard_s != heard_s:
            return
        why = lost(self.address, "no response, while another node responds")
        for number, stream in list(self._streams.items()):
            if stream.is_read or (is_deposed and stream.needs_leader):
                self.forget(number)
                stream.end(why)
        for number in self._leader_calls if is_deposed else ():
            if not self._calls[number].done():
                self.send(Kind.CANCEL, number)
                self._calls[number].set_exception(why)


class ClientStream(ProduceStream):
    """The client's end of a streaming call over the fast wire."""

    def __init__(self, connection: ClientConnection, number: int, decode: Callable[[bytes], Any]) -> None:
        self.stream = Stream(connection, number)
        self._connection = connection
        self._number = number
        self._decode = decode
        self.is_read = self.needs_leader = False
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

    def offer_to(self, take: Callable[[Any], bool]) -> None:

        def offer(message: bytes) -> bool:
            try:
                return take(self._decode(message))
            except Exception:  # noqa: BLE001 - the reader gets the message, and meets the error itself
                return False

        self.stream.offer = offer

    async def write(self, request: bytes) -> bool:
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

    async def feed(self, take: Callable[[Any], None]) -> None:
        """Call `take` with each response, in the loop iteration in which it arrives."""
        await self.stream.feed(lambda message: take(self._decode(message)))

    def cancel(self) -> None:
        self._connection.forget(self._number)
        self.end(lost(self._connection.address, "the stream was cancelled"))

    # For the connection.

    def arrived(self, message: bytes) -> None:
        """Handle a received message."""
        if self._is_accepted is None:
            self.decided(is_accepted=True)
        self.stream.arrived(message)

    def end(self, why: QuorumlogError | None) -> None:
        """End the stream, with an error or normally."""
        self.decided(is_accepted=why is None)
        self.stream.close(why)

    def decided(self, *, is_accepted: bool) -> None:
        """Record whether the node has accepted the stream."""
        if self._is_accepted is None:
            self._is_accepted = is_accepted
            if self._deciding is not None:
                self._deciding.set_result(None)


def _request(method: int, request: bytes, timeout_s: float, *, no_forward: bool) -> bytes:
    timeout_ms = max(1, int(timeout_s * 1000)) if timeout_s else 0
    return CALL_HEADER.pack(method, NO_FORWARD if no_forward else 0, min(timeout_ms, 2**32 - 1)) + request
