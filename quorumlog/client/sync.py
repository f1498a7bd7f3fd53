"""Client, Producer and Consumer for programs without asyncio: the same names, and calls that block.

They run the asynchronous ones on an event loop thread of their own, so that sending and fetching go on while
the program does something else. All methods may be called from any thread.

Generated from the asynchronous classes and sync.py.in by `make sync`.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import os
import re
import weakref
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import Any, Generic, Literal

from quorumlog.client.admin.comparing import Comparison, SegmentSum
from quorumlog.client.admin.describe import (
    ClusterStatus,
    Diagnosis,
    Member,
    NamedProducer,
    PartitionMeasure,
    Quota,
    Setting,
    StopCheck,
    SyncPolicy,
    Topic,
)
from quorumlog.client.admin.describe_groups import (
    Assignor,
    Group,
    GroupSummary,
)
from quorumlog.client.admin.topic_limits import Cleanup
from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.access import AccessCheck, Grant, Rights, User
from quorumlog.client.base.arguments import (
    HeadersArgument,
    Timestamp,
    function,
)
from quorumlog.client.base.duration import Duration
from quorumlog.client.base.errors import ClientClosed, QuorumlogError
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.metadata import BatchMetadata, RecordMetadata
from quorumlog.client.base.records import K, Record, RecordBatch, V
from quorumlog.client.base.surface import Surface, shorten
from quorumlog.client.base.topic_partition import Offsets, TopicPartition
from quorumlog.client.connection.endpoints import Route
from quorumlog.client.connection.tls import Tls
from quorumlog.client.consumer.consumer import WAIT_MS, AsyncConsumer, count_of
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.evidence import Ending
from quorumlog.client.consumer.group.options import Commit, OffsetStore, OnPartitions
from quorumlog.client.consumer.group.subscription import TopicChoice
from quorumlog.client.consumer.options import After, Consistency, End
from quorumlog.client.consumer.starts import Moment, Start
from quorumlog.client.producer.deliveries import BatchDelivery, Delivery, OnDelivery
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.client.producer.partitioner import Partitioner
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.queue.queue import AsyncQueue
from quorumlog.client.queue.view import QueuedRecord, QueuePart
from quorumlog.client.table.store import TableEntry
from quorumlog.client.table.table import AsyncTable
from quorumlog.client.transaction.commit import TransactionResult
from quorumlog.client.transaction.handling import Handler
from quorumlog.client.transaction.outbox import DELIVERY_TIMEOUT_MS, AsyncOutbox
from quorumlog.client.transaction.processor import AsyncProcessor, ProcessorBatch
from quorumlog.client.transaction.transaction import AsyncTransaction
from quorumlog.proto.protocol import DEFAULT_SERVERS, MIB, RECORD_BYTES_MAX
from quorumlog.proto.token import Token

# Iterating has so many records handed over at once: a look into the event loop's thread costs about 50 us.
_AT_ONCE = 1000


class Producer(Surface, Generic[K, V]):
    """Sends records. Made by Client.producer(); use it with `with`, which flushes.

        metadata = producer.send("orders", b"value")     # acknowledged
        delivery = producer.submit("orders", b"value")   # accepted: ask for its result() later, or flush()

    Idempotent: a record is appended once, whatever was re-sent. Records of one partition stay in order.
    """

    def __init__(self, thread: LoopThread, producer: AsyncProducer[K, V]) -> None:
        self._thread = thread
        self._producer = producer

    def __repr__(self) -> str:
        return repr(self._producer).replace(AsyncProducer.__name__, type(self).__name__, 1)

    def __enter__(self) -> Producer[K, V]:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._producer.__aexit__(kind, error, trace))

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        expected_end: int | None = None,
    ) -> RecordMetadata:
        """Send a record and return its place once it is acknowledged.

        A value of None is a tombstone. Without `partition` the key's murmur2 hash decides, as Kafka's
        clients do; without a key, records go to one partition at a time. `timestamp_ms`: milliseconds since
        1970, or a datetime. `expected_end`: append the record only if it gets this offset, so if nothing came
        after what you have read of `partition`; else GuardFailed is raised. Raises InvalidRequest (unknown
        topic, record too large), TypeError, DeliveryTimeout (says whether it may have been appended),
        EncodingFailed.
        """
        return self._thread.run(
            self._producer.send(topic, value, key, headers, partition, timestamp_ms, expected_end)
        )

    def submit(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        on_delivery: OnDelivery | None = None,
    ) -> Delivery:
        """Accept a record into the buffer, waiting for room there, and return its delivery.

        Await that (or ask for its result(), without asyncio) for the record's place. flush() and close()
        raise the errors of deliveries that no caller has awaited. `on_delivery` is called with (error,
        metadata): see client.producer().
        """
        return self._thread.run(
            self._producer.submit(topic, value, key, headers, partition, timestamp_ms, on_delivery)
        )

    def send_many(
        self,
        topic: str,
        values: Sequence[V],
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
    ) -> list[BatchMetadata]:
        """Send plain values fast, in order, and return their positions once all are acknowledged.

        Without `partition` each batch goes to one partition, the next batch to the next. For keys, headers
        and times of their own, and for the active trace, use send_records().
        """
        return self._thread.run(self._producer.send_many(topic, values, partition, timestamp_ms))

    def submit_many(
        self,
        topic: str,
        values: Sequence[V],
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        accepted: list[BatchDelivery] | None = None,
    ) -> list[BatchDelivery]:
        """Accept plain values into the buffer, waiting for room there, and return their deliveries.

        Nothing is accepted unless all values are in order. `accepted`: a list that gets each delivery as soon
        as its values are in the buffer; it shows the accepted ones if this call fails or is cancelled.
        """
        return self._thread.run(
            self._producer.submit_many(topic, values, partition, timestamp_ms, accepted=accepted)
        )

    def send_records(self, topic: str, records: Iterable[ProducerRecord[K, V]]) -> list[RecordMetadata]:
        """Send records, each with its own key, headers, partition and time, in order.

        Returns the position of each once all are acknowledged.
        """
        return self._thread.run(self._producer.send_records(topic, records))

    def submit_records(
        self,
        topic: str,
        records: Iterable[ProducerRecord[K, V]],
        *,
        accepted: list[Delivery] | None = None,
    ) -> list[Delivery]:
        """Accept records into the buffer, waiting for room there, and return their deliveries.

        Nothing is accepted unless all records are in order. `accepted`: as for submit_many().
        """
        return self._thread.run(self._producer.submit_records(topic, records, accepted=accepted))

    def flush(self, timeout_ms: int | None = None) -> None:
        """Wait until everything accepted so far is acknowledged.

        Raises DeliveryFailed if, since the last flush, a delivery failed that no caller awaited;
        DeliveryTimeout if `timeout_ms` passes (records under way go on).
        """
        self._thread.run(self._producer.flush(timeout_ms))

    def close(self) -> None:
        """Flush, then stop. Raises as flush() does."""
        self._thread.end(self._producer.close())

    @property
    def pending(self) -> int:
        """Records that are accepted and neither acknowledged nor failed."""
        return self._producer.pending


class Consumer(Surface, Generic[K, V], written_out=("getone", "getmany", "getbatch")):
    """Reads records in the order of their offsets, partition by partition. Made by Client.consumer().

        for record in consumer:
            ...

    Use it with `with`, or close() it: it fetches ahead until then, or until no reference to it is left.
    Several threads may read: each record goes to one of them, if all ask for records, or all for batches.
    A group's consumer is for one thread: what another one has in hand would count as done.
    See AsyncConsumer for the errors it raises.
    """

    def __init__(self, thread: LoopThread, consumer: AsyncConsumer[K, V]) -> None:
        self._thread = thread
        self._consumer = consumer
        self._handover = consumer._core.handover
        weakref.finalize(self, _let_go, thread, consumer).atexit = False

    def __repr__(self) -> str:
        return repr(self._consumer).replace(AsyncConsumer.__name__, type(self).__name__, 1)

    def __enter__(self) -> Consumer[K, V]:
        try:
            self._thread.run(self._consumer.start())
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._consumer.__aexit__(kind, error, trace))

    def __iter__(self) -> Consumer[K, V]:
        self._handover.is_looping = True
        return self

    def __next__(self) -> Record[K, V]:
        while True:
            while not (records := self._handover.records):
                try:
                    has_more = self._thread.call(self._consumer._hand_over, _AT_ONCE)
                except QuorumlogError as error:
                    shorten(error)
                    raise
                if not has_more:
                    raise StopIteration
            try:
                self._handover.given = record = records[0]
                del records[0]
            except IndexError:  # another thread has taken the last one
                continue
            return record

    def start(self) -> None:
        """Find where to start, and begin to read. The first read does it if you do not."""
        self._thread.run(self._consumer.start())

    def subscribe(self, topics: TopicChoice | Iterable[TopicChoice]) -> None:
        """Read these topics from now on, and no others; partitions that are read already go on.

        Raises UnknownTopic, and then nothing has changed.
        """
        self._thread.run(self._consumer.subscribe(topics))

    def close(self) -> None:
        """Stop reading, and commit the records that are known to be processed.

        The last record of an abandoned loop is redelivered, and so is a batch that was not iterated to its
        end. Prefer a `with` block: it knows whether the loop ended with an exception.
        """
        self._handover.conclude(Ending.of_close())
        self._thread.end(self._consumer.close())

    def getone(self) -> Record[K, V]:
        """Return the next record. Raises ClientClosed behind the last one, if there is an end."""
        for record in iter(self.__next__, None):
            return record
        raise ClientClosed("the consumer has read up to its end")

    def getmany(self, timeout_ms: int | None = None, max_records: int = 500) -> list[Record[K, V]]:
        """Return at most `max_records`, waiting up to `timeout_ms` for the first; [] if there is none.

        Without `timeout_ms` it waits up to 500 ms if nothing has been fetched yet; with 0 it never waits.
        """
        count = count_of(max_records)
        if not self._handover.records:
            self._thread.call(self._consumer._hand_over, count, WAIT_MS if timeout_ms is None else timeout_ms)
        return self._handover.at_most(count, for_user=True)

    def getbatch(self, timeout_ms: int | None = None) -> RecordBatch | None:
        """Return the next batch of columns, or None at the end or if nothing came within `timeout_ms`.

        Its columns hold bytes: deserializers are for records.
        """
        while self._thread.call(self._consumer._hand_over, None, timeout_ms):
            if (batch := self._handover.take_batch()) is not None:
                return batch
        return None

    def batches(self) -> Iterator[RecordBatch]:
        """Iterate over batches of columns: the fast way to read, without an object per record."""
        while (batch := self.getbatch()) is not None:
            yield batch

    def assignment(self) -> list[TopicPartition]:
        """Return the (topic, partition) pairs that are read."""
        return self._thread.run(self._consumer.assignment())

    def assign(
        self,
        partitions: Iterable[tuple[str, int]] | None = None,
        *,
        places: Iterable[tuple[str, int]] | None = None,
    ) -> None:
        """Read these (topic, partition) pairs from now on, and no others.

        Partitions that are read already go on where they are; new ones begin at `start`. Raises UnknownTopic,
        UnknownPartition, and then nothing has changed. Not for consumers of a group.

        `places` is a deprecated name for `partitions`.
        """
        self._thread.run(self._consumer.assign(partitions, places=places))

    def position(self, topic: str, partition: int) -> int:
        """Return the offset of the next record for the user.

        In reverse, when all is read, it is one less than the last offset (so -1 before offset 0).
        """
        return self._thread.run(self._consumer.position(topic, partition))

    def highwater(self, topic: str, partition: int) -> int:
        """Return the offset after the last readable record, as the replica last said; 0 before it did."""
        return self._thread.run(self._consumer.highwater(topic, partition))

    def high_watermark(self, topic: str, partition: int) -> int:
        """Return the same as highwater()."""
        return self._thread.run(self._consumer.high_watermark(topic, partition))

    @property
    def finished(self) -> bool:
        """True when the user has every record up to the end; never if there is no end."""
        return self._consumer.finished

    def seek(self, topic: str, partition: int, offset: Start) -> None:
        """Go on at an offset, or at anything that `start` may be: "latest", -100, "-1h", a datetime.

        In reverse, an offset is the next one read; with the others, the records before that place are read.
        """
        self._thread.run(self._consumer.seek(topic, partition, offset))

    def seek_to_beginning(self, *partitions: tuple[str, int]) -> None:
        """Go on at the first readable record."""
        self._thread.run(self._consumer.seek_to_beginning(*partitions))

    def seek_to_end(self, *partitions: tuple[str, int]) -> None:
        """Go on behind the last readable record."""
        self._thread.run(self._consumer.seek_to_end(*partitions))

    def pause(self, *partitions: tuple[str, int]) -> None:
        """Give no records of these until resume(). The consumer holds none meanwhile."""
        self._thread.run(self._consumer.pause(*partitions))

    def resume(self, *partitions: tuple[str, int]) -> None:
        """Go on with partitions that pause() has halted, at the next record."""
        self._thread.run(self._consumer.resume(*partitions))

    def paused(self) -> list[TopicPartition]:
        """Return the partitions that pause() has halted."""
        return self._thread.run(self._consumer.paused())

    def commit(self, offsets: Offsets | None = None) -> None:
        """Let the group go on behind all records that this consumer has given out, or at these offsets.

        Raises GroupFenced if another consumer has one of the partitions now.
        """
        self._thread.run(self._consumer.commit(offsets))

    def committed(self, *partitions: tuple[str, int]) -> dict[TopicPartition, int | None]:
        """Return where the group goes on, in any partitions; None: it has not been there.

        Without arguments: in those that this consumer has.
        """
        return self._thread.run(self._consumer.committed(*partitions))

    def beginning_offsets(self, *partitions: tuple[str, int]) -> dict[TopicPartition, int]:
        """Return the first readable offset of each."""
        return self._thread.run(self._consumer.beginning_offsets(*partitions))

    def end_offsets(self, *partitions: tuple[str, int]) -> dict[TopicPartition, int]:
        """Return the offset after the last readable record of each."""
        return self._thread.run(self._consumer.end_offsets(*partitions))

    def offsets_for_times(
        self, times: Mapping[TopicPartition, Moment] | Mapping[tuple[str, int], Moment]
    ) -> dict[TopicPartition, int]:
        """Return the first offset of each that was appended at or after its time, or its end.

        A time is a datetime, milliseconds since 1970, or how long ago: a timedelta or "-1h30m".
        """
        return self._thread.run(self._consumer.offsets_for_times(times))


def _in_thread(callback: OnPartitions | None) -> OnPartitions | None:
    """Return a callback that may use the synchronous client: it must not run on the loop's thread."""
    if callback is None:
        return None

    async def call(partitions: list[TopicPartition]) -> None:
        await asyncio.to_thread(callback, partitions)

    return call


