"""AsyncKeyConsumer: hands one key's records to the application, and knows the position after the last one."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Iterator, Sequence
from types import TracebackType
from typing import Any, Generic

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import timeout_s
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.base.records import K, Record, V
from quorumlog.client.base.surface import Surface, shorten
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.consumer import WAIT_MS, count_of
from quorumlog.client.consumer.deserializers import Deserialized, Deserializers
from quorumlog.client.consumer.handover import Handover
from quorumlog.client.consumer.options import ConsumerOptions
from quorumlog.client.reads.key_position import KeyPosition
from quorumlog.client.reads.key_source import Fetched, KeySource
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.tasks import spawn


class _Run:
    """Records that any thread may take, and the error that follows them, if any.

    The position follows from the number of records that are left. So taking one is a single atomic step,
    which neither another thread nor Ctrl-C can split.
    """

    def __init__(
        self, fetched: Fetched, records: Sequence[Record[Any, Any]], error: Exception | None = None
    ) -> None:
        self.handover: Handover[Any, Any] = Handover()
        self.handover.put(records)
        self.error = error
        self._fetched = fetched

    @classmethod
    def at(cls, position: KeyPosition) -> _Run:
        return cls(Fetched((), position, position, position), ())

    @property
    def position(self) -> KeyPosition:
        return self._fetched.position(len(self._fetched.records) - len(self.handover.records))


def _runs_of(fetched: Fetched, results: Sequence[Deserialized]) -> Iterator[_Run]:
    """Split records at those that could not be deserialized."""
    records: list[Record[Any, Any]] = []
    for result in results:
        if isinstance(result, Record):
            records.append(result)
        else:
            yield _Run(fetched.part(0, len(records)), records, result)
            fetched, records = fetched.part(len(records) + 1, len(fetched.records)), []
    yield _Run(fetched, records)


class AsyncKeyConsumer(Surface, Generic[K, V]):
    """Reads the records of one key in the order of the log. Create it with AsyncClient.consumer(key=...).

        async with client.consumer("chats", key=b"room-7", start=-50) as consumer:
            async for record in consumer:
                ...

    A node sends it only this key's records. It continues on another replica if that node fails. Reads raise
    UnknownTopic, OffsetOutOfRange if offsets that it had not passed were trimmed, DeletesMissed, DataDamaged,
    or ConnectionFailed if no node responds. After DeserializationFailed, the next read skips the record.
    """

    def __init__(self, connection: Connection, source: KeySource, options: ConsumerOptions) -> None:
        self._connection = connection
        self._source = source
        self._deserializers: Deserializers[K, V] | None = None
        if options.key_deserializer is not None or options.value_deserializer is not None:
            self._deserializers = Deserializers(options.key_deserializer, options.value_deserializer)
        self._run = _Run.at(source.position)
        self._later: deque[_Run] = deque()
        # A task, so that a read that times out or is cancelled loses neither records nor the stream.
        self._fetch: asyncio.Task[None] | None = None
        self._closed = False

    def __repr__(self) -> str:
        state = "closed" if self._closed else f"one key of {self._source.topic}"
        return f"<{type(self).__name__} {self._connection.description}: {state}>"

    async def __aenter__(self) -> AsyncKeyConsumer[K, V]:
        try:
            await self.start()
        except BaseException:
            await self._end()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._end()

    async def start(self) -> None:
        """Fix the start and the end. Entering the block or the first read calls this if you do not."""
        self._check_open()
        while not self._source.has_begun:
            await self._fetched(None)
        self._next_run()

    async def close(self) -> None:
        """Close the consumer. Its `cursor` stays valid."""
        await self._end()

    @property
    def cursor(self) -> str | None:
        """The position after the last record that was returned. Pass it as `cursor` to resume there.

        It can be None until the first record is returned; then pass the same `start` again, too.
        """
        return str(self._run.position) or None

    @property
    def finished(self) -> bool:
        """Whether every record before the end has been returned. It is always False while following."""
        is_fetching = self._fetch is not None and not self._fetch.done()
        has_more = self._run.handover.records or self._run.error or self._later
        return self._source.is_exhausted and not (is_fetching or has_more)

    def __aiter__(self) -> AsyncKeyConsumer[K, V]:
        return self

    async def __anext__(self) -> Record[K, V]:
        try:
            if not await self._hand_over(None):
                raise StopAsyncIteration
        except errors.QuorumlogError as error:
            shorten(error)
            raise
        return self._run.handover.records.popleft()

    async def getone(self) -> Record[K, V]:
        """Wait for the next record and return it. Raises ClientClosed at the consumer's end."""
        try:
            return await self.__anext__()
        except StopAsyncIteration:
            raise errors.ClientClosed("the consumer has reached its end") from None

    async def getmany(self, timeout_ms: int | None = None, max_records: int = 500) -> list[Record[K, V]]:
        """Return up to `max_records` records, or [] if none arrives within `timeout_ms`.

        The default timeout is 500 ms. With 0, the call returns only records that are already fetched.
        """
        count = count_of(max_records)
        await self._hand_over(WAIT_MS if timeout_ms is None else timeout_ms)
        return self._run.handover.at_most(count)

    async def _hand_over(self, timeout_ms: int | None) -> bool:
        """Wait until the current run has records. Return False on timeout, or at the end."""
        wait_s = None if timeout_ms is None else timeout_s(timeout_ms)
        self._check_open()
        if not self._source.has_begun:
            await self.start()
        deadline = None if wait_s is None else Deadline.after(wait_s)
        while True:
            self._next_run()
            if self._run.handover.records:
                return True
            if (error := self._run.error) is not None:
                self._run.error = None
                raise error
            if self._later:  # another thread has taken the last record meanwhile
                continue
            if self.finished:
                self._connection.consumers.discard(self)  # nothing is left to be closed
                await asyncio.sleep(0)  # or a loop around getmany() could not be cancelled
                return False
            if not await self._fetched(deadline):
                return False

    def _next_run(self) -> None:
        while self._later and not (self._run.handover.records or self._run.error):
            self._run = self._later.popleft()

    async def _fetched(self, deadline: Deadline | None) -> bool:
        """Wait for the next fetch, and raise its error. Return False on timeout."""
        if (fetch := self._fetch) is None:
            self._connection.consumers.add(self)
            fetch = self._fetch = spawn(self._fetch_runs())
        if not fetch.done():
            await asyncio.wait([fetch], timeout=None if deadline is None else deadline.left_s)
        self._check_open()
        if not fetch.done():
            return False
        if self._fetch is fetch:
            self._fetch = None
        if fetch.cancelled():  # by the application, perhaps after the source has passed some records
            await self._end()
            raise errors.background_failure(f"consumer of {self._source.topic}", asyncio.CancelledError())
        fetch.result()
        return True

    async def _fetch_runs(self) -> None:
        began_ns, deserializers = time.time_ns(), self._deserializers
        fetched = await self._source.fetch()
        if deserializers is None or not fetched.records:
            self._later.append(_Run(fetched, fetched.records))
        elif deserializers.need_thread:
            self._later += _runs_of(fetched, await off_loop(deserializers.results_in_thread, fetched.records))
        else:
            self._later += _runs_of(fetched, deserializers.results(fetched.records))
        if fetched.records and self._connection.tracing is not None:
            self._connection.tracing.received(fetched.records, began_ns, None)

    def _withdraw(self) -> None:
        """Discard the records that the application has not taken."""
        self._run = _Run.at(self._run.position)

    async def _end(self) -> None:
        self._closed = True
        self._withdraw()
        self._connection.consumers.discard(self)
        if self._connection.is_beyond_closing:
            return
        if (fetch := self._fetch) is not None:
            fetch.cancel()
            await asyncio.gather(fetch, return_exceptions=True)
        await self._source.close()

    @property
    def _needs_closing(self) -> bool:
        return self in self._connection.consumers

    def _check_open(self) -> None:
        if self._closed:
            raise errors.ClientClosed("the consumer is closed")
        self._connection.check_usable()
