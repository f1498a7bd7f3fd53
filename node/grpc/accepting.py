"""Creates gRPC servers whose calls wait in an AcceptQueue instead of grpcio's own queue.

grpcio cancels the calls beyond its own queue, which costs the event loop nothing. Refusing one in a handler
costs half as much as serving it, and even dropping it unread costs a seventh: too much in a flood. But that
queue has a fixed length. So it is kept short, and the node extends it: for each free place in the
AcceptQueue, it asks grpcio for a call in advance. Those places take calls even while the event loop is busy.

grpcio's accept loop also starts only one call of a method at a time, so each step of a call pays for a turn
of the event loop and for waking grpcio's thread. The node starts the calls of its frequent methods itself,
several at once.

grpcio has no public hook for either, so this module uses its private parts. It does so only for the versions
that it is tested with. Any other version keeps grpcio's queue, and the node warns at its start.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import grpc

from quorumlog.node.grpc.accept_queue import LONG, SHORT, AcceptQueue
from quorumlog.node.requests.runner import AcceptCounts
from quorumlog.proto.tasks import spawn

logger = logging.getLogger(__name__)

# The extra `server` in pyproject.toml has the same range. To widen it, read `_server_main_loop` in the new
# version's _cygrpc/aio/server.pyx.pxi, and run the tests and the benchmark of overload with that version.
TESTED_FROM: Final = (1, 86, 1)
TESTED_BEFORE: Final = (1, 87)
_STEP_REQUESTS: Final = 64  # about a millisecond of the event loop's time
# Calls of one method that start together, and the turns until the next ones do. More would save little, and
# slow down streams, which get one message in two turns.
_BURST_CALLS: Final = 8
_BURST_TURNS: Final = 3
_ANY: Final = "*"  # the method of a refused call, whose handler never runs

_Request: TypeAlias = Coroutine[asyncio.Future[None], None, object]  # awaits one future, and returns a call

_cygrpc: Final[Any] = vars(grpc)["_cython"].cygrpc


def is_tested(version: str) -> bool:
    """Return whether the accept queue is tested with this version of grpcio."""
    return TESTED_FROM <= tuple(map(int, re.findall(r"\d+", version)[:3])) < TESTED_BEFORE


def tested_requirement() -> str:
    """Return the tested versions of grpcio, as pip takes them."""
    return f"grpcio>={'.'.join(map(str, TESTED_FROM))},<{'.'.join(map(str, TESTED_BEFORE))}"


def warn_if_untested() -> None:
    """Log that the node runs without its accept queue, if it does."""
    if not is_tested(grpc.__version__):
        logger.warning(
            "grpcio %s is not tested with this node, so its protection against floods of gRPC calls is off; "
            "run: pip install '%s'",
            grpc.__version__,
            tested_requirement(),
        )


def create_server(
    interceptors: Sequence[grpc.aio.ServerInterceptor],
    options: Sequence[tuple[str, int]],
    calls_max: int,
    counts: AcceptCounts,
) -> grpc.aio.Server:
    """Return a server that allows `calls_max` concurrent calls. Its accept queues update `counts`."""
    original, pending = _cygrpc.AioServer, LONG
    if is_tested(grpc.__version__):
        _cygrpc.AioServer, pending = partial(_QueueingServer, counts), SHORT
    options = (
        *options,
        ("grpc.server.max_pending_requests", pending),
        ("grpc.server.max_pending_requests_hard_limit", pending + 1),
    )
    try:
        return grpc.aio.server(interceptors=interceptors, options=options, maximum_concurrent_rpcs=calls_max)
    finally:
        _cygrpc.AioServer = original


class _Starter:
    """Starts calls as grpcio's accept loop would, and limits how many calls of all methods run."""

    def __init__(self, interceptors: Sequence[object], calls_max: int) -> None:
        self.handlers: dict[str, object] = {_ANY: object()}  # of the registered methods
        self._resolver = _cygrpc._MethodResolver([], self.handlers)
        self._interceptors = tuple(interceptors)
        self._free_count = calls_max
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def is_full(self) -> bool:
        return not self._free_count

    def start(self, method: str, call: object) -> None:
        """Run the handler of a registered method."""
        self._free_count -= 1
        self._run(method, self._interceptors, call, is_refused=False).add_done_callback(self._ended)

    def count(self, call: object) -> None:
        """Count a call that grpcio starts, until its handler ends."""
        self._free_count -= 1
        _cygrpc._ServicerContext(call, None, None, self._loop).add_done_callback(self._ended)

    def refuse(self, call: object) -> None:
        """End a call with RESOURCE_EXHAUSTED."""
        self._run(_ANY, (), call, is_refused=True)

    def _run(
        self, method: str, interceptors: tuple[object, ...], call: object, *, is_refused: bool
    ) -> asyncio.Task[None]:
        handling = _cygrpc._handle_rpc(method, self._resolver, interceptors, call, self._loop, is_refused)
        task: asyncio.Task[None] = spawn(_cygrpc._schedule_rpc_coro(handling, call, self._loop, method))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _ended(self, _call: object) -> None:
        self._free_count += 1


