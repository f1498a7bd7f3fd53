"""An asyncio loop in simulated time: real coroutines, tasks, timeouts and protocols run on it unchanged.

Each process has its own, so that killing the process ends everything that it had under way, and pausing it
holds everything back. Only what quorumlog uses is there; whatever else is asked for raises
NotImplementedError.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from contextlib import contextmanager, suppress
from typing import Any

from quorumlog.raft.loop_guard import blocking_allowed
from tests.explore.simulation.events import Events, Handle, get_running, set_running

_CLEANUPS_MAX = 5  # nested `finally` blocks that await; each interrupts the closing of its coroutine


class SimulatedLoop(asyncio.AbstractEventLoop):
    """The loop of one process, and the owner of its events.

    - Tasks are kept: those of a dead process are closed, not forgotten, so that nothing warns of them.
    """

    def __init__(self, queue: Events) -> None:
        self.dead = False
        self.paused_until = 0.0
        self.backlog: deque[Handle] = deque()
        self.timers_first = False
        self._queue = queue
        self._tasks: dict[asyncio.Task[Any], None] = {}

    # What asyncio calls

    def time(self) -> float:
        return self._queue.now

    def wall_time(self) -> float:
        return self._queue.epoch_s + self._queue.now

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self.dead

    def is_closed(self) -> bool:
        return self.dead

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Any = None) -> Any:
        if context is not None:  # each task has its own context variables
            return self._queue.at(self._queue.now, self, context.run, callback, *args)
        return self._queue.at(self._queue.now, self, callback, *args)

    call_soon_threadsafe = call_soon

    def call_later(
        self, delay: float, callback: Callable[..., object], *args: Any, context: Any = None
    ) -> Any:
        return self.call_at(self._queue.now + delay, callback, *args)

    def call_at(self, when: float, callback: Callable[..., object], *args: Any, context: Any = None) -> Any:
        handle = self._queue.at(max(when, self._queue.now), self, callback, *args)
        handle.is_timer = True
        return handle

    def _timer_handle_cancelled(self, handle: Handle) -> None:
        pass

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, **options)
        self._tasks[task] = None
        task.add_done_callback(self._forget)
        return task

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:
        """Work in another thread: it happens a moment later."""
        done = self.create_future()

        def work() -> None:
            if done.cancelled():
                return
            try:
                with blocking_allowed():
                    done.set_result(func(*args))
            except Exception as error:  # noqa: BLE001 (whatever it is, the caller gets it)
                done.set_exception(error)

        self.call_later(0.0002, work)
        return done

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Ignore exceptions without a receiver, such as those of calls after the caller has hung up."""

    # What the simulation calls

    def execute(self, callback: Callable[..., object], args: tuple[Any, ...]) -> None:
        """See Owner."""
        callback(*args)

    @contextmanager
    def running(self) -> Generator[None]:
        """Be the running loop, for calls from outside its events."""
        before = get_running()
        set_running(self)
        try:
            yield
        finally:
            set_running(before)

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task from outside; what it raises ends the run."""
        with self.running():
            task = self.create_task(work)
        task.add_done_callback(_raise_unexpected)
        return task

    def die(self) -> None:
        """End everything: no event happens any more, and no task is left waiting."""
        self.dead = True
        with self.running():
            while self._tasks:  # one that ends may begin others
                task, _ = self._tasks.popitem()
                task._log_destroy_pending = False  # type: ignore[attr-defined]
                coroutine = task.get_coro()
                assert coroutine is not None
                for _ in range(_CLEANUPS_MAX):
                    # What runs now raises ValueError, and dies with this event.
                    with suppress(RuntimeError, ValueError, BaseExceptionGroup):
                        coroutine.close()

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)


def _raise_unexpected(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        raise error
