"""Locks that let a blocking client use serializers and other callbacks that are not thread-safe.

A thread that runs a callback takes the lock of all serializers, or with `concurrent_serializers` that of its
client. It then takes a per-callback lock, since clients may share a callback. The event loop takes neither.
While a callback waits for a client method, both locks are released, because that method may need to run
another callback in a worker thread.
"""

from __future__ import annotations

import json
import weakref
from _weakref import _remove_dead_weakref  # type: ignore[attr-defined]
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import RLock
from typing import Any, Final, TypeAlias, TypeVar, cast

from quorumlog.client.base import forking

_Callback = TypeVar("_Callback", bound=Callable[..., Any] | None)

_STANDARD: Final = (None, str.encode, bytes.decode, json.loads)

# Not weak containers, whose iteration and setdefault() are not thread-safe.
_Locks: TypeAlias = "dict[object, weakref.ref[RLock]]"
_scope_locks: _Locks = {}
_function_locks: _Locks = {}
_EVERY_CLIENT: Final = object()


def serializer_scope(*, is_concurrent: bool) -> object:
    """Return the owner of the lock that a blocking client's serializers and partitioners take."""
    return object() if is_concurrent else _EVERY_CLIENT


def lock_of(function: object, locks: _Locks = _function_locks) -> RLock:
    """Return the lock that serializes calls to `function`. The function must outlive the lock."""
    owner = getattr(function, "__self__", None)  # each access to a method creates a new object
    key = id(function) if owner is None else (id(owner), getattr(function, "__name__", ""))

    def discard(_: weakref.ref[RLock]) -> None:
        # As in WeakValueDictionary. A test and then `del` could remove a lock that a thread has just added.
        _remove_dead_weakref(locks, key)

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


def exclusive(function: _Callback, scope: object) -> _Callback:
    """Wrap a callback so that no other of its scope runs beside it. Without a scope, return it unchanged."""
    if scope is None or not callable(function) or not is_user_code(function):
        return function
    generation, locks = forking.generation(), (lock_of(scope, _scope_locks), lock_of(function))

    def call(*arguments: object) -> object:
        nonlocal generation, locks
        if generation != forking.generation():  # a thread of the parent may have held them
            locks = lock_of(scope, _scope_locks), lock_of(function)
            generation = forking.generation()
        with locks[0], locks[1]:
            return function(*arguments)

    return cast("_Callback", call)


@contextmanager
def callback_locks_released() -> Iterator[None]:
    """Release the callback locks that this thread holds, for the duration of the `with` block."""
    held = []
    try:
        for reference in (*_scope_locks.copy().values(), *_function_locks.copy().values()):
            with suppress(RuntimeError):  # this thread does not hold it, or no longer
                while (lock := reference()) is not None:
                    lock.release()
                    held.append(lock)
        yield
    finally:
        for lock in held:
            lock.acquire()


forking.reset_in_children(_scope_locks.clear)
forking.reset_in_children(_function_locks.clear)
