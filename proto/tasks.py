"""Starts every asyncio task of nodes and clients, so that none ends unnoticed. tools/lint.py checks.

    supervise   a long-lived task. An exception is a failure, and so is a foreign cancellation
    spawn       a task whose caller takes the outcome, or that does one bounded piece of work

A node restarts a failed task (raft/base/supervisor.py). A client raises the failure in the user's next call.
"""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, TypeAlias, TypeVar

_Result = TypeVar("_Result")

Work: TypeAlias = Coroutine[Any, Any, None]


class NodeDuty(enum.StrEnum):
    """The long-lived tasks of a node. The alarm TASK_FAILED names one."""

    PEER_DIALLER = enum.auto()
    PEER_KEEPALIVE = enum.auto()
    NAME_LOOKUP = enum.auto()
    READ_PROBE = enum.auto()
    READ_WATCH = enum.auto()
    CATALOGUE = enum.auto()
    KEY_INDEXES = enum.auto()
    TIERING_MONITOR = enum.auto()
    BUCKET_CHECK = enum.auto()
    KEY_MONITOR = enum.auto()
    KEY_RELOAD = enum.auto()
    AUDIT_WRITER = enum.auto()
    STATUS_HISTORY = enum.auto()
    RESPONSE_SWEEP = enum.auto()
    WATCHDOG = enum.auto()
    LISTENER_WATCH = enum.auto()
    # Only on the leader.
    GROUP_COORDINATOR = enum.auto()
    KAFKA_COORDINATOR = enum.auto()
    KAFKA_GROUP_WRITER = enum.auto()
    FEATURE_LEVEL = enum.auto()
    FIRST_KEY = enum.auto()
    CLOCK_MONITOR = enum.auto()
    TRANSACTION_TIMER = enum.auto()
    CLEANER = enum.auto()
    REWRITE = enum.auto()
    BUCKET_MANIFEST = enum.auto()
    BUCKET_AUDIT = enum.auto()
    BUCKET_SWEEP = enum.auto()


class ClientDuty(enum.StrEnum):
    """The long-lived tasks of a client."""

    PRODUCER_WRITER = enum.auto()
    PRODUCER_READER = enum.auto()
    FETCH_STREAM = enum.auto()
    PARTITION_READER = enum.auto()
    PARTITION_DISCOVERY = enum.auto()
    GROUP_STREAM = enum.auto()
    GROUP_HEARTBEAT = enum.auto()
    GROUP_MESSAGES = enum.auto()
    GROUP_REBALANCE = enum.auto()
    TOPIC_DISCOVERY = enum.auto()
    STALL_DETECTOR = enum.auto()
    JOB_OUTCOMES = enum.auto()
    TABLE_FOLLOWER = enum.auto()


class Supervised:
    """A long-lived task. Its owner ends it with this `cancel`, not with the task's."""

    def __init__(self, task: asyncio.Task[None], on_failure: Callable[[BaseException], None]) -> None:
        self.task = task
        self._on_failure = on_failure
        self._is_cancelled = False
        task.add_done_callback(self._ended)

    def cancel(self) -> None:
        self._is_cancelled = True
        self.task.cancel()

    def _ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            if (error := task.exception()) is not None:
                self._on_failure(error)
        elif not self._is_cancelled:
            self._on_failure(asyncio.CancelledError())


class Background:
    """Spawned tasks whose outcome nobody takes, and which end with their owner."""

    def __init__(self) -> None:
        self._tasks: dict[asyncio.Task[None], None] = {}  # a set with an order

    def start(self, work: Work) -> asyncio.Task[None]:
        task = spawn(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    async def stop(self) -> None:
        """Cancel the tasks, and wait for them."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


def supervise(
    duty: NodeDuty | ClientDuty, work: Work, on_failure: Callable[[BaseException], None]
) -> Supervised:
    """Start a long-lived task. `on_failure` gets its exception, which may be a CancelledError."""
    return Supervised(_start(duty, work), on_failure)


def spawn(work: Coroutine[Any, Any, _Result], **options: Any) -> asyncio.Task[_Result]:
    """Start a task whose caller takes the outcome, or on which nothing depends after it has ended."""
    return asyncio.get_running_loop().create_task(work, **options)


async def errors_of(work: Sequence[Work]) -> list[BaseException | None]:
    """Run pieces of work concurrently, and return the error of each, or None. A single one needs no task."""
    if len(work) != 1:
        return await asyncio.gather(*work, return_exceptions=True)
    try:
        await work[0]
    except Exception as error:  # noqa: BLE001 - the caller gets it
        return [error]
    return [None]


async def run_every_step(*steps: Callable[[], Awaitable[object]]) -> None:
    """Run the steps of a shutdown in order.

    An error or a cancellation ends only the step that it hits. The first is raised after the last step.
    """
    interruptions: list[BaseException] = []
    for step in steps:
        try:
            await step()
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - it is raised below
            interruptions.append(error)
    if interruptions:
        raise interruptions[0]


def _start(duty: NodeDuty | ClientDuty, work: Work) -> asyncio.Task[None]:
    task = spawn(work)
    task.set_name(f"quorumlog {duty}")
    return task
