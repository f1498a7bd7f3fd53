"""The flow control of a fetch stream. No I/O.

The transport's flow control would queue a quiet partition's new record behind megabytes of another's backlog.
So the consumer reads every response at once, and tells the node how much buffer space it has. Backlogs leave
the last part of that space, the reserve, to the partitions that have none.
"""

from __future__ import annotations

from typing import Final

from quorumlog.node.reading.backlog import Limits, Position
from quorumlog.node.reading.selection import FIRST_BYTES, MAX_BYTES, bounded_bytes
from quorumlog.proto.protocol import FETCHED_BATCH_BYTES, FETCHED_PARTITION_BYTES
from quorumlog.proto.service_pb2 import FetchStreamRequest

# A turn has this much for each partition with a backlog. With less, most runs would be a single batch.
_BYTES_PER_PARTITION: Final = 8 * 1024
_WORTHWHILE_BYTES: Final = 64 * 1024  # a slow consumer's turn waits for this much credit for each partition
# A partition that has had this much of the reserve is not quiet, and waits like one with a backlog.
_QUIET_BYTES: Final = 64 * 1024


class Credit:
    """What a stream has sent, and what it may send."""

    def __init__(self, first: FetchStreamRequest) -> None:
        self.granted_bytes = first.credit_bytes
        self.charged_bytes = 0
        self.partition_bytes = bounded_bytes(first.max_bytes)
        self._reserve_bytes = first.reserve_bytes
        self._turn_bytes = FIRST_BYTES
        self._drawn: dict[Position, int] = {}  # from the reserve, since the credit was last ample

    @property
    def left_bytes(self) -> int:
        return self.granted_bytes - self.charged_bytes

    @property
    def is_ample(self) -> bool:
        """Whether there is more credit than the reserve."""
        return self.granted_bytes - self.charged_bytes > self._reserve_bytes

    def grant(self, credit_bytes: int) -> None:
        """Take a request's credit. If it is ample, the partitions that have caught up are quiet again."""
        self.granted_bytes = credit_bytes
        if self._drawn and self.is_ample:
            for position in self._drawn:
                position.is_behind &= position.has_unread
            self._drawn = {position: 0 for position in self._drawn if position.is_behind}

    def allows_backlog(self, partitions: int) -> bool:
        """Return whether a turn for this many partitions is worth its cost, which is mostly per partition."""
        worthwhile_bytes = min((partitions - 1) * _WORTHWHILE_BYTES, 2 * self._reserve_bytes)
        return self.left_bytes > self._reserve_bytes + worthwhile_bytes

    def restart(self) -> None:
        """Make the next turn small again, because the consumer waits for a partition's first record."""
        self._turn_bytes = FIRST_BYTES

    def next_limits(self, partitions: int, max_bytes: int) -> Limits:
        """Return the limits of a turn for this many partitions. `max_bytes` is the node's own limit."""
        size = min(max(self._turn_bytes, partitions * _BYTES_PER_PARTITION), MAX_BYTES)
        self._turn_bytes = 2 * size
        if self.is_ample:
            size = min(size, self.left_bytes - self._reserve_bytes)
        else:
            size = min(_QUIET_BYTES, self.left_bytes)
        return Limits(
            min(size, max_bytes), self.partition_bytes, FETCHED_BATCH_BYTES, FETCHED_PARTITION_BYTES
        )

    def draw(self, position: Position, size: int) -> None:
        """Count what a partition has had of the reserve."""
        drawn = self._drawn[position] = self._drawn.get(position, 0) + cost_of(size, 1, 1)
        position.is_behind |= drawn >= _QUIET_BYTES

    def forget(self, position: Position) -> None:
        self._drawn.pop(position, None)


def cost_of(body_bytes: int, batches: int, partitions: int) -> int:
    """Return the credit that a response takes."""
    return body_bytes + batches * FETCHED_BATCH_BYTES + partitions * FETCHED_PARTITION_BYTES
