"""The HTTP server: uvicorn's protocol class on the node's event loop, with limits on connections.

uvicorn's Server is not used: it would take over the process's signals, wake up ten times a second, and poll
during shutdown. As on the peer port, the number of concurrent TLS handshakes is limited.
"""

from __future__ import annotations

import asyncio
import resource
import ssl
import weakref
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import h11
from uvicorn.config import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from quorumlog.node.config.node_config import Limits
from quorumlog.node.config.parse import Address
from quorumlog.node.sockets import (
    HANDSHAKE_S,
    UNAUTHENTICATED_MAX,
    enable_keepalive,
    limit_receive_buffers,
    peer_name,
)
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from starlette.types import ASGIApp

MAX_CONNECTIONS: Final = 128  # probes, scrapers, and browsers with six each
MAX_HEAD_BYTES: Final = 16 * 1024
REQUEST_S: Final = 10.0
WRITE_S: Final = 30.0

CERTIFICATE: Final = "certificate"  # key in a request's state: the client certificate as DER, or None
CONNECTION: Final = "connection"  # another: a weak reference to its HttpConnection
_DESCRIPTOR_SHARE: Final = 2 / 3  # for clients; the rest is for probes, files and the other ports


class Clients:
    """The connections that write or read records. They have their own limit, so that probes still get in."""

    def __init__(self, limits: Limits) -> None:
        self.connections: set[HttpConnection] = set()
        self.socket_buffer = limits.sizes.socket_buffer
        self.write_s = limits.write_timeout_s
        self.count_max = min(limits.connections, limits.concurrent_calls)  # each has one call at a time
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if descriptors != resource.RLIM_INFINITY:
            self.count_max = min(self.count_max, int(descriptors * _DESCRIPTOR_SHARE))


class HttpConnection(H11Protocol):
    """uvicorn's h11 protocol, with the limits that it lacks.

    - Each request's headers must arrive within REQUEST_S, which disconnects slowloris clients.
    - A client that reads nothing for WRITE_S is disconnected.
    - Connections beyond MAX_CONNECTIONS, plus the limit of `clients`, are closed immediately.

    The TLS handshake happens earlier: raft/network/acceptor.py limits the handshakes in progress.
    """

    def __init__(
        self,
        config: Config,
        server_state: ServerState,
        write_s: float = WRITE_S,
        clients: Clients | None = None,
    ) -> None:
        super().__init__(config, server_state, {}, asyncio.get_running_loop())
        self.peer = ""  # as gRPC names it
        self.is_lost = False
        self.calls: set[asyncio.Task[object]] = set()  # cancelled when the connection is lost
        self._ignores_input = False
        self._clients = clients
        self._write_s = write_s
        self._head_timer: asyncio.TimerHandle | None = None
        self._write_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        clients = self._clients
        if len(self.connections) > MAX_CONNECTIONS + (clients.count_max if clients else 0):
            transport.abort()
            return
        self.peer = peer_name(self.client)
        if clients is not None:
            enable_keepalive(transport.get_extra_info("socket"))
            if clients.socket_buffer is not None:
                limit_receive_buffers(transport, clients.socket_buffer)
        tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object")
        self.app_state = {CERTIFICATE: tls.getpeercert(binary_form=True) if tls is not None else None}
        self.app_state[CONNECTION] = weakref.ref(self)  # a cycle would keep its buffers after it closes
        self._await_head()

    def count_as_client(self) -> bool:
        """Count this connection among the clients, until it closes. Return False if there are too many."""
        clients = self._clients
        assert clients is not None, "only a port with http.records has clients"
        if len(clients.connections) < clients.count_max:
            clients.connections.add(self)
            self._write_s = clients.write_s
        return self in clients.connections

    def data_received(self, data: bytes) -> None:
        if self._ignores_input:  # closing with unread bytes would reset the connection, and lose the response
            return
        super().data_received(data)
        if self._is_responding:
            _cancel(self._head_timer)

    def on_response_complete(self) -> None:
        """Restart the header timeout for the next request."""
        super().on_response_complete()
        if not self._is_responding:
            self._await_head()

    def send_400_response(self, msg: str) -> None:
        """End a malformed request. If its body is at fault, uvicorn would respond twice and log an error.

        Stray bytes after a whole request only close the connection, after that request's response. Its
        handler may be storing records, and 400 would deny that.
        """
        if self._is_responding and not self.cycle.more_body:
            self.cycle.keep_alive = False
            self._ignores_input = True
            return
        if self.cycle is not None:
            self.cycle.disconnected = True
        if self.conn.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            super().send_400_response(msg)
        else:
            self.transport.close()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._write_timer = self._after(self._write_s, self._write_timer)

    def resume_writing(self) -> None:
        super().resume_writing()
        _cancel(self._write_timer)

    def connection_lost(self, exc: Exception | None) -> None:
        _cancel(self._head_timer)
        _cancel(self._write_timer)
        super().connection_lost(exc)
        self.is_lost = True
        for task in self.calls:
            task.cancel()
        if self._clients is not None:
            self._clients.connections.discard(self)

    @property
    def _is_responding(self) -> bool:
        return self.cycle is not None and not self.cycle.response_complete

    def _await_head(self) -> None:
        self._head_timer = self._after(REQUEST_S, self._head_timer)

    def _after(self, delay_s: float, running: asyncio.TimerHandle | None) -> asyncio.TimerHandle:
        _cancel(running)
        return self.loop.call_later(delay_s, self.transport.abort)


