"""Selection of the transport for each node.

The first request to a node uses gRPC. A node advertises its fast wire address in its status, and the link
connects to it in the background. Requests use gRPC until that succeeds, which may be never if a firewall
allows only one port. Once it succeeds, gRPC streams report that they are superseded, and are reopened.

In a forked child or under gevent, grpcio may be unusable. Then only that first request uses gRPC's protocol,
without grpcio, and all others wait for the fast wire.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from quorumlog.client.base import causes, errors, forking
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.dialling import dial, ssl_context
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Abandon, ProduceStream, Response, ResponseStream, lost
from quorumlog.client.connection.tls import Tls, authorization_of
from quorumlog.client.grpc.channels import can_use_grpc, use_grpc
from quorumlog.client.grpc.link import GrpcLink, GrpcStream
from quorumlog.client.grpc.methods import CALLS, STREAMS
from quorumlog.client.wire.connection import ClientConnection
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import BY_PATH, Method
from quorumlog.proto.tasks import spawn
from quorumlog.proto.wire.frames import VERSION

log = logging.getLogger("quorumlog.client")

_DIAL_S: Final = 5.0  # with TLS four round trips, while records may fill the link
_AGAIN_S: Final = 5.0  # the delay after a failed connection attempt
_STARTING_S: Final = 1.0  # before a process without gRPC concludes that a node has no fast wire
_LATE_S: Final = 0.2  # how long calls wait for the first connection that is being made


class WireLink:
    """A Link that uses the fast wire for nodes that offer it, and gRPC for the others."""

    def __init__(self, client_id: str, tls: Tls | None) -> None:
        """Load the TLS credentials, if any. Raises UnknownOption if their files cannot be read."""
        self._slow = GrpcLink(client_id, tls)
        self._client_id = client_id
        self._tls = tls
        self._cluster = ("", b"")  # name and birth id of the one that is expected; empty: any
        self._wires: dict[str, tuple[str, str]] = {}  # address of a node -> that of its fast wire, and its id
        self._connections: dict[str, ClientConnection] = {}  # by address of the node
        self._dialling: dict[str, asyncio.Task[None]] = {}
        self._not_before_s: dict[str, float] = {}
        self._is_closed = self._has_connected = False
        self._finding: dict[str, asyncio.Task[QuorumlogError | None]] = {}  # without grpcio
        self._suspect: Callable[[str, Abandon], None] = lambda address, abandon: None
        # The event loop keeps open sockets alive, so they would outlive a client that is never closed.
        weakref.finalize(self, _abort_all, self._connections, forking.generation()).atexit = False

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        self._slow.expect_cluster(name, cluster_id)
        self._cluster = (name or "", cluster_id)
        for address, connection in self._connections.items():
            connection.send_hello(self._hello(address))

    def watch_silence(self, suspect: Callable[[str, Abandon], None]) -> None:
        self._suspect = suspect
        self._slow.watch_silence(suspect)

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        path, decode = CALLS[request.DESCRIPTOR.full_name]
        connection = self._connected(target.address)
        if connection is None and not can_use_grpc():
            deadline = Deadline.after(timeout_s)
            try:
                connection = await self._without_grpc(target.address, timeout_s)
            except QuorumlogError as error:
                error.unsent = True
                raise
            timeout_s = max(deadline.left_s, 0.001)
        elif connection is None and (dialling := self._first_dial(target.address)) is not None:
            await asyncio.wait([dialling], timeout=min(timeout_s, _LATE_S))
            connection = self._connected(target.address)
        if connection is None or path not in BY_PATH:
            return await self._slow_call(target, request, timeout_s)
        try:
            raw = await connection.call(
                BY_PATH[path].number, request.SerializeToString(), timeout_s, no_forward=target.no_forward
            )
        except errors.Unauthenticated:  # the certificate has expired: gRPC looks for a newer one
            if not can_use_grpc():
                raise
            return await self._slow_call(target, request, timeout_s)
        return Response(self._read(target, decode(raw)), connection.leader)

    async def _slow_call(self, target: Target, request: Message, timeout_s: float) -> Response:
        response = await self._slow.call(target, request, timeout_s)
        self._read(target, response.message)
        return response

    def _read(self, target: Target, message: Message) -> Message:
        if isinstance(message, service_pb2.StatusResponse):
            self._learn(target.address, message)
        return message

    def open_consume(self, target: Target, request: Message) -> ResponseStream:
        path, decode = STREAMS[request.DESCRIPTOR.full_name]
        return self._open(
            target,
            lambda wire: wire.open(
                BY_PATH[path].number, request.SerializeToString(), decode, no_forward=target.no_forward
            ),
            lambda: self._slow.open_consume(target, request),
        )

    def open_produce(self, target: Target) -> ProduceStream:
        decode = service_pb2.ProduceResponse.FromString
        return self._open_both_ways(target, Method.PRODUCE_STREAM, decode, self._slow.open_produce)

    def open_join(self, target: Target) -> ProduceStream:
        """Open a group member's stream. It cannot move later, so it first tries to reach the fast wire."""
        decode = service_pb2.GroupMessage.FromString
        join = partial(self._open_both_ways, target, Method.JOIN_GROUP, decode, self._slow.open_join)
        if not self._wires or self._connected(target.address) is not None or not can_use_grpc():
            return join()

        async def join_after_dial() -> ProduceStream:
            await self._dial_now(target.address)
            return join()

        return LazyStream(target.address, join_after_dial())

    async def close(self) -> None:
        self._is_closed = True
        for task in (*self._dialling.values(), *self._finding.values()):
            task.cancel()
        for connection in list(self._connections.values()):
            connection.close(errors.ClientClosed("the client was closed"))
        try:
            await self._slow.close()
            if self._tls is not None and self._connections:  # TLS ends with a round trip
                await asyncio.wait([each.ended for each in self._connections.values()], timeout=_LATE_S)
        finally:
            if self._tls is not None:  # the event loop may close next, and would leak their sockets
                for connection in list(self._connections.values()):
                    connection.transport.abort()

    # Connections.

    def _learn(self, asked: str, status: service_pb2.StatusResponse) -> None:
        """Record the nodes' fast wire addresses. `asked` is the address of the node that responded."""
        self._slow.learn(status)
        for node in status.nodes:
            # A node may be known by another address than it advertises.
            for address in {node.client_address, asked} if len(status.nodes) == 1 else {node.client_address}:
                if node.wire_address:
                    self._note(address, node.wire_address, node.node_id)
                elif node.reachable:
                    self._wires.pop(address, None)
        self._connected(asked)

    def _note(self, address: str, wire: str, node_id: str) -> None:
        if self._wires.get(address) != (wire, node_id):
            self._wires[address] = (wire, node_id)
            self._not_before_s.pop(address, None)

    def _hello(self, address: str) -> bytes:
        name, cluster_id = self._cluster
        _, node_id = self._wires.get(address, ("", ""))
        return service_pb2.WireHello(
            version=VERSION,
            client_id=self._client_id,
            cluster=name,
            cluster_id=cluster_id,
            node_id=node_id,
            authorization=authorization_of(self._tls),
        ).SerializeToString()

    def _connected(self, address: str) -> ClientConnection | None:
        """Return the open fast wire connection to a node, or start connecting and return None."""
        connection = self._connections.get(address)
        if connection is not None and connection.is_open:
            return connection
        may_dial = address in self._wires and address not in self._dialling and not self._is_closed
        if may_dial and time.monotonic() >= self._not_before_s.get(address, 0.0):
            self._dialling[address] = spawn(self._dial(address))
        return None

    def _first_dial(self, address: str) -> asyncio.Task[None] | None:
        """Return the task that is connecting to `address`, or None if there is none or it is a retry."""
        return self._dialling.get(address) if address not in self._not_before_s else None

    async def _dial_now(self, address: str) -> None:
        """Connect even if the fast wire's address is not known yet, or the last dial failed. Wait briefly."""
        if address not in self._wires:
            with suppress(errors.QuorumlogError):
                await self._slow_call(Target(address), service_pb2.StatusRequest(local=True), _LATE_S)
        if address in self._not_before_s:
            self._not_before_s[address] = 0.0
        if self._connected(address) is None and address in self._dialling:
            await asyncio.wait([self._dialling[address]], timeout=_LATE_S)

    async def _dial(self, address: str) -> None:
        wire, _ = self._wires[address]
        connection = ClientConnection(address, self._hello(address), partial(_forget, self._connections))
        connection.on_silence = partial(_suspect, weakref.ref(self))
        try:
            async with asyncio.timeout(_DIAL_S):
                await dial(lambda: connection, wire, ssl_context(self._tls))
                await connection.wait_for_hello()
            self._connections[address], self._has_connected = connection, True
        except (OSError, ssl.SSLError, TimeoutError, errors.UnknownOption) as error:
            log.debug("%s: cannot connect to the fast wire at %s: %s", address, wire, error)
            self._not_before_s[address] = time.monotonic() + _AGAIN_S
        finally:
            del self._dialling[address]
            # A cancelled dial may have connected. Its orderly TLS shutdown could outlast the event loop.
            if hasattr(connection, "transport") and self._connections.get(address) is not connection:
                connection.transport.abort()

    async def _without_grpc(self, address: str, timeout_s: float) -> ClientConnection:
        """Wait for a node's fast wire. Raises QuorumlogError."""
        if address not in self._finding:
            self._finding[address] = task = spawn(self._find(address))
            task.add_done_callback(lambda _: self._finding.pop(address))
        finding = self._finding[address]
        await asyncio.wait([finding], timeout=timeout_s)
        if self._is_closed:
            raise errors.ClientClosed("the client was closed")
        if (connection := self._connections.get(address)) is not None and connection.is_open:
            return connection
        if finding.done() and not finding.cancelled() and (error := finding.result()) is not None:
            raise copy(error)
        raise _unreachable(address, causes.SLOW_CONNECT)

    async def _find(self, address: str) -> QuorumlogError | None:
        """Ask a node for its fast wire, and connect to that. Return the error, if any."""
        try:
            # A node that is starting or stopping may serve only one of its ports.
            for delay_s in (0.0,) if self._has_connected else (0.0, _STARTING_S):
                await asyncio.sleep(delay_s)
                status = await self._slow.plain_status(Target(address), _DIAL_S)
                self._not_before_s.pop(address, None)
                self._learn(address, status)
                if address in self._dialling:
                    await asyncio.wait([self._dialling[address]])
                if address in self._connections:
                    return None
            if not self._has_connected:
                use_grpc()  # raises
        except QuorumlogError as error:
            return error
        return _unreachable(address, causes.NO_FAST_WIRE)

    # Streams.

    def _open_both_ways(
        self,
        target: Target,
        method: Method,
        decode: Callable[[bytes], Any],
        slow: Callable[[Target], GrpcStream],
    ) -> ProduceStream:
        return self._open(
            target,
            lambda wire: wire.open(method.number, b"", decode, no_forward=target.no_forward),
            lambda: slow(target),
        )

    def _open(
        self,
        target: Target,
        fast: Callable[[ClientConnection], ProduceStream],
        slow: Callable[[], GrpcStream],
    ) -> ProduceStream:
        def fall_back() -> ProduceStream:
            stream = slow()
            stream.has_fast_wire = lambda: self._connected(target.address) is not None
            return stream

        connection = self._connected(target.address)
        if connection is not None:
            return fast(connection)

        async def wait_for_wire() -> ProduceStream:
            return fast(await self._without_grpc(target.address, _DIAL_S))

        if not can_use_grpc():
            return LazyStream(target.address, wait_for_wire())
        dialling = self._first_dial(target.address)
        if dialling is None:
            return fall_back()

        async def choose() -> ProduceStream:
            await asyncio.wait([dialling], timeout=_LATE_S)
            connection = self._connected(target.address)
            return fast(connection) if connection is not None else fall_back()

        return LazyStream(target.address, choose())


