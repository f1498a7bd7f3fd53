"""A consumer's prefetch buffer: fetch responses that are not decoded yet. No I/O."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from quorumlog.client.base.records import RecordBatch
from quorumlog.client.consumer.cursor import Cursor, DecodedBatch
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.proto import service_pb2
from quorumlog.proto.invariants import checked
from quorumlog.proto.protocol import FETCHED_BATCH_BYTES, FETCHED_PARTITION_BYTES

AnyCursor: TypeAlias = "Cursor | ReverseCursor"


def size_of(response: service_pb2.FetchResponse) -> int:
    """Return the memory that a response takes, in bytes."""
    size = FETCHED_PARTITION_BYTES
    for batch in response.batches[:]:  # copy to a list: iterating over protobuf's container is slow
        size += FETCHED_BATCH_BYTES + batch.header.body_size
    return size


class Fetched(NamedTuple):
    """The batches of one response, which are decoded as the iterator advances."""

    cursor: AnyCursor
    batches: Iterator[RecordBatch | DecodedBatch]
    size: int


@checked
@dataclass(slots=True)
class Buffer:
    """A queue of responses for each partition. The partitions take turns. `size` is their total bytes.

    A partition that was caught up and had nothing buffered is *quiet*. Every other turn goes to such a one,
    so that its record does not wait for a batch of every busy partition.

    The bound is not enforced here: callers add a response only while `has_capacity` is true.
    """

    limit: int
    size: int = 0
    _queues: OrderedDict[AnyCursor, deque[Fetched]] = field(default_factory=OrderedDict)  # none is empty
    _quiet: OrderedDict[AnyCursor, None] = field(default_factory=OrderedDict)  # until their first turn
    _was_quiet: bool = False  # the last turn was given for that reason

    def _check(self) -> None:
        assert self._quiet.keys() <= self._queues.keys()
        assert all(self._queues.values())
        assert self.size == sum(each.size for queue in self._queues.values() for each in queue)

    def __bool__(self) -> bool:
        return bool(self._queues)

    @property
    def cursors(self) -> Collection[AnyCursor]:
        """The read cursors of the partitions that have responses."""
        return self._queues.keys()

    @property
    def has_capacity(self) -> bool:
        """Whether the buffer is below its size limit, so that more can be fetched."""
        return self.size < self.limit

    def put(self, fetched: Fetched, *, was_caught_up: bool) -> None:
        """Buffer a response after the others of its partition."""
        cursor = fetched.cursor
        if (queue := self._queues.get(cursor)) is None:
            queue = self._queues[cursor] = deque()
            if was_caught_up and cursor.fetched >= cursor.high_watermark:
                self._quiet[cursor] = None
        queue.append(fetched)
        self.size += fetched.size

    def has_other_than(self, cursor: AnyCursor) -> bool:
        """Return whether another partition waits for its turn."""
        return len(self._queues) > (cursor in self._queues)

    def take(self) -> Fetched | None:
        """Remove and return the oldest response of the partition whose turn it is, if any."""
        if not self._queues:
            return None
        self._was_quiet = bool(self._quiet) and not self._was_quiet
        cursor = next(iter(self._quiet if self._was_quiet else self._queues))
        self._quiet.pop(cursor, None)
        queue = self._queues.pop(cursor)
        fetched = queue.popleft()
        if queue:
            self._queues[cursor] = queue
        self.size -= fetched.size
        return fetched

    def put_back(self, fetched: Fetched) -> None:
        """Return the rest of a response. It waits until the other partitions have had their turn."""
        self._queues.setdefault(fetched.cursor, deque()).appendleft(fetched)
        self._queues.move_to_end(fetched.cursor)
        self.size += fetched.size

    def drop(self, *cursors: AnyCursor) -> None:
        """Discard the buffered responses that were fetched for these partition cursors."""
        for cursor in cursors:
            self._quiet.pop(cursor, None)
            self.size -= sum(each.size for each in self._queues.pop(cursor, ()))
