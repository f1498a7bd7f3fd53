"""MappedIndex: turns a record's offset into its position in the Store, through a memory-mapped file.

`rows` is the lookup. It takes two reads at computed positions: the offset's row number, then that row, which
has the position and size of the record's batch. PartitionIndex.select, in format/offset_index.py, computes
them. The active segment has the same index in memory, and offset_index_set.py chooses the segment.
"""

from __future__ import annotations

import mmap
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from quorumlog.proto.checksum import Buffer, crc32c, masked
from quorumlog.storage.disk.files import File, read_exactly
from quorumlog.storage.disk.loader import Loader
from quorumlog.storage.errors import Corrupt, UnknownVersion
from quorumlog.storage.format import (
    OFFSET_INDEX_DIRECTORY,
    OFFSET_INDEX_HEADER,
    OFFSET_INDEX_HEADER_BYTES,
    OFFSET_INDEX_MAGIC,
    OFFSET_INDEX_ROW,
    OFFSET_INDEX_ROW_NUMBER,
    OFFSET_INDEX_TIMESTAMP,
    OFFSET_INDEX_WITH_HOLES,
    OFFSET_INDEX_WITH_TIMESTAMPS,
    OFFSET_INDEX_WITHOUT_SNAPSHOT,
    SUM,
    VERSION,
)
from quorumlog.storage.format.offset_index import (
    ANY_TIMESTAMP,
    BatchRow,
    PackedRows,
    PartitionIndex,
    PartitionKey,
    Span,
)

_BLOCK_ROWS = 128  # of a mapped file, that share a checksum in memory
_BLOCK_BYTES = _BLOCK_ROWS * OFFSET_INDEX_ROW.size
_LARGE_BATCH_BYTES = 64 << 10  # a segment of such batches has at most 90 KB of rows
_INLINE_BYTES = 128 << 10  # a larger read is worth a thread switch, even from the page cache

_Answer = TypeVar("_Answer")


class _NotCached(Exception):
    """A read would have to wait for the disk."""


