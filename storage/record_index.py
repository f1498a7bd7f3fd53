"""RecordIndex: finds a few records inside one large batch, so that a read need not load all of it.

The offset index leads from an offset to a batch, which can hold a MiB under one checksum. This index divides
the batch's records into *parts* of about 2 KiB. A body stores its records column by column, so a part is one
byte range in each column:

    body    | values                   | keys              | timestamp deltas |
    parts   |    0   |    1   |    2   |  0  |  1  |  2    | 0 | 1 | 2        |

For each boundary, the index has its position and the running crc32c of the column up to there. Any run of
parts is then verified by continuing the checksum from one boundary to the next. A Kafka batch has one column,
its records.

An index is derived from a body that has passed the batch's own checksum, and is never stored. It holds no
keys or values, so a redaction has nothing to erase here.

These batches have no index. A compressed or encrypted body can only be decoded whole. A merged one has at
most 64 KiB, and the append times of its records would take more memory than an index saves.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter, lt, sub
from typing import Any, Final, NamedTuple

from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED, BadBatch, ParsedBatch
from quorumlog.proto.batch_pb2 import CODEC_NONE, BatchBody
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.encode import read_varint, varint
from quorumlog.proto.kafka import records as kafka
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.format.offset_index import BatchRow

PART_BYTES: Final = 2048  # a part takes 12 to 40 bytes of memory, and decodes in a few microseconds
WHOLE_BYTES_MAX: Final = 16 * 1024  # up to here, a whole batch costs hardly more than a part
_PART_RECORDS_MAX: Final = 128  # decoding takes time for each record, however small
_PART_US: Final = 2  # to index one part of one column, besides its items
_ITEMS_PER_US: Final = 4
_OBJECT_BYTES: Final = 512  # Python's overhead for an index, and for each of its columns

# The columns of a BatchBody, in the order in which protobuf writes them.
_COLUMNS: Final = tuple(each for each in BatchBody.DESCRIPTOR.fields if each.name != "parts")
_LENGTH_DELIMITED: Final = 2  # the wire type of all of them
# These are packed: one tag and one length precede all their numbers. In the others, each item has its own.
_PACKED: Final = frozenset(("timestamp_deltas", "null_values", "null_keys", "offset_deltas"))
# These have items for only some records, and name those records by their position in the batch.
_BY_POSITION: Final = frozenset(("null_values", "null_keys", "headers"))


class _Column(NamedTuple):
    """Each array has an item for the start of every part, and one for the column's end."""

    name: str
    tag: bytes  # of a packed field; empty otherwise
    positions: array[int]  # in the body
    sums: array[int]


def may_be_indexed(row: BatchRow) -> bool:
    """Return whether a batch is worth an index, as far as its header tells."""
    return (
        row.body_size > WHOLE_BYTES_MAX
        and row.codec == CODEC_NONE
        and row.encoding != ENCODING_MERGED
        and not row.flags & ROW_ENCRYPTED
    )


