"""The event loop thread that the synchronous client runs on."""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, ClassVar, Generic, TypeVar

from quorumlog.client.base import forking
from quorumlog.client.base.callback_lock import callback_locks_released
from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.doorbell import Doorbell
from quorumlog.client.base.errors import ClientClosed, QuorumlogError
from quorumlog.client.base.greenlets import refuse_gevent
from quorumlog.client.base.log_relay import log_relay
from quorumlog.client.base.surface import shorten

_Result = TypeVar("_Result")

# Python shows a signal to the main thread only when that wakes up.
_LOOK_AGAIN_S = 0.5


def _acquired(ended: threading.Lock) -> bool:
    """Wait a while for the loop to release a lock. False: it has not."""
    if ended.acquire(timeout=_LOOK_AGAIN_S):
        return True
    with callback_locks_released():  # the call may be waiting for one of them
        return ended.acquire(timeout=_LOOK_AGAIN_S)


class _Call(Generic[_Result]):
    """A coroutine that a thread waits for.

    A signal handler may raise in that thread between any two calls, also inside `threading`: an interrupted
    Condition can stay locked, and with it the loop that all clients share. So this is a plain lock.
    """

    def __init__(
        self,
        make: Callable[[], Coroutine[Any, Any, _Result]],
        drop: Callable[[], None] | None = None,
    ) -> None:
        """`make` makes the coroutine, on the loop; `drop` is called instead if the thread was interrupted."""
        self._make = make
        self._drop = drop
        self._task: asyncio.Future[_Result] | None = None
        self._ended = threading.Lock()
        self._ended.acquire()
        self.interrupted = False

    def result(self) -> _Result:
        """Wait; return the result of the coroutine, or raise its error."""
        while not _acquired(self._ended):
            pass
        task = self._task
        assert task is not None
        if task.cancelled():
            raise ClientClosed("closed by another thread")
        return task.result()

    # On the loop.

    def start(self) -> None:
        """Begin, unless the thread does not wait any more."""
        if not self.interrupted:
            self._task = asyncio.ensure_future(self._make())
            self._task.add_done_callback(self._done)
        elif self._drop is not None:
            self._drop()

    def cancel(self) -> None:
        """End the work: the thread does not wait any more."""
        if self._task is not None:
            self._task.cancel()

    def _done(self, task: asyncio.Future[_Result]) -> None:
        if not task.cancelled():
            task.exception()  # it is no loss if the thread was interrupted
        self._ended.release()


