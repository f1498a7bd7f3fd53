"""Decodes a batch of any encoding within the conversion budget, and estimates how long that takes."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from quorumlog.node.base.conversion_budget import INLINE_US, TINY_US, Permit
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import ENCODING_KAFKA, BadBatch, ParsedBatch
from quorumlog.proto.kafka.records import is_compressed
from quorumlog.storage.format.offset_index import BatchRow

RECORD_US: Final = 3  # to decode or encode one in Python
HEADER_US: Final = 2
COPIED_BYTES_PER_US: Final = 500
KEYS_PER_US: Final = 4  # to compare or hash them
KEYS_PER_STEP: Final = 1024
_BATCH_US: Final = 20
_HEADER_BYTES_PER_US: Final = 8
_INLINE_KAFKA_BYTES: Final = 8 << 10  # at most 1,200 records


def usual_us(count: int, size: int) -> int:
    """Return how long it usually takes to convert `count` records of `size` bytes in all."""
    return _BATCH_US + count * RECORD_US + size // COPIED_BYTES_PER_US


def longest_us(batch: BatchRow | batch_pb2.BatchHeader, body: bytes) -> int:
    """Return the estimate for a batch's permit, which assumes that the body consists of headers.

    A compressed batch does not tell its size, so it is never tiny.
    """
    work_us = _BATCH_US + batch.count * RECORD_US + len(body) // _HEADER_BYTES_PER_US
    if batch.codec != batch_pb2.CODEC_NONE or (batch.encoding == ENCODING_KAFKA and is_compressed(body)):
        work_us += TINY_US
    return work_us


def total_us(batches: Iterable[tuple[BatchRow, bytes]]) -> int:
    """Return the estimate for a permit that covers all of these batches."""
    return sum(longest_us(row, body) for row, body in batches)


async def parse_batch(header: batch_pb2.BatchHeader, body: bytes, permit: Permit) -> ParsedBatch:
    """Parse a batch whose header and checksum were checked. Raises BadBatch, MissingExtra."""
    if header.encoding == ENCODING_KAFKA:
        return await _parse_kafka(header, body, permit)
    try:
        batch = ParsedBatch(header, body)  # a thread would not help: protobuf keeps the interpreter lock
    except BadBatch:
        await permit.spend(INLINE_US)  # a parse that fails does not tell its work
        raise
    await permit.spend(_BATCH_US + batch.memory_bytes // COPIED_BYTES_PER_US)
    return batch


async def _parse_kafka(header: batch_pb2.BatchHeader, body: bytes, permit: Permit) -> ParsedBatch:
    work_us = usual_us(header.count, len(body))
    parse = partial(ParsedBatch, header, body)
    if len(body) <= _INLINE_KAFKA_BYTES:
        with suppress(BadBatch):  # it may exceed the limit once it is decompressed
            return await permit.run(partial(parse, max_batch_bytes=_INLINE_KAFKA_BYTES), work_us)
    return await permit.run_in_thread(parse, work_us)