class RecordIndex:
    """The parts of one batch. Fill it with one of the `add` methods; after that, any thread may use it."""

    __slots__ = ("_columns", "_first_deltas", "_kafka_head", "_part_records")

    def __init__(self, row: BatchRow) -> None:
        self._part_records = max(1, min(row.count * PART_BYTES // row.body_size, _PART_RECORDS_MAX))
        # The offset delta at which each part begins, followed by the batch's span.
        self._first_deltas = array("I")
        self._columns: list[_Column] = []
        self._kafka_head: kafka.Head | None = None

    @property
    def memory_bytes(self) -> int:
        """About how much memory the index takes."""
        arrays = 1 + 2 * len(self._columns)
        return _OBJECT_BYTES * (1 + len(self._columns)) + arrays * 4 * len(self._first_deltas)

    def add_columns(self, row: BatchRow, body: bytes, batch: ParsedBatch) -> Iterator[int]:
        """Index a native batch in steps, and yield the estimated duration of each in microseconds.

        Raises BadBatch if the batch is malformed, or is not laid out as protobuf libraries write it.
        """
        bounds = self._divide(row, batch.offset_deltas)
        position = 0
        for field in _COLUMNS:
            if not (items := getattr(batch.body, field.name)):
                continue
            tag = field.number << 3 | _LENGTH_DELIMITED
            counts = _item_counts(field.name, items, bounds)
            try:
                position = yield from self._add_column(field.name, tag, counts, body, position)
            except (IndexError, ValueError) as error:
                raise BadBatch(f"{field.name}: {error}") from error

    def _add_column(
        self, name: str, tag: int, counts: Iterable[int], body: bytes, position: int
    ) -> Generator[int, None, int]:
        """Index the column at `position`, whose parts have `counts` items. Return the position after it."""
        is_packed = name in _PACKED
        if is_packed:
            end = _after_fields(body, position, tag, 1)
            _, position = read_varint(body, position + 1)
        column = _Column(name, bytes([tag]) if is_packed else b"", array("I", [position]), array("I", [0]))
        for count in counts:
            if is_packed:
                position = _after_numbers(body, position, count)
            else:
                position = _after_fields(body, position, tag, count)
            _add_part(column, body, position)
            yield _PART_US + count // _ITEMS_PER_US
        if is_packed and position != end:
            raise ValueError("the numbers are not stored in one run")
        self._columns.append(column)
        return position

    def add_kafka_records(self, row: BatchRow, body: bytes, records: kafka.Records) -> Iterator[int]:
        """Like `add_columns`, for an uncompressed Kafka batch and the result of decoding it."""
        assert row.encoding == ENCODING_KAFKA, f"expected a Kafka batch, got encoding {row.encoding}"
        deltas = records.offset_deltas
        if len(deltas) != row.count or not all(map(lt, (-1, *deltas), (*deltas, row.span))):
            raise BadBatch("the records of a Kafka batch contradict its header")
        self._kafka_head = kafka.head_of(body)
        column = _Column("records", b"", array("I", [kafka.HEAD.size]), array("I", [0]))
        for end in self._divide(row, deltas)[1:]:
            _add_part(column, body, kafka.HEAD.size + records.ends[end - 1])
            yield _PART_US
        self._columns.append(column)

    def _divide(self, row: BatchRow, offset_deltas: Sequence[int]) -> list[int]:
        """Note the offsets of the parts. Return the position of each one's first record, and the count."""
        size = self._part_records
        self._first_deltas = array("I", [0, *offset_deltas[size::size], row.span])
        return [*range(0, row.count, size), row.count]

    def parts_with(self, offset_delta: int, count: int) -> range:
        """Return the parts that hold `count` records from an offset on, or as many as the batch has."""
        first = bisect_right(self._first_deltas, offset_delta) - 1
        # If records were removed, fewer than this may precede the offset in its part.
        skipped = min(offset_delta - self._first_deltas[first], self._part_records)
        needed = -(-(skipped + count) // self._part_records)
        return range(first, min(first + needed, len(self._first_deltas) - 1))

    def row_of(self, row: BatchRow, parts: range) -> BatchRow:
        """Describe a batch that has only these parts. Its body size is approximate until `read`."""
        first, end = parts.start, parts.stop
        count = min(end * self._part_records, row.count) - first * self._part_records
        size = sum([each.positions[end] - each.positions[first] for each in self._columns])
        # Records that store their offset deltas keep the base offset to which those are relative.
        has_deltas = self._kafka_head is not None or row.count < row.span
        shift = 0 if has_deltas else self._first_deltas[first]
        span = self._first_deltas[end] - shift
        return row.with_body(row.base_offset + shift, count, span, size, row.body_crc)

    def read(
        self, name: str, row: BatchRow, parts: range, read: Callable[[int, int], bytes]
    ) -> tuple[BatchRow, bytes]:
        """Read and verify some parts from the file `name`, and return them as a batch of their own.

        `row` is the result of `row_of`, and `read` takes a position in the file and a size. Raises Corrupt.
        """
        pieces = []
        has_positions = False
        for column in self._columns:
            begin, end = column.positions[parts.start], column.positions[parts.stop]
            # A batch without gaps must not have offset deltas, and the first parts may have no gap.
            if begin == end or (column.name == "offset_deltas" and row.count == row.span):
                continue
            data = read(row.position + begin, end - begin)
            expected, actual = column.sums[parts.stop], crc32c(data, column.sums[parts.start])
            if actual != expected or len(data) != end - begin:
                reason = f"crc of {column.name}: expected {expected:#010x}, got {actual:#010x}"
                raise Corrupt(name, row.position + begin, row.raft_index, reason)
            pieces.append(column.tag + varint(len(data)) + data if column.tag else data)
            has_positions = has_positions or column.name in _BY_POSITION
        if self._kafka_head is not None:
            pieces.insert(0, kafka.HEAD.pack(*self._kafka_head._replace(records=row.count)))
        body = b"".join(pieces)
        if has_positions and parts.start:
            body = _renumbered(body, parts.start * self._part_records)
        return row.with_body(row.base_offset, row.count, row.span, len(body), crc32c(body)), body


def _add_part(column: _Column, body: bytes, end: int) -> None:
    column.sums.append(crc32c(body[column.positions[-1] : end], column.sums[-1]))
    column.positions.append(end)


def _item_counts(name: str, items: Sequence[Any], bounds: Sequence[int]) -> Iterator[int]:
    """Yield how many items of a column each part has. Raises ValueError if they are out of order."""
    if name not in _BY_POSITION:
        yield from map(sub, bounds[1:], bounds)
        return
    numbers = map(attrgetter("position"), items) if name == "headers" else iter(items)
    number = next(numbers, None)
    for lowest, end in pairwise(bounds):
        count = 0
        while number is not None and lowest <= number < end:
            count, lowest, number = count + 1, number + 1, next(numbers, None)
        yield count
    if number is not None:
        raise ValueError("record positions must increase and be below the record count")


def _after_fields(body: bytes, position: int, tag: int, count: int) -> int:
    """Skip `count` length-delimited fields with this tag. Raises ValueError or IndexError otherwise."""
    for _ in range(count):
        if body[position] != tag:
            raise ValueError("the items are not stored in one run")
        if (size := body[position + 1]) < 0x80:
            position += 2 + size
        elif (high := body[position + 2]) < 0x80:  # read_varint() would take most of the time
            position += 3 + (size & 0x7F | high << 7)
        else:
            position = sum(read_varint(body, position + 1))
    return position


def _after_numbers(body: bytes, position: int, count: int) -> int:
    """Skip `count` varints. Raises IndexError."""
    for _ in range(count):
        while body[position] >= 0x80:
            position += 1
        position += 1
    return position


def _renumbered(body: bytes, first: int) -> bytes:
    """Return a body in which the record that was at position `first` is at position 0."""
    parsed = BatchBody.FromString(body)
    for nulls in (parsed.null_values, parsed.null_keys):
        nulls[:] = [each - first for each in nulls]
    for headers in parsed.headers:
        headers.position -= first
    return parsed.SerializeToString()
