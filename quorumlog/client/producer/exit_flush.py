"""Flushes unclosed producers at exit. If records are lost, it says so on stderr and in the exit code.

Three exit hooks do this. `threading` calls the first when the main thread ends, while the thread pools that
an embedded log needs still work. `atexit` calls the second after all non-daemon threads have ended, and the
third follows the program's remaining exit handlers. None runs if the process is killed or calls os._exit().

A forked child of `multiprocessing` runs the first hook, joins its threads, and then calls os._exit(). In such
a child, the first hook therefore wraps that function, which does the work of the other two.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import math
import os
import sys
import threading
import warnings
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, NoReturn, Protocol, TextIO
from weakref import WeakSet

from quorumlog.client.base import forking
from quorumlog.client.base.callback_thread import wait_at_exit

# A blocked loop cannot even start the flush, so wait only this much longer than the flush may take.
_MARGIN_S = 1.0
_AFTER_CTRL_C_S = 5.0  # how long to flush if Ctrl-C has ended the program itself
_LOST = 120  # the exit code that Python itself sets if its last flush fails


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

    def _leave(self, limit_s: float) -> Coroutine[Any, Any, None]:
        """At process exit, flush the producer for at most `limit_s`, then fail its undelivered records."""

    def _report_unclosed(self) -> None:
        """Report, once, the undelivered records whose errors the program has not seen."""


class _FailingStderr:
    """Stands in for sys.stderr, and fails the interpreter's last flush, which makes the exit code 120.

    An exit handler has no other way to set the exit code. os._exit() would skip the program's other handlers,
    and discard the buffers of its open files.
    """

    closed = False

    def __init__(self, stream: TextIO | None) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self, _is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        try:
            if self._stream is not None:
                self._stream.flush()
        finally:
            if _is_finalizing():
                raise OSError("records were lost")


class _AfterExitHandlers:
    """`atexit` releases the arguments of its handlers when it has run all of them."""

    def __del__(self) -> None:
        if not sys.is_finalizing():
            _at_the_very_end()


_unclosed: WeakSet[Unclosed] = WeakSet()
_hooked = False
_has_lost_records = False
_is_interrupted = False  # by Ctrl-C during the flush


def watch(producer: Unclosed) -> None:
    """Flush this producer at the end of the program, unless forget() comes first."""
    _hook()
    _unclosed.add(producer)


def forget(producer: Unclosed) -> None:
    """Unregister a producer that was closed."""
    _unclosed.discard(producer)


def report_loss(note: str) -> None:
    """Say on stderr that an unclosed producer has lost records, and make the exit code say so too."""
    global _has_lost_records
    _has_lost_records = True
    print_stderr(note)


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
    atexit.register(_at_the_very_end, _AfterExitHandlers())
    forking.reset_in_children(_forget_parent)
    # This is private, but concurrent.futures also uses it to run before its threads are joined.
    register = getattr(threading, "_register_atexit", None)
    if register is not None:
        try:
            register(_after_main_thread)
        except RuntimeError:  # the main thread has ended: the later hooks will do
            _hook_child_exit()


def _after_main_thread() -> None:
    _hook_child_exit()
    _flush_all()


def _hook_child_exit() -> None:
    """In a child of `multiprocessing` whose target has returned, report losses before os._exit()."""
    processes = sys.modules.get("multiprocessing.process")
    if processes is None or processes.parent_process() is None:
        return
    exit_now = os._exit

    def report_and_exit(status: int) -> NoReturn:
        try:
            if threading.current_thread() is threading.main_thread():  # any other means to end at once
                _flush_and_report()
        finally:
            exit_now(status or (_LOST if _has_lost_records else 0))

    os._exit = report_and_exit


def _forget_parent() -> None:
    global _has_lost_records, _is_interrupted
    _unclosed.clear()
    _has_lost_records = _is_interrupted = False


def _flush_all() -> None:
    global _is_interrupted
    wait_at_exit()  # callbacks and logging handlers may submit records
    pending = [each for each in list(_unclosed) if each._has_pending and _can_run(each._working_on)]
    if not pending or _is_interrupted:
        return
    is_brief = isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)
    limit_s = _AFTER_CTRL_C_S if is_brief else math.inf
    within_s = min(limit_s, max(each._exit_flush_s for each in pending))
    flushes = [
        asyncio.run_coroutine_threadsafe(each._leave(limit_s), each._working_on)
        for each in pending
        if each._working_on is not None and each._working_on.is_running()
    ]
    try:
        for each in pending:
            if each._working_on is not None and not each._working_on.is_running():
                each._working_on.run_until_complete(each._leave(limit_s))
        concurrent.futures.wait(flushes, within_s + _MARGIN_S)
    except KeyboardInterrupt:
        _is_interrupted = True  # the rest will be given up, and reported


def _can_run(loop: asyncio.AbstractEventLoop | None) -> bool:
    return loop is not None and not loop.is_closed()


def _flush_and_report() -> None:
    _flush_all()
    for each in list(_unclosed):
        each._report_unclosed()


def _at_the_very_end(_next: _AfterExitHandlers | None = None) -> None:
    _flush_and_report()
    has_crashed = hasattr(sys, "last_value") and not hasattr(sys, "ps1")  # that has its own exit code
    if _has_lost_records and not has_crashed and not isinstance(sys.stderr, _FailingStderr):
        sys.stderr = _FailingStderr(sys.stderr)
