"""Decodes requests. Every length is checked against the remaining bytes before anything is allocated.

No handler needs a tagged field, so all are skipped. A null in a non-nullable array field is read as empty.

An array of structs becomes a list of dictionaries. The exception is a Fetch's partitions, which a consumer
lists anew for every few records: they become one dictionary with a column for each field.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Callable
from functools import cache, partial
from itertools import groupby
from typing import Any, Final, TypeAlias

from quorumlog.node.kafka.codec.schema import Field, Fields, fields_of

ELEMENTS_MAX: Final = 100_000  # array elements and tags per request; a cluster has at most 20,000 partitions
ELEMENT_BYTES: Final = 256  # the memory of an array element once it is parsed
_ROW_BYTES: Final = 40  # that of one that is read into columns
_STRING_BYTES_MAX: Final = 32_767
_FIXED: Final = {
    "bool": "?",
    "int8": "b",
    "int16": "h",
    "int32": "i",
    "int64": "q",
    "timedelta_i32": "i",
    "timedelta_i64": "q",
    "uuid": "16s",
}
_COLUMNAR_STRUCT: Final = "FetchPartition"
_INT16, _INT32 = struct.Struct(">h"), struct.Struct(">i")


class BadRequest(ValueError):
    """The request is malformed or unsupported. As in Kafka, the connection is closed."""


class Cursor:
    """Reads the fields of a Kafka request in sequence. All methods raise BadRequest on malformed input."""

    __slots__ = ("at", "data", "elements", "elements_max", "rows")

    def __init__(self, data: bytes, at: int = 0) -> None:
        self.data = data
        self.at = at
        self.elements = 0
        self.rows = 0  # the elements that were read as columns, which takes next to no time
        self.elements_max = ELEMENTS_MAX  # not counting those

    @property
    def parsed_bytes(self) -> int:
        """The memory of the array elements that were read."""
        return (self.elements - self.rows) * ELEMENT_BYTES + self.rows * _ROW_BYTES

    def unpack(self, layout: struct.Struct) -> tuple[Any, ...]:
        """Read numbers of a fixed size."""
        return layout.unpack_from(self.data, self._skip(layout.size))

    def varint(self) -> int:
        """Read an unsigned number of at most five bytes."""
        data, at = self.data, self.at
        if at + 1 < len(data):  # nearly all have one or two bytes
            if (low := data[at]) < 0x80:
                self.at = at + 1
                return low
            if (high := data[at + 1]) < 0x80:
                self.at = at + 2
                return low - 0x80 + high * 0x80
        number = 0
        for shift in range(0, 35, 7):
            byte = self.data[self._skip(1)]
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise BadRequest("a varint exceeds 32 bits")

    def string(self, is_flexible: bool, is_nullable: bool = True) -> str | None:
        size = self.varint() - 1 if is_flexible else self.unpack(_INT16)[0]
        if size < 0:
            return None if is_nullable else ""
        if size > _STRING_BYTES_MAX:
            raise BadRequest(f"request string too long: at most {_STRING_BYTES_MAX} bytes, got {size}")
        try:
            return self.data[self._skip(size) : self.at].decode()
        except UnicodeDecodeError:
            raise BadRequest("a string is not UTF-8") from None

    def view(self, is_flexible: bool) -> memoryview:
        """Read a length-prefixed byte string without copying it. A null value is returned as empty."""
        size = self.length(is_flexible)
        return memoryview(self.data)[self._skip(size if size > 0 else 0) : self.at]

    def array(self, is_flexible: bool, is_nullable: bool, read: _Read) -> list[Any] | None:
        count = self.length(is_flexible)
        if count < 0:
            return None if is_nullable else []
        self._count(count)
        return [read(self) for _ in range(count)]

    def columns(self, is_flexible: bool, layout: struct.Struct) -> list[tuple[Any, ...]]:
        """Read an array of structs that have only the numbers of `layout`. Return a tuple for each field."""
        count = max(0, self.length(is_flexible))
        self.rows += count
        self._count(count)
        start, row_bytes = self.at, layout.size + is_flexible
        data = self.data[self._skip(count * row_bytes) : self.at]
        if not is_flexible:
            return list(zip(*layout.iter_unpack(data), strict=True))
        if not any(data[layout.size :: row_bytes]):  # no struct has tagged fields
            return list(zip(*struct.iter_unpack(f"{layout.format}x", data), strict=True))
        self.at, self.rows, rows = start, self.rows - count, []
        self._count(0)
        for _ in range(count):
            rows.append(self.unpack(layout))
            self.skip_tags()
        return list(zip(*rows, strict=True))

    def count(self, is_flexible: bool) -> int:
        """Read and check the length of an array whose elements the caller reads. A null one is empty."""
        count: int = self.varint() - 1 if is_flexible else self.unpack(_INT32)[0]
        if count < 0:
            return 0
        self._count(count)
        return count

    def skip_tags(self) -> None:
        """Skip the tagged fields at the end of a struct."""
        if self.at < len(self.data) and not self.data[self.at]:  # nearly always, there are none
            self.at += 1
        elif count := self.varint():
            self._count(count)
            for _ in range(count):
                self.varint()
                self._skip(self.varint())

    def length(self, is_flexible: bool) -> int:
        """Read the length of an array or a byte string. It is negative for null, and not yet checked."""
        length: int = self.varint() - 1 if is_flexible else self.unpack(_INT32)[0]
        return length

    def _count(self, count: int) -> None:
        self.elements += count
        is_too_many = self.elements > ELEMENTS_MAX or self.elements - self.rows > self.elements_max
        if is_too_many or count > len(self.data) - self.at:
            raise BadRequest(
                f"array length {count} exceeds the request's size or its limit of {ELEMENTS_MAX} elements"
            )

    def _skip(self, size: int) -> int:
        at = self.at
        if at + size > len(self.data):
            raise BadRequest(f"truncated request: {size} bytes needed at position {at} of {len(self.data)}")
        self.at = at + size
        return at


_Read: TypeAlias = Callable[[Cursor], Any]


@cache
def reader_of(kind: Any) -> Callable[[Cursor], Fields]:
    """Return the function that reads a message or struct of this class."""
    is_flexible: bool = kind.__flexible__
    steps: list[tuple[list[str], struct.Struct | _Read]] = []  # adjacent numbers are read in one step
    untagged = [each for each in fields_of(kind).values() if not each.is_tagged]
    for is_fixed, run in groupby(untagged, lambda each: each.kafka_type in _FIXED and not each.is_array):
        fields = list(run)
        if is_fixed:
            layout = struct.Struct(">" + "".join(_FIXED[each.kafka_type] for each in fields))
            steps.append(([each.name for each in fields], layout))
        else:
            steps += [([each.name], _field_reader(each, is_flexible)) for each in fields]

    def read(cursor: Cursor) -> Fields:
        found: Fields = {}
        for names, step in steps:
            if isinstance(step, struct.Struct):
                found.update(zip(names, cursor.unpack(step), strict=True))
            else:
                found[names[0]] = step(cursor)
        if is_flexible:
            cursor.skip_tags()
        return found

    return read


def _field_reader(field: Field, is_flexible: bool) -> _Read:
    if field.struct is not None and field.struct.__name__ == _COLUMNAR_STRUCT:
        return _columns_reader(field.struct, is_flexible)
    item = _item_reader(field, is_flexible)
    if field.is_array:
        return partial(Cursor.array, is_flexible=is_flexible, is_nullable=field.is_nullable, read=item)
    if field.struct is not None and field.is_nullable:
        marker = struct.Struct(">b")
        return lambda cursor: item(cursor) if cursor.unpack(marker)[0] >= 0 else None
    return item


def _columns_reader(kind: Any, is_flexible: bool) -> _Read:
    codes = {name: _FIXED[each.kafka_type] for name, each in fields_of(kind).items() if not each.is_tagged}
    layout, empty = struct.Struct(">" + "".join(codes.values())), [()] * len(codes)

    def read(cursor: Cursor) -> Fields:
        # A long poll keeps its columns, and a tuple of numbers takes several times the memory of an array.
        columns = map(array, codes.values(), cursor.columns(is_flexible, layout) or empty)
        return dict(zip(codes, columns, strict=True))

    return read


def _item_reader(field: Field, is_flexible: bool) -> _Read:
    if field.struct is not None:
        return reader_of(field.struct)
    if field.kafka_type == "string":
        is_nullable = field.is_nullable and not field.is_array
        return lambda cursor: cursor.string(is_flexible, is_nullable)
    if field.kafka_type == "records":
        return lambda cursor: cursor.view(is_flexible)
    if field.kafka_type == "bytes":
        return lambda cursor: bytes(cursor.view(is_flexible))
    layout = struct.Struct(">" + _FIXED[field.kafka_type])
    return lambda cursor: cursor.unpack(layout)[0]
