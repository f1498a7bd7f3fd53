"""The HTTP server: uvicorn's protocol class on the node's event loop, with limits on connections.

uvicorn's Server is not used: it would take over the process's signals, wake up ten times a second, and poll
during shutdown. Connections are accepted by the same Acceptor as those of peers, which limits TLS handshakes.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from typing import TYPE_CHECKING

from uvicorn.config import Config
from uvicorn.server import ServerState

from quorumlog.node.config.parse import Address
from quorumlog.node.http.connection import MAX_HEAD_BYTES, REQUEST_S, HttpConnection
from quorumlog.raft.network.acceptor import Acceptor

if TYPE_CHECKING:
    from starlette.types import ASGIApp


class HttpServer:
    """Serves one ASGI application. It can be started and stopped once."""

    def __init__(self, listen: Address, app: ASGIApp, tls: Callable[[], ssl.SSLContext] | None) -> None:
        """`tls` returns the SSL context for each new connection; None means plaintext."""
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
