"""Connection handling that the listeners for the fast wire, Kafka and HTTP share."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol, TypeVar, cast

from quorumlog.node.config.node_config import Config
from quorumlog.node.config.parse import Address
from quorumlog.node.security.access import Access, Principal
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.logins import Logins
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from quorumlog.node.security.tls import CertificateParser, Certificates

logger = logging.getLogger(__name__)

UNAUTHENTICATED_MAX: Final = 256  # connections per listener with neither a certificate nor a login yet
# The TLS handshakes of a burst share the processor, so each takes as long as all of them together.
HANDSHAKE_S: Final = 10.0
_WARN_S: Final = 60.0
# TCP keepalive timeout, which detects a client whose machine has disappeared.
_SILENT_S: Final = 30


class Connection(Protocol):
    """A client connection, as its listener sees it."""

    peer: str
    transport: asyncio.Transport
    is_unauthenticated: bool

    def abort(self) -> None:
        """Close the connection immediately."""


_C = TypeVar("_C", bound=Connection)


class TcpListener(Generic[_C]):
    """Accepts connections, identifies callers, and limits connections and concurrent calls."""

    def __init__(
        self, section: str, config: Config, grants: Grants, certificates: Certificates | None
    ) -> None:
        """Set up a TCP listener for clients. `section`, such as `kafka`, is its name in logs and errors."""
        self.logins: Logins | None = None  # None: password authentication is off
        self._section = section
        self._limits = config.limits
        self._grants = grants
        self._certificate_parser: CertificateParser | None = None
        self._tls: Callable[[], ssl.SSLContext] | None = None
        if certificates is not None:
            from quorumlog.node.security.tls import CertificateParser  # only nodes with TLS need it

            self._certificate_parser = CertificateParser(config.cluster)
            self._tls = certificates.accepting if config.login is None else certificates.serving
        self._acceptors: list[Acceptor] = []
        self._connections: dict[_C, None] = {}
        self._unauthenticated: dict[_C, None] = {}  # oldest first
        self._calls_in_flight = 0
        self._loop = asyncio.get_running_loop()
        self._is_open = False
        self._warned_s = -_WARN_S

    async def serve(self) -> None:
        """Start accepting requests."""
        self._is_open = True

    def drain(self) -> None:
        """Do nothing before shutdown: clients learn of the new leader from ordinary responses."""

    def disconnect(self, peer: str) -> bool:
        """Close a peer's connection; return False if it has none here. Thread-safe."""
        found = [each for each in list(self._connections) if each.peer == peer]
        for connection in found:
            self._loop.call_soon_threadsafe(connection.abort)
        return bool(found)

    def register(self, connection: _C) -> bool:
        """Register a new connection; return False if it must be closed."""
        if len(self._connections) >= self._limits.connections:
            self._warn(f"limits.connections ({self._limits.connections}) is reached")
            return False
        self._connections[connection] = None
        if (buffer_bytes := self._limits.sizes.socket_buffer) is not None:
            limit_receive_buffers(connection.transport, buffer_bytes)
        if connection.is_unauthenticated:
            self._unauthenticated[connection] = None
            if len(self._unauthenticated) > UNAUTHENTICATED_MAX:
                self._drop(next(iter(self._unauthenticated)))
        return True

    def unregister(self, connection: _C) -> None:
        self._connections.pop(connection, None)
        self._unauthenticated.pop(connection, None)

    def mark_authenticated(self, connection: _C) -> None:
        self._unauthenticated.pop(connection, None)

    def end_call(self) -> None:
        """Stop counting a finished call against `limits.concurrent_calls`."""
        self._calls_in_flight -= 1

    @property
    def _has_free_slot(self) -> bool:
        return self._calls_in_flight < self._limits.concurrent_calls

    def _access(self, method: str, proof: Principal | bytes | None, peer: str) -> Access | None:
        """Identify a caller by its login or certificate; return None if neither is in use. Raises Refusal."""
        if not isinstance(proof, Principal):
            if self._certificate_parser is None:
                return None
            proof = self._certificate_parser.principal(proof or b"", peer)
        return Access(method, proof, peer, self._grants, None)

    async def _listen(
        self, address: Address, connect: Callable[[], asyncio.Protocol], key: str = "listen"
    ) -> str:
        """Bind a port and return its address. Raises OSError."""
        self._acceptors.append(acceptor := Acceptor(connect, self._tls, UNAUTHENTICATED_MAX, HANDSHAKE_S))
        try:
            return await acceptor.start(address.host, address.port)
        except OSError as error:
            raise OSError(f"{self._section}.{key}: {address} cannot be bound: {error}") from error

    async def _stop_listening(self) -> None:
        self._is_open = False
        for acceptor in self._acceptors:
            await acceptor.stop()

    def _drop(self, connection: _C) -> None:
        self.unregister(connection)
        connection.abort()

    def _warn(self, reason: str) -> None:
        if self._loop.time() >= self._warned_s + _WARN_S:
            self._warned_s = self._loop.time()
            logger.warning("closed a connection to %s.listen: %s", self._section, reason)


def limit_receive_buffers(transport: asyncio.Transport, size: int) -> None:
    """Limit what the kernel and TLS buffer outside the request budget while reading is paused."""
    transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)
    if transport.get_extra_info("ssl_object") is not None:
        cast("Any", transport).set_read_buffer_limits(high=1, low=0)


def peer_name(address: object) -> str:
    """Format a peer's address as gRPC does, so that quotas and logs use one name for it."""
    if not isinstance(address, tuple):
        return "unknown"
    host, port = address[:2]
    return f"ipv6:%5B{host}%5D:{port}" if ":" in host else f"ipv4:{host}:{port}"


def enable_keepalive(sock: socket.socket | None) -> None:
    """Enable TCP keepalive, so that the kernel closes the connection to a dead machine."""
    if sock is None:
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (("TCP_KEEPIDLE", _SILENT_S), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3)):
        if (option := getattr(socket, name, None)) is not None:
            sock.setsockopt(socket.IPPROTO_TCP, option, value)
    if (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
        sock.setsockopt(socket.IPPROTO_TCP, option, _SILENT_S * 1000)
