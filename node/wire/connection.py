"""NodeConnection: a client's connection to the fast wire. Calls run side by side, and end in any order."""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Awaitable, Mapping
from typing import Final, Protocol

from google.protobuf.message import DecodeError

from quorumlog.node.logs.request import begin_request, note_message
from quorumlog.node.observe.call_stats import Calls
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.security.access import Certified
from quorumlog.node.service.call import Caller, UnaryMethod
from quorumlog.node.service.refusal_table import failure_for, refused_for
from quorumlog.node.service.response_budget import ResponseBudget
from quorumlog.node.service.services import Services
from quorumlog.node.wire.call import WireCall, WireStream
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import MIB
from quorumlog.proto.reason import Reason, Status
from quorumlog.proto.wire.connection import WireConnection
from quorumlog.proto.wire.frames import (
    CALL_HEADER,
    METHODS,
    NO_FORWARD,
    PAYLOAD_BYTES_MAX,
    ROOM,
    VERSION,
    BadFrame,
    Frame,
    Kind,
)
from quorumlog.proto.wire.stream import Stream

_HELLO_S: Final = 5.0  # a client that takes longer holds a connection for nothing
_HELLO_BYTES_MAX: Final = 4096
# Requests of one connection that the node has not taken yet. Clients keep to the windows of their streams.
_UNREAD_BYTES_MAX: Final = 64 * MIB
_OK: Final = "OK"
_GONE: Final = "CANCELLED"  # unless the call ends otherwise: the caller is gone
# A client whose machine has vanished is noticed after that time without an answer to the kernel's questions.
_SILENT_S: Final = 30
_PONG_S: Final = 1.0  # clients give up a node after five seconds of silence


class Office(Protocol):
    """What all connections of the port share."""

    node_id: str
    services: Services
    unary: Mapping[str, UnaryMethod]  # those of the services, built once
    budget: ResponseBudget
    calls: Calls

    def enter(self, connection: NodeConnection) -> bool:
        """Return whether there is room for another connection."""

    def leave(self, connection: NodeConnection) -> None:
        """It has ended."""

    def admit_call(self) -> None:
        """Count a call. Raises Refusal (BUSY) if there are too many."""

    def end_call(self) -> None:
        """A call is over."""

    async def sign_in(self, connection: NodeConnection, authorization: str) -> Certified:
        """Return the user of a connection without a certificate. Raises Refusal."""

    def caller(self, method: str, proof: Certified | bytes | None, peer: str) -> Caller:
        """Return the caller of a method. Raises Refusal."""


