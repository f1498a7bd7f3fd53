"""Why readers of a consumer have ended, until the user sees it. No I/O."""

from __future__ import annotations

from collections import deque

from quorumlog.client.base.errors import QuorumlogError, UnknownTopic
from quorumlog.client.base.topic_partition import TopicPartition


class Failures:
    """Errors by partition, oldest first.

    A deleted topic ends the readers of all its partitions. The user sees one error, not one for each.
    """

    def __init__(self) -> None:
        self._errors: deque[tuple[TopicPartition, QuorumlogError]] = deque()

    def __bool__(self) -> bool:
        return bool(self._errors)

    @property
    def partitions(self) -> set[TopicPartition]:
        """The partitions whose readers have failed."""
        return {partition for partition, _ in self._errors}

    def add(self, partition: TopicPartition, error: QuorumlogError) -> None:
        """Keep an error until it is taken."""
        self._errors.append((partition, error))

    def take(self) -> tuple[list[TopicPartition], QuorumlogError]:
        """Remove the oldest error; return it with all partitions whose readers it stands for."""
        partition, error = self._errors.popleft()
        if not isinstance(error, UnknownTopic):
            return [partition], error
        same = [
            other for other, why in self._errors if other[0] == partition[0] and isinstance(why, UnknownTopic)
        ]
        self._errors = deque(each for each in self._errors if each[0] not in same)
        return [partition, *same], error

    def drop(self, partition: TopicPartition) -> None:
        """Forget why the reader of a partition has ended."""
        self._errors = deque(each for each in self._errors if each[0] != partition)
