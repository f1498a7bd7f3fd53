"""A consumer's prefetch buffer: fetch responses that are not decoded yet. No I/O."""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.proto import service_pb2
from quorumlog.proto.invariants import checked

AnyCursor: TypeAlias = "Cursor | ReverseCursor"

# Protobuf's memory overhead per response. It dominates when small records are sent one by one.
_RESPONSE_BYTES: Final = 1024
_BATCH_BYTES: Final = 256


def size_of(response: service_pb2.FetchResponse) -> int:
    """Return the memory that a response takes, in bytes."""
    size = _RESPONSE_BYTES
    for batch in response.batches[:]:  # copy to a list: iterating over protobuf's container is slow
        size += _BATCH_BYTES + batch.header.body_size
    return size


@checked
@dataclass(slots=True)
class Buffer:
    """A FIFO queue of undecoded fetch responses. `size` is their total bytes.

    The bound is not enforced here: callers add a response only while `has_capacity` is true.
    """

    limit: int
    size: int = 0
    _responses: deque[tuple[AnyCursor, service_pb2.FetchResponse, int]] = field(default_factory=deque)
    _counts: Counter[AnyCursor] = field(default_factory=Counter)  # of responses

    def _check(self) -> None:
        assert self.size == sum(size for _, _, size in self._responses)

    def __len__(self) -> int:
        return len(self._responses)

    @property
    def cursors(self) -> list[AnyCursor]:
        """For each buffered response, the read cursor of the partition that it was fetched from."""
        return [cursor for cursor, _, _ in self._responses]

    @property
    def has_capacity(self) -> bool:
        """Whether the buffer is below its size limit, so that more can be fetched."""
        return self.size < self.limit

    def put(self, cursor: AnyCursor, response: service_pb2.FetchResponse) -> None:
        """Buffer a fetch response for the partition that `cursor` reads."""
        size = size_of(response)
        self._responses.append((cursor, response, size))
        self._counts[cursor] += 1
        self.size += size

    def take(self) -> tuple[AnyCursor, service_pb2.FetchResponse] | None:
        """Remove and return the oldest response, if any."""
        if not self._responses:
            return None
        cursor, response, size = self._responses.popleft()
        self._counts[cursor] -= 1
        self.size -= size
        return cursor, response

    def drop(self, *cursors: AnyCursor) -> None:
        """Discard the buffered responses that were fetched for these partition cursors."""
        dropped = {cursor for cursor in cursors if self._counts.pop(cursor, 0)}
        if dropped:
            self._responses = deque(item for item in self._responses if item[0] not in dropped)
            self.size = sum(size for _, _, size in self._responses)
