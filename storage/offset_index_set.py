"""OffsetIndexSet: finds a batch by offset, across the offset indexes of all segments.

Older records of some topics are read from the archive, even if their segments still exist.

A segment's offset index stays in memory until its file is durable, and is memory-mapped on demand after that.
A lookup on the event loop raises CacheMiss if it would have to read the disk: see loader.py.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice, pairwise
from operator import attrgetter
from typing import Protocol

from quorumlog.proto.invariants import checked
from quorumlog.storage.archive.archive import Archive
from quorumlog.storage.catalogue.archived import FileSummary
from quorumlog.storage.catalogue.extents import Extents
from quorumlog.storage.catalogue.located import Located, LocatedRows
from quorumlog.storage.catalogue.segments import SegmentCatalogue
from quorumlog.storage.disk.loader import CacheMiss
from quorumlog.storage.errors import Corrupt, NotReplicated
from quorumlog.storage.format.offset_index import (
    ANY_TIMESTAMP,
    FEW_ROWS,
    NO_TIMESTAMP,
    ActiveOffsetIndex,
    BatchRow,
    PackedRows,
    PartitionKey,
    Span,
    body_bytes_of,
)
from quorumlog.storage.format.rewinds import Rewinds, rewound, rewound_ms
from quorumlog.storage.mapped_index import MappedIndex

OPEN_OFFSET_INDEXES = 64  # maps that are kept, for consumers that lag
_READS_MAX = 16  # a selection ends after this many disk reads: about 8 cold offset indexes
_ANY_BYTES = 1 << 40


class OffsetIndexSource(Protocol):
    """The provider of sealed offset indexes, implemented by Log."""

    @property
    def bases(self) -> tuple[int, ...]:
        """The first Raft index of each segment, ascending."""

    @property
    def archive(self) -> Archive:
        """The archive files, which hold the older records of some topics."""

    def open_offset_index(self, base: int) -> MappedIndex:
        """Map a sealed segment's offset index. Raises Corrupt."""


