"""The HTTP server: uvicorn's protocol class on the node's event loop, with limits on connections.

uvicorn's Server is not used: it would take over the process's signals, wake up ten times a second, and poll
during shutdown. As on the peer port, the number of concurrent TLS handshakes is limited.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from uvicorn.config import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from quorumlog.node.config.parse import Address
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from starlette.types import ASGIApp

MAX_CONNECTIONS: Final = 128  # probes, scrapers, and browsers with six each
MAX_HEAD_BYTES: Final = 16 * 1024
REQUEST_S: Final = 10.0
WRITE_S: Final = 30.0

CERTIFICATE: Final = "certificate"  # key in a request's state: the client certificate as DER, or None


class HttpConnection(H11Protocol):
    """uvicorn's h11 protocol, with the limits that it lacks.

    - Each request's headers must arrive within REQUEST_S, which disconnects slowloris clients.
    - A client that reads nothing for WRITE_S is disconnected.
    - Connections beyond MAX_CONNECTIONS are closed immediately.

    The TLS handshake happens earlier: raft/network/acceptor.py limits the handshakes in progress.
    """

    def __init__(self, config: Config, server_state: ServerState, write_s: float = WRITE_S) -> None:
        super().__init__(config, server_state, {}, asyncio.get_running_loop())
        self._write_s = write_s
        self._head_timer: asyncio.TimerHandle | None = None
        self._write_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        if len(self.connections) > MAX_CONNECTIONS:
            transport.abort()
            return
        tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object")
        self.app_state = {CERTIFICATE: tls.getpeercert(binary_form=True) if tls is not None else None}
        self._await_head()

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self._is_responding:
            _cancel(self._head_timer)

    def on_response_complete(self) -> None:
        """Restart the header timeout for the next request."""
        super().on_response_complete()
        if not self._is_responding:
            self._await_head()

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

    def __init__(self, listen: Address, app: ASGIApp, tls: Callable[[], ssl.SSLContext] | None) -> None:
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
        self._acceptor = Acceptor(lambda: HttpConnection(config, self._state), tls)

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
