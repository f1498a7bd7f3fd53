"""Encodes stored batches for Fetch responses."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.decoding import HEADER_US, RECORD_US, parse_batch, total_us
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.node.reading.selection import Selection
from quorumlog.proto.batch import (
    ENCODING_KAFKA,
    ENCODING_MERGED,
    BadBatch,
    BatchError,
    ParsedBatch,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka import records
from quorumlog.proto.protocol import MIB
from quorumlog.storage.archive.merging import split
from quorumlog.storage.format.offset_index import BatchRow

_TRANSLATED_BYTES: Final = MIB  # per partition in a response
_STEP_RECORDS: Final = 128
# kafka-go, which sends Fetch 10, delivers control records unless they precede the fetch offset. librdkafka
# advances its position only to a record's own offset. An empty batch makes kafka-go and KafkaJS loop.
_HIDDEN_MARKER_VERSION_MAX: Final = 10


class Framing(NamedTuple):
    """What a partition's encoding in a Fetch response depends on, beside its batches."""

    version: int  # of the request
    uses_append_time: bool
    epoch_of: Callable[[int], int]  # the leader epoch of a Raft index
    last_index: int  # the Raft index of the last batch or marker, even if hidden; without one, of the log

    def allows_merging(self, selected: Selection) -> bool:
        """Return whether these batches may share a Kafka batch, which has one epoch and append time."""
        located = selected.located
        if self.uses_append_time or len(located) <= 1:
            return False
        return self.epoch_of(located[0][1].raft_index) == self.epoch_of(located[-1][1].raft_index)


def hides_markers(version: int) -> bool:
    """Return whether a gap's marker must precede the fetch offset, where sarama ignores it."""
    return version <= _HIDDEN_MARKER_VERSION_MAX


def framing_us(batches: Batches) -> int:
    """Return the estimate for the permit of `framed`. A Kafka batch without gaps needs no conversion."""
    return total_us(
        (row, body) for row, body in batches if row.encoding != ENCODING_KAFKA or row.count < row.span
    )


async def framed(
    batches: Batches,
    offset: int,
    next_offset: int,
    is_end: bool,
    max_bytes: int,
    framing: Framing,
    permit: Permit,
) -> list[bytes]:
    """Encode a partition's records for a Fetch response: at least one record, regardless of `max_bytes`.

    `batches` cover the offsets from `offset` to `next_offset`; `is_end`: the consumer must wait there.
    If the last offsets have no records, a control batch is added so that the consumer advances past them.

    Raises BatchError if the first batch is in quorumlog's native format and cannot be decoded.
    """
    pieces: list[bytes] = []
    position, bytes_left = offset, _TRANSLATED_BYTES  # the client's position afterwards
    for row, body in _unmerged(batches, offset) if framing.uses_append_time else batches:
        epoch = framing.epoch_of(row.raft_index)
        if row.encoding == ENCODING_KAFKA:
            if row.count < row.span and is_end and row is batches[-1][0]:
                row, body = await _ending_at_last_record(row, body, permit)
            crc = row.body_crc
            if records.with_block_checksums([body]):
                body, crc = records.without_block_checksums(body, crc)
            max_bytes -= records.PREFIX.size + len(body)
            if pieces and max_bytes < 0:
                return pieces
            if row.next_offset > position:
                pieces += records.prefix(row.base_offset, len(body), crc, epoch), body
                position = row.next_offset
            continue
        try:
            base, end, body, is_whole = await _translated(
                row, body, position, min(bytes_left, max_bytes), framing.uses_append_time, permit
            )
        except BatchError:
            if pieces:
                return pieces
            raise
        if body:
            pieces += records.prefix(base, len(body), crc32c(body), epoch), body
            position, bytes_left, max_bytes = (
                end,
                bytes_left - len(body),
                max_bytes - records.PREFIX.size - len(body),
            )
        if not is_whole or (min(bytes_left, max_bytes) <= 0 and row is not batches[-1][0]):
            return pieces
    hides_marker = hides_markers(framing.version)
    if position < next_offset and (not pieces or (is_end and not hides_marker)):
        at = offset - 1 if hides_marker else next_offset - 1
        marker = records.commit_marker(min(next_offset - 1 - at, 2**31 - 1))
        pieces += (
            records.prefix(at, len(marker), crc32c(marker), framing.epoch_of(framing.last_index)),
            marker,
        )
    return pieces