class _Acceptor:
    """Moves the calls of one of grpcio's queues into an AcceptQueue as they arrive, and starts them."""

    def __init__(
        self,
        method: str | None,
        request: Callable[[], _Request],
        starter: _Starter,
        is_running: Callable[[], bool],
        counts: AcceptCounts,
    ) -> None:
        """`method` is None for the queue of all unregistered methods, which only grpcio can tell apart."""
        self._method = method
        self._queue: AcceptQueue[object] = AcceptQueue(counts)
        self._request = request
        self._requested_count = 0
        self._starter = starter
        self._is_running = is_running
        self._loop = asyncio.get_running_loop()
        self._is_idle = False  # the queue is empty, and the next call may start as it arrives
        self._next: asyncio.Future[object] = self._loop.create_future()
        self._error: Exception | None = None

    def next_call(self) -> asyncio.Future[object]:
        """Return what grpcio's accept loop waits for: a call that it must start, or an error at shutdown."""
        if self._error is not None:
            raise self._error
        self._next = self._loop.create_future()
        self._start_waiting()
        return self._next

    def _start_waiting(self, arrived: object | None = None) -> None:
        """Start one burst. The next follows after a pause, or when grpcio's accept loop waits again."""
        started = 0
        while started < _BURST_CALLS and self._is_running() and not self._next.done():
            if (call := arrived or self._queue.take(self._loop.time())) is None:
                break
            self._start(call)
            started, arrived = started + 1, None
        self._is_idle = not started
        if started and not self._next.done():
            self._pause(_BURST_TURNS)
        self._request_more()

    def _start(self, call: object) -> None:
        if self._starter.is_full:
            self._starter.refuse(call)
        elif self._method is None:
            self._starter.count(call)
            self._next.set_result(call)
        else:
            self._starter.start(self._method, call)

    def _pause(self, turns: int) -> None:
        if turns:
            self._loop.call_soon(self._pause, turns - 1)
        else:
            self._run_or_crash(self._start_waiting)

    def _run_or_crash(self, step: Callable[..., None], *arguments: object) -> None:
        """Run a callback. An error would leave this queue's calls waiting, so it ends the whole server."""
        try:
            step(*arguments)
        except Exception as error:  # noqa: BLE001 - grpcio's accept loop raises and logs it
            self._error = error
            if not self._next.done():
                self._next.set_exception(error)

    def _request_more(self) -> None:
        count = self._queue.free_count - self._requested_count if self._is_running() else 0
        if count > _STEP_REQUESTS:
            self._loop.call_soon(self._run_or_crash, self._request_more)
        for _ in range(min(count, _STEP_REQUESTS)):
            request = self._request()  # stepped by hand: a task for each would take three times the memory
            request.send(None).add_done_callback(partial(self._run_or_crash, self._finish, request))
            self._requested_count += 1

    def _finish(self, request: _Request, _awaited: object) -> None:
        self._requested_count -= 1
        try:
            request.send(None)
        except StopIteration as returned:
            if self._is_idle:
                self._start_waiting(returned.value)
            elif self._is_running():
                self._add(returned.value)
        except _cygrpc._RequestCallError:  # the server is stopping, or this call has failed
            self._request_more()

    def _add(self, call: object) -> None:
        left_s = _cygrpc._ServicerContext(call, None, None, self._loop).time_remaining()
        self._queue.add(call, self._loop.time(), math.inf if left_s is None else left_s)

    def close(self) -> None:
        """Cancel the waiting calls, and end grpcio's accept loop."""
        self._queue.clear()
        if not self._next.done():
            self._next.set_exception(_cygrpc._RequestCallError())
            self._next.exception()  # marks it as retrieved, in case grpcio has stopped waiting


class _QueueingServer(_cygrpc.AioServer):  # type: ignore[misc]  # it has no stubs
    def __init__(
        self,
        counts: AcceptCounts,
        loop: object,
        threads: object,
        handlers: object,
        interceptors: Sequence[object],
        options: object,
        calls_max: int,
    ) -> None:
        super().__init__(loop, threads, handlers, interceptors, options, None)
        self._counts = counts
        self._starter = _Starter(interceptors, calls_max)
        self._acceptors: dict[bytes | None, _Acceptor] = {}

    def add_registered_method_handlers(self, handlers: dict[str, object]) -> None:
        super().add_registered_method_handlers(handlers)
        self._starter.handlers.update(handlers)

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
            name = None if method is None else method.decode()
            self._acceptors[method] = _Acceptor(name, accept, self._starter, self.is_running, self._counts)
        return self._acceptors[method].next_call()
