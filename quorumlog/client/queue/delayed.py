"""Jobs that came through the topic for delayed ones, as the user knows them."""

from __future__ import annotations

from typing import Any

from quorumlog.client.base.records import Record
from quorumlog.proto.delays import EXPIRES_HEADER, PREFIX, TOPIC_HEADER


def as_sent(record: Record[Any, Any]) -> Record[Any, Any]:
    """Return a record under the name of the topic that it was sent to."""
    if not record.topic.startswith(PREFIX):
        return record
    sent_to = next((value.decode() for name, value in record.headers if name == TOPIC_HEADER), record.topic)
    headers = tuple(each for each in record.headers if each[0] != TOPIC_HEADER)
    return record._replace(topic=sent_to, headers=headers)


def is_too_late(record: Record[Any, Any], now_ms: int) -> bool:
    """Say whether the sender wants no one to do it any more."""
    return any(
        name == EXPIRES_HEADER and value.isdigit() and int(value) < now_ms for name, value in record.headers
    )
