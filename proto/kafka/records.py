"""The layout of a Kafka record batch. All numbers are big-endian.

    prefix, rebuilt on each read   base offset 8 | length 4 | leader epoch 4 | magic 1 | crc 4
    body, as stored                attributes 2 | last offset delta 4 | base timestamp 8 | max timestamp 8 |
                                   producer id 8 | epoch 2 | sequence 4 | count 4 | records, maybe compressed

    record   length | attributes 1 | timestamp delta | offset delta | key | value | header count | headers

Numbers in a record are zigzag varints. A key, value or header part is its length (-1: null) and its bytes.
Kafka's crc covers the body, so it equals BatchHeader.body_crc32c.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from quorumlog.proto.checksum import crc32c
from quorumlog.proto.codec import BadBody, has_lz4_block_checksums, plain_lz4_frame
from quorumlog.proto.encode import varint
from quorumlog.proto.kafka import compression
from quorumlog.proto.null_header import NULL_HEADER_VALUE
from quorumlog.proto.protocol import MIB

MAGIC: Final = 2
PREFIX: Final = struct.Struct(">qiibI")
HEAD: Final = struct.Struct(">hiqqqhii")
EMPTY_BYTES: Final = PREFIX.size + HEAD.size
CODEC_BITS: Final = 0x07  # of the attributes
LOG_APPEND_TIME: Final = 0x08  # an attribute: every record has the max timestamp, whatever its delta
TRANSACTIONAL: Final = 0x10  # an attribute
UNPACKED_BYTES_MAX: Final = 64 * MIB
RECORDS_MAX: Final = 131_072
HEADERS_MAX: Final = 1 << 20  # of a whole batch: two bytes on the wire take 100 in memory

_UNCOUNTED_BYTES: Final = 12  # of the prefix: the length counts what follows it
_CONTROL_BITS: Final = 0x30  # transactional, control
_COMMIT_KEY: Final = b"\x00\x00\x00\x01"  # version 0, type "commit"
_COMMIT_VALUE: Final = bytes(6)  # version 0, coordinator epoch 0
_NULL: Final = b"\x01"
_VARINT_BITS_MAX: Final = 63


class Head(NamedTuple):
    """The header fields of a Kafka batch that are stored with its body, before the records."""

    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    sequence: int
    records: int


@dataclass(slots=True)
class Records:
    """The records of a batch, column by column."""

    unpacked: bytes
    ends: list[int] = field(default_factory=list)  # of each record in `unpacked`
    keys: list[bytes | None] = field(default_factory=list)
    values: list[bytes | None] = field(default_factory=list)
    timestamp_deltas: list[int] = field(default_factory=list)
    offset_deltas: list[int] = field(default_factory=list)
    # By position. A null value becomes NULL_HEADER_VALUE, and invalid UTF-8 in a name is replaced.
    headers: dict[int, tuple[tuple[str, bytes], ...]] = field(default_factory=dict)


def head_of(body: bytes | memoryview) -> Head:
    """Parse the header fields at the start of a stored Kafka batch. Raises BadBody."""
    if len(body) < HEAD.size:
        raise BadBody(f"truncated Kafka batch: expected at least {HEAD.size} bytes, got {len(body)}")
    return tuple.__new__(Head, HEAD.unpack_from(body))  # `_make` takes twice as long


def is_compressed(body: bytes) -> bool:
    """Return whether the records of a body are compressed."""
    return bool(body[1] & CODEC_BITS)


def is_transactional(body: bytes) -> bool:
    """Return whether a body was produced within a transaction."""
    return bool(body[1] & TRANSACTIONAL)


def with_block_checksums(bodies: Iterable[bytes]) -> list[int]:
    """Return the positions of the bodies that need `without_block_checksums` before a consumer gets them."""
    lz4, bits = compression.LZ4, CODEC_BITS
    return [
        position
        for position, body in enumerate(bodies)
        if body[1] & bits == lz4 and has_lz4_block_checksums(body, HEAD.size)
    ]


def without_block_checksums(body: bytes, crc: int) -> tuple[bytes, int]:
    """Return an lz4 body in the form that Go's Kafka clients can read, and its crc.

    Release 0.8.0 stored such checksums when it rewrote a batch, and some producers send them. A corrupt
    or malformed body is returned as it is, so that a new crc hides nothing.
    """
    if crc32c(body) != crc:
        return body, crc
    try:
        plain = body[: HEAD.size] + plain_lz4_frame(body[HEAD.size :])
    except BadBody:
        return body, crc
    return plain, crc32c(plain)


def length_of(body_size: int) -> int:
    """Return the batch's `length` field for a body of this size."""
    return PREFIX.size - _UNCOUNTED_BYTES + body_size


def prefix(base_offset: int, body_size: int, crc: int, epoch: int = -1) -> bytes:
    """Build a Kafka batch's first fields: base offset, length, leader epoch, magic and crc."""
    return PREFIX.pack(base_offset, length_of(body_size), epoch, MAGIC, crc)


