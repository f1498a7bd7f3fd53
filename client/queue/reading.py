"""JobReader: fetches the records that the leader of a queue has given, from any replica."""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from quorumlog.client.base.errors import OffsetOutOfRange, QuorumlogError, Unavailable
from quorumlog.client.base.records import Record, RecordBatch
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.cursor import check_arrived, unreadable
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchColumns, BatchError, decode_checked_batch

_FETCH_BYTES: Final = 64 * 1024  # a node gives whole batches, and what follows may be for others
_KEPT_BYTES: Final = 16 << 20

pb = service_pb2
_Key = tuple[str, int, int, int]  # topic, its id or 0, partition, base offset


class _Kept(NamedTuple):
    """A batch that was fetched."""

    base_offset: int
    end: int
    append_time_ms: int
    columns: BatchColumns
    size: int

    def records(self, given: service_pb2.JobRange, first: int, end: int) -> Iterable[Record]:
        """Return the records from one offset to another."""
        deltas = self.columns.offset_deltas
        positions = (bisect_left(deltas, offset - self.base_offset) for offset in (first, end))
        return RecordBatch(
            given.topic, given.partition, self.base_offset, self.append_time_ms, self.columns, *positions
        ).records()


class JobReader:
    """See the module. Consumers share large batches, so the last ones are kept."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._batches: OrderedDict[_Key, _Kept] = OrderedDict()  # those used last stand last
        self._size = 0

    async def read(self, given: service_pb2.JobRange, token: bytes) -> list[Record]:
        """Return the records of a range, without those that were deleted. Raises QuorumlogError."""
        records: list[Record] = []
        offset, end = given.first, given.first + given.count
        while offset < end:
            kept: _Kept | int | None = self._find(given, offset)
            if kept is None:
                try:
                    kept = await self._fetch(given, offset, token)
                except OffsetOutOfRange as error:
                    if error.earliest <= offset:
                        raise
                    offset = error.earliest
                    continue
            if isinstance(kept, int):
                offset = kept
                continue
            records += kept.records(given, offset, end)
            offset = max(offset + 1, kept.end)
        return records

    def _find(self, given: service_pb2.JobRange, offset: int) -> _Kept | None:
        for key in reversed(self._batches):
            kept = self._batches[key]
            if (
                key[:3] == (given.topic, given.topic_id, given.partition)
                and kept.base_offset <= offset < kept.end
            ):
                self._batches.move_to_end(key)
                return kept
        return None

    async def _fetch(self, given: service_pb2.JobRange, offset: int, token: bytes) -> _Kept | int:
        """Fetch the batch with this record, and keep it with those that come along; or find a gap's end."""
        request = pb.FetchRequest(
            topic=given.topic,
            topic_id=given.topic_id,
            partition=given.partition,
            offset=offset,
            max_bytes=_FETCH_BYTES,
            consistency=pb.CONSISTENCY_SESSION,
            after=[token],
        )
        response = await self._connection.call(request)
        if not response.batches and response.next_offset > offset:
            return int(response.next_offset)
        if not response.batches:
            raise Unavailable(f"{given.topic}/{given.partition}: there is no record at {offset} yet")
        first, *others = response.batches
        found = self._keep(given, first)
        for each in others:
            with suppress(QuorumlogError):  # whoever needs it learns why
                self._keep(given, each)
        while self._size > _KEPT_BYTES and len(self._batches) > 1:
            self._size -= self._batches.popitem(last=False)[1].size
        return found

    def _keep(self, given: service_pb2.JobRange, fetched: service_pb2.FetchedBatch) -> _Kept:
        columns = _unpacked(given, fetched)
        end, size = fetched.base_offset + fetched.header.span, len(fetched.body)
        kept = _Kept(fetched.base_offset, end, fetched.append_time_ms, columns, size)
        key = given.topic, given.topic_id, given.partition, fetched.base_offset
        if key not in self._batches:
            self._size += size
        self._batches[key] = kept
        self._batches.move_to_end(key)
        return kept


def _unpacked(given: service_pb2.JobRange, fetched: service_pb2.FetchedBatch) -> BatchColumns:
    """Return a batch's columns. Raises DataDamaged, MissingExtra, UnreadableBatch."""
    check_arrived(given.topic, given.partition, fetched)
    try:
        return decode_checked_batch(fetched.header, fetched.body)
    except BatchError as error:
        raise unreadable(given.topic, given.partition, fetched, error) from error
