"""The HTTP server: uvicorn's protocol class on the node's event loop, with limits on connections.

uvicorn's Server is not used: it would take over the process's signals, wake up ten times a second, and poll
during shutdown. As on the peer port, the number of concurrent TLS handshakes is limited.
"""

from __future__ import annotations

import asyncio
import resource
import socket
import ssl
import weakref
from collections.abc import Callable
from contextlib import suppress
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
from quorumlog.proto.grpc_names import split_address
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from starlette.types import ASGIApp

MAX_CONNECTIONS: Final = 128  # probes, scrapers, and browsers with six each
MAX_HEAD_BYTES: Final = 16 * 1024
REQUEST_S: Final = 10.0
WRITE_S: Final = 30.0
# Pools and balancers keep an idle connection for 60 to 90 s. If the node closed first, a request could cross
# the close, and its client would not know whether the write was stored.
IDLE_S: Final = 120.0
# A slow reader accepts nothing while it works through its socket's buffer. A longer limit would keep the
# streams of dead machines open for as long, because TCP has one timeout for both.
STREAM_STALL_S: Final = 600.0

CERTIFICATE: Final = "certificate"  # key in a request's state: the client certificate as DER, or None
CONNECTION: Final = "connection"  # another: a weak reference to its HttpConnection
_DESCRIPTOR_SHARE: Final = 2 / 3  # for clients; the rest is for probes, files and the other ports


class Clients:
    """The connections that are writing or reading records. Their own limit lets probes still get in."""

    def __init__(self, limits: Limits) -> None:
        self.connections: set[HttpConnection] = set()
        self.socket_buffer = limits.sizes.socket_buffer
        self.write_s = limits.write_timeout_s
        self.count_max = min(limits.connections, limits.concurrent_calls)  # each has one call at a time
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if descriptors != resource.RLIM_INFINITY:
            self.count_max = min(self.count_max, int(descriptors * _DESCRIPTOR_SHARE))


class PortState(ServerState):
    """What the connections of one port share."""

    def __init__(self) -> None:
        super().__init__()
        self.idle: dict[HttpConnection, None] = {}  # those that wait for a request's first byte, oldest first

    def close_oldest_idle(self) -> bool:
        """Free a place for a new connection. Return False if all are in use."""
        oldest = next((each for each in self.idle if not each.transport.get_write_buffer_size()), None)
        if oldest is None:
            return False
        del self.idle[oldest]
        self.connections.discard(oldest)  # now, because more connections may arrive in this turn of the loop
        oldest.transport.abort()
        return True


