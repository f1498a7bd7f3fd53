"""The node's event loop: uvloop, with DNS lookups that do not delay each other or the node's exit.

uvloop's own resolver runs two lookups at a time and cannot cancel them, so retries for one slow name would
block all others. It would also discard a result that arrives after its connection attempt has timed out.
"""

from __future__ import annotations

import asyncio
import select
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from ssl import SSLError
from typing import Any, Final

import uvloop

_WAKEUPS_MAX: Final = 512  # per turn; more than a socket pair holds


class EventLoop(uvloop.Loop):
    """Runs each DNS lookup in a daemon thread. If the caller gives up, a retry reuses the running lookup."""

    def __init__(self) -> None:
        super().__init__()
        self._lookups: dict[tuple[object, ...], Future[Any]] = {}

    def add_reader(self, fd: Any, callback: Any, *args: Any) -> None:  # type: ignore[override]
        """Watch a descriptor. The callback of a socket pair is repeated until it has read everything.

        grpcio's thread writes a byte for each event, and its callback reads only one. With more events than
        turns, that thread would block on the full socket, and busy listeners would starve all gRPC streams.
        """
        if isinstance(fd, socket.socket) and fd.family == socket.AF_UNIX:
            readable = select.poll()
            readable.register(fd, select.POLLIN)
            super().add_reader(fd, _drain, readable, partial(callback, *args))
        else:
            super().add_reader(fd, callback, *args)

    async def getaddrinfo(self, host: Any, port: Any, **options: int) -> Any:
        with suppress(socket.gaierror):  # an IP address needs no thread
            numeric = options | {"flags": options.get("flags", 0) | socket.AI_NUMERICHOST}
            return socket.getaddrinfo(host, port, **numeric)
        key = (host, port, *options.items())
        if key not in self._lookups:
            self._lookups[key] = _start_lookup(host, port, options)
        lookup = self._lookups[key]
        try:
            return await asyncio.wrap_future(lookup)
        finally:
            if lookup.done():
                self._lookups.pop(key, None)

    async def create_connection(
        self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        """Try each address of the host in turn. With TLS, the caller must pass `server_hostname`."""
        connect = super().create_connection
        if host is None:
            return await connect(protocol_factory, **options)
        *others, last = (each[4][0] for each in await self.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        for address in others:
            try:
                return await connect(protocol_factory, address, port, **options)
            except SSLError:
                raise
            except OSError:
                continue
        return await connect(protocol_factory, last, port, **options)


def _drain(readable: select.poll, read: Callable[[], object]) -> None:
    for _ in range(_WAKEUPS_MAX):
        read()
        events = readable.poll(0)
        if not events or events[0][1] != select.POLLIN:  # empty, or closed
            return


def _start_lookup(host: Any, port: Any, options: dict[str, int]) -> Future[Any]:
    lookup: Future[Any] = Future()
    lookup.set_running_or_notify_cancel()  # a cancelled caller must not cancel the shared lookup

    def run() -> None:
        try:
            lookup.set_result(socket.getaddrinfo(host, port, **options))
        except OSError as error:
            lookup.set_exception(error)

    try:
        threading.Thread(target=run, name="dns-lookup", daemon=True).start()
    except RuntimeError as error:  # the thread limit is reached; callers retry after an OSError
        raise OSError(str(error)) from error
    return lookup
