"""A consumer's position in a partition that it reads forwards. No I/O."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import starmap
from typing import ClassVar, NamedTuple, TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.records import RecordBatch
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.run import Decoded, Encoded, FetchedRun
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchColumns, BatchError, check_batch, decode_checked_batch
from quorumlog.proto.codec import load_codec
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.invariants import checked
from quorumlog.proto.protocol import TURN_RECORDS
from quorumlog.proto.token import NO_TOKEN, Token, raft_index_in

# Called with the first deleted offset and the first available one.
OnGap: TypeAlias = Callable[[TopicPartition, int, int], None]


class DecodedBatch(NamedTuple):
    """Small batches of a run, to be delivered as one. It is far cheaper to make than a RecordBatch."""

    partition: TopicPartition
    base_offset: int
    records: Decoded
    fence: int

    def as_batch(self) -> RecordBatch:
        columns, append_time_ms = self.records.as_columns(), self.records.append_times_ms[-1]
        return RecordBatch(
            *self.partition, self.base_offset, append_time_ms, columns, 0, len(columns), self.fence
        )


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

    is_reverse: ClassVar[bool] = False

    topic: str
    partition: int
    position: int  # offset of the next record to unpack
    end: int | None = None  # stop before this offset; None: follow
    fetched: int = 0  # offset to ask for next
    token: Token = NO_TOKEN
    topic_id: int = 0  # the topic that the offsets belong to, not a later one with its name; 0: unknown
    high_watermark: int = 0
    may_begin_later: bool = False  # nothing has arrived yet, and it starts among retained records
    fence: int = 0  # see Record
    on_gap: OnGap | None = None  # called for records that retention deleted; if None, they are an error
    strict: bool = False  # raise if a tombstone may have been missed
    # The Raft index at which the reader began to read this partition, maybe in an earlier run; 0: unknown. It
    # has no value whose tombstone was the only record of its key by then, so it may miss such a tombstone.
    began: int = 0
    is_new: bool = True  # the next response sets `began`, unless the cursor resumes at an offset
    began_at: int | None = None  # the offset of the response that did
    needs_began_until: int = 0  # a reader that resumes before this offset must know `began`
    last_delivered: int | None = None  # see order.py
    gap: range = field(init=False)  # offsets that are known to have no records: see watch_gap()
    topic_partition: TopicPartition = field(init=False)

    def __post_init__(self) -> None:
        self.fetched = self.position
        self.gap = range(self.position, self.position)
        self.topic_partition = tuple.__new__(TopicPartition, (self.topic, self.partition))

    def _check(self) -> None:
        assert self.fetched >= self.position >= 0
        assert self.high_watermark >= 0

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
        moved.strict, moved.gap = self.strict, self.gap
        moved.began, moved.is_new, moved.began_at = self.began, self.is_new, self.began_at
        moved.needs_began_until = self.needs_began_until
        return moved

    def note_seek(self, before: int, *, is_offset: bool) -> None:
        """Reconsider `began` in a copy that the application has moved here from the offset `before`."""
        self.is_new = True
        if not is_offset:  # it starts over, so what it has read before no longer counts
            self.began_at, self.needs_began_until = None, 0
        elif self.began_at is not None and not self.began_at <= self.position <= before:
            self.began, self.began_at = 0, None  # it resumes the work of an earlier reader

    def watch_gap(self, offset: int) -> None:
        """Let `gap` begin at `offset`. It grows while the position moves on from there without a record."""
        self.gap = range(offset, offset)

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

    def arrived_run(self, run: FetchedRun, token: Token) -> None:
        """Like `arrived`, for a run of a fetch stream. Its node has reached the cursor's token."""
        content = run.content
        if isinstance(content, Encoded):
            for codec in set(content.codecs):
                _check_codec(f"{self.topic}/{self.partition} at offset {run.base_offset}", codec)
        self.fetched_until(run.next_offset, run.start_offset, run.high_watermark, token)

    def fetched_until(self, offset: int, start_offset: int, high_watermark: int, token: Token) -> None:
        """Note that a fetch stream has sent the records before `offset`, with their partition's bounds."""
        if self.is_new:
            self._begin(start_offset, token)
        self.fetched = offset
        self.may_begin_later = False
        self.high_watermark = high_watermark
        self.token = token

    def _begin(self, start_offset: int, token: bytes) -> None:
        """Note the first response. A reader that asks for whatever is retained has read no value yet."""
        self.is_new = False
        if self.strict and (self.fetched <= start_offset or self.may_begin_later):
            self.began, self.began_at = raft_index_in(token), self.fetched

    def _check_deletes(self, response: service_pb2.FetchResponse) -> None:
        """Raise DeletesMissed if compaction may have removed tombstones for values that were already read."""
        if self.is_new:
            self._begin(response.start_offset, response.token)
        if not response.deletes_since:
            return
        if self.began < raft_index_in(response.deletes_since):
            raise errors.deletes_missed(self.topic, self.partition, self.fetched)
        self.needs_began_until = response.high_watermark

    def begin_later(self, earliest: int, *, is_lost: bool = False) -> bool:
        """Skip missing records up to `earliest`, if this cursor may. Return whether it moved.

        All that was fetched must have been decoded. Lost records are skipped only with a call of `on_gap`.
        """
        if earliest <= self.fetched:
            return False
        if self.on_gap is None and (is_lost or not self.may_begin_later):
            return False
        first = self.fetched
        self._note_gap(earliest)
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

    def unpack_run(self, run: FetchedRun) -> Iterator[RecordBatch | DecodedBatch]:
        """Like `unpack`. Consecutive small batches come as one."""
        content = run.content
        if isinstance(content, Decoded) and len(content.values) <= TURN_RECORDS:
            return map(self._unpacked_together, (run.base_offset,), (content,))
        return filter(None, starmap(self._unpacked_step, _steps(run.base_offset, content)))

    def _unpacked_step(
        self, base_offset: int, step: Decoded | service_pb2.FetchedBatch
    ) -> RecordBatch | DecodedBatch | None:
        return (
            self._unpacked_together(base_offset, step) if isinstance(step, Decoded) else self._unpacked(step)
        )

    def _unpacked_together(self, base_offset: int, records: Decoded) -> RecordBatch | DecodedBatch:
        next_offset = base_offset + len(records.values)
        if base_offset > self.position:
            self._note_gap(base_offset)
        batch: RecordBatch | DecodedBatch
        if self.position <= base_offset and (self.end is None or next_offset <= self.end):
            batch = tuple.__new__(DecodedBatch, (self.topic_partition, base_offset, records, self.fence))
        else:
            batch = self._trimmed(base_offset, records.append_times_ms[-1], records.as_columns())
        self._pass(next_offset)
        return batch

    def _note_gap(self, offset: int) -> None:
        """Note that there is no record to deliver from the position up to `offset`."""
        if self.gap.stop == self.position < offset:
            self.gap = range(self.gap.start, offset if self.end is None else min(offset, self.end))

    def _pass(self, offset: int) -> None:
        """Note that everything before `offset` is decoded.

        The position never moves back, although a divided run begins with delivered records. Nor does it pass
        `end` within a batch, or a program that resumes there would skip the rest of that batch.
        """
        if self.end is not None and offset > self.end:
            offset = self.end
        if offset > self.position:
            self.position = offset

    def _unpacked(self, fetched: service_pb2.FetchedBatch | int) -> RecordBatch | None:
        if isinstance(fetched, int):  # the end of the response
            self._note_gap(fetched)
            self._pass(fetched)
            return None
        next_offset = fetched.base_offset + fetched.header.span
        try:
            columns = decode_checked_batch(fetched.header, fetched.body)  # checked when it arrived
            batch = self._trimmed(fetched.base_offset, fetched.append_time_ms, columns)
        except BatchError as error:
            raise unreadable(self.topic, self.partition, fetched, error) from error
        else:
            if self.gap.stop == self.position:
                self._note_gap(
                    batch.base_offset + columns.offset_deltas[batch.first] if batch else next_offset
                )
            return batch
        finally:  # also skip offsets that compaction has removed
            self._pass(next_offset)

    def _trimmed(self, base_offset: int, append_time_ms: int, columns: BatchColumns) -> RecordBatch:
        deltas = columns.offset_deltas  # rising
        first = bisect_left(deltas, self.position - base_offset) if self.position > base_offset else 0
        last = len(deltas) if self.end is None else max(first, bisect_left(deltas, self.end - base_offset))
        return RecordBatch(
            self.topic, self.partition, base_offset, append_time_ms, columns, first, last, self.fence
        )