def _unmerged(batches: Batches, offset: int) -> Iterator[tuple[BatchRow, bytes]]:
    """Split merged batches, because a batch with LogAppendTime has only one timestamp."""
    for row, body in batches:
        yield from split(row, body, offset) if row.encoding == ENCODING_MERGED else [(row, body)]


async def _ending_at_last_record(row: BatchRow, body: bytes, permit: Permit) -> tuple[BatchRow, bytes]:
    """Shrink the offset range of a batch whose final records were deleted, to end at its last record.

    librdkafka's position() does not advance over deleted offsets at the end of a batch.
    """
    parsed = await parse_batch(row.header(), body, permit)
    last = parsed.offset_deltas[-1]
    body = (
        records.HEAD.pack(*records.head_of(body)._replace(last_offset_delta=last)) + body[records.HEAD.size :]
    )
    return row._replace(span=last + 1, body_crc=crc32c(body)), body


async def _translated(
    row: BatchRow, body: bytes, offset: int, bytes_left: int, uses_append_time: bool, permit: Permit
) -> tuple[int, int, bytes, bool]:
    """Translate a native (columnar) batch to Kafka's format, from `offset` on.

    Output is limited to `bytes_left`, but has at least one record if any remains. Return the first offset,
    the end offset, the Kafka batch body (empty without records), and whether all remaining records fitted.
    """
    parsed = await parse_batch(row.header(), body, permit)
    deltas = parsed.offset_deltas
    first = bisect_left(deltas, offset - row.base_offset)
    encoder = _Encoder(parsed, first, bytes_left - records.EMPTY_BYTES)
    for start in range(first, row.count, _STEP_RECORDS):
        step = range(start, min(start + _STEP_RECORDS, row.count))
        if not await permit.run(partial(encoder.add, step), encoder.work_us(step)):
            break
    encoded = encoder.encoded
    timestamps = encoder.timestamps_ms
    if not encoded:
        return offset, offset, b"", True
    base, last = deltas[first], deltas[first + len(encoded) - 1]
    made = records.encode_body(encoded, len(encoded), last - base, timestamps[0], max(timestamps))
    if uses_append_time and min(timestamps) == max(timestamps):
        made = records.with_append_time(made, timestamps[0])
    return row.base_offset + base, row.base_offset + last + 1, made, first + len(encoded) == row.count


class _Encoder:
    """Encodes the records of a native batch in Kafka's format, from the position `first` on."""

    def __init__(self, batch: ParsedBatch, first: int, bytes_left: int) -> None:
        self.encoded: list[bytes] = []
        self.timestamps_ms: list[int] = []
        self._batch = batch
        self._first = first
        self._bytes_left = bytes_left

    def work_us(self, positions: range) -> int:
        headers = self._batch.body.headers
        low = bisect_left(headers, positions.start, key=attrgetter("position"))
        high = bisect_left(headers, positions.stop, key=attrgetter("position"))
        headers_us = sum(RECORD_US + len(each.names) * HEADER_US for each in headers[low:high])
        return len(positions) * RECORD_US + headers_us

    def add(self, positions: range) -> bool:
        """Encode the next records, and return whether all of them fit. Raises BadBatch."""
        deltas = self._batch.offset_deltas
        base = deltas[self._first]
        columns = self._batch.between(deltas[positions[0]], deltas[positions[-1]] + 1)
        keys = columns.keys or [None] * len(positions)
        time_deltas = columns.timestamp_deltas or [0] * len(positions)
        for number, delta in enumerate(columns.offset_deltas):
            timestamp_ms = columns.first_timestamp_ms + time_deltas[number]
            since_ms = timestamp_ms - self.timestamps_ms[0] if self.encoded else 0
            headers = columns.headers.get(number, ())
            record = records.encode_record(
                since_ms, delta - base, keys[number], columns.values[number], headers
            )
            self._bytes_left -= len(record)
            if self.encoded and (self._bytes_left < 0 or not -(2**63) <= since_ms < 2**63):
                return False
            if not -(2**63) <= timestamp_ms < 2**63:
                raise BadBatch("a timestamp exceeds 64 bits")
            self.encoded.append(record)
            self.timestamps_ms.append(timestamp_ms)
        return True
