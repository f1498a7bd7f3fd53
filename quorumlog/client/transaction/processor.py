"""AsyncProcessor: an exactly-once consume-transform-produce loop."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Generic, overload

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import INT64_MAX, HeadersArgument, Timestamp
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.records import K, Record, V
from quorumlog.client.base.retries import Backoff
from quorumlog.client.base.surface import Surface, shorten
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.evidence import AsyncLoop, Traversal, left_loop
from quorumlog.client.transaction.transaction import AsyncTransaction
from quorumlog.proto.protocol import MIB

if TYPE_CHECKING:
    from quorumlog.client.tracing.spans import ProcessSpan

log = logging.getLogger("quorumlog.client")

STEP_BYTES: Final = 4 * MIB  # a third of a transaction: results may be larger than their records
_STEP_S_MAX: Final = 10.0  # a step that loses its partitions after this long counts as too slow
_CONFIRM_MS: Final = 200  # before the leader is asked again whether the processor is idle
_WAIT_MS: Final = 60_000  # for records; then it waits again
_AGAIN: Final = Backoff(first_s=0.2, most_s=10.0)  # while the cluster rejects commits


def fences_of(records: Iterable[Record[Any, Any]]) -> dict[TopicPartition, int]:
    """Return the fencing token of each partition that the records came from."""
    fences = {record[:2]: record.fence for record in records}
    return {TopicPartition(*partition): fence for partition, fence in fences.items()}


def _first_offsets(records: Sequence[Record[Any, Any]]) -> dict[TopicPartition, int]:
    return {TopicPartition(each.topic, each.partition): each.offset for each in reversed(records)}


class ProcessorBatch(Sequence[Record[K, V]], Generic[K, V]):
    """A sequence of input records from a processor, and the transaction that collects their results."""

    def __init__(
        self,
        records: Sequence[Record[K, V]],
        transaction: AsyncTransaction[Any, Any],
        span: ProcessSpan | None = None,
    ) -> None:
        self._records = records
        self.transaction = transaction
        self._span = span
        self._traversal = Traversal()

    @overload
    def __getitem__(self, index: int) -> Record[K, V]: ...

    @overload
    def __getitem__(self, index: slice) -> Sequence[Record[K, V]]: ...

    def __getitem__(self, index: int | slice) -> Record[K, V] | Sequence[Record[K, V]]:
        return self._records[index]

    def __len__(self) -> int:
        return len(self._records)

    def __iter__(self) -> Iterator[Record[K, V]]:
        return self._traversal.over(iter(self._records), len(self))

    def __reversed__(self) -> Iterator[Record[K, V]]:
        return self._traversal.over(reversed(self._records), 0)

    def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
    ) -> None:
        """Add a record that is committed with this batch's offsets; see AsyncTransaction.send().

        Raises TransactionTooLarge above 12 MiB; lower the processor's `max_records` to avoid that.
        """
        with nullcontext() if self._span is None else self._span.active():
            self.transaction.send(topic, value, key, headers, partition, timestamp_ms)

    def _failed(self, error: BaseException | None) -> None:
        """End the batch's tracing span with the exception that the application raised."""
        if self._span is not None:
            self._span.end(error)

    def _ending(self) -> AbstractContextManager[None]:
        """Return a context manager that ends the batch's span on exit."""
        return nullcontext() if self._span is None else self._span.ending()


