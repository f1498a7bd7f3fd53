"""Reads stored batches, and makes the entries of a key index from them."""

from __future__ import annotations

import asyncio
from array import array
from bisect import bisect_left
from contextlib import nullcontext
from itertools import compress
from typing import Final, NamedTuple

from quorumlog.node.base.conversion_budget import ConversionQueue, Permit
from quorumlog.node.base.decoding import KEYS_PER_STEP, KEYS_PER_US, parse_batch, total_us
from quorumlog.node.keys import hashing
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, TopicPartition, ignore_lost
from quorumlog.proto.batch import BadBatch, ParsedBatch
from quorumlog.storage.keys.part import UNREADABLE, Origin
from quorumlog.storage.keys.spans import OFFSET_BITS

SPAN_MAX: Final = 1 << 30  # of one scan: a gap in a compacted topic can exceed what a file can number
_SMALL_BYTES: Final = 16 << 10  # such a scan does not wait for the large scans of others
_LARGE_SCANS: Final = 2  # at a time, which bounds their memory


class Scanned(NamedTuple):
    """The entries of all records in a range of positions, ascending."""

    span: range
    hashes: array[int]
    positions: array[int]
    origin: Origin


class Scanner:
    """Scans for the indexes of all topics. It includes open and aborted transactions, and private jobs."""

    def __init__(self, reader: Reader, encoder: Encoder) -> None:
        self._reader = reader
        self._encoder = encoder
        self._large = asyncio.Semaphore(_LARGE_SCANS)

    async def scan(
        self, place: TopicPartition, offsets: range, secret: bytes, queue: ConversionQueue
    ) -> Scanned:
        """Scan the beginning of `offsets`. Raises as Reader.select and Encoder.batches do."""
        selected = await self._reader.select(
            place, offsets.start, DEFAULT_BYTES, Isolation.STORED, on_lost=ignore_lost, end=offsets.stop
        )
        first, index = place.number << OFFSET_BITS, selected.applied_index
        async with self._large if selected.size > _SMALL_BYTES else nullcontext():
            batches = await self._encoder.batches(selected, merges=True)  # it may select them again
            stop = min(selected.next_offset, offsets.stop, offsets.start + SPAN_MAX)
            assert stop > offsets.start, f"{place.describe(offsets)}: a scan must advance"
            span, origin = (
                range(first + offsets.start, first + stop),
                Origin(index, selected.applied_index, index),
            )
            scanned = Scanned(span, array("I"), array("Q"), origin)
            async with queue.permit(total_us(batches)) as permit:
                for row, body in batches:
                    base = first + row.base_offset
                    try:
                        await _add(
                            scanned, base, await parse_batch(row.header(), body, permit), secret, permit
                        )
                    except BadBatch:
                        if (position := max(base, span.start, *scanned.positions[-1:])) in span:
                            scanned.hashes.append(UNREADABLE)
                            scanned.positions.append(position)
        return scanned


async def _add(scanned: Scanned, base: int, batch: ParsedBatch, secret: bytes, permit: Permit) -> None:
    """Add the entries of a batch, whose base offset is at the position `base`. Raises BadBatch."""
    deltas, span = batch.offset_deltas, scanned.span
    start, end = bisect_left(deltas, span.start - base), bisect_left(deltas, span.stop - base)
    for first in range(start, end if batch.body.keys else start, KEYS_PER_STEP):
        last = min(first + KEYS_PER_STEP, end)
        keys, positions = batch.keys(first, last) or (), map(base.__add__, deltas[first:last])
        present = [key for key in keys if key is not None]
        if len(present) < len(keys):
            scanned.positions.extend(compress(positions, [key is not None for key in keys]))
        else:
            scanned.positions.extend(positions)
        scanned.hashes.extend(hashing.hashes_of(present, secret))
        await permit.spend(len(keys) * hashing.KEYED_US if secret else len(keys) // KEYS_PER_US)
