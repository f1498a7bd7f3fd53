"""Locks that let a blocking client use serializers and other callbacks that are not thread-safe.

A thread that runs a callback takes a per-client lock and then a per-callback lock, since clients may share a
callback. The event loop takes neither. While a callback waits for a client method, both locks are released,
because that method may need to run another callback in a worker thread.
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
    """Return the lock that serializes calls to `function`. The function must outlive the lock."""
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
    """Return whether a callback may be application code, which can block or be unsafe in threads."""
    if type(function).__module__ == "quorumlog.client.serializers":
        return getattr(function, "_default", None) is not None
    return function not in _STANDARD


def exclusive(function: _Callback, client_lock: RLock | None) -> _Callback:
    """Wrap a callback so that one thread runs it at a time. Without `client_lock`, return it unchanged."""
    if client_lock is None or not callable(function) or not is_user_code(function):
        return function
    own_lock = lock_of(function)

    def call(*arguments: object) -> object:
        with client_lock, own_lock:
            return function(*arguments)

    return cast("_Callback", call)


@contextmanager
def callback_locks_released() -> Iterator[None]:
    """Release the callback locks that this thread holds, for the duration of the `with` block."""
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
