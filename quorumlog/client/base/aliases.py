"""Deprecated names that a module still offers, although it cannot import them when it is loaded."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module


def lazy_aliases(module: str, targets: Mapping[str, str]) -> Callable[[str], object]:
    """Return a `__getattr__` for `module`. `targets` maps a name to `module:name` within the client package.

    An ordinary import would be a cycle, or would load all of a package with each of its modules.
    """

    def find(name: str) -> object:
        if name not in targets:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        home, _, current = targets[name].partition(":")
        return getattr(import_module(f"quorumlog.client.{home}"), current)

    return find
