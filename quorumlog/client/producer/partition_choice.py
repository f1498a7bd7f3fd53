"""PartitionChoice: which partition each record of a producer goes to."""

from __future__ import annotations

from quorumlog.client.base import errors
from quorumlog.client.connection.connection import Connection
from quorumlog.client.producer.batch import Batch
from quorumlog.client.producer.partitioner import GivenPartitioner, Partitioner, StickyPartitioner
from quorumlog.proto.deadline import Deadline


class PartitionChoice:
    """Holds one partitioner per topic: the user's, or by default a StickyPartitioner."""

    def __init__(self, connection: Connection, given: Partitioner | None) -> None:
        self._connection = connection
        self._given = given
        self._partitioners: dict[str, StickyPartitioner | GivenPartitioner] = {}

    async def count(self, topic: str, deadline: Deadline) -> int:
        """Return how many partitions a topic has. Raises UnknownTopic, DeliveryTimeout."""
        try:
            return await self._connection.topics.partitions(topic, deadline=deadline)
        except errors.Unavailable as error:
            raise errors.DeliveryTimeout(
                f"{error.message}; the record was not written, and is safe to retry",
                attempts=error.attempts,
                outcome_unknown=False,
            ) from error

    def choose(self, topic: str, key: bytes | None, partition: int | None, count: int) -> int:
        """Return the partition for a record that is being accepted.

        `partition` is the user's choice, if any.
        """
        if partition is None:
            if count == 1 and self._given is None:
                return 0
            return (self._partitioners.get(topic) or self._partitioner(topic)).choose(key, count)
        _check_partition(topic, partition, count)
        return partition

    def foreseen(self, topic: str, key: bytes | None, partition: int | None, count: int) -> int | None:
        """Predict a record's partition before it is accepted, or return None. Any thread may call this."""
        if partition is None:
            return (self._partitioners.get(topic) or self._partitioner(topic)).foreseen(key, count)
        _check_partition(topic, partition, count)
        return partition

    def batch_opened(self, batch: Batch) -> None:
        """Tell the topic's partitioner that a batch was opened."""
        (self._partitioners.get(batch.topic) or self._partitioner(batch.topic)).batch_opened(batch)

    def advance(self, topic: str) -> None:
        """Tell the topic's partitioner that a record without a key was sent on the fast path."""
        self._partitioner(topic).advance()

    def _partitioner(self, topic: str) -> StickyPartitioner | GivenPartitioner:
        found = self._partitioners.get(topic)
        if found is None:
            first = int(self._connection.random() * 1000)
            found = GivenPartitioner(self._given) if self._given else StickyPartitioner(first)
            found = self._partitioners.setdefault(topic, found)  # another thread may have been faster
        return found


def _check_partition(topic: str, partition: int, count: int) -> None:
    if not 0 <= partition < count:
        raise errors.UnknownPartition(f"{topic} has partitions 0 to {count - 1}, got {partition}")
