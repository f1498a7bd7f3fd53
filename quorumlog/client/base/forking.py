"""What a forked child does with its parent's clients.

A child inherits neither the event loop thread nor gRPC's threads. Clients and producers therefore begin anew
in it, with their options and without their records. Other objects raise ForkedClient where they would hang.
If the parent has used grpcio, the child cannot, even if every channel was closed; see wire/link.py.

A server that forks in C, such as uWSGI, skips Python's fork hooks. So public methods call notice_fork()
before they touch any state. The hook only makes that happen sooner.

gRPC's own fork handlers are disabled, unless the environment enables them. They can crash the child if a
thread is inside gRPC during the fork, which is always the case with grpc.aio.

The child deliberately leaks inherited gRPC channels and calls. Destroying them needs threads that the child
lacks, can crash it, and takes gRPC's socket out of the parent's epoll set. The garbage collector may run
before any public method, so it looks for a fork, too.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import mmap
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Final, Protocol
from weakref import WeakSet, ref

from quorumlog.client.base.errors import ForkedClient

USE_FAST_WIRE: Final = "use the fast wire (`wire.listen` on the nodes, a route to it, and fast_wire=True)"
_MADV_WIPEONFORK: Final = 18  # since Linux 4.14; the mmap module lacks the name


class Renewable(Protocol):
    """An object that keeps working in a forked child."""

    def _after_fork(self) -> None:
        """Drop the parent's state. Other callers wait meanwhile, and it must start nothing."""


def _byte_that_forks_clear() -> mmap.mmap | None:
    if sys.platform == "linux":
        with suppress(OSError):
            page = mmap.mmap(-1, 1, flags=mmap.MAP_PRIVATE)
            page.madvise(_MADV_WIPEONFORK)
            return page
    return None


_page: Final = _byte_that_forks_clear()
# While `same_process[0]` is set, there was no fork. That spares each record a getpid(), which can cost as
# much as submit(). Without the kernel's help, it is never set.
same_process: Final = bytes(1) if _page is None else _page
_process = os.getpid()  # that owns the clients' state
_renewing_in = 0  # the last process that began to renew it
_renewal_locks: dict[int, threading.RLock] = {}  # by process, since an inherited lock may be held
_resets: list[Callable[[], object]] = []
_generation = 0  # forks between the first process and this one
_is_grpc_used = False  # this process has opened a channel
_is_grpc_inherited = False  # an ancestor process has opened one
_owners: set[ref[object]] = set()  # not a WeakSet, whose iteration is not thread-safe
_renewables: WeakSet[Renewable] = WeakSet()


def notice_fork() -> None:
    """Drop the parent's state, if this is the first call in a forked child. Thread-safe."""
    if not same_process[0]:
        _compare_process()


def generation() -> int:
    """Return a counter that increases in a forked child, so that objects can detect a fork."""
    if not same_process[0]:
        _compare_process()
    return _generation


def check_made_here(made_in: int, what: str) -> None:
    """Raise ForkedClient if the process has forked since `what` was created, at fork count `made_in`."""
    if not same_process[0]:
        _compare_process()
    if made_in != _generation:
        hint = (
            "only clients, producers and queues without a worker survive a fork; create others in the child"
        )
        raise ForkedClient(f"the {what} was created before this process was forked", hint=hint)


def keep_in_children(owner: object) -> None:
    """Keep forked children from destroying a connection or a channel, also once it is garbage in a cycle."""
    _owners.add(ref(owner, _owners.discard))


def renew_in_children(renewable: Renewable) -> None:
    """Have an object renewed in each forked child."""
    _renewables.add(renewable)


def reset_in_children(reset: Callable[[], object]) -> None:
    """Have a module's state reset in each forked child, before objects are renewed."""
    _resets.append(reset)


def leak(inherited: object) -> None:
    """Keep an object of the parent alive, even while the interpreter ends, when a variable would not."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(inherited))


def is_grpc_inherited() -> bool:
    """Return whether an ancestor process has used grpcio, which then cannot work in this one."""
    return _is_grpc_inherited


def use_grpc() -> None:
    """Record that this process uses grpcio. Raises ForkedClient if it cannot work here."""
    global _is_grpc_used
    if _is_grpc_inherited:
        raise ForkedClient(
            "this process was forked from one that had used a client, and gRPC cannot restart after a fork",
            hint=f"{USE_FAST_WIRE}, or use no client before the fork",
        )
    if not _is_grpc_used:
        gc.callbacks.append(partial(getattr, _CollectorPhases()))
    _is_grpc_used = True


def around_forks(before: Callable[[], None], after: Callable[[], None]) -> None:
    """Have the parent call two functions around each fork. A fork may call each of them twice.

    The master of uWSGI forks without Python's hooks. If another thread holds the GIL at that moment, the
    worker hangs before it runs any Python. So that process also gets hooks in glibc. No other process does:
    such hooks can deadlock if several threads fork at once.
    """
    if not hasattr(os, "register_at_fork"):
        return
    os.register_at_fork(before=before, after_in_parent=after)
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    if worker_id is None or worker_id() != 0:
        return
    libc = ctypes.CDLL(None)
    if not hasattr(libc, "__register_atfork"):  # not pthread_atfork(), whose hooks cannot be removed
        return
    master = os.getpid()

    def in_master(hook: Callable[[], None]) -> None:
        if os.getpid() == master:  # a child must not remove the hooks while glibc runs them
            hook()

    hooks = [ctypes.CFUNCTYPE(None)(partial(in_master, each)) for each in (before, after)]
    leak(hooks)
    handle = ctypes.c_void_p(id(hooks))
    libc.__register_atfork(*hooks, None, handle)
    remove = partial(libc.__cxa_finalize, handle)
    reset_in_children(remove)
    atexit.register(remove)  # uWSGI may fork after the interpreter has ended


def _compare_process() -> None:
    global _process, _renewing_in
    process = os.getpid()
    if process != _process:
        with _renewal_locks.setdefault(process, threading.RLock()):
            if _renewing_in == process:  # another thread has done it, or this one is doing it
                return
            _renewing_in = process
            try:
                _in_child()
            finally:
                _process = process
    if _page is not None:
        _page[0] = 1


def _leak_if_forked(process: int) -> None:
    if process != _process:
        for reference in _owners.copy():
            leak(reference())


class _CollectorPhases:
    """Reading `start`, as the collector's callback does, calls _leak_if_forked() once in each process.

    Otherwise only built-in functions run. A callback in Python would swallow every Ctrl-C that arrives during
    a collection. A finalizer would be too late: it cannot stop those of gRPC in the same collection.
    """

    start = property(partial(next, map(lru_cache(maxsize=1)(_leak_if_forked), iter(os.getpid, None))))


def _in_child() -> None:
    global _generation, _is_grpc_inherited
    _generation += 1
    _is_grpc_inherited = _is_grpc_inherited or _is_grpc_used
    _leak_if_forked(os.getpid())
    _owners.clear()
    for reset in _resets:
        reset()
    for renewable in list(_renewables):
        renewable._after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_compare_process)
