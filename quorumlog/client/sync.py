"""Client and the other blocking classes, for programs without asyncio.

They run the asynchronous classes on a background event loop thread, so sending and fetching continue while
the program does other work. All methods may be called from any thread.

Generated from the asynchronous classes and sync.py.in by `make generate`.
"""

from __future__ import annotations

import datetime as dt
import os
import re
import time
import weakref
from collections.abc import (
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import contextmanager, suppress
from functools import partial
from types import TracebackType
from typing import Any, Generic, Literal, Protocol, TypeVar, cast, overload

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
    Topic,
)
from quorumlog.client.admin.describe_groups import (
    Assignor,
    Group,
    GroupSummary,
)
from quorumlog.client.admin.slips import WaitingJobs
from quorumlog.client.admin.tiering import OffsetRange, TieringStatus
from quorumlog.client.admin.topic_limits import Cleanup
from quorumlog.client.admin.trims import TrimPlan
from quorumlog.client.aio import AsyncClient, connection_of
from quorumlog.client.arrow.options import OnError, Values
from quorumlog.client.arrow.ranges import Bound
from quorumlog.client.arrow.scan import Scan
from quorumlog.client.base import arguments, forking
from quorumlog.client.base.access import AccessCheck, Grant, Rights, User
from quorumlog.client.base.arguments import (
    Duration,
    HeadersArgument,
    Timestamp,
    function,
)
from quorumlog.client.base.callback_lock import serializer_scope
from quorumlog.client.base.callback_thread import CallbackThread
from quorumlog.client.base.errors import (
    ClientClosed,
    DeliveryTimeout,
    GuardFailed,
    OutcomeUnknown,
    QuorumlogError,
    Timeout,
)
from quorumlog.client.base.log_relay import log_relay
from quorumlog.client.base.loop_thread import LoopThread, NextThread
from quorumlog.client.base.metadata import BatchMetadata, RecordMetadata
from quorumlog.client.base.records import K, Record, RecordBatch, V
from quorumlog.client.base.surface import Surface, shorten
from quorumlog.client.base.table_entry import TableEntry
from quorumlog.client.base.topic_partition import Offsets, TopicPartition
from quorumlog.client.base.wait_limit import WaitLimit
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.endpoints import Route
from quorumlog.client.connection.tls import Tls
from quorumlog.client.consumer.consumer import WAIT_MS, AsyncConsumer, count_of
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.evidence import (
    Loop,
    LoopRef,
)
from quorumlog.client.consumer.group.options import Commit, OffsetStore, OnPartitions
from quorumlog.client.consumer.group.subscription import TopicChoice
from quorumlog.client.consumer.options import After, Consistency, End
from quorumlog.client.consumer.starts import (
    Moment,
    Start,
)
from quorumlog.client.producer.deliveries import (
    BatchDelivery,
    Delivery,
    OnDelivery,
)
from quorumlog.client.producer.frame.write import Binary, Frame
from quorumlog.client.producer.inbox import Inbox
from quorumlog.client.producer.outgoing import ProducerRecord, checked_end
from quorumlog.client.producer.partitioner import Partitioner
from quorumlog.client.producer.producer import ABORT_FLUSH_S, AsyncProducer
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.queue.queue import AsyncQueue
from quorumlog.client.queue.view import QueuedRecord, QueuePart
from quorumlog.client.reads.key_consumer import AsyncKeyConsumer
from quorumlog.client.reads.key_paging import KeyPage
from quorumlog.client.reads.paging import OffsetRead, RecordPage
from quorumlog.client.table.changes import Changes
from quorumlog.client.table.follower import Found
from quorumlog.client.table.table import AsyncTable
from quorumlog.client.transaction.commit import TransactionResult
from quorumlog.client.transaction.conditional_append import conditional_content
from quorumlog.client.transaction.handling import Handler
from quorumlog.client.transaction.newest import Newest
from quorumlog.client.transaction.outbox import DELIVERY_TIMEOUT_MS, AsyncOutbox
from quorumlog.client.transaction.processor import AsyncProcessor, ProcessorBatch
from quorumlog.client.transaction.transaction import AsyncTransaction
from quorumlog.proto.protocol import (
    DEFAULT_SERVERS,
    MIB,
    RECORD_BYTES_MAX,
)
from quorumlog.proto.tasks import spawn
from quorumlog.proto.token import Token

# Iteration takes this many records at once, because a call into the event loop's thread costs about 50 us.
_AT_ONCE = 1000

# Backpressure: submit() waits while this many batches are waiting for on_delivery.
_CALLBACK_BACKLOG_MAX = 100

_Metadata = TypeVar("_Metadata")


class _Twin(Protocol):
    @property
    def _connection(self) -> Connection: ...


def _timeout_ms(twin: _Twin, given: object = None) -> float:
    if isinstance(given, int | float) and given > 0:  # the call itself rejects invalid values
        return given
    return twin._connection.options.request_timeout_ms


def _read(twin: _Twin, timeout_ms: int | None = None) -> WaitLimit:
    return WaitLimit(_timeout_ms(twin, timeout_ms), Timeout)


def _write(twin: _Twin, timeout_ms: int | None = None) -> WaitLimit:
    return WaitLimit(_timeout_ms(twin, timeout_ms), OutcomeUnknown)


def _reads(twin: _Twin) -> WaitLimit:
    return WaitLimit(_timeout_ms(twin), Timeout, has_steps=True)


def _writes(twin: _Twin) -> WaitLimit:
    return WaitLimit(_timeout_ms(twin), OutcomeUnknown, has_steps=True)


def _must_run(twin: _Twin) -> WaitLimit:
    """Return the limit for closing, and for an outbox's row, which a later row would otherwise skip."""
    return WaitLimit(_timeout_ms(twin), OutcomeUnknown, has_steps=True, must_run=True)


async def _delivered(
    submit: Callable[..., Awaitable[Iterable[Awaitable[_Metadata]]]], *given: object
) -> list[_Metadata]:
    return [await delivery for delivery in await submit(*given)]


def _is_renewed(twin: AsyncClient | AsyncProducer[Any, Any] | AsyncQueue[Any, Any]) -> bool:
    """Return whether an object works in this forked child."""
    twin._after_fork()
    return not twin._connection.is_beyond_closing


class Producer(Surface, Generic[K, V], written_out=("submit",)):
    """Sends records. Create it with Client.producer(); leaving its `with` block flushes it.

        metadata = producer.send("orders", b"value")     # waits for the acknowledgement
        delivery = producer.submit("orders", b"value")   # only buffers; see flush()

    The records of each partition stay in order. The producer is idempotent by default: its own retries never
    append a record twice. Sending a record again yourself after an unknown outcome can duplicate it.
    """

    def __init__(self, thread: LoopThread, producer: AsyncProducer[K, V]) -> None:
        self._thread = thread
        self._producer = producer
        self._inbox = Inbox(thread, producer)
        self._bulk_limit = self._inbox.limit._replace(has_steps=True)
        self._callbacks = producer._completions.callbacks = CallbackThread("quorumlog-on-delivery")
        forking.renew_in_children(self)

    def _after_fork(self) -> None:
        if _is_renewed(self._producer):
            self._thread, self._inbox = NextThread.of(self), Inbox(None, self._producer)

    def __repr__(self) -> str:
        return repr(self._producer).replace(AsyncProducer.__name__, type(self).__name__, 1)

    def __enter__(self) -> Producer[K, V]:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with _then_callbacks([self._callbacks], error):
            self._thread.end(self._producer.__aexit__(kind, error, trace), _must_run(self._producer))

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        expected_end: int | None = None,
        *,
        topic_id: int | None = None,
    ) -> RecordMetadata:
        """Send a record, wait for its acknowledgement, and return its metadata.

        `value`: None writes a tombstone.
        `partition`: by default the key's murmur2 hash selects it, as in Kafka. Records without a key go to
        one partition at a time.
        `timestamp_ms`: milliseconds since the Unix epoch, or a datetime. The default is the current time.
        `expected_end`: append the record only if it gets this offset in `partition`, or raise GuardFailed.
        `topic_id`: with `expected_end`, raise TopicReplaced if the topic has been recreated since it had this
        id. Otherwise the condition can hold in the new topic by chance.
        Raises InvalidRequest (such as UnknownTopic or RecordTooLarge), TypeError, BufferTimeout,
        EncodingFailed, or DeliveryTimeout, whose `outcome_unknown` says whether the record may have been
        appended.
        """
        if not (is_ready := self._thread.is_ready):
            self._thread.check_process()
        record = self._producer._checks.record(value, key, headers, partition, timestamp_ms)
        try:
            if is_ready and expected_end is None and topic_id is None:
                metadata = self._inbox.send(topic, record)
            else:
                end = checked_end(expected_end, partition, topic_id)
                metadata = self._thread.call(
                    self._producer._intake.send, topic, record, end, limit=self._inbox.limit
                )
        except QuorumlogError:
            self._callbacks.wait()
            raise
        self._callbacks.wait()
        return metadata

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
        """Buffer a record and return its Delivery. This waits for buffer space, not for the acknowledgement.

        If the delivery fails and nobody has requested its result, flush() or close() raises the error. The
        arguments are those of send(); for `on_delivery`, see client.producer().
        """
        try:
            is_ready = self._thread.is_ready
            if not is_ready or len(self._callbacks.backlog) > _CALLBACK_BACKLOG_MAX:
                _before_submit(self)
            if on_delivery is not None:
                function("on_delivery", on_delivery)
            record = self._producer._checks.record(value, key, headers, partition, timestamp_ms)
            if not is_ready:
                return self._thread.call(
                    self._inbox.submit_on_loop, topic, record, on_delivery, limit=self._inbox.limit
                )
            return self._inbox.submit(topic, record, on_delivery)
        except Exception as error:
            shorten(error)
            raise

    def send_many(
        self,
        topic: str,
        values: Sequence[V],
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
    ) -> list[BatchMetadata]:
        """Send many values in order, and return the metadata of their batches once all are acknowledged.

        This is the fastest way to send. Without `partition`, batches rotate through the partitions. Use
        send_records() for keys, headers, individual timestamps or trace propagation, and send_frame() for a
        DataFrame.
        """
        _before_submit(self)
        given = topic, self._producer._checks.values(values), partition, timestamp_ms
        with _then_callbacks([self._callbacks]):
            return self._thread.run(
                _delivered(self._producer._bulk_intake.submit_values, *given), self._bulk_limit
            )

    def submit_many(
        self,
        topic: str,
        values: Sequence[V],
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        accepted: list[BatchDelivery] | None = None,
    ) -> list[BatchDelivery]:
        """Buffer values as send_many() does, and return their deliveries without waiting for them.

        If any value is invalid, none is buffered. `accepted` is a list to which each delivery is appended as
        soon as its values are buffered, so that you know them even if this call fails or is cancelled.
        """
        _before_submit(self)
        given = topic, self._producer._checks.values(values), partition, timestamp_ms
        return self._thread.call(
            self._producer._bulk_intake.submit_values, *given, accepted, limit=self._bulk_limit
        )

    def send_records(self, topic: str, records: Iterable[ProducerRecord[K, V]]) -> list[RecordMetadata]:
        """Send ProducerRecord tuples in order, and return their metadata once all are acknowledged."""
        _before_submit(self)
        checked = self._producer._checks.records(records)
        with _then_callbacks([self._callbacks]):
            return self._thread.run(
                _delivered(self._producer._bulk_intake.submit_records, topic, checked), self._bulk_limit
            )

    def submit_records(
        self,
        topic: str,
        records: Iterable[ProducerRecord[K, V]],
        *,
        accepted: list[Delivery] | None = None,
    ) -> list[Delivery]:
        """Buffer records as send_records() does, and return their deliveries without waiting for them.

        If any record is invalid, none is buffered. For `accepted`, see submit_many().
        """
        _before_submit(self)
        checked = self._producer._checks.records(records)
        return self._thread.call(
            self._producer._bulk_intake.submit_records, topic, checked, accepted, limit=self._bulk_limit
        )

    def send_frame(
        self,
        topic: str,
        frame: Frame,
        *,
        key: str | None = None,
        timestamp: str | None = None,
        binary: Binary = "refuse",
        accepted: list[Delivery] | None = None,
    ) -> list[BatchMetadata]:
        """Send each row of a table as a JSON object, and return the metadata of the acknowledged batches.

        `frame`: anything with `__arrow_c_stream__`, such as a DataFrame; this needs the `arrow` extra.
        UUIDs become text, and times become ISO 8601 text. A pandas index is a column if it has a name. A
        column whose values would change, such as one with infinity or with mixed types, is refused by its
        name. So is a `value_serializer` other than a plain JsonSerializer(). NaN is refused too, but becomes
        null in a pandas DataFrame, or with JsonSerializer(nan_as_null=True).
        `key`: a column of text, UUIDs, integers or bytes. Without a `key_serializer`, integers become decimal
        text. The column also stays in the object, unless it is binary and `binary` is "refuse".
        `binary`: "refuse" binary columns other than the key, or write them as "base64" text.
        `timestamp`: a column of times (local time if naive), or of milliseconds since the Unix epoch.
        `accepted`: a list to which the Delivery of each buffered row is appended, in the frame's order.

        The call is not atomic. After an error, the first `error.metadata["rows_stored"]` rows are stored, and
        none after the first `"rows_sent"`. `accepted` has the outcome of each row, also after a cancellation.
        """
        _before_submit(self)
        write = self._producer._bulk_intake.frame_write(topic, accepted)
        with _then_callbacks([self._callbacks]):
            try:
                # A database cursor may need this thread.
                for chunk in write.chunks(frame, key, timestamp, binary):
                    self._thread.call(write.add, chunk, limit=self._bulk_limit)
                    _before_submit(self)
            except Exception as error:  # noqa: BLE001 - finish() raises it
                return self._thread.call(write.finish, error, limit=self._bulk_limit)
            return self._thread.call(write.finish, limit=self._bulk_limit)

    def flush(self, timeout_ms: int | None = None) -> None:
        """Wait until all records buffered so far are acknowledged.

        Raises DeliveryFailed if a delivery has failed since the last flush and nobody has requested its
        result. Raises DeliveryTimeout after `timeout_ms`; the remaining records stay in flight.
        """
        wait_s = None if timeout_ms is None else arguments.timeout_s(timeout_ms)
        limit = self._inbox.limit
        if wait_s is not None:
            limit = limit._replace(timeout_ms=wait_s * 1000)
        with _then_callbacks([self._callbacks], within_s=wait_s):
            self._thread.run(self._producer.flush(timeout_ms), limit)

    def close(self) -> None:
        """Flush and close the producer. Raises the errors of flush()."""
        with _then_callbacks([self._callbacks]):
            self._thread.end(self._producer.close(), _must_run(self._producer))

    @property
    def pending(self) -> int:
        """The number of records that are buffered or in flight."""
        self._inbox.settle()
        return self._producer.pending


