"""Positions: where a connection has last read, to notice a position that was meant for a deleted topic."""

from __future__ import annotations

from typing import Final

from quorumlog.node.machine.topics import MAX_PARTITIONS
from quorumlog.node.raft_group.reader import TopicPartition

_FORMER_TOPIC: Final = -1


class Positions:
    """Tracks a connection's fetch positions, to detect one that belongs to a deleted topic.

    Kafka clients keep positions by topic name, and can carry them over to a recreated topic.
    """

    __slots__ = ("_last",)

    def __init__(self) -> None:
        # By topic name and partition: the topic id, and the offsets that the last response spans.
        self._last: dict[tuple[str, int], tuple[int, int, int]] = {}

    def is_stale(self, place: TopicPartition, offset: int) -> bool:
        """Return whether a fetch at this offset continues from a position in a deleted topic of that name."""
        last = self._last.get((place.topic.name, place.number))
        if last is None or offset == place.partition.start_offset:
            return False
        return last[0] != place.topic.topic_id and last[1] <= offset <= last[2]

    def record(self, place: TopicPartition, offset: int, next_offset: int) -> None:
        """Remember a fetch."""
        topic_id = _FORMER_TOPIC if self.is_stale(place, offset) else place.topic.topic_id
        self._last[place.topic.name, place.number] = topic_id, offset, next_offset
        if len(self._last) > MAX_PARTITIONS:
            # Possible only with deleted topics; the next fetch restores the live ones.
            self._last.clear()

    def forget(self, place: TopicPartition) -> None:
        """Accept the next fetch at any offset."""
        self._last.pop((place.topic.name, place.number), None)
