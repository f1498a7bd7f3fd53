"""Serializes a ProduceRequest directly, because the protobuf library would copy each batch body twice more.

The output is ordinary protobuf. Each batch is field 1 of the request (tag 0x0a), and ends with its body,
which is field 4 of the batch (tag 0x22):

    { 0x0a size ( the batch's other fields, 0x22 size body ) }*  the message's other fields
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Final, TypeAlias

from quorumlog.proto.batch_pb2 import BatchHeader
from quorumlog.proto.service_pb2 import BatchTrace, ProduceRequest, TopicBatch

_BATCHES_TAG = b"\x0a"  # field 1, length-delimited
_TIMEOUT_TAG = b"\x10"  # field 2 of a ProduceRequest, varint
_CORRELATION_TAG = b"\x18"  # field 3 of a ProduceRequest, varint
_HEADER_TAG = b"\x1a"  # field 3 of a TopicBatch, length-delimited
_BODY_TAG = b"\x22"  # field 4, length-delimited
_VALUES_TAG, _KEYS_TAG = b"\x0a", b"\x12"  # fields 1 and 2 of a BatchBody, length-delimited
TRACES_TAG: Final = b"\x7a"  # field 15, length-delimited; first in a ProduceRequest that has traces
_HAS_LARGEST_TIMESTAMP: Final = TopicBatch(has_largest_timestamp=True).SerializeToString()

_VARINT_BITS = 64
_SMALL: Final = {value: bytes((value,)) for value in range(0x80)}

Pieces: TypeAlias = tuple[bytes, ...]


def topic_batch(
    topic: str,
    partition: int,
    header: BatchHeader,
    body: bytes,
    expected_end: int | None = None,
    layout: tuple[int, int] = (0, 0),
) -> Pieces:
    """Encode one batch of a ProduceRequest as a list of byte strings. batch.py must have made the batch.

    `layout` is the topic id and the partition count that the batch was prepared for.
    """
    packed = header.SerializeToString()  # as an argument of TopicBatch it would be copied first
    head = b"".join((_addressed(topic, partition, layout), _HEADER_TAG, varint(len(packed)), packed))
    if expected_end is not None:
        head += TopicBatch(expected_end=expected_end).SerializeToString()
    if header.count > 2:
        head += _HAS_LARGEST_TIMESTAMP
    return _batch(head, body)


@lru_cache(maxsize=1024)
def _addressed(topic: str, partition: int, layout: tuple[int, int]) -> bytes:
    batch = TopicBatch(
        topic=topic, partition=partition, topic_id=layout[0], partition_count=layout[1], is_well_formed=True
    )
    return batch.SerializeToString()


def produce_request(
    batches: Iterable[bytes], correlation: int, timeout_ms: int, traces: Sequence[BatchTrace] = ()
) -> bytes:
    """Encode a ProduceRequest from batches that `topic_batch` has encoded."""
    first = ProduceRequest(traces=traces).SerializeToString() if traces else b""
    return b"".join(
        (first, *batches, _TIMEOUT_TAG, varint(timeout_ms), _CORRELATION_TAG, varint(correlation))
    )


def record_body(value: bytes, key: bytes | None) -> bytes:
    """Serialize the BatchBody of one record without headers."""
    if key is None:
        return _sized(_VALUES_TAG, len(value)) + value
    return b"".join((_sized(_VALUES_TAG, len(value)), value, _sized(_KEYS_TAG, len(key)), key))


@lru_cache(maxsize=1024)
def _sized(tag: bytes, size: int) -> bytes:
    return tag + varint(size)


def _batch(head: bytes, body: bytes) -> Pieces:
    body_size = varint(len(body))
    size = len(head) + len(_BODY_TAG) + len(body_size) + len(body)
    return _BATCHES_TAG, varint(size), head, _BODY_TAG, body_size, body


def varint(value: int) -> bytes:
    """Encode an unsigned integer as a varint: seven bits per byte, least significant first."""
    if value < 0x4000:  # most sizes
        return _SMALL[value] if value < 0x80 else bytes((value & 0x7F | 0x80, value >> 7))
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Return the number that begins at `position`, and the position after it. Raises ValueError."""
    value = shift = 0
    while position < len(data):
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte <= 0x7F:
            if value >> _VARINT_BITS or (byte == 0 and shift):
                raise ValueError("a varint is not minimally encoded, or exceeds 64 bits")
            return value, position
        shift += 7
        if shift >= _VARINT_BITS + 6:
            raise ValueError("a varint exceeds 64 bits")
    raise ValueError("a varint is truncated")
