"""The condition `if_unchanged`: a record is still the newest of its key. No I/O."""

from __future__ import annotations

from typing import Any, TypeAlias

from quorumlog.client.base import arguments
from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.base.records import Record
from quorumlog.client.base.table_entry import TableEntry, TopicEntry
from quorumlog.proto.service_pb2 import NewestRecord, TransactGuard

Newest: TypeAlias = Record[Any, Any] | RecordMetadata | TableEntry[Any] | None


def newest_guard(
    name: str, newest: object, topic: str, key: bytes | None, given_key: object
) -> TransactGuard:
    """Return the guard for the argument `name`. `given_key` is the key before it was serialized.

    Only the guard for a table's entry has a `topic_id`: an entry lacks the append time, which tells a record
    from one of a recreated topic. Raises InvalidRequest.
    """
    if key is None:
        raise WrongType(f"{name}: a condition on a key's newest record requires `key`, got None")
    if newest is None:
        return TransactGuard(topic=topic, key=key, newest=NewestRecord())
    if not isinstance(newest, Record | RecordMetadata | TableEntry):
        expected = (
            "a Record, a TableEntry, the RecordMetadata of a write, or None if the read returned nothing"
        )
        raise WrongType(f"{name}: expected {expected}, got {shown(newest)}")
    if isinstance(newest, TopicEntry) and not newest.topic:
        newest = TableEntry(*newest)
    if isinstance(newest, Record | RecordMetadata | TopicEntry) and newest.topic != topic:
        raise InvalidRequest(f"{name}: expected a record of the topic {topic}, got one of {newest.topic}")
    if isinstance(newest, Record | TopicEntry) and _has_other_key(newest, key, given_key):
        problem = f"expected a record with the key {shown(key)}, got one with {shown(newest.key)}"
        raise InvalidRequest(f"{name}: {problem}")
    expected_record = NewestRecord(
        partition=arguments.partition_number(newest.partition),
        offset=arguments.whole_number(f"{name}.offset", newest.offset, 0, arguments.OFFSET_MAX),
    )
    if not isinstance(newest, TableEntry):
        time_ms = newest.append_time_ms if isinstance(newest, Record) else newest.timestamp_ms
        expected_record.append_time_ms = arguments.whole_number(
            f"{name}'s append time", time_ms, 0, arguments.INT64_MAX
        )
    topic_id = newest.topic_id if isinstance(newest, TopicEntry) else 0
    return TransactGuard(topic=topic, topic_id=topic_id, key=key, newest=expected_record)


def _has_other_key(record: Record[Any, Any] | TopicEntry[Any], key: bytes, given_key: object) -> bool:
    if isinstance(record, TopicEntry):
        return record.key != key
    if record.key is None or isinstance(record.key, bytes) or type(record.key) is type(given_key):
        return record.key not in (key, given_key)
    return False  # a deserializer has made it, so only the leader can tell
