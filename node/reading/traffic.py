"""Traffic into and out of each topic on this node, since the node started."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from quorumlog.node.machine.topics import Topics
from quorumlog.storage.format.offset_index import PartitionKey


@dataclass(slots=True)
class TopicTraffic:
    """The counters of one topic."""

    bytes_in: int = 0  # bodies applied, including those replayed at startup
    bytes_out: int = 0  # bodies given to readers
    records_out: int = 0


class Traffic:
    """Counts each topic's bytes and records on this node, until the topic is deleted. Not replicated."""

    def __init__(self, topics: Topics) -> None:
        self._topics = topics
        self._by_id: dict[int, TopicTraffic] = {}

    @property
    def records_out(self) -> int:
        """The records sent to readers, across all existing topics."""
        return sum([each.records_out for each in self._by_id.values()])

    @property
    def by_id(self) -> Mapping[int, TopicTraffic]:
        """The counters of all topics that have any."""
        return self._by_id

    def of(self, topic_id: int) -> TopicTraffic:
        """Return a topic's counters. For a deleted topic, return new ones that are not stored."""
        found = self._by_id.get(topic_id)
        if found is None:
            found = TopicTraffic()
            if self._topics.with_id(topic_id) is not None:
                self._by_id[topic_id] = found
        return found

    def applied(self, changed: Mapping[PartitionKey, int]) -> None:
        """Add the bytes appended to each partition in `changed`, and drop the counters of deleted topics."""
        last_id, traffic = 0, TopicTraffic()
        for (topic_id, _), size in changed.items():
            if topic_id != last_id:
                if self._topics.with_id(topic_id) is None:
                    self._by_id.pop(topic_id, None)
                last_id, traffic = topic_id, self.of(topic_id)
            traffic.bytes_in += size