def _let_go(thread: LoopThread, consumer: AsyncConsumer[Any, Any] | AsyncQueue[Any, Any]) -> None:
    """Close a consumer that its user holds no more. The last record may not be done."""
    if consumer._needs_closing:
        thread.begin(consumer._end())


class Transaction(Surface, Generic[K, V]):
    """Records for several partitions that become readable together. Made by Client.transaction().

        with client.transaction() as tx:
            tx.send("orders", b"...", key=b"17")
            tx.send("invoices", b"...", key=b"17")
        print(tx.result.records)

    See AsyncTransaction.
    """

    def __init__(self, thread: LoopThread, transaction: AsyncTransaction[K, V]) -> None:
        self._thread = thread
        self._transaction = transaction

    def __repr__(self) -> str:
        return repr(self._transaction).replace(AsyncTransaction.__name__, type(self).__name__, 1)

    def __enter__(self) -> Transaction[K, V]:
        self._thread.run(self._transaction.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.run(self._transaction.__aexit__(kind, error, trace))

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
    ) -> None:
        """Add a record; the arguments are those of a producer's send().

        Raises TransactionTooLarge, WrongType, InvalidRequest.
        """
        self._transaction.send(topic, value, key, headers, partition, timestamp_ms)

    def expect_end(self, topic: str, partition: int, offset: int) -> None:
        """Apply the transaction only if the partition's next record would get this offset.

        So nothing was appended there since you have read up to it. Else leaving the block raises GuardFailed.
        """
        self._transaction.expect_end(topic, partition, offset)

    def expect_unchanged(self, topic: str, partition: int, key: K, offset: int) -> None:
        """Apply the transaction only if no record of the partition at `offset` or later has this key.

        `offset`: up to where you have read. Leaving the block raises GuardFailed if the key was written, or
        if the nodes cannot tell: they remember only recent keys, and only of topics with `key_guards`.
        """
        self._transaction.expect_unchanged(topic, partition, key, offset)

    def expect_topic(self, topic: str, topic_id: int) -> None:
        """Apply the transaction only if the topic still has this id: no later one has its name."""
        self._transaction.expect_topic(topic, topic_id)

    def commit(self, consumer: Consumer[Any, Any]) -> None:
        """Commit everything that a group's consumer has given out, together with the records.

        Call it first in the block. Then each record that you read has its results once: if the transaction is
        not applied, also because of an exception in the block, the consumer gives them out again. GroupFenced
        says that another one has a partition by now. Make the consumer with commit="manual".
        """
        self._transaction.commit(consumer._consumer)

    def ack(self, job: Job[Any, Any]) -> None:
        """Acknowledge a job of a queue together with the records: each job has its results once.

        Leaving the block raises AlreadyDone if another consumer has done it meanwhile, and GroupFenced if the
        queue was moved; then nothing was written.
        """
        self._transaction.ack(job._job)

    @property
    def result(self) -> TransactionResult:
        """The places of the records, in the order in which they were sent, once the block has ended."""
        return self._transaction.result

    def outcome(self) -> bool:
        """Return whether the transaction was applied, after OutcomeUnknown too.

        If it was not applied by now it never will be. Raises Unavailable while no leader answers, and
        OutcomeUnknown if the cluster has forgotten it: 10,000 other producers came since.
        """
        return self._thread.run(self._transaction.outcome())


