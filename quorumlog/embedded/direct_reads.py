"""Serves an embedded log's reads by offset from the node's caches, without a request."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from functools import partial

from quorumlog.client.base.records import Record, RecordBatch
from quorumlog.client.connection.connection import Connection
from quorumlog.client.reads.paging import OffsetRead
from quorumlog.embedded.link import LocalLink
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.records.cached import CachedBatches, read_cached
from quorumlog.proto.batch import decode_checked_batch

_Select = Callable[[], CachedBatches | None]


class DirectReads:
    """Adds cached records to reads. Whatever it leaves, Records/Consume serves or refuses."""

    def __init__(self, connection: Connection, link: LocalLink) -> None:
        self._connection = connection
        self._link = link

    def advance(self, read: OffsetRead, exclusively: Callable[[_Select], CachedBatches | None]) -> None:
        """Add the records that need no waiting. `exclusively` calls a function while the node is at rest."""
        if read.from_node != "any" or read.consistency == "linearizable":
            return
        select = partial(self._select, read)
        while not read.is_done:
            try:
                cached = exclusively(select)
                records = [] if cached is None else _records_of(cached, read)
            except Exception:  # noqa: BLE001 - the request meets it again, and reports it
                return
            if cached is None or not records or (read.is_exact and records[0].offset != read.offset):
                return
            next_offset = records[-1].offset + 1 if len(records) == read.left else cached.next_offset
            size = sum([len(body) for _, body in cached.batches])
            read.add(records, size, cached.topic_id, next_offset, cached.end_offset)
            self._connection.meter.fetched_records(read.topic, len(records))

    def _select(self, read: OffsetRead) -> CachedBatches | None:
        listener = self._link.listener
        raft_group: RaftGroup | None = None if listener is None else listener.serving
        if raft_group is None or not self._connection.is_usable:
            return None
        place = raft_group.reader.place(read.topic, read.partition or 0, read.topic_id)
        if read.partition is None and len(place.topic.partitions) > 1:
            return None
        # The client's own writes need no token: its only node has applied them before it acknowledged them.
        return read_cached(raft_group, place, read.offset, read.left, [read.after] if read.after else ())


def _records_of(cached: CachedBatches, read: OffsetRead) -> list[Record]:
    """Decode the records that the read still needs, as a consumer does."""
    records: list[Record] = []
    for row, body in cached.batches:
        columns = decode_checked_batch(row.header(), body)
        first = bisect_left(columns.offset_deltas, read.offset - row.base_offset)
        last = min(row.count, first + read.left - len(records))
        place = read.topic, read.partition or 0, row.base_offset
        records += RecordBatch(*place, row.append_time_ms, columns, first, last).records()
    return records
