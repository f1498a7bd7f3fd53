"""The limits that hold for every field of every request, checked on its bytes before it is parsed.

Two bytes on the wire can become a hundred in memory, so a check after parsing comes too late. The limits
follow from the descriptors, and so cover new fields too. Most fields also have a lower limit of their own.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Final, NamedTuple, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message

from quorumlog.proto.protocol import MESSAGE_BYTES_MAX

FIELD_BYTES_MAX: Final = 64 << 10  # of a string, of bytes, or of packed numbers
FIELD_ELEMENTS_MAX: Final = FIELD_BYTES_MAX // 2  # of a repeated field; a cluster has 20,000 partitions
REQUEST_ELEMENTS_MAX: Final = 1 << 18  # of all repeated fields together
UNCHECKED_BYTES: Final = FIELD_BYTES_MAX  # a request of this size cannot exceed a limit

# Fields that only the limits of the whole request bound here.
UNLIMITED_FIELDS: Final = frozenset(
    f"quorumlog.v1.{name}"
    for name in (
        *("TopicBatch.body", "PackedBatches.bodies", "TransactGuard.key", "FailedJob.reason"),
        *("Record.value", "Record.key", "RecordHeader.value"),
        *("RedactRequest.records", "JobRanges.ranges", "MemberJoin.jobs"),
    )
)

_STEP_FIELDS: Final = 1_000  # about a millisecond
_VARINT, _FIXED64, _SIZED, _GROUP_START, _GROUP_END, _FIXED32 = range(6)  # protobuf's wire types
_FIXED_BYTES: Final = {_FIXED64: 8, _FIXED32: 4, _GROUP_START: 0, _GROUP_END: 0}
_STRINGS: Final = FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES


class LimitExceeded(ValueError):
    """A request exceeds a limit. The message names the field and the limit."""


class _Field(NamedTuple):
    name: str
    is_repeated: bool
    is_packed: bool = False
    bytes_max: int = MESSAGE_BYTES_MAX
    elements_max: int = FIELD_ELEMENTS_MAX
    message: Descriptor | None = None
    unchecked_bytes: int = 0  # that message need not be read if it is no larger


_UNKNOWN: Final = _Field("unknown fields", is_repeated=True)


def check_in_steps(kind: type[Message], raw: bytes) -> Iterator[None]:
    """Check a serialized request, and yield after each step. Raises LimitExceeded, DecodeError."""
    try:
        yield from _Check(raw).message(cast("Descriptor", kind.DESCRIPTOR), 0, len(raw))
    except IndexError:
        raise DecodeError("the message is truncated") from None


class _Check:
    def __init__(self, raw: bytes) -> None:
        self._raw = raw
        self._elements = 0
        self._fields = 0

    def message(self, kind: Descriptor, at: int, end: int) -> Iterator[None]:
        fields, counts = _fields_of(kind), dict[str, int]()
        while at < end:
            self._fields += 1
            if not self._fields % _STEP_FIELDS:
                yield
            tag, size, at = self._header(at)
            if at + size > end:
                raise DecodeError("the message is truncated")
            field = fields.get(tag >> 3, _UNKNOWN)
            count = counts[field.name] = counts.get(field.name, 0) + 1
            if size > field.bytes_max:
                raise LimitExceeded(f"{field.name}: expected at most {field.bytes_max} bytes, got {size}")
            if field.is_repeated or count > 1:  # the parser reads every occurrence of a singular field
                self._count(field, count, size)
            if field.message is not None and tag & 7 == _SIZED and size > field.unchecked_bytes:
                yield from self.message(field.message, at, at + size)
            at += size

    def _count(self, field: _Field, count: int, size: int) -> None:
        if count > field.elements_max:
            raise LimitExceeded(f"{field.name}: expected at most {field.elements_max} elements, got more")
        self._elements += max(1, size) if field.is_packed else 1
        if self._elements > REQUEST_ELEMENTS_MAX:
            raise LimitExceeded(
                f"{field.name}: expected at most {REQUEST_ELEMENTS_MAX} elements in all repeated fields "
                "of the request, got more"
            )

    def _header(self, at: int) -> tuple[int, int, int]:
        """Return a field's tag, and the size and position of its value. A varint is skipped."""
        tag, at = self._varint(at)
        wire_type = tag & 7
        if wire_type == _SIZED:
            size, at = self._varint(at)
            return tag, size, at
        if wire_type == _VARINT:
            return tag, 0, self._varint(at)[1]
        if wire_type not in _FIXED_BYTES:
            raise DecodeError(f"invalid wire type {wire_type}")
        return tag, _FIXED_BYTES[wire_type], at

    def _varint(self, at: int) -> tuple[int, int]:
        raw = self._raw
        if (number := raw[at]) < 0x80:
            return number, at + 1
        number &= 0x7F
        for shift in range(7, 70, 7):
            at += 1
            number |= (raw[at] & 0x7F) << shift
            if raw[at] < 0x80:
                return number, at + 1
        raise DecodeError("a varint exceeds 64 bits")


@cache
def _fields_of(kind: Descriptor) -> dict[int, _Field]:
    return {each.number: _field_of(each) for each in kind.fields}


def _field_of(field: FieldDescriptor) -> _Field:
    is_limited, message = field.full_name not in UNLIMITED_FIELDS, field.message_type
    return _Field(
        field.name,
        field.is_repeated,
        is_packed=field.is_repeated and not _has_objects(field),
        bytes_max=FIELD_BYTES_MAX if is_limited and message is None else MESSAGE_BYTES_MAX,
        elements_max=FIELD_ELEMENTS_MAX if is_limited else REQUEST_ELEMENTS_MAX,
        message=message,
        unchecked_bytes=UNCHECKED_BYTES if message is not None and _is_flat(message) else 0,
    )


def _has_objects(field: FieldDescriptor) -> bool:
    return field.message_type is not None or field.type in _STRINGS


def _is_flat(kind: Descriptor) -> bool:
    """Return whether a message has no list of messages or strings, which would multiply its size."""
    return all(
        not (each.is_repeated and _has_objects(each))
        and (each.message_type is None or _is_flat(each.message_type))
        for each in kind.fields
    )
