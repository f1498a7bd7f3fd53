"""Serves the Kafka batches that a Fetch can send as they are stored.

Keyed records make many small batches. As for a fetch stream, those of plain partitions are found with
`Reader.plain_rows`, and read as one window of the log. None becomes an object, which makes them several times
cheaper than a Selection. Whatever is irregular is left to `Reader.select` and batches.py.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import NamedTuple

from quorumlog.node.kafka.fetched_topic import Stored, Wanted
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.proto.batch import ENCODING_KAFKA
from quorumlog.proto.kafka import records
from quorumlog.storage.errors import StorageError
from quorumlog.storage.format.offset_index import PackedRows


class Framed(NamedTuple):
    """One partition's batches, as a Fetch response has them."""

    pieces: list[bytes]
    records: int


async def select_stored(
    reader: Reader, place: TopicPartition, offset: int, max_bytes: int, max_rows: int
) -> Stored | None:
    """Return a partition's next batches, at least one, or None if they need `Reader.select`."""
    applied_index = reader.applied_index
    if (found := await reader.plain_rows(place, offset, max_rows)) is None:
        return None
    if reader.applied_index != applied_index and not reader.is_plain(place, offset):  # it may have waited
        return None
    base, rows = found
    sizes = rows.column("body_size")
    if sum(sizes) + records.PREFIX.size * len(sizes) > max_bytes:
        ends = list(accumulate([size + records.PREFIX.size for size in sizes]))
        del sizes[max(1, bisect_right(ends, max_bytes)) :]
        rows = rows.first(len(sizes))
    if rows.column("encoding").count(ENCODING_KAFKA) < len(sizes):
        return None
    return Stored(base, rows, len(sizes), sum(sizes), rows.next_offset, applied_index)


async def read_stored(raft_group: RaftGroup, wanted: Iterable[Wanted]) -> dict[Wanted, Framed]:
    """Read and frame these partitions' `Stored` batches, with one window for each segment.

    The partitions of a window that fails are left out, so that the caller finds each one's own outcome.
    """
    by_segment: dict[int, dict[Wanted, Stored]] = {}
    for each in wanted:
        if isinstance(each.selected, Stored):
            by_segment.setdefault(each.selected.base, {})[each] = each.selected
    framed: dict[Wanted, Framed] = {}
    for base, parts in by_segment.items():
        rows = PackedRows.joined([part.rows for part in parts.values()])
        with suppress(StorageError):
            frame = partial(_framed, parts, raft_group.machine.leader_epochs.of_entry)
            framed |= await raft_group.encoder.window(base, rows, frame)
    return framed


def _framed(
    parts: dict[Wanted, Stored], epoch_of: Callable[[int], int], rows: PackedRows, bodies: list[bytes]
) -> dict[Wanted, Framed]:
    counts = rows.column("count")
    if counts != rows.column("span"):  # a batch that has lost records may need a marker, or a shorter range
        return {}
    epochs = map(epoch_of, rows.column("raft_index"))
    crcs = rows.column("body_crc")
    for at in records.with_block_checksums(bodies):
        bodies[at], crcs[at] = records.without_block_checksums(bodies[at], crcs[at])
    pieces = bodies * 2
    pieces[0::2] = map(records.prefix, rows.column("base_offset"), map(len, bodies), crcs, epochs)
    pieces[1::2] = bodies
    framed, first = {}, 0
    for wanted, part in parts.items():
        last = first + part.row_count
        framed[wanted] = Framed(pieces[2 * first : 2 * last], sum(counts[first:last]))
        first = last
    return framed
