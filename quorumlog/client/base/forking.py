"""Fork detection. A child cannot use objects created before the fork, nor gRPC if the parent used it.

A fork copies one thread. The event loop thread and gRPC's own threads stay behind in the parent, so a client
of the parent would wait for ever in the child. gRPC cannot start again in a child of a process that has used
it; not reliably even when every channel was closed before the fork. Each case raises ForkedClient at once.

gRPC has fork handlers of its own. They crash the child when a thread is inside gRPC, as grpc.aio's always is:
2 to 6 of 30 children died by SIGSEGV with them, none without. So they are turned off before gRPC starts,
unless the environment says otherwise.

The child also finalizes inherited objects, at the latest when it exits. Destroying the parent's channel or
call needs threads that the child lacks, and killed one child in a hundred. So the child leaks them.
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
    """Return a number that distinguishes this process from those that it was forked from."""
    return _generation


def check_made_here(made_in: int, what: str) -> None:
    """Raise ForkedClient if `what` was created before a fork. `made_in` is generation() at its creation."""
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
