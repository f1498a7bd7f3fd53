"""Unpacks stored batches of any encoding into the records of a response."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import Final

from quorumlog.node.base.conversion_budget import ConversionQueue, Permit
from quorumlog.node.base.decoding import HEADER_US, KEYS_PER_STEP, KEYS_PER_US, parse_batch, total_us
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
_RUN_US: Final = 5  # for each run of consecutive records with the key of a page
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
                        raise _undecodable(row, error) from error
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
        start = bisect_left(deltas, page.offsets.start - row.base_offset)
        end = bisect_left(deltas, page.offsets.stop - row.base_offset)
        if page.key is None:
            return await self._add_run(page, row, batch, start, end, permit)
        for first in range(start, end, KEYS_PER_STEP):
            last = min(first + KEYS_PER_STEP, end)
            for run in _runs_of(page.key, batch.keys(first, last) or (), first):
                if (
                    left_out := await self._add_run(page, row, batch, run.start, run.stop, permit)
                ) is not None:
                    return left_out
                await permit.spend(_RUN_US)
            await permit.spend((last - first) // KEYS_PER_US)
        return None

    async def _add_run(
        self, page: Page, row: BatchRow, batch: ParsedBatch, position: int, end: int, permit: Permit
    ) -> int | None:
        """Add the records at the positions [position, end). Return as `_add_batch` does."""
        while position < end and page.records_left > 0 and page.bytes_left > 0:
            count = min(end - position, page.records_left, _STEP_RECORDS)
            added = await self._add_records(page, row, batch, position, position + count, permit)
            if page.with_append_times:
                _set_append_times(page.response.records[-added:] if added else (), row, batch)
            position += added
            page.records_left -= added
            await permit.spend(count * _UNPACK_US)
        if position < end:
            return row.base_offset + batch.offset_deltas[position]
        return None

    async def _add_records(
        self, page: Page, row: BatchRow, batch: ParsedBatch, first: int, last: int, permit: Permit
    ) -> int:
        """Add the records at the positions [first, last), and return how many fit. A page's first does."""
        count = last - first
        values = batch.values(first, last)
        keys = batch.keys(first, last) or [None] * count
        time_deltas = batch.body.timestamp_deltas[first:last] or [0] * count
        headers = _headers_between(batch, first, last)
        records = page.response.records
        for number, offset_delta in enumerate(batch.offset_deltas[first:last]):
            value = values[number]
            key = keys[number]
            record = records.add(
                value=value,
                key=key,
                timestamp_ms=batch.first_timestamp_ms + time_deltas[number],
                partition=page.partition,
                offset=row.base_offset + offset_delta,
            )
            page.bytes_left -= RECORD_BYTES + len(value or b"") + len(key or b"")
            if number in headers:
                page.bytes_left -= await self._add_headers(record, headers[number], permit)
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


def _runs_of(key: bytes, keys: Sequence[bytes | None], position: int) -> Iterator[range]:
    """Yield the positions of each run of `key` in `keys`, the first of which is at `position`."""
    if key not in keys:
        return
    for is_match, run in groupby(each == key for each in keys):
        end = position + len(list(run))
        if is_match:
            yield range(position, end)
        position = end


def _set_append_times(records: Sequence[Record], row: BatchRow, batch: ParsedBatch) -> None:
    times_ms: Sequence[int] = [row.append_time_ms] * len(records)
    if batch.parts is not None:
        deltas = [each.offset - row.base_offset for each in records]
        times_ms = batch.parts.times_at(deltas, row.append_time_ms)
    for record, time_ms in zip(records, times_ms, strict=True):
        record.append_time_ms = time_ms


def _headers_between(batch: ParsedBatch, first: int, last: int) -> dict[int, batch_pb2.RecordHeaders]:
    """Return the headers of the records at the positions [first, last), by their distance from `first`."""
    headers = batch.body.headers
    if not headers:
        return {}
    low = bisect_left(headers, first, key=attrgetter("position"))
    high = bisect_left(headers, last, key=attrgetter("position"))
    return {each.position - first: each for each in headers[low:high]}


def _undecodable(row: BatchRow, error: ValueError) -> Refusal:
    problem = f"the batch at offsets {row.base_offset} to {row.next_offset - 1} cannot be decoded ({error})"
    advice = f"to skip it, continue at offset {row.next_offset}"
    return Refusal(
        Reason.DATA_DAMAGED, f"{problem}; {advice}", base_offset=row.base_offset, next_offset=row.next_offset
    )