class HttpConnection(H11Protocol):
    """uvicorn's h11 protocol, with the limits that it lacks.

    - Each request's headers must arrive within REQUEST_S, which disconnects slowloris clients.
    - A client that reads nothing for WRITE_S is disconnected.
    - Between requests, a connection may be idle for IDLE_S.
    - A connection beyond MAX_CONNECTIONS, plus the limit of `clients`, replaces the one that has been idle
      longest. If none is idle, it is closed immediately.

    The TLS handshake happens earlier: raft/network/acceptor.py limits the handshakes in progress.
    """

    def __init__(
        self,
        config: Config,
        server_state: PortState,
        write_s: float = WRITE_S,
        clients: Clients | None = None,
    ) -> None:
        super().__init__(config, server_state, {}, asyncio.get_running_loop())
        self.peer = ""  # as gRPC names it
        self.is_lost = False
        self.calls: set[asyncio.Task[object]] = set()  # cancelled when the connection is lost
        self._ignores_input = False
        self._port = server_state
        self._clients = clients
        self._write_s = write_s
        self._head_timer: asyncio.TimerHandle | None = None
        self._idle_timer: asyncio.TimerHandle | None = None
        self._write_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        clients = self._clients
        is_full = len(self.connections) > MAX_CONNECTIONS + (clients.count_max if clients else 0)
        if is_full and not self._port.close_oldest_idle():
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
        self._port.idle[self] = None

    def count_as_client(self) -> bool:
        """Count this connection among the clients until it is idle. Return False if there are too many."""
        clients = self._clients
        assert clients is not None, "only a port with http.records has clients"
        if len(clients.connections) < clients.count_max:
            clients.connections.add(self)
            self._write_s = clients.write_s
        return self in clients.connections

    def allow_slow_reader(self) -> None:
        """Let a stream stall for STREAM_STALL_S. The response budget ends it if others need memory."""
        self._write_s = max(self._write_s, STREAM_STALL_S)
        sock = self.transport.get_extra_info("socket")
        if sock is not None and (option := getattr(socket, "TCP_USER_TIMEOUT", None)) is not None:
            with suppress(OSError):  # the client has left
                sock.setsockopt(socket.IPPROTO_TCP, option, int(STREAM_STALL_S * 1000))

    def data_received(self, data: bytes) -> None:
        if self._ignores_input:  # closing with unread bytes would reset the connection, and lose the response
            return
        super().data_received(data)
        self._follow_state()

    def handle_events(self) -> None:
        """Keep reading after a whole request, because only a read shows that the caller has left.

        uvicorn pauses after an offer to upgrade, a large body, or the first byte of a pipelined request.
        """
        super().handle_events()
        if self.flow.read_paused and self._has_whole_request and self._unparsed_bytes <= MAX_HEAD_BYTES:
            self.flow.resume_reading()

    def on_response_complete(self) -> None:
        super().on_response_complete()
        # uvicorn's idle timer ends with any byte, and keeps a connection in memory after a reset.
        _cancel(self.timeout_keep_alive_task)
        self._follow_state()

    def send_400_response(self, msg: str) -> None:
        """End a malformed request. If its body is at fault, uvicorn would respond twice and log an error.

        Stray bytes after a whole request only close the connection, after that request's response. Its
        handler may be storing records, and 400 would deny that.
        """
        self._ignores_input = True
        if self._has_whole_request:
            self.cycle.keep_alive = False
            return
        if self.cycle is not None:
            self.cycle.disconnected = True
        if self.conn.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            is_head = self._is_responding and self.scope["method"] == "HEAD"  # its response has no body
            super().send_400_response("" if is_head else msg)
        else:
            self.transport.close()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._write_timer = self._after(self._write_s, self._write_timer)

    def resume_writing(self) -> None:
        super().resume_writing()
        _cancel(self._write_timer)
        self._follow_state()

    def connection_lost(self, exc: Exception | None) -> None:
        self._end_idle()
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

    @property
    def _has_whole_request(self) -> bool:
        return self._is_responding and not self.cycle.more_body

    @property
    def _unparsed_bytes(self) -> int:
        return len(self.conn.trailing_data[0])

    def _follow_state(self) -> None:
        """Run the timeout that applies to what the connection now waits for."""
        self._end_idle()
        if self._is_responding or self.flow.write_paused:
            self._end_head()
        elif self.conn.their_state is h11.IDLE and not self._unparsed_bytes:
            self._end_head()
            self._become_idle()
        else:  # the rest of a head, or of a refused request's body, or the end of a close
            self._await_head()

    def _become_idle(self) -> None:
        self._idle_timer = self._after(IDLE_S, self._idle_timer)
        self._port.idle[self] = None
        if self._clients is not None:
            self._clients.connections.discard(self)

    def _end_idle(self) -> None:
        _cancel(self._idle_timer)
        self._port.idle.pop(self, None)

    def _await_head(self) -> None:
        if self._head_timer is None:  # further bytes do not extend it
            self._head_timer = self.loop.call_later(REQUEST_S, self.transport.abort)

    def _end_head(self) -> None:
        _cancel(self._head_timer)
        self._head_timer = None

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
        )
        config.load()
        self._state = PortState()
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
        return self._listen.with_port(split_address(address)[1])

    async def stop(self, grace_s: float) -> None:
        """Stop accepting connections, wait up to `grace_s` for responses in flight, then close everything."""
        await self._acceptor.stop()
        for connection in list(self._state.connections):
            connection.shutdown()
        if self._state.tasks:
            await asyncio.wait(self._state.tasks, timeout=grace_s)
        for connection in list(self._state.connections):
            connection.transport.abort()
