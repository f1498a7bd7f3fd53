"""Opens one client's connections, with its credentials, and closes them all in the end."""

from __future__ import annotations

import asyncio
import weakref
from typing import Final, TypeVar

from google.protobuf.message import Message

from quorumlog.client.base import errors, forking
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.endpoints import Target, unpin
from quorumlog.client.connection.link import NODE_RELEASE, LinkUser, Response, lost
from quorumlog.client.connection.tls import Tls, authorization_of
from quorumlog.client.grpc.channels import Channels, can_use_grpc, find_target, use_grpc
from quorumlog.client.grpc.proxies import ProxyAwareTransport
from quorumlog.client.grpc.transport import GrpcTransport
from quorumlog.client.transport.base import Owner, Transport
from quorumlog.client.transport.tcp import DIAL_S, dial, ssl_context
from quorumlog.client.wire.connection import ClientConnection
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.release import RELEASE, why_too_old
from quorumlog.proto.tasks import Background
from quorumlog.proto.wire.frames import VERSION

OWN_STATUS: Final = service_pb2.StatusRequest(local=True)

_Transport = TypeVar("_Transport", bound=Transport)


class Dialler:
    """What the pools of a link share. Without a `user`, nodes may belong to any cluster."""

    def __init__(self, client_id: str, tls: Tls | None, *, fast_wire: bool) -> None:
        """Load the TLS credentials, if any. Raises UnknownOption if their files cannot be read."""
        self.fast_wire = fast_wire
        self.has_used_wire = False
        self.book = AddressBook([])
        self.user: LinkUser | None = None
        self.tasks = Background()
        self._tls = tls
        self._channels = Channels(f"{client_id} quorumlog-python", tls)
        self._hello = service_pb2.WireHello(
            version=VERSION, release=RELEASE, client_id=client_id, authorization=authorization_of(tls)
        )
        self._open: dict[asyncio.Future[None], Transport] = {}  # by `disconnected`
        self._is_closed = False
        # The event loop keeps open sockets alive, so they would outlive a client that is never closed.
        self._wires: weakref.WeakSet[ClientConnection] = weakref.WeakSet()
        weakref.finalize(self, _abort_all, self._wires, forking.generation()).atexit = False

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        """Name the cluster in all further requests."""
        self._channels.expect_cluster(name, cluster_id)
        self._hello.cluster = name or ""
        self._hello.cluster_id = cluster_id
        for each in self._wires:
            each.send_hello()

    def greet(self, target: Target, status: Response) -> str:
        """Like `identify`, for the status of a handshake. Also raises Unsupported."""
        _check_release(target, _release_in(status))
        return self.identify(target, status)

    def identify(self, target: Target, status: Response) -> str:
        """Learn from a node's own status, and return its id. Raises WrongCluster, ConnectionFailed."""
        if self.user is None:
            self.book.learn_status(status.message)
        else:
            self.user.learn_status(target, status)
        node_id = next((each.node_id for each in status.message.nodes), "")
        if unpin(target.address)[1] not in ("", node_id):
            raise lost(target.address, f"the connection leads to {node_id}", errors.ConnectionFailed)
        return node_id

    async def ask_witness(self, silent: Target, node_id: str, waits: bool) -> str:
        """See LinkUser."""
        return "" if self.user is None else await self.user.ask_witness(silent, node_id, waits)

    async def open_channel(
        self, owner: Owner, timeout_s: float, *, shuffles: bool, is_patient: bool = False
    ) -> GrpcTransport:
        """Resolve the address, and return a gRPC connection, which its first call opens.

        Raises ConnectionFailed, ClientClosed, ForkedClient, WrongEventLoop.
        """
        address = self._port_of(owner.target)
        use_grpc()
        target = await find_target(address, timeout_s)
        self.check_open()
        channel = self._channels.open(address, target, shuffles=shuffles, is_patient=is_patient)
        return self._keep(ProxyAwareTransport(owner, self._channels, channel))

    async def open_wire(self, owner: Owner, node_id: str) -> ClientConnection:
        """Connect to a node's fast wire. Raises QuorumlogError."""
        cluster_id = self._hello.cluster_id
        wire = await dial(
            self.book.wire_of(node_id),
            lambda: ClientConnection(owner, node_id, self._hello),
            DIAL_S,
            ssl_context(self._tls),
        )
        if cluster_id != self._hello.cluster_id:
            wire.send_hello()
        self._wires.add(self._keep(wire))
        try:
            release = wire.release or _release_in(await wire.call(owner.target, OWN_STATUS, DIAL_S))
            _check_release(owner.target, release)
        except BaseException:
            wire.retire()
            raise
        self.has_used_wire = True
        self.book.succeeded(owner.target.address)
        return wire

    async def call_once(
        self, owner: Owner, request: Message, timeout_s: float, *, shuffles: bool = False
    ) -> Response:
        """Make a gRPC call on a connection of its own, also where grpcio cannot run."""
        if not can_use_grpc():
            from quorumlog.client.grpc.plain_call import plain_call  # few processes need h2

            address = self._port_of(owner.target)
            return await plain_call(address, self._tls, self._channels.metadata, request, timeout_s, shuffles)
        deadline = Deadline.after(timeout_s)
        transport = await self.open_channel(owner, timeout_s, shuffles=shuffles)
        try:
            if unpin(owner.target.address)[1]:
                status = await transport.call(owner.target, OWN_STATUS, max(deadline.left_s, 0.001))
                self.greet(owner.target, status)
            return await transport.call(owner.target, request, max(deadline.left_s, 0.001))
        finally:
            transport.retire()

    def check_open(self) -> None:
        """Raise ClientClosed after close()."""
        if self._is_closed:
            raise errors.ClientClosed("the client was closed")

    async def close(self) -> None:
        """Close all connections, and wait until their sockets are released: the event loop may end next."""
        self._is_closed = True
        for each in list(self._open.values()):
            each.close(errors.ClientClosed("the client was closed"))
        await self.tasks.stop()
        if self._open:
            await asyncio.wait(self._open)
        await self._channels.flush()

    def _port_of(self, target: Target) -> str:
        """Return the address of a gRPC connection. Raises ConnectionFailed if the client must avoid it."""
        address, _ = unpin(target.address)
        if not self.book.may_dial(address):
            error = lost(address, "not a bootstrap server, and `discovery` is off", errors.ConnectionFailed)
            error.unsent = True
            raise error
        return self.book.login_at(address) if self._hello.authorization else address

    def _keep(self, transport: _Transport) -> _Transport:
        self._open[transport.disconnected] = transport
        transport.disconnected.add_done_callback(self._open.pop)
        return transport


def _release_in(status: Response) -> str:
    return next((each.version for each in status.message.nodes), "")


def _check_release(target: Target, release: str) -> None:
    """Raise Unsupported for a node that is too old. The error is not `answered`, so other nodes are tried."""
    if problem := why_too_old("the node", release):
        raise errors.Unsupported(
            problem,
            attempts=[errors.Attempt(target.address, problem)],
            metadata={NODE_RELEASE: release},
            hint="upgrade every node, or use a client of the nodes' release",
        )


def _abort_all(wires: weakref.WeakSet[ClientConnection], generation: int) -> None:
    if generation == forking.generation():  # else they belong to the parent process
        for each in list(wires):
            each.abort_threadsafe()
