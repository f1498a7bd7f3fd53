"""Unpacks stored batches of any encoding into the records of a response."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import Final

from quorumlog.node.base.conversion_budget import ConversionQueue, Permit
from quorumlog.node.base.decoding import HEADER_US, parse_batch, total_us
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import ParsedBatch
from quorumlog.proto.protocol import MIB
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsResponse, Record
from quorumlog.storage.format.offset_index import BatchRow

# The most that a record and a header take in a response, beside their content.
RECORD_BYTES: Final = 48
_HEADER_BYTES: Final = 16
_STEP_RECORDS: Final = 256
_UNPACK_US: Final = 1  # for a record without headers; protobuf does most of the work
_CACHED_BYTES_MAX: Final = 8 * MIB


@dataclass(slots=True)
class Page:
    """A response that is being filled with the records at `offsets`, and the space that it has left."""

    partition: int
    offsets: range
    records_left: int
    bytes_left: int
    response: ConsumeRecordsResponse
    with_append_times: bool = False
    key: bytes | None = None  # it takes only the records with this key
    candidates: Sequence[int] = ()  # with `key`: the ascending offsets at which it can be
    raft_indexes: list[int] | None = None  # if set, it gets that of each record


class Unpacker:
    """Converts batches to records, in slices."""

    def __init__(self, reads: ConversionQueue) -> None:
        self._reads = reads
        # The last batch that was parsed: a reader with small pages, and other readers, need it again.
        self._cached: tuple[BatchRow, bytes, ParsedBatch] | None = None

    async def fill(self, page: Page, batches: Batches) -> int:
        """Add records until the page is full, and return the offset to continue from.

        An undecodable batch ends the page. Raises Refusal (DATA_DAMAGED) if no record precedes it.
        """
        records = page.response.records
        async with self._reads.permit(total_us(batches)) as permit:
            for row, body in batches:
                count = len(records)
                try:
                    left_out = await self._add_batch(page, row, await self._parse(row, body, permit), permit)
                except ValueError as error:  # BadBatch, or a timestamp beyond 64 bits
                    if not count:
                        raise _undecodable(page.partition, row, error) from error
                    del records[count:]
                    return row.base_offset
                if left_out is not None:
                    return left_out
        return page.offsets.stop

    async def _parse(self, row: BatchRow, body: bytes, permit: Permit) -> ParsedBatch:
        if self._cached is not None and self._cached[:2] == (row, body):
            return self._cached[2]
        batch = await parse_batch(row.header(), body, permit)
        if batch.count > 1 and batch.memory_bytes <= _CACHED_BYTES_MAX:
            self._cached = row, body, batch
        return batch

    async def _add_batch(self, page: Page, row: BatchRow, batch: ParsedBatch, permit: Permit) -> int | None:
        """Add a batch's records. Return the offset of the first that does not fit, if any."""
        deltas = batch.offset_deltas
        positions: Sequence[int]
        if page.key is None:
            start = bisect_left(deltas, page.offsets.start - row.base_offset)
            positions = range(start, bisect_left(deltas, page.offsets.stop - row.base_offset))
        else:
            positions = _positions_of(page.key, page.candidates, row, batch)
        while positions and page.records_left > 0 and page.bytes_left > 0:
            step = positions[: min(page.records_left, _STEP_RECORDS)]
            added = await self._add_records(page, row, batch, step, permit)
            if page.with_append_times:
                _set_append_times(page.response.records[-added:] if added else (), row, batch)
            if page.raft_indexes is not None:
                page.raft_indexes += _raft_indexes(row, batch, step[:added])
            positions = positions[added:]
            page.records_left -= added
            await permit.spend(len(step) * _UNPACK_US)
        return row.base_offset + deltas[positions[0]] if positions else None

    async def _add_records(
        self, page: Page, row: BatchRow, batch: ParsedBatch, positions: Sequence[int], permit: Permit
    ) -> int:
        """Add the records at these ascending positions, and return how many fit. A page's first does."""
        count, first, last = len(positions), positions[0], positions[-1] + 1
        times, keys = batch.body.timestamp_deltas, [page.key] * count
        if last - first == count:
            values, time_deltas = batch.values(first, last), times[first:last] or [0] * count
            keys = list(batch.keys(first, last) or keys) if page.key is None else keys
        else:
            values = [batch.values(each, each + 1)[0] for each in positions]
            time_deltas = [times[each] for each in positions] if times else [0] * count
        headers = _headers_at(batch, positions)
        records, deltas = page.response.records, batch.offset_deltas
        for number, position in enumerate(positions):
            value = values[number]
            key = keys[number]
            record = records.add(
                value=value,
                key=key,
                timestamp_ms=batch.first_timestamp_ms + time_deltas[number],
                partition=page.partition,
                offset=row.base_offset + deltas[position],
            )
            page.bytes_left -= RECORD_BYTES + len(value or b"") + len(key or b"")
            if position in headers:
                page.bytes_left -= await self._add_headers(record, headers[position], permit)
            if page.bytes_left < 0 and len(records) > 1:
                del records[-1]
                return number
        return count

    async def _add_headers(self, record: Record, headers: batch_pb2.RecordHeaders, permit: Permit) -> int:
        """Give a record its headers, and return their size."""
        size = 0
        for name, value in zip(headers.names, headers.values, strict=True):
            record.headers.add(name=name, value=value)
            size += _HEADER_BYTES + len(name.encode()) + len(value)
            await permit.spend(HEADER_US)
        return size