class NodeConnection(WireConnection):
    """See the module."""

    def __init__(self, office: Office) -> None:
        super().__init__()
        self._splitter.limit = _HELLO_BYTES_MAX  # for strangers
        self.peer = ""  # as gRPC names it
        self._office = office
        self._proof: Certified | bytes | None = None  # a user that has signed in, or a certificate
        self._signing_in: asyncio.Task[None] | None = None
        self.is_stranger = False  # it has no certificate, and has not signed in yet
        self._hello: service_pb2.WireHello | None = None
        self._patience: asyncio.TimerHandle | None = None
        self._tasks: dict[int, asyncio.Task[None]] = {}  # by number of the call
        self._streams: dict[int, Stream] = {}
        self._told: tuple[str, str] | None = None  # the leader that the client knows of
        self._is_midway = False  # the last bytes completed no frame
        self._pong_s = 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio."""
        super().connection_made(transport)
        self.peer = _name_of(transport.get_extra_info("peername"))
        tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object")
        self._proof = tls.getpeercert(binary_form=True) if tls is not None else None
        self.is_stranger = tls is not None and self._proof is None
        _notice_silence(transport.get_extra_info("socket"))
        if not self._office.enter(self):
            self.transport.abort()
            return
        self._patience = asyncio.get_running_loop().call_later(_HELLO_S, self.transport.abort)

    def data_received(self, data: bytes) -> None:
        """See asyncio. The client's pings wait behind a large request that trickles in: answer unasked."""
        self._is_midway, was_midway = True, self._is_midway
        now_s = time.monotonic()
        if not was_midway:
            self._pong_s = now_s + _PONG_S
        elif now_s >= self._pong_s and self._hello is not None:
            self._pong_s = now_s + _PONG_S
            self.send(Kind.PONG, 0)
        super().data_received(data)

    def received(self, frame: Frame) -> None:
        """See WireConnection."""
        kind, number, payload = frame
        self._is_midway = False
        if kind == Kind.MESSAGE:
            if (stream := self._streams.get(number)) is not None:
                stream.arrived(payload)
                if self.unread_bytes > _UNREAD_BYTES_MAX:
                    raise BadFrame("the client sends beyond its windows")
        elif kind in (Kind.CALL, Kind.OPEN):
            self._begin(kind, number, payload)
        elif kind == Kind.ROOM:
            if (stream := self._streams.get(number)) is not None and len(payload) == ROOM.size:
                stream.granted(*ROOM.unpack(payload))
        elif kind == Kind.END:
            if (stream := self._streams.get(number)) is not None:
                stream.end()
        elif kind == Kind.CANCEL:
            if (task := self._tasks.get(number)) is not None:
                task.cancel()
        elif kind == Kind.PING:
            self.send(Kind.PONG, 0)
        elif kind == Kind.HELLO:
            self._greeted(payload)
        else:
            raise BadFrame(f"kind {kind}")

    def lost(self, why: str) -> None:
        """See WireConnection."""
        if self._patience is not None:
            self._patience.cancel()
        if self._signing_in is not None:
            self._signing_in.cancel()
        for stream in self._streams.values():
            stream.close()
        for task in self._tasks.values():
            task.cancel()
        self._office.leave(self)

    def pause_writing(self) -> None:
        """See asyncio: a client that reads no responses may send no requests."""
        super().pause_writing()
        self.transport.pause_reading()

    def resume_writing(self) -> None:
        """See asyncio."""
        if self.is_full and not self.transport.is_closing():
            self.transport.resume_reading()
        super().resume_writing()

    @property
    def tasks(self) -> list[asyncio.Task[None]]:
        """The calls under way."""
        return list(self._tasks.values())

    def _greeted(self, payload: bytes) -> None:
        try:
            hello = service_pb2.WireHello.FromString(payload)
        except DecodeError as error:
            raise BadFrame("no hello") from error
        if hello.version != VERSION:
            raise BadFrame(f"version {hello.version}")
        if hello.node_id not in ("", self._office.node_id):
            raise BadFrame(f"this is not {hello.node_id}")  # its port belongs to another one now
        authorization, hello.authorization = hello.authorization, ""
        if not self.is_stranger:
            self._welcome(hello)
        elif self._signing_in is None:
            self._signing_in = asyncio.create_task(self._sign_in(hello, authorization))
        else:
            raise BadFrame("a second hello before the welcome")

    async def _sign_in(self, hello: service_pb2.WireHello, authorization: str) -> None:
        """A connection has one attempt. Until it succeeds, frames stay small and no call begins."""
        try:
            self._proof = await self._office.sign_in(self, authorization)
        except Refusal as refusal:
            self.send(Kind.REFUSED, 0, failure_for(refusal.refused).SerializeToString())
            self.transport.close()
        else:
            self.is_stranger = False
            self._welcome(hello)

    def _welcome(self, hello: service_pb2.WireHello) -> None:
        self._hello = hello
        self._splitter.limit = PAYLOAD_BYTES_MAX
        self.send(Kind.HELLO, 0)
        if self._patience is not None:
            self._patience.cancel()
            self._patience = None

    # Calls.

    def _begin(self, kind: int, number: int, payload: bytes) -> None:
        if self._hello is None or len(payload) < CALL_HEADER.size or number in self._tasks:
            raise BadFrame("a call out of place")
        if kind == Kind.CALL:
            work = self._answer(number, payload)
        else:  # messages may follow at once
            stream = self._streams[number] = Stream(self, number)
            work = self._serve(number, payload, stream)
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[number] = task
        self.unread_bytes += len(payload)
        task.add_done_callback(lambda _: self._forget(number, len(payload)))  # also if it never began

    def _forget(self, number: int, size: int) -> None:
        del self._tasks[number]
        self.unread_bytes -= size
        if (stream := self._streams.pop(number, None)) is not None:
            stream.abandon()

    async def _answer(self, number: int, payload: bytes) -> None:
        """Do a call with one response."""
        method_number, flags, timeout_ms = CALL_HEADER.unpack_from(payload)
        method = METHODS.get(method_number, "")
        began_s, code = time.perf_counter(), _GONE
        call: WireCall | None = None
        request = payload[CALL_HEADER.size :]
        begin_request()
        note_message(request)
        try:
            self._admit()
            work = self._office.unary.get(method)
            if work is None:
                raise _unknown(method_number)
            caller = self._office.caller(method, self._proof, self.peer)
            call = WireCall(
                caller, self.peer, self._office.budget, timeout_ms, may_forward=not flags & NO_FORWARD
            )
            response = await work(request, call)
            self._tell_leader()
            self.send(Kind.RESPONSE, number, response)
            if self.is_full:
                with call.holding(len(response)):
                    await self.drained()
            code = _OK
        except Exception as error:  # noqa: BLE001 - the boundary: refused_for knows each, or logs it
            code = self._refuse(number, error)
        finally:
            if call is not None:
                call.release()
            self._office.end_call()
            self._office.calls.answered(method.rpartition("/")[2], code, time.perf_counter() - began_s)

    async def _serve(self, number: int, payload: bytes, stream: Stream) -> None:
        """Do a stream."""
        method_number, flags, timeout_ms = CALL_HEADER.unpack_from(payload)
        method = METHODS.get(method_number, "")
        name, code = method.rpartition("/")[2], _GONE
        call: WireStream | None = None
        begin_request()
        self._office.calls.opened(name)
        try:
            self._admit()
            caller = self._office.caller(method, self._proof, self.peer)
            call = WireStream(
                stream, caller, self.peer, self._office.budget, timeout_ms, may_forward=not flags & NO_FORWARD
            )
            await self._run(method, payload[CALL_HEADER.size :], call)
            self._tell_leader()
            self.send(Kind.END, number)
            code = _OK
        except Exception as error:  # noqa: BLE001 - as above
            code = self._refuse(number, error)
        finally:
            if call is not None:
                call.release()
            self._office.end_call()
            self._office.calls.ended(name, code)

    def _run(self, method: str, request: bytes, call: WireStream) -> Awaitable[None]:
        services = self._office.services
        if (answer := services.server_stream.get(method)) is not None:
            return answer(request, call)
        if (both := services.bidirectional.get(method)) is not None:
            return both(call)
        raise _unknown(method)

    def _admit(self) -> None:
        hello = self._hello
        assert hello is not None, "a call comes after the hello"
        self._office.admit_call()
        if self.unread_bytes > _UNREAD_BYTES_MAX:
            raise Refusal(Reason.BUSY, f"{self.unread_bytes >> 20} MiB of requests wait on this connection")
        self._office.services.gate.admit(hello.cluster or None, hello.cluster_id or None)

    def _refuse(self, number: int, error: Exception) -> str:
        refused = refused_for(error)
        self._tell_leader()
        self.send(Kind.REFUSED, number, failure_for(refused).SerializeToString())
        return Status(refused.reason.status).name

    def _tell_leader(self) -> None:
        leader = self._office.services.gate.leader()
        if leader is not None and leader != self._told:
            self._told = leader
            self.send(Kind.LEADER, 0, " ".join(leader).encode())


def _unknown(method: object) -> Refusal:
    return Refusal(Reason.UNSUPPORTED, f"method {method!r}: this node does not have it")


def _name_of(address: object) -> str:
    """Return a peer's address as gRPC writes it, so that quotas and logs know one name."""
    if not isinstance(address, tuple):
        return "unknown"
    host, port = address[:2]
    return f"ipv6:%5B{host}%5D:{port}" if ":" in host else f"ipv4:{host}:{port}"


def _notice_silence(sock: socket.socket | None) -> None:
    """Have the kernel end the connection of a machine that has vanished."""
    if sock is None:
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (("TCP_KEEPIDLE", _SILENT_S), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3)):
        if (option := getattr(socket, name, None)) is not None:
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
    if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
        sock.setsockopt(socket.IPPROTO_TCP, option, _SILENT_S * 1000)
