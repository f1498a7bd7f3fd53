"""The gRPC listener: its ports, its connection limits and its handlers."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import unquote

import grpc

from quorumlog.node.config.node_config import Config, Endpoint
from quorumlog.node.config.parse import Address
from quorumlog.node.grpc.accepting import create_server
from quorumlog.node.grpc.auth import AuthInterceptor
from quorumlog.node.grpc.call import Context, GrpcCall
from quorumlog.node.grpc.handlers import Handlers
from quorumlog.node.grpc.health import Health
from quorumlog.node.grpc.intake import Intake, IntakeLimits
from quorumlog.node.observe.host import open_descriptors
from quorumlog.node.peers.channels import MESSAGE_BYTES_MAX
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.external import ExternalView
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.node.requests.runner import AcceptCounts, CallRunner
from quorumlog.proto.grpc_names import host_of, split_address
from quorumlog.proto.methods import Method
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.supervisor import Kept

if TYPE_CHECKING:
    from quorumlog.node.security.tls import Certificates

logger = logging.getLogger(__name__)

# Soft and hard limits on a call's metadata. The hard limit always fails the call.
_METADATA_BYTES = 16 * 1024
_METADATA_BYTES_MAX = 32 * 1024
# Concurrent calls per connection. A client with more has to wait, or open another connection.
_STREAMS_PER_CONNECTION = 1024
# The write buffer of each stream. response_budget.py accounts for anything beyond it.
_BUFFERED_BYTES = 16 * 1024
# Timeout of the TLS and HTTP/2 handshakes, so that a stalled client cannot hold a connection.
_HANDSHAKE_MS = 5_000
# After this age, new calls use a new connection, so the certificate is checked again. Old calls continue.
_CONNECTION_AGE_MS = 3_600_000
_UNAUTHENTICATED_WINDOW_BYTES = 65_535  # the default of HTTP/2


@dataclass(frozen=True, slots=True)
class ClientPort:
    """A bound gRPC port, which serves once `server` is started."""

    server: grpc.aio.Server
    address: Address  # advertised
    disconnect: Callable[[str], None]  # closes a peer's connection; thread-safe
    counts: AcceptCounts


def open_port(
    config: Config, interceptor: AuthInterceptor | None, certificates: Certificates | None
) -> ClientPort:
    """Bind the client port without starting its server. Raises OSError."""
    return _bound("client.listen", config.client, config, interceptor, certificates)


def open_external_port(
    config: Config, interceptor: AuthInterceptor | None, certificates: Certificates | None
) -> ClientPort | None:
    """Bind the external client port, if any. It needs its own server: gRPC does not tell a call's port."""
    if config.external_client is None:
        return None
    return _bound("client.external_listen", config.external_client, config, interceptor, certificates)


def _bound(
    key: str,
    endpoint: Endpoint,
    config: Config,
    interceptor: AuthInterceptor | None,
    certificates: Certificates | None,
) -> ClientPort:
    counts = AcceptCounts()
    server = create_server(
        [interceptor] if interceptor is not None else [],
        (*_options(config.limits.connections), *_buffer_options(config.limits.sizes.stream_window)),
        config.limits.concurrent_calls,
        counts,
    )
    listen, advertised = endpoint.listen, endpoint.advertised
    try:
        if certificates is None:
            port = server.add_insecure_port(str(listen))
        else:
            port = server.add_secure_port(str(listen), certificates.server_credentials())
    except RuntimeError as error:
        raise OSError(f"{key}: {listen} cannot be bound: {error}") from error
    address = advertised.with_port(port) if advertised.port == 0 else advertised
    return ClientPort(server, address, partial(close_connection, port=port), counts)


def open_login_port(
    config: Config, interceptor: grpc.aio.ServerInterceptor, certificates: Certificates
) -> ClientPort:
    """Bind the gRPC port for clients that log in with a password or token. Raises OSError.

    It has its own server, so that unauthenticated clients cannot exhaust the connections that nodes need.
    """
    assert config.login is not None, "the login port requires login.listen to be set"
    counts = AcceptCounts()
    server = create_server(
        [interceptor],
        (*_options(config.limits.connections), *_buffer_options(_UNAUTHENTICATED_WINDOW_BYTES)),
        config.limits.concurrent_calls,
        counts,
    )
    listen, advertised = config.login.listen, config.login.advertised
    try:
        port = server.add_secure_port(str(listen), certificates.server_credentials(mutual=False))
    except RuntimeError as error:
        raise OSError(f"login.listen: {listen} cannot be bound: {error}") from error
    address = advertised if advertised.port else advertised.with_port(port)
    return ClientPort(server, address, partial(close_connection, port=port), counts)


