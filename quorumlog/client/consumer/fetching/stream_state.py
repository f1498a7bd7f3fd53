"""The client's view of a fetch stream: its partitions, and the requests that tell the node. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorumlog.client.consumer.cursor import Cursor
from quorumlog.proto import service_pb2
from quorumlog.proto.token import NO_TOKEN, Token

# The credit is renewed when it is out of date by this share of the buffer. It is less than all but the
# reserve, so that an empty buffer always leaves credit for a backlog.
_CREDIT_SHARE: Final = 16
_RESERVE_SHARE: Final = 8


class StreamState:
    """Tracks which partitions the stream should read, and what its node has yet to be told.

    A response names the last request that the node had applied. It may still have batches for an earlier
    cursor of a partition, so each cursor has the number of the request that added it.
    """

    def __init__(self, buffer_bytes: int) -> None:
        self.cursors: dict[tuple[str, int], Cursor] = {}  # by topic and partition
        self.charged_bytes = 0  # as of the last response
        self.is_credit_due = False  # even if it has hardly changed
        self._buffer_bytes = buffer_bytes
        self._added_by: dict[tuple[str, int], int] = {}
        self._number = 0  # of the last request
        self._credit_bytes = 0  # in the last request
        self._to_add: dict[tuple[str, int], Cursor] = {}
        self._to_remove: dict[tuple[str, int], None] = {}

    def add(self, cursor: Cursor) -> None:
        """Read a partition from this cursor on, in place of any earlier one."""
        key = cursor.topic_partition
        self.cursors[key] = self._to_add[key] = cursor
        self._added_by[key] = self._number + 1

    def remove(self, key: tuple[str, int]) -> None:
        """Stop reading a partition, if it is read."""
        if self.forget(key) is not None:
            self._to_remove[key] = None

    def forget(self, key: tuple[str, int]) -> Cursor | None:
        """Drop a partition that the node has removed by itself, and return its cursor."""
        self._to_add.pop(key, None)
        self._added_by.pop(key, None)
        return self.cursors.pop(key, None)

    def forget_all(self) -> list[Cursor]:
        """Drop all partitions of a stream that has ended, and return their cursors."""
        cursors = list(self.cursors.values())
        self.cursors, self._added_by, self._to_add, self._to_remove = {}, {}, {}, {}
        return cursors

    def cursor_for(self, key: tuple[str, int], request_number: int) -> Cursor | None:
        """Return the cursor that a response's item belongs to, or None if the item is out of date."""
        return self.cursors[key] if 0 < self._added_by.get(key, 0) <= request_number else None

    @property
    def has_changes(self) -> bool:
        """Whether partitions were added or removed since the last request."""
        return bool(self._to_add or self._to_remove)

    def has_news(self, free_bytes: int) -> bool:
        """Return whether a request is due."""
        if self.has_changes or self.is_credit_due:
            return True
        return abs(self.charged_bytes + free_bytes - self._credit_bytes) > self._buffer_bytes // _CREDIT_SHARE

    def first_request(self, free_bytes: int) -> tuple[service_pb2.FetchStreamRequest, Token]:
        """Return the request that opens a new stream with all partitions, and the token that they need."""
        self.charged_bytes = 0
        self._to_add, self._to_remove = dict(self.cursors), {}
        request, token = self.next_request(free_bytes)
        request.reserve_bytes = self._buffer_bytes // _RESERVE_SHARE
        return request, token

    def next_request(self, free_bytes: int) -> tuple[service_pb2.FetchStreamRequest, Token]:
        """Return a request with all changes, and the token that the added partitions need."""
        self._number += 1
        self.is_credit_due = False
        self._credit_bytes = self.charged_bytes + free_bytes
        added, removed = self._to_add.values(), self._to_remove
        self._to_add, self._to_remove = {}, {}
        request = service_pb2.FetchStreamRequest(
            number=self._number,
            add=_by_topic(added),
            remove=_names_by_topic(removed),
            credit_bytes=max(0, self._credit_bytes),
        )
        token = NO_TOKEN
        for each in {cursor.token for cursor in added}:
            token = token.merged(each)
        return request, token


def _by_topic(cursors: Iterable[Cursor]) -> list[service_pb2.AddedPartitions]:
    grouped: dict[tuple[str, int], list[Cursor]] = {}
    for cursor in cursors:
        grouped.setdefault((cursor.topic, cursor.topic_id), []).append(cursor)
    return [
        service_pb2.AddedPartitions(
            topic=topic,
            topic_id=topic_id,
            partitions=[each.partition for each in own],
            offsets=[each.fetched for each in own],
            ends=[each.end or 0 for each in own],
        )
        for (topic, topic_id), own in grouped.items()
    ]


def _names_by_topic(partitions: Iterable[tuple[str, int]]) -> list[service_pb2.RemovedPartitions]:
    grouped: dict[str, list[int]] = {}
    for topic, number in partitions:
        grouped.setdefault(topic, []).append(number)
    return [
        service_pb2.RemovedPartitions(topic=topic, partitions=numbers) for topic, numbers in grouped.items()
    ]
