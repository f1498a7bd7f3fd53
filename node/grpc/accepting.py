"""Creates gRPC servers whose calls wait in an AcceptQueue instead of grpcio's own queue.

grpcio's queue is first in, first out, and has a fixed length. A short one fails bursts, and in a long one the
calls of a flood expire. Refusing calls in a handler cannot keep up either, because that costs half as much as
serving them. Dropping a call before grpcio creates its tasks costs far less. Its caller gets CANCELLED.

grpcio has no public hook at that point, so this module overrides a private method. It does so only for the
versions whose source has been checked. Any other version keeps grpcio's queue.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import grpc

from quorumlog.node.grpc.accept_queue import AcceptQueue
from quorumlog.proto.tasks import spawn

# To add one, read `_server_main_loop` in its _cygrpc/aio/server.pyx.pxi.
CHECKED_VERSIONS: Final = ("1.86.",)
# As many as one connection may have in flight, so that a burst on one channel is never dropped.
WAITING_CALLS_MAX: Final = 1024
# Each takes one call from grpcio in two turns of the event loop, and grpcio starts one in three. So together
# they keep grpcio's queue empty at many times the rate that the node can serve.
_ACCEPTORS: Final = 16

_cygrpc: Final[Any] = vars(grpc)["_cython"].cygrpc


def create_server(
    interceptors: Sequence[grpc.aio.ServerInterceptor], options: Sequence[tuple[str, int]], calls_max: int
) -> grpc.aio.Server:
    """Return a server that allows `calls_max` concurrent calls."""
    original = _cygrpc.AioServer
    if grpc.__version__.startswith(CHECKED_VERSIONS):
        _cygrpc.AioServer = _QueueingServer
    try:
        return grpc.aio.server(interceptors=interceptors, options=options, maximum_concurrent_rpcs=calls_max)
    finally:
        _cygrpc.AioServer = original


class _Acceptor:
    """Moves the calls of one of grpcio's queues into an AcceptQueue as they arrive."""

    def __init__(self, accept: Callable[[], Awaitable[object]], is_running: Callable[[], bool]) -> None:
        self._queue: AcceptQueue[object] = AcceptQueue(WAITING_CALLS_MAX)
        self._accept = accept
        self._is_running = is_running
        self._loop = asyncio.get_running_loop()
        self._next: asyncio.Future[object] | None = None  # set while grpcio waits for a call
        self._tasks = [spawn(self._accept_all()) for _ in range(_ACCEPTORS)]

    def next_call(self) -> asyncio.Future[object]:
        future = self._loop.create_future()
        if (call := self._queue.take(self._loop.time())) is None:
            self._next = future
        else:
            future.set_result(call)
        return future

    async def _accept_all(self) -> None:
        while self._is_running():
            try:
                self._arrived(await self._accept())
            except _cygrpc._RequestCallError as error:  # the server is stopping
                if (waiting := self._take_waiter()) is not None:
                    waiting.set_exception(error)
                    waiting.exception()  # marks it as retrieved, in case grpcio has stopped waiting
        self._queue.clear()  # the server's shutdown waits until every call is released

    def _arrived(self, call: object) -> None:
        if (waiting := self._take_waiter()) is not None:
            waiting.set_result(call)
            return
        left_s = _cygrpc._ServicerContext(call, None, None, self._loop).time_remaining()
        self._queue.add(call, self._loop.time(), math.inf if left_s is None else left_s)

    def _take_waiter(self) -> asyncio.Future[object] | None:
        waiting, self._next = self._next, None
        return None if waiting is None or waiting.done() else waiting


class _QueueingServer(_cygrpc.AioServer):  # type: ignore[misc]  # it has no stubs
    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)
        self._acceptors: dict[bytes | None, _Acceptor] = {}

    def _make_request_call_future(self, method: bytes | None) -> asyncio.Future[object]:
        """Return a future of the next call of a registered method, or with None, of any other method."""
        if method not in self._acceptors:
            accept = self._request_call if method is None else partial(self._request_registered_call, method)
            self._acceptors[method] = _Acceptor(accept, self.is_running)
        return self._acceptors[method].next_call()
