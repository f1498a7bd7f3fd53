"""The fetch loop of each partition, and the admission control that bounds their memory."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, Final

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.base.retries import ATTEMPT_S_MIN, Retry
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection import first_release
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream, lost
from quorumlog.client.consumer.buffer import AnyCursor, size_of
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.fetching.locator import Locator
from quorumlog.client.consumer.fetching.outage import Outage
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import readable_encodings
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.protocol import FETCH_BYTES_MAX
from quorumlog.proto.tasks import ClientDuty, Supervised, supervise
from quorumlog.proto.wire.stream import WINDOW_BYTES

# The limit on streams and fetches that start concurrently. Thousands would all time out, and be retried
# elsewhere.
_TURNS: Final = 32
# A stream that is not read holds memory on its node, which drops it after 30 s by default.
HOLD_STREAM_S = 10.0

# A stream that stayed open this long counts as healthy, even without records, so its loss is a new failure.
_WORKED_S = 1.0
# The delay between attempts at a topic that the group is about to lose. Each denial is written to the audit
# log.
_TOLERATED_S = 2.0
_DELIVERED_S = 0.02


class Admission:
    """Limits the memory that a consumer's fetched data can use.

    A consumer of few partitions has the nodes stream records to it, and pauses while its buffer is full.

    With many partitions, that many streams could overfill the buffer. So the consumer catches up with fetch
    requests, which reserve buffer space first, and streams only partitions that have caught up. A response
    that does not fit into the buffer is discarded and fetched again later.
    """

    def __init__(self, core: ConsumerCore[Any, Any], limit: int, fetch_bytes: int) -> None:
        """Limit buffered data to `limit` bytes, and each fetch to `fetch_bytes` (but at least one batch)."""
        self._core = core
        self._limit = limit
        self._fetch_bytes = fetch_bytes
        self._expected = FETCH_BYTES_MAX  # of the next response; it falls as smaller ones arrive
        self._reserved = 0
        self._queue = asyncio.Lock()
        self._freed = asyncio.Event()

    @property
    def streams_backlog(self) -> bool:
        """Whether there are few enough partitions to stream them all within the buffer's memory limit."""
        count = len(self._core.cursors)
        return count <= 1 or count * (max(self._expected, self._fetch_bytes) + WINDOW_BYTES) <= self._limit

    def buffer_changed(self) -> None:
        """Wake the readers that wait for buffer space, if there is some."""
        if self._core.has_capacity:
            self._freed.set()

    @asynccontextmanager
    async def turn(self, *, is_fetch: bool) -> AsyncIterator[None]:
        """Wait for buffer space, in FIFO order, and reserve it for the duration of one request."""
        async with self._queue:
            while self._core.buffered_bytes + self._reserved >= self._limit:
                await self._wait()
        size = max(self._expected if is_fetch else 0, self._limit // _TURNS + 1)
        self._reserved += size
        try:
            yield
        finally:
            self._reserved -= size
            self.buffer_changed()

    def admits(self, response: service_pb2.FetchResponse) -> bool:
        """Note the size of a response, and return whether there is buffer space for it."""
        self._expected = max(size_of(response), self._expected // 2)
        return self._core.has_capacity

    async def hold_stream(self) -> bool:
        """Wait for the consumer's buffer to have space. If False is returned, close the fetch stream."""
        try:
            async with asyncio.timeout(HOLD_STREAM_S):
                while self.streams_backlog and not self._core.has_capacity:
                    await self._wait()
        except TimeoutError:
            return False
        return self._core.has_capacity

    async def delivered(self, cursor: Cursor) -> None:
        """Wait until the application has received all that was fetched for a cursor."""
        while self._core.has_undelivered(cursor):  # noqa: ASYNC110 - other threads take records silently
            await asyncio.sleep(_DELIVERED_S)

    async def _wait(self) -> None:
        self._freed.clear()
        await self._freed.wait()


class Fetching:
    """The connection, replica selection and memory limits that a consumer's fetch tasks share."""

    def __init__(
        self,
        connection: Connection,
        replicas: ReplicaChoice,
        locator: Locator,
        admission: Admission,
        max_bytes: int,
        arrived: Callable[[AnyCursor, service_pb2.FetchResponse], None],
    ) -> None:
        self.connection = connection
        self.replicas = replicas
        self.locator = locator
        self.max_bytes = max_bytes
        self.arrived = arrived
        self.admission = admission
        self.outage = Outage()
        # Returns whether to hide a topic's error from the user. If so, the reader retries until it is
        # stopped.
        self.tolerates: Callable[[str, Exception], bool] = lambda topic, error: False


class Reader:
    """Fetches one partition into the consumer's buffer, retrying failures until the request timeout."""

    def __init__(self, fetching: Fetching, cursor: AnyCursor) -> None:
        self._fetching = fetching
        self._connection = fetching.connection
        self._cursor = cursor
        self._retry = self._new_retry()
        self._opened_s = math.inf  # when its stream was accepted
        self._is_at_tail = False

    async def read(self) -> None:
        """Fetch everything up to the cursor's end. Raises QuorumlogError."""
        cursor = self._cursor
        is_renewed = False
        while not cursor.exhausted:
            if not is_renewed:
                self._retry, is_renewed = self._new_retry(), True
            fetched, began_s = cursor.fetched, time.monotonic()
            try:
                may_stream = self._is_at_tail or self._fetching.admission.streams_backlog
                if may_stream and isinstance(cursor, Cursor):
                    await self._follow(cursor)
                else:
                    await self._fetch(cursor)
                is_renewed = False  # it worked: the next failure is a new one
            except QuorumlogError as error:
                self._fetching.outage.failed(error)
                if isinstance(error, errors.OffsetOutOfRange) and await self._continues_after(error):
                    cursor.token = cursor.token.merged(error.token)
                    continue
                if self._fetching.tolerates(cursor.topic, error):
                    await asyncio.sleep(_TOLERATED_S)
                    is_renewed = False
                    continue
                opened_s, self._opened_s = self._opened_s, math.inf
                worked = max(opened_s, began_s) + _WORKED_S <= time.monotonic()
                if cursor.fetched != fetched or worked:
                    self._retry = self._new_retry()
                await self._pause_after(error)

    async def _continues_after(self, error: errors.OffsetOutOfRange) -> bool:
        """Move the cursor out of deleted or lost records. Return False if the application gets the error."""
        cursor = self._cursor
        if isinstance(cursor, ReverseCursor):
            return cursor.stay_above(error.earliest) if error.is_lost else cursor.begin_later(error.earliest)
        await self._fetching.admission.delivered(cursor)  # the gap is reported in its place
        if not cursor.begin_later(error.earliest, is_lost=error.is_lost):
            return False
        if error.is_lost:  # wake the consumer, because no record may follow
            self._fetching.arrived(cursor, service_pb2.FetchResponse(next_offset=error.earliest))
        return True

    def _new_retry(self) -> Retry:
        deadline_s = time.monotonic() + self._connection.options.request_timeout_ms / 1000
        return Retry(deadline_s, self._connection.random)

    async def _pause_after(self, error: QuorumlogError) -> None:
        """Back off before retrying a failed fetch, or raise the error if it cannot be retried in time."""
        self._fetching.replicas.failed()
        pause_s = self._retry.after(error, time.monotonic())
        if pause_s is None:
            raise self._retry.verdict(error, write=False) from error.cause
        self._connection.meter.retried(error)
        self._connection.discover_after(error)
        # Each partition gets a last attempt, so none gives up on the strength of an old error.
        await self._fetching.outage.pause(pause_s, Deadline(self._retry.deadline_s - ATTEMPT_S_MIN))

    @asynccontextmanager
    async def _turn(self, *, is_fetch: bool) -> AsyncIterator[Deadline]:
        """Wait for buffer space for a read request. Yield its deadline, postponed by the time waited."""
        began_s = time.monotonic()
        async with self._fetching.admission.turn(is_fetch=is_fetch):
            self._retry.deadline_s += time.monotonic() - began_s
            yield Deadline(self._retry.deadline_s)

    # Forwards: a stream that the node fills as the log grows.

    async def _follow(self, cursor: Cursor) -> None:
        request = service_pb2.ConsumeRequest(
            topic=cursor.topic,
            partition=cursor.partition,
            offset=cursor.fetched,
            topic_id=cursor.topic_id,
            max_bytes=self._fetching.max_bytes,
            encodings=readable_encodings(),
            **self._fetching.locator.freshness(cursor.token),
        )
        streams: list[ResponseStream] = []  # two, if the first node was silent at first
        try:
            async with self._turn(is_fetch=False) as deadline:
                opening = partial(self._opened, request, streams)
                stream, target = await self._fetching.replicas.read(opening, deadline)
            self._opened_s = time.monotonic()
            self._fetching.outage.end()
            for other in streams:
                if other is not stream:
                    other.cancel()
            with self._noting_failures(target), self._fetching.replicas.watching(stream, target):
                await self._take_in(stream, cursor, target)
        finally:
            for each in streams:
                each.cancel()

    async def _opened(
        self, request: service_pb2.ConsumeRequest, streams: list[ResponseStream], target: Target
    ) -> tuple[ResponseStream, Target]:
        """Open a consume stream to `target`, add it to `streams`, and return it once the node accepts it."""
        is_confirmed = bool(self._connection.has_first_release)
        if is_confirmed:  # such a node never says that it accepts a stream; a fetch passes the same checks
            probe = service_pb2.FetchRequest(
                topic=request.topic,
                partition=request.partition,
                offset=request.offset,
                max_bytes=1,
                consistency=request.consistency,
                after=request.after,
            )
            await self._fetched(probe, target)
        stream = self._connection.open_consume(target, request)
        streams.append(stream)
        with self._noting_failures(target):
            async with asyncio.timeout(self._connection.options.attempt_timeout_ms / 1000):
                if not is_confirmed and not await stream.accepted():
                    await stream.read()  # raises why it was refused
                    raise lost(target.address, "the node closed the stream")
        self._connection.record_success(target)
        return stream, target

    async def _take_in(self, stream: ResponseStream, cursor: Cursor, target: Target) -> None:
        admission = self._fetching.admission
        if cursor.end is None:  # else this task has to notice the end
            stream.offer_to(partial(self._taken_at_once, cursor, target))
        while not cursor.exhausted:
            response = await stream.read()
            if response is None:
                raise lost(target.address, "the node closed the stream")
            self._connection.record_success(target)
            if not admission.admits(response) and not await admission.hold_stream():
                self._is_at_tail = False
                return  # the response is requested again when there is buffer space
            self._arrived(cursor, response)
            if stream.is_superseded():
                return

    def _taken_at_once(self, cursor: Cursor, target: Target, response: service_pb2.FetchResponse) -> bool:
        """Buffer a streamed response without waking the fetch task. Return False if the buffer is full."""
        if not self._fetching.admission.admits(response):
            return False
        self._connection.record_success(target)
        self._arrived(cursor, response)
        return True

    def _arrived(self, cursor: Cursor, response: service_pb2.FetchResponse) -> None:
        first_release.add_token(response)
        self._connection.observe_token(response.token)
        self._fetching.arrived(cursor, response)

    # Backwards, and the backlog of many partitions: one request for each response.

    async def _fetch(self, cursor: AnyCursor) -> None:
        is_reverse = isinstance(cursor, ReverseCursor)
        request = service_pb2.FetchRequest(
            topic=cursor.topic,
            partition=cursor.partition,
            offset=cursor.ask_from() if isinstance(cursor, ReverseCursor) else cursor.fetched,
            topic_id=cursor.topic_id,
            max_bytes=self._fetching.max_bytes,
            encodings=readable_encodings(),
            **self._fetching.locator.freshness(cursor.token),
        )
        async with self._turn(is_fetch=True) as deadline:
            response = await self._fetching.replicas.read(partial(self._fetched, request), deadline)
            self._fetching.outage.end()
            has_capacity = self._fetching.admission.admits(response)
            if has_capacity and (is_reverse or request.offset < response.high_watermark):
                self._fetching.arrived(cursor, response)
        self._is_at_tail = cursor.fetched >= response.high_watermark

    async def _fetched(self, request: service_pb2.FetchRequest, target: Target) -> service_pb2.FetchResponse:
        timeout_s = self._connection.attempt_s(self._connection.deadline(), request)
        response: service_pb2.FetchResponse = await self._connection.attempt(request, target, timeout_s)
        return response

    @contextmanager
    def _noting_failures(self, target: Target) -> Iterator[None]:
        """Record errors in the `with` block as failures of this node, so that retries prefer another."""
        try:
            yield
        except TimeoutError:
            cause = "request timed out"
            error = errors.Timeout(cause, attempts=[Attempt(target.address, cause)])
            self._connection.record_failure(target, error)
            raise error from None
        except QuorumlogError as error:
            self._connection.record_failure(target, error)
            raise


class Readers:
    """Starts and stops a consumer's fetch tasks, one per partition.

    `ended(cursor, error)` is called when a task fails, or with None when it reaches the end offset.
    """

    def __init__(self, fetching: Fetching, ended: Callable[[AnyCursor, BaseException | None], None]) -> None:
        self._fetching = fetching
        self._ended = ended
        self._tasks: dict[TopicPartition, Supervised] = {}
        self._stopping: set[asyncio.Task[None]] = set()

    def start(self, cursor: AnyCursor) -> None:
        """Start fetching a partition from its cursor."""
        work = Reader(self._fetching, cursor).read()
        task = supervise(ClientDuty.PARTITION_READER, work, lambda error: self._done(cursor, task, error))
        task.task.add_done_callback(lambda _: self._done(cursor, task, None))
        self._tasks[cursor.topic_partition] = task

    def stop(self, partition: TopicPartition) -> None:
        """Cancel a partition's fetch task without waiting for it to exit; close() awaits it later."""
        task = self._tasks.pop(partition, None)
        if task is not None:
            task.cancel()
            self._stopping.add(task.task)
            task.task.add_done_callback(self._stopping.discard)

    async def close(self) -> None:
        """Cancel all readers and wait for them."""
        for partition in list(self._tasks):
            self.stop(partition)
        await asyncio.gather(*self._stopping, return_exceptions=True)

    def _done(self, cursor: AnyCursor, task: Supervised, error: BaseException | None) -> None:
        if self._tasks.get(cursor.topic_partition) is task:  # else it was stopped, or its failure is known
            del self._tasks[cursor.topic_partition]
            self._ended(cursor, error)
