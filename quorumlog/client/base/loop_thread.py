"""The event loop thread that the synchronous client runs on."""

from __future__ import annotations

import asyncio
import concurrent.futures
import operator
import os
import sys
import threading
import time
import weakref
from _queue import Empty, SimpleQueue  # gevent replaces that of `queue`
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from io import FileIO
from typing import Any, ClassVar, Final, Generic, TypeVar, cast

from quorumlog.client.base import forking
from quorumlog.client.base.callback_lock import callback_locks_released
from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.errors import ClientClosed, QuorumlogError, WrongEventLoop
from quorumlog.client.base.log_relay import log_relay
from quorumlog.client.base.surface import shorten
from quorumlog.client.base.threads import patched_by_gevent, refuse_green_threads, start_thread
from quorumlog.client.base.wait_limit import WaitLimit
from quorumlog.proto.tasks import spawn

_ONE: Final = (1).to_bytes(8, sys.byteorder)

_Result = TypeVar("_Result")

# Python handles signals only when the main thread wakes up.
_RECHECK_S = 0.5
_PARKING_S: Final = 1.0  # how long a fork waits for the loop
_PARKED_S: Final = 10.0  # and the loop for a fork


def refuse_gevent(what: str, alternative: str = "use a Client") -> None:
    """Raise WrongEventLoop if gevent has replaced modules that `what` needs, or if threads are green."""
    refuse_green_threads()
    if replaced := patched_by_gevent():
        raise WrongEventLoop(
            f"gevent has monkey-patched {', '.join(replaced)}, which {what} needs unpatched",
            hint=f"call gevent.monkey.patch_all(thread=False, select=False, queue=False), or {alternative}",
        )


class Waker:
    """Schedules calls on an event loop from other threads. Create it before the loop runs; close it after."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: deque[Callable[[], None]] = deque()
        self._event: FileIO | None = None  # an eventfd, only on Linux
        if hasattr(os, "eventfd"):
            self._event = FileIO(os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC), "r+")
            Context().run(loop.add_reader, self._event, self._answer, self._event)

    def schedule(self, function: Callable[[], None]) -> None:
        """Schedule a function on the loop. It must not raise or depend on context variables."""
        if self._event is None:
            self._loop.call_soon_threadsafe(function)
        else:
            self._calls.append(function)
            self._event.write(_ONE)

    def close(self) -> None:
        """Close the eventfd that wakes the event loop."""
        if self._event is not None:
            self._event.close()

    def _answer(self, event: FileIO) -> None:
        event.read(len(_ONE))
        for _ in range(len(self._calls)):  # calls added meanwhile have their own wake-up
            self._calls.popleft()()


def _acquired(ended: threading.Lock) -> bool:
    """Wait briefly for `ended`, a lock that the event loop releases when a call ends. False on timeout."""
    if ended.acquire(timeout=_RECHECK_S):
        return True
    with callback_locks_released():  # the call may be waiting for one of them
        return ended.acquire(timeout=_RECHECK_S)


def _wait(lock: threading.Lock) -> None:
    while not lock.acquire(timeout=_RECHECK_S):
        pass


def _in_flight(error: ClientClosed, limit: WaitLimit | None) -> ClientClosed:
    """Mark an error that ends a write in flight as an unknown outcome."""
    error.outcome_unknown = limit is not None and limit.kind.outcome_unknown
    return error


class _Call(Generic[_Result]):
    """Runs a coroutine on the event loop while the calling thread blocks for its result.

    The thread waits on a plain Lock. KeyboardInterrupt can leave a Condition locked, which would block the
    event loop that all clients share.
    """

    def __init__(
        self,
        make: Callable[[], Coroutine[Any, Any, _Result]],
        drop: Callable[[], None] | None = None,
    ) -> None:
        """Prepare to run the coroutine `make()`. If Ctrl-C comes before it starts, `drop()` runs instead."""
        self._make = make
        self._drop = drop
        self._task: asyncio.Future[_Result] | None = None
        self._ended = threading.Lock()
        self._ended.acquire()
        self.interrupted = False
        self.is_left_to_run = False

    def schedule(self, thread: LoopThread) -> None:
        """Have the loop start the coroutine, in a copy of the calling thread's context."""
        thread.call_soon(self.start)

    def result(self, thread: LoopThread, limit: WaitLimit | None) -> _Result:
        """Wait; return the result of the coroutine, or raise its error."""
        try:
            thread.wait_for(self._ended, limit)
        except QuorumlogError:
            self.is_left_to_run = limit is not None and limit.must_run
            raise
        return self._outcome(limit)

    def _outcome(self, limit: WaitLimit | None) -> _Result:
        task = self._task
        assert task is not None
        if task.cancelled():
            raise _in_flight(ClientClosed("the client was closed by another thread"), limit)
        return task.result()

    # On the loop.

    def start(self) -> None:
        """Start the coroutine, unless the calling thread was interrupted."""
        if not self.interrupted:
            self._task = spawn(self._make())
            self._task.add_done_callback(self._done)
        elif self._drop is not None:
            self._drop()

    def cancel(self) -> None:
        """Cancel the coroutine after the calling thread was interrupted."""
        if self._task is not None:
            self._task.cancel()

    def _done(self, task: asyncio.Future[_Result]) -> None:
        if not task.cancelled():
            task.exception()  # mark it retrieved, in case the thread was interrupted
        self._ended.release()