def _cancel(timer: asyncio.TimerHandle | None) -> None:
    if timer is not None:
        timer.cancel()


class HttpServer:
    """Serves one ASGI application. It can be started and stopped once."""

    def __init__(
        self,
        listen: Address,
        app: ASGIApp,
        tls: Callable[[], ssl.SSLContext] | None,
        clients: Clients | None = None,
    ) -> None:
        """Create the server. `tls` returns the SSL context for each connection; None means plaintext."""
        self._listen = listen
        config = Config(
            app,
            interface="asgi3",
            lifespan="off",
            ws="none",
            access_log=False,
            log_config=None,
            log_level="error",  # clients must not be able to flood the log
            proxy_headers=False,
            server_header=False,
            date_header=False,
            h11_max_incomplete_event_size=MAX_HEAD_BYTES,
            timeout_keep_alive=int(REQUEST_S),
        )
        config.load()
        self._state = ServerState()
        connect = partial(HttpConnection, config, self._state, clients=clients)
        if clients is None:
            self._acceptor = Acceptor(connect, tls)
        else:
            self._acceptor = Acceptor(connect, tls, UNAUTHENTICATED_MAX, HANDSHAKE_S)

    def disconnect(self, peer: str) -> bool:
        """Close a peer's connection; return False if it has none here. Thread-safe."""
        for connection in list(self._state.connections):
            if isinstance(connection, HttpConnection) and connection.peer == peer:
                connection.loop.call_soon_threadsafe(connection.transport.abort)
                return True
        return False

    async def start(self) -> Address:
        """Listen, and return the address with the bound port. Raises OSError."""
        try:
            address = await self._acceptor.start(self._listen.host, self._listen.port)
        except OSError as error:
            raise OSError(f"http.listen: {self._listen} cannot be bound: {error}") from error
        return self._listen.with_port(int(address.rpartition(":")[2]))

    async def stop(self, grace_s: float) -> None:
        """Stop accepting connections, wait up to `grace_s` for responses in flight, then close everything."""
        await self._acceptor.stop()
        for connection in list(self._state.connections):
            connection.shutdown()
        if self._state.tasks:
            await asyncio.wait(self._state.tasks, timeout=grace_s)
        for connection in list(self._state.connections):
            connection.transport.abort()
