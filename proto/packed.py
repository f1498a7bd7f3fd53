"""PackedBatches: the batches of a produce request as columns, which cost little to encode and to check."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple, cast

from quorumlog.proto.batch import ENCODING_COLUMNS
from quorumlog.proto.batch_pb2 import BatchHeader, Codec
from quorumlog.proto.protocol import PACKED_BATCHES_MAX
from quorumlog.proto.service_pb2 import PackedBatches, ProduceRequest, TopicBatch


class BadPacking(ValueError):
    """The columns do not fit together, so that the batches cannot be told apart."""


class PackedTopic(NamedTuple):
    """A topic, with the id and the partition count that its batches were prepared for."""

    name: str
    topic_id: int
    partition_count: int


class PackedBatch(NamedTuple):
    """One batch of a packed request."""

    topic_index: int
    partition: int
    record_count: int
    codec: int
    first_timestamp_ms: int
    last_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    sequence: int
    body_crc32c: int
    body: bytes


class PackedColumns(NamedTuple):
    """The fields of PackedBatch, with one item for each batch."""

    topic_indexes: Sequence[int]
    partitions: Sequence[int]
    counts: Sequence[int]
    codecs: Sequence[int]
    first_timestamps_ms: Sequence[int]
    last_timestamps_ms: Sequence[int]
    producer_ids: Sequence[int]
    producer_epochs: Sequence[int]
    sequences: Sequence[int]
    body_crc32cs: Sequence[int]
    bodies: Sequence[bytes]


def packed_request(
    topics: Iterable[PackedTopic], columns: PackedColumns, correlation: int, timeout_ms: int
) -> bytes:
    """Encode a ProduceRequest. batch.py must have made the bodies."""
    request = ProduceRequest(correlation=correlation, timeout_ms=timeout_ms)
    packed = request.packed
    names, topic_ids, partition_counts = zip(*topics, strict=True)
    packed.topics.extend(names)
    packed.topic_ids.extend(topic_ids)
    packed.partition_counts.extend(partition_counts)
    packed.topic_indexes.extend(columns.topic_indexes)
    packed.partitions.extend(columns.partitions)
    packed.counts.extend(columns.counts)
    packed.codecs.extend(columns.codecs)
    packed.first_timestamps_ms.extend(columns.first_timestamps_ms)
    packed.last_timestamps_ms.extend(columns.last_timestamps_ms)
    packed.producer_ids.extend(columns.producer_ids)
    packed.producer_epochs.extend(columns.producer_epochs)
    packed.sequences.extend(columns.sequences)
    packed.body_crc32cs.extend(columns.body_crc32cs)
    packed.body_sizes.extend(list(map(len, columns.bodies)))
    packed.bodies = b"".join(columns.bodies)
    packed.is_well_formed = True
    return request.SerializeToString()


def unpack(packed: PackedBatches) -> tuple[list[PackedTopic], PackedColumns]:
    """Return the topics and the batches of a message. Raises BadPacking. It checks no batch."""
    count, data = len(packed.partitions), packed.bodies
    if not 1 <= count <= PACKED_BATCHES_MAX:
        raise BadPacking(f"packed.partitions: expected 1 to {PACKED_BATCHES_MAX} batches, got {count}")
    if not len(packed.topics) == len(packed.topic_ids) == len(packed.partition_counts) <= count:
        raise BadPacking("packed.topics: expected an id, a partition count and a batch for each topic")
    if len(packed.body_sizes) != count or sum(sizes := packed.body_sizes[:]) != len(data):
        raise BadPacking(f"packed.body_sizes: expected {count} sizes that total {len(data)} bytes")
    columns = PackedColumns(
        packed.topic_indexes[:],
        packed.partitions[:],
        packed.counts[:],
        packed.codecs[:],
        packed.first_timestamps_ms[:],
        packed.last_timestamps_ms[:],
        packed.producer_ids[:],
        packed.producer_epochs[:],
        packed.sequences[:],
        packed.body_crc32cs[:],
        [data[start:end] for start, end in pairwise(accumulate(sizes, initial=0))],
    )
    for name, column in zip(columns._fields, columns, strict=True):
        if len(column) != count:
            raise BadPacking(f"packed.{name}: expected {count} items, one for each batch, got {len(column)}")
    if max(columns.topic_indexes) >= len(packed.topics):
        raise BadPacking(f"packed.topic_indexes: expected indexes below {len(packed.topics)}")
    topics = map(PackedTopic, packed.topics[:], packed.topic_ids[:], packed.partition_counts[:])
    return list(topics), columns


def topic_batches(packed: PackedBatches) -> Iterator[TopicBatch]:
    """Yield the batches of a message as the field `batches` would have them. Raises BadPacking."""
    topics, columns = unpack(packed)
    for batch in map(PackedBatch, *columns):
        topic = topics[batch.topic_index]
        header = BatchHeader(
            encoding=ENCODING_COLUMNS,
            codec=cast("Codec", min(batch.codec, 2**31 - 1)),  # an enum is signed; the leader refuses it
            count=batch.record_count,
            span=batch.record_count,
            first_timestamp_ms=batch.first_timestamp_ms,
            last_timestamp_ms=batch.last_timestamp_ms,
            producer_id=batch.producer_id,
            producer_epoch=batch.producer_epoch,
            sequence=batch.sequence,
            body_crc32c=batch.body_crc32c,
            body_size=len(batch.body),
        )
        yield TopicBatch(
            topic=topic.name,
            topic_id=topic.topic_id,
            partition_count=topic.partition_count,
            partition=batch.partition,
            header=header,
            body=batch.body,
            is_well_formed=packed.is_well_formed,
            has_largest_timestamp=packed.is_well_formed,
        )
