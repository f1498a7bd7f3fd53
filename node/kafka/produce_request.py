"""A Produce request, and the outcome of each of its batches.

    head    transactional id | acks 2 | timeout 4
    topics  count | name | count | partition 4 | batch size | batch | tags | ... | tags | ... | tags

All supported versions have this layout; only the flexible ones have tags. It is read by hand, because some
clients send a request for nearly every record, and the dictionaries of the general reader cost twice as much.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from quorumlog.node.kafka.codec.reader import BadRequest, Cursor
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.machine.topics import MAX_PARTITIONS

NO_DATA: Final = memoryview(b"")
PARTITION_NUMBER: Final = struct.Struct(">i")
_ACKS_AND_TIMEOUT: Final = struct.Struct(">hi")


class ProduceHead(NamedTuple):
    """The fields of a Produce request that precede its topics."""

    transactional_id: str
    acks: int
    timeout_ms: int


@dataclass(slots=True)
class ProducedBatch:
    """One partition's batch. Its outcome is an error, or else its offset."""

    partition: int
    data: memoryview  # it keeps the whole frame in memory, so it becomes NO_DATA as soon as possible
    head: bytes = b""  # a copy of the fields that precede its records, with its producer and sequence
    base_offset: int = -1
    append_time_ms: int = -1  # only in a topic with LogAppendTime
    error: Fields | None = None


@dataclass(slots=True)
class ProducedTopic:
    """The batches of one topic in a request."""

    name: str
    batches: list[ProducedBatch]


@dataclass(slots=True)
class ProduceRequest:
    """The topics of one request, and what its batches have used of the limits for a request."""

    topics: list[ProducedTopic] = field(default_factory=list)
    batch_bytes: int = 0  # for the client's quota; 0 if it is streamed, because each batch is charged then
    throttled_ms: int = 0
    record_errors: int = 0  # that its response lists


def check_partition_count(count: int) -> None:
    """Raise BadRequest if a request has more partitions than a cluster can have."""
    if count > MAX_PARTITIONS:  # even their errors would stall the event loop
        raise BadRequest(f"expected at most {MAX_PARTITIONS} partitions per request, got {count}")


def read_head(cursor: Cursor, is_flexible: bool) -> ProduceHead:
    """Read the fields that precede the topics. Raises BadRequest."""
    return ProduceHead(cursor.string(is_flexible) or "", *cursor.unpack(_ACKS_AND_TIMEOUT))


def read_topics(cursor: Cursor, is_flexible: bool) -> ProduceRequest:
    """Read the rest of a request, without copying its batches. Raises BadRequest."""
    topics, partitions, batch_bytes = [], 0, 0
    for _ in range(cursor.count(is_flexible)):
        name, batches = cursor.string(is_flexible) or "", []
        for _ in range(cursor.count(is_flexible)):
            (partition,) = cursor.unpack(PARTITION_NUMBER)
            data = cursor.view(is_flexible)
            batches.append(ProducedBatch(partition, data))
            batch_bytes += len(data)
            if is_flexible:
                cursor.skip_tags()
        if is_flexible:
            cursor.skip_tags()
        topics.append(ProducedTopic(name, batches))
        partitions += len(batches)
    if is_flexible:
        cursor.skip_tags()
    check_partition_count(partitions)
    return ProduceRequest(topics, batch_bytes)
