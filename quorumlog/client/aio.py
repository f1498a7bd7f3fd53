"""AsyncClient: the cluster for asyncio programs. sync.py has the same names for all others."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, partial
from types import TracebackType
from typing import Any

from quorumlog.client.admin.cluster import AsyncClusterAdmin
from quorumlog.client.admin.groups import AsyncGroupAdmin
from quorumlog.client.admin.topics import AsyncTopicAdmin
from quorumlog.client.base import arguments, forking
from quorumlog.client.base.options import CLIENT_NAMES, CONSUMER_NAMES, PRODUCER_NAMES, with_given
from quorumlog.client.base.records import K, V
from quorumlog.client.connection.connection import Connection, ConnectionOptions
from quorumlog.client.connection.endpoints import Route
from quorumlog.client.connection.tls import Tls
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.evidence import Ending
from quorumlog.client.consumer.group.options import Commit, OffsetStore, OnPartitions
from quorumlog.client.consumer.options import After, Consistency, ConsumerOptions, End
from quorumlog.client.consumer.starts import Start
from quorumlog.client.producer import exit_flush
from quorumlog.client.producer.core import ProducerOptions
from quorumlog.client.producer.deliveries import OnDelivery
from quorumlog.client.producer.partitioner import Partitioner
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.queue.options import QueueOptions
from quorumlog.client.queue.queue import AsyncQueue
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.store import MemoryStore
from quorumlog.client.table.table import AsyncTable, Serdes
from quorumlog.client.transaction.commit import TransactionOptions
from quorumlog.client.transaction.handling import Handler, Handling
from quorumlog.client.transaction.outbox import DELIVERY_TIMEOUT_MS, AsyncOutbox
from quorumlog.client.transaction.processor import AsyncProcessor
from quorumlog.client.transaction.transaction import AsyncTransaction, TransactorPool
from quorumlog.client.wire.link import WireLink
from quorumlog.proto import dead_letters as letter_headers
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import READY, TOPIC_HEADER
from quorumlog.proto.protocol import DEFAULT_SERVERS, MIB, RECORD_BYTES_MAX


class AsyncClient(AsyncTopicAdmin, AsyncGroupAdmin, AsyncClusterAdmin):
    """A cluster, seen from a program.

        async with AsyncClient("host1:9650,host2:9650") as client:
            await client.create_topic("orders", partitions=3)
            async with client.producer() as producer:
                await producer.send("orders", b"value")

    `bootstrap_servers`: one reachable node is enough; the others are found. `route`: "leader" sends writes
    to the leader directly if it can be reached, "any" leaves forwarding to the nodes. `tls`: the files
    of a certificate; without them the client speaks plain text. `require_leader`: connect() fails while
    there is no leader; without it a node that only serves reads is enough. `cluster`: the name that the
    cluster must have; without it, that of the first node that answers. Use it from one event loop only.
    """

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
        options = ConnectionOptions(
            bootstrap_servers,
            client_id,
            route,
            connect_timeout_ms,
            request_timeout_ms,
            attempt_timeout_ms,
            tls,
            require_leader,
            cluster,
        )
        given = with_given(options, config or {}, CLIENT_NAMES)
        self._connection = Connection(given, WireLink(given.client_id, given.tls))
        forking.keep_in_children(self._connection)

    @cached_property  # an embedded log makes its connection itself
    def _transactors(self) -> TransactorPool:
        return TransactorPool(self._connection)

    _shared_producer = cached_property(lambda self: self.producer())  # of all queues and tables
    _process = 0  # the one that connected it; the copy in a forked child is not connected

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._connection.description}>"

    def __del__(self) -> None:
        """Warn of unclosed parts: they can no longer be closed."""
        if self._process == os.getpid():
            self._warn_unclosed()

    def _warn_unclosed(self) -> None:
        if not self._connection.closed:
            self._process = 0  # once
            for part in self._connection.consumers:
                exit_flush.warn_unclosed(part)
            exit_flush.warn_unclosed(self)

    async def __aenter__(self) -> AsyncClient:
        await self.connect()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._end(error)

    async def connect(self) -> None:
        """Reach a node that knows the leader; with require_leader=False, any node.

        All endpoints are asked at the same time. Raises within `connect_timeout_ms`, with every endpoint and
        its failure: NoLeader if nodes answer and none leads, Unsupported or Unauthenticated if all say so,
        else ConnectionFailed.
        """
        await self._connection.connect()
        self._process = os.getpid()

    async def close(self) -> None:
        """Flush and close the producers and consumers, then the connections. Raises as flush() does."""
        self._conclude_consumers()
        await self._end(None)

    def _conclude_consumers(self) -> None:
        """Tell the consumers that close() was called. Call this in the application's thread or task."""
        ending = Ending.of_close()
        for part in list(self._connection.consumers):
            if isinstance(part, AsyncConsumer):
                part._core.handover.conclude(ending)

    async def _end(self, error: BaseException | None) -> None:
        """Close all producers and consumers, even if some fail. After an `error` they wait only briefly."""
        connection = self._connection
        if connection.is_beyond_closing:
            await connection.close()
            return
        connection.check_here()
        kind = None if error is None else type(error)
        parts = [*connection.producers, *connection.consumers]
        try:
            ended = await asyncio.gather(
                *(part.__aexit__(kind, error, None) for part in parts), return_exceptions=True
            )
        finally:
            await connection.close()
        for failure in ended:
            if failure is not None:
                raise failure

    # Producing and consuming.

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
    ) -> AsyncProducer[K, V]:
        """Return a producer: see AsyncProducer.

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
        options = ProducerOptions(
            delivery_timeout_ms,
            max_batch_size,
            buffer_memory,
            compression_type,
            enable_idempotence,
            max_record_size,
            linger_ms,
            exit_flush_ms,
            partitioner,
            on_delivery,
            key_serializer,
            value_serializer,
        )
        given = with_given(options, config or {}, PRODUCER_NAMES)
        return AsyncProducer(self._connection, given)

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
    ) -> AsyncConsumer[K, V]:
        """Return a consumer: see AsyncConsumer.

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
        options = ConsumerOptions(
            partitions,
            start,
            end,
            from_node,
            consistency,
            after,
            max_buffered_bytes,
            max_fetch_bytes,
            reverse,
            strict,
            key_deserializer,
            value_deserializer,
            group,
            instance_id,
            commit,
            commit_interval_ms,
            session_timeout_ms,
            on_assigned,
            on_revoked,
            on_lost,
            on_gap,
            offsets,
        )
        given = with_given(options, config or {}, CONSUMER_NAMES)
        return AsyncConsumer(self._connection, topics, given)

    # Processing.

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
    ) -> AsyncProcessor[K, V]:
        """Return a processor: see AsyncProcessor. Other arguments: see consumer() and producer().

        `idle_ms`: end when no record has come for so long, but not during an outage; None: never.
        `max_records`: in one step.
        """
        count = arguments.whole_number("max_records", max_records, 1, arguments.INT64_MAX)
        consumer: AsyncConsumer[K, V] = self.consumer(
            *topics,
            start=start,
            group=group,
            instance_id=instance_id,
            commit="manual",
            session_timeout_ms=session_timeout_ms,
            key_deserializer=key_deserializer,
            value_deserializer=value_deserializer,
        )
        transaction = partial(
            self.transaction, key_serializer=key_serializer, value_serializer=value_serializer
        )
        return AsyncProcessor(consumer, transaction, self._connection, idle_ms, count)

    async def process(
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
        handling = Handling(handler, concurrency, attempts, dead_letters)
        if dead_letters is not None:
            await self._connection.topics.partitions(dead_letters, fresh=True)
        processor: AsyncProcessor[bytes, bytes] = self.processor(
            *topics,
            group=group,
            start=start,
            instance_id=instance_id,
            session_timeout_ms=session_timeout_ms,
            idle_ms=idle_ms,
        )
        async with processor:
            await handling.run(processor, self._connection.random)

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
    ) -> AsyncQueue[K, V]:
        """Return a queue: see AsyncQueue. Others: see consumer().

        `concurrency`: how many jobs you work on at the same time.
        `max_attempts`, `dead_letters`: after so many failures (5) a record goes to that topic; without one
        it is tried on. A value that the group has already stays, with a warning: see configure_group().
        `idle_ms`: end when no job has come for so long, and the leader has none; None: never.
        """
        options = QueueOptions(
            arguments.text("group", group),
            topics,
            concurrency,
            start,
            max_attempts,
            dead_letters,
            session_timeout_ms,
            idle_ms,
            key_deserializer,
            value_deserializer,
        )
        return AsyncQueue(self._connection, options, lambda: self._shared_producer)

    async def redrive_group(self, name: str) -> int:
        """Give a queue its dead letters again, each once, as new jobs; return how many.

        Other readers of the topic get nothing. Letters that come meanwhile stay. Raises UnknownGroup.
        """
        # The dead letters are read as a queue of their own. One transaction acknowledges a letter and writes
        # its new job, so concurrent calls cannot redrive it twice.
        group = arguments.text("name", name)
        request = service_pb2.DescribeGroupRequest(group=group, after=[self.session_token])
        described = await self._connection.call(request)
        if described.kind != entry_pb2.GROUP_QUEUE or not described.dead_letters:
            return 0
        opened = await self._connection.write(service_pb2.OpenDelaysRequest(group=group))
        ends = await self.end_offsets(described.dead_letters)
        moved = 0

        async def move(job: AsyncJob[Any, Any]) -> None:
            nonlocal moved
            about = {key: value for key, value in job.headers if key.startswith(letter_headers.PREFIX)}
            if job.record.offset >= ends.get(job.record.partition, 0):  # it arrived after the call began
                job._is_settled = True
            elif about.get(letter_headers.GROUP_HEADER, b"").decode() != group:
                await job.ack()
            else:
                headers = [(key, value) for key, value in job.headers if key not in about]
                headers.append((TOPIC_HEADER, about[letter_headers.TOPIC_HEADER]))
                async with self.transaction() as transaction:
                    transaction.send(
                        opened.topic, job.value, job.key, headers, READY, job.record.timestamp_ms
                    )
                    transaction.ack(job)
                moved += 1

        letters_group = f"{group}.redrive"
        letters = self.queue(described.dead_letters, group=letters_group, concurrency=10, idle_ms=1_000)
        async with letters:
            await self.configure_group(letters_group, expires_after_ms=0)  # it records which were redriven
            await letters.run(move)
        return moved

    def table(
        self,
        topic: str,
        *,
        store: str | os.PathLike[str] | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
        key_deserializer: Callable[[bytes], K] | None = None,
        value_deserializer: Callable[[bytes], V] | None = None,
    ) -> AsyncTable[K, V]:
        """Return a table: see AsyncTable. `store`: a file to keep it in. Others: see producer()."""
        serdes = Serdes(key_serializer, value_serializer, key_deserializer, value_deserializer)
        entries = MemoryStore() if store is None else FileStore(store)
        return AsyncTable(
            self._connection, topic, entries, serdes, lambda: self._shared_producer, self.transaction
        )

    # Transactions.

    def transaction(
        self,
        *,
        timeout_ms: int | None = None,
        compression_type: str | None = None,
        partitioner: Partitioner | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
    ) -> AsyncTransaction[K, V]:
        """Return a transaction: see AsyncTransaction. It holds up to 12 MiB of records.

        `timeout_ms`: for its end; None: the client's `request_timeout_ms`. Others: see producer().
        """
        options = TransactionOptions(compression_type, partitioner, key_serializer, value_serializer)
        return AsyncTransaction(self._connection, self._transactors, options, timeout_ms)

    def outbox(
        self,
        name: str,
        *,
        delivery_timeout_ms: int = DELIVERY_TIMEOUT_MS,
        compression_type: str | None = None,
        partitioner: Partitioner | None = None,
        key_serializer: Callable[[K], bytes] | None = None,
        value_serializer: Callable[[V], bytes] | None = None,
    ) -> AsyncOutbox[K, V]:
        """Return an outbox: see AsyncOutbox.

        `name`: 1 to 249 bytes; the cluster keeps it, with its mark. Others: see producer().
        """
        options = TransactionOptions(compression_type, partitioner, key_serializer, value_serializer)
        return AsyncOutbox(self._connection, arguments.text("name", name), options, delivery_timeout_ms)


def connection_of(client: AsyncClient) -> Connection:
    """Return a client's connection, for backups and copies, which send requests that the API lacks."""
    return client._connection
