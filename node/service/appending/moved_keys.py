"""Refuses a conditional write whose guards can miss a write of their key, because partitions were added."""

from __future__ import annotations

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.guard.guards import keys_moved
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.proto.features import Feature


def checked_partition_count(machine: LogMachine, topic: Topic, expected: int, guarded: int) -> int:
    """Return the `partition_count` for a guard's log entry. Raises Refusal.

    The writer has chosen `guarded` partitions for a key, out of `expected`. The entry repeats that count,
    because partitions may be added before it is applied.
    """
    count = len(topic.partitions)
    if expected != count or (topic.has_grown and guarded < count):
        raise Refusal.of(keys_moved(topic))
    return count if machine.has(Feature.MOVED_KEYS) else 0
