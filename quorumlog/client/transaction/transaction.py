"""AsyncTransaction: collects records and conditions, and commits them atomically at the end of its block."""

from __future__ import annotations

import asyncio
import datetime as dt
import time
from types import TracebackType
from typing import Any, Final, Generic, Literal

from quorumlog.client.base import arguments, errors
from quorumlog.client.base.arguments import HeadersArgument, Timestamp, delay_ms_of
from quorumlog.client.base.records import K, V
from quorumlog.client.base.surface import Surface
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.group.partitions import MemberPartitions
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.transaction.commit import TransactionOptions, TransactionResult, commit, result_of
from quorumlog.client.transaction.content import Content
from quorumlog.client.transaction.newest import Newest, newest_guard
from quorumlog.client.transaction.transactor import Attempt, OutcomeExpired, Transactor
from quorumlog.proto import service_pb2
from quorumlog.proto.delays import Delay

# Conditional appends in flight. Each has a producer id, and the cluster remembers only the last 10,000.
APPENDS_MAX: Final = 256


class TransactorPool:
    """A pool of transactional producers, since each concurrent transaction needs its own producer id."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._idle: list[Transactor] = []
        self.append_slots = asyncio.Semaphore(APPENDS_MAX)

    def take(self) -> Transactor:
        """Return an idle transactional producer, creating one if necessary."""
        return self._idle.pop() if self._idle else Transactor(self._connection)

    def release(self, transactor: Transactor) -> None:
        """Return a transactional producer to the pool, asserting that it has no transaction in doubt."""
        assert transactor.pending is None, "a transaction's outcome must be known before reusing its producer"
        self._idle.append(transactor)


class AsyncTransaction(Surface, Generic[K, V]):
    """An atomic write to several partitions. Create it with AsyncClient.transaction().

        async with client.transaction() as tx:
            tx.send("orders", b"...", key=b"17")
            tx.send("invoices", b"...", key=b"17")
        print(tx.result.records)

    Leaving the block commits the transaction exactly once; an exception in the block sends nothing. On every
    node, the records become readable together.
    """

    def __init__(
        self,
        connection: Connection,
        pool: TransactorPool,
        options: TransactionOptions,
        timeout_ms: int | None,
    ) -> None:
        self._connection = connection
        self._pool = pool
        self._options = options
        self._timeout_ms = timeout_ms
        self._content = Content()
        self._result: TransactionResult | None = None
        self._is_over = False
        self._sending = asyncio.Lock()
        self._unresolved: tuple[Transactor, Attempt] | None = None
        self._is_applied: bool | None = None
        self._forgotten: OutcomeExpired | None = None
        self._jobs: list[AsyncJob[Any, Any]] = []  # queue jobs that the transaction acknowledges
        self._consumed: MemberPartitions | None = None  # whose offsets are committed with the records
        # None commits everything that it has delivered.
        self._offsets: dict[TopicPartition, int] | None = None
        self._input_count = 0  # the records whose results a processor commits

    def __repr__(self) -> str:
        state = "applied" if self._is_applied else "not applied"
        if self._is_applied is None:
            state = "outcome unknown" if self._unresolved else "not sent"
        return f"<{type(self).__name__} of {errors.records(len(self._content.records))}: {state}>"

    async def __aenter__(self) -> AsyncTransaction[K, V]:
        if self._is_over:
            raise errors.InvalidRequest(
                "a transaction cannot be reused; call client.transaction() for a new one"
            )
        self._connection.check_usable()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_over = True
        if error is None:
            async with self._sending:
                await self._send_all()
        elif self._consumed is not None:
            self._consumed.failed(None)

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
        self._check_open()
        topic = arguments.topic_name(topic)
        now_ms = time.time_ns() // 1_000_000
        delay_ms = 0 if delay is None and at is None else delay_ms_of(delay, at, now_ms)
        if delay_ms:
            headers = (*(arguments.header_pairs(headers) if headers else ()), Delay(delay_ms, topic).header)
        checked = self._options.checked(value, key, headers, partition, timestamp_ms, now_ms)
        guard = None
        if if_unchanged is not False:
            guard = newest_guard("if_unchanged", if_unchanged, topic, checked[1], key)
        self._content.add(topic, *checked)
        if guard is not None:
            self._content.expect_newest(guard)
        if delay_ms:
            self._content.note_delay(topic, delay_ms)

    def expect_newest(self, topic: str, key: K, record: Newest) -> None:
        """Commit only if `record` is still the key's newest record. The transaction need not write that key.

        Pass a Record from a read, a table's entry, the RecordMetadata of a write, or None if the key must
        have no record. Otherwise leaving the block raises GuardFailed. Other keys never cause that.
        """
        self._check_open()
        _, raw, *_ = self._options.checked(None, key, None, None, None, 0)
        self._content.expect_newest(newest_guard("record", record, arguments.topic_name(topic), raw, key))

    def expect_end(self, topic: str, partition: int, offset: int) -> None:
        """Commit only if the partition's end offset is still `offset`.

        If a record has been appended since, leaving the block raises GuardFailed.
        """
        self._check_open()
        guard = arguments.request(
            service_pb2.TransactGuard, topic=topic, partition=partition, next_offset=offset
        )
        self._content.guards.append(guard)

    def expect_topic(self, topic: str, topic_id: int) -> None:
        """Commit only if the topic still has this id, that is, it has not been deleted and recreated."""
        self._check_open()
        guard = arguments.request(service_pb2.TransactGuard, topic=topic, topic_id=topic_id)
        self._content.guards.append(guard)

    def commit(self, consumer: AsyncConsumer[Any, Any]) -> None:
        """Include a group consumer's offsets in the transaction, for exactly-once processing.

        Create the consumer with commit="manual", and call this first in the block. It covers all records that
        the consumer has returned. If the transaction fails or the block raises, the consumer redelivers them.
        Leaving the block raises GroupFenced if one of the partitions has been reassigned.
        """
        self._check_open()
        group = consumer._group
        if group.options.commit != "manual":
            raise errors.InvalidRequest('the consumer commits automatically; create it with commit="manual"')
        if self._consumed not in (None, group):
            raise errors.InvalidRequest("a transaction can commit the offsets of only one consumer")
        self._consumed = group

    def ack(self, job: AsyncJob[Any, Any]) -> None:
        """Acknowledge a queue's job as part of the transaction, so that its results are written exactly once.

        Leaving the block writes nothing and raises AlreadyDone if another worker has completed the job, or
        GroupFenced if the queue's offsets were reset.
        """
        self._check_open()
        self._content.settles.append(
            service_pb2.JobSettle(group_id=job._group_id, offset=job.record.offset, **job._place._asdict())
        )
        self._jobs.append(job)

    @property
    def result(self) -> TransactionResult:
        """The metadata of the records, in send order. Raises InvalidRequest before a successful commit."""
        if self._result is None:
            raise errors.InvalidRequest("the transaction is not applied until its `with` block exits")
        return self._result

    async def outcome(self) -> bool:
        """Return whether the transaction was committed. Use this to resolve an OutcomeUnknown.

        False is final: the transaction cannot commit later. Raises Unavailable while no leader responds, and
        OutcomeUnknown if the cluster, which remembers only the last 10,000 producers, no longer knows.
        """
        async with self._sending:  # a blocking caller may have given up on a commit that is still in flight
            pass
        if self._forgotten is not None:
            raise self._forgotten
        if self._unresolved is not None:
            transactor, attempt = self._unresolved
            try:
                await transactor.open(self._connection.deadline(self._timeout_ms))
            except OutcomeExpired as error:
                self._forgotten, self._unresolved = error, None
                self._pool.release(transactor)
                raise
            self._is_applied, self._unresolved = attempt.applied, None
            if attempt.applied:
                self._result = result_of(attempt)
            self._pool.release(transactor)
            self._tell_consumer()
        return bool(self._is_applied)

    async def _send_all(self) -> None:
        try:
            if self._consumed is not None:
                self._content.commit = self._consumed.for_transaction(self._offsets, self._input_count)
            if self._content.records:
                await self._apply()
            else:
                await self._apply_nothing()
        finally:
            self._tell_consumer()

    async def _apply_nothing(self) -> None:
        if self._content.guards:
            raise errors.InvalidRequest("a transaction with conditions must also send at least one record")
        if self._consumed is not None:
            await self._consumed.commit(self._offsets)
        for job in self._jobs:
            if not await job.ack():
                raise errors.GroupFenced(
                    f"{job!r} was reassigned to another worker, because the queue's offsets were reset"
                )
        self._result, self._is_applied = TransactionResult((), self._connection.session, False), True

    async def _apply(self) -> None:
        transactor = self._pool.take()
        for job in self._jobs:
            job._is_committing = True
        try:
            self._result = await commit(
                self._connection,
                transactor,
                self._content,
                self._options,
                self._connection.deadline(self._timeout_ms),
            )
            self._is_applied = True
            for job in self._jobs:
                job._done()
        except OutcomeExpired as error:
            self._forgotten = error
            raise
        finally:
            for job in self._jobs:
                job._is_committing = False
            if transactor.pending is not None:
                self._unresolved = transactor, transactor.pending
            else:
                self._is_applied = self._is_applied is True
                self._pool.release(transactor)

    def _tell_consumer(self) -> None:
        """Tell the group consumer whether the transaction committed, failed or has an unknown outcome."""
        if self._consumed is None:
            return
        if self._is_applied:
            self._consumed.on_committed(self._content.commit)
        else:
            is_unknown = self._unresolved is not None or self._forgotten is not None
            self._consumed.failed(self.outcome if is_unknown else None)

    def _check_open(self) -> None:
        if self._is_over:
            raise errors.InvalidRequest("cannot add to a transaction after its `with` block has exited")
