"""A read in progress, and RecordPage, the result of one by offset. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from quorumlog.client.base import arguments
from quorumlog.client.base.errors import deletes_missed
from quorumlog.client.base.records import Record
from quorumlog.client.consumer.options import (
    After,
    Consistency,
    check_from_node,
    consistency_of,
    token_of,
    tokens_for,
)
from quorumlog.client.reads.beginnings import Beginnings
from quorumlog.proto.protocol import MIB
from quorumlog.proto.records_private_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse
from quorumlog.proto.token import raft_index_in

# A page takes no further response once it holds this much, so that any count is safe to ask for.
PAGE_BYTES: Final = 16 * MIB
_RECORD_BYTES: Final = 256  # Python's overhead for a record


@dataclass(frozen=True, slots=True)
class RecordPage:
    """Consecutive records of one partition, from read_many(). Iterating over it yields the records."""

    records: list[Record]  #: In the order of their offsets.
    next_offset: int  #: The offset at which to continue. It can skip offsets that have no record.
    end_offset: int  #: The end of the readable records. The reader has caught up when it gets there.
    #: Keep it with the offset, and pass it as `topic_id`, to notice that the topic has been recreated.
    topic_id: int = field(default=0, compare=False)

    def __iter__(self) -> Iterator[Record]:
        return iter(self.records)

    def __len__(self) -> int:
        return len(self.records)


class Read:
    """What reads by offset and by key share: the replica, the consistency, and the records so far."""

    __slots__ = (
        "_size",
        "after",
        "consistency",
        "from_node",
        "is_done",
        "is_final",
        "is_indexing",
        "is_whole",
        "left",
        "needs_current",
        "records",
        "seen",
        "topic",
    )

    def __init__(
        self, topic: str, count: int, from_node: str | None, consistency: Consistency, after: After
    ) -> None:
        """Check the caller's arguments. Raises InvalidRequest."""
        self.topic = arguments.topic_name(topic)
        self.left = arguments.whole_number("count", count, 1, arguments.INT64_MAX)
        check_from_node(from_node)
        self.from_node = from_node or "any"
        consistency_of(consistency)
        self.consistency = consistency
        self.after = token_of(after)
        self.is_done = False
        self.is_whole = False  # the caller gets all records or an error, never a page
        self.is_final = consistency != "committed"  # a stale node must not tell the caller where the end is
        self.needs_current = False  # the next response will do that
        self.is_indexing = (
            False  # a node has refused the current request only because it is indexing the topic
        )
        self.records: list[Record] = []
        self.seen = b""  # the last response's token: another replica must not be behind it
        self._size = 0

    def request(self, session: bytes) -> ConsumeRecordsRequest:
        """Return the next request. `session` is the client's token."""
        return ConsumeRecordsRequest(
            topic=self.topic,
            max_records=min(self.left, arguments.UINT32_MAX),
            with_append_times=True,
            after=tokens_for(self.consistency, session, self.after, self.seen),
            allow_stale=True,  # the connection sets `require_current`, as for any read
            linearizable=self.consistency == "linearizable",
        )

    def take(self, response: ConsumeRecordsResponse, records: list[Record]) -> None:
        """Take the response to request(), and its records."""
        raise NotImplementedError

    def reaches_end(self, response: ConsumeRecordsResponse) -> bool:
        """Return whether a response would tell the caller that nothing newer exists."""
        raise NotImplementedError

    def _collect(self, records: Sequence[Record], size: int, *, is_at_end: bool) -> None:
        self.records += records
        self.left -= len(records)
        self._size += size + _RECORD_BYTES * len(records) if records else 0
        self.is_done = not self.left or is_at_end or (self._size >= PAGE_BYTES and not self.is_whole)


class OffsetRead(Read):
    """One call of read() or read_many(). It collects responses until it is done."""

    __slots__ = (
        "_began",
        "_end_offset",
        "_first_offset",
        "beginnings",
        "has_begun",
        "is_exact",
        "offset",
        "partition",
        "topic_id",
    )

    def __init__(
        self,
        topic: str,
        offset: int,
        count: int,
        partition: int | None,
        from_node: str | None,
        consistency: Consistency,
        after: After,
        topic_id: int | None = None,
        *,
        is_exact: bool = False,
    ) -> None:
        """Check the caller's arguments. Raises InvalidRequest."""
        super().__init__(topic, count, from_node, consistency, after)
        self.offset = arguments.whole_number("offset", offset, 0, arguments.OFFSET_MAX)  # the next to read
        self.partition = None if partition is None else arguments.partition_number(partition)
        self.is_exact = is_exact
        # The caller's, or that of the first response, so that a page never mixes two topics of one name.
        self.topic_id = arguments.topic_id(topic_id)
        self.has_begun = False
        self.beginnings: Beginnings | None = None  # set if it raises DeletesMissed
        self._began, self._first_offset = 0, self.offset
        self._end_offset = 0

    def request(self, session: bytes) -> ConsumeRecordsRequest:
        request = super().request(session)
        request.topic_id, request.offset, request.exact = self.topic_id, self.offset, self.is_exact
        if self.partition is None and not self.has_begun:
            request.single_partition = True
        else:
            request.partition = self.partition or 0
        return request

    def take(self, response: ConsumeRecordsResponse, records: list[Record]) -> None:
        if self.beginnings is not None:
            since = raft_index_in(response.deletes_since) if response.deletes_since else 0
            self.check_deletes(response.topic_id, response.start_offset, raft_index_in(response.token), since)
        self.add(records, response.ByteSize(), response.topic_id, response.next_offset, response.end_offset)

    def reaches_end(self, response: ConsumeRecordsResponse) -> bool:
        return response.next_offset >= response.end_offset and not self.is_exact

    def check_deletes(self, topic_id: int, start_offset: int, raft_index: int, deletes_since: int) -> None:
        """Before add(), raise DeletesMissed unless the read began at `deletes_since` or later."""
        if self.beginnings is None:
            return
        partition = self.partition or 0
        if self.offset <= start_offset:
            self._began = raft_index
        elif not self.has_begun:
            self._began = self.beginnings.at((topic_id, partition, self.offset))
        if self.offset > start_offset and self._began < deletes_since:
            raise deletes_missed(self.topic, partition, self.offset)

    def add(
        self, records: Sequence[Record], size: int, topic_id: int, next_offset: int, end_offset: int
    ) -> None:
        """Take a response of `size` bytes, whose records are those from `offset` up to `next_offset`."""
        self.offset = next_offset
        self.topic_id, self.has_begun = topic_id, True
        self._end_offset = end_offset
        self._collect(records, size, is_at_end=next_offset >= end_offset)

    def page(self) -> RecordPage:
        """Return what has been collected, and remember where the next page of this read may begin."""
        if self._began and self.beginnings is not None:
            self.beginnings.leave((self.topic_id, self.partition or 0, self._first_offset))
            if self.offset < self._end_offset:
                self.beginnings.arrive((self.topic_id, self.partition or 0, self.offset), self._began)
        return RecordPage(self.records, self.offset, self._end_offset, self.topic_id)
