"""Validates a produced Kafka batch. Consumers stall or skip records at a malformed one."""

from __future__ import annotations

from typing import Final

from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import ENCODING_KAFKA, BadBatch, BadChecksum, BatchTooLarge
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.codec import BadBody
from quorumlog.proto.kafka import compression, records

BATCH_BYTES: Final = 1_048_588  # Kafka's default for max.message.bytes

# Each record takes four bytes in an offset index, however well it compresses.
_RECORDS_PER_BYTE_MAX: Final = 32


def checked(batch: memoryview, max_bytes: int) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Return the header and body of a produced batch, without decoding its records. Raises BatchError."""
    if len(batch) > max_bytes:
        raise BatchTooLarge(f"the batch is larger than max.message.bytes ({max_bytes})")
    if len(batch) < records.EMPTY_BYTES:
        raise BadBatch(f"{len(batch)} bytes are too short for a Kafka v{records.MAGIC} record batch")
    _, length, _, magic, crc = records.PREFIX.unpack_from(batch)
    body = bytes(batch[records.PREFIX.size :])
    if magic != records.MAGIC or length != records.length_of(len(body)):
        raise BadBatch(f"expected exactly one Kafka v{records.MAGIC} record batch per partition")
    if crc != crc32c(body):
        raise BadChecksum("batch checksum mismatch")
    head = records.head_of(body)
    if not compression.NONE <= head.attributes & ~records.TRANSACTIONAL <= compression.ZSTD:
        raise BadBatch(
            f"unsupported batch attributes {head.attributes:#x}: expected only a known codec and 0x10"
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
    if head.producer_id >= 0 or head.attributes & records.TRANSACTIONAL:
        if head.producer_id <= 0 or head.producer_epoch < 0 or head.sequence < 0:
            raise BadBatch("invalid producer id, epoch or sequence in the batch; call InitProducerId first")
        header.producer_id, header.producer_epoch = head.producer_id, head.producer_epoch
        header.sequence = head.sequence
    return header, body


def check_records(
    body: bytes,
    limit: int = records.UNPACKED_BYTES_MAX,
    headers_max: int = records.HEADERS_MAX,
    *,
    requires_keys: bool = False,
) -> int:
    """Check the structure of all records, and return the largest timestamp. Raises BadBatch.

    `body` comes from `checked`, and may have `limit` bytes after decompression and `headers_max` headers.
    """
    head, packed = records.head_of(body), body[records.HEAD.size :]
    codec = head.attributes & records.CODEC_BITS
    try:
        compression.check_frame(codec, packed)
        data = compression.decompress(codec, packed, limit)
        deltas = [(each >> 1) ^ -(each & 1) for each in _scan(data, head.records, headers_max, requires_keys)]
    except IndexError:
        raise BadBatch("malformed Kafka batch: a record is truncated") from None
    except BadBody as error:
        raise BadBatch(f"malformed Kafka batch: {error}") from None
    largest_ms = head.base_timestamp_ms + max(deltas)
    if head.base_timestamp_ms + min(deltas) < -(2**63) or largest_ms >= 2**63:
        raise BadBatch("malformed Kafka batch: a timestamp exceeds 64 bits")
    return largest_ms


def _scan(data: bytes, count: int, headers_left: int, requires_keys: bool) -> set[int]:
    """Check `count` records, and return their timestamp deltas. Raises BadBody, IndexError.

    This runs for every produced record, so it copies nothing, reads short varints inline, and leaves numbers
    in zigzag form: an even number is twice its value, and 1 is the length of a null.
    """
    at, deltas = 0, set[int]()
    for expected in range(0, 2 * count, 2):
        size, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
        end = at + (size >> 1)
        delta, at = (byte, at + 2) if (byte := data[at + 1]) < 0x80 else _varint(data, at + 1, 64)
        deltas.add(delta)
        offset, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
        key, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
        if requires_keys and key == 1:
            raise BadBody(f"record {expected >> 1} has no key")
        at += key >> 1
        value, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
        at += value >> 1
        if data[at]:
            at, headers_left = _skip_headers(data, at, headers_left)
        else:
            at += 1
        if offset != expected:
            raise BadBody(f"record {expected >> 1} must have the offset delta {expected >> 1}")
        if at != end or size & 1 or (key > 1 and key & 1) or (value & 1 and value > 1):
            raise BadBody(f"the lengths in record {expected >> 1} do not add up")
    if at != len(data):
        raise BadBody(f"its {count} records take {at} bytes, but it has {len(data)}")
    return deltas


def _skip_headers(data: bytes, at: int, headers_left: int) -> tuple[int, int]:
    """Check a record's headers. Return the position after them, and how many more the batch may have."""
    count, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
    if count & 1 or count >> 1 > headers_left:
        raise BadBody(f"expected 0 to {records.HEADERS_MAX} headers in a batch")
    for _ in range(count >> 1):
        name, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
        at += name >> 1
        value, at = (byte, at + 1) if (byte := data[at]) < 0x80 else _varint(data, at)
        at += value >> 1
        if name & 1 or (value & 1 and value > 1):
            raise BadBody("a header has a null name or a negative length")
    return at, headers_left - (count >> 1)


def _varint(data: bytes, at: int, bits: int = 32) -> tuple[int, int]:
    """Read a varint of two or more bytes. Return it, and the position after it."""
    if (byte := data[at + 1]) < 0x80:
        return data[at] - 0x80 + byte * 0x80, at + 2
    number = 0
    for shift in range(0, bits, 7):
        byte, at = data[at], at + 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80 and not number >> bits:
            return number, at
    raise BadBody(f"a varint exceeds {bits} bits")
