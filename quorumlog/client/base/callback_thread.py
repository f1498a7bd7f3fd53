"""Runs application callbacks in background threads, so that they cannot block the shared event loop."""

from __future__ import annotations

import asyncio
import atexit
import logging
import sys
import threading
import time
import traceback
import weakref
from _queue import Empty, SimpleQueue  # gevent replaces that of `queue`
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from quorumlog.client.base import forking
from quorumlog.client.base.callback_lock import callback_locks_released
from quorumlog.client.base.threads import start_thread

_IDLE_S: Final = 1.0  # an idle thread exits after this time, so its owner need not stop it
_POLL_S: Final = 0.5  # Python handles signals only when the main thread wakes up
_EXIT_WAIT_S: Final = 5.0  # a callback that is stuck must not keep the process alive


class _ThisThread(threading.local):
    is_shared_loop = False
    is_callback = False  # True in the thread of a CallbackThread


this_thread: Final = _ThisThread()


class CallbackThread:
    """Runs functions in order on a daemon thread, which exists only while there is work."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._reset()
        _instances.add(weakref.ref(self, _instances.discard))

    def _reset(self) -> None:
        # One item for each function that is queued or running. Two threads change it, and `+=` is not atomic.
        self.backlog: deque[None] = deque()
        self._is_abandoned = False
        self._queue: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._serving = threading.Lock()  # held while a thread serves the queue

    def submit(self, function: Callable[[], object]) -> None:
        """Queue a function. This never blocks."""
        self.backlog.append(None)
        self._queue.put(function)
        if self._serving.locked():
            return
        if not this_thread.is_shared_loop:
            self._start()
            return
        # Not at once: Thread.start() waits for the new thread, in which the garbage collector may run a
        # finalizer that needs a lock of the caller. gRPC logs while it holds such a lock.
        with suppress(RuntimeError):  # the loop has stopped; wait() starts the thread
            asyncio.get_running_loop().call_soon_threadsafe(self._start)

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait for all queued functions, unless waiting could deadlock. Return False on timeout."""
        if not self.backlog or self._is_abandoned or not _may_wait():
            return True
        until_s = time.monotonic() + (float("inf") if timeout_s is None else timeout_s)
        reached = threading.Lock()  # not an Event, which an interrupt can leave locked
        reached.acquire()
        self.submit(reached.release)
        with callback_locks_released():
            while not reached.acquire(timeout=max(0.0, min(_POLL_S, until_s - time.monotonic()))):
                if time.monotonic() >= until_s:
                    return False
        return True

    def abandon(self) -> None:
        """Warn on stderr that the process is exiting with unfinished callbacks; stop waiting for them."""
        self._is_abandoned = True
        with suppress(OSError, ValueError):
            sys.stderr.write(
                f"quorumlog: exiting before the callbacks in thread {self._name} have finished\n"
            )

    def _start(self) -> None:
        if self._serving.locked():
            return
        try:
            start_thread(partial(self._serve, _IDLE_S), self._name)
        except RuntimeError:  # Python 3.12 starts no threads at exit, so the caller of wait() does the work
            if _may_wait():
                self._serve(0.0)

    def _serve(self, idle_s: float) -> None:
        this_thread.is_callback = True
        # A function may be queued between the timeout and the release, so check again afterwards.
        while not self._queue.empty() and self._serving.acquire(blocking=False):
            with suppress(Empty):
                while True:
                    self._call(self._queue.get(timeout=idle_s))
            self._serving.release()
        this_thread.is_callback = False

    def _call(self, function: Callable[[], object]) -> None:
        try:
            function()
        except BaseException:  # noqa: BLE001 - not logged, because it may come from a logging handler
            with suppress(OSError, ValueError):
                traceback.print_exc()
        with suppress(IndexError):  # the function has forked, and this is the child
            self.backlog.pop()


_instances: set[weakref.ref[CallbackThread]] = set()  # not a WeakSet, whose iteration is not thread-safe


def _may_wait() -> bool:
    if this_thread.is_shared_loop or this_thread.is_callback or sys.is_finalizing():
        return False
    # The logging module holds locks while it emits to, flushes or closes a handler, and a callback may log.
    return all(frame.f_globals is not vars(logging) for frame, _ in traceback.walk_stack(sys._getframe()))


def wait_at_exit() -> None:
    """Give all queued callbacks and log records a bounded time to be handled."""
    forking.notice_fork()
    until_s = time.monotonic() + _EXIT_WAIT_S
    with suppress(KeyboardInterrupt):
        for reference in _instances.copy():
            if (thread := reference()) is not None and not thread.wait(until_s - time.monotonic()):
                thread.abandon()


def _forget_parent() -> None:
    for reference in _instances.copy():
        if (thread := reference()) is not None:
            thread._reset()


atexit.register(wait_at_exit)  # runs before logging.shutdown(), which was registered earlier
forking.reset_in_children(_forget_parent)
