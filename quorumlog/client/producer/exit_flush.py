"""Flushes unclosed producers at exit, for a bounded time, and reports undelivered records on stderr.

Two exit hooks do this. `threading` calls the first when the main thread ends, while the thread pools that an
embedded log needs still work. `atexit` calls the second after all non-daemon threads have ended. Neither
changes the exit code, and neither runs if the process is killed or calls os._exit().
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import sys
import threading
import warnings
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Protocol
from weakref import WeakSet

from quorumlog.client.base import forking
from quorumlog.client.base.callback_thread import wait_at_exit

# A blocked loop cannot even start the flush, so wait only this much longer than the flush may take.
_MARGIN_S = 1.0


class Unclosed(Protocol):
    """The interface through which exit hooks flush a producer that the application has not closed."""

    @property
    def _working_on(self) -> asyncio.AbstractEventLoop | None:
        """The producer's event loop, or None if it was never used."""

    @property
    def _exit_flush_s(self) -> float:
        """The time limit, in seconds, for flushing the producer at process exit."""

    @property
    def _has_pending(self) -> bool:
        """Whether any submitted record is neither acknowledged nor failed."""

    def _leave(self) -> Coroutine[Any, Any, None]:
        """At process exit, flush the producer for a limited time, then fail its undelivered records."""

    def _report_unclosed(self) -> None:
        """Report, once, the undelivered records whose errors no caller has seen."""


_unclosed: WeakSet[Unclosed] = WeakSet()
_hooked = False


def watch(producer: Unclosed) -> None:
    """Flush this producer at the end of the program, unless forget() comes first."""
    _hook()
    _unclosed.add(producer)


def forget(producer: Unclosed) -> None:
    """Unregister a producer that was closed."""
    _unclosed.discard(producer)


def print_stderr(note: str) -> None:
    """Write a line to stderr, if there is one."""
    with suppress(OSError, ValueError, AttributeError):  # closed, or none, as under pythonw
        print(f"quorumlog: {note}", file=sys.stderr, flush=True)


def warn_unclosed(thing: object) -> None:
    """Emit a ResourceWarning, as Python does for files. It is visible under -X dev and in pytest."""
    warnings.warn(f"unclosed {thing!r}", ResourceWarning, stacklevel=2, source=thing)


def _hook() -> None:
    global _hooked
    if _hooked:
        return
    _hooked = True
    atexit.register(_at_the_very_end)
    forking.reset_in_children(_unclosed.clear)  # the parent's records are the parent's
    # This is private, but concurrent.futures also uses it to run before its threads are joined.
    register = getattr(threading, "_register_atexit", None)
    if register is not None:
        with suppress(RuntimeError):  # the main thread has ended: the other hook will do
            register(_flush_all)


def _flush_all() -> None:
    wait_at_exit()  # callbacks and logging handlers may submit records
    pending = [each for each in list(_unclosed) if each._has_pending and _can_run(each._working_on)]
    if not pending:
        return
    within_s = max(each._exit_flush_s for each in pending)
    flushes = [
        asyncio.run_coroutine_threadsafe(each._leave(), each._working_on)
        for each in pending
        if each._working_on is not None and each._working_on.is_running()
    ]
    try:
        for each in pending:
            if each._working_on is not None and not each._working_on.is_running():
                each._working_on.run_until_complete(each._leave())
        concurrent.futures.wait(flushes, within_s + _MARGIN_S)
    except KeyboardInterrupt:
        return  # the rest will be given up, and reported


def _can_run(loop: asyncio.AbstractEventLoop | None) -> bool:
    return loop is not None and not loop.is_closed()


def _at_the_very_end() -> None:
    _flush_all()
    for each in list(_unclosed):
        each._report_unclosed()
