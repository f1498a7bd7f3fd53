"""IdleLock: lets another thread use an event loop's objects while that loop waits for events.

A node's state belongs to its event loop, and has no locks. Here the loop holds one lock whenever it runs
callbacks, and releases it only while it sleeps. A thread that gets the lock is in the same position as a
callback, but has not paid for two thread switches.

Reading the state without a lock, and checking afterwards that it has not changed, was rejected: lookups
update caches, so every future cache would have to be thread-safe.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Any, Final, TypeVar
from weakref import WeakKeyDictionary

_T = TypeVar("_T")

_THREAD_WAIT_S: Final = 0.005  # for other threads, each of which holds the lock for some microseconds
# A signal handler can run in a thread that holds the lock, and wait there for the loop, as by closing the
# log. Ctrl-C can also leak the lock. So after this time the loop goes on with a new one.
LOOP_WAIT_S: Final = 0.5


class IdleLock:
    """The lock of one event loop. Get it with `of_running_loop`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()
        self._is_idle = False  # it is cleared before the loop asks for the lock, so threads cannot starve it

    @classmethod
    def of_running_loop(cls) -> IdleLock:
        """Return the running loop's lock. A loop without a selector, such as uvloop's, is never idle."""
        loop = asyncio.get_running_loop()
        if (lock := _locks.get(loop)) is None:
            lock = _locks[loop] = cls()
            # asyncio has no public hook around its sleep.
            if (selector := getattr(loop, "_selector", None)) is not None:
                selector.select = lock._around(selector.select)
        return lock

    def run(self, work: Callable[[], _T]) -> _T | None:
        """Call `work` in this thread while the loop sleeps. Return None if the loop is busy.

        `work` must be quick, must not use the loop, and must be safe to repeat.
        """
        lock = self._lock
        if not (self._is_idle and lock.acquire(timeout=_THREAD_WAIT_S)):
            return None
        try:
            result = work() if lock is self._lock else None
        finally:
            lock.release()
        return result if lock is self._lock else None  # else the state may have changed under `work`

    def _around(self, select: Callable[[float | None], Any]) -> Callable[[float | None], Any]:
        def select_unlocked(timeout_s: float | None = None) -> Any:
            if timeout_s == 0:  # more callbacks are ready
                return select(timeout_s)
            self._lock.release()
            self._is_idle = True
            try:
                return select(timeout_s)
            finally:
                self._take_back()

        return select_unlocked

    def _take_back(self) -> None:
        self._is_idle = False
        if not self._lock.acquire(timeout=LOOP_WAIT_S):
            lock = threading.Lock()
            lock.acquire()
            self._lock = lock


_locks: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, IdleLock]] = WeakKeyDictionary()
