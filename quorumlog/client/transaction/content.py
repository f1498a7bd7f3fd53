"""The content of a transaction."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumlog.client.base.arguments import Headers
from quorumlog.client.base.errors import RecordTooLarge, TransactionTooLarge
from quorumlog.client.connection.layout import prepared_for
from quorumlog.proto import batch_pb2, service_pb2
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.protocol import BATCH_BYTES_MAX, MIB, TRANSACTION_BATCHES_MAX, TRANSACTION_BYTES_MAX

if TYPE_CHECKING:
    from quorumlog.client.tracing.spans import SendSpan

# An upper bound of a record's encoding overhead: its columns, their sizes and a timestamp delta.
_RECORD_OVERHEAD_BYTES: Final = 64
_BATCH_BYTES: Final = BATCH_BYTES_MAX // 2
_TRACE_BYTES: Final = 600  # of the headers that name a span, at most


class Sent(NamedTuple):
    """A record of the transaction. If `partition` is None, the partitioner chooses it."""

    topic: str
    record: Record
    partition: int | None


class Placed(NamedTuple):
    """An encoded batch of a transaction. `positions` gives each record's index in the whole transaction."""

    topic: str
    partition: int
    header: batch_pb2.BatchHeader
    body: bytes
    positions: Sequence[int]
    layout: tuple[int, int] = 0, 0  # the topic id and partition count that the partition was chosen for


@dataclass(slots=True)
class Content:
    """Collects and encodes the records and conditions of one transaction, and enforces its size limit."""

    records: list[Sent] = field(default_factory=list)
    guards: list[service_pb2.TransactGuard] = field(default_factory=list)
    entry_ids: set[tuple[str, int]] = field(default_factory=set)  # topics whose entries the guards name
    commit: service_pb2.GroupCommit | None = None
    settles: list[service_pb2.JobSettle] = field(default_factory=list)
    delays_ms: dict[str, int] = field(default_factory=dict)  # by topic: the longest delay of a job
    letter_topics: tuple[str, ...] = ()  # those that get dead letters, which a redaction must find
    size: int = 0  # bytes of the records, at most

    def expect_newest(self, guard: service_pb2.TransactGuard) -> None:
        """Add a guard that newest_guard() has made."""
        self.guards.append(guard)
        if guard.topic_id:
            self.entry_ids.add((guard.topic, guard.topic_id))

    def add(
        self,
        topic: str,
        value: bytes | None,
        key: bytes | None,
        headers: Headers,
        partition: int | None,
        timestamp_ms: int,
    ) -> None:
        """Add a record. Raises RecordTooLarge, TransactionTooLarge."""
        record = Record(value, key, headers, timestamp_ms)
        size = self.size + record.size + _RECORD_OVERHEAD_BYTES
        if size > TRANSACTION_BYTES_MAX:
            is_alone = counted_size(record) > TRANSACTION_BYTES_MAX
            raise (RecordTooLarge if is_alone else TransactionTooLarge)(
                f"this record would take the transaction over its limit of {TRANSACTION_BYTES_MAX // MIB} MiB"
            )
        self.size = size
        self.records.append(Sent(topic, record, partition))

    def extend(self, other: Content) -> None:
        """Add the records of another Content. Raises TransactionTooLarge with nothing changed."""
        if self.size + other.size > TRANSACTION_BYTES_MAX:
            problem = f"the transaction would exceed its limit of {TRANSACTION_BYTES_MAX // MIB} MiB"
            raise TransactionTooLarge(f"cannot add {len(other.records)} more records: {problem}")
        self.size += other.size
        self.records += other.records
        if other.letter_topics:
            self.letter_topics = tuple({*self.letter_topics, *other.letter_topics})
        for topic, delay_ms in other.delays_ms.items():
            self.note_delay(topic, delay_ms)

    def note_delay(self, topic: str, delay_ms: int) -> None:
        """Note that a record for this topic is a delayed job."""
        self.delays_ms[topic] = max(delay_ms, self.delays_ms.get(topic, 0))

    @property
    def topics(self) -> list[str]:
        """The topics of the records."""
        return list(dict.fromkeys(sent.topic for sent in self.records))

    @property
    def headers(self) -> Iterator[Headers]:
        """The headers of each record."""
        return (sent.record.headers for sent in self.records)

    def carry(self, span: SendSpan) -> None:
        """Add the span's trace context to records that have none, unless that might exceed a size limit."""
        if self.size + len(self.records) * _TRACE_BYTES <= TRANSACTION_BYTES_MAX:
            self.records = [
                sent._replace(record=replace(sent.record, headers=span.carried(sent.record.headers)))
                for sent in self.records
            ]

    def batches(self, partitions: Sequence[int], codec: batch_pb2.Codec) -> list[Placed]:
        """Encode the records as batches, given each record's partition. Raises TransactionTooLarge."""
        by_place: dict[tuple[str, int], list[int]] = {}
        for position, (sent, partition) in enumerate(zip(self.records, partitions, strict=True)):
            by_place.setdefault((sent.topic, partition), []).append(position)
        placed = [
            self._encoded(*place, run, codec)
            for place, positions in by_place.items()
            for run in self._runs(positions)
        ]
        if len(placed) + len(self.guards) > TRANSACTION_BATCHES_MAX:
            problem = f"the transaction has {len(placed)} record batches and {len(self.guards)} conditions"
            raise TransactionTooLarge(f"{problem}; at most {TRANSACTION_BATCHES_MAX} are allowed in total")
        return placed

    def _runs(self, positions: Sequence[int]) -> Iterator[list[int]]:
        """Split one partition's record indexes into groups that each fit into one batch."""
        if self.size <= _BATCH_BYTES:
            yield [*positions]
            return
        run: list[int] = []
        size = 0
        for position in positions:
            needed = self.records[position].record.size + _RECORD_OVERHEAD_BYTES
            if run and size + needed > _BATCH_BYTES:
                yield run
                run, size = [], 0
            run.append(position)
            size += needed
        yield run

    def _encoded(
        self, topic: str, partition: int, positions: Sequence[int], codec: batch_pb2.Codec
    ) -> Placed:
        header, body = encode_batch([self.records[position].record for position in positions], codec)
        if topic in self.delays_ms:
            header.contents |= batch_pb2.DELAYED_JOBS
        if topic in self.letter_topics:
            header.contents |= batch_pb2.DEAD_LETTERS
        return Placed(topic, int(partition), header, body, positions, prepared_for(partition))