def _before_submit(producer: Producer[Any, Any]) -> None:
    forking.notice_fork()
    producer._thread.check_process()
    if len(producer._callbacks.backlog) > _CALLBACK_BACKLOG_MAX:
        producer._callbacks.wait()


@contextmanager
def _then_callbacks(
    threads: Iterable[CallbackThread], error: BaseException | None = None, within_s: float | None = None
) -> Iterator[None]:
    """After the block, wait for pending on_delivery callbacks: briefly after `error`, never after Ctrl-C."""
    within_s = within_s if error is None else ABORT_FLUSH_S
    began_s = time.monotonic()
    try:
        yield
    except BaseException as raised:
        if not isinstance(raised, QuorumlogError):
            threads = ()
        raise
    finally:
        spent_s = time.monotonic() - began_s if error is None else 0.0
        for thread in threads:
            thread.wait(None if within_s is None else within_s - spent_s)


def _callbacks_of(client: AsyncClient) -> list[CallbackThread]:
    producers = list(connection_of(client).producers)
    threads = [each._completions.callbacks for each in producers if isinstance(each, AsyncProducer)]
    return [each for each in threads if each is not None]


class Consumer(Surface, Generic[K, V], written_out=("getone", "getmany", "getbatch")):
    """Reads the records of each partition in offset order. Create it with Client.consumer().

        for record in consumer:
            ...

    It prefetches until its `with` block ends, it is closed, or it is garbage-collected. Several threads may
    share it if all read records or all read batches; each record goes to one thread. Use a group's consumer
    from one thread only, or it would commit records that another thread is still processing.

    Methods such as pause() default to all assigned partitions. For the errors, see AsyncConsumer.
    """

    def __init__(self, thread: LoopThread, consumer: AsyncConsumer[K, V]) -> None:
        self._thread = thread
        self._consumer = consumer
        self._handover = consumer._core.handover
        self._evidence = self._handover.evidence
        self._loop: LoopRef | None = None  # see _RecordLoop
        weakref.finalize(self, _let_go, thread, consumer).atexit = False
        forking.renew_in_children(self)

    def _after_fork(self) -> None:
        self._handover.records.clear()  # they are the parent's; a read then raises ForkedClient

    def __repr__(self) -> str:
        return repr(self._consumer).replace(AsyncConsumer.__name__, type(self).__name__, 1)

    def __enter__(self) -> Consumer[K, V]:
        try:
            self._thread.run(self._consumer.start(), _reads(self._consumer))
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._consumer.__aexit__(kind, error, trace), _must_run(self._consumer))

    def __iter__(self) -> Iterator[Record[K, V]]:
        forking.notice_fork()
        return self if self._consumer._options.group is None else _RecordLoop(self)

    def __next__(self) -> Record[K, V]:
        if self._loop is not None and self._evidence.loop is not self._loop:
            self._evidence.change_loop(self._loop)
        while True:
            try:
                if not self._evidence.needs_check:
                    for record in self._handover.unread:
                        return record
            except IndexError:  # none is queued
                pass
            try:
                has_more = self._thread.call(self._consumer._hand_over, _AT_ONCE)
            except QuorumlogError as error:
                shorten(error)
                raise
            if not has_more:
                raise StopIteration

    def _batches(self, merged: bool) -> Iterator[RecordBatch]:
        while (batch := self.getbatch(merged=merged)) is not None:
            yield batch

    def start(self) -> None:
        """Resolve the start offsets and begin fetching. The first read calls this if you do not."""
        self._thread.run(self._consumer.start(), _reads(self._consumer))

    def subscribe(self, topics: TopicChoice | Iterable[TopicChoice]) -> None:
        """Replace the subscription with these topics. Partitions that remain keep their positions.

        Raises UnknownTopic and leaves the subscription unchanged if a topic does not exist.
        """
        self._thread.run(self._consumer.subscribe(topics), _reads(self._consumer))

    def close(self) -> None:
        """Close the consumer. In a group, first commit the records that are known to be processed.

        The last record or batch that you received is redelivered, unless you have called commit(). The same
        applies at the end of a `with` block, which raises UncommittedRecords if you have looped over that
        whole batch.
        """
        self._thread.end(self._consumer.close(), _must_run(self._consumer))

    def getone(self) -> Record[K, V]:
        """Wait for the next record and return it. Raises ClientClosed once the consumer has reached `end`."""
        if not forking.same_process[0]:
            forking.notice_fork()
        for record in iter(self.__next__, None):
            return record
        raise ClientClosed("the consumer has reached its end offsets")

    def getmany(self, timeout_ms: int | None = None, max_records: int = 500) -> list[Record[K, V]]:
        """Return up to `max_records` records, or [] if none arrives within `timeout_ms`.

        The default timeout is 500 ms. With 0, the call returns only records that are already fetched.
        """
        count = count_of(max_records)
        is_ready = self._handover.records and not self._evidence.needs_check
        if not is_ready or self._consumer._closed or self._thread.is_inherited:
            ahead = count * max(1, _AT_ONCE // count) if self._consumer._may_read_ahead else count
            wait_ms = WAIT_MS if timeout_ms is None else timeout_ms
            self._thread.call(self._consumer._hand_over, ahead, wait_ms, limit=_reads(self._consumer))
        return self._handover.give_records(count)

    def getbatch(self, timeout_ms: int | None = None, *, merged: bool = False) -> RecordBatch | None:
        """Return the next RecordBatch, or None at `end` or if none arrives within `timeout_ms`.

        Keys and values in a batch are bytes: deserializers are not applied. For `merged`, see batches().
        """
        limit = None if timeout_ms is None else _reads(self._consumer)
        while self._thread.call(self._consumer._hand_over, None, timeout_ms, merged, limit=limit):
            if (batch := self._handover.give_batch()) is not None:
                return batch
        return None

    def batches(self, *, merged: bool = False) -> Iterator[RecordBatch]:
        """Iterate over RecordBatch objects, one for each batch that was produced.

        `merged`: keep small batches together if the node has merged them. This is the fastest way to read.
        The records of a batch can then differ in their `append_times_ms`.
        """
        batches = self._batches(merged)
        if self._consumer._options.group is None:
            return batches
        return Loop(self._evidence, batches.__next__, is_resumable=True)

    def assignment(self) -> list[TopicPartition]:
        """Return the assigned (topic, partition) pairs."""
        return self._thread.run(self._consumer.assignment(), _read(self._consumer))

    def assign(self, partitions: Iterable[tuple[str, int]]) -> None:
        """Replace the assignment with these (topic, partition) pairs. Not available in a consumer group.

        Partitions that remain keep their positions, and new ones begin at `start`. After UnknownTopic or
        UnknownPartition, the assignment is unchanged.
        """
        self._thread.run(self._consumer.assign(partitions), _reads(self._consumer))

    def position(self, topic: str, partition: int) -> int:
        """Return the offset of the next record that the consumer will return.

        When a reverse consumer has finished, this is the last offset it read minus one, which can be -1.
        """
        with suppress(IndexError):  # usually the next record tells it, without waiting for the loop
            record = self._handover.records[0]
            is_next = type(partition) is int and record.partition == partition and record.topic == topic
            if is_next and self._thread.is_ready and not self._consumer._closed:
                return record.offset
        return self._thread.run(self._consumer.position(topic, partition), _read(self._consumer))

    def highwater(self, topic: str, partition: int) -> int:
        """Return the high watermark that the replica last reported, or 0 before its first response."""
        return self._thread.run(self._consumer.highwater(topic, partition), _read(self._consumer))

    @property
    def finished(self) -> bool:
        """Whether every record before `end` has been returned. It is always False without an `end`."""
        return self._consumer.finished

    def seek(self, topic: str, partition: int, offset: Start) -> None:
        """Move to an offset, "earliest", "latest", -N (the last N records), a datetime or an age ("-1h").

        With `reverse=True`, a numeric offset is inclusive: that record is read next. The other forms are
        exclusive, so "latest" reads the last record next.
        """
        self._thread.run(self._consumer.seek(topic, partition, offset), _read(self._consumer))

    def seek_to_beginning(self, *partitions: tuple[str, int]) -> None:
        """Move to the first readable record of each partition."""
        self._thread.run(self._consumer.seek_to_beginning(*partitions), _read(self._consumer))

    def seek_to_end(self, *partitions: tuple[str, int]) -> None:
        """Move to the offset after the last readable record of each partition."""
        self._thread.run(self._consumer.seek_to_end(*partitions), _read(self._consumer))

    def pause(self, *partitions: tuple[str, int]) -> None:
        """Stop returning records of these partitions until resume(). None are buffered meanwhile."""
        self._thread.run(self._consumer.pause(*partitions), _read(self._consumer))

    def resume(self, *partitions: tuple[str, int]) -> None:
        """Resume paused partitions at their next record."""
        self._thread.run(self._consumer.resume(*partitions), _read(self._consumer))

    def paused(self) -> list[TopicPartition]:
        """Return the paused partitions."""
        return self._thread.run(self._consumer.paused(), _read(self._consumer))

    def commit(self, offsets: Offsets | None = None) -> None:
        """Commit all records returned so far, or `offsets`, which maps partitions to the next offset to read.

        Raises GroupFenced if one of the partitions has been reassigned to another consumer.
        """
        self._thread.run(self._consumer.commit(offsets), _write(self._consumer))

    def redeliver(self) -> None:
        """Have the last record or batch that you received delivered again, because it is not processed.

        If you have left a loop over the batch, it is redelivered from the record at which you left. Records
        that you have committed are not redelivered. With an offset store, all that it lacks are.
        """
        self._thread.run(self._consumer.redeliver(), _read(self._consumer))

    def committed(self, *partitions: tuple[str, int]) -> dict[TopicPartition, int | None]:
        """Return the group's committed offset for each partition, assigned or not; None if it has none."""
        return self._thread.run(self._consumer.committed(*partitions), _read(self._consumer))

    def beginning_offsets(self, *partitions: tuple[str, int]) -> dict[TopicPartition, int]:
        """Return the first readable offset of each partition."""
        return self._thread.run(self._consumer.beginning_offsets(*partitions), _read(self._consumer))

    def end_offsets(self, *partitions: tuple[str, int]) -> dict[TopicPartition, int]:
        """Return the offset after the last readable record of each partition."""
        return self._thread.run(self._consumer.end_offsets(*partitions), _read(self._consumer))

    def offsets_for_times(
        self, times: Mapping[TopicPartition, Moment] | Mapping[tuple[str, int], Moment]
    ) -> dict[TopicPartition, int]:
        """Return each partition's first offset appended at or after its time, or else its end offset.

        A time is a datetime, milliseconds since the Unix epoch, or an age such as "-1h30m" or a timedelta.
        """
        return self._thread.run(self._consumer.offsets_for_times(times), _read(self._consumer))


class _RecordLoop(Generic[K, V]):
    """The iterator of a loop over a group's records. A further loop over it, as by islice(), continues it.

    It runs the consumer's own __next__(), because a call around that could lose a record to Ctrl-C.
    """

    __next__ = cast(Any, Consumer.__next__)

    def __init__(self, owner: Consumer[K, V]) -> None:
        self._owner = owner  # keeps it from being collected, and so closed
        self._thread, self._consumer = owner._thread, owner._consumer
        self._handover, self._evidence = owner._handover, owner._evidence
        self._loop = self._evidence.watch(self)

    def __iter__(self) -> Iterator[Record[K, V]]:
        return self


class KeyConsumer(Surface, Generic[K, V], written_out=("getone", "getmany")):
    """Reads the records of one key in the order of the log. Create it with Client.consumer(key=...).

        with client.consumer("chats", key=b"room-7", start=-50) as consumer:
            for record in consumer:
                ...

    A node sends it only this key's records. It continues on another replica if that node fails. Reads raise
    UnknownTopic, OffsetOutOfRange if offsets that it had not passed were trimmed, DeletesMissed, DataDamaged,
    or ConnectionFailed if no node responds. After DeserializationFailed, the next read skips the record.
    """

    def __init__(self, thread: LoopThread, consumer: AsyncKeyConsumer[K, V]) -> None:
        self._thread = thread
        self._consumer = consumer
        weakref.finalize(self, _let_go, thread, consumer).atexit = False
        forking.renew_in_children(self)

    def _after_fork(self) -> None:
        self._consumer._withdraw()  # they are the parent's; a read then raises ForkedClient

    def __repr__(self) -> str:
        return repr(self._consumer).replace(AsyncKeyConsumer.__name__, type(self).__name__, 1)

    def __enter__(self) -> KeyConsumer[K, V]:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __iter__(self) -> Iterator[Record[K, V]]:
        forking.notice_fork()
        return self

    def __next__(self) -> Record[K, V]:
        while True:
            try:
                for record in self._consumer._run.handover.unread:
                    return record
            except IndexError:  # none is queued
                pass
            try:
                has_more = self._thread.call(self._consumer._hand_over, None)
            except QuorumlogError as error:
                shorten(error)
                raise
            if not has_more:
                raise StopIteration

    def start(self) -> None:
        """Fix the start and the end. Entering the block or the first read calls this if you do not."""
        self._thread.run(self._consumer.start(), _reads(self._consumer))

    def close(self) -> None:
        """Close the consumer. Its `cursor` stays valid."""
        self._thread.end(self._consumer.close(), _must_run(self._consumer))

    @property
    def cursor(self) -> str | None:
        """The position after the last record that was returned. Pass it as `cursor` to resume there.

        It can be None until the first record is returned; then pass the same `start` again, too.
        """
        return self._consumer.cursor

    @property
    def finished(self) -> bool:
        """Whether every record before the end has been returned. It is always False while following."""
        return self._consumer.finished

    def getone(self) -> Record[K, V]:
        """Wait for the next record and return it. Raises ClientClosed at the consumer's end."""
        forking.notice_fork()
        for record in iter(self.__next__, None):
            return record
        raise ClientClosed("the consumer has reached its end")

    def getmany(self, timeout_ms: int | None = None, max_records: int = 500) -> list[Record[K, V]]:
        """Return up to `max_records` records, or [] if none arrives within `timeout_ms`.

        The default timeout is 500 ms. With 0, the call returns only records that are already fetched.
        """
        forking.notice_fork()
        count, wait_ms = count_of(max_records), WAIT_MS if timeout_ms is None else timeout_ms
        if not self._consumer._run.handover.records:
            self._thread.call(self._consumer._hand_over, wait_ms, limit=_reads(self._consumer))
        return self._consumer._run.handover.give_records(count)


def _let_go(
    thread: LoopThread, consumer: AsyncConsumer[Any, Any] | AsyncKeyConsumer[Any, Any] | AsyncQueue[Any, Any]
) -> None:
    """Close a consumer that was garbage-collected. Its last record does not count as processed."""
    if consumer._needs_closing and not thread.is_inherited:
        thread.begin(consumer._end())


class Transaction(Surface, Generic[K, V]):
    """An atomic write to several partitions. Create it with Client.transaction().

        with client.transaction() as tx:
            tx.send("orders", b"...", key=b"17")
            tx.send("invoices", b"...", key=b"17")
        print(tx.result.records)

    Leaving the block commits the transaction exactly once; an exception in the block sends nothing. On every
    node, the records become readable together.
    """

    def __init__(self, thread: LoopThread, transaction: AsyncTransaction[K, V]) -> None:
        self._thread = thread
        self._transaction = transaction

    def __repr__(self) -> str:
        return repr(self._transaction).replace(AsyncTransaction.__name__, type(self).__name__, 1)

    def __enter__(self) -> Transaction[K, V]:
        self._thread.run(
            self._transaction.__aenter__(), _read(self._transaction, self._transaction._timeout_ms)
        )
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        limit = None  # a consumer must not read on before the loop has committed or rewound it
        if self._transaction._consumed is None:
            limit = _write(self._transaction, self._transaction._timeout_ms)
        self._thread.run(self._transaction.__aexit__(kind, error, trace), limit)

    def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        delay: str | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        if_unchanged: Newest | Literal[False] = False,
    ) -> None:
        """Add a record to the transaction. The first arguments are those of a producer's send().

        `delay`, `at`: every queue of the topic delivers the record only then, as with a queue's send().
        `if_unchanged`: commit only if this is still the key's newest record, as for expect_newest().

        Raises RecordTooLarge, TransactionTooLarge, WrongType or InvalidRequest.
        """
        self._transaction.send(
            topic, value, key, headers, partition, timestamp_ms, delay=delay, at=at, if_unchanged=if_unchanged
        )

    def expect_newest(self, topic: str, key: K, record: Newest) -> None:
        """Commit only if `record` is still the key's newest record. The transaction need not write that key.

        Pass a Record from a read, a table's entry, the RecordMetadata of a write, or None if the key must
        have no record. Otherwise leaving the block raises GuardFailed. Other keys never cause that.
        """
        self._transaction.expect_newest(topic, key, record)

    def expect_end(self, topic: str, partition: int, offset: int) -> None:
        """Commit only if the partition's end offset is still `offset`.

        If a record has been appended since, leaving the block raises GuardFailed.
        """
        self._transaction.expect_end(topic, partition, offset)

    def expect_topic(self, topic: str, topic_id: int) -> None:
        """Commit only if the topic still has this id, that is, it has not been deleted and recreated."""
        self._transaction.expect_topic(topic, topic_id)

    def commit(self, consumer: Consumer[Any, Any]) -> None:
        """Include a group consumer's offsets in the transaction, for exactly-once processing.

        Create the consumer with commit="manual", and call this first in the block. It covers all records that
        the consumer has returned. If the transaction fails or the block raises, the consumer redelivers them.
        Leaving the block raises GroupFenced if one of the partitions has been reassigned.
        """
        self._transaction.commit(consumer._consumer)

    def ack(self, job: Job[Any, Any]) -> None:
        """Acknowledge a queue's job as part of the transaction, so that its results are written exactly once.

        Leaving the block writes nothing and raises AlreadyDone if another worker has completed the job, or
        GroupFenced if the queue's offsets were reset.
        """
        self._transaction.ack(job._job)

    @property
    def result(self) -> TransactionResult:
        """The metadata of the records, in send order. Raises InvalidRequest before a successful commit."""
        return self._transaction.result

    def outcome(self) -> bool:
        """Return whether the transaction was committed. Use this to resolve an OutcomeUnknown.

        False is final: the transaction cannot commit later. Raises Unavailable while no leader responds, and
        OutcomeUnknown if the cluster, which remembers only the last 10,000 producers, no longer knows.
        """
        return self._thread.run(self._transaction.outcome(), _read(self._transaction))