def _steps(
    offset: int, content: Decoded | Encoded
) -> Iterator[tuple[int, Decoded | service_pb2.FetchedBatch]]:
    """Yield the parts of a run that begins at `offset`, each with its base offset."""
    if isinstance(content, Decoded):
        for turn in content.turns():
            yield offset, turn
            offset += len(turn.values)
        return
    for group in content.groups():
        if len(group.bodies) > 1 and (decoded := group.decoded()) is not None:
            yield offset, decoded
            offset += len(decoded.values)
            continue
        for number, span in enumerate(group.spans):  # so only an irregular batch is reported
            yield offset, group.batch(number, offset)
            offset += span


def check_arrived(topic: str, partition: int, fetched: service_pb2.FetchedBatch) -> None:
    """Verify a batch's checksum, and that its codec is installed. Raises DataDamaged, MissingExtra.

    The codec is checked before decoding, since a consumer would skip a batch that it then failed to decode.
    """
    place = f"{topic}/{partition} at offset {fetched.base_offset}"
    try:
        check_batch(fetched.header, fetched.body)
    except BatchError as error:
        raise errors.DataDamaged(f"{place}: {error}") from error
    _check_codec(place, fetched.header.codec)


def _check_codec(place: str, codec: int) -> None:
    try:
        load_codec(codec)
    except MissingExtra as error:
        raise errors.MissingExtra(f"{place}: {error}") from error


def unreadable(
    topic: str, partition: int, fetched: service_pb2.FetchedBatch, cause: BatchError
) -> errors.UnreadableBatch:
    """Return the error for a batch that cannot be unpacked."""
    next_offset = fetched.base_offset + fetched.header.span
    place = f"{topic}/{partition}"
    return errors.UnreadableBatch(
        place, fetched.base_offset, next_offset, fetched.body, fetched.header, cause
    )
