"""ViewSet: the views of all segments as one. It finds a batch by its offset.

Older records of some topics are read from the archive, even if their segments are still here.

The newest segment's view is in memory; so are those of finished segments until their files are durable. All
others are mapped from their files on first use. Offsets rise from segment to segment, so bisection finds the
segment of an offset; within a segment, its place is computed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice, pairwise
from typing import Protocol, TypeAlias

from quorumlog.proto.invariants import checked
from quorumlog.storage.archive.archive import Archive
from quorumlog.storage.archive.batch_file import BatchFile
from quorumlog.storage.errors import Damaged, NotHere
from quorumlog.storage.rewinds import Rewinds, rewound
from quorumlog.storage.view import ActiveView, BatchRow, PartitionKey, SealedView

# Maps kept: enough for a bisection over very many segments and for some consumers far behind.
OPEN_VIEWS = 64

# What holds the batch: a segment, by its base, or an archive file.
Located: TypeAlias = tuple[int | BatchFile, BatchRow]


class ViewSource(Protocol):
    """The source of the sealed views: Log."""

    @property
    def bases(self) -> tuple[int, ...]:
        """The bases of all segments, ascending."""

    @property
    def archive(self) -> Archive:
        """The older records of some topics."""

    def open_view(self, base: int) -> SealedView:
        """Map a sealed segment's view. Raises Damaged."""


class _Readable:
    """The bases of all readable segments, ascending: those on disk, then those in memory.

    It makes no list, since every read of old records asks, however many segments there are.
    """

    def __init__(self, on_disk: tuple[int, ...], in_memory: Iterable[int]) -> None:
        self._on_disk = on_disk
        self._in_memory = tuple(in_memory)  # a few
        self._on_disk_count = bisect_left(on_disk, self._in_memory[0])

    def __len__(self) -> int:
        return self._on_disk_count + len(self._in_memory)

    def __getitem__(self, number: int) -> int:
        in_memory = number - self._on_disk_count
        return self._on_disk[number] if in_memory < 0 else self._in_memory[in_memory]


