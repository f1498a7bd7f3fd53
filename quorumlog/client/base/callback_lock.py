"""Locks under which threads call the user's serializers and partitioners, one at a time.

The event loop takes them too. So a thread that blocks on the loop from inside such a callback, or from a
signal handler that interrupted one, has to release them meanwhile, or each would wait for the other.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from threading import RLock

_locks: set[weakref.ref[RLock]] = set()  # not a WeakSet: other threads may change it during an iteration


def callback_lock() -> RLock:
    """Return a new lock that callback_locks_released() knows."""
    lock = RLock()
    _locks.add(weakref.ref(lock, _locks.discard))
    return lock


@contextmanager
def callback_locks_released() -> Iterator[None]:
    """Release those that this thread holds, and take them again afterwards."""
    held = []
    try:
        for reference in _locks.copy():
            with suppress(RuntimeError):  # this thread does not hold it, or no longer
                while (lock := reference()) is not None:
                    lock.release()
                    held.append(lock)
        yield
    finally:
        for lock in held:
            lock.acquire()