def decode(body: bytes, limit: int = UNPACKED_BYTES_MAX) -> Records:
    """Decode the records of a body, up to `limit` uncompressed bytes. Raises BadBody, MissingExtra."""
    head = head_of(body)
    if not 0 <= head.records <= RECORDS_MAX:
        raise BadBody(f"count: expected 0 to {RECORDS_MAX} records in a batch, got {head.records}")
    records = Records(compression.decompress(head.attributes & CODEC_BITS, body[HEAD.size :], limit))
    try:
        _read_records(records, head.records)
    except IndexError:
        raise BadBody(f"record {len(records.ends)} is truncated") from None
    if head.attributes & LOG_APPEND_TIME:
        records.timestamp_deltas = [head.max_timestamp_ms - head.base_timestamp_ms] * head.records
    deltas = records.timestamp_deltas
    if (
        deltas
        and not -(2**63)
        <= head.base_timestamp_ms + min(deltas)
        <= head.base_timestamp_ms + max(deltas)
        < 2**63
    ):
        raise BadBody("a timestamp exceeds 64 bits")
    return records


def _read_records(records: Records, count: int) -> None:
    data, at, header_count = records.unpacked, 0, 0
    for position in range(count):
        size, at = _signed(data, at)
        end = at + size
        timestamp_delta, at = _signed(data, at + 1)
        offset_delta, at = _signed(data, at)
        key, at = _sized(data, at)
        value, at = _sized(data, at)
        headers, at = _signed(data, at)
        if headers:
            header_count += headers
            if headers < 0 or header_count > HEADERS_MAX:
                raise BadBody(
                    f"record {position}: negative header count, or the batch exceeds {HEADERS_MAX} headers"
                )
            records.headers[position], at = _read_headers(data, at, headers)
        if at != end:
            raise BadBody(
                f"record {position}: the declared length is {size} bytes, but its fields take "
                f"{size + at - end}"
            )
        records.ends.append(end)
        records.keys.append(key)
        records.values.append(value)
        records.timestamp_deltas.append(timestamp_delta)
        records.offset_deltas.append(offset_delta)
    if at != len(data):
        raise BadBody(f"the batch's {count} records take {at} bytes, but its body has {len(data)}")


def _read_headers(data: bytes, at: int, count: int) -> tuple[tuple[tuple[str, bytes], ...], int]:
    headers = []
    for _ in range(count):
        name, at = _sized(data, at)
        value, at = _sized(data, at)
        headers.append(
            ((name or b"").decode(errors="replace"), NULL_HEADER_VALUE if value is None else value)
        )
    return tuple(headers), at


def _signed(data: bytes, at: int) -> tuple[int, int]:
    number = data[at]
    if number > 0x7F:
        number, shift = number & 0x7F, 7
        while (byte := data[(at := at + 1)]) > 0x7F and shift < _VARINT_BITS_MAX:
            number |= (byte & 0x7F) << shift
            shift += 7
        number |= byte << shift
        if number >> 64:
            raise BadBody("a varint exceeds 64 bits")
    return (number >> 1) ^ -(number & 1), at + 1


def _sized(data: bytes, at: int) -> tuple[bytes | None, int]:
    size, at = _signed(data, at)
    if size < 0:
        return None, at
    return data[at : at + size], at + size  # the next read notices a size beyond the end


def filter_records(body: bytes, positions: Sequence[int]) -> bytes:
    """Return a body with only the records at `positions`. Their bytes, offsets and codec are unchanged."""
    head, records = head_of(body), decode(body)
    starts = [0, *records.ends]
    kept = b"".join([records.unpacked[starts[each] : starts[each + 1]] for each in positions])
    packed = compression.compress(head.attributes & CODEC_BITS, kept)
    return HEAD.pack(*head._replace(records=len(positions))) + packed


def with_append_time(body: bytes, time_ms: int) -> bytes:
    """Return a body in which every record has this timestamp, of the type LogAppendTime."""
    head = head_of(body)
    head = head._replace(attributes=head.attributes | LOG_APPEND_TIME, max_timestamp_ms=time_ms)
    if head.base_timestamp_ms < 0:  # the difference between the two must fit 64 bits
        head = head._replace(base_timestamp_ms=0)
    return HEAD.pack(*head) + body[HEAD.size :]


def encode_record(
    timestamp_delta: int,
    offset_delta: int,
    key: bytes | None,
    value: bytes | None,
    headers: Sequence[tuple[str, bytes]] = (),
) -> bytes:
    """Encode one record in Kafka's batch format."""
    parts = [b"\x00", _zigzag(timestamp_delta), _zigzag(offset_delta)]
    parts += (_NULL,) if key is None else (varint(len(key) << 1), key)
    parts += (_NULL,) if value is None else (varint(len(value) << 1), value)
    parts.append(varint(len(headers) << 1))
    for name, content in headers:
        encoded = name.encode()
        parts += varint(len(encoded) << 1), encoded
        parts += (_NULL,) if content is NULL_HEADER_VALUE else (varint(len(content) << 1), content)
    record = b"".join(parts)
    return varint(len(record) << 1) + record


def encode_body(
    records: Iterable[bytes],
    count: int,
    last_offset_delta: int,
    base_timestamp_ms: int,
    max_timestamp_ms: int,
) -> bytes:
    """Build an uncompressed Kafka batch body from encoded records, with no producer id."""
    head = HEAD.pack(0, last_offset_delta, base_timestamp_ms, max_timestamp_ms, -1, -1, -1, count)
    return b"".join([head, *records])


def commit_marker(last_offset_delta: int = 0) -> bytes:
    """Return the body of a Kafka commit marker, which occupies offsets but gives consumers no record."""
    head = HEAD.pack(_CONTROL_BITS, last_offset_delta, 0, 0, 0, 0, -1, 1)
    return head + encode_record(0, 0, _COMMIT_KEY, _COMMIT_VALUE)


def _zigzag(number: int) -> bytes:
    return varint(number << 1 if number >= 0 else ~number << 1 | 1)
