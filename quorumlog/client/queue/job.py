"""AsyncJob: a record of a queue, and what can become of it."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import text, whole_number
from quorumlog.client.base.duration import duration_ms
from quorumlog.client.base.records import K, Record, V
from quorumlog.client.base.surface import Surface
from quorumlog.client.queue.outcomes import Failed, JobPlace

if TYPE_CHECKING:
    import datetime as dt

MAX_DELAY_MS: Final = 365 * 86_400_000


class Jobs(Protocol):
    """The jobs of one consumer."""

    @property
    def group_id(self) -> int:
        """Of its queue."""

    @property
    def timeout_s(self) -> float:
        """The handler timeout of its queue."""

    def time_out(self, job: AsyncJob[Any, Any]) -> None:
        """Have the leader told that a handler has taken too long."""

    async def settle(self, job: AsyncJob[Any, Any], failed: Failed | None) -> bool:
        """Tell the leader what has become of a job."""

    def settle_later(self, job: AsyncJob[Any, Any]) -> None:
        """Have the leader told that a job is done."""

    async def extend(self, jobs: list[AsyncJob[Any, Any]]) -> None:
        """Begin the time of jobs again."""

    def forget(self, job: AsyncJob[Any, Any]) -> None:
        """The job is done, as everyone knows."""


class AsyncJob(Surface, Generic[K, V]):
    """A record that this consumer has in hand, and no other one. Made by AsyncQueue.

        await job.ack()             # done
        await job.nack(delay="1m")  # again, here or elsewhere, a minute from now
        await job.term("no such customer")   # never again

    A job without any of these comes again when its time is up.
    """

    def __init__(
        self,
        record: Record[K, V],
        attempt: int,
        place: JobPlace,
        jobs: Jobs,
    ) -> None:
        """`jobs`: of the consumer that has it."""
        self.record = record
        self.attempt = attempt  #: 1 for the first one
        self._place = place
        self._jobs = jobs
        self._is_settled = False
        self._since_s = 0.0  # when the user got it, or extended it
        self._memory_bytes = 0  # of its record as it was fetched

    def __repr__(self) -> str:
        record = self.record
        place = f"{record.topic}/{record.partition} offset {record.offset}"
        return f"<{type(self).__name__} {place}, attempt {self.attempt}>"

    @property
    def id(self) -> str:
        """The same for all attempts at this job, and no other job's: for a file's name, or a database."""
        return f"{self._place.topic_id}-{self._place.partition}-{self.record.offset}"

    @property
    def topic(self) -> str:
        """The topic that it was sent to. A delayed job has its partition and offset in another one."""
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
        """True once ack(), nack() or term() was called."""
        return self._is_settled

    async def ack(self) -> bool:
        """Say that the job is done; return once that is committed: it does not come again.

        False: it does not count, because of a `group seek`, or its topic was deleted or denied meanwhile.
        Raises OutcomeUnknown if no leader answers: it may come again.
        """
        return await self._settle(None)

    def ack_nowait(self) -> None:
        """Say that the job is done, and wait for nothing: if no leader hears it, the job comes again."""
        self._check()
        self._is_settled = True
        self._jobs.settle_later(self)

    async def nack(self, delay: str | dt.timedelta | None = None, reason: str = "") -> bool:
        """Say that this attempt has failed. The next one comes after `delay`: "90s", or a timedelta.

        Without `delay` it rises with the attempts, from a second to 10 minutes. After the last attempt the
        record goes to the queue's topic of dead letters, if it has one; else it is tried on.
        """
        delay_ms = None if delay is None else duration_ms("delay", delay)
        if delay_ms is not None:
            whole_number("delay", delay_ms, 0, MAX_DELAY_MS)
        return await self._settle(Failed(self.attempt, delay_ms, text("reason", reason)[:200]))

    async def term(self, reason: str = "") -> bool:
        """Say that no attempt can work: the record goes to the dead letters, or is given up."""
        return await self._settle(Failed(self.attempt, None, text("reason", reason)[:200], final=True))

    async def extend(self) -> None:
        """Begin the job's time again: a handler has 10 minutes, unless the queue's settings differ."""
        self._check()
        self._since_s = time.monotonic()
        await self._jobs.extend([self])

    async def _settle(self, failed: Failed | None) -> bool:
        self._check()
        self._is_settled = True
        return await self._jobs.settle(self, failed)

    @property
    def _group_id(self) -> int:
        return self._jobs.group_id

    @property
    def _left_s(self) -> float:
        """Until the handler timeout is over; negative after that."""
        return self._since_s + self._jobs.timeout_s - time.monotonic()

    def _time_out(self) -> None:
        """Fail this attempt. The job may still be settled: what is done late is done."""
        self._jobs.time_out(self)

    def _done(self) -> None:
        """A transaction has acknowledged it."""
        self._is_settled = True
        self._jobs.forget(self)

    def _check(self) -> None:
        if self._is_settled:
            raise errors.InvalidRequest(f"{self!r} is settled already")
