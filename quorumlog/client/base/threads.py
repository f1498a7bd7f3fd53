"""Starts the client's threads. They are threads of the operating system even under gevent.

An event loop in a greenlet would count as running in all other greenlets, and a blocked one would stop them.
Callers wait on a `threading.Lock()`, so under gevent only their own greenlet waits.

Other green threads, such as those of eventlet, are refused: their locks do not work across real threads.
"""

from __future__ import annotations

import _thread
import sys
import threading
from collections.abc import Callable
from functools import cache
from types import BuiltinFunctionType
from typing import Any, Final

from quorumlog.client.base.errors import WrongEventLoop

_NEEDED: Final = ("threading", "selectors", "queue")  # by grpcio and by the embedded log


def patched_by_gevent() -> list[str]:
    """Return the modules that gevent has replaced and without which grpcio cannot run."""
    monkey = sys.modules.get("gevent.monkey")
    return [name for name in _NEEDED if monkey is not None and monkey.is_module_patched(name)]


def refuse_green_threads() -> None:
    """Raise WrongEventLoop unless start_thread() would start a thread of the operating system."""
    start: Callable[..., object] = _thread.start_new_thread
    if isinstance(start, BuiltinFunctionType) or "threading" in patched_by_gevent():
        return
    if not _starts_real_threads(start):
        raise WrongEventLoop(
            f"{start.__module__} has replaced threads with green threads, on which the client cannot run",
            hint="use gevent or real threads, such as gunicorn's worker classes `gevent` and `gthread`",
        )


@cache
def _starts_real_threads(start: Callable[..., object]) -> bool:
    """Try a replacement of start_new_thread(). Those of debuggers and profilers start real threads."""
    native_ids = []
    ended = threading.Lock()
    ended.acquire()

    def run() -> None:
        native_ids.append(threading.get_native_id())
        ended.release()

    start(run, ())
    ended.acquire()
    return threading.get_native_id() not in native_ids


def start_thread(run: Callable[[], object], name: str) -> None:
    """Start a daemon thread. Raises RuntimeError at exit, in Python 3.12 and later."""
    if "threading" in patched_by_gevent():
        # Two threads that both create their first hub can deadlock in its imports.
        sys.modules["gevent"].get_hub()
        sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")(run, ())
    else:
        threading.Thread(target=run, name=name, daemon=True).start()


def unpatched_getaddrinfo() -> Callable[..., Any] | None:
    """Return the system's resolver under gevent, where an executor's threads would hang the exit."""
    is_patched = "threading" in patched_by_gevent()
    return sys.modules["gevent.monkey"].get_original("socket", "getaddrinfo") if is_patched else None
