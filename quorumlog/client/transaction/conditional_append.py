"""append() with `if_unchanged`: a transaction of one record, which raises the errors of any append."""

from __future__ import annotations

import time
from typing import Final

from quorumlog.client.base import arguments, errors
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.connection.connection import Connection
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.client.producer.partitioner import not_written
from quorumlog.client.transaction.commit import TransactionOptions, commit
from quorumlog.client.transaction.content import Content
from quorumlog.client.transaction.newest import newest_guard
from quorumlog.client.transaction.transaction import TransactorPool
from quorumlog.proto.protocol import RECORD_BYTES_MAX

_OPTIONS: Final = TransactionOptions()


def content_of(topic: str, record: ProducerRecord) -> Content:
    """Return a transaction of one record, without its guards. Raises InvalidRequest."""
    content = Content()
    content.add(topic, *_OPTIONS.checked(*record, time.time_ns() // 1_000_000))
    return content


def conditional_content(
    topic: str, record: ProducerRecord, if_unchanged: object, expected_end: int | None, topic_id: int | None
) -> Content:
    """Check the arguments of append(), in the caller's thread. Raises InvalidRequest."""
    if expected_end is not None or topic_id is not None:
        raise errors.InvalidRequest("if_unchanged: cannot be combined with `expected_end` or `topic_id`")
    content = content_of(arguments.topic_name(topic), record)
    topic, checked, _ = content.records[0]
    if checked.size > RECORD_BYTES_MAX:
        raise errors.RecordTooLarge(f"record too large: at most {RECORD_BYTES_MAX} bytes, got {checked.size}")
    content.expect_newest(newest_guard("if_unchanged", if_unchanged, topic, checked.key, record.key))
    return content


async def append_conditionally(
    connection: Connection, pool: TransactorPool, content: Content
) -> RecordMetadata:
    """Commit the record exactly once. Raises GuardFailed, DeliveryTimeout, InvalidRequest."""
    connection.check_usable()
    deadline = connection.deadline(connection.options.append_timeout_ms)
    async with pool.append_slots:  # those that hold them have earlier deadlines
        if deadline.is_over:
            raise not_written(errors.Timeout("timed out behind other conditional appends"))
        transactor = pool.take()
        try:
            return (await commit(connection, transactor, content, _OPTIONS, deadline)).records[0]
        except errors.DeliveryTimeout:
            raise
        except errors.OutcomeUnknown as error:
            raise errors.DeliveryTimeout(error.message, attempts=error.attempts) from error
        except errors.Unavailable as error:
            raise not_written(error) from error
        finally:
            if transactor.pending is None:
                pool.release(transactor)
