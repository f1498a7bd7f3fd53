"""View of a segment: maps the offsets of all partitions to the bytes of their batches.

A view has a row for every batch and, for every offset, the number of its row: finding a record is two
reads at computed places, however many there are. The row holds all that a BatchHeader does, so serving
needs no other read than that of the body. `ActiveView` grows in memory, bounded by the segment; when the
segment is sealed, `to_bytes` of it is the file which `SealedView` maps.

Both publish an offset only after its row is there. An ActiveView is used by one thread, and by another
only after it is frozen; a SealedView by any.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeAlias, TypeVar

from quorumlog.proto import batch_pb2
from quorumlog.proto.checksum import Buffer, crc32c, masked
from quorumlog.storage.errors import Damaged, UnknownVersion
from quorumlog.storage.format import (
    ROW_ENCRYPTED,
    SUM,
    VERSION,
    VIEW_DIRECTORY,
    VIEW_HEADER,
    VIEW_HEADER_BYTES,
    VIEW_MAGIC,
    VIEW_ROW,
    VIEW_ROW_NUMBER,
    VIEW_WITH_HOLES,
    VIEW_WITHOUT_STATE,
)

PartitionKey: TypeAlias = tuple[int, int]  # topic id, partition

_BODY_SIZE_COLUMN = 13  # of VIEW_ROW, in units of four bytes
_BLOCK_ROWS = 128  # of a mapped file, that share a checksum in memory
_BLOCK_BYTES = _BLOCK_ROWS * VIEW_ROW.size

_Answer = TypeVar("_Answer")


class BatchRow(NamedTuple):
    """One batch: the position of its body, and its header. Fields in the order of the file."""

    raft_index: int
    base_offset: int
    append_time_ms: int  # the leader's time in the entry
    first_timestamp_ms: int
    last_timestamp_ms: int
    producer_id: int
    position: int  # of the body, in the segment's .log
    body_size: int
    body_crc: int
    count: int  # type: ignore[assignment]  # tuple.count is of no use on a row
    span: int
    producer_epoch: int
    sequence: int
    encoding: int
    codec: int
    flags: int = 0  # see format.py

    @classmethod
    def of(
        cls,
        header: batch_pb2.BatchHeader,
        raft_index: int,
        base_offset: int,
        append_time_ms: int,
        position: int,
    ) -> BatchRow:
        """Return the row of a batch whose body stands at `position` of its segment's .log."""
        fields = (
            raft_index,
            base_offset,
            append_time_ms,
            header.first_timestamp_ms,
            header.last_timestamp_ms,
            header.producer_id,
            position,
            header.body_size,
            header.body_crc32c,
            header.count,
            header.span,
            header.producer_epoch,
            header.sequence,
            header.encoding,
            header.codec,
            ROW_ENCRYPTED if header.key_id else 0,
        )
        return tuple.__new__(cls, fields)

    def header(self) -> batch_pb2.BatchHeader:
        """Return the batch's header as its producer sent it (offset deltas of a cleaned one excepted)."""
        return batch_pb2.BatchHeader(
            encoding=self.encoding,
            codec=self.codec,  # type: ignore[arg-type]
            count=self.count,
            span=self.span,
            first_timestamp_ms=self.first_timestamp_ms,
            last_timestamp_ms=self.last_timestamp_ms,
            producer_id=self.producer_id,
            producer_epoch=self.producer_epoch,
            sequence=self.sequence,
            body_crc32c=self.body_crc,
            body_size=self.body_size,
        )

    @property
    def next_offset(self) -> int:
        """The offset after the batch."""
        return self.base_offset + self.span


