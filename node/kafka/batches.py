"""Validates produced Kafka batches, and encodes stored batches for Fetch responses."""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from quorumlog.node.raft_group.reader import Batches
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import (
    ENCODING_KAFKA,
    BadBatch,
    BadChecksum,
    BatchError,
    BatchTooLarge,
    ParsedBatch,
    decode_checked_batch,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka import compression, records
from quorumlog.proto.protocol import MIB
from quorumlog.storage.offset_index import BatchRow

# Each record takes four bytes in an offset index, however well it compresses.
_RECORDS_PER_BYTE_MAX: Final = 32
_TRANSLATED_BYTES: Final = MIB  # per partition in a response
_QUICK_BYTES: Final = 4 * 1024  # columnar batches up to this size are translated on the event loop
_STEP_RECORDS: Final = 1_024
_EMPTY_BYTES: Final = records.PREFIX.size + records.HEAD.size


def checked(batch: memoryview, max_bytes: int) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Return the header and body of a produced batch, without decoding its records. Raises BatchError."""
    if len(batch) > max_bytes:
        raise BatchTooLarge(f"batch of {len(batch)} bytes exceeds max.message.bytes ({max_bytes})")
    if len(batch) < _EMPTY_BYTES:
        raise BadBatch(f"{len(batch)} bytes are too short for a Kafka v{records.MAGIC} record batch")
    _, length, _, magic, crc = records.PREFIX.unpack_from(batch)
    body = bytes(batch[records.PREFIX.size :])
    if magic != records.MAGIC or length != records.length_of(len(body)):
        raise BadBatch(f"expected exactly one Kafka v{records.MAGIC} record batch per partition")
    if crc != crc32c(body):
        raise BadChecksum("batch checksum mismatch")
    head = records.head_of(body)
    if not compression.NONE <= head.attributes <= compression.ZSTD:
        raise BadBatch(
            f"unsupported batch attributes {head.attributes:#x}: only a known compression codec may be set"
        )
    if head.records < 1 or head.records != head.last_offset_delta + 1:
        raise BadBatch(f"invalid record count {head.records} for last offset delta {head.last_offset_delta}")
    if head.records > (most := min(records.RECORDS_MAX, _RECORDS_PER_BYTE_MAX * len(body))):
        raise BatchTooLarge(f"record count {head.records} exceeds the limit of {most} for {len(body)} bytes")
    header = batch_pb2.BatchHeader(
        encoding=ENCODING_KAFKA,
        count=head.records,
        span=head.records,
        first_timestamp_ms=head.base_timestamp_ms,
        last_timestamp_ms=head.max_timestamp_ms,
        body_crc32c=crc,
        body_size=len(body),
    )
    if head.producer_id >= 0:
        if head.producer_id == 0 or head.producer_epoch < 0 or head.sequence < 0:
            raise BadBatch("invalid producer id, epoch or sequence in the batch; call InitProducerId first")
        header.producer_id, header.producer_epoch = head.producer_id, head.producer_epoch
        header.sequence = head.sequence
    return header, body


def is_compressed(body: bytes) -> bool:
    """Return whether the body of a validated Kafka batch is compressed."""
    return records.head_of(body).attributes != compression.NONE


def can_run_inline(batches: Batches) -> bool:
    """Return whether these batches are cheap enough to encode on the event loop."""
    slow = [row for row, _ in batches if row.encoding != ENCODING_KAFKA or row.count < row.span]
    is_plain = all(row.encoding != ENCODING_KAFKA and row.codec == batch_pb2.CODEC_NONE for row in slow)
    return is_plain and sum(row.body_size for row in slow) <= _QUICK_BYTES


def framed(batches: Batches, offset: int, next_offset: int, is_end: bool, max_bytes: int) -> list[bytes]:
    """Encode a partition's records for a Fetch response: at least one record, regardless of `max_bytes`.

    `batches` cover the offsets from `offset` to `next_offset`; `is_end` means that the partition ends there.
    If the last offsets have no records, a control batch is added so that the consumer advances past them.

    Raises BatchError if the first batch is in quorumlog's native format and cannot be decoded.
    """
    pieces: list[bytes] = []
    position, bytes_left = offset, _TRANSLATED_BYTES  # the client's position afterwards
    for row, body in batches:
        if row.encoding == ENCODING_KAFKA:
            if row.count < row.span and is_end and row is batches[-1][0]:
                row, body = _ending_at_last_record(row, body)
            max_bytes -= records.PREFIX.size + len(body)
            if pieces and max_bytes < 0:
                return pieces
            if row.next_offset > position:
                pieces += records.prefix(row.base_offset, len(body), row.body_crc), body
                position = row.next_offset
            continue
        try:
            base, end, body, is_whole = _translated(row, body, position, min(bytes_left, max_bytes))
        except BatchError:
            if pieces:
                return pieces
            raise
        if body:
            pieces += records.prefix(base, len(body), crc32c(body)), body
            position, bytes_left, max_bytes = (
                end,
                bytes_left - len(body),
                max_bytes - records.PREFIX.size - len(body),
            )
        if not is_whole or (min(bytes_left, max_bytes) <= 0 and row is not batches[-1][0]):
            return pieces
    if position < next_offset and (is_end or not pieces):
        marker = records.commit_marker()
        pieces += records.prefix(next_offset - 1, len(marker), crc32c(marker)), marker
    return pieces


def _ending_at_last_record(row: BatchRow, body: bytes) -> tuple[BatchRow, bytes]:
    """Shrink the offset range of a batch whose final records were deleted, to end at its last record.

    librdkafka's position() does not advance over deleted offsets at the end of a batch.
    """
    last = decode_checked_batch(row.header(), body).offset_deltas[-1]
    body = (
        records.HEAD.pack(*records.head_of(body)._replace(last_offset_delta=last)) + body[records.HEAD.size :]
    )
    return row._replace(span=last + 1, body_crc=crc32c(body)), body


def _translated(row: BatchRow, body: bytes, offset: int, bytes_left: int) -> tuple[int, int, bytes, bool]:
    """Translate a native (columnar) batch to Kafka's format, from `offset` on.

    Output is limited to `bytes_left`, but has at least one record if any remains. Return the first offset,
    the end offset, the Kafka batch body (empty without records), and whether all remaining records fitted.
    """
    parsed = ParsedBatch(row.header(), body)
    deltas = parsed.offset_deltas
    first = bisect_left(deltas, offset - row.base_offset)
    encoded: list[bytes] = []
    timestamps: list[int] = []
    bytes_left -= _EMPTY_BYTES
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
    return row.base_offset + base, row.base_offset + last + 1, made, first + len(encoded) == row.count