class LazyStream(ProduceStream):
    """A stream whose transport is chosen later: the fast wire if it connects soon, and otherwise gRPC."""

    def __init__(self, address: str, choosing: Coroutine[None, None, ProduceStream]) -> None:
        self._address = address
        self._stream: ProduceStream | None = None  # once it is chosen
        self._choosing: asyncio.Task[ProduceStream] = spawn(choosing)

    async def accepted(self) -> bool:
        with suppress(QuorumlogError):  # read() raises it
            return await (await self._chosen()).accepted()
        return False

    async def read(self) -> Any | None:
        return await (await self._chosen()).read()

    def offer_to(self, take: Callable[[Any], bool]) -> None:
        if (chosen := self._ready()) is not None:
            chosen.offer_to(take)

    def is_superseded(self) -> bool:
        chosen = self._ready()
        return chosen is not None and chosen.is_superseded()

    async def write(self, request: bytes) -> bool:
        with suppress(QuorumlogError):  # read() raises it
            return await (await self._chosen()).write(request)
        return False

    @property
    def is_free(self) -> bool:
        chosen = self._ready()
        return chosen is not None and chosen.is_free

    def put(self, request: bytes) -> None:
        self._choosing.result().put(request)

    async def feed(self, take: Callable[[Any], None]) -> None:
        await (await self._chosen()).feed(take)

    def cancel(self) -> None:
        if (
            not self._choosing.cancel()
            and not self._choosing.cancelled()
            and self._choosing.exception() is None
        ):
            self._choosing.result().cancel()

    def _ready(self) -> ProduceStream | None:
        choosing = self._choosing
        if self._stream is None and choosing.done() and not choosing.cancelled() and not choosing.exception():
            self._stream = choosing.result()
        return self._stream

    async def _chosen(self) -> ProduceStream:
        if not self._choosing.done():
            await asyncio.wait([self._choosing])
        if self._choosing.cancelled():
            raise lost(self._address, "the stream was cancelled")
        return self._choosing.result()


def _suspect(link: weakref.ref[WireLink], address: str, abandon: Abandon) -> None:
    """The event loop holds the connections, which must not keep a forgotten client alive."""
    if (alive := link()) is not None:
        alive._suspect(address, abandon)


def _forget(connections: dict[str, ClientConnection], ended: ClientConnection) -> None:
    if connections.get(ended.address) is ended:
        del connections[ended.address]


def _abort_all(connections: dict[str, ClientConnection], generation: int) -> None:
    if generation == forking.generation():  # else they belong to the parent process
        for connection in list(connections.values()):
            connection.abort_threadsafe()


def _unreachable(address: str, cause: str) -> QuorumlogError:
    return errors.ConnectionFailed(cause, attempts=[errors.Attempt(address, cause)])