class AsyncProcessor(Surface, Generic[K, V]):
    """An exactly-once consume-transform-produce loop. Create it with AsyncClient.processor().

        async with client.processor("orders", group="billing") as processor:
            async for batch in processor:
                for record in batch:
                    batch.send("invoices", make(record), key=record.key)

    Requesting the next batch commits the previous batch's results and offsets in one transaction. If that
    fails, or the partitions have been reassigned, nothing is written and the records are redelivered.

    If you leave this loop, or a loop over the batch, before its end, call commit() to keep the batch's
    results, or drop() to have its records redelivered. Otherwise the next read raises UncommittedRecords, and
    the one after it redelivers them.
    """

    def __init__(
        self,
        consumer: AsyncConsumer[K, V],
        transaction: Callable[[], AsyncTransaction[Any, Any]],
        random: Callable[[], float],
        idle_ms: int | None,
        max_records: int,
    ) -> None:
        self.max_records = max_records
        self._consumer = consumer
        consumer._many_bytes = STEP_BYTES
        # Each step has its own span, which replaces the consumer's span for receiving the records.
        self._tracing, consumer._tracing = consumer._tracing, None
        self._new_transaction = transaction
        self._random = random
        self._idle_ms = idle_ms
        self._batch: ProcessorBatch[K, V] | None = None
        self._failures = 0
        self._evidence = consumer._core.handover.evidence
        self._began_s = 0.0  # the last step
        self._paced_records = INT64_MAX  # fewer after a step that was lost because it took too long

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._consumer!r}>"

    async def __aenter__(self) -> AsyncProcessor[K, V]:
        await self._consumer.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if self._batch is not None:
                self._batch._failed(error)
        finally:
            await self._consumer.__aexit__(kind, error, trace)

    def __aiter__(self) -> AsyncIterator[ProcessorBatch[K, V]]:
        return AsyncLoop(self._evidence, self.__anext__)

    async def __anext__(self) -> ProcessorBatch[K, V]:
        try:
            batch = await self.next_batch()
        except QuorumlogError as error:
            shorten(error)
            raise
        if batch is None:
            raise StopAsyncIteration
        return batch

    async def next_batch(self) -> ProcessorBatch[K, V] | None:
        """Commit the previous batch and return the next one, or None if no record arrived within `idle_ms`.

        If the commit fails, the previous batch's records are redelivered after a backoff.
        """
        if self._batch is not None and self._evidence.left_at is not None:
            if not self._evidence.is_told:
                self._evidence.is_told = True
                raise left_loop(_first_offsets(self._batch._records), "drop")
            self.drop()
        await self.commit()
        records = await self._next_records()
        if not records:
            return None
        group = self._consumer._options.group
        span = None if self._tracing is None else self._tracing.process(records, group)
        self._batch = ProcessorBatch(records, self._new_transaction(), span)
        self._evidence.begin_batch(self._batch._traversal)
        self._began_s = asyncio.get_running_loop().time()
        return self._batch

    async def commit(self) -> None:
        """Commit the current batch with its results now. Call it before you leave the loop.

        If the commit fails, nothing is written, and the batch's records are redelivered.
        """
        count = 0 if self._batch is None else len(self._batch)
        try:
            await self._finish()
        except errors.TransactionTooLarge as error:
            if count == 1:
                raise
            self.max_records = count // 2
            log.warning(
                "retrying, with at most %d records per batch from now on: %s", self.max_records, error
            )

    async def _next_records(self) -> list[Record[K, V]]:
        """Wait for input records, retrying through outages. Return [] after being idle for `idle_ms`."""
        wait_ms = _WAIT_MS if self._idle_ms is None else self._idle_ms
        count = min(self.max_records, self._paced_records)
        while True:
            try:
                if records := await self._consumer.getmany(wait_ms, count):
                    return records
                await self._consumer._group.commit_gaps()
                if self._idle_ms is not None:
                    if await self._consumer._group.is_idle():
                        # What has arrived meanwhile may be only offsets without a record.
                        if not (records := await self._consumer.getmany(0, count)):
                            await self._consumer._group.commit_gaps()
                        return records
                    wait_ms = _CONFIRM_MS
            except (errors.Unavailable, errors.OutcomeUnknown) as error:
                await self._pause(error)

    async def _after(self, received: ProcessorBatch[K, V] | None) -> ProcessorBatch[K, V] | None:
        """Return the next batch, first rewinding the previous one if Ctrl-C kept it from the application."""
        if self._batch is not None and self._batch is not received:
            self.drop()
        return await self.next_batch()

    def drop(self) -> None:
        """Discard the results of the current batch, so that its records are redelivered."""
        if self._batch is not None:
            self._batch._failed(None)
        self._batch = None
        self._evidence.settle()
        self._consumer._group.failed(None)

    async def _finish(self) -> None:
        """Commit the results of the last batch. If that fails, its records are redelivered."""
        batch, self._batch = self._batch, None
        self._evidence.settle()
        if batch is None:
            return
        took_s = asyncio.get_running_loop().time() - self._began_s
        try:
            with batch._ending():
                await self._write(batch.transaction, batch._records)
            self._pace(len(batch), took_s, is_lost=False)
        except errors.GroupFenced as error:
            log.info("reprocessing %d records: %s", len(batch), error)
            self._pace(len(batch), took_s, is_lost=True)
        except (errors.OutcomeUnknown, errors.Unavailable) as error:
            await self._pause(error)

    async def _write(self, transaction: AsyncTransaction[Any, Any], records: Sequence[Record[K, V]]) -> None:
        """Commit results with their input offsets. Raises GroupFenced, also if an input topic is gone."""
        transaction._input_count = len(records)
        try:
            async with transaction:
                transaction.commit(self._consumer)
        except (errors.UnknownTopic, errors.PermissionDenied) as error:
            if await self._consumer._group.can_read(fences_of(records)):
                raise
            raise errors.GroupFenced(f"an input topic can no longer be read: {error}") from error
        self._failures = 0

    def _pace(self, count: int, took_s: float, *, is_lost: bool) -> None:
        """Reduce the batch size if a rebalance interrupted a slow batch; raise it again after fast ones."""
        slow_s = min(self._consumer._options.session_timeout_ms / 3_000, _STEP_S_MAX)
        if is_lost and took_s > slow_s:
            self._paced_records = max(1, int(count * slow_s / took_s / 2))
            log.warning(
                (
                    "partitions were reassigned while a batch of %d records was being processed (%.1f s); "
                    "the batch size is now %d; lower max_records to avoid reprocessing"
                ),
                count,
                took_s,
                self._paced_records,
            )
        elif count == self._paced_records and took_s < slow_s / 3:
            self._paced_records *= 2

    async def _pause(self, error: QuorumlogError) -> None:
        self._failures += 1
        log.warning("the cluster is unavailable; retrying: %s", error)
        await asyncio.sleep(_AGAIN.pause_s(self._failures, self._random))