class _MappedPartitionIndex(PartitionIndex):
    """One partition's offset index in a memory-mapped file.

    Each access verifies checksums, because the kernel may have reread the page from disk. Pages are first
    loaded with a system call, because a page fault holds the GIL and would stall all threads.
    """

    __slots__ = ("_place", "_read", "_sums")

    def __init__(
        self,
        tables: PartitionIndex,
        sums: array[int],
        place: tuple[str, int],
        read: Callable[[int, int], object],
    ) -> None:
        """Wrap one partition's memory-mapped offset index, to verify reads against the checksums `sums`."""
        super().__init__(tables.first_offset, tables.rows, tables.numbers)
        self._place = place
        self._sums = sums
        self._read = read

    def row(self, number: int) -> BatchRow:
        self._read(self._place[1] + number * OFFSET_INDEX_ROW.size, OFFSET_INDEX_ROW.size)
        return super().row(number)

    def _number_at(self, offset: int) -> int:
        if self.numbers is not None:
            position = len(self.rows) + (offset - self.first_offset) * OFFSET_INDEX_ROW_NUMBER.size
            self._read(self._place[1] + position, OFFSET_INDEX_ROW_NUMBER.size)
        return super()._number_at(offset)

    def _require_rows(self, first: int, last: int) -> None:
        begin = max(first, 0) // _BLOCK_ROWS * _BLOCK_BYTES
        end = min((last // _BLOCK_ROWS + 1) * _BLOCK_BYTES, len(self.rows))
        if begin < end:
            self._read(self._place[1] + begin, end - begin)

    def _confirm(self, first: int, last: int) -> None:
        for block in range(max(first, 0) // _BLOCK_ROWS, min(last // _BLOCK_ROWS + 1, len(self._sums))):
            actual = crc32c(self.rows[block * _BLOCK_BYTES : (block + 1) * _BLOCK_BYTES])
            _require(
                actual == self._sums[block],
                *self._place,
                "the offset index has changed on disk since it was verified",
            )


class _CopiedPartitionIndex(PartitionIndex):
    """A verified copy of the few rows of a partition that has only large batches. It needs no system call."""

    __slots__ = ("_ends",)

    def __init__(self, first_offset: int, rows: bytes) -> None:
        super().__init__(first_offset, memoryview(rows), None)
        self._ends = array("Q", [row.next_offset for row in PackedRows(rows)])

    def _number_at(self, offset: int) -> int:
        return bisect_right(self._ends, offset)


class OffsetIndexHeader(NamedTuple):
    """The header of an offset index file."""

    base: int
    next_base: int
    first_append_time_ms: int
    last_append_time_ms: int
    partitions: int
    directory_crc: int
    timestamps_crc: int
    flags: int

    @classmethod
    def decode(cls, data: Buffer, size: int, name: str) -> OffsetIndexHeader:
        """Parse and verify the header; `size` is the whole file's. Raises Corrupt or UnknownVersion."""
        found = min(size, len(data))
        _require(
            found >= OFFSET_INDEX_HEADER_BYTES,
            name,
            0,
            f"size: expected at least {OFFSET_INDEX_HEADER_BYTES} bytes, got {found}",
        )
        magic, version, flags, _, base, next_base, first, last, stated, count, crc, times_crc = (
            OFFSET_INDEX_HEADER.unpack_from(data)
        )
        _require(
            magic == OFFSET_INDEX_MAGIC, name, 0, f"magic: expected {OFFSET_INDEX_MAGIC!r}, got {magic!r}"
        )
        (header_sum,) = SUM.unpack_from(data, OFFSET_INDEX_HEADER.size)
        actual = masked(crc32c(data[: OFFSET_INDEX_HEADER.size]))
        _require(
            header_sum == actual, name, 0, f"header crc: expected {header_sum:#010x}, got {actual:#010x}"
        )
        if version != VERSION:
            raise UnknownVersion(f"{name}: version: expected {VERSION}, got {version}")
        _require(stated == size, name, 0, f"size: expected {stated}, got {size}")
        return cls(base, next_base, first, last, count, crc, times_crc, flags)

    @property
    def directory_bytes(self) -> int:
        """The size in bytes of the file's partition list, including each partition's largest timestamp."""
        timestamp_bytes = OFFSET_INDEX_TIMESTAMP.size if self.flags & OFFSET_INDEX_WITH_TIMESTAMPS else 0
        return self.partitions * (OFFSET_INDEX_DIRECTORY.size + timestamp_bytes)

    def split_directory(self, data: bytes, name: str) -> tuple[bytes, bytes]:
        """Verify and split the bytes of the partition list and its timestamps. Raises Corrupt."""
        size = self.partitions * OFFSET_INDEX_DIRECTORY.size
        parts = data[:size], data[size:]
        for crc, actual in zip((self.directory_crc, self.timestamps_crc), map(crc32c, parts), strict=True):
            reason = f"partition list crc: expected {crc:#010x}, got {actual:#010x}"
            _require(crc == actual, name, OFFSET_INDEX_HEADER_BYTES, reason)
        return parts


def _require(holds: bool, name: str, position: int, reason: str) -> None:
    if not holds:
        raise Corrupt(name, position, None, reason)


class MappedIndex:
    """The memory-mapped offset index of a sealed segment. Checksums are verified before content is used.

    The header and partition list are verified once and copied to memory, so later disk corruption cannot make
    retention delete the wrong records. Batch metadata stays in the file, and is verified at each use. Only
    the rows of large batches are few enough to be copied, too.
    """

    def __init__(
        self,
        data: memoryview,
        name: str,
        report: Callable[[Corrupt], None] | None = None,
        mapped_from: tuple[File, int] | None = None,
    ) -> None:
        """Wrap the offset index `data`; verify its header and partition list.

        Raises Corrupt or UnknownVersion. The rest is verified on use, and `report` is called if it is
        corrupt. If `data` is memory-mapped, `mapped_from` gives its file and its position in that file.
        """
        self.loader: Loader | None = None  # if set, lookups may raise CacheMiss, and belong to its thread
        self._report = report
        self._data = data.toreadonly()
        self._name = name
        self._mapped_from = mapped_from
        self._tables: dict[
            int, tuple[PartitionIndex, array[int]]
        ] = {}  # verified, by position in the directory
        self._last_found: tuple[tuple[int, ...], int] = (), 0  # a partition and its position in the directory
        self._copies: dict[int, _CopiedPartitionIndex] = {}  # by position in the directory
        if mapped_from is not None and isinstance(data.obj, mmap.mmap):
            data.obj.madvise(mmap.MADV_RANDOM)  # even a cached page may start a readahead otherwise
        self._read_header()

    def _read_header(self) -> None:
        size = len(self._data)
        header = OffsetIndexHeader.decode(
            self._read(0, min(size, OFFSET_INDEX_HEADER_BYTES)), size, self._name
        )
        end = OFFSET_INDEX_HEADER_BYTES + header.directory_bytes
        _require(
            end <= size,
            self._name,
            OFFSET_INDEX_HEADER_BYTES,
            f"the partition list ends at position {end}, beyond the file size {size}",
        )
        data = self._read(OFFSET_INDEX_HEADER_BYTES, header.directory_bytes)
        self._directory, timestamps = header.split_directory(data, self._name)
        self._largest_ms = memoryview(timestamps).cast("q")
        self.base = header.base
        self.next_base = header.next_base
        self.first_append_time_ms = header.first_append_time_ms
        self.last_append_time_ms = header.last_append_time_ms
        self.partition_count = header.partitions
        self.is_before_snapshot = not header.flags & OFFSET_INDEX_WITHOUT_SNAPSHOT
        self._has_holes = bool(header.flags & OFFSET_INDEX_WITH_HOLES)

    @property
    def size_bytes(self) -> int:
        """The size of the file."""
        return len(self._data)

    def partitions(self) -> Iterator[tuple[PartitionKey, int]]:
        """Yield (partition, next offset) as of the end of this file, sorted by topic id and partition."""
        for slot in range(self.partition_count):
            topic_id, partition, _, _, next_offset, _, _, _ = self._entry(slot)
            yield (topic_id, partition), next_offset

    def ends(self) -> Iterator[tuple[PartitionKey, int, int]]:
        """Yield (partition, end offset, bytes) for each partition with records here. Raises Corrupt."""
        return (each[:3] for each in self.extents())

    def extents(self) -> Iterator[tuple[PartitionKey, int, int, int]]:
        """Yield (partition, end offset, bytes, timestamp upper bound) for each partition with records."""
        for slot, entry in enumerate(OFFSET_INDEX_DIRECTORY.iter_unpack(self._directory)):
            if entry[2]:
                largest_ms = self._largest_ms[slot] if self._largest_ms else ANY_TIMESTAMP
                yield entry[:2], entry[4], entry[7] or self._ask(slot, PartitionIndex.body_bytes), largest_ms

    def first_offset(self, topic_id: int, partition: int) -> int | None:
        """Return the partition's first offset in this segment, or None if the partition did not exist."""
        slot = self._find(topic_id, partition)
        return None if slot is None else self._entry(slot)[3]

    def next_offset(self, topic_id: int, partition: int) -> int | None:
        """Return the offset after the partition's last record here; None if it did not exist."""
        slot = self._find(topic_id, partition)
        return None if slot is None else self._entry(slot)[4]

    def rows(
        self, topic_id: int, partition: int, offset: int, max_bytes: int, max_rows: int
    ) -> Sequence[BatchRow]:
        """Return this segment's batches, starting with the one that holds `offset`.

        `max_bytes` limits the total body size, but at least one batch is returned if the offset is in the
        segment. Raises Corrupt.
        """
        slot = self._find(topic_id, partition)
        if slot is None:
            return []
        entry = self._entry(slot)
        if not entry[3] <= offset < entry[4]:
            return []
        return self._ask(slot, self._select, offset, max_bytes, max_rows, entry[5])

    def _select(
        self, tables: PartitionIndex, offset: int, max_bytes: int, max_rows: int, position: int
    ) -> Sequence[BatchRow]:
        found = tables.select(offset, max_bytes, max_rows)
        if not self._has_holes and not (found and found[0].base_offset <= offset < found[0].next_offset):
            raise Corrupt(self._name, position, None, f"the offset index has no batch for offset {offset}")
        return found

    def spans(self, topic_id: int, partition: int, offset: int) -> list[Span]:
        """Return the offset range and largest timestamp of fixed-size groups of batches from `offset` on.

        A search by timestamp uses them to skip whole groups. Raises Corrupt.
        """
        slot = self._find(topic_id, partition)
        return [] if slot is None else self._ask(slot, PartitionIndex.spans, offset)

    def row_at_time(self, topic_id: int, partition: int, append_time_ms: int) -> BatchRow | None:
        """Return the first batch appended at that time or later. Raises Corrupt."""
        slot = self._find(topic_id, partition)
        return None if slot is None else self._ask(slot, PartitionIndex.at_time, append_time_ms)

    def body_bytes(self, topic_id: int, partition: int) -> int:
        """Return the total size of the partition's batch bodies in this segment. Raises Corrupt."""
        slot = self._find(topic_id, partition)
        if slot is None:
            return 0
        return self._entry(slot)[7] or self._ask(slot, PartitionIndex.body_bytes)

    def _entry(self, slot: int) -> tuple[int, int, int, int, int, int, int, int]:
        """Return (topic id, partition, batches, first offset, next offset, position, crc, body bytes)."""
        return OFFSET_INDEX_DIRECTORY.unpack_from(self._directory, slot * OFFSET_INDEX_DIRECTORY.size)

    def _find(self, topic_id: int, partition: int) -> int | None:
        key: tuple[int, ...] = topic_id, partition
        last_key, slot = self._last_found
        if key != last_key:
            slot = bisect_left(
                range(self.partition_count), key, key=self._entry
            )  # an entry begins with its key
            if slot == self.partition_count or self._entry(slot)[:2] != key:
                return None
            self._last_found = key, slot
        return slot

    def _ask(self, slot: int, question: Callable[..., _Answer], *arguments: int) -> _Answer:
        """Call `question` on one partition's index. May raise CacheMiss if that needs a disk read."""
        if (copy := self._copies.get(slot)) is not None:
            return question(copy, *arguments)
        answer = partial(self._answer, slot, question, arguments)
        if self.loader is None:
            return answer(self._read)
        try:
            return answer(self._read_cached)
        except _NotCached:
            key = self._name, slot, question.__name__, arguments
            return self.loader.load(key, partial(answer, self._read))

    def _answer(
        self,
        slot: int,
        question: Callable[..., _Answer],
        arguments: Sequence[int],
        read: Callable[[int, int], bytes],
    ) -> _Answer:
        try:
            if slot not in self._tables:
                self._tables[slot] = self._verified_tables(slot, read)
            place = self._name, self._entry(slot)[5]
            return question(_MappedPartitionIndex(*self._tables[slot], place, read), *arguments)
        except Corrupt as corruption:
            if self._report is not None:
                self._report(corruption)
            raise

    def _read(self, position: int, size: int) -> bytes:
        if self._mapped_from is None:
            return bytes(self._data[position : position + size])
        file, start = self._mapped_from
        return read_exactly(file, self._name, start + position, size)

    def _read_cached(self, position: int, size: int) -> bytes:
        if self._mapped_from is None:
            return self._read(position, size)
        file, start = self._mapped_from
        data = file.pread_cached(size, start + position) if size <= _INLINE_BYTES else None
        if data is None:
            raise _NotCached
        return data

    def _verified_tables(
        self, slot: int, read: Callable[[int, int], bytes]
    ) -> tuple[PartitionIndex, array[int]]:
        _, _, count, first_offset, next_offset, position, crc, body_bytes = self._entry(slot)
        rows_end = position + count * OFFSET_INDEX_ROW.size
        end = rows_end
        if not self._has_holes:
            end += (next_offset - first_offset) * OFFSET_INDEX_ROW_NUMBER.size
        size = len(self._data)
        fits = position <= rows_end <= end <= size
        _require(
            fits,
            self._name,
            position,
            (
                f"a partition's offset index has an invalid byte range: {position} to {end}, with batch "
                f"metadata up to {rows_end}, in a file of {size} bytes"
            ),
        )
        rows, numbers = self._data[position:rows_end], self._data[rows_end:end]
        copied = memoryview(read(position, end - position))
        actual = crc32c(copied)
        _require(crc == actual, self._name, position, f"index crc: expected {crc:#010x}, got {actual:#010x}")
        tables = PartitionIndex(first_offset, rows, None if self._has_holes else numbers.cast("I"))
        copied, starts = copied[: len(rows)], range(0, len(rows), _BLOCK_BYTES)
        if count and body_bytes >= count * _LARGE_BATCH_BYTES:
            self._copies[slot] = _CopiedPartitionIndex(first_offset, bytes(copied))
        return tables, array("I", [crc32c(copied[start : start + _BLOCK_BYTES]) for start in starts])
