"""The worker pool of a queue: several tasks, each of which handles one job at a time.

When a handler times out, its attempt fails and a new task replaces its task. A coroutine handler is
cancelled, as it is when the worker loses its job in another way. A handler in a thread keeps running, and its
job is still acknowledged if it eventually returns, unless it has learned of the loss.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import logging
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.errors import ClientClosed, QuorumlogError, background_failure
from quorumlog.client.base.handler_thread import GRACE_S, HandlerThread
from quorumlog.client.base.off_loop import awaited_off_loop
from quorumlog.client.connection.link import being_cancelled
from quorumlog.client.queue.job import AsyncJob
from quorumlog.proto.tasks import spawn

if TYPE_CHECKING:
    from quorumlog.client.tracing.spans import ProcessSpan

log = logging.getLogger("quorumlog.client")

_AnyJob: TypeAlias = AsyncJob[Any, Any]
_Handler: TypeAlias = Callable[[_AnyJob], Any]
Process: TypeAlias = "Callable[[_AnyJob], ProcessSpan]"

_LOOK_S: Final = 0.25  # between two checks for overdue handlers; a timer per job would cost throughput
_CLEAN_UP_S: Final = 5.0  # for cancelled handlers, when run() ends
HUNG_MAX: Final = 1_000  # abandoned handlers, each of which may hold a thread

_works_for: Final = contextvars.ContextVar[object]("quorumlog_works_for", default=None)


@dataclass(slots=True, eq=False)
class _Slot:
    """The state of one worker task."""

    thread: HandlerThread = field(default_factory=HandlerThread)
    job: _AnyJob | None = None  # from the call of its handler until it is settled
    is_in_thread: bool = False
    is_last: bool = False  # it takes no further job
    is_abandoned: bool = False  # a cancellation does not wait for its thread


_Slots: TypeAlias = dict[asyncio.Task[None], _Slot]


class Workers:
    """Calls a handler for the jobs of a queue, several at a time."""

    def __init__(
        self,
        next_job: Callable[[], Awaitable[_AnyJob | None]],
        drain: Callable[[], Awaitable[None]],
        close: Callable[[], Awaitable[None]],
        count: int,
        process: Process | None = None,
    ) -> None:
        """Prepare `count` worker tasks, which get their jobs from `next_job` until it returns None."""
        self._next_job = next_job
        self._drain = drain  # stops prefetching
        self._close = close
        self._count = count
        self._process = process
        self._runs: dict[asyncio.Future[None], _Slots] = {}  # by their ends
        self._is_stopping = False
        self._exit: BaseException | None = None

    async def run(self, handler: _Handler) -> BaseException | None:
        """Run `handler` on jobs until stop(), or until the queue is idle and all handlers have finished.

        If a handler raised an exception such as SystemExit, return it. Errors in getting a job are raised.
        """
        ended = asyncio.get_running_loop().create_future()
        slots = self._runs[ended] = dict(self._new_slot(handler) for _ in range(self._count))
        replaced: _Slots = {}
        try:
            while slots:
                done, _ = await asyncio.wait(slots, timeout=_LOOK_S, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    del slots[task]
                    if task.cancelled():
                        raise background_failure("the queue", asyncio.CancelledError())
                    task.result()
                self._replace_overdue(handler, slots, replaced)
        except (Exception, asyncio.CancelledError) as error:
            # A blocking client is cancelled only by Ctrl-C. Under asyncio, a timeout may be waiting.
            is_hurried = isinstance(error, asyncio.CancelledError) and not this_thread.is_shared_loop
            await self._finish(handler, slots, replaced, GRACE_S if is_hurried else math.inf)
            raise
        finally:
            del self._runs[ended]
            ended.set_result(None)
            await _cancel(slots | replaced)
        return self._exit

    async def _finish(self, handler: _Handler, slots: _Slots, replaced: _Slots, grace_s: float) -> None:
        """Take no more jobs, and wait for the running handlers; for coroutines, at most `grace_s`."""
        until_s = time.monotonic() + grace_s
        while slots:
            for task, slot in slots.items():
                slot.is_last = True
                is_late = not slot.is_in_thread and time.monotonic() >= until_s
                if (slot.job is None or is_late) and not task.cancelling():
                    task.cancel()
            done, _ = await asyncio.wait(slots, timeout=_LOOK_S)
            for task in done:
                del slots[task]
                _ = task.cancelled() or task.exception()  # the first error is already being raised
            self._replace_overdue(handler, slots, replaced)

    async def stop(self) -> bool:
        """Stop taking jobs, and wait for running handlers. If a handler calls this, return False at once."""
        self._is_stopping = True
        if self._runs:
            await self._drain()
        if _works_for.get() is self:
            return False
        if self._runs:
            await asyncio.wait(self._runs)
        return True

    def _new_slot(self, handler: _Handler) -> tuple[asyncio.Task[None], _Slot]:
        slot = _Slot()
        return spawn(self._work(handler, slot)), slot

    def _replace_overdue(self, handler: _Handler, slots: _Slots, replaced: _Slots) -> None:
        """Replace the tasks of jobs that are timed out or lost. Raises QuorumlogError if too many hang."""
        for task, slot in list(slots.items()):
            if (job := slot.job) is None or job.is_settled:
                continue
            if job._left_s <= 0:
                fate = "the handler's thread is left running" if slot.is_in_thread else "it was cancelled"
                log.warning("%r failed: the handler timed out, and %s", job, fate)
                job._time_out()
            elif job._held.lost and not (slot.is_in_thread or job._is_committing):
                log.warning("%r failed: %s; its handler was cancelled", job, job._held.lost)
            else:
                continue
            slot.is_last = slot.is_abandoned = True
            if not slot.is_in_thread:
                task.cancel()
            replaced[task] = slots.pop(task)
            task.add_done_callback(replaced.pop)
            slots.update([self._new_slot(handler)])
        if len(replaced) > HUNG_MAX:
            raise QuorumlogError(
                f"more than {HUNG_MAX} handlers are still running after their timeout; restart the process"
            )

    async def _work(self, handler: _Handler, slot: _Slot) -> None:
        _works_for.set(self)
        try:
            while not self._is_stopping and not slot.is_last:
                job = slot.job = await self._next_job()
                if job is None:
                    if not any(each.job for slots in self._runs.values() for each in slots.values()):
                        return
                elif self._process is None:
                    await self._do(handler, job, slot)
                else:
                    with (span := self._process(job)).ending():
                        span.fail(await self._do(handler, job, slot))
                slot.job = None
        except ClientClosed:
            if not self._is_stopping:
                raise
        finally:
            slot.thread.stop()

    async def _do(self, handler: _Handler, job: _AnyJob, slot: _Slot) -> BaseException | None:
        """Run the handler, and ack or reject the job if the handler has not. Return its exception, if any."""
        raised = await _call(handler, job, slot)
        if being_cancelled() and (raised is not None or slot.is_abandoned):
            raise asyncio.CancelledError
        if raised is not None:
            log.warning("%r failed: %r", job, raised)
            if not isinstance(raised, Exception | asyncio.CancelledError):
                self._exit = self._exit or raised
                await self._close()
        is_given_up = job._is_loss_known or (raised is not None and bool(job._held.lost))
        if not job.is_settled and not is_given_up:
            try:
                await (job.ack() if raised is None else job.nack(reason=repr(raised)))
            except QuorumlogError as error:  # the next jobs may fare better
                log.warning("%r may be redelivered: %s", job, error)
        return raised


async def _call(handler: _Handler, job: _AnyJob, slot: _Slot) -> BaseException | None:
    """Call the handler, and return its exception, if any."""
    try:
        if inspect.iscoroutinefunction(handler):
            await handler(job)
            return None
        slot.is_in_thread, outcome = True, slot.thread.call(handler, job)
        try:
            result, raised = await asyncio.shield(outcome)
        except asyncio.CancelledError:  # such as of all tasks: the thread would run on, and die at exit
            if slot.is_abandoned:
                raise
            slot.is_last = True
            result, raised = await outcome
        slot.is_in_thread = False
        if inspect.isawaitable(result):  # of a blocking queue, a partial, or an object that can be called
            await awaited_off_loop(result)
    except GeneratorExit:  # this coroutine is being destroyed
        raise
    except BaseException as error:  # noqa: BLE001 - the caller decides
        return error
    return raised


async def _cancel(slots: _Slots) -> None:
    """Cancel worker tasks, and wait briefly for them."""
    for task, slot in slots.items():
        slot.is_last = slot.is_abandoned = True
        if slot.is_in_thread or not task.cancelling():
            task.cancel()
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
    if slots:
        await asyncio.wait(slots, timeout=_CLEAN_UP_S)
