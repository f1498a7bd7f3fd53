"""Invariants that tests check after every change, and that cost nothing in production.

A class whose docstring lists invariants asserts them in a method `_check` and carries the decorator
`invariants.checked`:

    @checked
    class Account:
        \"""Money of one customer.

        - `balance` is the sum of all entries.
        \"""

        def _check(self) -> None:
            assert self.balance == sum(self.entries)

The decorator only registers the class. Tests and the simulation call `enforce` once: from then on every
public method, and the constructor, runs `_check` when it returns. A production process never calls `enforce`,
so its classes stay as they are written.

The check runs when the outermost public method of an object returns: between two steps of one change an
invariant may be broken. A method that raises is not checked, but the next one is.
"""

from __future__ import annotations

import functools
import types
from collections.abc import Callable
from typing import Any, Protocol, TypeVar


class _HasCheck(Protocol):
    def _check(self) -> None:
        """Assert the invariants. This must not change the object."""


T = TypeVar("T", bound=_HasCheck)

_classes: list[type[_HasCheck]] = []
_is_enforced = False
_changing: set[int] = set()  # ids of the objects that a public method is changing right now


def checked(cls: type[T]) -> type[T]:
    """Register a class whose `_check` asserts its invariants. Tests run it after each public method."""
    _classes.append(cls)
    if _is_enforced:
        _wrap_methods(cls)
    return cls


def enforce() -> None:
    """Turn on invariant checks for all `@checked` classes, including those that are imported later."""
    global _is_enforced
    if not _is_enforced:
        _is_enforced = True
        for cls in _classes:
            _wrap_methods(cls)


def _wrap_methods(cls: type[_HasCheck]) -> None:
    for name, member in list(vars(cls).items()):
        if isinstance(member, types.FunctionType) and (name == "__init__" or not name.startswith("_")):
            setattr(cls, name, _checking(member))


def _checking(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: _HasCheck, *arguments: Any, **options: Any) -> Any:
        key = id(self)
        if key in _changing:
            return method(self, *arguments, **options)
        _changing.add(key)
        try:
            result = method(self, *arguments, **options)
        finally:
            _changing.discard(key)
        self._check()
        return result

    return call
