"""Ticker: calls a replica's tick, at once if it is woken and else by the replica's deadline."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Callable
from typing import Final

TIMER_S: Final = 0.001  # the resolution of a loop's timers


class Ticker:
    """There is one timer, and each call may bring it forward.

    - `is_scheduled`: the tick comes with the loop's next turn.
    """

    def __init__(self, tick: Callable[[], object]) -> None:
        self.is_scheduled = False
        self.is_stopped = False
        self._loop = asyncio.get_running_loop()
        self._tick = tick
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf

    def wake(self) -> None:
        """Tick with the loop's next turn."""
        if not self.is_scheduled and not self.is_stopped:
            self.is_scheduled = True
            self._loop.call_soon(self._begin)

    def wake_from_a_thread(self) -> None:
        """As `wake`, from any thread."""
        with contextlib.suppress(RuntimeError):  # the loop is closed: a reader of a closed log met damage
            self._loop.call_soon_threadsafe(self.wake)

    def arm(self, deadline: float) -> None:
        """Tick by `deadline`. A timer that comes before it stays: its tick arms the next one."""
        if deadline >= self._timer_at or self.is_stopped:
            return
        now = time.monotonic()
        if deadline <= now:
            self.wake()
            return
        if self._timer is not None:
            self._timer.cancel()
        # In whole steps: a timer that comes a moment too early would be armed, and come, again and again.
        delay_s = TIMER_S * math.ceil((deadline - now) / TIMER_S)
        self._timer_at = deadline
        self._timer = self._loop.call_later(delay_s, self._on_timer)

    def stop(self) -> None:
        """Tick no more."""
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
