"""A consumer's position in a partition that it reads forwards. No I/O."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.records import RecordBatch
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchError, check_batch, decode_checked_batch
from quorumlog.proto.codec import load_codec
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.invariants import checked
from quorumlog.proto.token import NO_TOKEN, Token

# Called with the first deleted offset and the first available one.
OnGap: TypeAlias = Callable[[TopicPartition, int, int], None]


@checked
@dataclass(slots=True, eq=False)
class Cursor:
    """Tracks how far a partition has been fetched and decoded.

    Invariants:

    - `fetched` is the next offset to fetch, also after a reconnect. It is never below `position`.
    - `position` is the next offset to decode. No record is decoded twice, and none at or after `end`.
    - The session token, `token`, never decreases, so the log does not appear to shrink when the consumer
      switches to another replica.
    """

    topic: str
    partition: int
    position: int  # offset of the next record to unpack
    end: int | None = None  # stop before this offset; None: follow
    fetched: int = 0  # offset to ask for next
    token: Token = NO_TOKEN
    topic_id: int = 0  # the topic that the offsets belong to, not a later one with its name; 0: unknown
    high_watermark: int = 0
    may_begin_later: bool = False  # nothing has arrived yet, and no exact offset was requested
    fence: int = 0  # see Record
    on_gap: OnGap | None = None  # called for records that retention deleted; if None, they are an error
    strict: bool = False  # raise if a tombstone may have been missed
    began: Token | None = None  # of its first response, if that was for the partition's first record

    def __post_init__(self) -> None:
        self.fetched = self.position

    def _check(self) -> None:
        assert self.fetched >= self.position >= 0
        assert self.high_watermark >= 0

    @property
    def topic_partition(self) -> TopicPartition:
        """The topic and partition that this cursor reads."""
        return TopicPartition(self.topic, self.partition)

    @property
    def next_offset(self) -> int:
        """The offset of the next record to decode."""
        return self.position

    @property
    def exhausted(self) -> bool:
        """Whether all records before the consumer's end offset in this partition have been fetched."""
        return self.end is not None and self.fetched >= self.end

    @property
    def finished(self) -> bool:
        """Whether all records before the end offset have been decoded."""
        return self.end is not None and self.position >= self.end

    def at(self, next_offset: int, *, is_certain: bool | None = None) -> Cursor:
        """Return a copy of this cursor, moved to `next_offset`.

        `is_certain` says what a read does if retention has deleted that offset: True raises an error, False
        skips to the first remaining record, and None behaves like this cursor.
        """
        may_begin_later = self.may_begin_later if is_certain is None else not is_certain
        moved = Cursor(self.topic, self.partition, next_offset, self.end, may_begin_later=may_begin_later)
        moved.token, moved.high_watermark = self.token, self.high_watermark
        moved.topic_id, moved.on_gap, moved.fence = self.topic_id, self.on_gap, self.fence
        moved.strict = self.strict
        return moved

    def arrived(self, response: service_pb2.FetchResponse) -> bool:
        """Verify a fetch response, and advance the next offset to fetch past it. Always returns True.

        Raises DataDamaged, MissingExtra or DeletesMissed with nothing changed.
        """
        if self.strict:
            self._check_deletes(response)
        fetched = self.fetched
        for batch in response.batches:
            check_arrived(self.topic, self.partition, batch)
            fetched = max(fetched, batch.base_offset + batch.header.span)
        self.fetched = max(fetched, response.next_offset)  # skip a range without records
        self.may_begin_later = False
        self.high_watermark = max(self.high_watermark, response.high_watermark)
        self.token = self.token.merged(response.token)
        return True

    def _check_deletes(self, response: service_pb2.FetchResponse) -> None:
        """Raise DeletesMissed if compaction may have removed tombstones for values that were already read."""
        if self.began is None:
            is_first = self.fetched <= response.start_offset
            self.began = Token(response.token) if is_first else NO_TOKEN
        if response.deletes_since and not self.began.covers(response.deletes_since):
            place = f"{self.topic}/{self.partition}"
            raise errors.DeletesMissed(
                f"{place}: tombstones after offset {self.fetched} were removed before they were read"
            )

    def begin_later(self, earliest: int, *, is_lost: bool = False) -> bool:
        """Skip missing records up to `earliest`, if this cursor may. Return whether it moved.

        All that was fetched must have been decoded. Lost records are skipped only with a call of `on_gap`.
        """
        if earliest <= self.fetched:
            return False
        if self.on_gap is None and (is_lost or not self.may_begin_later):
            return False
        first = self.fetched
        self.position = self.fetched = earliest  # the next batch may begin before it
        if self.on_gap is not None:
            self.on_gap(self.topic_partition, first, earliest)
        return True

    def unpack(self, response: service_pb2.FetchResponse) -> Iterator[RecordBatch]:
        """Decode a fetch response, skip records outside the offsets to read, and advance `position`.

        The iterator raises UnreadableBatch for a batch that cannot be decoded, and then continues after it.
        """
        steps: tuple[service_pb2.FetchedBatch | int, ...] = (*response.batches, response.next_offset)
        return filter(None, map(self._unpacked, steps))  # a generator would end at the first error

    def _unpacked(self, fetched: service_pb2.FetchedBatch | int) -> RecordBatch | None:
        if isinstance(fetched, int):  # the end of the response
            self.position = max(self.position, fetched)
            return None
        try:
            return self._trimmed(fetched)
        finally:  # also skip offsets that compaction has removed
            self.position = max(self.position, fetched.base_offset + fetched.header.span)

    def _trimmed(self, fetched: service_pb2.FetchedBatch) -> RecordBatch:
        try:
            columns = decode_checked_batch(fetched.header, fetched.body)  # checked when it arrived
        except BatchError as error:
            raise unreadable(self.topic, self.partition, fetched, error) from error
        deltas = columns.offset_deltas  # rising
        first = bisect_left(deltas, self.position - fetched.base_offset)
        last = len(columns) if self.end is None else bisect_left(deltas, self.end - fetched.base_offset)
        return RecordBatch(
            self.topic,
            self.partition,
            fetched.base_offset,
            fetched.append_time_ms,
            columns,
            first,
            max(first, last),
            self.fence,
        )


def check_arrived(topic: str, partition: int, fetched: service_pb2.FetchedBatch) -> None:
    """Verify a batch's checksum, and that its codec is installed. Raises DataDamaged, MissingExtra.

    The codec is checked before decoding, since a consumer would skip a batch that it then failed to decode.
    """
    try:
        check_batch(fetched.header, fetched.body)
        load_codec(fetched.header.codec)
    except (BatchError, MissingExtra) as error:
        kind = errors.DataDamaged if isinstance(error, BatchError) else errors.MissingExtra
        raise kind(f"{topic}/{partition} at offset {fetched.base_offset}: {error}") from error


def unreadable(
    topic: str, partition: int, fetched: service_pb2.FetchedBatch, cause: BatchError
) -> errors.UnreadableBatch:
    """Return the error for a batch that cannot be unpacked."""
    next_offset = fetched.base_offset + fetched.header.span
    place = f"{topic}/{partition}"
    return errors.UnreadableBatch(
        place, fetched.base_offset, next_offset, fetched.body, fetched.header, cause
    )
