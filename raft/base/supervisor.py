"""Keeps a node's long-lived tasks running: it logs a failure, raises an alarm, and restarts the task."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from quorumlog.proto.tasks import NodeDuty, Supervised, Work, supervise
from quorumlog.raft.base.alarms import Alarm

logger = logging.getLogger(__name__)

RESTART_S: Final = 1.0
CALM_S: Final = 30.0  # the alarm clears after this long without a failure; Prometheus scrapes every 15 s


class Supervisor:
    """Starts the long-lived tasks of one node."""

    def __init__(self, set_alarm: Callable[[str, str], None]) -> None:
        self._set_alarm = set_alarm
        self._clearing: dict[NodeDuty, asyncio.TimerHandle] = {}

    def keep(
        self, duty: NodeDuty, work: Callable[[], Work], reset: Callable[[], None] = lambda: None
    ) -> Kept:
        """Run `work()` until it returns or is cancelled. After a failure, call `reset` and run it again."""
        return Kept(self, duty, work, reset)

    def once(self, duty: NodeDuty, work: Work) -> Supervised:
        """Run `work`, and report a failure. The owner starts the next such task."""
        return supervise(duty, work, partial(self.report, duty))

    def report(self, duty: NodeDuty, error: BaseException) -> None:
        """Log that a task has failed, and raise the alarm for CALM_S."""
        alarm = f"{Alarm.TASK_FAILED} {duty}"
        if (timer := self._clearing.get(duty)) is not None:
            timer.cancel()
        if timer is None:  # a task that keeps failing would fill the log
            logger.error("the background task %s failed, and is restarted", duty, exc_info=error)
        self._clearing[duty] = asyncio.get_running_loop().call_later(CALM_S, self._clear, duty, alarm)
        self._set_alarm(alarm, repr(error))

    def stop(self) -> None:
        """Cancel the timers. The owners cancel their tasks."""
        while self._clearing:
            self._clearing.popitem()[1].cancel()

    def _clear(self, duty: NodeDuty, alarm: str) -> None:
        del self._clearing[duty]
        self._set_alarm(alarm, "")


class Kept:
    """A task that is restarted after each failure. `task` is its current or last run."""

    def __init__(
        self, supervisor: Supervisor, duty: NodeDuty, work: Callable[[], Work], reset: Callable[[], None]
    ) -> None:
        self._supervisor = supervisor
        self._duty = duty
        self._work = work
        self._reset = reset
        self._timer: asyncio.TimerHandle | None = None
        self._is_cancelled = False
        self._run = supervise(duty, work(), self._failed)

    @property
    def task(self) -> asyncio.Task[None]:
        return self._run.task

    def cancel(self) -> None:
        """End the task for good."""
        self._is_cancelled = True
        self._run.cancel()
        if self._timer is not None:
            self._timer.cancel()

    def _failed(self, error: BaseException) -> None:
        # asyncio.run() cancels an embedded log's tasks at its end, so report that only if the loop continues.
        is_reported = not isinstance(error, asyncio.CancelledError)
        if is_reported:
            self._supervisor.report(self._duty, error)
        if not self._is_cancelled:
            unreported = None if is_reported else error
            self._timer = asyncio.get_running_loop().call_later(RESTART_S, self._restart, unreported)

    def _restart(self, unreported: BaseException | None) -> None:
        if unreported is not None:
            self._supervisor.report(self._duty, unreported)
        self._reset()
        self._run = supervise(self._duty, self._work(), self._failed)
