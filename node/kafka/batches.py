"""Encodes stored batches for Fetch responses."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from quorumlog.node.raft_group.reader import Batches, Selection
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import (
    ENCODING_KAFKA,
    ENCODING_MERGED,
    BadBatch,
    BatchError,
    ParsedBatch,
    decode_checked_batch,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka import records
from quorumlog.proto.protocol import MIB
from quorumlog.storage.archive.merging import split
from quorumlog.storage.offset_index import BatchRow

_TRANSLATED_BYTES: Final = MIB  # per partition in a response
_QUICK_BYTES: Final = 4 * 1024  # columnar batches up to this size are translated on the event loop
_STEP_RECORDS: Final = 1_024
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


def can_run_inline(batches: Batches) -> bool:
    """Return whether these batches are cheap enough to encode on the event loop."""
    slow = [row for row, _ in batches if row.encoding != ENCODING_KAFKA or row.count < row.span]
    is_plain = all(row.encoding != ENCODING_KAFKA and row.codec == batch_pb2.CODEC_NONE for row in slow)
    return is_plain and sum(row.body_size for row in slow) <= _QUICK_BYTES


def framed(
    batches: Batches,
    offset: int,
    next_offset: int,
    is_end: bool,
    max_bytes: int,
    framing: Framing,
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
                row, body = _ending_at_last_record(row, body)
            max_bytes -= records.PREFIX.size + len(body)
            if pieces and max_bytes < 0:
                return pieces
            if row.next_offset > position:
                pieces += records.prefix(row.base_offset, len(body), row.body_crc, epoch), body
                position = row.next_offset
            continue
        try:
            base, end, body, is_whole = _translated(
                row, body, position, min(bytes_left, max_bytes), framing.uses_append_time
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


def _ending_at_last_record(row: BatchRow, body: bytes) -> tuple[BatchRow, bytes]:
    """Shrink the offset range of a batch whose final records were deleted, to end at its last record.

    librdkafka's position() does not advance over deleted offsets at the end of a batch.
    """
    last = decode_checked_batch(row.header(), body).offset_deltas[-1]
    body = (
        records.HEAD.pack(*records.head_of(body)._replace(last_offset_delta=last)) + body[records.HEAD.size :]
    )
    return row._replace(span=last + 1, body_crc=crc32c(body)), body


def _translated(
    row: BatchRow, body: bytes, offset: int, bytes_left: int, uses_append_time: bool
) -> tuple[int, int, bytes, bool]:
    """Translate a native (columnar) batch to Kafka's format, from `offset` on.

    Output is limited to `bytes_left`, but has at least one record if any remains. Return the first offset,
    the end offset, the Kafka batch body (empty without records), and whether all remaining records fitted.
    """
    parsed = ParsedBatch(row.header(), body)
    deltas = parsed.offset_deltas
    first = bisect_left(deltas, offset - row.base_offset)
    encoded: list[bytes] = []
    timestamps: list[int] = []
    bytes_left -= records.EMPTY_BYTES
    for start in range(first, row.count, _STEP_RECORDS):
        columns = parsed.between(deltas[start], deltas[min(start + _STEP_RECORDS, row.count) - 1] + 1)
        for each, delta in zip(columns.records(), columns.offset_deltas, strict=True):
            since_ms = each.timestamp_ms - timestamps[0] if timestamps else 0
            record = records.encode_record(
                since_ms, delta - deltas[first], each.key, each.value, each.headers
            )
            bytes_left -= len(record)
            if encoded and (bytes_left < 0 or not -(2**63) <= since_ms < 2**63):
                break
            if not -(2**63) <= each.timestamp_ms < 2**63:
                raise BadBatch("a timestamp exceeds 64 bits")
            encoded.append(record)
            timestamps.append(each.timestamp_ms)
        if first + len(encoded) < start + len(columns):
            break
    if not encoded:
        return offset, offset, b"", True
    base, last = deltas[first], deltas[first + len(encoded) - 1]
    made = records.encode_body(encoded, len(encoded), last - base, timestamps[0], max(timestamps))
    if uses_append_time and min(timestamps) == max(timestamps):
        made = records.with_append_time(made, timestamps[0])
    return row.base_offset + base, row.base_offset + last + 1, made, first + len(encoded) == row.count