def _options(connections: int) -> tuple[tuple[str, int], ...]:
    return (
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_metadata_size", _METADATA_BYTES),
        ("grpc.absolute_max_metadata_size", _METADATA_BYTES_MAX),
        ("grpc.http2.write_buffer_size", _BUFFERED_BYTES),
        ("grpc.max_concurrent_streams", _STREAMS_PER_CONNECTION),
        # Calls that have ended count until Python frees them. Beyond this allowance, new ones are refused.
        ("grpc.http2.max_deallocating_streams", _STREAMS_PER_CONNECTION),
        ("grpc.enable_channelz", 0),
        ("grpc.max_allowed_incoming_connections", connections),
        ("grpc.server_handshake_timeout_ms", _HANDSHAKE_MS),
        ("grpc.max_connection_age_ms", _CONNECTION_AGE_MS),
        # Two nodes on one port are a mistake: the kernel should report it, not balance connections.
        ("grpc.so_reuseport", 0),
        # Nodes ping each other every second (channels.py); a client may, too. One that pings more often
        # than this is disconnected after two warnings.
        ("grpc.http2.min_ping_interval_without_data_ms", 500),
        ("grpc.http2.min_recv_ping_interval_without_data_ms", 500),
        ("grpc.keepalive_permit_without_calls", 1),
        # Keepalive pings detect a client that has disappeared, and end its calls.
        ("grpc.keepalive_time_ms", 30_000),
        ("grpc.keepalive_timeout_ms", 10_000),
        ("grpc.http2.ping_timeout_ms", 10_000),  # newer gRPC versions use this one
        # Close idle connections, which would otherwise accumulate.
        ("grpc.max_connection_idle_ms", 600_000),
    )


def _buffer_options(window: int | None) -> tuple[tuple[str, int], ...]:
    """Return the options that limit what gRPC buffers for a client, beside what the node reads."""
    if window is None:
        return ()
    return (
        ("grpc.http2.bdp_probe", 0),  # it would grow the window of every stream to megabytes
        # Each connection would otherwise keep a buffer as large as its largest read.
        ("grpc.experimental.tcp_max_read_buffer_size", window),
        ("grpc.http2.lookahead_bytes", window),
    )


def close_connection(peer: str, port: int) -> None:
    """Shut down the connection between the local `port` and a gRPC peer.

    gRPC has no API for this, so the function searches the descriptors of the process. It works on a duplicate
    of each, because another thread may close a descriptor and reuse its number.
    """
    kind, _, address = unquote(peer).partition(":")
    if kind not in ("ipv4", "ipv6") or not host_of(address):
        return
    wanted = split_address(address)
    descriptors = open_descriptors()
    if not descriptors:
        logger.error("cannot disconnect slow clients: this system does not list open file descriptors")
    for descriptor in descriptors:
        with contextlib.suppress(OSError):  # closed meanwhile, no socket, or not connected
            duplicate = os.dup(descriptor)
            try:
                if _disconnect(duplicate, wanted, port):
                    return
            finally:
                os.close(duplicate)


def _disconnect(descriptor: int, wanted: tuple[str, int], port: int) -> bool:
    """Shut down the socket if it connects the local `port` to the address `wanted`. Do not close it."""
    connection = socket.socket(fileno=descriptor)
    try:
        if connection.family not in (socket.AF_INET, socket.AF_INET6):
            return False
        host, peer_port = connection.getpeername()[:2]
        # On a dual-stack socket, an IPv4 peer's address has this prefix.
        if (host.removeprefix("::ffff:"), peer_port) != wanted or connection.getsockname()[1] != port:
            return False
        connection.shutdown(socket.SHUT_RDWR)
        return True
    finally:
        connection.detach()


class GrpcListener:
    """Serves the services and the health check on the client port."""

    def __init__(
        self, port: ClientPort, runner: CallRunner, raft_group: RaftGroup, budget: ResponseBudget
    ) -> None:
        self.server = port.server
        self.budget = budget
        self.health = Health(raft_group)
        self._supervisor = raft_group.consensus.supervisor
        self._sweeping: Kept | None = None
        self._runner = runner
        self._intake_limits = IntakeLimits(
            runner.admission.memory, raft_group.sizes, budget.disconnect, runner.scheduler.shed
        )
        self._servers = [port.server]
        self.add_to(port)

    def add_external(self, port: ClientPort, view: ExternalView) -> None:
        """Also serve the external port."""
        self._servers.append(port.server)
        self.add_to(port, view)

    def add_to(self, port: ClientPort, view: ExternalView | None = None) -> None:
        """Register the node's RPC handlers with the gRPC server of this port."""

        def new_call(context: Context, method: Method) -> GrpcCall:
            intake = Intake(context, method, self._intake_limits)
            return GrpcCall(context, self.budget, self._runner, view, intake, method)

        Handlers(self._runner, view, new_call).add_to(port.server)
        self.health.add_to(port.server)
        self._runner.calls.accepting.append(port.counts)

    async def start(self) -> None:
        """Start the gRPC health service, which reports NOT_SERVING until serve() is called."""
        await self.health.start()

    async def serve(self) -> None:
        for server in self._servers:
            await server.start()
        self._sweeping = self._supervisor.keep(NodeDuty.RESPONSE_SWEEP, self.budget.sweep)
        await self.health.serving()

    def drain(self) -> None:
        """Do nothing before shutdown: gRPC clients learn of the new leader from response metadata."""

    async def stop(self, grace_s: float) -> None:
        await self.health.stop()
        await asyncio.gather(*(server.stop(grace_s) for server in self._servers))
        if self._sweeping is not None:
            self._sweeping.cancel()
