"""What a replica needs from asyncio: a timer, worker threads, and a measure of the event loop's delay."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Final, Protocol

from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.histogram import Histogram

TIMER_S: Final = 0.001  # the resolution of a loop's timers


class Ticker:
    """Runs a callback on the event loop at the earliest of the requested times, using a single timer.

    `is_scheduled` is true if the callback will run in the loop's next iteration.
    """

    def __init__(self, tick: Callable[[], object]) -> None:
        self.is_scheduled = False
        self.is_stopped = False
        self._loop = asyncio.get_running_loop()
        self._tick = tick
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    def wake(self) -> None:
        """Schedule the ticker's callback for the event loop's next iteration."""
        if not self.is_scheduled and not self.is_stopped:
            self.is_scheduled = True
            self._loop.call_soon(self._begin)

    def wake_from_a_thread(self) -> None:
        """Schedule the ticker's callback for the event loop's next iteration, from any thread."""
        # The loop is closed: a reader of a closed log found corruption.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self.wake)

    def arm(self, deadline: float) -> None:
        """Schedule the tick callback for `deadline`, unless it is already scheduled earlier."""
        if deadline >= self._timer_at or self.is_stopped:
            return
        now = time.monotonic()
        if deadline <= now:
            self.wake()
            return
        if self._timer is not None:
            self._timer.cancel()
        # Round up: a timer that fired slightly early would be rearmed in a busy loop.
        delay_s = TIMER_S * math.ceil((deadline - now) / TIMER_S)
        self._timer_at = deadline
        self._timer = self._loop.call_later(delay_s, self._on_timer)

    def stop(self) -> None:
        """Cancel the timer for good."""
        self.is_stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def _on_timer(self) -> None:
        self._timer, self._timer_at = None, math.inf
        self.wake()

    def _begin(self) -> None:
        self.is_scheduled = False
        if not self.is_stopped:
            self._tick()


_Work = tuple[Callable[[], None], Callable[[BaseException | None], object]]


class ThreadWorker:
    """A thread that runs blocking jobs in order, with less overhead than an executor and its futures.

    Each job's completion callback runs on the event loop, wrapped in `guard`, which handles its errors.
    """

    def __init__(self, name: str, guard: Callable[[Callable[[], object]], object]) -> None:
        self._loop = asyncio.get_running_loop()
        self._fail_stop = guard
        self._queue: SimpleQueue[_Work | None] = SimpleQueue()
        self.thread = Thread(target=self._run, name=name, daemon=True)
        self._started = False  # with the first work: the construction around it may still fail

    def submit(self, work: Callable[[], None], done: Callable[[BaseException | None], object]) -> None:
        if not self._started:
            self._started = True
            self.thread.start()
        self._queue.put((work, done))

    def end(self) -> None:
        """Let the thread end when it has finished the submitted work."""
        self._queue.put(None)

    def stop(self) -> None:
        """Finish the submitted work, and return when the thread has ended."""
        self.end()
        if self._started:
            self.thread.join()

    def _run(self) -> None:
        while (item := self._queue.get()) is not None:
            work, done = item
            error: BaseException | None = None
            try:
                work()
            except BaseException as caught:  # noqa: BLE001 (whatever it is, the loop must hear of it)
                error = caught
            try:
                self._loop.call_soon_threadsafe(self._fail_stop, partial(done, error))
            except RuntimeError:  # the loop is closed: the disk had hung
                continue


POLL_S: Final = 0.1
BLOCKED_S: Final = 1.0  # longer than the longest election timeout: the others have replaced a leader by then
# The alarm clears after this long without a delay of half that limit. Prometheus scrapes every 15 s.
CALM_S: Final = 30.0


class RaisesAlarms(Protocol):
    """An interface for raising and clearing a node's alarms."""

    def raise_(self, alarm: str, why: str) -> None:
        """Raise an alarm, and log why."""

    def lower(self, alarm: str, why: str) -> None:
        """Clear an alarm, if it is raised."""


class LoopWatch:
    """Measures how late the event loop wakes, and raises an alarm if it was blocked.

    The cause is either CPU starvation or a blocking call, such as a write to a hung disk.
    """

    def __init__(self, alarms: RaisesAlarms, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self.histogram = Histogram()  # of how late it woke
        self._alarms = alarms
        self._loop = loop or asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._late_at: float | None = None  # when it was late last, while the alarm is raised

    def start(self) -> None:
        """Start measuring the event loop's delay."""
        self._poll_at(self._loop.time() + POLL_S)

    def stop(self) -> None:
        """Stop measuring the event loop's lag."""
        if self._timer is not None:
            self._timer.cancel()

    def _poll_at(self, due: float) -> None:
        self._timer = self._loop.call_at(due, self._poll, due)

    def _poll(self, due: float) -> None:
        now = self._loop.time()
        late_s = max(0.0, now - due)  # a timer may come a moment early
        self.histogram.add(late_s)
        if late_s >= BLOCKED_S:
            self._late_at = now
            self._alarms.raise_(Alarm.LOOP_BLOCKED, f"the event loop was blocked for {late_s:.1f} s")
        elif self._late_at is not None:
            self._maybe_clear(late_s, now)
        self._poll_at(now + POLL_S)

    def _maybe_clear(self, late_s: float, now: float) -> None:
        assert self._late_at is not None
        if late_s >= BLOCKED_S / 2:
            self._late_at = now
        elif now - self._late_at >= CALM_S:
            self._late_at = None
            self._alarms.lower(Alarm.LOOP_BLOCKED, "the event loop is responsive again")
