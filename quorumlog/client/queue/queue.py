"""AsyncQueue: the public queue worker, which iterates over jobs or calls a handler for each."""

from __future__ import annotations

import asyncio
import datetime as dt
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import Any, Generic

from quorumlog.client.base import errors, forking
from quorumlog.client.base.arguments import HeadersArgument, function
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.base.records import K, V
from quorumlog.client.base.surface import Surface, shorten
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.deserializers import Deserializers
from quorumlog.client.consumer.group.membership import Membership
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.queue.jobs import QueueJobs
from quorumlog.client.queue.options import QueueOptions, apply_settings
from quorumlog.client.queue.outcomes import Failed
from quorumlog.client.queue.sender import JobSender
from quorumlog.client.queue.workers import Process, Workers
from quorumlog.proto.tasks import spawn


class AsyncQueue(Surface, Generic[K, V]):
    """A work queue: each record is a job for one worker of the group. Create it with AsyncClient.queue().

        async with client.queue("jobs", group="mail", concurrency=10) as queue:
            async for job in queue:
                await send_mail(job.value)
                await job.ack()

    Delivery is at-least-once and unordered. An unacknowledged job is redelivered if its worker rejects it,
    leaves the group or exceeds the handler timeout (10 minutes by default), or if an exception ends the
    block.
    """

    def __init__(
        self,
        connection: Connection,
        options: QueueOptions,
        producer: Callable[[], AsyncProducer[bytes, bytes]],
    ) -> None:
        self._options = options
        self._producer = producer
        self._begin(connection)
        forking.renew_in_children(self)

    def _after_fork(self) -> None:
        is_idle = self._membership is None and not (self._is_closed or self._starting.locked())
        if is_idle and (connection := self._connection.in_child()):
            self._begin(connection)

    def _begin(self, connection: Connection) -> None:
        self._connection, options = connection, self._options
        self._changed = asyncio.Event()
        deserializers: Deserializers[Any, Any] = Deserializers(
            options.key_deserializer, options.value_deserializer
        )
        wake = self._changed.set
        on_gap = options.in_group.report_gap
        jobs = partial(QueueJobs, connection, options.concurrency, deserializers, wake, on_gap)
        self._new_membership = partial(
            Membership[QueueJobs], connection, options.in_group, options.join, jobs, wake
        )
        self._membership: Membership[QueueJobs] | None = None
        self._sender = JobSender(connection, options, self._producer)
        self._tracing = connection.tracing
        self._workers = Workers(self._next_job, self._drain, self.close, options.concurrency, self._process)
        self._is_closed = False
        self._is_close_called = False
        self._is_in_block = False
        self._starting = asyncio.Lock()
        self._ending = asyncio.Lock()

    def __repr__(self) -> str:
        state = "closed" if self._is_closed else "open" if self._membership is not None else "not started"
        return f"<{type(self).__name__} {self._options.group!r}: {state}>"

    async def __aenter__(self) -> AsyncQueue[K, V]:
        await self._started()
        self._is_in_block = True
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self._finish_handlers()
        finally:
            await self._leave_block(error)

    async def _finish_handlers(self) -> None:
        """Take no more jobs, and wait for the handlers of a run() in another task or thread."""
        self._is_closed = True
        self._changed.set()
        await self._workers.stop()

    async def _leave_block(self, error: BaseException | None) -> None:
        jobs = None if self._membership is None else self._membership.holdings
        if isinstance(error, Exception) and jobs is not None:
            for place, offset in jobs.with_user:
                failed = Failed(jobs.attempt(place, offset), None, repr(error)[:200])
                jobs.outcomes.add(place, offset, failed)
        await self._end()

    def __aiter__(self) -> AsyncQueue[K, V]:
        self._check_open()
        return self

    async def __anext__(self) -> AsyncJob[K, V]:
        try:
            job = await self.next_job()
        except QuorumlogError as error:
            if self._ends_iteration(error):
                raise StopAsyncIteration from None
            shorten(error)
            raise
        if job is None:
            raise StopAsyncIteration
        return job

    async def next_job(self) -> AsyncJob[K, V] | None:
        """Wait for the next job. Return None if none arrived within `idle_ms` and the leader has none."""
        began_ns = 0 if self._tracing is None else time.time_ns()
        job = await self._next_job()
        if job is not None and self._tracing is not None:
            self._tracing.received([job.record], began_ns, self._options.group)
        return job

    def _ready_job(self) -> AsyncJob[K, V] | None:
        """Return a prefetched job without using the event loop, or None if next_job() must be called."""
        membership = self._membership
        if membership is None or self._is_closed or self._tracing is not None:
            return None
        if not (self._connection.is_usable and membership.is_valid):
            return None
        membership.polled()
        return membership.holdings.take_from_thread()

    async def _next_job(self) -> AsyncJob[K, V] | None:
        membership = await self._started()
        jobs, idle_ms = membership.holdings, self._options.idle_ms
        while True:
            await membership.turn()
            await jobs.prepare()
            self._connection.check_usable()
            self._check_open()
            membership.check()
            self._changed.clear()
            job = jobs.take()
            if job is not None:
                await jobs.announce(job)  # nothing else is awaited: a call that is cancelled loses no job
                return job
            if not jobs.is_prepared:
                continue
            try:
                async with asyncio.timeout(None if idle_ms is None else idle_ms / 1000):
                    await self._changed.wait()
            except TimeoutError:
                if await self._is_idle(jobs):
                    return None

    async def _is_idle(self, jobs: QueueJobs) -> bool:
        """Return whether the leader confirms that no job is ready. Mere silence could mean an outage."""
        answered, changed = jobs.outcomes.ask_for_jobs(), spawn(self._changed.wait())
        either: list[asyncio.Future[Any]] = [answered, changed]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            is_empty = answered.done() and answered.exception() is None and not answered.result().withholds
            return is_empty and not (changed.done() or jobs.has_more)
        finally:
            changed.cancel()

    async def run(self, handler: Callable[[AsyncJob[K, V]], Any]) -> None:
        """Call `handler(job)` for each job, `concurrency` at a time, until close() or the idle timeout.

        Unless the handler settles the job itself, returning acknowledges it and raising rejects it.
        Coroutines run on the event loop, and plain functions in threads. A coroutine is cancelled if its job
        times out or is lost. A thread is left running, and can check `job.is_lost`. If a handler calls
        sys.exit(), its job fails, the queue is closed, and this call raises the SystemExit.

        After Ctrl-C, a cancellation or an error, it takes no more jobs, and waits for the running handlers to
        settle theirs. A second Ctrl-C or cancellation ends it at once. Cancelled under asyncio, it gives
        coroutines only a second.
        """
        function("handler", handler)
        self._check_open()
        try:
            ending = await self._workers.run(handler)
        finally:
            if self._is_closed:  # by a handler, or while they ran
                await self._end()
        if ending is not None:
            raise ending
        if not self._is_close_called:
            self._check_open()

    async def send(
        self,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        delay: str | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        expires: str | dt.timedelta | None = None,
        *,
        topic: str | None = None,
    ) -> RecordMetadata:
        """Enqueue a job, and wait until the cluster has acknowledged the write. Key and value are bytes.

        The job is a record of the queue's topic. Other queues of that topic get it too, unless it is delayed.
        To send without consuming, do not enter the queue's `with` block.

        `delay`, `at`: deliver the job after a duration ("10m" or a timedelta, at most a year), or at a time
        by this machine's clock. Delivery can be up to 2 s late.
        `expires`: a duration after which the job is no longer delivered.
        `topic`: one of the queue's topics, if it has several or a pattern.
        """
        return await self._sender.send(value, key, headers, delay, at, expires, topic)

    async def close(self) -> None:
        """Wait for the handlers of run(), commit all outcomes, and leave the group.

        Unsettled jobs are redelivered to other workers immediately, and a loop over the queue ends. Inside a
        `with` block, jobs that you have already received stay yours until the block ends, so you can still
        acknowledge them. A handler may call close(); run() then returns after that job.
        """
        self._is_closed = self._is_close_called = True
        self._changed.set()
        if not await self._workers.stop():
            return
        if self._is_in_block and self._membership is not None and self._membership.holdings.with_user:
            await self._drain()
        else:
            await self._end()

    # Internal.

    async def _drain(self) -> None:
        if self._membership is not None:
            await self._membership.holdings.drain()

    def _ends_iteration(self, error: QuorumlogError) -> bool:
        """Return whether close() caused this error, so that the loop over jobs should end normally."""
        return self._is_close_called and isinstance(error, errors.ClientClosed)

    @property
    def _process(self) -> Process | None:
        """The function that creates a span for each handler call, or None without tracing."""
        tracing, group = self._tracing, self._options.group
        if tracing is None:
            return None
        return lambda job: tracing.process([job.record], group, attempt=job.attempt)

    async def _end(self) -> None:
        """Leave the group, regardless of jobs in flight."""
        self._is_closed, self._is_in_block = True, False
        self._changed.set()
        self._connection.consumers.discard(self)
        if self._membership is not None:
            async with self._ending:  # a second caller must not close the client before the first has left
                await self._membership.close()

    async def _started(self) -> Membership[QueueJobs]:
        async with self._starting:
            if self._membership is None:
                self._connection.check_usable()
                self._check_open()
                existed = await apply_settings(self._connection, self._options)
                membership = self._new_membership()
                await membership.start()
                self._membership = membership
                if self._is_closed:  # meanwhile
                    await self._end()
                    self._check_open()
                self._connection.consumers.add(self)
                if not existed:  # another client may have made it first
                    with suppress(QuorumlogError):  # the worker has joined: its next start tries again
                        await apply_settings(self._connection, self._options)
            return self._membership

    @property
    def _needs_closing(self) -> bool:
        return self in self._connection.consumers

    def _check_open(self) -> None:
        if self._is_closed:
            raise errors.ClientClosed("the queue is closed")
