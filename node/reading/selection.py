"""Selection: the stored batches that answer one read. Reader makes it, and Encoder turns it into bytes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from enum import Enum
from typing import NamedTuple, TypeAlias

from quorumlog.node.machine.group.offset_set import OffsetSet
from quorumlog.node.machine.topics import Partition, Topic
from quorumlog.node.reading.traffic import TopicTraffic
from quorumlog.proto.batch import ENCODING_MERGED
from quorumlog.storage.catalogue.located import Located

DEFAULT_BYTES = 1024 * 1024  # where gRPC's throughput peaks
MAX_BYTES = 8 * 1024 * 1024  # the size of the largest batch
# The size of a stream's first message; each later one may double. A consumer that reads one record and seeks
# again does not wait for a MiB.
FIRST_BYTES = 64 * 1024
# 8 us of Python each: a message of tiny batches holds the interpreter for about 4 ms.
MAX_BATCHES = 512
# The approximate overhead of a message, and of each batch in it.
ROW_BYTES = 128


class Isolation(Enum):
    """Whether a reader sees the batches of open and aborted Kafka transactions, and private jobs.

    One that sees private jobs also sees the spared jobs before a partition's start.
    """

    COMMITTED = "read_committed"  # it stops at the last stable offset, and skips aborted batches
    UNCOMMITTED = "read_uncommitted"
    JOBS = "jobs"  # like COMMITTED, with private jobs: for queues and backups
    STORED = "stored"  # like UNCOMMITTED, with private jobs: for what must find every record

    def __init__(self, value: str) -> None:
        self.is_committed = value in ("read_committed", "jobs")
        self.sees_private_jobs = value in ("jobs", "stored")

    def end_of(self, partition: Partition) -> int:
        """Return the offset at which such a reader has to wait."""
        return partition.stable_offset if self.is_committed else partition.next_offset


@dataclass(slots=True)
class TopicPartition:
    """A partition of an existing topic. Variables of this type are named `place`."""

    topic: Topic
    number: int

    @property
    def partition(self) -> Partition:
        """The partition's current offset range."""
        return self.topic.partitions[self.number]

    @property
    def key(self) -> tuple[int, int]:
        """Topic id and partition."""
        return self.topic.topic_id, self.number

    def describe(self, offsets: range) -> str:
        """Name a range of this partition's offsets in a message."""
        return f"{self.topic.name}/{self.number}: offsets {offsets.start} to {offsets.stop - 1}"


# Called with the lost offsets that a read skips.
OnLost: TypeAlias = Callable[[TopicPartition, range], None]


def ignore_lost(_place: TopicPartition, _offsets: range) -> None:
    """The `OnLost` of a read that delivers no records to a consumer, or whose result lists the gaps."""


class Trimmed(NamedTuple):
    """Describes a selection that begins before the start of its partition."""

    start: int  # of the partition
    spared: OffsetSet  # the jobs before it in the selected batches


@dataclass(slots=True)
class Selection:
    """The stored batches that were chosen to answer a fetch at `offset`. It is falsy if there are none.

    If the records at `offset` were deleted, it starts with a later batch. If it ends with offsets that have
    no visible record, `gap_end` is the offset to continue from. `message` caches the serialized response
    until the next entry is applied.
    """

    place: TopicPartition
    offset: int
    isolation: Isolation
    on_lost: OnLost | None
    located: Sequence[Located]
    applied_index: int  # when they were selected
    body_bytes: int
    records: int
    traffic: TopicTraffic  # the topic's counters
    hidden: Sequence[int] = ()  # offsets of redacted records
    # No record is visible between the batches and here; 0: it ends with a batch, or is empty.
    gap_end: int = 0
    message: bytes | None = None
    last_index: int = 0  # the Raft index of its last batch, even of a skipped one; 0: there is none
    has_kafka_batches: bool = False
    has_merged_batches: bool = False
    cut_at: int = 0  # a translated message ends before this offset; 0: it has all batches
    trimmed: Trimmed | None = None

    def __bool__(self) -> bool:
        return bool(self.located or self.gap_end)

    @property
    def size(self) -> int:
        """The approximate size of the fetch response, in bytes."""
        return self.body_bytes + ROW_BYTES * len(self.located)

    @property
    def next_offset(self) -> int:
        """The offset to continue from."""
        return self.cut_at or self.gap_end or (self.located[-1][1].next_offset if self.located else 0)

    @property
    def begins_at_offset(self) -> bool:
        """Whether the first batch spans `offset`. If not, that offset has no visible record."""
        return bool(self.located) and self.located[0][1].base_offset <= self.offset

    def bytes_of(self, count: int) -> int:
        """Return the share of the batches' bodies that `count` of their records take, on average."""
        return self.body_bytes * min(count, self.records) // (self.records or 1)

    def limit_for_split(self, max_bytes: int) -> None:
        """Limit a fetch's selected batches, and re-estimate their size, for a client of an older format.

        Archiving merges small batches, which must be split again for such a client, into at most MAX_BATCHES.
        """
        if not self.has_merged_batches:
            return
        left, size = MAX_BATCHES, 0
        for number, (_, row) in enumerate(self.located):
            if not left:
                self.located, self.gap_end = self.located[:number], 0
                break
            is_merged = row.encoding == ENCODING_MERGED
            parts = min(row.count, row.next_offset - self.offset, left) if is_merged else 1
            left -= parts
            part_bytes = row.body_size // row.count if is_merged else row.body_size
            size += max(part_bytes, min(part_bytes * parts, max_bytes))
        self.body_bytes = size

    def first_records(self, count: int) -> Selection:
        """Return a selection without the batches that a reader of only `count` records does not need."""
        if self.records <= count:
            return self
        records = 0
        for number, (_, row) in enumerate(self.located):
            if records >= count:
                return self.with_batches(self.located[:number], gap_end=0)
            records += max(0, row.count - max(0, self.offset - row.base_offset))
        return self

    def with_batches(self, located: Sequence[Located], gap_end: int) -> Selection:
        """Return a selection for the same read that has only some of these batches, or parts of them."""
        body_bytes = records = 0
        for _, row in located:
            body_bytes += row.body_size
            records += row.count
        return Selection(  # dataclasses.replace() would add a tenth to a read from the caches
            self.place,
            self.offset,
            self.isolation,
            self.on_lost,
            located,
            self.applied_index,
            body_bytes,
            records,
            self.traffic,
            self.hidden,
            gap_end,
            last_index=self.last_index,
            has_kafka_batches=self.has_kafka_batches,
            has_merged_batches=self.has_merged_batches,
            trimmed=self.trimmed,
        )

    def unwanted(self) -> Sequence[int]:
        """Return `hidden`, and the offsets of its batches that are trimmed and not spared, ascending."""
        if self.trimmed is None:
            return self.hidden
        start, spared = self.trimmed
        ranges = (range(row.base_offset, min(row.next_offset, start)) for _, row in self.located)
        return sorted({each for offsets in ranges for each in offsets}.difference(spared).union(self.hidden))

    def become(self, other: Selection) -> None:
        """Take over a later selection for the same read, because the batches of this one have moved."""
        for field in fields(self):
            setattr(self, field.name, getattr(other, field.name))

    def count(self) -> None:
        """Add these batches to the topic's traffic counters."""
        self.traffic.bytes_out += self.body_bytes
        self.traffic.records_out += self.records


def bounded_bytes(asked: int) -> int:
    """Return the size limit of a fetch response: the requested one up to the maximum, or else the default."""
    return min(asked, MAX_BYTES) if asked else DEFAULT_BYTES