class LoopThread:
    """One event loop in a daemon thread, shared by all synchronous clients of the process.

    Shared because grpc.aio serves a process best through one loop. It starts with the first client and
    stays: an idle loop costs nothing, and stopping it under a late callback costs a hang. A forked child
    has no such thread: objects made before the fork raise ForkedClient there, and its own clients share
    a new one.
    """

    _shared: ClassVar[dict[int, LoopThread]] = {}  # by number, from 0 on; the last one is in use

    def __init__(self) -> None:
        refuse_gevent()
        self._generation = forking.generation()
        # Not Thread.is_alive(): a signal that interrupts that makes a thread that lives look ended.
        self._has_ended = False
        self._loop = asyncio.new_event_loop()
        self.doorbell = Doorbell(self._loop)
        self._interrupted: set[_Call[Any]] = set()  # calls that the loop has yet to cancel
        self._thread = threading.Thread(target=self._run, name="quorumlog-client", daemon=True)
        try:
            self._thread.start()
        except RuntimeError as error:  # Python 3.12 and later
            raise ClientClosed("cannot start a thread: the interpreter is shutting down") from error
        self._ident = self._thread.ident

    @classmethod
    def shared(cls) -> LoopThread:
        """Return the thread of this process.

        Without a lock: Python 3.14 may raise KeyboardInterrupt when `with` has taken it and not begun its
        block, and no one would give it back.
        """
        while True:
            number = len(cls._shared)
            if number and not cls._shared[number - 1]._has_ended:
                return cls._shared[number - 1]
            made = cls()
            if cls._shared.setdefault(number, made) is made:
                return made
            made.stop()  # another thread was faster

    @property
    def is_inherited(self) -> bool:
        """True in a child that was forked since: its thread is the parent's."""
        return self._generation != forking.generation()

    def check_process(self) -> None:
        """Raise ForkedClient in a child that was forked since: a callback lock may stay held there."""
        forking.check_made_here(self._generation, "client")

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop."""
        return self._loop

    @property
    def is_ready(self) -> bool:
        """True if the calling thread may do a call's work itself instead of on the loop.

        False if call() would raise, or if the work could overtake an interrupted call that is still running.
        """
        return not (  # `may_block`, written out: every record passes here
            self._interrupted
            or self._has_ended
            or self._generation != forking.generation()
            or threading.get_ident() == self._ident
            or sys.is_finalizing()
        )

    @property
    def may_block(self) -> bool:
        """True if the calling thread can wait for the loop; else call() raises."""
        return not (
            self._has_ended
            or self._generation != forking.generation()
            or threading.get_ident() == self._ident
            or sys.is_finalizing()
        )

    def wait_for(self, ended: threading.Lock) -> None:
        """Block until the loop releases a lock. Raises ClientClosed if the loop ends first."""
        while not _acquired(ended):
            self._check_usable()

    def run(self, coroutine: Coroutine[Any, Any, _Result]) -> _Result:
        """Run a coroutine there and return its result. Ctrl-C cancels it and raises here.

        A result that has come by then is lost: a coroutine that takes records keeps them there instead.
        """
        try:
            self._check_usable()
        except BaseException:
            coroutine.close()
            raise
        return self._result_of(_Call(lambda: coroutine, coroutine.close))

    def run_to_end(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """As `run`, for a coroutine that calls the program's functions and cleans up within a bounded time.

        After Ctrl-C it waits for that cleanup. SystemExit is raised here: there it would end the shared loop.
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
                self.call(asyncio.wait, tasks)
            raise
        finally:
            log_relay.flush()
        if ending is not None:
            raise ending

    def end(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine that closes something; in a forked child that is left to the parent."""
        if self.is_inherited:
            coroutine.close()
            return
        try:
            self.run(coroutine)
        finally:
            log_relay.flush()

    def _check_usable(self) -> None:
        """Raise ForkedClient, ClientClosed; else a call would wait for a thread that does not run."""
        forking.check_made_here(self._generation, "client")
        if sys.is_finalizing() or self._has_ended:
            raise ClientClosed("the interpreter is shutting down; close clients before the program exits")
        if threading.get_ident() == self._ident:
            raise RuntimeError("the synchronous client was called from its own event loop: use AsyncClient")

    def call(self, function: Callable[..., Coroutine[Any, Any, _Result]], *arguments: Any) -> _Result:
        """As `run`, if the call may be interrupted any time: the coroutine is made there, or not at all."""
        try:
            self._check_usable()
            return self._result_of(_Call(lambda: function(*arguments)))
        except QuorumlogError as error:
            shorten(error)
            raise

    def _result_of(self, call: _Call[_Result]) -> _Result:
        try:
            self._loop.call_soon_threadsafe(call.start)
            return call.result()
        except BaseException:
            call.interrupted = True  # or it has raised by itself, and nothing is left to cancel
            self._interrupted.add(call)
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._cancel, call)
            raise

    def _cancel(self, call: _Call[Any]) -> None:
        call.cancel()
        self._interrupted.discard(call)

    def begin(self, coroutine: Coroutine[Any, Any, _Result]) -> concurrent.futures.Future[_Result]:
        """Run a coroutine there, without waiting for it."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def call_soon(self, function: Callable[[], None]) -> None:
        """Call a function there, without waiting for it."""
        self._loop.call_soon_threadsafe(function)

    @classmethod
    def _forget_parent(cls) -> None:
        """In a forked child."""
        cls._shared = {}

    def stop(self) -> None:
        """End the thread; not for the shared one, which others may need."""
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    def _run(self) -> None:
        this_thread.is_shared_loop = True
        asyncio.set_event_loop(self._loop)
        try:
            self._loop.run_forever()
        finally:
            self._has_ended = True
            # Threads that wait for one of these get an error.
            tasks = asyncio.all_tasks(self._loop)
            for task in tasks:
                task.cancel()
            self._loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
            self._loop.close()
            self.doorbell.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=LoopThread._forget_parent)
