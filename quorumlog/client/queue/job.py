"""AsyncJob: one record of a queue, which a worker acknowledges or rejects."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import duration_ms, text, whole_number
from quorumlog.client.base.records import K, Record, V
from quorumlog.client.base.surface import Surface
from quorumlog.client.queue.held import HeldJob
from quorumlog.client.queue.outcomes import Failed, JobPlace
from quorumlog.proto.delays import LEVEL_7_RETRY_MS, MAX_DELAY_MS

if TYPE_CHECKING:
    import datetime as dt

    from quorumlog.client.connection.connection import Connection

CallSoon: TypeAlias = Callable[[Callable[[], None]], None]  # has the event loop call a function


class Jobs(Protocol):
    """The operations that a job needs from the consumer that holds it."""

    connection: Connection

    @property
    def group_id(self) -> int:
        """The id of the queue's group."""

    @property
    def timeout_s(self) -> float:
        """The time limit, in seconds, for one attempt at a job."""

    def time_out(self, job: AsyncJob[Any, Any]) -> None:
        """Report that a job's handler has timed out."""

    async def settle(self, job: AsyncJob[Any, Any], failed: Failed | None) -> bool:
        """Send a job's outcome to the leader, and wait for the commit."""

    def settle_later(self, job: AsyncJob[Any, Any]) -> None:
        """Acknowledge a job without waiting."""

    def settle_from_thread(self, job: AsyncJob[Any, Any], call_soon: CallSoon) -> None:
        """Acknowledge a job from any thread, without waiting for the commit."""

    async def extend(self, jobs: list[AsyncJob[Any, Any]]) -> None:
        """Restart the handler timeout of jobs."""

    def forget(self, job: AsyncJob[Any, Any]) -> None:
        """Drop a job whose outcome is already committed."""


class AsyncJob(Surface, Generic[K, V]):
    """A record that AsyncQueue has delivered to this worker alone. Settle it with one of these calls:

        await job.ack()                     # done
        await job.nack(delay="1m")          # retry in a minute, on any worker
        await job.term("no such customer")  # do not retry

    A job that is not settled within the handler timeout is redelivered.
    """

    def __init__(
        self,
        record: Record[K, V],
        held: HeldJob,
        place: JobPlace,
        jobs: Jobs,
    ) -> None:
        self.record = record
        self.attempt = held.attempt  #: The number of this delivery attempt, from 1.
        self._held = held
        self._place = place
        self._jobs = jobs
        self._kind = type(self).__name__  # of the object that the user has; log lines show it
        self._is_settled = False
        self._since_s = 0.0  # when it became ready; then when the user got it, or extended it
        self._is_loss_known = False  # the user was told, so a handler that returns may not have finished it
        self._is_committing = False  # a transaction may have completed it, which the leader reports as a loss
        self._memory_bytes = 0  # of its record as it was fetched

    def __repr__(self) -> str:
        record = self.record
        place = f"{record.topic}/{record.partition} offset {record.offset}"
        return f"<{self._kind} {place}, attempt {self.attempt}>"

    @property
    def id(self) -> str:
        """A unique id that is the same in every attempt, for use as an idempotency key or a file name."""
        return f"{self._place.topic_id}-{self._place.partition}-{self.record.offset}"

    @property
    def delivery(self) -> int:
        """A fencing token: each delivery of a job has a higher number, also after a failover or a restore.

        Store it with the job's effects, and refuse writes with a lower one. The numbers are not consecutive.
        """
        return self._held.delivery

    @property
    def topic(self) -> str:
        """The topic that the job was sent to."""
        return self.record.topic

    @property
    def key(self) -> K | None:
        """The record's key."""
        return self.record.key

    @property
    def value(self) -> V | None:
        """The record's value."""
        return self.record.value

    @property
    def headers(self) -> tuple[tuple[str, bytes], ...]:
        """The record's headers."""
        return self.record.headers

    @property
    def is_settled(self) -> bool:
        """Whether the job has been acknowledged, rejected or terminated."""
        return self._is_settled

    @property
    def is_lost(self) -> bool:
        """Whether this worker should stop, because the job was cancelled, deleted or given to another one.

        That follows a timeout, a lost session or a seek too. Once this was true, run() no longer acknowledges
        the job when its handler returns.
        """
        self._is_loss_known = bool(self._held.lost)
        return self._is_loss_known

    async def ack(self) -> bool:
        """Acknowledge the job and wait for the commit, after which it is not redelivered.

        Returns False if the acknowledgement had no effect, because the group's offsets were reset, the topic
        was deleted, or access to it was revoked. Raises OutcomeUnknown if no leader responds; the job may
        then be redelivered.
        """
        return await self._settle(None)

    def ack_nowait(self) -> None:
        """Acknowledge the job without waiting. If that does not reach a leader, the job is redelivered."""
        self._check()
        self._is_settled = True
        self._jobs.settle_later(self)

    async def nack(self, delay: str | dt.timedelta | None = None, reason: str = "") -> bool:
        """Reject this attempt, and retry the job after `delay` ("90s" or a timedelta).

        The default delay grows with each attempt, from 1 second to 10 minutes. After the last attempt, the
        job moves to the dead-letter topic, or without one keeps being retried. For the result, see ack().
        It is also False if the job may run before `delay`, because it had timed out or has another worker.
        """
        delay_ms = None if delay is None else duration_ms("delay", delay)
        if delay_ms is not None:
            whole_number("delay", delay_ms, 0, MAX_DELAY_MS)
            if delay_ms > LEVEL_7_RETRY_MS:
                await self._connection.delays.require_timers("a retry after more than 49 days")
        return await self._settle(Failed(self.attempt, delay_ms, text("reason", reason)[:200]))

    async def term(self, reason: str = "") -> bool:
        """Reject the job permanently. It moves to the dead-letter topic, or is dropped if there is none."""
        return await self._settle(Failed(self.attempt, None, text("reason", reason)[:200], final=True))

    async def extend(self) -> None:
        """Restart the job's handler timeout, 10 minutes by default. Raises JobLost if `is_lost` is true."""
        self._check()
        if self.is_lost:
            raise errors.JobLost(f"{self!r} is no longer this worker's: {self._held.lost}")
        self._since_s = time.monotonic()
        await self._jobs.extend([self])

    def _ack_from_thread(self, call_soon: CallSoon) -> None:
        """Like ack_nowait(), from the calling thread of a blocking client."""
        self._check()
        self._jobs.settle_from_thread(self, call_soon)
        self._is_settled = True

    async def _settle(self, failed: Failed | None) -> bool:
        self._check()
        self._is_settled = True
        return await self._jobs.settle(self, failed)

    @property
    def _connection(self) -> Connection:
        return self._jobs.connection

    @property
    def _group_id(self) -> int:
        return self._jobs.group_id

    @property
    def _left_s(self) -> float:
        """The seconds until the handler timeout; negative once it has passed."""
        return self._since_s + self._jobs.timeout_s - time.monotonic()

    def _time_out(self) -> None:
        """Report this attempt as timed out. A late acknowledgement still completes the job."""
        self._jobs.time_out(self)

    def _done(self) -> None:
        """Mark the job as acknowledged by a transaction."""
        self._is_settled = True
        self._jobs.forget(self)

    def _check(self) -> None:
        if self._is_settled:
            raise errors.InvalidRequest(f"{self!r} was already acknowledged or rejected")