class Processor(Surface, Generic[K, V]):
    """Reads records of a group in batches, and writes others. Made by Client.processor().

        with client.processor("orders", group="billing") as processor:
            for batch in processor:
                for record in batch:
                    batch.send("invoices", make(record), key=record.key)

    See AsyncProcessor.
    """

    def __init__(self, thread: LoopThread, processor: AsyncProcessor[K, V]) -> None:
        self._thread = thread
        self._processor = processor
        self._batch: ProcessorBatch[K, V] | None = None  # the latest that reached this thread
        weakref.finalize(self, _let_go, thread, processor._consumer).atexit = False

    def __repr__(self) -> str:
        return repr(self._processor).replace(AsyncProcessor.__name__, type(self).__name__, 1)

    def __enter__(self) -> Processor[K, V]:
        try:
            self._thread.run(self._processor.__aenter__())
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._processor.__aexit__(kind, error, trace))

    def __iter__(self) -> Processor[K, V]:
        aiter(self._processor)
        return self

    def __next__(self) -> ProcessorBatch[K, V]:
        batch = self.next_batch()
        if batch is None:
            raise StopIteration
        return batch

    def next_batch(self) -> ProcessorBatch[K, V] | None:
        """Write the results of the last batch, and return the next one; None: nothing came for `idle_ms`.

        If the results cannot be written, the records of that batch come again, after a pause.
        """
        self._batch = batch = self._thread.run(self._processor._after(self._batch))
        return batch

    def drop(self) -> None:
        """Write nothing of the last batch: its records come again."""
        self._thread.call_soon(self._processor.drop)


class Outbox(Surface, Generic[K, V]):
    """Sends rows in the order of their marks, and remembers in the log how far it came.

        with client.outbox("orders-relay") as outbox:
            for row in rows_after(outbox.mark):
                outbox.submit("orders", row.value, key=row.key, mark=row.number)

    Made by Client.outbox(). See AsyncOutbox.
    """

    def __init__(self, thread: LoopThread, outbox: AsyncOutbox[K, V]) -> None:
        self._thread = thread
        self._outbox = outbox

    def __repr__(self) -> str:
        return repr(self._outbox).replace(AsyncOutbox.__name__, type(self).__name__, 1)

    def __enter__(self) -> Outbox[K, V]:
        self._thread.run(self._outbox.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.run(self._outbox.__aexit__(kind, error, trace))

    @property
    def mark(self) -> int:
        """The highest mark in the log: go on with the row after it. 0: none was sent."""
        return self._outbox.mark

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        mark: int,
    ) -> RecordMetadata:
        """Send a row and return its place once it is in the log. Other arguments: see a producer's send().

        Raises AlreadyDone if `mark` is not above that of every row before, ProducerFenced if another process
        has opened the name. After any other error of a row no later one is sent: open the outbox again.
        """
        return self._thread.run(
            self._outbox.send(topic, value, key, headers, partition, timestamp_ms, mark=mark)
        )

    def submit(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        mark: int,
    ) -> None:
        """Accept a row, waiting for room. Up to 4,096 go together; flush() waits for all.

        Raises as send() does.
        """
        self._thread.run(self._outbox.submit(topic, value, key, headers, partition, timestamp_ms, mark=mark))

    def flush(self) -> None:
        """Wait until all accepted rows are in the log. Raises why one is not: no later one is then."""
        self._thread.run(self._outbox.flush())


class Job(Surface, Generic[K, V]):
    """A record of a queue that this consumer has in hand, and no other one. Made by Queue.

        job.ack()             # done
        job.nack(delay="1m")  # again, here or elsewhere, a minute from now
        job.term("no such customer")   # never again

    See AsyncJob.
    """

    def __init__(self, thread: LoopThread, job: AsyncJob[K, V], queue: object = None) -> None:
        """`queue`: it is closed when no one holds it or a job of it."""
        self._thread = thread
        self._queue = queue
        self._job = job
        self.record = job.record
        self.attempt = job.attempt  #: 1 for the first one

    def __repr__(self) -> str:
        return repr(self._job).replace(AsyncJob.__name__, type(self).__name__, 1)

    @property
    def id(self) -> str:
        """The same for all attempts at this job, and no other job's: for a file's name, or a database."""
        return self._job.id

    @property
    def topic(self) -> str:
        """The topic that it was sent to. A delayed job has its partition and offset in another one."""
        return self._job.topic

    @property
    def key(self) -> K | None:
        """The record's key."""
        return self._job.key

    @property
    def value(self) -> V | None:
        """The record's value."""
        return self._job.value

    @property
    def headers(self) -> tuple[tuple[str, bytes], ...]:
        """The record's headers."""
        return self._job.headers

    @property
    def is_settled(self) -> bool:
        """True once ack(), nack() or term() was called."""
        return self._job.is_settled

    def ack(self) -> bool:
        """Say that the job is done; return once that is committed: it does not come again.

        False: it does not count, because of a `group seek`, or its topic was deleted or denied meanwhile.
        Raises OutcomeUnknown if no leader answers: it may come again.
        """
        return self._thread.run(self._job.ack())

    def ack_nowait(self) -> None:
        """Say that the job is done, and wait for nothing: if no leader hears it, the job comes again."""
        self._thread.call_soon(self._job.ack_nowait)

    def nack(self, delay: str | dt.timedelta | None = None, reason: str = "") -> bool:
        """Say that this attempt has failed. The next one comes after `delay`: "90s", or a timedelta.

        Without `delay` it rises with the attempts, from a second to 10 minutes. After the last attempt the
        record goes to the queue's topic of dead letters, if it has one; else it is tried on.
        """
        return self._thread.run(self._job.nack(delay, reason))

    def term(self, reason: str = "") -> bool:
        """Say that no attempt can work: the record goes to the dead letters, or is given up."""
        return self._thread.run(self._job.term(reason))

    def extend(self) -> None:
        """Begin the job's time again: a handler has 10 minutes, unless the queue's settings differ."""
        self._thread.run(self._job.extend())


