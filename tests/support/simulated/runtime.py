"""Runtime: gives a test the clocks, the event loops and the connections of a simulation."""

import asyncio
import gc
import math
import sys
import threading
import time
import warnings
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from unittest.mock import patch

from quorumlog.client import aio
from quorumlog.client.arrow import scan
from quorumlog.client.base import forking
from quorumlog.client.base.loop_thread import LoopThread
from tests.explore.simulation import process
from tests.explore.simulation.events import get_running, set_running
from tests.explore.simulation.history import Violation
from tests.explore.simulation.loop import SimulatedLoop
from tests.explore.simulation.program import SimulatedLink

STUCK_S = 1_800.0  # of virtual time, for a whole test


class Runtime:
    """Within its `with` block, the thread that has entered it lives in the time of `servers`."""

    def __init__(self, servers):
        self._servers, self._events = servers, servers.events
        self._deadline_s = self._events.now + STUCK_S
        self._ident = threading.get_ident()
        self._homes = {}  # by the id of an asynchronous generator: its loop
        self._stack = ExitStack()
        self._origin = ""

    def __enter__(self):
        shared = self.new_thread()
        for owner, name, stand_in in (
            (time, "monotonic", self._virtual(time.monotonic, self._events.clock)),
            (time, "time", self._virtual(time.time, lambda: process.time_ns() / 1e9)),
            (time, "time_ns", self._virtual(time.time_ns, process.time_ns)),
            (time, "sleep", self._virtual(time.sleep, self._sleep)),
            (aio, "NetworkLink", self._new_link),
            (scan, "NetworkLink", self._new_link),
            (LoopThread, "shared", lambda: shared),
        ):
            self._stack.enter_context(patch.object(owner, name, stand_in))
        self._stack.callback(sys.set_asyncgen_hooks, *sys.get_asyncgen_hooks())
        sys.set_asyncgen_hooks(self._note_generator, self._close_generator)
        return self

    def __exit__(self, *_):
        with self._stack:
            self._servers.close()
            self._events.forget()
            with warnings.catch_warnings(action="ignore"):  # or a later test would get those of its garbage
                gc.collect()

    def new_loop(self):
        self._servers.loops.append(loop := SimulatedLoop(self._events))
        return loop

    def new_thread(self):
        return _SimulatedThread(self)

    @contextmanager
    def spared(self):
        """Exempt the clients that are created in this block from the faults between programs and nodes."""
        with patch.object(self, "_origin", "observer"):
            yield

    def run(self, coroutine):
        """Run a coroutine as a program of its own, and return its result."""
        loop = self.new_loop()
        with loop.running():
            task = loop.create_task(coroutine)
        try:
            self.block(task.done)
        except Violation as violation:
            violation.add_note("\n".join(_waits_of(coroutine)))
            raise
        return task.result()

    def block(self, is_over, until_s=math.inf):
        """Let the simulation run until a condition or a moment. The caller's own loop stands still."""
        if is_over():
            return
        with self._suspended():
            self._events.run_until(min(until_s, self._deadline_s), is_over)
        if self._servers.violation is not None:
            raise self._servers.violation
        if self._events.now >= self._deadline_s:
            raise Violation(f"the test still waits after {STUCK_S:g} s of virtual time")

    @contextmanager
    def _suspended(self):
        if (loop := get_running()) is None:
            yield
            return
        task = asyncio.current_task()
        loop.paused_until = math.inf
        if task is not None:
            asyncio._leave_task(loop, task)
        try:
            yield
        finally:
            set_running(loop)
            if task is not None:
                asyncio._enter_task(loop, task)
            self._events.resume(loop)

    def _new_link(self, *_, **__):
        return SimulatedLink(self._servers, self._origin)

    def _sleep(self, seconds):
        self.block(bool, self._events.now + seconds)

    def _virtual(self, real, virtual):
        def either(*arguments):
            is_real = threading.get_ident() != self._ident or isinstance(get_running(), asyncio.BaseEventLoop)
            return (real if is_real or not process.stage.clusters else virtual)(*arguments)

        return either

    def _note_generator(self, generator):
        self._homes[id(generator)] = get_running()

    def _close_generator(self, generator):
        if isinstance(loop := self._homes.pop(id(generator), None), SimulatedLoop) and not loop.dead:
            loop.call_soon(loop.create_task, generator.aclose())


class _SimulatedThread(LoopThread):
    """The loop of blocking clients. Instead of waiting for its thread, a caller runs the simulation."""

    def __init__(self, runtime):
        self._runtime = runtime
        self._loop = runtime.new_loop()
        self.waker = SimpleNamespace(schedule=self._loop.call_soon)
        self._generation, self._ident = forking.generation(), 0
        self._interrupted, self._has_ended = set(), False

    def wait_for(self, ended, _limit):
        self._runtime.block(lambda: not ended.locked())
        ended.acquire()

    def stop(self):
        """The loop ends with the simulation."""


def _waits_of(coroutine):
    while frame := getattr(coroutine, "cr_frame", None):
        yield f"waiting at {frame.f_code.co_filename}:{frame.f_lineno}"
        coroutine = coroutine.cr_await