@checked
class ViewSet:
    """All applied entries, readable by offset. Used by one thread.

    - Views in memory are those of the newest segments; the segments before them have their view on disk.
    - A partition's offsets rise from segment to segment without gaps.
    - At most OPEN_VIEWS files are mapped.
    """

    def __init__(self, source: ViewSource) -> None:
        self.rewinds: Rewinds = ()  # the state machine's
        self._source = source
        self._in_memory: dict[int, ActiveView] = {}  # by base, ascending; the last one is the active
        self._open: OrderedDict[int, SealedView] = OrderedDict()

    def _check(self) -> None:
        bases = list(self._in_memory)
        assert bases == sorted(bases), f"views in memory: {bases}"
        assert len(self._open) <= OPEN_VIEWS
        for before, view in pairwise(self._in_memory.values()):
            for key, end in islice(before.partitions(), 3):  # a few: this runs after every read
                begins = view.first_offset(*key)
                assert begins in (None, end), f"{key}: segment {view.base} begins at {begins}, not {end}"

    @property
    def archive(self) -> Archive:
        """The older records of some topics."""
        return self._source.archive

    @property
    def active(self) -> ActiveView:
        """The view of the segment that is being applied."""
        return next(reversed(self._in_memory.values()))

    def clear(self) -> None:
        """All segments were replaced; `begin` comes next."""
        self._in_memory.clear()
        self._open.clear()

    def begin(self, view: ActiveView) -> None:
        """Make `view` the active one; the one before stays readable until `sealed`.

        If its base is not above that of the active one, it replaces all views in memory: a new start.
        """
        if self._in_memory and view.base <= self.active.base:
            self._in_memory.clear()
        self._in_memory[view.base] = view

    def sealed(self, base: int) -> None:
        """The file of segment `base` is durable, and so are those before: forget its view in memory."""
        assert base != self.active.base, f"segment {base} is the active one"
        assert base == next(iter(self._in_memory)), f"segment {base} is not the oldest in memory"
        del self._in_memory[base]

    def forget_before(self, base: int) -> None:
        """The segments before `base` are dropped: a map would keep their files' space."""
        for each in [each for each in self._open if each < base]:
            del self._open[each]

    def forget(self, base: int) -> None:
        """The view of segment `base` has been replaced: a map would show the old one."""
        self._open.pop(base, None)

    def offset_at_segment(self, topic_id: int, partition: int, base: int) -> int:
        """Return where a partition continues in the segments from `base` on. Raises Damaged."""
        bases = self._bases()
        return self._view(bases[bisect_left(bases, base)]).first_offset(topic_id, partition) or 0

    def earliest_offset(self, topic_id: int, partition: int) -> int:
        """Return the first offset whose bytes are kept here. Raises Damaged, NotHere."""
        if self._archive_end(topic_id, partition):
            return 0  # what the archive lacks is gone everywhere
        return self.first_logged_offset(topic_id, partition)

    def first_logged_offset(self, topic_id: int, partition: int) -> int:
        """Return where a partition begins in the oldest segment that is here. Raises Damaged."""
        return self._view(self._bases()[0]).first_offset(topic_id, partition) or 0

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
    ) -> list[Located]:
        """Return the batches from the one that holds `offset` on, and what holds them; none at the tail.

        Where records were taken out, they begin after `offset`, or there are none up to the end.

        `max_bytes` limits the bodies together, but at least one batch is returned; those that begin at
        `end_offset` or after are left out. Raises Damaged, NotHere.
        """
        located = self._stored_rows((topic_id, partition), offset, max_bytes, max_rows, end_offset)
        return [(place, rewound(self.rewinds, row)) for place, row in located] if self.rewinds else located

    def _stored_rows(
        self, key: PartitionKey, offset: int, max_bytes: int, max_rows: int, end_offset: int | None
    ) -> list[Located]:
        (topic_id, partition), archive = key, self._source.archive
        if self.is_archived(topic_id, partition, offset):
            found = archive.rows(topic_id, partition, offset, max_bytes, max_rows)
            if found:
                return [each for each in found if end_offset is None or each[1].base_offset < end_offset]
            offset = archive.end(topic_id, partition)
        if topic_id in archive.topics:
            self._check_joined(topic_id, partition, offset)
        located: list[Located] = []
        room = max_bytes
        while len(located) < max_rows:
            base = self._segment_of(topic_id, partition, offset)
            if base is None:
                break
            rows = self._view(base).rows(topic_id, partition, offset, room, max_rows - len(located))
            # Of a further segment, too, a view returns at least one batch: it must fit here.
            if not rows or (located and rows[0].body_size > room):
                break
            for row in rows:
                located.append((base, row))
                room -= row.body_size
            offset = rows[-1].next_offset
            if room <= 0 or (end_offset is not None and offset >= end_offset):
                break
        if end_offset is None:
            return located
        return [each for each in located if each[1].base_offset < end_offset]

    def _check_joined(self, topic_id: int, partition: int, offset: int) -> None:
        """Raise NotHere if the log here begins behind an offset that it should have.

        So it is for a moment at a node that begins with a state from before its segments: it learns later of
        the archive files that have the records between.
        """
        first = self.first_logged_offset(topic_id, partition)
        if offset < first:
            raise NotHere(f"offsets {offset} to {first - 1} of topic {topic_id}/{partition} are not here yet")

    def is_archived(self, topic_id: int, partition: int, offset: int) -> bool:
        """Is the offset read from the archive, which may have left its record out?"""
        return topic_id in self._source.archive.topics and offset < self._archive_end(topic_id, partition)

    def _archive_end(self, topic_id: int, partition: int) -> int:
        """Ask the log if the last archive file is damaged: newer records do not depend on that file."""
        archive = self._source.archive
        try:
            return archive.end(topic_id, partition)
        except Damaged:
            return self.offset_at_segment(topic_id, partition, archive.topics[topic_id].next_base)

    def segment_share(self, topic_id: int, partition: int, offset: int) -> tuple[int, int]:
        """Return the size of a partition's bodies in the segment with `offset`, and the offset behind them.

        Raises Damaged.
        """
        if self.is_archived(topic_id, partition, offset):
            return self._source.archive.share(topic_id, partition, offset)
        base = self._segment_of(topic_id, partition, offset)
        if base is None:
            return 0, offset
        view = self._view(base)
        return view.body_bytes(topic_id, partition), view.next_offset(topic_id, partition) or 0

    def offset_at_time(self, topic_id: int, partition: int, append_time_ms: int) -> tuple[int, int] | None:
        """Return offset and append time of the first batch appended at that time or later. Raises Damaged."""
        if self.rewinds:
            return self._bisect_offsets(topic_id, partition, append_time_ms)
        archive = self._source.archive
        row = archive.row_at_time(topic_id, partition, append_time_ms)
        if row is None:
            row = self._logged_at_time(topic_id, partition, append_time_ms)
            archived_end = archive.end(topic_id, partition)
            if row is not None and row.base_offset < archived_end:  # it was taken out: the next one counts
                located = self.rows(topic_id, partition, archived_end, 0, 1)
                row = located[0][1] if located else None
        return None if row is None else (row.base_offset, row.append_time_ms)

    def _bisect_offsets(self, topic_id: int, partition: int, append_time_ms: int) -> tuple[int, int] | None:
        """As `offset_at_time`, and slower. After a rewind the times in the files no longer ascend."""
        low, high = self.earliest_offset(topic_id, partition), self.next_offset(topic_id, partition) or 0
        found = None
        while low < high:
            middle = (low + high) // 2
            row = next((row for _, row in self.rows(topic_id, partition, middle, 0, 1)), None)
            if row is not None and row.append_time_ms < append_time_ms:
                low = row.next_offset
            else:
                found, high = row or found, middle
        return None if found is None else (found.base_offset, found.append_time_ms)

    def _logged_at_time(self, topic_id: int, partition: int, append_time_ms: int) -> BatchRow | None:
        bases = self._bases()
        number = self._first_ending_at(bases, append_time_ms)
        if number is None:
            return None
        view = self._view(bases[number])
        row = view.row_at_time(topic_id, partition, append_time_ms)
        if row is None:
            # Nothing of the partition is there so late, so its next batch, wherever it is, is the one.
            following = self.rows(topic_id, partition, view.next_offset(topic_id, partition) or 0, 0, 1)
            row = following[0][1] if following else None
        return row

    def _bases(self) -> _Readable:
        return _Readable(self._source.bases, self._in_memory)

    def _segment_of(self, topic_id: int, partition: int, offset: int) -> int | None:
        """Return the base of the segment that holds an offset; None if none does."""
        first = self.active.first_offset(topic_id, partition)
        if first is None or offset >= first:
            return self.active.base if first is not None else None
        bases = self._bases()
        low, high = 0, len(bases) - 1
        while low < high:
            middle = (low + high) // 2
            # A partition that did not exist yet comes after: every offset of it does.
            if (self._view(bases[middle]).next_offset(topic_id, partition) or 0) <= offset:
                low = middle + 1
            else:
                high = middle
        return bases[low]

    def _first_ending_at(self, bases: _Readable, append_time_ms: int) -> int | None:
        """Return the number of the first segment whose last batch is of that time or later."""
        low, high = 0, len(bases)
        while low < high:
            middle = probe = (low + high) // 2
            # A segment without batches has no time: look at the one before.
            while probe > low and not self._view(bases[probe]).last_append_time_ms:
                probe -= 1
            if self._view(bases[probe]).last_append_time_ms < append_time_ms:
                low = middle + 1
            else:
                high = probe
        return low if low < len(bases) else None

    def _view(self, base: int) -> ActiveView | SealedView:
        in_memory = self._in_memory.get(base)
        if in_memory is not None:
            return in_memory
        view = self._open.get(base)
        if view is None:
            view = self._open[base] = self._source.open_view(base)
            while len(self._open) > self.archive.directory.files.cache_limit(OPEN_VIEWS):
                self._open.popitem(last=False)
        else:
            self._open.move_to_end(base)
        return view
