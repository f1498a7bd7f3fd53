"""Reports a topic's end offsets on a fetch stream, so that a table can apply whole transactions."""

from __future__ import annotations

from collections.abc import Iterable

from quorumlog.node.machine.topics import Topic
from quorumlog.proto.service_pb2 import FetchStreamResponse
from quorumlog.storage.format.offset_index import PartitionKey


class Ends:
    """The end offsets that the stream has yet to send. With those it has sent, they are of one moment."""

    def __init__(self, topic: Topic) -> None:
        self.topic = topic
        self._unsent = {number: each.next_offset for number, each in enumerate(topic.partitions)}
        self._thinned_at = topic.thinned_at

    def __bool__(self) -> bool:
        return bool(self._unsent) or self._thinned_at != self.topic.thinned_at

    def note(self, changed: Iterable[PartitionKey]) -> None:
        """Copy the ends of all partitions that have changed. Later, the node may have applied more."""
        topic = self.topic
        for topic_id, number in changed:
            if topic_id == topic.topic_id and number < len(topic.partitions):
                self._unsent[number] = topic.partitions[number].next_offset

    def copy_to(self, response: FetchStreamResponse) -> None:
        """Add the changes to a response."""
        response.ends.thinned_at = self.topic.thinned_at
        response.ends.partitions.extend(self._unsent)
        response.ends.offsets.extend(self._unsent.values())

    def sent(self) -> None:
        """Forget the changes that `copy_to` has just added to a response."""
        self._thinned_at = self.topic.thinned_at
        self._unsent.clear()
