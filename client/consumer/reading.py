"""Reading: carries out what a consumer's core decides.

It runs a reader per partition, and looks up where to begin in a topic that has taken another one's place.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import Generic

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.records import K, V
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.buffer import AnyCursor
from quorumlog.client.consumer.core import ConsumerCore, Effect, StartReader, StopReader
from quorumlog.client.consumer.fetching.reader import Fetching
from quorumlog.client.consumer.fetching.readers import Readers
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from quorumlog.client.consumer.locator import Locator
from quorumlog.client.consumer.options import ConsumerOptions
from quorumlog.client.metrics import catalogue, gauges
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline


class Reading(Generic[K, V]):
    """See the module. Who changes the core calls follow() afterwards."""

    def __init__(
        self,
        connection: Connection,
        options: ConsumerOptions,
        core: ConsumerCore[K, V],
        has_begun: Callable[[], None],
    ) -> None:
        """`has_begun` is called for each reader that starts."""
        replicas = ReplicaChoice(connection, options.from_node)
        self.locator = Locator(connection, options, replicas)
        self.changed = asyncio.Event()  # something came, ended or failed
        self.assigning = asyncio.Lock()
        self.whole: set[str] = set()  # topics read with all their partitions, however many there are
        self._connection = connection
        self._options = options
        self._core = core
        self._has_begun = has_begun
        self._fetching = Fetching(connection, replicas, self.locator, options.max_fetch_bytes, self._arrived)
        self._readers = Readers(self._fetching, self._reader_ended)
        self._replacing: dict[str, asyncio.Task[None]] = {}  # look up where to begin in a new topic
        self._is_closed = False
        gauges.watch(self)

    def samples(self) -> Iterator[gauges.Sample]:
        """See Gauged."""
        if self._connection.closed:  # a consumer that has reached its end needs no close()
            return
        client_id, group = self._connection.options.client_id, self._options.group or ""
        yield catalogue.CONSUMER_BUFFER, (client_id,), self._core.buffered_bytes
        for (topic, partition), lag in self._core.lags.items():
            yield catalogue.LAG, (client_id, group, topic, str(partition)), lag

    async def assign(self, partitions: list[TopicPartition], deadline: Deadline) -> None:
        """Read these, and no others; new ones begin at the consumer's start."""
        new = [each for each in dict.fromkeys(partitions) if each not in self._core.cursors]
        self._core.assign(partitions, await self.locator.cursors(new, deadline))
        self.follow()

    async def assign_topics(self, topics: Iterable[str]) -> None:
        """Read the partitions that the options choose from these topics."""
        deadline = self._connection.deadline()
        partitions: list[TopicPartition] = []
        for topic in topics:
            partitions += await self.locator.partitions_of(topic, deadline)
        await self.assign(partitions, deadline)

    def tolerate(self, tolerates: Callable[[str, Exception], bool]) -> None:
        """Keep the errors of a topic from the user, if this function says so."""
        self._fetching.tolerates = tolerates

    async def settled(self) -> None:
        """Return when the partitions and their first offsets are known."""
        while self._replacing:
            await asyncio.wait(self._replacing.values())

    async def close(self) -> None:
        """Stop all readers."""
        self._is_closed = True
        gauges.forget(self)
        self.changed.set()
        for task in self._replacing.values():
            task.cancel()
        await asyncio.gather(self._readers.close(), *self._replacing.values(), return_exceptions=True)

    def follow(self) -> None:
        """Carry out the core's effects."""
        while effects := self._core.effects():
            for effect in effects:
                self._perform(effect)
        if self._core.has_room:
            self._fetching.room.set()
        else:
            self._fetching.room.clear()

    def _perform(self, effect: Effect) -> None:
        if isinstance(effect, StopReader):
            self._readers.stop(effect.partition)
        elif self._is_closed:
            return
        elif isinstance(effect, StartReader):
            self._has_begun()
            self._readers.start(effect.cursor)
        elif self._options.group is not None:  # the leader gives out the partitions of the new topic
            self._core.revoke([each for each in self._core.cursors if each.topic == effect.topic])
        else:
            task = asyncio.get_running_loop().create_task(self._replace(effect.topic))
            self._replacing[effect.topic] = task

    def _arrived(self, cursor: AnyCursor, response: service_pb2.FetchResponse) -> None:
        """Take in a reader's response."""
        self._connection.meter.held_back(response.throttled_ms)
        self._connection.meter.fetched(cursor.topic, response)
        self._core.arrived(cursor, response)
        self.follow()
        self.changed.set()

    def _reader_ended(self, cursor: AnyCursor, error: BaseException | None) -> None:
        """Let no reader end in silence: the next read raises its error, even an unexpected one."""
        self._core.ended(cursor, None if error is None else _told(cursor.topic_partition, error))
        self.changed.set()

    async def _replace(self, topic: str) -> None:
        """Read the new topic in the place of the old one, from `start` on."""
        try:
            async with self.assigning:
                deadline = self._connection.deadline()
                partitions = [each for each in self._core.cursors if each.topic == topic]
                if topic in self.whole:
                    partitions = await self.locator.partitions_of(topic, deadline)
                self._core.replace(topic, await self.locator.cursors(partitions, deadline))
        except Exception as error:  # noqa: BLE001 - whatever it is, the next read raises it
            self._core.not_replaced(topic, _told(TopicPartition(topic, 0), error))
        finally:
            del self._replacing[topic]
            self.follow()
            self.changed.set()


def _told(partition: TopicPartition, error: BaseException) -> QuorumlogError:
    """Return the user's error for the end of a reader."""
    if isinstance(error, QuorumlogError):
        return error
    failure = QuorumlogError(f"{partition.topic}/{partition.partition}: the reader failed: {error!r}")
    failure.__cause__ = error
    return failure