class Processor(Surface, Generic[K, V]):
    """An exactly-once consume-transform-produce loop. Create it with Client.processor().

        with client.processor("orders", group="billing") as processor:
            for batch in processor:
                for record in batch:
                    batch.send("invoices", make(record), key=record.key)

    Requesting the next batch commits the previous batch's results and offsets in one transaction. If that
    fails, or the partitions have been reassigned, nothing is written and the records are redelivered.

    If you leave this loop, or a loop over the batch, before its end, call commit() to keep the batch's
    results, or drop() to have its records redelivered. Otherwise the next read raises UncommittedRecords, and
    the one after it redelivers them.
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
            self._thread.run(self._processor.__aenter__(), _reads(self._processor._consumer))
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._processor.__aexit__(kind, error, trace), _must_run(self._processor._consumer))

    def __iter__(self) -> Iterator[ProcessorBatch[K, V]]:
        return Loop(self._processor._evidence, self.__next__)

    def __next__(self) -> ProcessorBatch[K, V]:
        batch = self.next_batch()
        if batch is None:
            raise StopIteration
        return batch

    def next_batch(self) -> ProcessorBatch[K, V] | None:
        """Commit the previous batch and return the next one, or None if no record arrived within `idle_ms`.

        If the commit fails, the previous batch's records are redelivered after a backoff.
        """
        self._batch = batch = self._thread.run(self._processor._after(self._batch))
        return batch

    def commit(self) -> None:
        """Commit the current batch with its results now. Call it before you leave the loop.

        If the commit fails, nothing is written, and the batch's records are redelivered.
        """
        self._thread.run(
            self._processor.commit()
        )  # no limit: it must not read on before the outcome is known

    def drop(self) -> None:
        """Discard the results of the current batch, so that its records are redelivered."""
        self._thread.call_soon(self._processor.drop)


class Outbox(Surface, Generic[K, V]):
    """Copies rows from your database to topics, in order and exactly once (the outbox pattern).

        with client.outbox("orders-relay") as outbox:
            for row in rows_after(outbox.mark):
                outbox.send("orders", row.value, key=row.key, mark=row.number)

    Send each row with a `mark`: its increasing position in your table. The cluster stores the last mark
    atomically with the records, so after a crash you resume after `outbox.mark` without duplicates. If
    another process opens the same outbox name, this one raises ProducerFenced.

    Marks must follow the database's commit order. Auto-increment ids may not: a row with a lower id can
    commit later, and would then be skipped.
    """

    def __init__(self, thread: LoopThread, outbox: AsyncOutbox[K, V]) -> None:
        self._thread = thread
        self._outbox = outbox

    def __repr__(self) -> str:
        return repr(self._outbox).replace(AsyncOutbox.__name__, type(self).__name__, 1)

    def __enter__(self) -> Outbox[K, V]:
        self._thread.run(self._outbox.__aenter__(), _write(self._outbox))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.run(self._outbox.__aexit__(kind, error, trace), _must_run(self._outbox))

    @property
    def mark(self) -> int:
        """The `mark` (source position) of the last committed row, or 0. Resume with the row after it."""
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
        """Write a database row as a record and wait for the commit. `mark` is the row's source position.

        Raises AlreadyDone if `mark` is not higher than all earlier marks, and ProducerFenced if another
        process has opened this outbox. After any other delivery error, reopen the outbox to continue.

        If a row is refused, for example as too large, the earlier rows are stored and no later row is sent.
        The error has the row's mark in `metadata["mark"]`.
        """
        self._thread.check_process()
        row, mark = self._outbox._checked(topic, value, key, headers, partition, timestamp_ms, mark)
        return self._thread.call(self._outbox._send, row, mark, limit=_must_run(self._outbox))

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
        """Like send(), but only buffer the record. Call flush() to wait until it is committed.

        Up to 4,096 records are committed together. This call waits while the buffer is full.
        """
        self._thread.check_process()
        row, mark = self._outbox._checked(topic, value, key, headers, partition, timestamp_ms, mark)
        if not self._thread.is_ready or self._outbox._add(row, mark) is None:
            self._thread.call(self._outbox._accept, row, mark, limit=_must_run(self._outbox))

    def flush(self) -> None:
        """Wait until all buffered records are committed. If one fails, raise its error and send no more."""
        self._thread.run(self._outbox.flush(), _writes(self._outbox))


class Job(Surface, Generic[K, V]):
    """A record that Queue has delivered to this worker alone. Settle it with one of these calls:

        job.ack()                     # done
        job.nack(delay="1m")          # retry in a minute, on any worker
        job.term("no such customer")  # do not retry

    A job that is not settled within the handler timeout is redelivered.
    """

    def __init__(self, thread: LoopThread, job: AsyncJob[K, V], queue: object = None) -> None:
        self._thread = thread
        self._queue = queue  # keeps it from being collected, and so closed, while the job is in use
        self._job = job
        job._kind = type(self).__name__
        self.record = job.record
        self.attempt = job.attempt  #: The number of this delivery attempt, from 1.

    def __repr__(self) -> str:
        return repr(self._job)

    @property
    def id(self) -> str:
        """A unique id that is the same in every attempt, for use as an idempotency key or a file name."""
        return self._job.id

    @property
    def delivery(self) -> int:
        """A fencing token: each delivery of a job has a higher number, also after a failover or a restore.

        Store it with the job's effects, and refuse writes with a lower one. The numbers are not consecutive.
        """
        return self._job.delivery

    @property
    def topic(self) -> str:
        """The topic that the job was sent to."""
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
        """Whether the job has been acknowledged, rejected or terminated."""
        return self._job.is_settled

    @property
    def is_lost(self) -> bool:
        """Whether this worker should stop, because the job was cancelled, deleted or given to another one.

        That follows a timeout, a lost session or a seek too. Once this was true, run() no longer acknowledges
        the job when its handler returns.
        """
        return self._job.is_lost

    def ack(self) -> bool:
        """Acknowledge the job and wait for the commit, after which it is not redelivered.

        Returns False if the acknowledgement had no effect, because the group's offsets were reset, the topic
        was deleted, or access to it was revoked. Raises OutcomeUnknown if no leader responds; the job may
        then be redelivered.
        """
        return self._thread.run(self._job.ack(), _write(self._job))

    def ack_nowait(self) -> None:
        """Acknowledge the job without waiting. If that does not reach a leader, the job is redelivered."""
        self._job._ack_from_thread(self._thread.call_soon)

    def nack(self, delay: str | dt.timedelta | None = None, reason: str = "") -> bool:
        """Reject this attempt, and retry the job after `delay` ("90s" or a timedelta).

        The default delay grows with each attempt, from 1 second to 10 minutes. After the last attempt, the
        job moves to the dead-letter topic, or without one keeps being retried. For the result, see ack().
        It is also False if the job may run before `delay`, because it had timed out or has another worker.
        """
        return self._thread.run(self._job.nack(delay, reason), _write(self._job))

    def term(self, reason: str = "") -> bool:
        """Reject the job permanently. It moves to the dead-letter topic, or is dropped if there is none."""
        return self._thread.run(self._job.term(reason), _write(self._job))

    def extend(self) -> None:
        """Restart the job's handler timeout, 10 minutes by default. Raises JobLost if `is_lost` is true."""
        self._thread.run(self._job.extend(), _write(self._job))


