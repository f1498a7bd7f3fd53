"""Narrows a read of a few records down to the parts of their batches that hold them.

The first such read of a large batch loads and verifies all of it, and builds its RecordIndex
(storage/record_index.py). Later ones read an *excerpt*: a small batch with only some of the records. It is
redacted, checked against grants and decoded like any other batch.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from concurrent.futures import Executor
from functools import partial
from typing import Final, TypeAlias

from quorumlog.node.base.conversion_budget import ConversionQueue, Permit
from quorumlog.node.base.decoding import longest_us, parse_batch, usual_us
from quorumlog.node.reading.batch_loader import BatchLoader
from quorumlog.node.reading.selection import Selection
from quorumlog.proto.batch import ENCODING_KAFKA, BadBatch
from quorumlog.proto.codec import BadBody
from quorumlog.proto.kafka import records as kafka
from quorumlog.storage.catalogue.located import Excerpt, Located
from quorumlog.storage.errors import OutOfLog
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.record_index import RecordIndex, may_be_indexed

_ENTRY_BYTES: Final = 320  # a key, and its place in the table

# Topic id, partition, base offset, body size and checksum. It names the content and not the file, so an index
# survives a move to the archive, and is never used for a batch that was rewritten.
_Key: TypeAlias = tuple[int, int, int, int, int]


class Excerpts:
    """Keeps the record indexes of the batches that were read last, up to `limit_bytes` of memory."""

    def __init__(
        self, loader: BatchLoader, executor: Executor, reads: ConversionQueue, limit_bytes: int
    ) -> None:
        self.size_bytes = 0
        self._loader = loader
        self._executor = executor
        self._reads = reads
        self._limit_bytes = limit_bytes
        # The least recently used comes first. None: the batch has turned out to be indivisible.
        self._indexes: OrderedDict[_Key, RecordIndex | None] = OrderedDict()

    def narrow_now(self, selected: Selection, count: int) -> Selection | None:
        """Return a selection for `count` records that has excerpts of large batches, if they are indexed."""
        for number, key in _divisible(selected, count):
            if key not in self._indexes:
                return None
            self._indexes.move_to_end(key)
            selected = _with_excerpt(selected, number, self._indexes[key], count)
        return selected

    async def narrow(self, selected: Selection, count: int) -> Selection:
        """Like `narrow_now`, but load and index the batches first. Raises as reading them does."""
        loop = asyncio.get_running_loop()
        for number, key in _divisible(selected, count):
            if key in self._indexes:
                continue
            load = partial(self._loader.read_batch, selected.located[number])
            try:
                row, body = await loop.run_in_executor(self._executor, load)
            except OutOfLog:  # the read itself finds out whether the batch has moved or was deleted
                return selected
            async with self._reads.permit(longest_us(row, body)) as permit:
                if key not in self._indexes:  # else another reader was ahead in the queue
                    self._keep(key, await _index_of(row, body, permit))
        return self.narrow_now(selected, count) or selected  # other readers may have evicted an index

    def _keep(self, key: _Key, index: RecordIndex | None) -> None:
        assert key not in self._indexes, "a batch's permit comes from one lane, so its readers take turns"
        self._indexes[key] = index
        self.size_bytes += _memory_bytes(index)
        while self.size_bytes > self._limit_bytes:
            self.size_bytes -= _memory_bytes(self._indexes.popitem(last=False)[1])


def _memory_bytes(index: RecordIndex | None) -> int:
    return _ENTRY_BYTES + (0 if index is None else index.memory_bytes)


def _divisible(selected: Selection, count: int) -> list[tuple[int, _Key]]:
    """Return the number and key of each selected batch of which a read of `count` records needs at most half.

    The read needs all of the batches between the first and the last.
    """
    found = []
    last = len(selected.located) - 1
    for number in (0, last) if last > 0 else range(last + 1):
        row = selected.located[number][1]
        if 2 * count <= row.count and may_be_indexed(row):
            found.append((number, (*selected.place.key, row.base_offset, row.body_size, row.body_crc)))
    return found


def _with_excerpt(selected: Selection, number: int, index: RecordIndex | None, count: int) -> Selection:
    if index is None or number >= len(selected.located):  # an earlier excerpt has ended the selection
        return selected
    holder, whole = selected.located[number]
    assert not isinstance(holder, Excerpt), "a batch is narrowed only once"
    parts = index.parts_with(max(0, selected.offset - whole.base_offset), count)
    row = index.row_of(whole, parts)
    located: list[Located] = [*selected.located[:number], (Excerpt(holder, index, parts), row)]
    if row.next_offset < whole.next_offset:  # the next batch would not be adjacent to it
        return selected.with_batches(located, gap_end=0)
    return selected.with_batches([*located, *selected.located[number + 1 :]], selected.gap_end)


async def _index_of(row: BatchRow, body: bytes, permit: Permit) -> RecordIndex | None:
    """Index a verified batch. Return None if it must be read whole, which also reports a malformed one."""
    index = RecordIndex(row)
    try:
        if row.encoding != ENCODING_KAFKA:
            steps = index.add_columns(row, body, await parse_batch(row.header(), body, permit))
        elif kafka.is_compressed(body):
            return None
        else:
            records = await permit.run(partial(kafka.decode, body), usual_us(row.count, len(body)))
            steps = index.add_kafka_records(row, body, records)
        for work_us in steps:
            await permit.spend(work_us)
    except (BadBatch, BadBody):
        return None
    return index