def _positions_of(key: bytes, candidates: Sequence[int], row: BatchRow, batch: ParsedBatch) -> list[int]:
    """Return the positions in a batch of the candidates that have the key."""
    base, deltas, keys = row.base_offset, batch.offset_deltas, batch.body.keys
    own = candidates[bisect_left(candidates, base) : bisect_left(candidates, row.next_offset)] if keys else ()
    positions = [offset - base for offset in own]
    if batch.count < row.span:
        found = [(bisect_left(deltas, delta), delta) for delta in positions]
        positions = [position for position, delta in found if delta in deltas[position : position + 1]]
    # A null key is stored as an empty one.
    return [each for each in positions if keys[each] == key and (key or batch.keys(each, each + 1) == [key])]


def _set_append_times(records: Sequence[Record], row: BatchRow, batch: ParsedBatch) -> None:
    times_ms: Sequence[int] = [row.append_time_ms] * len(records)
    if batch.parts is not None:
        deltas = [each.offset - row.base_offset for each in records]
        times_ms = batch.parts.times_at(deltas, row.append_time_ms)
    for record, time_ms in zip(records, times_ms, strict=True):
        record.append_time_ms = time_ms


def _raft_indexes(row: BatchRow, batch: ParsedBatch, positions: Sequence[int]) -> list[int]:
    if (parts := batch.parts) is None:
        return [row.raft_index] * len(positions)
    return [parts.raft_indexes[parts.number_at(batch.offset_deltas[each])] for each in positions]


def _headers_at(batch: ParsedBatch, positions: Sequence[int]) -> dict[int, batch_pb2.RecordHeaders]:
    """Return the headers of the records at these ascending positions, and possibly of others, by position."""
    if not (headers := batch.body.headers):
        return {}
    rank = partial(bisect_left, headers, key=attrgetter("position"))
    if positions[-1] - positions[0] < _STEP_RECORDS:
        found = headers[rank(positions[0]) : rank(positions[-1] + 1)]
    else:
        found = [each for at in map(rank, positions) for each in headers[at : at + 1]]
    return {each.position: each for each in found}


def _undecodable(partition: int, row: BatchRow, error: ValueError) -> Refusal:
    problem = f"the batch at offsets {row.base_offset} to {row.next_offset - 1} cannot be decoded ({error})"
    advice = f"to skip it, continue at offset {row.next_offset}"
    place = {"partition": partition, "base_offset": row.base_offset, "next_offset": row.next_offset}
    return Refusal(Reason.DATA_DAMAGED, f"{problem}; {advice}", **place)
