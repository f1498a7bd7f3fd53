"""Reads the records of jobs, dead letters and timers on the leader."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from quorumlog.node.base.decoding import longest_us, parse_batch
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, OnLost, TopicPartition, ignore_lost
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchColumns, BatchError, check_batch
from quorumlog.storage.format.offset_index import BatchRow


class ReadBatch(NamedTuple):
    """Some records of one batch. Their offset deltas count from `row.base_offset`."""

    row: BatchRow
    columns: BatchColumns

    def offset(self, position: int) -> int:
        return self.row.base_offset + self.columns.offset_deltas[position]


async def read_batches(
    raft_group: RaftGroup,
    place: TopicPartition,
    offsets: range,
    max_bytes: int,
    on_lost: OnLost = ignore_lost,
    on_malformed: Callable[[BatchError], None] = lambda error: None,
    may_match: Callable[[bytes], object] | None = None,
) -> tuple[list[ReadBatch], int]:
    """Return the first records among `offsets`, and the offset at which to continue.

    Batches that are lost or malformed are left out, and so are uncompressed ones whose body `may_match`
    rejects. Raises the errors of Reader.
    """
    reader = raft_group.reader
    selected = await reader.select(place, offsets.start, max_bytes, Isolation.COMMITTED, on_lost=on_lost)
    response = service_pb2.FetchResponse.FromString(await raft_group.encoder.message(selected))
    rows = {row.base_offset: row for _, row in selected.located}
    found = []
    for fetched in response.batches:
        if (base := fetched.base_offset) >= offsets.stop:
            break
        if may_match and not fetched.header.codec and not may_match(fetched.body):
            continue
        work_us = longest_us(fetched.header, fetched.body)
        try:
            check_batch(fetched.header, fetched.body)
            async with raft_group.conversions.writes.permit(work_us) as permit:
                batch = await parse_batch(fetched.header, fetched.body, permit)
            found.append(ReadBatch(rows[base], batch.between(offsets.start - base, offsets.stop - base)))
        except BatchError as error:
            on_malformed(error)
    return found, min(offsets.stop, selected.next_offset)
