"""Serves an embedded log's reads by offset in the caller's own thread or task, without a request."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from quorumlog.client.base.records import Record, RecordBatch
from quorumlog.client.connection.connection import Connection
from quorumlog.client.reads.paging import OffsetRead
from quorumlog.embedded.idle_lock import IdleLock
from quorumlog.embedded.link import LocalLink
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.selection import Selection
from quorumlog.node.service.records.immediate import select_immediately
from quorumlog.proto.batch import decode_checked_batch
from quorumlog.proto.token import raft_index_in


class _Selected(NamedTuple):
    """All that a read takes from the node's state. Loading and decoding need nothing more."""

    selection: Selection
    start_offset: int
    end_offset: int
    deletes_since: int  # a Raft index, or 0; see FetchResponse
    encoder: Encoder


_Load = Callable[[OffsetRead], tuple[_Selected, Batches] | None]


class DirectReads:
    """Adds records to a read for as long as that succeeds. Records/Consume serves or refuses the rest."""

    def __init__(self, connection: Connection, link: LocalLink) -> None:
        self._connection = connection
        self._link = link

    def advance_on_loop(self, read: OffsetRead) -> None:
        """Add the records that are in the page cache."""
        self._advance(read, self._load_cached)

    def advance_in_thread(self, read: OffsetRead, lock: IdleLock) -> None:
        """Add records, unless the node's loop is busy. The calling thread may wait for the disk."""
        self._advance(read, partial(self._load_blocking, lock))

    def _advance(self, read: OffsetRead, load: _Load) -> None:
        if read.from_node != "any" or read.consistency == "linearizable":
            return
        while not read.is_done:
            try:
                if (loaded := load(read)) is None:
                    return
                (selection, start_offset, end_offset, deletes_since, _), batches = loaded
                topic_id = selection.place.topic.topic_id
                read.check_deletes(topic_id, start_offset, selection.applied_index, deletes_since)
                records = _records_of(batches, read)
            except Exception:  # noqa: BLE001 - the request meets it again, and reports it
                return
            if not records or (read.is_exact and records[0].offset != read.offset):
                return
            next_offset = records[-1].offset + 1 if len(records) == read.left else selection.next_offset
            read.add(records, selection.body_bytes, topic_id, next_offset, end_offset)
            self._connection.meter.fetched_records(read.topic, len(records))

    def _load_cached(self, read: OffsetRead) -> tuple[_Selected, Batches] | None:
        if (selected := self._select(read)) is None:
            return None
        batches = selected.encoder.batches_now(selected.selection)
        return None if batches is None else (selected, batches)

    def _load_blocking(self, lock: IdleLock, read: OffsetRead) -> tuple[_Selected, Batches] | None:
        if (selected := lock.run(partial(self._select, read))) is None:
            return None
        selection, loader = selected.selection, selected.encoder.loader
        return selected, loader.batches(selection.located, selection.hidden, None, loader.read)

    def _select(self, read: OffsetRead) -> _Selected | None:
        listener = self._link.listener
        if listener is None or (raft_group := listener.serving) is None or not self._connection.is_usable:
            return None
        # The client's own writes need no token: its only node has applied them before it acknowledged them.
        after = [read.after] if read.after else ()
        selection = select_immediately(
            raft_group, read.topic, read.partition, read.topic_id, read.offset, read.left, after
        )
        if selection is None:
            return None
        encoder, partition = raft_group.encoder, selection.place.partition
        since = b"" if read.is_exact else encoder.deletes_since(selection.place, read.offset)
        since_index = raft_index_in(since) if since else 0
        return _Selected(selection, partition.start_offset, partition.stable_offset, since_index, encoder)


def _records_of(batches: Batches, read: OffsetRead) -> list[Record]:
    """Decode the records that the read still needs, as a consumer does."""
    records: list[Record] = []
    for row, body in batches:
        columns = decode_checked_batch(row.header(), body)
        first = bisect_left(columns.offset_deltas, read.offset - row.base_offset)
        last = min(row.count, first + read.left - len(records))
        place = read.topic, read.partition or 0, row.base_offset
        records += RecordBatch(*place, row.append_time_ms, columns, first, last).records()
    return records
