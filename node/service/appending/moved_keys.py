"""Refuses a conditional append whose guard can miss a write of its key, because partitions were added."""

from __future__ import annotations

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.guard.guards import keys_moved
from quorumlog.node.machine.topics import Topic


def checked_partition_count(topic: Topic, expected: int) -> int:
    """Return the `partition_count` for a guard's log entry. Raises Refusal.

    The writer has chosen one partition for a key, out of `expected`. The entry repeats that count, because
    partitions may be added before it is applied.
    """
    count = len(topic.partitions)
    if expected != count or (topic.has_grown and count > 1):
        raise Refusal.of(keys_moved(topic))
    return count
