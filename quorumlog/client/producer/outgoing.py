"""Prepares records for sending: validates them, runs the user's serializers and adds tracing headers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, TypeAlias

from quorumlog.client.base import arguments, errors
from quorumlog.client.base.arguments import Headers, HeadersArgument, Timestamp
from quorumlog.client.base.records import K, V
from quorumlog.client.producer.batch import contents_of
from quorumlog.client.tracing.activation import Prepare

# Value, key, headers, partition and timestamp, checked. A plain tuple: one is made for each record. The last
# two are None if they are chosen when the record is accepted.
CheckedRecord: TypeAlias = tuple[bytes | None, bytes | None, Headers, int | None, int | None]


class ProducerRecord(NamedTuple, Generic[K, V]):
    """A record for send_records(). Its fields are the arguments of send() with the same names."""

    value: V | None = None
    key: K | None = None
    headers: HeadersArgument = None
    partition: int | None = None
    timestamp_ms: Timestamp | None = None


class ExpectedEnd(NamedTuple):
    """The condition of a send: the offset that the record must get, and its topic's id, or 0 for any."""

    offset: int
    topic_id: int


@dataclass(frozen=True, slots=True)
class Preparation:
    """Serializes a record's value and key, and adds the tracing headers."""

    key_serializer: Callable[[Any], bytes] | None
    value_serializer: Callable[[Any], bytes] | None
    inject: Prepare | None

    def __call__(self, value: Any, key: Any, headers: HeadersArgument) -> tuple[Any, Any, HeadersArgument]:
        """Return the value, key and headers to send. A serializer's exceptions propagate."""
        if value is not None and self.value_serializer is not None:
            value = self.value_serializer(value)
        if key is not None and self.key_serializer is not None:
            key = self.key_serializer(key)
        return (value, key, headers) if self.inject is None else self.inject(value, key, headers)


def preparation(
    key_serializer: Callable[[Any], bytes] | None,
    value_serializer: Callable[[Any], bytes] | None,
    inject: Prepare | None,
) -> Prepare | None:
    """Return a function that serializes a record and adds trace headers, or None if neither is needed."""
    if key_serializer is None and value_serializer is None:
        return inject
    return Preparation(key_serializer, value_serializer, inject)


class RecordChecks:
    """Serializes and validates records before they are accepted, in the caller's thread."""

    def __init__(self, prepare: Prepare | None, value_serializer: Callable[[Any], bytes] | None) -> None:
        self._prepare = prepare
        self._value_serializer = value_serializer

    def record(
        self, value: Any, key: Any, headers: HeadersArgument, partition: Any, timestamp_ms: Any
    ) -> CheckedRecord:
        """Check the arguments of send() or submit()."""
        if self._prepare is not None:
            value, key, headers = self._prepare(value, key, headers)
        if type(value) is not bytes:
            value = arguments.content("value", value)
        if key is not None and type(key) is not bytes:
            key = arguments.content("key", key)
        pairs = arguments.header_pairs(headers) if headers else ()
        if partition is not None:
            partition = arguments.partition_number(partition)
        if timestamp_ms is not None:
            timestamp_ms = arguments.timestamp_ms(timestamp_ms)
        return value, key, pairs, partition, timestamp_ms

    def records(self, records: Iterable[ProducerRecord[Any, Any]]) -> list[CheckedRecord]:
        """Check the argument of send_records()."""
        arguments.refuse_table("records", records)
        return [self.record(*_fields(record)) for record in records]

    def values(self, values: Sequence[Any]) -> Sequence[bytes]:
        """Check the argument of send_many()."""
        arguments.refuse_table("values", values)
        serializer = self._value_serializer
        return contents_of(values if serializer is None else [serializer(value) for value in values])


def checked_end(expected_end: int | None, partition: int | None, topic_id: int | None) -> ExpectedEnd | None:
    """Validate the condition of send(), if it has one. Raises InvalidRequest."""
    if expected_end is None:
        if topic_id is not None:
            raise errors.InvalidRequest("topic_id: requires `expected_end`")
        return None
    if partition is None:
        raise errors.InvalidRequest("expected_end: requires `partition`")
    offset = arguments.whole_number("expected_end", expected_end, 0, arguments.OFFSET_MAX)
    return ExpectedEnd(offset, arguments.topic_id(topic_id))


def _fields(record: object) -> ProducerRecord[Any, Any]:
    """Convert a tuple to a ProducerRecord. Raises WrongType for any other value."""
    if not isinstance(record, tuple) or len(record) > len(ProducerRecord._fields):
        raise errors.WrongType(f"records: expected ProducerRecord, got {type(record).__name__}")
    return ProducerRecord(*record)
