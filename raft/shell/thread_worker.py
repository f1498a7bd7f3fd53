"""ThreadWorker: a thread for work that may block. An executor's futures cost more than the hand-over."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from threading import Thread

_Work = tuple[Callable[[], None], Callable[[BaseException | None], object]]


class ThreadWorker:
    """base/host.py's Worker. `guard` runs, on the loop's thread, what follows each piece of work."""

    def __init__(self, name: str, guard: Callable[[Callable[[], object]], object]) -> None:
        self._loop = asyncio.get_running_loop()
        self._guard = guard
        self._queue: SimpleQueue[_Work | None] = SimpleQueue()
        self._thread = Thread(target=self._run, name=name, daemon=True)
        self._started = False  # with the first work: the construction around it may still fail

    def submit(self, work: Callable[[], None], done: Callable[[BaseException | None], object]) -> None:
        if not self._started:
            self._started = True
            self._thread.start()
        self._queue.put((work, done))

    def end(self) -> None:
        """Let the thread end when it has finished the submitted work."""
        self._queue.put(None)

    def stop(self) -> None:
        """Finish the submitted work, and return when the thread has ended."""
        self.end()
        if self._started:
            self._thread.join()

    def _run(self) -> None:
        while (item := self._queue.get()) is not None:
            work, done = item
            error: BaseException | None = None
            try:
                work()
            except BaseException as caught:  # noqa: BLE001 (whatever it is, the loop must hear of it)
                error = caught
            try:
                self._loop.call_soon_threadsafe(self._guard, partial(done, error))
            except RuntimeError:  # the loop is closed: the disk had hung
                continue
