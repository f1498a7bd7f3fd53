"""Restores the original topic of delayed jobs, and checks the expiry of jobs."""

from __future__ import annotations

from typing import Any

from quorumlog.client.base.records import Record
from quorumlog.proto.delays import EXPIRES_HEADER, PREFIX, TOPIC_HEADER


def as_sent(record: Record[Any, Any]) -> Record[Any, Any]:
    """Return a record with the topic that it was originally sent to."""
    if not record.topic.startswith(PREFIX):
        return record
    sent_to = next((value.decode() for name, value in record.headers if name == TOPIC_HEADER), record.topic)
    headers = tuple(each for each in record.headers if each[0] != TOPIC_HEADER)
    return record._replace(topic=sent_to, headers=headers)


def is_too_late(record: Record[Any, Any], stored_in: str, now_ms: int) -> bool:
    """Return whether a job has expired at `now_ms`, in cluster time. `stored_in` is its actual topic.

    A delayed job's deadline is in cluster time. Any other job's is by the sender's clock, like its timestamp,
    so the append time shows that clock's offset.
    """
    if not stored_in.startswith(PREFIX):
        now_ms += record.timestamp_ms - record.append_time_ms
    return any(
        name == EXPIRES_HEADER and value.isdigit() and int(value) < now_ms for name, value in record.headers
    )