class _UnorderedCall(_Call[None]):
    """A call without a result, which may overtake earlier calls. That saves a tenth of a read's latency.

    It wakes the loop through the cheaper Waker, and its thread in the same turn in which it succeeds.
    """

    def __init__(self, make: Callable[[], Coroutine[Any, Any, None]]) -> None:
        super().__init__(partial(self._run, make))
        self._has_succeeded = False

    def schedule(self, thread: LoopThread) -> None:
        thread.waker.schedule(partial(copy_context().run, self.start))

    def _outcome(self, limit: WaitLimit | None) -> None:
        if not self._has_succeeded:
            super()._outcome(limit)

    async def _run(self, make: Callable[[], Coroutine[Any, Any, None]]) -> None:
        await make()
        assert self._task is not None
        self._task.remove_done_callback(self._done)
        self._has_succeeded = True
        self._ended.release()


class LoopThread:
    """One event loop in a daemon thread, shared by all synchronous clients of the process.

    It is shared because grpc.aio works best with one loop per process. It starts with the first client and
    never stops: an idle loop costs nothing, and stopping it during a late callback could hang. A forked child
    does not inherit the thread: its clients and producers share a new one, and other objects raise
    ForkedClient.
    """

    _shared: ClassVar[dict[int, LoopThread]] = {}  # by number, from 0 on; the last one is in use
    _for_handlers: ClassVar[dict[int, LoopThread]] = {}
    _forks: ClassVar[dict[int, SimpleQueue[None]]] = {}  # for which the loop is parked, by forking thread

    def __init__(self, *, is_for_handlers: bool = False) -> None:
        refuse_green_threads()
        self._generation = forking.generation()
        # Not Thread.is_alive(): if a signal interrupts that call, a live thread appears to have ended.
        self._has_ended = False
        self._interrupted: set[_Call[Any]] = set()  # calls that the loop has yet to cancel
        self._failure: OSError | None = None
        self._started, self._ended = threading.Lock(), threading.Lock()
        self._started.acquire()
        self._ended.acquire()
        log_relay.install()  # a new loop logs, and the caller may hold the logging lock
        try:
            start_thread(partial(self._run, is_for_handlers), "quorumlog-client")
        except RuntimeError as error:  # Python 3.12 and later
            raise ClientClosed("cannot start a thread: the interpreter is shutting down") from error
        _wait(self._started)
        if self._failure is not None:
            raise self._failure

    @classmethod
    def shared(cls) -> LoopThread:
        """Return this process's shared thread, starting it if necessary."""
        forking.notice_fork()
        return cls._running_in(cls._shared, is_for_handlers=False)

    @classmethod
    def for_handlers(cls) -> LoopThread:
        """Return the thread for the application's coroutines, which may share objects bound to one loop."""
        return cls._running_in(cls._for_handlers, is_for_handlers=True)

    @classmethod
    def _running_in(cls, threads: dict[int, LoopThread], *, is_for_handlers: bool) -> LoopThread:
        # No lock: Python 3.14 may raise KeyboardInterrupt after `with` has acquired one but before its block
        # begins, which would leak the lock.
        while True:
            number = len(threads)
            if number and not threads[number - 1]._has_ended:
                return threads[number - 1]
            made = cls(is_for_handlers=is_for_handlers)
            if threads.setdefault(number, made) is made:
                return made
            made.stop()  # another thread was faster

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child, and the thread belongs to its parent."""
        return self._generation != forking.generation()

    def check_process(self) -> None:
        """Raise ForkedClient in a forked child. Call this before taking a lock that may be inherited."""
        forking.check_made_here(self._generation, "object")

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop."""
        return self._loop

    @property
    def is_ready(self) -> bool:
        """Whether the calling thread may use a fast path that bypasses the event loop.

        False if the loop is unusable. Also False while a call that Ctrl-C interrupted is still running on the
        loop, so that calls stay in order.
        """
        return not (  # `may_block`, inlined because this runs for every record
            self._interrupted
            or self._has_ended
            or self._generation != forking.generation()
            or threading.get_ident() == self._ident
            or sys.is_finalizing()
        )

    @property
    def may_block(self) -> bool:
        """Whether the calling thread may wait for the loop. If not, call() raises."""
        return not (
            self._has_ended
            or self._generation != forking.generation()
            or threading.get_ident() == self._ident
            or sys.is_finalizing()
        )

    def wait_for(self, ended: threading.Lock, limit: WaitLimit | None) -> None:
        """Block until the loop signals completion by releasing `ended`. Raises ClientClosed if it stops.

        Raises the error of `limit` once its time is over and the loop has ignored a probe for a second.
        """
        since_s = time.monotonic()
        probes: list[None] = []  # that the loop has yet to answer
        while not _acquired(ended):
            try:
                self._check_usable()
            except ClientClosed as error:
                raise _in_flight(error, limit) from None
            if limit is None:
                continue
            if not probes:
                probes.append(None)
                with suppress(RuntimeError):  # the loop has just closed
                    self.call_soon(probes.clear)
                if limit.has_steps:
                    since_s = time.monotonic()
            elif time.monotonic() - since_s >= limit.timeout_ms / 1000:
                raise limit.error()

    def run(self, coroutine: Coroutine[Any, Any, _Result], limit: WaitLimit | None = None) -> _Result:
        """Run a coroutine on the loop and return its result. Ctrl-C cancels it and is re-raised here.

        Ctrl-C may arrive after the coroutine has finished, and its result is then lost. So a coroutine that
        consumes records must keep them where the next call can find them, instead of only returning them.
        """
        try:
            self._check_usable()
        except BaseException:
            coroutine.close()
            raise
        return self._result_of(_Call(lambda: coroutine, coroutine.close), limit)

    def run_to_end(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine that calls application code. After Ctrl-C, cancel it and wait for its cleanup.

        A second Ctrl-C cancels it again, and does not wait.
        SystemExit from the coroutine is re-raised in the calling thread, so it cannot stop the shared loop.
        """
        tasks: list[asyncio.Task[Any]] = []

        async def guarded() -> BaseException | None:
            tasks.extend(filter(None, [asyncio.current_task()]))
            try:
                await coroutine
            except (SystemExit, KeyboardInterrupt) as error:
                return error
            return None

        try:
            ending = self.call(guarded)
        except BaseException:
            if not tasks:
                coroutine.close()
            elif not tasks[0].done():
                try:
                    self.call(asyncio.wait, tasks)
                finally:
                    self.call_soon(tasks[0].cancel)
            raise
        finally:
            log_relay.flush()
        if ending is not None:
            raise ending

    def end(self, coroutine: Coroutine[Any, Any, None], limit: WaitLimit | None) -> None:
        """Run a coroutine that closes something. In a forked child, skip it: the parent owns the resource."""
        if self.is_inherited:
            coroutine.close()
            return
        try:
            self.run(coroutine, limit)
        finally:
            log_relay.flush()

    def _check_usable(self) -> None:
        """Raise ForkedClient or ClientClosed if the loop's thread is not running."""
        forking.check_made_here(self._generation, "object")
        if self._has_ended:
            raise ClientClosed("the client's event loop has stopped; create a new client")
        if sys.is_finalizing():
            raise ClientClosed("the interpreter is shutting down; close clients before the program exits")
        refuse_green_threads()  # the program may have patched them since
        if threading.get_ident() == self._ident:
            raise RuntimeError("the synchronous client was called from its own event loop: use AsyncClient")

    def call(
        self,
        function: Callable[..., Coroutine[Any, Any, _Result]],
        *arguments: Any,
        limit: WaitLimit | None = None,
    ) -> _Result:
        """Run an async function on the event loop and return its result. Safe to interrupt with Ctrl-C."""
        try:
            self._check_usable()
            return self._result_of(_Call(lambda: function(*arguments)), limit)
        except QuorumlogError as error:
            shorten(error)
            raise

    def call_unordered(self, make: Callable[[], Coroutine[Any, Any, None]], limit: WaitLimit) -> None:
        """Like call(), for work that does not depend on what this thread has scheduled before."""
        self._check_usable()
        self._result_of(_UnorderedCall(make), limit)

    def _result_of(self, call: _Call[_Result], limit: WaitLimit | None) -> _Result:
        try:
            call.schedule(self)
            return call.result(self, limit)
        except BaseException:
            call.interrupted = not call.is_left_to_run  # if it has raised by itself, nothing is cancelled
            self._interrupted.add(call)
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._cancel, call)
            raise

    def _cancel(self, call: _Call[Any]) -> None:
        if call.is_left_to_run:
            self._loop.call_soon(self._interrupted.discard, call)  # no fast path overtakes its first step
        else:
            call.cancel()
            self._interrupted.discard(call)

    def begin(self, coroutine: Coroutine[Any, Any, _Result]) -> concurrent.futures.Future[_Result]:
        """Start a coroutine on the loop without waiting for it."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def call_soon(self, function: Callable[[], object]) -> None:
        """Schedule a function on the loop without waiting for it."""
        self._loop.call_soon_threadsafe(function)

    @classmethod
    def _park(cls) -> None:
        """Hold the loop during a fork. The child would inherit its locks, such as that of a lazy import."""
        forking.notice_fork()
        thread = cls._shared.get(len(cls._shared) - 1)
        if thread is None or not thread.may_block or threading.get_ident() in cls._forks:
            return
        parked, forked = SimpleQueue[None](), SimpleQueue[None]()
        cls._forks[threading.get_ident()] = forked

        def park() -> None:
            steps = partial(parked.put, None), partial(forked.get, timeout=_PARKED_S)
            with suppress(Empty):
                list(map(operator.call, steps))  # in C, so that it cannot need the GIL again between them

        thread.call_soon(park)
        with suppress(Empty):
            parked.get(timeout=_PARKING_S)

    @classmethod
    def _unpark(cls) -> None:
        if (forked := cls._forks.pop(threading.get_ident(), None)) is not None:
            forked.put(None)

    @classmethod
    def _forget_parent(cls) -> None:
        """Reset the shared thread in a forked child."""
        cls._shared, cls._for_handlers, cls._forks = {}, {}, {}

    def stop(self) -> None:
        """Stop the event loop and join its thread. Never call this on the instance from shared()."""
        self._loop.call_soon_threadsafe(self._loop.stop)
        _wait(self._ended)

    def _run(self, is_for_handlers: bool) -> None:
        this_thread.is_shared_loop = True
        try:
            self._loop = asyncio.new_event_loop()  # here: gevent binds a selector to its thread
            self.waker = Waker(self._loop)
            self._ident = threading.get_ident()
        except OSError as error:  # no free descriptor
            self._failure = error
            return
        finally:
            self._started.release()
        this_thread.is_shared_loop = not is_for_handlers
        asyncio.set_event_loop(self._loop)
        try:
            self._loop.run_forever()
        finally:
            self._has_ended = True
            # Threads that wait for one of these tasks get an error.
            tasks = asyncio.all_tasks(self._loop)
            for task in tasks:
                task.cancel()
            self._loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
            self._loop.close()
            self.waker.close()
            self._ended.release()


class NextThread:
    """Stands in for the `_thread` of a blocking object in a forked child, until the child first uses it."""

    def __init__(self, owner: object) -> None:
        self._owner = weakref.ref(owner)

    def __getattr__(self, name: str) -> Any:
        thread = LoopThread.shared()
        if (owner := self._owner()) is not None:
            setattr(owner, "_thread", thread)  # noqa: B010 - owners have no common type
        return getattr(thread, name)

    @classmethod
    def of(cls, owner: object) -> LoopThread:
        """Return a stand-in. A child that uses no client thus gets no thread and no descriptors."""
        return cast("LoopThread", cls(owner))


forking.reset_in_children(LoopThread._forget_parent)
forking.around_forks(LoopThread._park, LoopThread._unpark)