class Queue(Surface, Generic[K, V]):
    """A work queue: each record is a job for one worker of the group. Create it with Client.queue().

        with client.queue("jobs", group="mail", concurrency=10) as queue:
            for job in queue:
                send_mail(job.value)
                job.ack()

    Delivery is at-least-once and unordered. An unacknowledged job is redelivered if its worker rejects it,
    leaves the group or exceeds the handler timeout (10 minutes by default), or if an exception ends the
    block.
    """

    def __init__(self, thread: LoopThread, queue: AsyncQueue[K, V]) -> None:
        self._thread = thread
        self._queue = queue
        self._finalizer = weakref.finalize(self, _let_go, thread, queue)
        self._finalizer.atexit = False
        forking.renew_in_children(self)

    def _after_fork(self) -> None:
        if _is_renewed(self._queue):
            self._thread = NextThread.of(self)
            self._finalizer.detach()
            self._finalizer = weakref.finalize(self, _let_go, self._thread, self._queue)
            self._finalizer.atexit = False

    def __repr__(self) -> str:
        return repr(self._queue).replace(AsyncQueue.__name__, type(self).__name__, 1)

    def __enter__(self) -> Queue[K, V]:
        self._thread.run(self._queue.__aenter__(), _reads(self._queue))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._queue.__aexit__(kind, error, trace), _must_run(self._queue))

    def __iter__(self) -> Queue[K, V]:
        forking.notice_fork()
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
        """Wait for the next job. Return None if none arrived within `idle_ms` and the leader has none."""
        job = self._queue._ready_job() if self._thread.is_ready else None
        if job is None:
            job = self._thread.run(self._queue.next_job())
        return None if job is None else Job(self._thread, job, self)

    def run(self, handler: Callable[[Job[K, V]], Any]) -> None:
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
        self._thread.run_to_end(self._queue.run(lambda job: handler(Job(self._thread, job, self))))

    def send(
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
        return self._thread.run(
            self._queue.send(value, key, headers, delay, at, expires, topic=topic), _writes(self._queue)
        )

    def close(self) -> None:
        """Wait for the handlers of run(), commit all outcomes, and leave the group.

        Unsettled jobs are redelivered to other workers immediately, and a loop over the queue ends. Inside a
        `with` block, jobs that you have already received stay yours until the block ends, so you can still
        acknowledge them. A handler may call close(); run() then returns after that job.
        """
        self._thread.end(self._queue.close(), _must_run(self._queue))


class Table(Surface, Generic[K, V]):
    """A local view of the newest value of each key in a topic. Create it with Client.table().

        with client.table("users") as users:
            users.put(b"ada", b"espresso")
            print(users.get(b"ada"))

    Entering the block loads the table, which then follows all writes to the topic. By default, reads send no
    request. Records without a key are ignored, and a tombstone deletes its key.
    """

    def __init__(self, thread: LoopThread, table: AsyncTable[K, V]) -> None:
        self._thread = thread
        self._table = table

    def __repr__(self) -> str:
        return repr(self._table).replace(AsyncTable.__name__, type(self).__name__, 1)

    def __enter__(self) -> Table[K, V]:
        self._thread.run(self._table.__aenter__(), _reads(self._table))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._table.close(), _must_run(self._table))

    def close(self) -> None:
        """Stop following the topic, end the iterations over changes(), and close the store."""
        self._thread.end(self._table.close(), _must_run(self._table))

    def get(self, key: K, *, consistency: Consistency = "committed") -> V | None:
        """Return the value of a key, or None if it has none.

        `consistency`: "committed" reads the local copy without a request; "session" first waits for this
        client's own writes; "linearizable" first waits for every write acknowledged before the call.
        A deserializer's exception is raised as it is, with a note that names the key.
        """
        raw, found = _looked_up(self, key, consistency)
        value: V | None = None if found is None else self._table._serdes.value(raw, found[0].value)
        return value

    def entry(self, key: K, *, consistency: Consistency = "committed") -> TableEntry[V] | None:
        """Like get(), but return a TableEntry, which every write accepts as `if_unchanged`."""
        raw, found = _looked_up(self, key, consistency)
        return None if found is None else self._table._serdes.entry(self._table._topic, raw, found)

    def items(self) -> list[tuple[K, V]]:
        """Return all (key, value) pairs."""
        stored = self._thread.call(self._table._all_stored, limit=_reads(self._table))
        return self._table._serdes.items(stored)

    def count(self) -> int:
        """Return the number of keys."""
        return self._thread.run(self._table.count(), _reads(self._table))

    def changes(self) -> Iterator[Record[K, V]]:
        """Iterate over new records from now on. Each is applied to the table before you receive it.

        A record that cannot be deserialized raises DeserializationFailed once, and the same iterator then
        continues after it. The iteration ends when the table is closed.
        """
        return _Changes(self._thread, self._table._changes())

    def put(
        self, key: K, value: V | None, *, if_unchanged: Newest | Literal[False] = False
    ) -> RecordMetadata:
        """Write a value, and wait until it is acknowledged and visible in this table. None deletes the key.

        `if_unchanged` makes the write a compare-and-set: pass the result of entry(), even if it is None, a
        Record from a read, or the RecordMetadata of a write. If the key has changed since, nothing is written
        and GuardFailed is raised. False writes unconditionally. An entry of a deleted topic counts as
        changed, whatever a recreated topic holds. Writers of other keys never make it fail.
        """
        self._thread.check_process()
        checked = self._table._checked(key, value, if_unchanged)
        return self._thread.call(self._table._put, *checked, limit=_writes(self._table))

    def delete(self, key: K) -> RecordMetadata:
        """Write a tombstone for a key, whether or not the key exists."""
        return self.put(key, None)

    def update(self, key: K, change: Callable[[V | None], Any]) -> V | None:
        """Atomically replace a key's value with `change(value)`, and return the new value.

        `change` receives None if the key is missing, and may return None to delete it. It is called again if
        another writer changes the key first. Only the asyncio client accepts a coroutine function here.
        """
        function("change", change)
        while True:
            entry = self.entry(key)
            value: V | None = change(None if entry is None else entry.value)
            with suppress(GuardFailed):
                self.put(key, value, if_unchanged=entry)
                return value


def _looked_up(table: Table[K, Any], key: K, consistency: Consistency) -> tuple[bytes, Found | None]:
    """Return a key as it is stored, and its entry. Usually that does not need the event loop."""
    thread, twin = table._thread, table._table
    if not (is_ready := thread.is_ready):
        thread.check_process()
    raw = twin._serdes.key_bytes(key)
    found = twin._peek(raw) if consistency == "committed" and is_ready else False
    if found is False:
        found = thread.call(twin._stored, raw, consistency, limit=_reads(twin))
    return raw, found


class _Changes(Generic[K, V]):
    """The iterator of Table.changes(). Unlike a generator, it can continue after an error."""

    def __init__(self, thread: LoopThread, changes: Changes[K, V]) -> None:
        self._thread = thread
        self._changes = changes

    def __iter__(self) -> _Changes[K, V]:
        return self

    def __next__(self) -> Record[K, V]:
        try:
            return self._thread.call(self._changes.__anext__)
        except StopAsyncIteration:
            raise StopIteration from None

    def close(self) -> None:
        """End the iteration, and close its consumer."""
        self._thread.end(self._changes.aclose(), None)


def _stop_dropped(producer: AsyncProducer) -> None:
    """Close the producer of append() that a client has dropped. It would keep an embedded log open."""
    if producer._process == os.getpid() and not producer._closed and producer._working_on is not None:
        with suppress(RuntimeError):  # the loop is closed
            producer._working_on.call_soon_threadsafe(
                lambda: spawn(producer._abort(ClientClosed("it was dropped")))
            )


