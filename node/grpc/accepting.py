"""Creates gRPC servers whose calls wait in an AcceptQueue instead of grpcio's own queue.

grpcio cancels the calls beyond its own queue, which costs the event loop nothing. Refusing one in a handler
costs half as much as serving it, and even dropping it unread costs a seventh: too much in a flood. But that
queue has a fixed length. So it is kept short, and the node extends it: for each free place in the
AcceptQueue, it asks grpcio for a call in advance. Those places take calls even while the event loop is busy.

grpcio has no public hook at that point, so this module overrides a private method. It does so only for the
versions whose source has been checked. Any other version keeps grpcio's queue.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import grpc

from quorumlog.node.grpc.accept_queue import LONG, SHORT, AcceptQueue

# To add one, read `_server_main_loop` in its _cygrpc/aio/server.pyx.pxi.
CHECKED_VERSIONS: Final = ("1.86.",)
_STEP_REQUESTS: Final = 64  # about a millisecond of the event loop's time

_Request: TypeAlias = Coroutine[asyncio.Future[None], None, object]  # awaits one future, and returns a call

_cygrpc: Final[Any] = vars(grpc)["_cython"].cygrpc


def create_server(
    interceptors: Sequence[grpc.aio.ServerInterceptor], options: Sequence[tuple[str, int]], calls_max: int
) -> grpc.aio.Server:
    """Return a server that allows `calls_max` concurrent calls."""
    original, pending = _cygrpc.AioServer, LONG
    if grpc.__version__.startswith(CHECKED_VERSIONS):
        _cygrpc.AioServer, pending = _QueueingServer, SHORT
    options = (
        *options,
        ("grpc.server.max_pending_requests", pending),
        ("grpc.server.max_pending_requests_hard_limit", pending + 1),
    )
    try:
        return grpc.aio.server(interceptors=interceptors, options=options, maximum_concurrent_rpcs=calls_max)
    finally:
        _cygrpc.AioServer = original


class _Acceptor:
    """Moves the calls of one of grpcio's queues into an AcceptQueue as they arrive."""

    def __init__(self, request: Callable[[], _Request], is_running: Callable[[], bool]) -> None:
        self._queue: AcceptQueue[object] = AcceptQueue()
        self._request = request
        self._requested_count = 0
        self._is_running = is_running
        self._loop = asyncio.get_running_loop()
        self._next: asyncio.Future[object] | None = None  # set while grpcio's accept loop waits

    def next_call(self) -> asyncio.Future[object]:
        future = self._loop.create_future()
        if (call := self._queue.take(self._loop.time())) is None:
            self._next = future
        else:
            future.set_result(call)
        self._request_more()
        return future

    def _request_more(self) -> None:
        count = self._queue.free_count - self._requested_count if self._is_running() else 0
        if count > _STEP_REQUESTS:
            self._loop.call_soon(self._request_more)
        for _ in range(min(count, _STEP_REQUESTS)):
            request = self._request()  # stepped by hand: a task for each would take three times the memory
            request.send(None).add_done_callback(partial(self._finish, request))
            self._requested_count += 1

    def _finish(self, request: _Request, _awaited: object) -> None:
        self._requested_count -= 1
        waiting, self._next = self._next, None
        if waiting is not None and waiting.done():
            waiting = None
        try:
            request.send(None)
        except StopIteration as returned:
            if waiting is not None:
                waiting.set_result(returned.value)
            elif self._is_running():
                self._add(returned.value)
        except _cygrpc._RequestCallError as error:  # the server is stopping
            if waiting is not None:
                waiting.set_exception(error)
                waiting.exception()  # marks it as retrieved, in case grpcio has stopped waiting

    def _add(self, call: object) -> None:
        left_s = _cygrpc._ServicerContext(call, None, None, self._loop).time_remaining()
        self._queue.add(call, self._loop.time(), math.inf if left_s is None else left_s)

    def close(self) -> None:
        """Cancel the waiting calls."""
        self._queue.clear()


class _QueueingServer(_cygrpc.AioServer):  # type: ignore[misc]  # it has no stubs
    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)
        self._acceptors: dict[bytes | None, _Acceptor] = {}

    async def start(self) -> None:
        await super().start()
        for _ in range(LONG // _STEP_REQUESTS):  # until every queue is long
            await asyncio.sleep(0)

    async def shutdown(self, grace_s: float | None) -> None:
        asyncio.get_running_loop().call_soon(self._close)  # by then it is not running
        await super().shutdown(grace_s)

    def _close(self) -> None:
        """Release the waiting calls, for which the shutdown would wait."""
        for acceptor in self._acceptors.values():
            acceptor.close()

    def _make_request_call_future(self, method: bytes | None) -> asyncio.Future[object]:
        """Return a future of the next call of a registered method, or with None, of any other method."""
        if method not in self._acceptors:
            accept = self._request_call if method is None else partial(self._request_registered_call, method)
            self._acceptors[method] = _Acceptor(accept, self.is_running)
        return self._acceptors[method].next_call()