class Queue(Surface, Generic[K, V]):
    """Shares the records of topics with all consumers of its group, one by one. Made by Client.queue().

        with client.queue("jobs", group="mail") as queue:
            for job in queue:
                send_mail(job.value)
                job.ack()

    See AsyncQueue.
    """

    def __init__(self, thread: LoopThread, queue: AsyncQueue[K, V]) -> None:
        self._thread = thread
        self._queue = queue
        weakref.finalize(self, _let_go, thread, queue).atexit = False

    def __repr__(self) -> str:
        return repr(self._queue).replace(AsyncQueue.__name__, type(self).__name__, 1)

    def __enter__(self) -> Queue[K, V]:
        self._thread.run(self._queue.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._queue.__aexit__(kind, error, trace))

    def __iter__(self) -> Queue[K, V]:
        self._queue._check_open()
        return self

    def __next__(self) -> Job[K, V]:
        try:
            job = self.next_job()
        except QuorumlogError as error:
            if self._queue._ends_iteration(error):
                raise StopIteration from None
            raise
        if job is None:
            raise StopIteration
        return job

    def next_job(self) -> Job[K, V] | None:
        """Return the next job; None: nothing came for `idle_ms`, and the leader has nothing."""
        job = self._thread.run(self._queue.next_job())
        return None if job is None else Job(self._thread, job, self)

    def run(self, handler: Callable[[Job[K, V]], Any]) -> None:
        """Call `handler(job)` for each job, `concurrency` at a time, until close(), or until it is idle.

        A job is acknowledged when its handler returns, and has failed if it raises, unless the handler has
        said something else. What it awaits runs on the event loop; a plain function runs in a thread.
        At the handler timeout a coroutine is cancelled, and a thread is left running. If a handler calls
        sys.exit(), its job fails, the queue is closed, and this call raises the SystemExit.
        """
        function("handler", handler)
        ending = self._thread.run(self._queue._run(lambda job: handler(Job(self._thread, job, self))))
        if ending is not None:
            raise ending

    def send(
        self,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        delay: str | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        expires: str | dt.timedelta | None = None,
    ) -> RecordMetadata:
        """Send a job to the queue's topic; with a delay, to this queue alone. Return once it is acknowledged.

        `delay`: "10m", a timedelta, up to a year; or `at` a time, by this machine's clock. It is given out up
        to two seconds later. `expires`: after so long no consumer gets it any more. Value and key are bytes.
        Use it without `with` to send only.
        """
        return self._thread.run(self._queue.send(value, key, headers, delay, at, expires))

    def close(self) -> None:
        """Wait until the handlers of run() have ended and all outcomes are committed, and leave.

        Others get what is not settled at once. A handler may call it too: run() ends after that job.
        A loop over the queue ends. Inside a `with` block, jobs that the program has taken stay its own until
        the block ends, so that it can still acknowledge them.
        """
        self._thread.end(self._queue.close())


class Table(Surface, Generic[K, V]):
    """The newest value of each key of a topic, kept in this program. Made by Client.table().

        with client.table("users") as users:
            users.put(b"ada", b"espresso")
            print(users.get(b"ada"))

    See AsyncTable.
    """

    def __init__(self, thread: LoopThread, table: AsyncTable[K, V]) -> None:
        self._thread = thread
        self._table = table

    def __repr__(self) -> str:
        return repr(self._table).replace(AsyncTable.__name__, type(self).__name__, 1)

    def __enter__(self) -> Table[K, V]:
        self._thread.run(self._table.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._table.close())

    def close(self) -> None:
        """Follow the topic no more."""
        self._thread.end(self._table.close())

    def get(self, key: K, *, consistency: Consistency = "committed") -> V | None:
        """Return a key's value; None: there is none.

        `consistency`: "committed" returns what has arrived here, without a request; "session" has this
        client's own writes, "linearizable" all that was acknowledged before this call.
        """
        return self._thread.run(self._table.get(key, consistency=consistency))

    def entry(self, key: K, *, consistency: Consistency = "committed") -> TableEntry[V] | None:
        """Return a key's value and where it comes from, for put(); None: there is none. Others: see get()."""
        return self._thread.run(self._table.entry(key, consistency=consistency))

    def items(self) -> list[tuple[K, V]]:
        """Return all keys with their values."""
        return self._thread.run(self._table.items())

    def count(self) -> int:
        """Return how many keys there are."""
        return self._thread.run(self._table.count())

    def changes(self) -> Iterator[Record[K, V]]:
        """Iterate over the records from now on. The table has each of them when you get it."""
        return _stepped(self._thread, self._table.changes())

    def put(
        self, key: K, value: V | None, *, if_unchanged: TableEntry[V] | Literal[False] | None = False
    ) -> RecordMetadata:
        """Write a value; return when it is acknowledged, and in this table. A value of None deletes the key.

        `if_unchanged`: what entry() has returned for this key, None included. If the key has another entry by
        now, nothing is written, and GuardFailed is raised. False: whatever is there.
        """
        return self._thread.run(self._table.put(key, value, if_unchanged=if_unchanged))

    def delete(self, key: K) -> RecordMetadata:
        """Delete a key, also one that is not there."""
        return self._thread.run(self._table.delete(key))

    def update(self, key: K, change: Callable[[V | None], Any]) -> V | None:
        """Replace a value by `change(value)`, and return that. No other change to the key is lost.

        None stands for no value, before and after. `change` may be a coroutine function, and is called
        again if the key has changed meanwhile.
        """
        function("change", change)
        return self._thread.run(self._table.update(key, lambda value: asyncio.to_thread(change, value)))


def _stepped(thread: LoopThread, records: AsyncIterator[Record[K, V]]) -> Iterator[Record[K, V]]:
    async def step() -> Record[K, V]:
        return await anext(records)

    while True:
        yield thread.run(step())


def _connect(thread: LoopThread, client: AsyncClient) -> None:
    try:
        thread.run(client.connect())
    except BaseException:
        thread.end(client.close())
        raise


