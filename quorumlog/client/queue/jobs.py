"""Prefetching of queue jobs."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import nullcontext, suppress
from typing import Any, Final, TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.base.records import Record
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.deserializers import Deserialized, Deserializers
from quorumlog.client.consumer.group.stream import MemberStream
from quorumlog.client.queue.held import HeldJob
from quorumlog.client.queue.job import AsyncJob, CallSoon
from quorumlog.client.queue.outcomes import Failed, JobPlace, Outcomes
from quorumlog.client.queue.reading import JobReader, as_sent, is_expired
from quorumlog.client.queue.window import Window
from quorumlog.proto import service_pb2

log = logging.getLogger("quorumlog.client")

pb = service_pb2

_READY_BYTES: Final = 16 << 20  # of prefetched jobs; one batch may exceed it
_HEADER_BYTES: Final = 150  # of memory for a header, without its text
_FETCHES_MAX: Final = 4  # in flight: each may bring a batch of the largest size
_KEEP_S: Final = 0.2  # prefetched jobs return to the leader if the application takes none for this long
_STALE_S: Final = 1.0  # or if one has waited this long for its turn
_LOOK_S: Final = 0.1  # between two checks for that

_AnyJob: TypeAlias = AsyncJob[Any, Any]
_Key: TypeAlias = tuple[JobPlace, int]  # and the offset


class QueueJobs:
    """Holds and prefetches the jobs that the leader has assigned to one queue worker.

    Window decides how many it asks for. Jobs that wait for a busy application go back to the leader, since
    another worker may be idle. Job contents are fetched only while there is buffer space.

    The `*_from_thread` methods run in application threads, so a job may be delivered or dropped only after
    `HeldJob.claim()`. Those methods change no counter, but queue the change for the event loop.
    """

    def __init__(
        self,
        connection: Connection,
        concurrency: int,
        deserializers: Deserializers[Any, Any],
        wake: Callable[[], None],
        on_gap: OnGap,
        stream: MemberStream,
    ) -> None:
        """Prepare for `concurrency` jobs at a time. `wake` is called when a job may be ready to process."""
        self.connection = connection
        self.outcomes = Outcomes(stream.send, connection.options.request_timeout_ms / 1000)
        self._reader = JobReader(connection)
        self._tracing = connection.tracing
        self._deserializers = deserializers
        self._deserializing = asyncio.Lock()  # one worker thread at a time
        self._window = Window(concurrency)
        self._wake = wake
        self._on_gap = on_gap
        self._stream = stream
        self._held: dict[_Key, HeldJob] = {}
        self._ready: deque[_AnyJob] = deque()
        self._ready_bytes = 0
        # The sizes of jobs that have left `_ready`. The loop has yet to subtract them.
        self._freed: deque[int] = deque()
        self._acknowledged: deque[_AnyJob] = deque()  # in other threads; the loop has yet to take them
        self._is_collecting = False  # _collect() is scheduled
        self._has_space = asyncio.Event()  # set when the user has freed space in `_ready`
        self._fetches = asyncio.Semaphore(_FETCHES_MAX)
        self.timeout_s = float("inf")  # see Jobs
        self._taken_s = 0.0  # when the user last took a job
        self._is_watching = False  # _watch() is running
        self._unsent: set[_Key] = set()  # extensions that the leader does not know of
        self._asked = concurrency  # the window that the leader knows
        self._clock_offset_ms = 0.0  # the cluster's time less the monotonic clock

    def __bool__(self) -> bool:
        return bool(self._held)

    @property
    def group_id(self) -> int:
        return self._stream.group_id

    # For the user.

    async def prepare(self) -> None:
        """Tell the leader how many jobs this worker wants, and extend the timeouts of prefetched jobs."""
        with suppress(QuorumlogError):  # the next stream begins with it
            if not self.is_prepared:
                self._asked = self._window.size
                await self._stream.send(pb.MemberMessage(want=pb.MemberWant(records=self._asked)))
            held = None if (job := self._first_ready()) is None else self._held_of(job)
            if held is not None and time.monotonic() - held.since_s > min(_STALE_S, self.timeout_s / 10):
                await self._extend(self._not_taken)

    @property
    def is_prepared(self) -> bool:
        """Whether the leader has been told how many jobs this worker currently wants to prefetch."""
        return self._asked == self._window.size

    def take(self) -> _AnyJob | None:
        """Return the next job, or None."""
        self._collect()
        if self._window.size < self._window.least:
            self._window.resize(self._window.least)
        while (job := self._first_ready()) is not None:
            self._remove_ready(job)
            self._free_space()
            held = self._held_of(job)
            if held is None or not held.claim():
                continue  # it was revoked, redelivered or taken by a thread meanwhile
            if is_expired(job.record, self._cluster_time_ms()):
                self._give_up(job._place, job.record.offset, Failed(job.attempt, None, "", expired=True))
            else:
                job._since_s = held.taken_s = self._taken_s = time.monotonic()
                return job
        self._window.starved(self._held.values())
        return None

    def take_from_thread(self) -> _AnyJob | None:
        """Return a prefetched job from any thread, or None if take() must be called on the event loop."""
        if (job := self._first_ready()) is None:
            return None
        held, now_s = self._held_of(job), time.monotonic()
        if (
            held is None
            or held.is_suspect
            or not self._window.least <= self._window.size == self._asked
            or now_s - held.came_s > min(_STALE_S, self.timeout_s / 10)
            or is_expired(job.record, self._cluster_time_ms())
        ):
            return None
        if self._ready_bytes >= _READY_BYTES or not held.claim():
            return None
        job._since_s = held.taken_s = self._taken_s = now_s
        self._remove_ready(job)
        return job

    def _first_ready(self) -> _AnyJob | None:
        try:
            return self._ready[0]
        except IndexError:
            return None

    def _remove_ready(self, job: _AnyJob) -> None:
        try:
            self._ready.remove(job)
        except ValueError:  # another thread was faster
            return
        self._freed.append(job._memory_bytes)

    def _free_space(self) -> bool:
        """Subtract the jobs that have left the buffer, and return whether it has space for more."""
        while self._freed:
            self._ready_bytes -= self._freed.popleft()
        if has_space := self._ready_bytes < _READY_BYTES:
            self._has_space.set()
        return has_space

    async def announce(self, job: _AnyJob) -> None:
        """Before delivering a job whose last worker died, tell the leader that work on it is starting.

        If this worker dies too, the leader then knows which job probably caused the crash. Cancelling this
        call requeues the job.
        """
        held = self._held_of(job)
        if held is None or not held.is_suspect:
            return
        try:
            with suppress(QuorumlogError):  # at worst one more loss does not count
                await self.outcomes.announce(job._place, job.record.offset)
        except asyncio.CancelledError:
            held.release()
            self._ready.appendleft(job)
            self._ready_bytes += job._memory_bytes
            self._wake()
            raise

    async def settle(self, job: _AnyJob, failed: Failed | None) -> bool:
        """Send a job's outcome to the leader, and wait for the commit. Raises OutcomeUnknown."""
        self._take_from_user(job)
        if failed is not None and not failed.final and self._is_redelivered(job):
            return False  # the outcome is for the newer run to say
        try:
            with (
                nullcontext()
                if self._tracing is None
                else self._tracing.settling(_named(failed), [job.topic], self._stream.group)
            ):
                return await self.outcomes.report(job._place, job.record.offset, failed)
        finally:
            if failed is None or self._held_of(job) is not None:  # else the next attempt may be here already
                self.forget(job)

    def settle_later(self, job: _AnyJob) -> None:
        """Acknowledge a job without waiting."""
        self._take_from_user(job)
        self._tell_done(job)

    def settle_from_thread(self, job: _AnyJob, call_soon: CallSoon) -> None:
        """Queue a job's acknowledgement from any thread, and wake the event loop if necessary."""
        job._held.settle()
        self._acknowledged.append(job)
        if not self._is_collecting:
            self._is_collecting = True
            call_soon(self._collect)

    def _collect(self) -> None:
        self._is_collecting = False  # first: whoever appends after the last turn below wakes the loop
        while self._acknowledged:
            job = self._acknowledged.popleft()
            self._window.settled(job._held.took_s)
            self._tell_done(job)

    def _tell_done(self, job: _AnyJob) -> None:
        key, held = (
            (job._place, job.record.offset),
            job._held,
        )  # the callback must not keep the job's contents
        self.outcomes.add(*key).add_done_callback(lambda _: self._forget(key, held))

    def time_out(self, job: _AnyJob) -> None:
        if self._held_of(job) is not None:  # else the leader was faster
            job._held.lose(reason := f"the handler timed out after {self.timeout_s:g} s")
            self._give_up(job._place, job.record.offset, Failed(job.attempt, None, reason))

    async def drain(self) -> None:
        """Stop prefetching, and give the jobs that the application has not taken back to the leader."""
        self._window.close()
        await self.prepare()
        await self._return(self._not_taken)

    def forget(self, job: _AnyJob) -> None:
        """Drop a job whose outcome is already committed."""
        self._forget((job._place, job.record.offset), job._held)

    def _forget(self, key: _Key, held: HeldJob) -> None:
        """Drop a delivery of a completed job, or a later one that has not begun."""
        found = self._held.get(key)
        if found is held or (found is not None and found.claim()):
            del self._held[key]

    async def extend(self, jobs: Iterable[_AnyJob]) -> None:
        """Restart the handler timeout of these jobs. If disconnected, the leader learns of it later."""
        await self._extend([(job._place, job.record.offset) for job in jobs])

    async def _extend(self, keys: Sequence[_Key]) -> None:
        for key in keys:
            if key in self._held:
                self._held[key].since_s = time.monotonic()
        try:
            await self._stream.send(pb.MemberMessage(extend=self._ranges(keys)))
        except errors.Unavailable:  # the join of the next stream may be on its way already
            self._unsent.update(keys)

    @property
    def with_user(self) -> list[_Key]:
        """The jobs that the application has received but not yet acknowledged or rejected."""
        return [key for key, held in self._held.items() if held.is_taken and not held.is_settled]

    @property
    def has_more(self) -> bool:
        """Whether the leader has assigned jobs to this worker that the application has not yet received."""
        return not all(held.is_taken for held in self._held.values())

    def attempt(self, place: JobPlace, offset: int) -> int:
        """Return the attempt number of an assigned job."""
        return self._held[place, offset].attempt

    # For the membership.

    def fill_join(self, join: service_pb2.MemberJoin) -> None:
        join.want = self._asked = self._window.size
        join.concurrency, join.announces = self._window.least, True
        now_s, ranges = time.monotonic(), self._ranges(self._held).ranges
        for each, held in zip(ranges, self._held.values(), strict=True):
            each.held_ms = int((now_s - held.came_s) * 1000)
            each.timed_ms = 0 if held.is_settled else int((now_s - held.since_s) * 1000)
        join.jobs.extend(ranges)
        self._unsent.clear()

    async def on_message(
        self, message: service_pb2.GroupMessage, begin: Callable[[Coroutine[Any, Any, None]], object]
    ) -> None:
        kind = message.WhichOneof("message")
        if kind == "jobs":
            self.timeout_s = message.jobs.timeout_ms / 1000
            now_s, delivery = time.monotonic(), message.jobs.delivery
            self._clock_offset_ms = message.jobs.time_ms - now_s * 1000
            for given in message.jobs.ranges:
                place = JobPlace(given.topic_id, given.partition, given.granted_at)
                for offset in range(given.first, given.first + given.count):
                    if (older := self._held.get(key := (place, offset))) is not None:
                        older.lose("it was redelivered")
                    self._held[key] = HeldJob(
                        given.topic, given.attempt, delivery, now_s, now_s, given.suspect
                    )
                if self._window.least:
                    begin(self._fetch(place, given, message.jobs.token))
                else:  # they were in flight when prefetching stopped
                    begin(self._return([(place, given.first + each) for each in range(given.count)]))
            if not self._is_watching:
                self._is_watching = True
                begin(self._watch())
            for answer in message.jobs.settled:
                self.outcomes.answered(answer)
        elif kind == "lost_jobs":
            self._lose(message.lost_jobs)
        elif kind == "deleted_jobs":  # it is awaited, so that the jobs after the gap wait for the callback
            for gap in message.deleted_jobs.ranges:
                partition = TopicPartition(gap.topic, gap.partition)
                await off_loop(self._on_gap, partition, gap.first, gap.first + gap.count)
        elif kind == "settled":
            self.connection.observe_refusal(message.settled.failure.metadata)
            self.outcomes.answered(message.settled)

    async def heartbeat(self) -> None:
        """Send the acknowledgements and extensions that are left over."""
        self._collect()  # if an interrupted thread did not wake the loop
        if self._unsent and self._stream.is_open:
            keys, self._unsent = sorted(self._unsent), set()
            await self._extend(keys)

    def disconnected(self) -> None:
        self.outcomes.disconnected()

    async def prepare_leave(self, leave: service_pb2.MemberLeave) -> None:
        """Send pending acknowledgements and rejections before the worker leaves its group."""
        self._collect()
        await self.outcomes.flush()

    def stop(self) -> None:
        """Stop delivering jobs. Outcomes of jobs that the user has taken are still reported."""
        while (job := self._first_ready()) is not None:
            self._remove_ready(job)
        self._free_space()

    async def lose(self) -> None:
        for held in self._held.values():
            held.lose("its worker's session has ended")
        self._held.clear()
        self.stop()

    def end(self) -> None:
        for held in self._held.values():
            held.lose("its worker has left the queue")
        self.outcomes.end()

    # Internal.

    @property
    def _not_taken(self) -> list[_Key]:
        return [key for key, held in self._held.items() if not held.is_taken]

    def _cluster_time_ms(self) -> int:
        return int(self._clock_offset_ms + time.monotonic() * 1000)

    def _held_of(self, job: _AnyJob) -> HeldJob | None:
        """Return the state of a job's delivery, or None if it was revoked or replaced by another."""
        return job._held if self._held.get((job._place, job.record.offset)) is job._held else None

    def _is_redelivered(self, job: _AnyJob) -> bool:
        held = self._held.get((job._place, job.record.offset), job._held)
        return held is not job._held and held.is_taken

    def _take_from_user(self, job: _AnyJob) -> None:
        """Record that the application has acknowledged or rejected a job."""
        job._held.settle()
        self._window.settled(job._held.took_s)

    async def _watch(self) -> None:
        """While there are prefetched jobs, give them back as soon as they wait for a busy application."""
        try:
            while self.has_more:
                await asyncio.sleep(_LOOK_S)
                if self._is_busy():
                    # take() raises it again, when the user comes for the next job.
                    self._window.resize(min(self._window.size, len(self.with_user)))
                    await self.prepare()
                    await self._return(self._not_taken)
        finally:
            self._is_watching = False

    def _is_busy(self) -> bool:
        if (job := self._first_ready()) is None:
            return False
        now_s = time.monotonic()
        is_stalled = now_s - max(job._since_s, self._taken_s) >= _KEEP_S
        return is_stalled or now_s - job._since_s > min(_STALE_S, self.timeout_s / 3)

    def _drop_revoked(self) -> None:
        """Remove the first jobs from the buffer, as far as they are no longer this worker's."""
        while (job := self._first_ready()) is not None and self._held_of(job) is None:
            self._remove_ready(job)
        self._free_space()

    async def _fetch(self, place: JobPlace, given: service_pb2.JobRange, token: bytes) -> None:
        """Fetch the records of an offset range assigned to this worker, and queue them as jobs."""
        offset, end = given.first, given.first + given.count
        try:
            while offset < end:
                if (place, offset) not in self._held:  # it was given back, or lost
                    offset += 1
                elif (following := await self._read(place, given, offset)) is not None:
                    offset = following
                else:
                    async with self._fetches:
                        offset = await self._read_or_fetch(place, given, offset, token)
        except errors.MissingExtra:  # other workers may have the codec; the next call raises this
            self._window.close()
            await self.prepare()
            await self._return([(place, each) for each in range(offset, end)])
            raise
        except QuorumlogError as error:
            log.warning("%s/%d: cannot read jobs: %s", given.topic, given.partition, error)
            if error.retriable or isinstance(error, errors.PermissionDenied):  # no fault of the jobs
                await self._return([(place, each) for each in range(offset, end)])
            else:
                for each in range(offset, end):
                    self._give_up(place, each, Failed(given.attempt, None, str(error)[:200]))

    async def _read_or_fetch(
        self, place: JobPlace, given: service_pb2.JobRange, offset: int, token: bytes
    ) -> int:
        """Wait for buffer space, then load the jobs at `offset`. Return the offset to continue from."""
        while not self._free_space():
            self._has_space.clear()
            await self._has_space.wait()
        if (place, offset) not in self._held:
            return offset
        if (following := await self._read(place, given, offset)) is not None:
            return following
        following = await self._reader.fetch(given, offset, token)
        self._skip(place, range(offset, min(following, given.first + given.count)))
        return following

    async def _read(self, place: JobPlace, given: service_pb2.JobRange, offset: int) -> int | None:
        """Turn the fetched batch at `offset` into jobs for the application; return the next offset to read.

        Returns None if that batch has not been fetched, or if the buffer of ready jobs is full.
        """
        try:
            found = self._reader.read(given, offset) if self._free_space() else None
        except errors.UnreadableBatch as error:  # the jobs of later batches must not fail with it
            log.warning("cannot read jobs: %s", error)
            end = min(error.next_offset, given.first + given.count)
            for each in range(offset, end):
                self._give_up(place, each, Failed(given.attempt, None, str(error)[:200]))
            return end
        if found is None:
            return None
        records, following = found
        if len(records) < following - offset:
            self._skip(place, set(range(offset, following)) - {record.offset for record in records})
        for record, result in zip(records, await self._deserialized(records), strict=True):
            held = self._held.get((place, record.offset))
            if held is not None and held.attempt == given.attempt:  # else it was revoked or redelivered
                self._add(place, held, record, result)
        self._wake()
        return following

    async def _deserialized(self, records: Sequence[Record]) -> list[Deserialized]:
        if not self._deserializers.need_thread:
            return self._deserializers.results(records)
        size = sum(map(_memory_bytes, records))
        self._ready_bytes += size  # they occupy buffer space while they wait
        try:
            async with self._deserializing:
                return await off_loop(self._deserializers.results_in_thread, records)
        finally:
            self._ready_bytes -= size
            self._has_space.set()

    def _skip(self, place: JobPlace, offsets: Iterable[int]) -> None:
        """Acknowledge jobs whose records were deleted after the leader assigned them."""
        for offset in offsets:
            self.outcomes.add(place, offset)
            self._held.pop((place, offset), None)
            self._wake()

    def _add(self, place: JobPlace, held: HeldJob, record: Record, result: Deserialized) -> None:
        if isinstance(result, errors.DeserializationFailed):
            log.warning(
                "the job at %s/%d offset %d failed: %s", record.topic, record.partition, record.offset, result
            )
            self._give_up(place, record.offset, Failed(held.attempt, None, str(result)[:200]))
            return
        job = AsyncJob(as_sent(result), held, place, self)
        job._since_s = time.monotonic()
        job._memory_bytes = _memory_bytes(record)
        self._ready.append(job)
        self._ready_bytes += job._memory_bytes

    def _give_up(self, place: JobPlace, offset: int, failed: Failed) -> None:
        """Report a job as failed or expired on the application's behalf, and stop tracking it."""
        self.outcomes.add(place, offset, failed)
        self._held.pop((place, offset), None)

    async def _return(self, keys: Sequence[_Key]) -> None:
        """Give prefetched jobs back to the leader, so that other workers can take them."""
        returned = [key for key in keys if (held := self._held.get(key)) is not None and held.claim()]
        if not returned:
            return
        ranges = self._ranges(returned)
        for key in returned:
            del self._held[key]
        self._drop_revoked()
        with suppress(QuorumlogError):  # the next stream says that it does not have them
            await self._stream.send(pb.MemberMessage(give_back=ranges))

    def _lose(self, lost: service_pb2.JobRanges) -> None:
        """Drop jobs that the leader has taken away. Those that the user has can still be acknowledged."""
        for each in lost.ranges:
            place = JobPlace(each.topic_id, each.partition, each.granted_at)
            for offset in range(each.first, each.first + each.count):
                if (held := self._held.pop((place, offset), None)) is not None:
                    held.claim()
                    held.lose(lost.reason or "it was reassigned")
        self._drop_revoked()
        self._wake()  # the window may have been full of them

    def _ranges(self, keys: Iterable[_Key]) -> service_pb2.JobRanges:
        return pb.JobRanges(
            ranges=[
                pb.JobRange(first=offset, count=1, attempt=held.attempt, topic=held.topic, **place._asdict())
                for place, offset in keys
                if (held := self._held.get((place, offset))) is not None
            ]
        )


def _memory_bytes(record: Record) -> int:
    size = len(record.value or b"") + len(record.key or b"")
    for name, value in record.headers:
        size += _HEADER_BYTES + len(name) + len(value)
    return size


def _named(failed: Failed | None) -> str:
    """Return "ack", "nack" or "term", according to a job's outcome."""
    if failed is None:
        return "ack"
    return "term" if failed.final else "nack"
