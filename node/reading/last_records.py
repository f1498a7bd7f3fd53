"""Finds the offset at which a partition's last N records begin.

Subtracting N from the end is not enough, because compaction, redaction, transaction markers and aborted
transactions leave offsets without a record. The records of an open transaction do not count either, so at
least N records follow the result however that transaction ends.

The offset index can only be read forwards. So the search moves backwards in windows, and adapts their width
until one selection covers a window. It decodes a batch only if that lacks some records and holds the result.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from quorumlog.node.base.decoding import total_us, usual_us
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.selection import Isolation, Selection, TopicPartition, ignore_lost
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.reason import Reason
from quorumlog.storage.archive.filtering import decode_unless_malformed
from quorumlog.storage.format.offset_index import BatchRow


class Search(NamedTuple):
    """The state of a search: `uncounted` records are still to be found before `offset`."""

    offset: int
    uncounted: int


class LastRecords:
    """Counts a partition's records backwards."""

    def __init__(self, reader: Reader, encoder: Encoder, machine: LogMachine) -> None:
        self._reader = reader
        self._encoder = encoder
        self._machine = machine

    async def advance(self, place: TopicPartition, search: Search, deadline: Deadline) -> Search:
        """Continue a search until it is done, or the deadline has passed. Raises as Reader.select does.

        If the partition has too few records, the search ends at its start.
        """
        width = search.uncounted
        while search.uncounted:
            await yield_now()
            start = place.partition.start_offset
            if search.offset - start <= search.uncounted:
                return Search(start, 0)
            if deadline.is_over:
                break
            window = range(max(start, search.offset - width), search.offset)
            try:
                selected = await self._select_end(place, window)
                counted = await self._count(selected, search)
            except Refusal:
                if place.partition.start_offset == start:
                    raise
                continue  # a trim has overtaken the window
            has_gaps = search.uncounted - counted.uncounted < search.offset - counted.offset
            width = 2 * (search.offset - selected.offset)
            if not has_gaps:  # a wider window would reach into files that the result may not need
                width = min(width, counted.uncounted)
            search = counted
        return search

    async def _select_end(self, place: TopicPartition, window: range) -> Selection:
        """Narrow a window from its start until one selection covers it, and return that selection."""
        while (selected := await self._reader.select_window(place, window)).next_offset < window.stop:
            window = range(max(selected.next_offset, window.start + len(window) // 2), window.stop)
            await yield_now()
        return selected

    async def _count(self, selected: Selection, search: Search) -> Search:
        """Count from the search's offset back to the start of a selection that reaches that offset."""
        place, (end, uncounted) = selected.place, search
        if _has_every_offset(selected):
            return _count_range(range(selected.offset, end), selected.hidden, uncounted)
        first = selected.offset
        for _, row in reversed(selected.located):
            if row.base_offset >= end or self._machine.transaction_index.state_of(place.key, row):
                continue
            offsets = range(max(row.base_offset, place.partition.start_offset), min(row.next_offset, end))
            first, uncounted = await self._count_batch(selected, row, offsets, uncounted)
            if not uncounted:
                return Search(first, 0)
        return Search(min(first, selected.offset), uncounted)

    async def _count_batch(
        self, selected: Selection, row: BatchRow, offsets: range, uncounted: int
    ) -> Search:
        if row.count == row.span:
            return _count_range(offsets, selected.hidden, uncounted)
        if len(offsets) == row.span and row.count < uncounted and not _within(selected.hidden, offsets):
            return Search(offsets.start, uncounted - row.count)
        found = await self._read_offsets(selected.place, offsets)
        if len(found) < uncounted:
            return Search(offsets.start, uncounted - len(found))
        return Search(found[-uncounted], 0)

    async def _read_offsets(self, place: TopicPartition, offsets: range) -> list[int]:
        """Return the offsets in a range that have a record. Its batch may have been rewritten meanwhile."""
        found: list[int] = []
        position = offsets.start
        while position < offsets.stop:
            selected = await self._reader.select(
                place, position, 0, Isolation.UNCOMMITTED, on_lost=ignore_lost
            )
            batches = await self._encoder.batches(selected)
            async with self._encoder.conversions.reads.permit(total_us(batches)) as permit:
                decode = partial(_offsets_of, batches, range(position, offsets.stop))
                found += await permit.run_in_thread(decode, usual_us(selected.records, selected.body_bytes))
            position = selected.next_offset or offsets.stop
        return found


def _has_every_offset(selected: Selection) -> bool:
    """Return whether each offset of a selection has a record, unless that is redacted."""
    if selected.place.topic.has_transactions or not selected.begins_at_offset:
        return False
    return selected.records == selected.next_offset - selected.located[0][1].base_offset


def _count_range(offsets: range, redacted: Sequence[int], uncounted: int) -> Search:
    """Count backwards through offsets that all have a record, except for the redacted ones."""
    first = offsets.stop - uncounted
    for offset in reversed(_within(redacted, offsets)):
        if offset >= first:
            first -= 1
    return Search(max(first, offsets.start), max(0, offsets.start - first))


def _within(ascending: Sequence[int], offsets: range) -> Sequence[int]:
    return ascending[bisect_left(ascending, offsets.start) : bisect_left(ascending, offsets.stop)]


def _offsets_of(batches: Batches, offsets: range) -> list[int]:
    found: list[int] = []
    for row, body in batches:
        try:
            columns = decode_unless_malformed(row, body)
        except MissingExtra as error:
            problem = f"cannot count the records of the batch at offset {row.base_offset}: {error}"
            raise Refusal(Reason.BAD_REQUEST, problem) from error
        if columns is not None:  # no reader gets a record from a malformed batch
            found += _within([row.base_offset + delta for delta in columns.offset_deltas], offsets)
    return found
