"""A partition of a topic."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, TypeAlias

from quorumlog.client.base.arguments import partition_number, shown, topic_name
from quorumlog.client.base.errors import WrongType


class TopicPartition(NamedTuple):
    """A (topic, partition) tuple. Every method that accepts one also accepts ("orders", 0).

    Unpack it for methods with separate `topic` and `partition` arguments: consumer.position(*pair).
    """

    topic: str
    partition: int


# An offset for each partition. Mapping keys are invariant, so type checkers need both forms.
Offsets: TypeAlias = Mapping[TopicPartition, int] | Mapping[tuple[str, int], int]


def parse_partition(pair: object) -> TopicPartition:
    """Check a (topic, partition) pair that a caller gave. Raises TypeError, InvalidRequest."""
    if not isinstance(pair, tuple) or len(pair) != 2:
        raise WrongType(f"expected a (topic, partition) pair, got {shown(pair)}")
    return TopicPartition(topic_name(pair[0]), partition_number(pair[1]))
