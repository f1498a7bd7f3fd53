"""Fork detection: raises ForkedClient where a forked child process would otherwise hang.

A child inherits neither the event loop thread nor gRPC's threads, so it cannot use its parent's clients. If
the parent has used gRPC, the child cannot use gRPC at all, even if every channel was closed before the fork.

gRPC's own fork handlers are disabled, unless the environment enables them. They can crash the child if a
thread is inside gRPC during the fork, which is always the case with grpc.aio.

The child deliberately leaks inherited gRPC channels and calls. Destroying them needs threads that the child
lacks, and can crash it.
"""

from __future__ import annotations

import ctypes
import os
from weakref import WeakSet

from quorumlog.client.base.errors import ForkedClient

_HINT = "create clients after forking, or start processes with the spawn method of multiprocessing"


_generation = 0  # forks between the first process and this one
_is_grpc_used = False  # this process has opened a channel
_is_grpc_inherited = False  # an ancestor process has opened one
_owners: WeakSet[object] = WeakSet()  # of channels and calls


def generation() -> int:
    """Return a counter that increases in a forked child, so that objects can detect a fork."""
    return _generation


def check_made_here(made_in: int, what: str) -> None:
    """Raise ForkedClient if the process has forked since `what` was created, at fork count `made_in`."""
    if made_in != _generation:
        raise ForkedClient(f"the {what} was created before this process was forked", hint=_HINT)


def keep_in_children(owner: object) -> None:
    """Prevent forked children from destroying `owner`, which holds gRPC channels or calls."""
    _owners.add(owner)


def use_grpc() -> None:
    """Record that this process uses gRPC. Raises ForkedClient if gRPC cannot work in it."""
    global _is_grpc_used
    if _is_grpc_inherited:
        raise ForkedClient(
            "this process was forked from one that had used a client, and gRPC cannot restart after a fork",
            hint=_HINT,
        )
    _is_grpc_used = True


def _in_child() -> None:
    global _generation, _is_grpc_inherited
    _generation += 1
    _is_grpc_inherited = _is_grpc_inherited or _is_grpc_used
    for owner in list(_owners):
        # One reference that is never released. A variable would lose its own when the interpreter ends.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(owner))
    _owners.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_in_child)