def without_body(placed: Placed) -> service_pb2.TopicBatch:
    """Return what identifies a batch that has been sent."""
    return service_pb2.TopicBatch(
        topic=placed.topic, partition=placed.partition, header=placed.header, topic_id=placed.layout[0]
    )


def counted_size(record: Record) -> int:
    """Return the bytes that a record adds to a transaction's size."""
    return record.size + _RECORD_OVERHEAD_BYTES


def digest_of(request: service_pb2.TransactRequest) -> int:
    """Return a 64-bit hash that identifies a transaction."""
    summed = blake2b(digest_size=8)
    for batch in request.batches:
        summed.update(f"{batch.topic}/{batch.partition}/".encode())
        summed.update(batch.header.SerializeToString(deterministic=True))
    for guard in request.guards:
        summed.update(guard.SerializeToString(deterministic=True))
    summed.update(request.commit.SerializeToString(deterministic=True))
    for settle in request.settles:
        summed.update(settle.SerializeToString(deterministic=True))
    summed.update(request.mark.to_bytes(8, "little"))
    return int.from_bytes(summed.digest(), "little")


def sequenced(
    batches: Sequence[Placed], producer_id: int, epoch: int, expected: Mapping[tuple[str, int], int]
) -> tuple[list[service_pb2.TopicBatch], dict[tuple[str, int], int]]:
    """Assign sequence numbers to the batches. Return them, and each partition's next sequence."""
    following = dict(expected)
    numbered = []
    for placed in batches:
        place = placed.topic, placed.partition
        placed.header.producer_id, placed.header.producer_epoch = producer_id, epoch
        placed.header.sequence = following.get(place, 0)
        following[place] = placed.header.sequence + placed.header.span
        numbered.append(
            service_pb2.TopicBatch(
                topic=placed.topic,
                partition=placed.partition,
                header=placed.header,
                body=placed.body,
                has_largest_timestamp=True,
                is_well_formed=True,
                topic_id=placed.layout[0],
                partition_count=placed.layout[1],
            )
        )
    return numbered, following