class Client(Surface):
    """A cluster, seen from a program without asyncio.

        with Client("host1:9650,host2:9650") as client:
            client.create_topic("orders", partitions=3)
            with client.producer() as producer:
                producer.send("orders", b"value")
            for record in client.consumer("orders", end="latest"):
                print(record.value)

    The arguments are those of AsyncClient. Methods may be called from any thread.
    """

    def __repr__(self) -> str:
        return repr(self._client).replace(type(self._client).__name__, type(self).__name__, 1)

    def __enter__(self) -> Client:
        self.connect()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._client.__aexit__(kind, error, trace))

    def __init__(
        self,
        bootstrap_servers: str | Sequence[str] = DEFAULT_SERVERS,
        *,
        client_id: str = "quorumlog",
        route: Route = "leader",
        connect_timeout_ms: int = 5_000,
        request_timeout_ms: int = 30_000,
        attempt_timeout_ms: int = 5_000,
        tls: Tls | None = None,
        require_leader: bool = True,
        cluster: str | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> None:
        """`config`: options by name, dotted or not, also Kafka's if they mean the same.

        Raises UnknownOption with the nearest valid name.
        """
        self._client = AsyncClient(
            bootstrap_servers,
            client_id=client_id,
            route=route,
            connect_timeout_ms=connect_timeout_ms,
            request_timeout_ms=request_timeout_ms,
            attempt_timeout_ms=attempt_timeout_ms,
            tls=tls,
            require_leader=require_leader,
            cluster=cluster,
            config=config,
        )
        self._thread = LoopThread.shared()

    def connect(self) -> None:
        """Reach a node that knows the leader; with require_leader=False, any node.

        All endpoints are asked at the same time. Raises within `connect_timeout_ms`, with every endpoint and
        its failure: NoLeader if nodes answer and none leads, Unsupported or Unauthenticated if all say so,
        else ConnectionFailed.
        """
        _connect(self._thread, self._client)

    def close(self) -> None:
        """Flush and close the producers and consumers, then the connections. Raises as flush() does."""
        self._client._conclude_consumers()
        self._thread.end(self._client.close())

    def producer(
        self,
        *,
        delivery_timeout_ms: int = 120_000,
        max_batch_size: int = MIB,
        buffer_memory: int = 32 * MIB,
        compression_type: str | None = None,
        enable_idempotence: bool = True,
        max_record_size: int = RECORD_BYTES_MAX,
        linger_ms: int = 0,
        exit_flush_ms: int = 5_000,
        partitioner: Partitioner | None = None,
        on_delivery: OnDelivery | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Producer[K, V]:
        """Return a producer: see Producer.

        `delivery_timeout_ms`: from the call to the acknowledgement, waiting for room and retries included.
        `max_batch_size`, `linger_ms`: how many bytes of a partition may gather, and how long a record may
        wait for others if nothing is under way; by default it leaves at once.
        `exit_flush_ms`: how long a program that ends without close() waits for records under way.
        `buffer_memory`: bytes of unacknowledged records; more have to wait.
        `compression_type`: None, "lz4" or "zstd".
        `partitioner`: given the key as bytes (or None) and how many partitions there are, returns one; by
        default Kafka's murmur2 hash of the key decides.
        `on_delivery`: called for each record with (None, its RecordMetadata), or with the error and metadata
        whose offset is -1; on the client's event loop, so it must not block. flush() raises nevertheless.
        `key_serializer`, `value_serializer`: turn values into bytes; not called with None.
        `config`: options by name, dotted or not, also Kafka's if they mean the same.
        Raises UnknownOption, with the nearest valid name.
        """
        return Producer(
            self._thread,
            self._client.producer(
                delivery_timeout_ms=delivery_timeout_ms,
                max_batch_size=max_batch_size,
                buffer_memory=buffer_memory,
                compression_type=compression_type,
                enable_idempotence=enable_idempotence,
                max_record_size=max_record_size,
                linger_ms=linger_ms,
                exit_flush_ms=exit_flush_ms,
                partitioner=partitioner,
                on_delivery=on_delivery,
                key_serializer=key_serializer,
                value_serializer=value_serializer,
                config=config,
            ),
        )

    def consumer(
        self,
        *topics: str | re.Pattern[str],
        partitions: Sequence[int] | None = None,
        start: Start = "earliest",
        end: End = None,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
        max_buffered_bytes: int = 16 * MIB,
        max_fetch_bytes: int = MIB,
        reverse: bool = False,
        strict: bool = False,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
        group: str | None = None,
        instance_id: str = "",
        commit: Commit = "after",
        commit_interval_ms: int = 5_000,
        session_timeout_ms: int = 30_000,
        on_assigned: OnPartitions | None = None,
        on_revoked: OnPartitions | None = None,
        on_lost: OnPartitions | None = None,
        on_gap: OnGap | None = None,
        offsets: OffsetStore | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Consumer[K, V]:
        """Return a consumer: see Consumer.

        `topics`: all their partitions, or `partitions`; none: call assign().
        `start`: "earliest", "latest", an offset, -N for the last N of each partition, a datetime (or the
        same as ISO 8601), or how long ago: a timedelta, "-1h30m".
        `end`: the same, settled when it starts; the record there is not read any more. None follows.
        `reverse`: the newest first, each partition for itself, from `end` back to `start`.
        `strict`: raise DeletesMissed if records of a compacted topic were read whose deletion is gone.
        `from_node`: "any", "leader", "nearest" by round trip as a stream starts; or a node's id or address.
        `consistency`: "session" sees this client's own writes on every replica, "committed" whatever the
        replica has, "linearizable" every record acknowledged before reading began (a majority
        confirms it when a stream starts, not for each record).
        `after`: the metadata or the token of a write that must be seen; the token also as text.
        `key_deserializer`, `value_deserializer`: turn bytes into the record's key and value, except null.

        `group`: share the topics' partitions with all consumers of this name, each partition for one of them.
        The cluster keeps how far the group is; `start` is where a new group begins. A topic may be a
        pattern, such as "orders.*", or a regular expression, as re.compile("orders-[a-z]+"), for the whole
        name. Both stand for topics that come later, too.
        `commit`: "after" counts a record when you ask for the next one, "manual" when you call commit(),
        "before" when you get it: after a crash some are left out, and none comes twice.
        `commit_interval_ms`: how often "after" tells the cluster.
        `session_timeout_ms`: a consumer that is silent for so long loses its partitions.
        `instance_id`: a process that is started again under it keeps its partitions.
        `on_assigned`, `on_revoked`, `on_lost`: called with partitions before their first record; when they
        are to be given back, which waits for the function; when another consumer may have them already.
        `on_gap`: a plain function of a partition, the first offset that retention took before the group had
        read it, and the first that is there. Without it the client's log has a warning.
        `offsets`: where the group is in a database of yours: see SqlOffsets.
        `config`: options by name, dotted or not, also Kafka's if they mean the same.
        Raises UnknownOption, with the nearest valid name.
        """
        on_assigned, on_revoked, on_lost = map(_in_thread, (on_assigned, on_revoked, on_lost))
        return Consumer(
            self._thread,
            self._client.consumer(
                *topics,
                partitions=partitions,
                start=start,
                end=end,
                from_node=from_node,
                consistency=consistency,
                after=after,
                max_buffered_bytes=max_buffered_bytes,
                max_fetch_bytes=max_fetch_bytes,
                reverse=reverse,
                strict=strict,
                key_deserializer=key_deserializer,
                value_deserializer=value_deserializer,
                group=group,
                instance_id=instance_id,
                commit=commit,
                commit_interval_ms=commit_interval_ms,
                session_timeout_ms=session_timeout_ms,
                on_assigned=on_assigned,
                on_revoked=on_revoked,
                on_lost=on_lost,
                on_gap=on_gap,
                offsets=offsets,
                config=config,
            ),
        )

    def processor(
        self,
        *topics: str | re.Pattern[str],
        group: str,
        start: Start = "earliest",
        instance_id: str = "",
        session_timeout_ms: int = 30_000,
        idle_ms: int | None = None,
        max_records: int = 1_000,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
        key_serializer: Callable[[Any], bytes] | None = None,
        value_serializer: Callable[[Any], bytes] | None = None,
    ) -> Processor[K, V]:
        """Return a processor: see Processor. Other arguments: see consumer() and producer().

        `idle_ms`: end when no record has come for so long, but not during an outage; None: never.
        `max_records`: in one step.
        """
        return Processor(
            self._thread,
            self._client.processor(
                *topics,
                group=group,
                start=start,
                instance_id=instance_id,
                session_timeout_ms=session_timeout_ms,
                idle_ms=idle_ms,
                max_records=max_records,
                key_deserializer=key_deserializer,
                value_deserializer=value_deserializer,
                key_serializer=key_serializer,
                value_serializer=value_serializer,
            ),
        )

    def process(
        self,
        *topics: str | re.Pattern[str],
        group: str,
        handler: Handler,
        concurrency: int = 1,
        attempts: int = 3,
        dead_letters: str | None = None,
        start: Start = "earliest",
        instance_id: str = "",
        session_timeout_ms: int = 30_000,
        idle_ms: int | None = None,
    ) -> None:
        """Call `handler(record, results)` for each record of a group, until it is cancelled.

        `results.send()` writes records together with the offsets, so each record has its results once,
        whatever dies; a failed attempt writes nothing. A plain function runs in a thread. What a handler does
        elsewhere may be done again. Finished records are committed every second, before a rebalance, and when
        the call ends.
        `concurrency`: so many handlers at a time; records with the same key stay in order.
        `attempts`: at a record whose handler raises; then it goes to the topic `dead_letters`, or without one
        the error ends the call. So does a record whose results the cluster refuses.
        `idle_ms`: end when no record has come for so long, but not during an outage. Others: see consumer().
        """
        self._thread.run_to_end(
            self._client.process(
                *topics,
                group=group,
                handler=handler,
                concurrency=concurrency,
                attempts=attempts,
                dead_letters=dead_letters,
                start=start,
                instance_id=instance_id,
                session_timeout_ms=session_timeout_ms,
                idle_ms=idle_ms,
            )
        )

    def queue(
        self,
        *topics: str | re.Pattern[str],
        group: str,
        concurrency: int = 1,
        start: Start = "earliest",
        max_attempts: int | None = None,
        dead_letters: str | None = None,
        session_timeout_ms: int = 30_000,
        idle_ms: int | None = None,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
    ) -> Queue[K, V]:
        """Return a queue: see Queue. Others: see consumer().

        `concurrency`: how many jobs you work on at the same time.
        `max_attempts`, `dead_letters`: after so many failures (5) a record goes to that topic; without one
        it is tried on. A value that the group has already stays, with a warning: see configure_group().
        `idle_ms`: end when no job has come for so long, and the leader has none; None: never.
        """
        return Queue(
            self._thread,
            self._client.queue(
                *topics,
                group=group,
                concurrency=concurrency,
                start=start,
                max_attempts=max_attempts,
                dead_letters=dead_letters,
                session_timeout_ms=session_timeout_ms,
                idle_ms=idle_ms,
                key_deserializer=key_deserializer,
                value_deserializer=value_deserializer,
            ),
        )

    def redrive_group(self, name: str) -> int:
        """Give a queue its dead letters again, each once, as new jobs; return how many.

        Other readers of the topic get nothing. Letters that come meanwhile stay. Raises UnknownGroup.
        """
        return self._thread.run(self._client.redrive_group(name))

    def table(
        self,
        topic: str,
        *,
        store: str | os.PathLike[str] | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
    ) -> Table[K, V]:
        """Return a table: see Table. `store`: a file to keep it in. Others: see producer()."""
        return Table(
            self._thread,
            self._client.table(
                topic,
                store=store,
                key_serializer=key_serializer,
                value_serializer=value_serializer,
                key_deserializer=key_deserializer,
                value_deserializer=value_deserializer,
            ),
        )

    def transaction(
        self,
        *,
        timeout_ms: int | None = None,
        compression_type: str | None = None,
        partitioner: Partitioner | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
    ) -> Transaction[K, V]:
        """Return a transaction: see Transaction. It holds up to 12 MiB of records.

        `timeout_ms`: for its end; None: the client's `request_timeout_ms`. Others: see producer().
        """
        return Transaction(
            self._thread,
            self._client.transaction(
                timeout_ms=timeout_ms,
                compression_type=compression_type,
                partitioner=partitioner,
                key_serializer=key_serializer,
                value_serializer=value_serializer,
            ),
        )

    def outbox(
        self,
        name: str,
        *,
        delivery_timeout_ms: int = DELIVERY_TIMEOUT_MS,
        compression_type: str | None = None,
        partitioner: Partitioner | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
    ) -> Outbox[K, V]:
        """Return an outbox: see Outbox.

        `name`: 1 to 249 bytes; the cluster keeps it, with its mark. Others: see producer().
        """
        return Outbox(
            self._thread,
            self._client.outbox(
                name,
                delivery_timeout_ms=delivery_timeout_ms,
                compression_type=compression_type,
                partitioner=partitioner,
                key_serializer=key_serializer,
                value_serializer=value_serializer,
            ),
        )

    def create_topic(
        self,
        name: str,
        partitions: int = 1,
        *,
        cleanup: Cleanup | None = None,
        retention: Duration | None = None,
        retention_ms: int | None = None,
        retention_bytes: int | str | None = None,
        retention_records: int | None = None,
        min_compaction_lag: Duration | None = None,
        max_compaction_lag: Duration | None = None,
        delete_retention: Duration | None = None,
        max_record_bytes: int | str | None = None,
        key_guards: bool | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Create a topic. Raises TopicExists, InvalidName.

        Without limits, records are kept for ever. `retention`: so long at least, a timedelta or "7d"; or
        `retention_ms`. `retention_bytes`, `retention_records`: so much of the newest in each partition, as it
        is stored. `max_record_bytes`: the most that a record may have in key, value and headers; it cannot
        raise the nodes' `limits.record_bytes`. A size is a number of bytes, or text such as "10GB".
        `config`: options by name, dotted or not, also Kafka's if they mean the same.

        `cleanup="compact"`: of each key the newest record stays, within the limits. Records younger than
        `min_compaction_lag` all stay; those older than `max_compaction_lag` (7 days) are compacted, however
        few they are. A record without a value deletes its key, and stays for `delete_retention` (a day)
        once it is all that is left of it.

        `key_guards`: writes of other keys do not hold up the conditional writes of tables, nor fail a
        transaction's expect_unchanged(). The leader then decodes each batch of the topic.
        """
        return self._thread.run(
            self._client.create_topic(
                name,
                partitions,
                cleanup=cleanup,
                retention=retention,
                retention_ms=retention_ms,
                retention_bytes=retention_bytes,
                retention_records=retention_records,
                min_compaction_lag=min_compaction_lag,
                max_compaction_lag=max_compaction_lag,
                delete_retention=delete_retention,
                max_record_bytes=max_record_bytes,
                key_guards=key_guards,
                config=config,
            )
        )

    def alter_topic(
        self,
        name: str,
        *,
        cleanup: Cleanup | None = None,
        retention: Duration | None = None,
        retention_ms: int | None = None,
        retention_bytes: int | str | None = None,
        retention_records: int | None = None,
        min_compaction_lag: Duration | None = None,
        max_compaction_lag: Duration | None = None,
        delete_retention: Duration | None = None,
        max_record_bytes: int | str | None = None,
        key_guards: bool | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Change the limits that are given; 0 or "0s": no limit any more. Others: see create_topic().

        What is beyond a new limit can no longer be read within seconds. Raises UnknownTopic.
        """
        return self._thread.run(
            self._client.alter_topic(
                name,
                cleanup=cleanup,
                retention=retention,
                retention_ms=retention_ms,
                retention_bytes=retention_bytes,
                retention_records=retention_records,
                min_compaction_lag=min_compaction_lag,
                max_compaction_lag=max_compaction_lag,
                delete_retention=delete_retention,
                max_record_bytes=max_record_bytes,
                key_guards=key_guards,
                config=config,
            )
        )

    def undo_compaction(self, name: str) -> Topic:
        """Have all records back that the compactions of the last hour have taken out of a topic.

        It is not compacted any more then: alter_topic(name, cleanup="compact") begins again.
        """
        return self._thread.run(self._client.undo_compaction(name))

    def add_partitions(self, name: str, partitions: int, *, force: bool = False) -> Topic:
        """Have a topic consist of so many partitions from now on. Raises UnknownTopic.

        Records with a key may go to another partition than before. Consumer groups read new partitions from
        their first record. `force`: also of a compacted topic, where the older values of such keys stay,
        or of one with key guards.
        """
        return self._thread.run(self._client.add_partitions(name, partitions, force=force))

    def trim_topic(self, name: str, before: Start, *, partition: int | None = None) -> Topic:
        """Delete the records before some place, in one partition or in each. Raises UnknownTopic.

        `before`: anything that a consumer's `start` may be. No one can read them any more, at once.
        """
        return self._thread.run(self._client.trim_topic(name, before, partition=partition))

    def redact(self, name: str, partition: int, offset: int) -> Topic:
        """Hide a record for good, such as a person's data. Raises UnknownTopic, InvalidRequest.

        No node that has heard of it serves the record any more, and its bytes leave the disks soon after. In
        a compacted topic the older records of its key go, too, and `undo_compaction` cannot return to an
        earlier state any more. Backups and other topics may still have the record.
        """
        return self._thread.run(self._client.redact(name, partition, offset))

    def ensure_topic(
        self,
        name: str,
        partitions: int = 1,
        *,
        cleanup: Cleanup | None = None,
        retention: Duration | None = None,
        retention_ms: int | None = None,
        retention_bytes: int | str | None = None,
        retention_records: int | None = None,
        min_compaction_lag: Duration | None = None,
        max_compaction_lag: Duration | None = None,
        delete_retention: Duration | None = None,
        max_record_bytes: int | str | None = None,
        key_guards: bool | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Return the topic, created if there is none; one that is there stays as it is.

        Limits: see create_topic().
        """
        return self._thread.run(
            self._client.ensure_topic(
                name,
                partitions,
                cleanup=cleanup,
                retention=retention,
                retention_ms=retention_ms,
                retention_bytes=retention_bytes,
                retention_records=retention_records,
                min_compaction_lag=min_compaction_lag,
                max_compaction_lag=max_compaction_lag,
                delete_retention=delete_retention,
                max_record_bytes=max_record_bytes,
                key_guards=key_guards,
                config=config,
            )
        )

    def delete_topic(self, name: str) -> None:
        """Delete a topic and its records. Raises UnknownTopic."""
        self._thread.run(self._client.delete_topic(name))

    def describe_topic(self, name: str, *, consistency: Consistency = "session") -> Topic:
        """Return a topic's partitions and offsets. Raises UnknownTopic."""
        return self._thread.run(self._client.describe_topic(name, consistency=consistency))

    def list_topics(self, *, consistency: Consistency = "session") -> list[Topic]:
        """Return all topics, ascending by name."""
        return self._thread.run(self._client.list_topics(consistency=consistency))

    def measure_topic(self, name: str) -> tuple[PartitionMeasure, ...]:
        """Return how much of a topic the asked node stores, and from when to when. Raises UnknownTopic."""
        return self._thread.run(self._client.measure_topic(name))

    def beginning_offsets(self, topic: str, *, consistency: Consistency = "session") -> dict[int, int]:
        """Return each partition's first readable offset."""
        return self._thread.run(self._client.beginning_offsets(topic, consistency=consistency))

    def end_offsets(self, topic: str, *, consistency: Consistency = "session") -> dict[int, int]:
        """Return each partition's offset after the last readable record."""
        return self._thread.run(self._client.end_offsets(topic, consistency=consistency))

    def offsets_for_time(
        self, topic: str, moment: Moment, *, consistency: Consistency = "session"
    ) -> dict[int, int]:
        """Return each partition's first offset appended at or after `moment`, or its end.

        `moment`: a datetime, milliseconds since 1970, or how long ago: a timedelta or "-1h30m".
        """
        return self._thread.run(self._client.offsets_for_time(topic, moment, consistency=consistency))

    def list_groups(self, *, consistency: Consistency = "session") -> list[GroupSummary]:
        """Return all consumer groups, ascending by name."""
        return self._thread.run(self._client.list_groups(consistency=consistency))

    def describe_group(self, name: str, *, consistency: Consistency = "session") -> Group:
        """Return a group's members, offsets, lag and last events. Raises UnknownGroup."""
        return self._thread.run(self._client.describe_group(name, consistency=consistency))

    def seek_group(
        self, name: str, to: Start | Offsets, *, topics: Iterable[str] | None = None
    ) -> dict[TopicPartition, int]:
        """Have a group go on elsewhere, also while it reads; return the new offsets. Raises UnknownGroup.

        `to`: an offset for each (topic, partition), or anything that a consumer's `start` may be, for all
        partitions of the group, or of `topics`. What consumers have in hand now can no longer be committed.
        """
        return self._thread.run(self._client.seek_group(name, to, topics=topics))

    def group_offsets_at(
        self, name: str, to: Start, *, topics: Iterable[str] | None = None
    ) -> dict[TopicPartition, int]:
        """Return where seek_group() would have the group go on. Raises UnknownGroup."""
        return self._thread.run(self._client.group_offsets_at(name, to, topics=topics))

    def commit_offsets(self, group: str, offsets: Offsets) -> None:
        """Set offsets of partitions that no consumer of the group has. The group is made if there is none.

        For programs that choose their partitions themselves. Raises GroupFenced if a consumer has one.
        """
        self._thread.run(self._client.commit_offsets(group, offsets))

    def configure_group(
        self,
        name: str,
        *,
        start: Start | None = None,
        assignor: Assignor | None = None,
        expires_after_ms: int | Literal["default"] | None = None,
        stall_ms: int | None = None,
        max_attempts: int | None = None,
        dead_letters: str | None = None,
        handler_timeout_ms: int | None = None,
        max_in_flight: int | None = None,
        max_per_second: int | None = None,
        max_age_ms: int | None = None,
        weights: Mapping[str, int] | None = None,
    ) -> None:
        """Change the settings that are given. Raises UnknownGroup, UnknownTopic.

        `start`: "earliest", "latest" or a time: where it begins in a partition that it has not read.
        `assignor`: "sticky" moves as little as it can; "range" gives equal partition numbers of several
        topics to one consumer. `expires_after_ms`: deleted if no one uses it for so long; 0: never;
        "default": 30 days, or one if it never had a partition.
        `stall_ms`: others get the partitions of a consumer whose program has asked for no record for so long;
        0, the default: never.

        Of a queue; 0 is the default, or no limit. `max_attempts`: then a record goes to the topic
        `dead_letters` ("": none). `handler_timeout_ms`: for one job, 10 minutes by default. `max_in_flight`:
        jobs in hand, all together. `max_per_second`: jobs given out. `max_age_ms`: older records are left
        out. `weights`: how many jobs of a topic for each one of a topic of weight 1.
        """
        self._thread.run(
            self._client.configure_group(
                name,
                start=start,
                assignor=assignor,
                expires_after_ms=expires_after_ms,
                stall_ms=stall_ms,
                max_attempts=max_attempts,
                dead_letters=dead_letters,
                handler_timeout_ms=handler_timeout_ms,
                max_in_flight=max_in_flight,
                max_per_second=max_per_second,
                max_age_ms=max_age_ms,
                weights=weights,
            )
        )

    def pause_group(self, name: str, for_ms: int | None = None, reason: str = "") -> None:
        """Have a queue give out no jobs, for so long or until resume_group(). Raises UnknownGroup."""
        self._thread.run(self._client.pause_group(name, for_ms, reason))

    def resume_group(self, name: str) -> None:
        """Have a queue go on. Raises UnknownGroup."""
        self._thread.run(self._client.resume_group(name))

    def peek_group(
        self, name: str, which: QueuePart = "ready", *, max_records: int = 10
    ) -> list[QueuedRecord]:
        """Return jobs of a queue that are "ready", "delayed", "in_flight" or "dead", and change nothing.

        Raises UnknownGroup, InvalidRequest if it is no queue.
        """
        return self._thread.run(self._client.peek_group(name, which, max_records=max_records))

    def delete_group(self, name: str) -> None:
        """Delete a group and its offsets. Raises UnknownGroup, GroupNotEmpty."""
        self._thread.run(self._client.delete_group(name))

    @property
    def session_token(self) -> Token:
        """The token of this client's writes: with `after=` it, other clients see them too."""
        return self._client.session_token

    def status(self, *, local: bool = False, node: str = "", timeout_ms: int = 0) -> ClusterStatus:
        """Return the state of every node that answers, or with `local` of the asked one alone.

        Without `node`, another one is asked if the first knows no leader: it may be cut off, or removed.
        """
        return self._thread.run(self._client.status(local=local, node=node, timeout_ms=timeout_ms))

    def use_key(self, key_id: str, *, rewrite: bool = False) -> None:
        """Encrypt new records with this key; "none" ends encryption.

        `rewrite`: also write all stored records again, in the background; status() counts the
        `topics_to_rewrite`. Raises InvalidRequest if a member lacks the key or does not answer.
        """
        self._thread.run(self._client.use_key(key_id, rewrite=rewrite))

    def set_setting(self, key: str, value: str) -> None:
        """Change a setting of the whole cluster, such as "log.retention_age" to "7d". Raises InvalidRequest.

        `value`: as in a configuration file; "none" takes a limit away. With "default" the configurations of
        the nodes count again. settings() shows which settings are `replicated`: those can be changed.

        "log.time" with the value "now" sets the log's time back, as `quorumlog cluster rewind-time` does.
        """
        self._thread.run(self._client.set_setting(key, value))

    def set_sync_policy(self, policy: SyncPolicy) -> None:
        """Deprecated: use `set_setting("log.sync", policy)`. Raises UnknownOption."""
        self._thread.run(self._client.set_sync_policy(policy))

    def list_grants(self, *, consistency: Consistency = "session") -> tuple[Grant, ...]:
        """Return what clients may do by the log, ascending by id; those in the nodes' files count beside."""
        return self._thread.run(self._client.list_grants(consistency=consistency))

    def list_roles(self, *, consistency: Consistency = "session") -> dict[str, Rights]:
        """Return the roles that were made, by name."""
        return self._thread.run(self._client.list_roles(consistency=consistency))

    def grant(
        self,
        clients: str,
        roles: Iterable[str],
        *,
        topics: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        producers: Iterable[str] | None = None,
    ) -> int:
        """Let clients do something; return the grant's id, for revoke(). Raises InvalidRequest.

        `clients`: a pattern for the names in their certificates. `roles`: "produce", "consume", "admin",
        "redact", or a role that was made. `topics`, `groups`, `producers`: patterns; without `topics` it is
        for everything. With the first grant all that is not granted is denied.
        """
        return self._thread.run(
            self._client.grant(clients, roles, topics=topics, groups=groups, producers=producers)
        )

    def revoke(self, grant_id: int, *, last: bool = False) -> None:
        """Take a grant back. Raises InvalidRequest.

        Without any grant, certificates that have no roles may do everything: say if it may be the `last`.
        """
        self._thread.run(self._client.revoke(grant_id, last=last))

    def set_role(
        self,
        name: str,
        roles: Iterable[str],
        *,
        topics: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        producers: Iterable[str] | None = None,
    ) -> None:
        """Make or change a role, which grants can name. Its rights: as for grant(). Raises InvalidRequest."""
        self._thread.run(
            self._client.set_role(name, roles, topics=topics, groups=groups, producers=producers)
        )

    def delete_role(self, name: str) -> None:
        """Remove a role that no grant names any more. Raises InvalidRequest."""
        self._thread.run(self._client.delete_role(name))

    def list_users(self, *, consistency: Consistency = "session") -> tuple[User, ...]:
        """Return the users, ascending by name."""
        return self._thread.run(self._client.list_users(consistency=consistency))

    def set_password(self, name: str, password: str) -> None:
        """Create a user, or replace its password or token. It may do nothing until a grant names it.

        The password needs at least 12 characters. Only SCRAM verifiers of it are sent. Raises UnknownOption.
        """
        self._thread.run(self._client.set_password(name, password))

    def issue_token(self, name: str, *, expires_after: str | dt.timedelta | None = None) -> str:
        """As set_password(), with a new random token. Returns the token; the cluster cannot show it again.

        `expires_after`: such as "30d"; then the token stops working, also on open connections. None: never.
        """
        return self._thread.run(self._client.issue_token(name, expires_after=expires_after))

    def delete_user(self, name: str) -> None:
        """Remove a user; its streams end at their next message. Its grants stay. Raises InvalidRequest."""
        self._thread.run(self._client.delete_user(name))

    def check_access(
        self, role: str = "", *, client: str = "", topic: str = "", group: str = "", producer: str = ""
    ) -> AccessCheck:
        """Say whether a client may do something, and why; by default this one.

        Without topic, group or producer: for everything. Without `role`: which roles it has for anything.
        """
        return self._thread.run(
            self._client.check_access(role, client=client, topic=topic, group=group, producer=producer)
        )

    def diagnose(self, node: str) -> Diagnosis:
        """Return what a node, given by id or address, knows of itself: its last log lines, its files."""
        return self._thread.run(self._client.diagnose(node))

    def settings(self, node: str = "") -> tuple[Setting, ...]:
        """Return the settings of the cluster, then those of a node, given by id or address, or of any."""
        return self._thread.run(self._client.settings(node))

    def sum_segments(
        self, node: str, *, bytes_per_second: int = 0, through_index: int = 0
    ) -> list[SegmentSum]:
        """Have one node, given by id or address, read, verify and sum up its sealed segments.

        The node reads at that rate; 0 leaves it to the node. It takes as long as it takes, if the node says
        meanwhile that it is awake; else Timeout or ConnectionFailed is raised. With `through_index` the
        entries up to that one count, also those of a segment that is not sealed.
        """
        return self._thread.run(
            self._client.sum_segments(node, bytes_per_second=bytes_per_second, through_index=through_index)
        )

    def compare_replicas(self, *, bytes_per_second: int = 0) -> Comparison:
        """Have every node sum up its sealed segments, one node after the other, and compare them.

        Each reads at that rate; 0 leaves it to the node. Damage and silence are part of the answer.
        """
        return self._thread.run(self._client.compare_replicas(bytes_per_second=bytes_per_second))

    def check_health(self, service: str = "", *, node: str = "", timeout_ms: int = 3_000) -> bool:
        """Ask a node, given by id or address (or any), whether it serves: by the gRPC health protocol.

        `service`: "" serves reads; "leader" leads; "voter" counts in elections; "intact" has nothing damaged.
        Raises UnknownOption if there is no such service, ConnectionFailed or Timeout if the node is silent.
        """
        return self._thread.run(self._client.check_health(service, node=node, timeout_ms=timeout_ms))

    def upgrade(self, level: int = 0) -> int:
        """Raise the log's feature level, and return it; 0: as far as all members know.

        It never falls again. Raises Unsupported, with the nodes that run an older version or do not answer.
        """
        return self._thread.run(self._client.upgrade(level))

    def members(self) -> tuple[Member, ...]:
        """Return the members, ascending by node id, as the leader has them."""
        return self._thread.run(self._client.members())

    def add_member(self, node_id: str, peer_address: str, *, timeout_ms: int = 60_000) -> tuple[Member, ...]:
        """Add a node, wait until it is a full member, and return the members.

        It is a learner until it has caught up. Raises MembershipRefused; OutcomeUnknown if it has not by
        then: it goes on by itself, and a repeated call waits for it.
        """
        return self._thread.run(self._client.add_member(node_id, peer_address, timeout_ms=timeout_ms))

    def remove_member(self, node_id: str, *, timeout_ms: int = 30_000) -> tuple[Member, ...]:
        """Remove a node and return the members that are left. One that leads hands over first.

        Raises UnknownNode, MembershipRefused, TransferFailed, OutcomeUnknown.
        """
        return self._thread.run(self._client.remove_member(node_id, timeout_ms=timeout_ms))

    def set_member_address(
        self, node_id: str, peer_address: str, *, timeout_ms: int = 30_000
    ) -> tuple[Member, ...]:
        """Change the address at which the other nodes connect to a member, and return the members.

        Start the node at the new address first. Raises UnknownNode, MembershipRefused, OutcomeUnknown.
        """
        return self._thread.run(self._client.set_member_address(node_id, peer_address, timeout_ms=timeout_ms))

    def transfer_leadership(self, target: str = "", *, timeout_ms: int = 0) -> str:
        """Hand leadership to a node, or without `target` to the most advanced follower; return the leader.

        Writes wait meanwhile, so `timeout_ms` is short: 2 s if it is 0. Raises UnknownNode,
        TransferFailed.
        """
        return self._thread.run(self._client.transfer_leadership(target, timeout_ms=timeout_ms))

    def check_stop(self, node_id: str) -> StopCheck:
        """Ask the leader whether the cluster would go on without this node. Raises UnknownNode."""
        return self._thread.run(self._client.check_stop(node_id))

    def set_quota(
        self,
        clients: str,
        *,
        produce_bytes_per_s: int = 0,
        consume_bytes_per_s: int = 0,
        requests_per_s: int = 0,
        max_groups: int = 0,
        max_members: int = 0,
    ) -> None:
        """Limit what each of some clients may do; 0: no limit, all 0: no quota.

        `clients`: a pattern for the names in their certificates, "billing-*", or for the addresses of those
        without one, "ipv4:10.0.0.*". If several fit, the lowest limit counts. A client that writes, reads or
        asks more in a second has to wait. `max_groups`: consumer groups that it has made, `max_members`:
        consumers that it has in groups; both only for clients with a certificate.
        """
        self._thread.run(
            self._client.set_quota(
                clients,
                produce_bytes_per_s=produce_bytes_per_s,
                consume_bytes_per_s=consume_bytes_per_s,
                requests_per_s=requests_per_s,
                max_groups=max_groups,
                max_members=max_members,
            )
        )

    def list_quotas(self, *, consistency: Consistency = "session") -> list[Quota]:
        """Return all quotas, ascending by their clients."""
        return self._thread.run(self._client.list_quotas(consistency=consistency))

    def list_producers(self, *, consistency: Consistency = "session") -> list[NamedProducer]:
        """Return the names of outboxes and their marks, ascending by name."""
        return self._thread.run(self._client.list_producers(consistency=consistency))

    def forget_producer(self, name: str) -> None:
        """Forget the name of an outbox and its mark: the next one starts from nothing.

        Raises UnknownProducer.
        """
        self._thread.run(self._client.forget_producer(name))
