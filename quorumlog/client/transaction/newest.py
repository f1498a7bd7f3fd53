"""The condition `if_unchanged`: a record is still the newest of its key. No I/O."""

from __future__ import annotations

from typing import Any, TypeAlias

from quorumlog.client.base import arguments
from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.base.records import Record
from quorumlog.proto.service_pb2 import NewestRecord, TransactGuard

Newest: TypeAlias = Record[Any, Any] | RecordMetadata | None


def newest_guard(
    name: str, newest: object, topic: str, key: bytes | None, given_key: object
) -> TransactGuard:
    """Return the guard for the argument `name`. `given_key` is the key before it was serialized.

    Raises InvalidRequest.
    """
    if key is None:
        raise WrongType(f"{name}: a condition on a key's newest record requires `key`, got None")
    if newest is None:
        return TransactGuard(topic=topic, key=key, newest=NewestRecord())
    if not isinstance(newest, Record | RecordMetadata):
        expected = "a Record, the RecordMetadata of an append, or None if the key has no record"
        raise WrongType(f"{name}: expected {expected}, got {shown(newest)}")
    if newest.topic != topic:
        raise InvalidRequest(f"{name}: expected a record of the topic {topic}, got one of {newest.topic}")
    if isinstance(newest, Record) and _has_other_key(newest, key, given_key):
        problem = f"expected a record with the key {shown(key)}, got one with {shown(newest.key)}"
        raise InvalidRequest(f"{name}: {problem}")
    time_ms = newest.append_time_ms if isinstance(newest, Record) else newest.timestamp_ms
    expected_record = NewestRecord(
        partition=arguments.partition_number(newest.partition),
        offset=arguments.whole_number(f"{name}.offset", newest.offset, 0, arguments.OFFSET_MAX),
        append_time_ms=arguments.whole_number(f"{name}'s append time", time_ms, 0, arguments.INT64_MAX),
    )
    return TransactGuard(topic=topic, key=key, newest=expected_record)


def _has_other_key(record: Record[Any, Any], key: bytes, given_key: object) -> bool:
    if record.key is None or isinstance(record.key, bytes) or type(record.key) is type(given_key):
        return record.key not in (key, given_key)
    return False  # a deserializer has made it, so only the leader can tell