class Tables:
    """One partition's part of a view: rows, and the row of every offset. Read alike wherever they stand."""

    __slots__ = ("first_offset", "numbers", "rows")

    def __init__(
        self, first_offset: int, rows: bytearray | memoryview, numbers: array[int] | memoryview | None
    ):
        self.first_offset = first_offset
        self.rows = rows  # VIEW_ROW.size bytes each
        # Of rows, by offset less first_offset; unsigned, four bytes each. None: there may be holes.
        self.numbers = numbers

    def select(self, offset: int, max_bytes: int, max_rows: int) -> list[BatchRow]:
        """Return the row that holds `offset` and those after it, within both limits but at least one.

        If there are holes, it may be the first row after `offset`, or there may be none.
        """
        if self.numbers is None:
            number = bisect_right(range(len(self.rows) // VIEW_ROW.size), offset, key=self._end)
        else:
            number = self.numbers[offset - self.first_offset]
        end = min(len(self.rows), (number + max_rows) * VIEW_ROW.size)
        selected: list[BatchRow] = []
        room = max_bytes
        for position in range(number * VIEW_ROW.size, end, VIEW_ROW.size):
            row = BatchRow._make(VIEW_ROW.unpack_from(self.rows, position))
            room -= row.body_size
            if room < 0 and selected:
                break
            selected.append(row)
        # A bisection is right if the rows on both sides of its result are.
        self._confirm(number - 1, number + len(selected))
        return selected

    def _confirm(self, first: int, last: int) -> None:
        """Raise Damaged if one of these rows has changed. Rows in memory do not."""

    def row(self, number: int) -> BatchRow:
        """Return a row by its number."""
        return BatchRow._make(VIEW_ROW.unpack_from(self.rows, number * VIEW_ROW.size))

    def _end(self, number: int) -> int:
        return self.row(number).next_offset

    def body_bytes(self) -> int:
        """Return the size of all bodies."""
        return sum(memoryview(self.rows).cast("I")[_BODY_SIZE_COLUMN :: VIEW_ROW.size // 4])

    def at_time(self, append_time_ms: int) -> BatchRow | None:
        """Return the first row appended at that time or later: append times never fall."""
        low, high = 0, len(self.rows) // VIEW_ROW.size
        if not high or self.row(high - 1).append_time_ms < append_time_ms:
            low = high
        while low < high:
            middle = (low + high) // 2
            if self.row(middle).append_time_ms < append_time_ms:
                low = middle + 1
            else:
                high = middle
        row = self.row(low) if low * VIEW_ROW.size < len(self.rows) else None
        self._confirm(low - 1, low)
        return row


class _MappedTables(Tables):
    """Tables in a file. The kernel may read a page again at any time, so each use checks its rows again."""

    __slots__ = ("_place", "_sums")

    def __init__(self, tables: Tables, verified_rows: bytes, place: tuple[str, int]) -> None:
        """`place`: name of the file, and position in it."""
        super().__init__(tables.first_offset, tables.rows, tables.numbers)
        self._place = place
        starts = range(0, len(verified_rows), _BLOCK_BYTES)
        self._sums = array("I", [crc32c(verified_rows[start : start + _BLOCK_BYTES]) for start in starts])

    def _confirm(self, first: int, last: int) -> None:
        for block in range(max(first, 0) // _BLOCK_ROWS, min(last // _BLOCK_ROWS + 1, len(self._sums))):
            actual = crc32c(self.rows[block * _BLOCK_BYTES : (block + 1) * _BLOCK_BYTES])
            _require(actual == self._sums[block], *self._place, "tables: changed since they were verified")


class ActiveView:
    """The view of a segment that is still being applied.

    - A partition's rows are contiguous: each begins at the offset where the one before ends.
    - Append times never fall.
    - Memory: 80 bytes a batch and 4 a record.
    """

    def __init__(self, base: int) -> None:
        self.base = base  # of the segment
        self.first_append_time_ms = 0
        self.last_append_time_ms = 0
        self._next_offsets: dict[PartitionKey, int] = {}
        self._tables: dict[PartitionKey, Tables] = {}  # made when a partition gets its first row
        self._is_empty = True
        self.is_before_state = True  # the next segment begins with one

    def following(self, base: int) -> ActiveView:
        """Return the empty view of the segment after this one, which begins at `base`."""
        view = ActiveView(base)
        view._next_offsets = self._next_offsets.copy()
        return view

    def ensure(self, topic_id: int, partition: int, next_offset: int = 0) -> None:
        """Add a partition that begins at `next_offset`, unless it is known."""
        self._next_offsets.setdefault((topic_id, partition), next_offset)

    def remove_topic(self, topic_id: int) -> None:
        """Forget a deleted topic's partitions. Looks at all partitions."""
        for key in [key for key in self._next_offsets if key[0] == topic_id]:
            del self._next_offsets[key]
            self._tables.pop(key, None)

    def add(self, topic_id: int, partition: int, row: BatchRow) -> None:
        """Publish a batch: it must continue its partition, which `ensure` has made known."""
        key = topic_id, partition
        assert row.base_offset == self._next_offsets[key], (
            f"topic {topic_id}, partition {partition}: expected offset {self._next_offsets[key]}, got {row}"
        )
        tables = self._tables.get(key)
        if tables is None:
            tables = self._tables[key] = Tables(row.base_offset, bytearray(), array("I"))
        number = len(tables.rows) // VIEW_ROW.size
        tables.rows += VIEW_ROW.pack(*row)  # type: ignore[operator]
        tables.numbers.frombytes(VIEW_ROW_NUMBER.pack(number) * row.span)  # type: ignore[union-attr]
        self._next_offsets[key] = row.base_offset + row.span
        if self._is_empty:
            self._is_empty = False
            self.first_append_time_ms = row.append_time_ms
        assert row.append_time_ms >= self.last_append_time_ms or not self.last_append_time_ms
        self.last_append_time_ms = row.append_time_ms

    def partitions(self) -> Iterator[tuple[PartitionKey, int]]:
        """Yield each partition that exists with its next offset, in no order."""
        yield from self._next_offsets.items()

    def first_offset(self, topic_id: int, partition: int) -> int | None:
        """Return where the partition's part in this segment begins; None if it does not exist."""
        tables = self._tables.get((topic_id, partition))
        return tables.first_offset if tables else self._next_offsets.get((topic_id, partition))

    def next_offset(self, topic_id: int, partition: int) -> int | None:
        """Return the offset that the partition's next record gets; None if it does not exist."""
        return self._next_offsets.get((topic_id, partition))

    def rows(
        self, topic_id: int, partition: int, offset: int, max_bytes: int, max_rows: int
    ) -> list[BatchRow]:
        """Return the batches from the one that holds `offset` on; none if it is not in this view.

        `max_bytes` limits the bodies together, but at least one batch is returned.
        """
        tables = self._tables.get((topic_id, partition))
        if tables is None or not tables.first_offset <= offset < self._next_offsets[topic_id, partition]:
            return []
        return tables.select(offset, max_bytes, max_rows)

    def row_at_time(self, topic_id: int, partition: int, append_time_ms: int) -> BatchRow | None:
        """Return the first batch appended at that time or later."""
        tables = self._tables.get((topic_id, partition))
        return tables.at_time(append_time_ms) if tables else None

    def body_bytes(self, topic_id: int, partition: int) -> int:
        """Return the size of the partition's bodies in this segment."""
        tables = self._tables.get((topic_id, partition))
        return tables.body_bytes() if tables else 0

    def to_bytes(self, next_base: int) -> bytes:
        """Return the bytes of the file; `next_base` is the base of the segment that follows."""
        parts = [(key, self._next_offsets[key], self._tables.get(key)) for key in sorted(self._next_offsets)]
        flags = 0 if self.is_before_state else VIEW_WITHOUT_STATE
        times = self.first_append_time_ms, self.last_append_time_ms
        return encode_view((self.base, next_base), times, flags, parts)


def as_of_first_release(view: bytes) -> bytes:
    """Return a view's file as the first release wrote it: without flags, and without the sizes of bodies."""
    magic, version, _, *middle, count, _, last = VIEW_HEADER.unpack_from(view)
    end = VIEW_HEADER_BYTES + VIEW_DIRECTORY.size * count
    entries = VIEW_DIRECTORY.iter_unpack(view[VIEW_HEADER_BYTES:end])
    directory = b"".join(VIEW_DIRECTORY.pack(*entry[:-1], 0) for entry in entries)
    header = VIEW_HEADER.pack(magic, version, 0, *middle, count, crc32c(directory), last)
    return b"".join((header, SUM.pack(masked(crc32c(header))), directory, view[end:]))


def encode_view(
    bases: tuple[int, int],
    times: tuple[int, int],
    flags: int,
    parts: Sequence[tuple[PartitionKey, int, Tables | None]],
) -> bytes:
    """Return the bytes of a view's file.

    `bases`: of the segment and of the next one; `times`: of the first and of the last append. `parts`: each
    partition, ascending, with its next offset, and its tables if it has rows.
    """
    position = VIEW_HEADER_BYTES + VIEW_DIRECTORY.size * len(parts)
    directory = []
    pieces: list[bytes] = []
    for key, next_offset, tables in parts:
        piece = bytes(tables.rows) if tables else b""
        if tables and tables.numbers is not None:
            piece += tables.numbers.tobytes()
        directory.append(
            VIEW_DIRECTORY.pack(
                *key,
                len(tables.rows) // VIEW_ROW.size if tables else 0,
                tables.first_offset if tables else next_offset,
                next_offset,
                position,
                crc32c(piece),
                tables.body_bytes() if tables else 0,
            )
        )
        pieces.append(piece)
        position += len(piece)
    directory_bytes = b"".join(directory)
    header = VIEW_HEADER.pack(
        VIEW_MAGIC,
        VERSION,
        flags,
        VIEW_HEADER_BYTES,
        *bases,
        *times,
        position,
        len(parts),
        crc32c(directory_bytes),
        0,
    )
    return b"".join([header, SUM.pack(masked(crc32c(header))), directory_bytes, *pieces])


class ViewHeader(NamedTuple):
    """The header of a view's file."""

    base: int
    next_base: int
    first_append_time_ms: int
    last_append_time_ms: int
    partitions: int
    directory_crc: int
    flags: int

    @classmethod
    def decode(cls, data: Buffer, size: int, name: str) -> ViewHeader:
        """Read the first bytes of a file of that name and size. Raises Damaged or UnknownVersion."""
        found = min(size, len(data))
        _require(found >= VIEW_HEADER_BYTES, name, 0, f"size: at least {VIEW_HEADER_BYTES}, got {found}")
        magic, version, flags, _, base, next_base, first, last, stated, count, crc, _ = (
            VIEW_HEADER.unpack_from(data)
        )
        _require(magic == VIEW_MAGIC, name, 0, f"magic: expected {VIEW_MAGIC!r}, got {magic!r}")
        (header_sum,) = SUM.unpack_from(data, VIEW_HEADER.size)
        actual = masked(crc32c(data[: VIEW_HEADER.size]))
        _require(header_sum == actual, name, 0, f"header crc: {header_sum:#010x} stated, got {actual:#010x}")
        if version != VERSION:
            raise UnknownVersion(f"{name}: version: expected {VERSION}, got {version}")
        _require(stated == size, name, 0, f"size: {stated} stated, got {size}")
        return cls(base, next_base, first, last, count, crc, flags)

    def check_directory(self, directory: Buffer, name: str) -> None:
        """Check the directory, which follows. Raises Damaged."""
        crc, actual = self.directory_crc, crc32c(directory)
        reason = f"directory crc: {crc:#010x} stated, got {actual:#010x}"
        _require(crc == actual, name, VIEW_HEADER_BYTES, reason)


def _require(holds: bool, name: str, position: int, reason: str) -> None:
    if not holds:
        raise Damaged(name, position, None, reason)


class SealedView:
    """The view of a sealed segment, mapped from its file. Checksums are verified before any content is used.

    The header and the directory are verified when it is opened, and kept in memory: retention decides by them
    what all nodes drop. A partition's tables are verified when they are first read, and rows at each use.
    """

    def __init__(self, data: memoryview, name: str, report: Callable[[Damaged], None] | None = None) -> None:
        """Read the file's bytes; `name` is its name. Raises Damaged or UnknownVersion.

        `report` gets damage that is found later.
        """
        self._report = report
        self._data = data.toreadonly()
        self._name = name
        self._tables: dict[int, Tables] = {}  # verified, by position in the directory
        self._read_header()

    def _read_header(self) -> None:
        header = ViewHeader.decode(self._data[:VIEW_HEADER_BYTES], len(self._data), self._name)
        end = VIEW_HEADER_BYTES + header.partitions * VIEW_DIRECTORY.size
        size = len(self._data)
        _require(end <= size, self._name, VIEW_HEADER_BYTES, f"directory: ends at {end} of {size}")
        self._directory = bytes(self._data[VIEW_HEADER_BYTES:end])
        header.check_directory(self._directory, self._name)
        self.base = header.base
        self.next_base = header.next_base
        self.first_append_time_ms = header.first_append_time_ms
        self.last_append_time_ms = header.last_append_time_ms
        self._count = header.partitions
        self.is_before_state = not header.flags & VIEW_WITHOUT_STATE
        self._has_holes = bool(header.flags & VIEW_WITH_HOLES)

    @property
    def size_bytes(self) -> int:
        """The size of the file."""
        return len(self._data)

    def partitions(self) -> Iterator[tuple[PartitionKey, int]]:
        """Yield each partition that existed with its next offset, ascending."""
        for slot in range(self._count):
            topic_id, partition, _, _, next_offset, _, _, _ = self._entry(slot)
            yield (topic_id, partition), next_offset

    def ends(self) -> Iterator[tuple[PartitionKey, int, int]]:
        """Yield each partition with records here, the offset after them, and their size. Raises Damaged."""
        for slot in range(self._count):
            topic_id, partition, rows, _, next_offset, _, _, size = self._entry(slot)
            if rows:
                yield (topic_id, partition), next_offset, size or self._ask(slot, Tables.body_bytes)

    def first_offset(self, topic_id: int, partition: int) -> int | None:
        """Return where the partition's part in this segment begins; None if it did not exist."""
        slot = self._find(topic_id, partition)
        return None if slot is None else self._entry(slot)[3]

    def next_offset(self, topic_id: int, partition: int) -> int | None:
        """Return the offset after the partition's last record here; None if it did not exist."""
        slot = self._find(topic_id, partition)
        return None if slot is None else self._entry(slot)[4]

    def rows(
        self, topic_id: int, partition: int, offset: int, max_bytes: int, max_rows: int
    ) -> list[BatchRow]:
        """Return the batches from the one that holds `offset` on; none if it is not in this view.

        `max_bytes` limits the bodies together, but at least one batch is returned. Raises Damaged.
        """
        slot = self._find(topic_id, partition)
        if slot is None:
            return []
        entry = self._entry(slot)
        if not entry[3] <= offset < entry[4]:
            return []

        def select(tables: Tables) -> list[BatchRow]:
            found = tables.select(offset, max_bytes, max_rows)
            if not self._has_holes and not (found and found[0].base_offset <= offset < found[0].next_offset):
                raise Damaged(self._name, entry[5], None, f"tables: no row for offset {offset}")
            return found

        return self._ask(slot, select)

    def row_at_time(self, topic_id: int, partition: int, append_time_ms: int) -> BatchRow | None:
        """Return the first batch appended at that time or later. Raises Damaged."""
        slot = self._find(topic_id, partition)
        return None if slot is None else self._ask(slot, lambda tables: tables.at_time(append_time_ms))

    def body_bytes(self, topic_id: int, partition: int) -> int:
        """Return the size of the partition's bodies in this segment. Raises Damaged."""
        slot = self._find(topic_id, partition)
        if slot is None:
            return 0
        return self._entry(slot)[7] or self._ask(slot, Tables.body_bytes)

    def _entry(self, slot: int) -> tuple[int, int, int, int, int, int, int, int]:
        """Topic id, partition, rows, first and next offset, position and crc of the tables, body bytes."""
        return VIEW_DIRECTORY.unpack_from(self._directory, slot * VIEW_DIRECTORY.size)

    def _find(self, topic_id: int, partition: int) -> int | None:
        low, high = 0, self._count
        while low < high:
            middle = (low + high) // 2
            if self._entry(middle)[:2] < (topic_id, partition):
                low = middle + 1
            else:
                high = middle
        return low if low < self._count and self._entry(low)[:2] == (topic_id, partition) else None

    def _ask(self, slot: int, question: Callable[[Tables], _Answer]) -> _Answer:
        """Read a partition's tables, and report damage."""
        try:
            if slot not in self._tables:
                self._tables[slot] = self._verified_tables(slot)
            return question(self._tables[slot])
        except Damaged as damage:
            if self._report is not None:
                self._report(damage)
            raise

    def _verified_tables(self, slot: int) -> Tables:
        _, _, count, first_offset, next_offset, position, crc, _ = self._entry(slot)
        rows_end = position + count * VIEW_ROW.size
        end = rows_end
        if not self._has_holes:
            end += (next_offset - first_offset) * VIEW_ROW_NUMBER.size
        size = len(self._data)
        fits = position <= rows_end <= end <= size
        _require(fits, self._name, position, f"tables: {position} to {rows_end} to {end} of {size}")
        rows, numbers = self._data[position:rows_end], self._data[rows_end:end]
        copied = bytes(rows)
        actual = crc32c(numbers, crc32c(copied))
        _require(crc == actual, self._name, position, f"tables crc: {crc:#010x} stated, got {actual:#010x}")
        tables = Tables(first_offset, rows, None if self._has_holes else numbers.cast("I"))
        return _MappedTables(tables, copied, (self._name, position))
