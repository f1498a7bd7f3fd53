"""Accepts connections, and limits the resources that unauthenticated ones can hold.

At most `handshakes_max` TLS handshakes run at once, each for up to `timeout_s`; a further connection
aborts the oldest. A real peer needs only milliseconds, so idle connections cannot lock it out.

A handshake is aborted by shutting down its socket, not by cancelling its task: if the task were cancelled
just as it succeeded, uvloop would close the connection without calling `connection_lost`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import resource
import socket
import ssl
from collections.abc import Callable
from typing import Final

from quorumlog.proto.tasks import spawn

logger = logging.getLogger(__name__)

HANDSHAKES_MAX: Final = 64
HANDSHAKE_TIMEOUT_S: Final = 3.0
BACKLOG: Final = 256  # that the kernel holds while the loop is busy
HEADROOM: Final = 32  # descriptors that no accepted connection gets: for files, and for dialling peers
# Descriptors or memory have run out. Some handshakes end in a moment; trying at once would only burn the
# processor.
_PAUSE_S: Final = 0.1


class Acceptor:
    """Listens at one address, performs TLS handshakes, and creates an asyncio protocol per connection."""

    def __init__(
        self,
        make: Callable[[], asyncio.BaseProtocol],
        tls: Callable[[], ssl.SSLContext] | None,
        handshakes_max: int = HANDSHAKES_MAX,
        timeout_s: float | None = None,
    ) -> None:
        """Set up the listener. `tls()` supplies each connection's context, so certificates can be renewed."""
        self._make = make
        self._tls = tls
        self._handshakes_max = handshakes_max
        self._timeout_s = timeout_s  # None: HANDSHAKE_TIMEOUT_S
        self._sockets: list[socket.socket] = []
        self._loop = asyncio.get_running_loop()
        self._is_stopped = False
        self._handshakes: dict[asyncio.Task[None], socket.socket] = {}  # in the order of their beginning

    async def start(self, host: str, port: int) -> str:
        """Listen; return host:port of the first address, with the chosen port in place of 0."""
        found = await self._loop.getaddrinfo(
            host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        try:
            for family, kind, protocol, _, address in dict.fromkeys(found):
                self._sockets.append(_listening(family, kind, protocol, address))
        except BaseException:
            self._close_sockets()
            raise
        for each in self._sockets:
            self._listen(each)
        name = self._sockets[0].getsockname()
        return f"{name[0]}:{name[1]}"

    async def stop(self) -> None:
        """Stop listening, and abort the handshakes in progress. Established connections stay open."""
        self._is_stopped = True
        self._close_sockets()
        for accepted in self._handshakes.values():
            _shut_down(accepted)
        await asyncio.gather(*self._handshakes, return_exceptions=True)

    def _listen(self, listening: socket.socket) -> None:
        if not self._is_stopped:
            self._loop.add_reader(listening, self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        """Accept one pending connection. This is a callback, since a cancelled coroutine could leak one."""
        try:
            accepted = _accepted(listening)
        except BlockingIOError:
            return
        except OSError as error:
            logger.warning("cannot accept a connection: %s", error)
            self._loop.remove_reader(listening)
            self._loop.call_later(_PAUSE_S, self._listen, listening)
            return
        if _is_among_last(accepted):
            logger.debug("closing a new connection: few file descriptors are left")
            accepted.close()
            return
        self._begin(accepted)

    def _begin(self, accepted: socket.socket) -> None:
        if len(self._handshakes) >= self._handshakes_max:
            _shut_down(self._handshakes.pop(next(iter(self._handshakes))))
        task = spawn(self._hand_over(accepted))
        self._handshakes[task] = accepted
        task.add_done_callback(lambda done: self._ended(done, accepted))

    async def _hand_over(self, accepted: socket.socket) -> None:
        timeout_s = (self._timeout_s or HANDSHAKE_TIMEOUT_S) if self._tls is not None else None
        await self._loop.connect_accepted_socket(
            self._make,
            accepted,
            ssl=self._tls() if self._tls is not None else None,
            ssl_handshake_timeout=timeout_s,
        )

    def _ended(self, task: asyncio.Task[None], accepted: socket.socket) -> None:
        self._handshakes.pop(task, None)
        if (error := task.exception()) is not None:
            accepted.close()
            # Every error that a stranger can cause is an OSError, as ssl.SSLError is.
            level = logging.DEBUG if isinstance(error, OSError) else logging.ERROR
            logger.log(level, "a peer connection ended during its handshake: %s", error)

    def _close_sockets(self) -> None:
        for each in self._sockets:
            self._loop.remove_reader(each)
            each.close()
        self._sockets.clear()


def _accepted(listening: socket.socket) -> socket.socket:
    accepted, _ = listening.accept()
    accepted.setblocking(False)
    return accepted


def _is_among_last(accepted: socket.socket) -> bool:
    """Return whether file descriptors are running out: the new socket's number is near the limit."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return limit != resource.RLIM_INFINITY and accepted.fileno() >= limit - HEADROOM


def _shut_down(accepted: socket.socket) -> None:
    with contextlib.suppress(OSError):  # it has ended already
        accepted.shutdown(socket.SHUT_RDWR)


def _listening(family: int, kind: int, protocol: int, address: object) -> socket.socket:
    made = socket.socket(family, kind, protocol)
    try:
        made.setblocking(False)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)  # 0.0.0.0 has a socket of its own
        made.bind(address)  # type: ignore[arg-type]  # as getaddrinfo gave it
        made.listen(BACKLOG)
    except BaseException:
        made.close()
        raise
    return made