def _connect(thread: LoopThread, client: AsyncClient, limit: WaitLimit | None) -> None:
    try:
        thread.run(client.connect(), limit)
    except BaseException:
        if limit is not None:
            limit = WaitLimit(0, Timeout, must_run=True)  # the call has had its time
        thread.end(client.close(), limit)
        raise


class Client(Surface):
    """A blocking client of one cluster. Its methods may be called from any thread.

        with Client("host1:9650,host2:9650") as client:
            client.create_topic("orders", partitions=3)
            with client.producer() as producer:
                producer.send("orders", b"value")
            for record in client.consumer("orders", end="latest"):
                print(record.value)

    Methods with a `consistency` argument accept the same levels as consumer().
    """

    def _after_fork(self) -> None:
        if _is_renewed(self._client):
            self._thread = NextThread.of(self)

    def __repr__(self) -> str:
        return repr(self._client).replace(type(self._client).__name__, type(self).__name__, 1)

    def __enter__(self) -> Client:
        self.connect()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with _then_callbacks(_callbacks_of(self._client), error):
            self._thread.end(self._client.__aexit__(kind, error, trace), _must_run(self._client))

    def _connect_limit(self) -> WaitLimit | None:
        return _read(self._client, connection_of(self._client).options.connect_timeout_ms)

    def _finish_read(self, read: OffsetRead) -> None:
        self._thread.call_unordered(partial(self._client._finish_read, read), _read(self._client))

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
        fast_wire: bool = True,
        concurrent_serializers: bool = False,
        discovery: bool = True,
        append_timeout_ms: int = 120_000,
        config: Mapping[str, Any] | None = None,
    ) -> None:
        """Create a client. It connects when its `with` block is entered, or in connect().

        `bootstrap_servers`: "host:port" addresses, as a list or separated by commas. One reachable node is
        enough; the client discovers the others.
        `client_id`: a name for this client, sent as its user agent, of at most 200 printable characters.
        `route`: "leader" sends writes directly to the leader if it is reachable; "any" lets the nodes forward
        them.
        `connect_timeout_ms`, `request_timeout_ms`, `attempt_timeout_ms`: the time limits for connect(), for
        one call including its retries, and for one node's response before another is asked. An attempt that
        carries records gets another second for each 64 kB.
        `tls`: the certificates or credentials; None uses plaintext. `Tls(ca, cert, key)` is mutual TLS, with
        PEM files that are read again when they change. `Tls(ca)` is for TLS that ends at a proxy.
        `require_leader`: if False, connect() accepts a node that knows no leader and can only serve reads.
        `cluster`: the expected cluster name; None accepts that of the first node that responds.
        `fast_wire`: if False, use only gRPC, even with nodes that offer the fast wire.
        `concurrent_serializers`: if True, a blocking client's serializers and partitioners may run beside
        those of other clients, except for a function that they share. By default, only one runs at a time in
        a process.
        `discovery`: if False, connect only to `bootstrap_servers`, and never to an address that a node
        advertises, not even its fast wire. Use it behind a tunnel or a proxy that must see all traffic.
        `append_timeout_ms`: the time limit for one append(), including its retries.
        `config`: options as a mapping. Dotted names and Kafka's equivalent names are accepted.
        Raises UnknownOption, which suggests the closest valid name.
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
            fast_wire=fast_wire,
            concurrent_serializers=concurrent_serializers,
            discovery=discovery,
            append_timeout_ms=append_timeout_ms,
            config=config,
        )
        self._appender: Producer | None = None  # the producer of append()
        self._thread = LoopThread.shared()
        is_concurrent = connection_of(self._client).options.concurrent_serializers
        self._client._serializer_scope = serializer_scope(is_concurrent=is_concurrent)
        log_relay.install()
        forking.renew_in_children(self)

    def connect(self) -> None:
        """Connect to a node that knows the leader, or to any node if `require_leader` is False.

        The bootstrap servers race each other for up to `connect_timeout_ms`. Raises NoLeader if nodes
        respond but know no leader, Unsupported or Unauthenticated if every node reports that, and otherwise
        ConnectionFailed. The error lists each address and its failure.
        """
        _connect(self._thread, self._client, self._connect_limit())

    def close(self) -> None:
        """Flush and close all producers and consumers, then disconnect. Raises the errors of flush()."""
        with _then_callbacks(_callbacks_of(self._client)):
            self._thread.end(self._client.close(), _must_run(self._client))

    def append(
        self,
        topic: str,
        value: bytes | None = None,
        key: bytes | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        expected_end: int | None = None,
        *,
        topic_id: int | None = None,
        if_unchanged: Newest | Literal[False] = False,
    ) -> RecordMetadata:
        """Append a record, wait for its acknowledgement, and return its position.

        This is send() of an idempotent producer that the client owns, with the same arguments and errors.
        After the client's `append_timeout_ms` it raises DeliveryTimeout, whose `outcome_unknown` says whether
        the record may be stored. Concurrent calls are batched. For serializers, compression or bulk writes,
        create a producer().

        `if_unchanged`: append only if this is still the key's newest record, and otherwise raise GuardFailed.
        Pass a Record from a read, a table's entry, the RecordMetadata of a write, or None if the key must
        have no record. A tombstone is a record. Writers of other keys never make it fail. False appends
        unconditionally.
        """
        if if_unchanged is not False:
            record = ProducerRecord(value, key, headers, partition, timestamp_ms)
            content = conditional_content(topic, record, if_unchanged, expected_end, topic_id)
            limit = WaitLimit(connection_of(self._client).options.append_timeout_ms, DeliveryTimeout)
            return self._thread.call(self._client._append_if, content, limit=limit)
        producer = self._appender
        if producer is None or producer._producer._has_failed:
            # Threads that get here together each make one. All but the last are closed after their call.
            timeout_ms = connection_of(self._client).options.append_timeout_ms
            producer = self._appender = self.producer(delivery_timeout_ms=timeout_ms)
            weakref.finalize(producer, _stop_dropped, producer._producer).atexit = False
        return producer.send(
            topic, value, key, headers, partition, timestamp_ms, expected_end, topic_id=topic_id
        )

    def read(
        self,
        topic: str,
        offset: int,
        *,
        partition: int | None = None,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
        topic_id: int | None = None,
    ) -> Record:
        """Return the record at an offset, and never another one.

        `partition`: required if the topic has several.
        `from_node`, `consistency`, `after`: as for consumer(). By default, any replica that has this client's
        own writes serves the read.
        `topic_id`: raise TopicReplaced if the topic has been recreated since it had this id, because its
        offsets have then restarted. A RecordPage and a Topic have the id.
        Raises RecordTrimmed, RecordLost or RecordNotYetReadable if the offset is outside the readable
        records, and NoRecord if its record was redacted, compacted or aborted.
        """
        read = OffsetRead(topic, offset, 1, partition, from_node, consistency, after, topic_id, is_exact=True)
        self._finish_read(read)
        return read.records[0]

    def read_many(
        self,
        topic: str,
        offset: int,
        count: int,
        *,
        partition: int | None = None,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
        topic_id: int | None = None,
        strict: bool = True,
    ) -> RecordPage:
        """Return up to `count` records from an offset on, and the offset at which to continue.

        Offsets without a record are skipped. The page has fewer records at the partition's end, where it does
        not wait for more; once it holds about 16 MiB; and before an offset that would raise an error.
        It reaches the end only after a check with the leader, or with consistency="committed".

        `strict`: raise DeletesMissed if compaction has removed tombstones after `offset`, unless this client
        has paged there from the partition's start. Pass False if you keep no state by key.
        The other arguments and errors are those of read(), except NoRecord.
        """
        read = OffsetRead(topic, offset, count, partition, from_node, consistency, after, topic_id)
        read.beginnings = self._client._reader.beginnings if strict else None
        self._finish_read(read)
        return read.page()

    def read_key(
        self,
        topic: str,
        key: bytes,
        *,
        count: int | None = None,
        reverse: bool = False,
        cursor: str | None = None,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
        strict: bool = True,
    ) -> KeyPage:
        """Return all records of a key, or a page of them, including tombstones, in the order of the log.

        A node's first read by key waits until it has indexed the topic.

        `key`: at most 512 bytes.
        `count`: return a page of at most this many. It has fewer if the key has no more, once it holds about
        16 MiB, and before an error, which the next call raises. Without `count`, the result is complete, or
        the call raises ResultTooLarge at 64 MiB.
        `reverse`: begin with the newest record.
        `cursor`: continue after an earlier page or consumer of this key and direction, on any replica.
        `from_node`, `consistency`, `after`: as for read(). If no node is current, only "committed" succeeds.
        `strict`: raise DeletesMissed if compaction has removed tombstones after the cursor.
        Raises OffsetOutOfRange if records after the cursor were trimmed, and TopicReplaced if the cursor's
        topic was recreated.
        """
        return self._thread.run(
            self._client.read_key(
                topic,
                key,
                count=count,
                reverse=reverse,
                cursor=cursor,
                from_node=from_node,
                consistency=consistency,
                after=after,
                strict=strict,
            ),
            _reads(self._client),
        )

    def read_last(
        self,
        topic: str,
        key: bytes,
        *,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
    ) -> Record | None:
        """Return a key's newest record, which may be a tombstone, or None if it has no record.

        Pass the result to append() as `if_unchanged`. The arguments and errors are those of read_key().
        """
        return self._thread.run(
            self._client.read_last(topic, key, from_node=from_node, consistency=consistency, after=after),
            _reads(self._client),
        )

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
        exit_flush_ms: int | None = None,
        partitioner: Partitioner | None = None,
        on_delivery: OnDelivery | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Producer[K, V]:
        """Create a new Producer.

        `delivery_timeout_ms`: the time limit from a send to its acknowledgement, including retries and the
        wait for buffer space.
        `max_batch_size`, `max_record_size`: the maximum bytes in one partition's batch, and in one record's
        key, value and headers. The default batch size leaves 8 KiB of its MiB for the request's framing.
        Smaller batches lower the throughput, but make read() faster if they are compressed or encrypted.
        `buffer_memory`: the maximum bytes of unacknowledged records. Further sends wait (backpressure).
        `compression_type`: None, "lz4" or "zstd", per batch. Writers and readers then need the `compression`
        extra.
        `enable_idempotence`: whether the cluster deduplicates the producer's own retries.
        `linger_ms`: how long a record may wait for others while no batch is in flight.
        `exit_flush_ms`: limits the wait of a process that exits without close(); None waits as close() does.
        `partitioner`: takes the key (bytes or None) and the partition count, and returns a partition. The
        default is Kafka's murmur2 hash of the key.
        `on_delivery`: called for each record with (None, RecordMetadata), or with the error and metadata
        whose offset is -1. With asyncio it runs on the event loop and must not block; a blocking producer
        runs it in a background thread. flush() still raises for failures.
        `key_serializer`, `value_serializer`: convert a key or value to bytes. They are not called for None.
        `config`: options as a mapping. Dotted names and Kafka's equivalent names are accepted.
        Raises UnknownOption, which suggests the closest valid name.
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

    @overload
    def consumer(
        self,
        topic: str,
        /,
        *,
        key: bytes,
        cursor: str | None = None,
        start: Start = "earliest",
        end: End = None,
        reverse: bool = False,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
        strict: bool = True,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
    ) -> KeyConsumer[K, V]: ...

    @overload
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
        strict: bool = True,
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
    ) -> Consumer[K, V]: ...

    def consumer(
        self,
        *topics: str | re.Pattern[str],
        key: bytes | Literal[False] = False,
        cursor: str | None = None,
        partitions: Sequence[int] | None = None,
        start: Start = "earliest",
        end: End = None,
        from_node: str | None = None,
        consistency: Consistency = "session",
        after: After = None,
        max_buffered_bytes: int = 16 * MIB,
        max_fetch_bytes: int = MIB,
        reverse: bool = False,
        strict: bool = True,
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
    ) -> Consumer[K, V] | KeyConsumer[K, V]:
        """Create a new Consumer of `topics`. Without topics, call its assign() or subscribe().

        `partitions`: the partition numbers to read; None reads all. Without `end`, that includes partitions
        that are added later, which are found within five seconds and read from their first record.
        `start`: "earliest", "latest", an offset, -N for the last N records of each partition, a datetime or
        its ISO 8601 form, or an age such as "-1h30m" or a timedelta. "+N" skips the first N records.
        `end`: where to stop, exclusive, in the same forms. It is resolved when the consumer starts. None
        follows the topic indefinitely. It may also be the result of end_offsets(), or a mapping
        {(topic, partition): offset}, which leaves the partitions that it omits without an end.
        `from_node`: the replica to read: "any", "leader", a node's id or address, or "nearest", which
        measures round trips when a stream starts. "follower" uses the leader only while no follower can
        serve, and leaves a node that becomes the leader.
        `consistency`: "session" reads this client's own writes on any replica; "committed" reads whatever the
        replica has; "linearizable" reads every record acknowledged before reading began. A majority confirms
        the latter once per stream, not per record.
        `after`: a write that must be visible: its metadata, its token or the token's text form. Another
        client's `session_token` works too.
        `max_buffered_bytes`, `max_fetch_bytes`: the size of the prefetch buffer, and of one fetch.
        `reverse`: read each partition from `end` back to `start`, newest record first. This needs no extra
        memory.
        `strict`: raise DeletesMissed if compaction may have removed a tombstone before it was read. Pass
        False if you keep no state by key.
        `key_deserializer`, `value_deserializer`: convert bytes to a key or value. They are not called for
        None.
        `config`: options as a mapping. Dotted names and Kafka's equivalent names are accepted.

        With `key`, the resulting KeyConsumer replays and then follows that key of one topic, in
        the order of the log. Its `start` is "earliest", "latest", a time, an age, or -N for the key's last N
        records, and its `end` is None or "latest". It has no group, partitions or buffer sizes.

        `cursor`: with `key`, resume at the `cursor` of an earlier consumer or page, instead of at `start`.

        With `group`, the consumer joins that consumer group, which assigns each partition to one member and
        stores the committed offsets. `start` then applies only to a new group, and never overrides a
        committed offset. A topic may be a pattern such as "orders.*", or a compiled regular expression for
        the whole name; both also match future topics. `config` accepts Kafka's `group_id`,
        `enable_auto_commit` and `auto_offset_reset`.

        `commit`: "after" marks a record as processed when you request the next one or call commit()
        (at-least-once); "manual" only when you call commit();
        "before" commits up to 1,000 records before you receive them (at-most-once).
        `commit_interval_ms`: how often "after" commits to the cluster.
        `session_timeout_ms`: a consumer that sends no heartbeat for this long loses its partitions. Without
        `instance_id`, one whose connection breaks has five seconds to reconnect.
        `instance_id`: static membership. A process that restarts with the same id within the session timeout
        keeps its partitions.
        `on_assigned`: called with newly assigned partitions, before their first record.
        `on_revoked`: called before a rebalance releases partitions, which waits for it; not at close().
        `on_lost`: called with partitions that another consumer may already own.
        `on_gap`: a plain function, called when retention has deleted records that the group had not read. It
        takes the partition, the first missing offset and the first available one. Without it, a read raises
        OffsetOutOfRange once for each such range, and the group then continues after it.
        `offsets`: stores the group's offsets in your own database; see SqlOffsets.
        Raises UnknownOption, which suggests the closest valid name.
        """
        create: Callable[..., AsyncConsumer[K, V] | AsyncKeyConsumer[K, V]] = self._client.consumer
        consumer = create(
            *topics,
            key=key,
            cursor=cursor,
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
        )
        if isinstance(consumer, AsyncKeyConsumer):
            return KeyConsumer(self._thread, consumer)
        return Consumer(self._thread, consumer)

    def scan(
        self,
        topic: str,
        *,
        start: Bound = "earliest",
        end: Bound = "latest",
        partitions: Sequence[int] | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        values: Values = "bytes",
        schema: Any = None,
        infer_rows: int | None = 10_000,
        on_error: OnError = "raise",
        headers: bool = False,
        tombstones: bool = False,
        strict: bool = True,
    ) -> Scan:
        """Fix a range of a topic, to be read as Arrow record batches. Requires `quorumlog[arrow]`.

        The columns are partition, offset, timestamp, append_time, key and value.

        `start`, `end`, `partitions`: as for consumer(), but a scan ends at the last record that exists now.
        Both bounds may be mappings, as from end_offsets(). A partition that `start` omits is read from its
        beginning; `end` must have every partition that is read.
        `since`, `until`: keep the records whose own timestamp is in this range, excluding `until`. Each is a
        datetime, milliseconds since the Unix epoch, or an age.
        `values`: "bytes", "text" (UTF-8), or "json" for a column per field in place of value. A field that
        is named like another column gets the prefix "value_", until its name is unique.
        `schema`: the JSON fields to read, as anything that `pyarrow.schema()` takes. Others are ignored.
        A type may be a name, such as "list<int64>". The name "text" takes any JSON value, as a string.
        `infer_rows`: without `schema`, this call infers one from so many values; None reads all. A nested
        object that is always empty gets the null field "_empty", because Parquet and DuckDB require one.
        `on_error`: for a value that is malformed or does not fit the schema, "raise" DeserializationFailed,
        or keep its row with "null" fields and the reason in a further column, parse_error. "null_field"
        keeps the fields that fit, too, and infers text for a field of mixed types.
        `headers`: add the column headers, with a list of each record's header keys and values.
        `tombstones`: add the column tombstone, which is true for a record without a value.
        `strict`: a read raises DeletesMissed if compaction has removed tombstones after a `start` offset.
        """
        return Scan(
            self._thread,
            self._thread.run(
                self._client.scan(
                    topic,
                    start=start,
                    end=end,
                    partitions=partitions,
                    since=since,
                    until=until,
                    values=values,
                    schema=schema,
                    infer_rows=infer_rows,
                    on_error=on_error,
                    headers=headers,
                    tombstones=tombstones,
                    strict=strict,
                ),
                _reads(self._client),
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
        strict: bool = True,
        on_gap: OnGap | None = None,
    ) -> Processor[K, V]:
        """Create an exactly-once consume-transform-produce loop. See also consumer() and producer().

        `idle_ms`: stop when no record has arrived for this long, except during an outage. None never stops.
        `max_records`: the maximum number of records in one batch.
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
                strict=strict,
                on_gap=on_gap,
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
        strict: bool = True,
        on_gap: OnGap | None = None,
    ) -> None:
        """Call `handler(record, results)` for each record of a consumer group, until cancelled.

        Records sent with `results.send()` are committed atomically with the input offsets, so results are
        exactly-once and a failed attempt writes nothing. Other side effects of the handler may be repeated. A
        plain function runs in a thread. Finished records are committed every second, before a rebalance, and
        when the call ends. Other arguments are those of consumer().

        `concurrency`: the number of handlers that run at once. Records with the same key stay in order.
        `attempts`: how often a record is tried if its handler raises.
        `dead_letters`: the topic for records whose last attempt failed or whose results the cluster rejected.
        Without it, this call raises the error.
        `idle_ms`: return when no record has arrived for this long, except during an outage.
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
                strict=strict,
                on_gap=on_gap,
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
        on_gap: OnGap | None = None,
    ) -> Queue[K, V]:
        """Create a work queue, whose workers share the records of `topics` as jobs. See also consumer().

        `concurrency`: the number of jobs that this worker processes at once.
        `max_attempts`, `dead_letters`: a job that has failed this often (5 by default) moves to this
        dead-letter topic. Without the topic, it is retried indefinitely, and `max_attempts` is refused. If
        the group already has another value, that one is kept with a warning; see configure_group().
        `idle_ms`: stop when no job has arrived for this long and the leader has none. None never stops.
        `on_gap`: called in one worker when retention or a trim has deleted jobs that were not completed. The
        worker logs a warning with or without it.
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
                on_gap=on_gap,
            ),
        )

    def cancel_job(
        self, group: str, topic: str, partition: int, offset: int, *, topic_id: int | None = None
    ) -> bool:
        """Cancel a queue's job at the position that send() returned, whether it is ready, delayed or running.

        Returns False if it was already completed, or cancelled by another call. The record stays in its
        topic, for other queues. Raises UnknownGroup, UnknownTopic, InvalidRequest.

        `topic_id`: raise TopicReplaced if the topic has been recreated since it had this id.
        """
        return self._thread.run(
            self._client.cancel_job(group, topic, partition, offset, topic_id=topic_id), _write(self._client)
        )

    def redrive_group(
        self, name: str, *, key: bytes | None = None, position: tuple[str, int, int] | None = None
    ) -> int:
        """Requeue each of a queue's dead letters exactly once, and return their number.

        Each job starts again at its first attempt, for this queue only. Dead letters that arrive during the
        call are not requeued. Raises UnknownGroup, or InvalidRequest if the group is not a queue.

        `key`: only those with this key.
        `position`: only the dead letter at this (topic, partition, offset), or that of the job there.
        """
        return self._thread.run(
            self._client.redrive_group(name, key=key, position=position), _writes(self._client)
        )

    def table(
        self,
        topic: str,
        *,
        store: str | os.PathLike[str] | None = None,
        consistency: Consistency = "session",
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
    ) -> Table[K, V]:
        """Create a table: a local, continuously updated copy of each key's newest value in a topic.

        `store`: a file that persists the table across restarts. None keeps the table in memory.
        `consistency`: of the load. If no node is current, it raises NotCaughtUp, unless this is "committed".
        """
        return Table(
            self._thread,
            self._client.table(
                topic,
                store=store,
                consistency=consistency,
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
        """Create a new Transaction of up to 12 MiB. Other arguments are those of producer().

        `timeout_ms`: the time limit for the commit; None uses the client's `request_timeout_ms`.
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
        """Create an Outbox, which writes the rows of an external source to topics exactly once.

        `name` (1 to 249 bytes) identifies the outbox across restarts. For the rest, see producer().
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
        local_retention: Duration | None = None,
        local_retention_bytes: int | str | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Create a topic. Without retention limits, its records are retained indefinitely.

        A duration is a timedelta or text such as "7d". A size is a number of bytes or text such as "10GB".

        `cleanup`: "compact" retains only the newest record of each key. Retention limits still apply.
        `retention`, `retention_ms`: the minimum time for which a record is retained. It overrides the
        cluster's `log.retention_age`.
        `retention_bytes`, `retention_records`: how much of each partition's newest data is retained, in
        stored bytes or in records.
        `min_compaction_lag`: records younger than this are never compacted.
        `max_compaction_lag`: records older than this (7 days by default) are compacted, however few they are.
        `delete_retention`: how long a tombstone is retained once it is its key's only record (1 day by
        default).
        `max_record_bytes`: the maximum size of a record's key, value and headers together. It cannot exceed
        the nodes' `limits.record_bytes`.
        `local_retention`, `local_retention_bytes`: turn tiered storage on. Records that are older, or before
        that many bytes per partition, move to the cluster's `tiering.bucket` and stay readable.
        `config`: options as a mapping. Kafka's names, such as `retention.ms`, have Kafka's meaning; a config
        that would mean something else here raises UnknownOption.
        Raises TopicExists or InvalidName.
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
                local_retention=local_retention,
                local_retention_bytes=local_retention_bytes,
                config=config,
            ),
            _write(self._client),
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
        local_retention: Duration | None = None,
        local_retention_bytes: int | str | None = None,
        config: Mapping[str, Any] | None = None,
        topic_id: int | None = None,
    ) -> Topic:
        """Change the given settings of a topic; see create_topic(). 0 or "0s" removes a limit.

        Records beyond a new limit become unreadable within seconds. For more partitions, call
        add_partitions(). Raises UnknownTopic.

        `topic_id`: raise TopicReplaced if the topic has been recreated since it had this id.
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
                local_retention=local_retention,
                local_retention_bytes=local_retention_bytes,
                config=config,
                topic_id=topic_id,
            ),
            _write(self._client),
        )

    def undo_compaction(self, name: str) -> Topic:
        """Restore the records that compaction has removed from a topic in the last hour.

        This also disables compaction; alter_topic(name, cleanup="compact") enables it again.
        """
        return self._thread.run(self._client.undo_compaction(name), _write(self._client))

    def add_partitions(self, name: str, partitions: int, *, force: bool = False) -> Topic:
        """Increase a topic's partition count to `partitions`. Raises UnknownTopic.

        Consumer groups read new partitions from their first record. Most keys move to another partition, so
        their new records are not ordered after their old ones. The call therefore needs `force` if the topic
        has records with keys, or is too large to check for them in a few seconds. It also needs it if the
        topic is compacted: old values then remain in their old partitions.
        """
        return self._thread.run(
            self._client.add_partitions(name, partitions, force=force), _write(self._client)
        )

    @overload
    def trim_topic(
        self,
        name: str,
        before: Start | TrimPlan,
        *,
        partition: int | None = None,
        dry_run: Literal[False] = False,
        waiting_jobs: WaitingJobs | None = None,
    ) -> Topic: ...

    @overload
    def trim_topic(
        self, name: str, before: Start | TrimPlan, *, partition: int | None = None, dry_run: Literal[True]
    ) -> TrimPlan: ...

    @overload
    def trim_topic(
        self,
        name: str,
        before: Start | TrimPlan,
        *,
        partition: int | None = None,
        dry_run: bool,
        waiting_jobs: WaitingJobs | None = None,
    ) -> Topic | TrimPlan: ...

    def trim_topic(
        self,
        name: str,
        before: Start | TrimPlan,
        *,
        partition: int | None = None,
        dry_run: bool = False,
        waiting_jobs: WaitingJobs | None = None,
    ) -> Topic | TrimPlan:
        """Delete the records before a position, in one partition or in all, and return the topic.

        The records become unreadable immediately.

        `before`: any form of a consumer's `start`; "latest" deletes all records. A position that is probably
        a mistake raises InvalidRequest: a negative age, a time in the future or without a zone, an offset
        beyond the end, and an offset without `partition` if the topic has several.
        `dry_run`: delete nothing, and return a TrimPlan. Pass that as `before` to delete exactly its records.
        `waiting_jobs`: "keep" or "drop" the jobs among those records that wait until they are due or for a
        retry. A trim up to a queue's offset keeps them. One beyond it, or to "latest", that meets any and has
        no choice raises InvalidRequest with their number, and deletes nothing.
        Raises UnknownTopic, or TopicReplaced if the topic of a plan has been recreated.
        """
        return self._thread.run(
            self._client.trim_topic(
                name, before, partition=partition, dry_run=dry_run, waiting_jobs=waiting_jobs
            ),
            _writes(self._client),
        )

    def redact(self, name: str, partition: int, offset: int, *, topic_id: int | None = None) -> Topic:
        """Erase one record permanently, for example personal data. Raises UnknownTopic or InvalidRequest.

        A node stops serving the record once it has applied the redaction, and removes the bytes from disk
        soon after. In a compacted topic, older records with the same key are erased too, and earlier
        compactions can no longer be undone. Backups and other topics may still contain the record.
        If the record is in a malformed batch, the whole batch is erased, and a warning is logged.

        `topic_id`: raise TopicReplaced if the topic has been recreated since it had this id.
        """
        return self._thread.run(
            self._client.redact(name, partition, offset, topic_id=topic_id), _write(self._client)
        )

    def redact_key(
        self, topic: str, key: bytes, *, tombstone: bool | None = None, topic_id: int | None = None
    ) -> int:
        """Erase all records of a key permanently, and return their number. Raises UnknownTopic.

        It also cancels their jobs, and erases their delayed copies and dead letters, which it does not count.
        Otherwise it is like redact(). Stop writing the key first, because a record that is appended during
        the call may remain. If the call fails, repeat it. The count omits what an earlier attempt has
        erased, including one that the client has retried by itself.

        `tombstone`: True leaves a tombstone after the erased records, in each partition that had one of them,
        so that consumers delete their copies. That needs the role `produce` too. False leaves no record. By
        default none is left either, but if the key's newest record is a tombstone, which a consumer may not
        have read yet, the call raises InvalidRequest and erases nothing.
        `topic_id`: raise TopicReplaced if the topic has been recreated since it had this id.
        """
        return self._thread.run(
            self._client.redact_key(topic, key, tombstone=tombstone, topic_id=topic_id), _write(self._client)
        )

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
        local_retention: Duration | None = None,
        local_retention_bytes: int | str | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> Topic:
        """Return a topic, creating it as create_topic() does if necessary. An existing one is unchanged."""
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
                local_retention=local_retention,
                local_retention_bytes=local_retention_bytes,
                config=config,
            ),
            _write(self._client),
        )

    def delete_topic(self, name: str, *, topic_id: int | None = None) -> None:
        """Delete a topic and its records. Raises UnknownTopic.

        `topic_id`: raise TopicReplaced if the topic has been recreated since it had this id.
        """
        self._thread.run(self._client.delete_topic(name, topic_id=topic_id), _write(self._client))

    def describe_topic(self, name: str, *, consistency: Consistency = "session") -> Topic:
        """Return a topic's settings, partitions and offsets. Raises UnknownTopic."""
        return self._thread.run(
            self._client.describe_topic(name, consistency=consistency), _read(self._client)
        )

    def list_topics(self, *, consistency: Consistency = "session") -> list[Topic]:
        """Return all topics, sorted by name."""
        return self._thread.run(self._client.list_topics(consistency=consistency), _read(self._client))

    def measure_topic(self, name: str) -> tuple[PartitionMeasure, ...]:
        """Return each partition's size and time range on the responding node. Raises UnknownTopic."""
        return self._thread.run(self._client.measure_topic(name), _read(self._client))

    def beginning_offsets(self, topic: str, *, consistency: Consistency = "session") -> dict[int, int]:
        """Return the first readable offset of each partition. Raises UnknownTopic."""
        return self._thread.run(
            self._client.beginning_offsets(topic, consistency=consistency), _read(self._client)
        )

    def end_offsets(self, topic: str, *, consistency: Consistency = "session") -> dict[int, int]:
        """Return the offset after the last readable record of each partition. Raises UnknownTopic."""
        return self._thread.run(self._client.end_offsets(topic, consistency=consistency), _read(self._client))

    def offsets_for_time(
        self, topic: str, moment: Moment, *, consistency: Consistency = "session"
    ) -> dict[int, int]:
        """Return each partition's first offset appended at or after `moment`, or else its end offset.

        `moment`: a datetime, milliseconds since the Unix epoch, or an age such as "-1h30m" or a timedelta.
        """
        return self._thread.run(
            self._client.offsets_for_time(topic, moment, consistency=consistency), _read(self._client)
        )

    def list_groups(self, *, consistency: Consistency = "session") -> list[GroupSummary]:
        """Return all consumer groups and queues, sorted by name."""
        return self._thread.run(self._client.list_groups(consistency=consistency), _read(self._client))

    def describe_group(self, name: str, *, consistency: Consistency = "session") -> Group:
        """Return a group's members, offsets, lag and recent events. Raises UnknownGroup."""
        return self._thread.run(
            self._client.describe_group(name, consistency=consistency), _read(self._client)
        )

    def seek_group(
        self,
        name: str,
        to: Start | Offsets,
        *,
        topics: Iterable[str] | None = None,
        waiting_jobs: WaitingJobs | None = None,
    ) -> dict[TopicPartition, int]:
        """Reset a group's offsets, even while it is active, and return them. Raises UnknownGroup.

        `to` is a mapping from (topic, partition) to an offset, or any form of a consumer's `start`. The
        latter applies to all partitions of `topics`, by default those of the group. Records that the
        consumers have already received can no longer be committed.

        A position that is probably a mistake raises InvalidRequest: a negative age, a time in the future or
        without a zone, an offset beyond the end, and one offset for several partitions. "latest" skips all
        records.

        `waiting_jobs`: "keep" or "drop" the jobs of a queue that lie before the new offsets, and wait until
        they are due or for a retry. A backward seek keeps them. A forward seek that meets any, and has no
        choice, raises InvalidRequest with their number and changes nothing.
        """
        return self._thread.run(
            self._client.seek_group(name, to, topics=topics, waiting_jobs=waiting_jobs), _writes(self._client)
        )

    def group_offsets_at(
        self, name: str, to: Start, *, topics: Iterable[str] | None = None
    ) -> dict[TopicPartition, int]:
        """Return the offsets that seek_group() would set, without setting them. Raises UnknownGroup."""
        return self._thread.run(self._client.group_offsets_at(name, to, topics=topics), _read(self._client))

    def commit_offsets(self, group: str, offsets: Offsets) -> None:
        """Commit offsets for manually assigned partitions, creating the group if necessary.

        Raises GroupFenced if a member of the group owns one of the partitions.
        """
        self._thread.run(self._client.commit_offsets(group, offsets), _write(self._client))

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
        """Change the given settings of a group or queue. Raises UnknownGroup or UnknownTopic.

        `start`: where to begin in a partition without a committed offset: "earliest", "latest" or a time.
        `assignor`: "sticky" moves as few partitions as possible in a rebalance; "range" assigns the same
        partition numbers of several topics to one consumer.
        `expires_after_ms`: delete the group after it has been unused for this long. 0 never deletes it;
        "default" deletes it only if that can neither repeat nor skip records.
        `stall_ms`: reassign the partitions of a consumer whose application has not polled for this long, like
        Kafka's `max.poll.interval.ms`. 0, the default, disables this.

        The other settings apply to queues. 0 selects the default, or no limit.

        `max_attempts`, `dead_letters`: a job that has failed this often moves to this topic; "" means none.
        Without that topic, jobs are retried indefinitely, and `max_attempts` must be 0.
        `handler_timeout_ms`: the time limit for one attempt at a job, 10 minutes by default.
        `max_in_flight`, `max_per_second`: limit the unacknowledged jobs and the delivery rate of all workers.
        `max_age_ms`: jobs older than this are skipped.
        `weights`: by topic, how many of its jobs are delivered for each job of a topic with weight 1.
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
            ),
            _write(self._client),
        )

    def pause_group(self, name: str, for_ms: int | None = None, reason: str = "") -> None:
        """Stop delivering a queue's jobs, for `for_ms` or until resume_group(). Raises UnknownGroup."""
        self._thread.run(self._client.pause_group(name, for_ms, reason), _write(self._client))

    def resume_group(self, name: str) -> None:
        """Resume delivering the jobs of a paused queue. Raises UnknownGroup."""
        self._thread.run(self._client.resume_group(name), _write(self._client))

    def peek_group(
        self, name: str, which: QueuePart = "ready", *, max_records: int = 10
    ) -> list[QueuedRecord]:
        """Return a queue's "ready", "delayed", "in_flight" or "dead" jobs without consuming them.

        `max_records` is at most 1,000. "dead" omits jobs that were redriven. Raises UnknownGroup, or
        InvalidRequest if the group is not a queue, or its waiting jobs are unknown before its first worker.
        """
        return self._thread.run(
            self._client.peek_group(name, which, max_records=max_records), _read(self._client)
        )

    def delete_group(self, name: str) -> None:
        """Delete a group and its offsets. Raises UnknownGroup, or GroupNotEmpty if it has members."""
        self._thread.run(self._client.delete_group(name), _write(self._client))

    @property
    def session_token(self) -> Token:
        """A token covering this client's writes and reads. Pass it as `after=` to see them elsewhere."""
        return self._client.session_token

    def status(self, *, local: bool = False, node: str = "", timeout_ms: int = 0) -> ClusterStatus:
        """Return the status of all nodes, or with `local` only that of the responding node.

        `node` is the id or address of the node to query. Without it, the client tries other nodes if the
        first is stale or knows no leader, because that node may be partitioned or removed.
        """
        return self._thread.run(
            self._client.status(local=local, node=node, timeout_ms=timeout_ms),
            _read(self._client, timeout_ms),
        )

    def use_key(self, key_id: str, *, rewrite: bool = False) -> None:
        """Encrypt new records with this key; "none" disables encryption.

        `rewrite` also rewrites all stored records in the background; status() reports the progress as
        `topics_to_rewrite`. Raises InvalidRequest if a member lacks the key or does not respond.
        """
        self._thread.run(self._client.use_key(key_id, rewrite=rewrite), _write(self._client))

    def set_setting(self, key: str, value: str, *, abandon_objects: bool = False) -> None:
        """Change a cluster-wide setting, such as "log.retention_age" to "7d". Raises InvalidRequest.

        Only settings that settings() reports as `replicated` can be changed. `value` is written as in a
        configuration file; "none" removes a limit, and "default" reverts to the nodes' own configuration, or
        else to the built-in default. If a wrong clock has pushed append times into the future, set "log.time"
        to "now" to reset them.

        `abandon_objects`: change "tiering.bucket" even if the old bucket does not respond or is not purged.
        Its objects then keep the records that you redact.
        """
        self._thread.run(
            self._client.set_setting(key, value, abandon_objects=abandon_objects), _write(self._client)
        )

    def list_grants(self, *, consistency: Consistency = "session") -> tuple[Grant, ...]:
        """Return the grants (ACL entries) by id, except those defined in nodes' configuration files."""
        return self._thread.run(self._client.list_grants(consistency=consistency), _read(self._client))

    def list_roles(self, *, consistency: Consistency = "session") -> dict[str, Rights]:
        """Return the custom roles, by name."""
        return self._thread.run(self._client.list_roles(consistency=consistency), _read(self._client))

    def grant(
        self,
        clients: str,
        roles: Iterable[str],
        *,
        topics: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        producers: Iterable[str] | None = None,
    ) -> int:
        """Add a grant (an ACL entry) and return its id, for revoke(). Raises InvalidRequest.

        Once the first grant exists, everything that is not granted is denied. A cluster that identifies no
        clients, because it has neither TLS nor SASL, refuses the call.

        `clients`: a pattern for user names and the names in client certificates.
        `roles`: "produce", "consume", "admin", "redact", "describe", or custom roles with their own patterns.
        `topics`, `groups`, `producers`: name patterns. A grant without `topics` covers the whole cluster.
        """
        return self._thread.run(
            self._client.grant(clients, roles, topics=topics, groups=groups, producers=producers),
            _write(self._client),
        )

    def revoke(self, grant_id: int, *, last: bool = False) -> None:
        """Remove a grant (an ACL entry). Raises InvalidRequest.

        Removing the last grant requires `last=True`: once no grants exist, every client certificate has the
        roles that it names, for all topics.
        """
        self._thread.run(self._client.revoke(grant_id, last=last), _write(self._client))

    def set_role(
        self,
        name: str,
        roles: Iterable[str],
        *,
        topics: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        producers: Iterable[str] | None = None,
    ) -> None:
        """Create or replace a custom role, made of built-in roles; see grant(). Raises InvalidRequest."""
        self._thread.run(
            self._client.set_role(name, roles, topics=topics, groups=groups, producers=producers),
            _write(self._client),
        )

    def delete_role(self, name: str) -> None:
        """Delete a custom role. Raises InvalidRequest, for example if a grant still uses it."""
        self._thread.run(self._client.delete_role(name), _write(self._client))

    def list_users(self, *, consistency: Consistency = "session") -> tuple[User, ...]:
        """Return the users, sorted by name."""
        return self._thread.run(self._client.list_users(consistency=consistency), _read(self._client))

    def set_password(self, name: str, password: str) -> None:
        """Create a user, or replace its password or token. A user has no access until a grant names it.

        Only SCRAM verifiers are sent to the cluster, never the password. It has the lifetime of the secret
        that it replaces. Raises UnknownOption if the name is invalid or the password has fewer than 12
        characters.
        """
        self._thread.run(self._client.set_password(name, password), _write(self._client))

    def issue_token(self, name: str, *, expires_after: str | dt.timedelta | None = None) -> str:
        """Create a user or replace its secret, and return a random token that cannot be retrieved again.

        `expires_after`: a duration such as "30d", after which the token stops working, even on open
        connections, or "never". With None it has the lifetime of the secret that it replaces, and a new
        user's token never expires.
        """
        return self._thread.run(
            self._client.issue_token(name, expires_after=expires_after), _write(self._client)
        )

    def delete_user(self, name: str) -> None:
        """Delete a user, and revoke the grants for exactly its name. Raises InvalidRequest.

        Its open streams fail on next use. A certificate with the same name loses those grants, too.
        """
        self._thread.run(self._client.delete_user(name), _write(self._client))

    def check_access(
        self, role: str = "", *, client: str = "", topic: str = "", group: str = "", producer: str = ""
    ) -> AccessCheck:
        """Return whether `client`, by default this one, has a role, and why.

        Without `topic`, `group` or `producer`, the check is for the whole cluster. Without `role`, the result
        lists the roles that the client has for any resource.
        """
        return self._thread.run(
            self._client.check_access(role, client=client, topic=topic, group=group, producer=producer),
            _read(self._client),
        )

    def diagnose(self, node: str) -> Diagnosis:
        """Return the recent log lines, the files and the platform of a node, given by id or address."""
        return self._thread.run(self._client.diagnose(node), _read(self._client))

    def settings(self, node: str = "") -> tuple[Setting, ...]:
        """Return the cluster's settings, then those of `node` (an id or address; by default any node)."""
        return self._thread.run(self._client.settings(node), _read(self._client))

    def sum_segments(
        self, node: str, *, bytes_per_second: int = 0, through_index: int = 0
    ) -> list[SegmentSum]:
        """Verify the sealed segments of a node, given by id or address, and return their checksums.

        There is no time limit while the node responds to status requests; otherwise this raises Timeout or
        ConnectionFailed.

        `bytes_per_second`: limits the node's read rate; 0 uses the node's default.
        `through_index`: checksum the entries up to this Raft index, including those in the active segment.
        """
        return self._thread.run(
            self._client.sum_segments(node, bytes_per_second=bytes_per_second, through_index=through_index),
            _reads(self._client),
        )

    def compare_replicas(self, *, bytes_per_second: int = 0) -> Comparison:
        """Checksum the segments of every node, one node at a time, and compare them.

        `bytes_per_second` limits each node's read rate; 0 uses the node's default. Corruption, and nodes that
        are unreachable or lagging, are reported in the result, not raised.
        """
        return self._thread.run(
            self._client.compare_replicas(bytes_per_second=bytes_per_second), _reads(self._client)
        )

    def check_health(self, service: str = "", *, node: str = "", timeout_ms: int = 3_000) -> bool:
        """Run a gRPC health check against `node` (an id or address; by default any node).

        `service`: "" checks that the node serves reads, "leader" that it is the leader, "voter" that it can
        vote, and "intact" that it has found no corruption.
        Raises UnknownOption for an unknown service, and ConnectionFailed or Timeout if there is no response.
        """
        return self._thread.run(
            self._client.check_health(service, node=node, timeout_ms=timeout_ms),
            _read(self._client, timeout_ms),
        )

    def upgrade(self, level: int = 0) -> int:
        """Raise the cluster's feature level, and return it. 0 selects the highest that all members support.

        This is irreversible. Raises Unsupported, naming the nodes that are too old or do not respond.
        """
        return self._thread.run(self._client.upgrade(level), _write(self._client))

    def describe_tiering(self, *, timeout_ms: int = 120_000) -> TieringStatus:
        """Return the state of the cluster's objects. The leader lists the bucket. Raises InvalidRequest."""
        return self._thread.run(
            self._client.describe_tiering(timeout_ms=timeout_ms), _read(self._client, timeout_ms)
        )

    def adopt_objects(self, *, emptied: bool = False) -> None:
        """Let this cluster delete its objects, without waiting for the grace period.

        Call it only if no copy of the cluster needs them. `emptied` accepts a bucket that has lost objects.
        """
        self._thread.run(self._client.adopt_objects(emptied=emptied), _write(self._client))

    def purge_objects(self, *, timeout_ms: int = 3_600_000) -> None:
        """Erase all versions of the released and unlisted objects. It takes at least 30 s.

        Raises InvalidRequest if the cluster has not adopted its objects, or if one is lost.
        """
        self._thread.run(self._client.purge_objects(timeout_ms=timeout_ms), _write(self._client, timeout_ms))

    def repair_object(
        self, name: str, *, accept_loss: bool = False, timeout_ms: int = 600_000
    ) -> tuple[OffsetRange, ...]:
        """Replace a lost object with what the bucket still has of its records, and return the new gaps.

        Without `accept_loss`, it raises InvalidRequest if that would leave a gap. To use a backup, run
        `quorumlog tiering repair --from`.
        """
        return self._thread.run(
            self._client.repair_object(name, accept_loss=accept_loss, timeout_ms=timeout_ms),
            _write(self._client, timeout_ms),
        )

    def members(self) -> tuple[Member, ...]:
        """Return the cluster's members according to the leader, sorted by node id."""
        return self._thread.run(self._client.members(), _read(self._client))

    def add_member(self, node_id: str, peer_address: str, *, timeout_ms: int = 60_000) -> tuple[Member, ...]:
        """Add a node as a learner, wait until it has caught up and is a voter, and return the members.

        Raises MembershipRefused, or OutcomeUnknown if the node has not caught up within `timeout_ms`. It then
        continues to catch up, and you can repeat the call to keep waiting.
        """
        return self._thread.run(
            self._client.add_member(node_id, peer_address, timeout_ms=timeout_ms),
            _write(self._client, timeout_ms),
        )

    def remove_member(self, node_id: str, *, timeout_ms: int = 30_000) -> tuple[Member, ...]:
        """Remove a node and return the remaining members. A leader transfers its leadership first.

        Raises UnknownNode, MembershipRefused, TransferFailed or OutcomeUnknown.
        """
        return self._thread.run(
            self._client.remove_member(node_id, timeout_ms=timeout_ms), _write(self._client, timeout_ms)
        )

    def set_member_address(
        self, node_id: str, peer_address: str, *, timeout_ms: int = 30_000
    ) -> tuple[Member, ...]:
        """Change the address at which the other nodes connect to a member, and return the members.

        Start the node at the new address first. Raises UnknownNode, MembershipRefused or OutcomeUnknown.
        """
        return self._thread.run(
            self._client.set_member_address(node_id, peer_address, timeout_ms=timeout_ms),
            _write(self._client, timeout_ms),
        )

    def transfer_leadership(self, target: str = "", *, timeout_ms: int = 0) -> str:
        """Transfer leadership to `target` or the most up-to-date follower; return the new leader's id.

        Writes are blocked meanwhile, so keep `timeout_ms` short; 0 means 2 s. Raises UnknownNode or
        TransferFailed.
        """
        return self._thread.run(
            self._client.transfer_leadership(target, timeout_ms=timeout_ms), _write(self._client, timeout_ms)
        )

    def check_stop(self, node_id: str) -> StopCheck:
        """Return whether the cluster would stay available without this node. Raises UnknownNode."""
        return self._thread.run(self._client.check_stop(node_id), _read(self._client))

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
        """Set per-client limits. 0 means no limit, and setting all limits to 0 removes the quota.

        A client that exceeds a rate is throttled. If several quotas match it, the lowest limit applies.

        `clients`: a pattern for certificate names, such as "billing-*", or for the addresses of clients
        without a certificate, such as "ipv4:10.0.0.*".
        `max_groups`, `max_members`: how many consumer groups a client may create, and how many group members
        it may run. Both apply only to clients with a certificate.
        """
        self._thread.run(
            self._client.set_quota(
                clients,
                produce_bytes_per_s=produce_bytes_per_s,
                consume_bytes_per_s=consume_bytes_per_s,
                requests_per_s=requests_per_s,
                max_groups=max_groups,
                max_members=max_members,
            ),
            _write(self._client),
        )

    def list_quotas(self, *, consistency: Consistency = "session") -> list[Quota]:
        """Return all quotas, sorted by their client patterns."""
        return self._thread.run(self._client.list_quotas(consistency=consistency), _read(self._client))

    def list_producers(self, *, consistency: Consistency = "session") -> list[NamedProducer]:
        """Return the named producers, each with its last committed position in its external data source."""
        return self._thread.run(self._client.list_producers(consistency=consistency), _read(self._client))

    def forget_producer(self, name: str) -> None:
        """Delete a named producer (an outbox) and its saved progress. Raises UnknownProducer."""
        self._thread.run(self._client.forget_producer(name), _write(self._client))
