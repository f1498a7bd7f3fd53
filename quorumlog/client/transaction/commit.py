"""Commits a transaction: chooses the partitions of its records, encodes them, and sends the request."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

from quorumlog.client.base import arguments
from quorumlog.client.base.arguments import Headers
from quorumlog.client.base.errors import (
    EncodingFailed,
    GuardFailed,
    OutOfSequence,
    RecordTooLarge,
    TopicReplaced,
    UnknownPartition,
    UnknownTopic,
)
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.base.unknown_offset import UNKNOWN_OFFSET
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.layout import Layout
from quorumlog.client.producer.core import POLICY_NAMES
from quorumlog.client.producer.options import CODECS, ProducerOptions
from quorumlog.client.producer.outgoing import preparation
from quorumlog.client.producer.partitioner import PartitionChoice, Partitioner
from quorumlog.client.tracing.activation import trace_injector
from quorumlog.client.transaction.content import Content
from quorumlog.client.transaction.transactor import Attempt, Conditions, Transactor
from quorumlog.proto.batch import BatchTooLarge
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.token import Token


@dataclass(frozen=True, slots=True)
class TransactionResult:
    """The result of a committed transaction."""

    #: In send order. After a lost response, an offset is an UnknownOffset if the leader no longer knows it.
    records: tuple[RecordMetadata, ...]
    token: Token  #: Any client that passes this as `after=` sees the whole transaction.
    duplicate: bool  #: Whether this is the response to a retry of a transaction that had already committed.


@dataclass(frozen=True, slots=True)
class TransactionOptions:
    """The encoding options of transactions, with the same names as a producer's."""

    compression_type: str | None = None
    partitioner: Partitioner | None = None
    key_serializer: Callable[[Any], bytes] | None = None
    value_serializer: Callable[[Any], bytes] | None = None

    def __post_init__(self) -> None:
        ProducerOptions(  # has the checks
            compression_type=self.compression_type,
            partitioner=self.partitioner,
            key_serializer=self.key_serializer,
            value_serializer=self.value_serializer,
        )

    def checked(
        self, value: Any, key: Any, headers: Any, partition: Any, timestamp_ms: Any, now_ms: int
    ) -> tuple[bytes | None, bytes | None, Headers, int | None, int]:
        """Validate and serialize a record into (value, key, headers, partition, timestamp)."""
        prepare = preparation(self.key_serializer, self.value_serializer, trace_injector())
        if prepare is not None:
            value, key, headers = prepare(value, key, headers)
        return (
            arguments.content("value", value),
            arguments.content("key", key),
            arguments.header_pairs(headers),
            None if partition is None else arguments.partition_number(partition),
            now_ms if timestamp_ms is None else arguments.timestamp_ms(timestamp_ms),
        )


async def commit(
    connection: Connection,
    transactor: Transactor,
    content: Content,
    options: TransactionOptions,
    deadline: Deadline,
    mark: int = 0,
    *,
    again: bool = False,
) -> TransactionResult:
    """Commit a transaction's records atomically. Raises UnknownTopic and what Transactor.commit() raises.

    Set `again` when retrying after an unknown outcome, so that records already committed are not resent.
    """
    choice = PartitionChoice(connection, options.partitioner)
    counts = {topic: await choice.count(topic, deadline) for topic in content.topics}
    for topic, delay_ms in content.delays_ms.items():
        await connection.delays.require_timers("a delayed job in a transaction", deadline)
        await connection.delays.check(topic, delay_ms, deadline)

    def place() -> list[int]:
        return [
            choice.choose(sent.topic, sent.record.key, sent.partition, counts[sent.topic])
            for sent in content.records
        ]

    partitions = place() if options.partitioner is None else await off_loop(place)
    tracing = connection.tracing
    with nullcontext() if tracing is None else tracing.transact(content.topics, content.headers) as span:
        if span is not None:
            content.carry(span)
        try:
            placed = content.batches(partitions, CODECS[options.compression_type])
        except BatchTooLarge as error:
            raise RecordTooLarge(f"transaction: {error}") from error
        except (ValueError, MemoryError) as error:
            raise EncodingFailed(f"transaction: {error}") from error
        conditions = Conditions(content.guards, content.commit, content.settles, span)
        try:
            attempt = await transactor.commit(placed, conditions, deadline, mark, again=again)
        except OutOfSequence:
            # Nothing was applied. A recreated topic expects sequence 0, and so does a new epoch.
            await transactor.open(deadline)
            attempt = await transactor.commit(placed, conditions, deadline, mark)
        except TopicReplaced as error:
            name, topic_id = error.metadata.get("topic", ""), int(error.metadata.get("topic_id", 0))
            if not error.outcome_unknown and any(
                each == name and was < topic_id for each, was in content.entry_ids
            ):
                raise GuardFailed(
                    f"{name}: the topic was recreated since the key's entry was read"
                ) from error
            count = counts.get(name)
            if (
                count is None
                or "partitions" not in error.metadata
                or count.layout >= Layout.of_refusal(error)
            ):
                raise  # a condition names the old topic
            connection.topics.outdated(error)
            return await commit(connection, transactor, content, options, deadline, mark)
        except (UnknownTopic, UnknownPartition):
            for topic in counts:
                connection.topics.forget(topic)
            raise
    return result_of(attempt)


def result_of(attempt: Attempt) -> TransactionResult:
    """Return the result of a transaction that was applied."""
    response = attempt.response
    token, duplicate = Token(response.token), response.duplicate
    common = response.append_time_ms, token, response.raft_term, duplicate, POLICY_NAMES[response.sync_policy]
    found: dict[int, RecordMetadata] = {}
    for number, batch in enumerate(attempt.batches):
        known = number < len(response.results) and response.results[number].HasField("base_offset")
        base_offset = response.results[number].base_offset if known else UNKNOWN_OFFSET
        for behind, position in enumerate(batch.positions):
            offset = base_offset + behind if known else UNKNOWN_OFFSET
            found[position] = RecordMetadata(batch.topic, batch.partition, offset, *common)
    return TransactionResult(tuple(found[position] for position in range(len(found))), token, duplicate)
