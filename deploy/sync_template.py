"""Client, Producer and Consumer for programs without asyncio: the same names, and calls that block.

They run the asynchronous ones on an event loop thread of their own, so that sending and fetching go on while
the program does something else. All methods may be called from any thread.

Generated from the asynchronous classes and deploy/sync_template.py by `make sync`.
"""
# ruff: noqa: F821, RUF059
# This file has only the differences from the asynchronous ones. A method without arguments takes those of its
# asynchronous twin; ARGUMENTS passes them on.

from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncIterator, Iterator
from types import TracebackType
from typing import Any, Generic

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.arguments import function
from quorumlog.client.base.errors import ClientClosed, QuorumlogError
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.records import K, Record, V
from quorumlog.client.base.surface import Surface, shorten
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.closing import conclude_consumers
from quorumlog.client.consumer.consumer import WAIT_MS, AsyncConsumer, count_of
from quorumlog.client.consumer.evidence import Ending
from quorumlog.client.consumer.group.options import OnPartitions
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.queue.queue import AsyncQueue
from quorumlog.client.table.table import AsyncTable
from quorumlog.client.transaction.outbox import AsyncOutbox
from quorumlog.client.transaction.processor import AsyncProcessor, ProcessorBatch
from quorumlog.client.transaction.transaction import AsyncTransaction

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

    def close(self):
        self._thread.end(self._producer.close())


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

    # The handover says why the methods that take from it have no calls between taking and returning.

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

    def getone(self):
        for record in iter(self.__next__, None):
            return record
        raise ClientClosed("the consumer has read up to its end")

    def getmany(self):
        count = count_of(max_records)
        if not self._handover.records:
            self._thread.call(self._consumer._hand_over, count, WAIT_MS if timeout_ms is None else timeout_ms)
        return self._handover.at_most(count, for_user=True)

    def getbatch(self):
        while self._thread.call(self._consumer._hand_over, None, timeout_ms):
            if (batch := self._handover.take_batch()) is not None:
                return batch
        return None

    def batches(self):
        while (batch := self.getbatch()) is not None:
            yield batch

    def close(self):
        self._handover.conclude(Ending.of_close())
        self._thread.end(self._consumer.close())


def _in_thread(callback: OnPartitions | None) -> OnPartitions | None:
    """Return a callback that may use the synchronous client: it must not run on the loop's thread."""
    if callback is None:
        return None

    async def call(partitions: list[TopicPartition]) -> None:
        await asyncio.to_thread(callback, partitions)

    return call


def _let_go(thread: LoopThread, consumer: AsyncConsumer[Any, Any] | AsyncQueue[Any, Any]) -> None:
    """Close a consumer that its user holds no more. The last record may not be done."""
    if consumer in consumer._connection.consumers:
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

    def commit(self):
        self._transaction.commit(consumer._consumer)

    def ack(self):
        self._transaction.ack(job._job)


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

    def next_batch(self):
        self._batch = batch = self._thread.run(self._processor._after(self._batch))
        return batch

    def drop(self):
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

    def ack_nowait(self):
        self._thread.call_soon(self._job.ack_nowait)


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

    def next_job(self):
        job = self._thread.run(self._queue.next_job())
        return None if job is None else Job(self._thread, job, self)

    def run(self):
        function("handler", handler)
        ending = self._thread.run(self._queue._run(lambda job: handler(Job(self._thread, job, self))))
        if ending is not None:
            raise ending

    def close(self):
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

    def changes(self):
        return _stepped(self._thread, self._table.changes())

    def update(self):
        function("change", change)
        return self._thread.run(self._table.update(key, lambda value: asyncio.to_thread(change, value)))

    def close(self):
        self._thread.end(self._table.close())


def _stepped(thread: LoopThread, records: AsyncIterator[Record[K, V]]) -> Iterator[Record[K, V]]:
    async def step() -> Record[K, V]:
        return await anext(records)

    while True:
        yield thread.run(step())


class GroupAdmin(Surface):
    """The part of Client that looks at consumer groups and changes them."""

    def __init__(self, thread: LoopThread, client: AsyncClient) -> None:
        self._thread = thread
        self._client = client


class TopicAdmin(GroupAdmin):
    """The part of Client that looks at topics and changes them."""


class Admin(TopicAdmin):
    """The part of Client that looks at a cluster and changes it."""


def _connect(thread: LoopThread, client: AsyncClient) -> None:
    try:
        thread.run(client.connect())
    except BaseException:
        thread.end(client.close())
        raise


class Client(Admin):
    """A cluster, seen from a program without asyncio.

        with Client("host1:9650,host2:9650") as client:
            client.create_topic("orders", partitions=3)
            with client.producer() as producer:
                producer.send("orders", b"value")
            for record in client.consumer("orders", end="latest"):
                print(record.value)

    The arguments are those of AsyncClient. Methods may be called from any thread.
    """

    def __init__(self):
        client = AsyncClient(ARGUMENTS)
        super().__init__(LoopThread.shared(), client)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._client._connection.description}>"

    def __enter__(self) -> Client:
        self.connect()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._thread.end(self._client.__aexit__(kind, error, trace))

    def connect(self):
        _connect(self._thread, self._client)

    def close(self):
        conclude_consumers(self._client._connection)
        self._thread.end(self._client.close())

    def producer(self):
        return Producer(self._thread, self._client.producer(ARGUMENTS))

    def consumer(self):
        on_assigned, on_revoked, on_lost = map(_in_thread, (on_assigned, on_revoked, on_lost))
        return Consumer(self._thread, self._client.consumer(ARGUMENTS))

    def processor(self):
        return Processor(self._thread, self._client.processor(ARGUMENTS))

    def process(self):
        self._thread.run_to_end(self._client.process(ARGUMENTS))

    def queue(self):
        return Queue(self._thread, self._client.queue(ARGUMENTS))

    def table(self):
        return Table(self._thread, self._client.table(ARGUMENTS))

    def transaction(self):
        return Transaction(self._thread, self._client.transaction(ARGUMENTS))

    def outbox(self):
        return Outbox(self._thread, self._client.outbox(ARGUMENTS))
