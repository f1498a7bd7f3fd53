"""Locks that let a blocking client use serializers and other callbacks that are not thread-safe.

Each client has a lock, and so has each function, which several clients may share. A thread takes them in that
order, and the event loop takes neither. A callback that waits for the client releases them meanwhile, because
the call may need them in a worker thread.
"""

from __future__ import annotations

import json
import os
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import RLock
from typing import Any, Final, TypeVar, cast

_Callback = TypeVar("_Callback", bound=Callable[..., Any] | None)

_STANDARD: Final = (None, str.encode, bytes.decode, json.loads)

# Not weak containers, whose iteration and setdefault() are not thread-safe.
_client_locks: set[weakref.ref[RLock]] = set()
_function_locks: dict[object, weakref.ref[RLock]] = {}


def callback_lock() -> RLock:
    """Return a new lock for the serializers and partitioners of one client."""
    lock = RLock()
    _client_locks.add(weakref.ref(lock, _client_locks.discard))
    return lock


def lock_of(function: object) -> RLock:
    """Return a function's lock. The caller must keep the function alive for as long as the lock."""
    owner = getattr(function, "__self__", None)  # each access to a method creates a new object
    key = id(function) if owner is None else (id(owner), getattr(function, "__name__", ""))
    locks = _function_locks

    def discard(reference: weakref.ref[RLock]) -> None:
        if key in locks and locks[key] is reference:
            del locks[key]

    while True:
        new = RLock()
        reference = locks.setdefault(key, weakref.ref(new, discard))
        if (lock := reference()) is not None:
            return lock
        discard(reference)


def is_user_code(function: object) -> bool:
    """Return False for None and for built-in functions that are thread-safe and never block."""
    if type(function).__module__ == "quorumlog.client.serializers":
        return getattr(function, "_default", None) is not None
    return function not in _STANDARD


def exclusive(function: _Callback, client_lock: RLock | None) -> _Callback:
    """Wrap a function in its client's lock and its own. An asynchronous client has no lock."""
    if client_lock is None or not callable(function) or not is_user_code(function):
        return function
    own_lock = lock_of(function)

    def call(*arguments: object) -> object:
        with client_lock, own_lock:
            return function(*arguments)

    return cast("_Callback", call)


@contextmanager
def callback_locks_released() -> Iterator[None]:
    """Release the locks that this thread holds, and take them again afterwards."""
    held = []
    try:
        for reference in (*_client_locks.copy(), *_function_locks.copy().values()):
            with suppress(RuntimeError):  # this thread does not hold it, or no longer
                while (lock := reference()) is not None:
                    lock.release()
                    held.append(lock)
        yield
    finally:
        for lock in held:
            lock.acquire()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_function_locks.clear)