@checked
class OffsetIndexSet:
    """Finds batches by offset or time across all segments and archive files. Used by one thread.

    - The newest segments have their offset indexes in memory; all earlier ones have them on disk.
    - A partition's offsets increase from segment to segment without gaps.
    - At most OPEN_OFFSET_INDEXES files are mapped.
    """

    def __init__(self, source: OffsetIndexSource) -> None:
        self.rewinds: Rewinds = ()  # owned by the state machine
        self._source = source
        self._in_memory: dict[int, ActiveOffsetIndex] = {}  # by base, ascending; the last one is the active
        self._open: OrderedDict[int, MappedIndex] = OrderedDict()
        self._repairs = 0  # part of a read's key, so that a file opened before its repair is not cached
        self.loader = source.archive.loader
        self.catalogue = SegmentCatalogue(source.open_offset_index, self.loader)

    def _check(self) -> None:
        bases = list(self._in_memory)
        assert bases == sorted(bases), f"in-memory offset indexes must be in segment order, got {bases}"
        assert len(self._open) <= OPEN_OFFSET_INDEXES
        for before, offset_index in pairwise(self._in_memory.values()):
            for key, end in islice(before.partitions(), 3):  # a few: this runs after every read
                begins = offset_index.first_offset(*key)
                assert begins in (None, end), (
                    f"partition {key}: segment {offset_index.base} must begin at offset {end}, not {begins}"
                )

    @property
    def archive(self) -> Archive:
        """The archive files, which hold the older records of some topics."""
        return self._source.archive

    @property
    def active(self) -> ActiveOffsetIndex:
        """The in-memory offset index, to which batches are added as their entries are applied."""
        return next(reversed(self._in_memory.values()))

    def clear(self) -> None:
        """Forget all offset indexes after a snapshot replaced the log. The caller must then call `begin`."""
        self._in_memory.clear()
        self._open.clear()
        self.catalogue.clear()

    def begin(self, offset_index: ActiveOffsetIndex) -> None:
        """Start indexing a new segment in `offset_index`. Earlier indexes stay in memory until written.

        If the segment is not newer than the current one, the log is being replayed, so they are discarded.
        """
        if self._in_memory and offset_index.base <= self.active.base:
            self._in_memory.clear()
            self.catalogue.clear()
        self._in_memory[offset_index.base] = offset_index

    def sealed(self, base: int) -> None:
        """Drop segment `base`'s in-memory offset index, once its file and all earlier ones are durable."""
        assert base != self.active.base, f"cannot seal segment {base}: it is still active"
        assert base == next(iter(self._in_memory)), f"segment {base} must not be sealed before older ones"
        del self._in_memory[base]

    def forget_before(self, base: int) -> None:
        """Unmap the offset indexes of deleted segments before `base`, so that their disk space is freed."""
        for each in [each for each in list(self._open) if each < base]:
            del self._open[each]
        self.catalogue.forget_before(base)

    def forget(self, base: int) -> None:
        """Unmap the offset index of segment `base` after its file was replaced."""
        self._open.pop(base, None)
        self._repairs += 1
        self.catalogue.repaired(base)

    def load_catalogue(self) -> None:
        """Load each partition's offset range in every sealed segment into memory. Raises Unreadable."""
        self.catalogue.load(self._source.bases, self._sealed_count(), lambda: False)

    def offset_at_segment(self, topic_id: int, partition: int, base: int) -> int:
        """Return a partition's first offset in the segments from Raft index `base` on. Raises Corrupt."""
        bases = self._source.bases
        if (number := bisect_left(bases, base)) < self._sealed_count():
            return self._offset_index(bases[number]).first_offset(topic_id, partition) or 0
        offset_index = self._in_memory[min(each for each in self._in_memory if each >= base)]
        return offset_index.first_offset(topic_id, partition) or 0

    def earliest_offset(self, topic_id: int, partition: int) -> int:
        """Return the first offset from which this node can read. Raises Corrupt, NotReplicated."""
        if self._archive_end(topic_id, partition):
            return 0  # records that the archive lacks are deleted on every node
        return self.first_logged_offset(topic_id, partition)

    def first_logged_offset(self, topic_id: int, partition: int) -> int:
        """Return a partition's first offset in the oldest local segment that may be read. Raises Corrupt."""
        return self.offset_at_segment(topic_id, partition, self._first_readable_base(topic_id))

    def _first_readable_base(self, topic_id: int) -> int:
        """Return the base before which a topic's segments are obsolete although no archive file hides them.

        Release 0.1.1 dropped the archive file of a topic whose records were all redacted. Until the segments
        before it are deleted, they still hold those records.
        """
        archived = self.archive.topics.get(topic_id)
        return 0 if archived is None or archived.files else archived.next_base

    def next_offset(self, topic_id: int, partition: int) -> int | None:
        """Return the offset that the partition's next record gets; None if it does not exist."""
        return self.active.next_offset(topic_id, partition)

    def rows(
        self,
        topic_id: int,
        partition: int,
        offset: int,
        max_bytes: int,
        max_rows: int,
        end_offset: int | None = None,
    ) -> Sequence[Located]:
        """Return the batches starting with the one that holds `offset`, each with its location.

        If records were removed, the first batch may begin after `offset`. The result is empty at the end of
        the partition.

        `max_bytes` limits the total body size, but at least one batch is returned. Batches that begin at or
        after `end_offset` are omitted. Raises Corrupt, NotReplicated.
        """
        located = self._stored_rows((topic_id, partition), offset, max_bytes, max_rows, end_offset)
        return [(place, rewound(self.rewinds, row)) for place, row in located] if self.rewinds else located

    def segment_rows(self, key: PartitionKey, offset: int, max_rows: int) -> tuple[int, PackedRows] | None:
        """Return the base of the segment that has `offset`, and its contiguous batches from there on.

        Returns None if no segment has it, or if it is read from the archive. Raises Corrupt.
        """
        if self.is_archived(*key, offset) or (offset_index := self._segment_at(key, offset)) is None:
            return None
        if not (rows := offset_index.rows(*key, offset, _ANY_BYTES, max_rows)):
            return None
        if self.rewinds:
            rows = [rewound(self.rewinds, row) for row in rows]
        packed = PackedRows.of(rows)
        is_contiguous = packed.next_offset - packed.base_offset == sum(packed.column("span"))
        return (offset_index.base, packed) if is_contiguous else None

    def _stored_rows(
        self, key: PartitionKey, offset: int, max_bytes: int, max_rows: int, end_offset: int | None
    ) -> Sequence[Located]:
        (topic_id, partition), archive = key, self._source.archive
        if self.is_archived(topic_id, partition, offset):
            found = archive.rows(topic_id, partition, offset, max_bytes, max_rows)
            if found:
                return [each for each in found if end_offset is None or each[1].base_offset < end_offset]
            offset = archive.end(topic_id, partition)
        located: list[tuple[int, Sequence[BatchRow]]] = []
        room, count = max_bytes, 0
        while count < max_rows:
            try:
                offset_index = self._segment_at(key, offset)
                if offset_index is None:
                    break
                base, rows = (
                    offset_index.base,
                    offset_index.rows(topic_id, partition, offset, room, max_rows - count),
                )
            except CacheMiss:
                # Each index that a lookup has read stays open until the lookup ends.
                if located and self.loader.reads >= archive.directory.files.cache_limit(_READS_MAX):
                    break
                raise
            # Each offset index returns at least one batch, but after the first segment that batch must fit.
            if not rows or (located and rows[0].body_size > room):
                break
            offset = rows[-1].next_offset
            if end_offset is not None and offset > end_offset:
                rows = rows[: bisect_left(rows, end_offset, key=attrgetter("base_offset"))]
            located.append((base, rows))
            room, count = room - body_bytes_of(rows), count + len(rows)
            if room <= 0 or (end_offset is not None and offset >= end_offset):
                break
        if not located and topic_id in archive.topics:
            self._check_joined(topic_id, partition, offset)
        if count > FEW_ROWS:
            return LocatedRows(located)
        return [(base, row) for base, rows in located for row in rows]

    def _check_joined(self, topic_id: int, partition: int, offset: int) -> None:
        """Raise NotReplicated if `offset` precedes the local segments, as older data has yet to arrive."""
        first = self.first_logged_offset(topic_id, partition)
        if offset < first:
            raise NotReplicated(
                f"offsets {offset} to {first - 1} of topic {topic_id}/{partition} have not been backfilled "
                "to this node yet"
            )

    def is_archived(self, topic_id: int, partition: int, offset: int) -> bool:
        """Return whether an offset lies in the range that archive files cover, even if its record is gone."""
        return (
            topic_id in self._source.archive.topics
            and offset < (self.active.first_offset(topic_id, partition) or 0)
            and offset < self._archive_end(topic_id, partition)
        )

    def remote_at(self, topic_id: int, partition: int, offset: int) -> FileSummary | None:
        """Return the summary of the remote file that covers an offset, or None if the offset is local."""
        archived = self.archive.topics.get(topic_id)
        if archived is None or not archived.remote:
            return None
        files = self.archive.files_of(topic_id)
        file = files.partition(partition)[0].file_at(offset)
        if file is None or file not in archived.remote:
            return None
        summary = files.summaries[file]
        index = summary.next_base - 1
        return summary._replace(
            first_append_time_ms=rewound_ms(self.rewinds, index, summary.first_append_time_ms),
            last_append_time_ms=rewound_ms(self.rewinds, index, summary.last_append_time_ms),
        )

    def remote_end(self, topic_id: int, partition: int) -> int:
        """Return the offset after a partition's last remote file, or 0. Raises Corrupt, NotReplicated."""
        archived = self.archive.topics.get(topic_id)
        if archived is None or not archived.remote:
            return 0
        self.archive.require_all(topic_id)
        extents, _ = self.archive.files_of(topic_id).partition(partition)
        newest_first = zip(reversed(extents.files), reversed(extents.ends), strict=True)
        return next((end for file, end in newest_first if file in archived.remote), 0)

    def _archive_end(self, topic_id: int, partition: int) -> int:
        """Return the offset after a partition's archived records.

        If an archive file is unreadable, the offset is derived from the segments, so newer records can be
        read.
        """
        archive = self._source.archive
        try:
            return archive.end(topic_id, partition)
        except (Corrupt, NotReplicated):
            archived = archive.topics[topic_id]
            compacted = archived.progress.ends[partition : partition + 1] if archived.progress else ()
            return max((self.offset_at_segment(topic_id, partition, archived.next_base), *compacted))

    # Sizes count body bytes by whole files: an extent is retained until the start offset has passed it.

    def sizes(self, topic_id: int, partition: int, start: int) -> tuple[int, int]:
        """Return a partition's retained and obsolete bytes on disk. Raises Corrupt, NotReplicated."""
        self._require_all(topic_id)
        tiers = self._tiers((topic_id, partition), start)
        retained = sum(extents.size_from(first) for extents, first in tiers)
        stored = sum(extents.size_from(0) for extents, _ in tiers[1:])
        if topic_id in self.archive.topics:
            stored += self.archive.files_of(topic_id).partition(partition)[1]
        return retained, stored - retained

    def start_keeping(self, topic_id: int, partition: int, start: int, size: int) -> int:
        """Return the highest start offset that retains `size` bytes. Unreadable files count as empty."""
        for extents, first in reversed(self._tiers((topic_id, partition), start)):
            if (retained := extents.size_from(first)) >= size:
                return max(first, extents.start_keeping(size))
            size -= retained
        return start

    def offset_at_time(
        self, topic_id: int, partition: int, append_time_ms: int, start: int = 0, *, is_local: bool = False
    ) -> tuple[int, int] | None:
        """Find the first batch from offset `start` on that was appended at or after `append_time_ms`.

        Returns its base offset and append time, or None if there is none. With `is_local`, a remote file is
        not read, and counts as one batch with the time of its last record. Raises Corrupt, NotReplicated.
        """
        key, offset = (topic_id, partition), start
        while True:
            offset = self._skip_older(key, offset, append_time_ms)
            if is_local and (remote := self.remote_at(*key, offset)):
                self.archive.require_all(topic_id)
                if remote.sizes[partition] and remote.last_append_time_ms >= append_time_ms:
                    return offset, remote.last_append_time_ms
                offset = remote.ends[partition]
                continue
            if (offset_index := self._offset_index_at(key, offset)) is None:
                return None
            row = offset_index.row_at_time(topic_id, partition, append_time_ms)
            if row is not None and row.next_offset <= offset:
                row = next(iter(offset_index.rows(topic_id, partition, offset, 0, 1)), None)
            if row is not None and (time_ms := rewound(self.rewinds, row).append_time_ms) >= append_time_ms:
                return row.base_offset, time_ms
            offset = offset_index.next_offset(topic_id, partition) or 0

    def _skip_older(self, key: PartitionKey, offset: int, time_ms: int) -> int:
        """Advance an offset past the files that have only batches from before a time."""
        if self.is_archived(*key, offset):
            files = self.archive.files_of(key[0])

            def last_ms(file: int) -> int:
                summary = files.summaries[file]
                if not summary.sizes[key[1]]:  # it only marks a gap, and says nothing about earlier files
                    return ANY_TIMESTAMP
                return rewound_ms(self.rewinds, summary.next_base - 1, summary.last_append_time_ms)

            offset = files.partition(key[1])[0].skip_older(offset, time_ms, last_ms)
        extents, times = self._logged(key, offset), self.catalogue.times
        return extents.skip_older(
            offset, time_ms, lambda base: rewound_ms(self.rewinds, base, times[base].last_append_time_ms)
        )

    # Record timestamps are in no order, so a search narrows spans: first files, then blocks of rows.

    def file_spans(self, topic_id: int, partition: int, offset: int, timestamp_ms: int) -> Iterator[Span]:
        """Yield the offset range of each file from `offset` on that may hold `timestamp_ms` or later.

        The iterator reads live state, so consume it before the log changes.
        """
        self._require_all(topic_id)
        for extents, first in self._tiers((topic_id, partition), offset, with_sizes=False):
            yield from extents.spans(first, timestamp_ms)

    def block_spans(self, topic_id: int, partition: int, offset: int) -> list[Span]:
        """Return the offset range and largest timestamp of fixed-size groups of batches from `offset` on.

        A search by timestamp uses them to skip whole groups. One call covers a limited number of batches, all
        from one file. Raises Corrupt, NotReplicated.
        """
        key = topic_id, partition
        if (offset_index := self._offset_index_at(key, offset)) is None:
            return []
        spans = offset_index.spans(*key, max(offset, offset_index.first_offset(*key) or 0))
        return spans or [Span(NO_TIMESTAMP, offset, offset_index.next_offset(*key) or 0)]

    def refine(self, topic_id: int, partition: int, start: int, span: Span) -> None:
        """Cache the largest timestamp that a scan found in a file. Old file formats do not store it."""
        for extents, first in self._tiers((topic_id, partition), start, with_sizes=False):
            if span.end > first:
                extents.refine(span, first)

    def _tiers(self, key: PartitionKey, offset: int, *, with_sizes: bool = True) -> list[tuple[Extents, int]]:
        """Return a partition's offset ranges in the archive, in sealed segments and in memory."""
        archived, logged, in_memory = Extents(), self._logged(key, 0), Extents()
        if key[0] in self.archive.topics:
            archived, _ = self.archive.files_of(key[0]).partition(key[1])
        for base, offset_index in self._in_memory.items():
            if (end := offset_index.next_offset(*key)) and end != offset_index.first_offset(*key):
                in_memory.append(base, end, offset_index.body_bytes(*key) if with_sizes else 0, ANY_TIMESTAMP)
        logged_from = max(offset, self._archive_end(*key), *archived.ends[-1:])
        sealed_end = next(iter(self._in_memory.values())).first_offset(*key) or 0
        return [(archived, offset), (logged, logged_from), (in_memory, max(logged_from, sealed_end))]

    def _require_all(self, topic_id: int) -> None:
        """Raise Corrupt or NotReplicated if a file that may hold the topic's records is unavailable."""
        self.load_catalogue()
        if (archived := self.archive.topics.get(topic_id)) is not None:
            self.archive.require_all(topic_id)
        self._require_segments(archived.next_base if archived else 0, self.active.base)

    def _require_segments(self, first_base: int, end_base: int) -> None:
        for base, corruption in self.catalogue.holes.items():
            if first_base <= base < end_base:
                raise Corrupt(corruption.file, corruption.position, corruption.entry, corruption.reason)

    def _sealed_count(self) -> int:
        return bisect_left(self._source.bases, next(iter(self._in_memory), 0))

    def _logged(self, key: PartitionKey, offset: int) -> Extents:
        """Return a partition's offset range per sealed segment. Segments before `offset` may be left out."""

        def is_enough() -> bool:
            ends = self.catalogue.extents(key).ends
            return bool(ends) and ends[0] <= offset

        self.catalogue.load(self._source.bases, self._sealed_count(), is_enough)
        return self.catalogue.extents(key)

    def _offset_index_at(self, key: PartitionKey, offset: int) -> ActiveOffsetIndex | MappedIndex | None:
        if self.is_archived(*key, offset) and (file := self.archive.file_at(*key, offset)):
            return file.offset_index
        offset_index = self._segment_at(key, offset)
        if key[0] in self.archive.topics and ((offset_index or self.active).first_offset(*key) or 0) > offset:
            self._check_joined(*key, offset)
        return offset_index

    def _segment_at(self, key: PartitionKey, offset: int) -> ActiveOffsetIndex | MappedIndex | None:
        """Return the offset index of the first segment with records of a partition at or after an offset."""
        found: ActiveOffsetIndex | MappedIndex | None = None
        for offset_index in reversed(self._in_memory.values()):
            first = offset_index.first_offset(*key) or 0
            if (offset_index.next_offset(*key) or 0) > max(first, offset):
                found = offset_index
            if first <= offset:
                break
        else:
            if (base := self._logged(key, offset).file_at(offset)) is not None:
                found = self._offset_index(base)
            if self.catalogue.holes and (found is None or (found.first_offset(*key) or 0) > offset):
                self._require_segments(0, (found or self.active).base)
        if found is None or found.base < self._first_readable_base(key[0]):
            return None
        return found

    def _offset_index(self, base: int) -> MappedIndex:
        offset_index = self._open.get(base)
        if offset_index is None:
            read = partial(self._source.open_offset_index, base)
            offset_index = self._open[base] = self.loader.load(("view", base, self._repairs), read)
            offset_index.loader = self.loader
            while len(self._open) > self.archive.directory.files.cache_limit(OPEN_OFFSET_INDEXES):
                self._open.popitem(last=False)
        else:
            self._open.move_to_end(base)
        return offset_index
