"""Prepares records for sending: runs the user's serializers and adds tracing headers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, TypeAlias

from quorumlog.client.base.arguments import Headers, HeadersArgument, Timestamp
from quorumlog.client.base.records import K, V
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


def serialized(values: Sequence[Any], serializer: Callable[[Any], bytes] | None) -> Sequence[Any]:
    """Serialize a list of values. The serializer's exceptions propagate."""
    return values if serializer is None else [serializer(value) for value in values]


def preparation(
    key_serializer: Callable[[Any], bytes] | None,
    value_serializer: Callable[[Any], bytes] | None,
    inject: Prepare | None,
) -> Prepare | None:
    """Return a function that serializes a record and adds trace headers, or None if neither is needed."""
    if key_serializer is None and value_serializer is None:
        return inject
    return Preparation(key_serializer, value_serializer, inject)
