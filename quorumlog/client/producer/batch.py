"""A producer's batch: records for one partition, which are collected, encoded, sent and acknowledged."""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum
from itertools import accumulate, count, pairwise
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from quorumlog.client.base.arguments import Headers, content
from quorumlog.client.base.callback_thread import CallbackThread
from quorumlog.client.base.errors import QuorumlogError, RecordTooLarge, WrongType
from quorumlog.client.base.metadata import BatchMetadata, RecordMetadata
from quorumlog.client.connection.layout import Slot, layout_of
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import Record, decode_batch, encode_columns, encode_record, encode_values
from quorumlog.proto.protocol import BATCH_BYTES_MAX, MIB, TRACE_BYTES_MAX

if TYPE_CHECKING:
    from quorumlog.client.tracing.spans import SendSpan

log = logging.getLogger("quorumlog.client")

# The memory overhead of a buffered record. Counting it also bounds a buffer of empty records.
RECORD_OVERHEAD_BYTES = 64
_HEADER_BYTES = 4  # that a header takes in a batch beside its name and value
_VALUE_BYTES: Final = 4  # at most, for the tag and length of a plain value

# nginx refuses requests above 1 MiB by default. The rest is for framing, and for data that a codec enlarges.
REQUEST_BYTES: Final = MIB - 8192
_FRAMING_BYTES: Final = 128  # at most, for a batch's header and its fields in a request

_VALUES_MAX: Final = 131_072  # in a batch: a consumer takes 40 bytes for each when it decodes the batch

next_number: Final = count().__next__  # of a batch or a mixed batch


def buffered_size(size: int, headers: Headers) -> int:
    """Return the buffer space that a record needs. `size` is the bytes of its key, value and headers."""
    return size + RECORD_OVERHEAD_BYTES + (len(headers) * _HEADER_BYTES if headers else 0)


def batch_limit(max_batch_size: int) -> int:
    """Return the most bytes of an encoded batch. It fits a request, unless the user wants larger ones."""
    return REQUEST_BYTES if max_batch_size <= MIB else UNLIMITED


class State(Enum):
    """A batch's lifecycle: GATHERING -> SENT -> DONE, or from SENT to WAITING after a failure."""

    GATHERING = "gathering"  # never sent
    SENT = "sent"  # in flight
    WAITING = "waiting"  # to be sent again
    DONE = "done"  # acknowledged or failed


class Waiter(Protocol):
    """A caller that waits for a record's acknowledgement, such as an asyncio.Future."""

    def done(self) -> bool:
        """Return whether the sender of the record has stopped waiting for its acknowledgement."""

    def set_result(self, outcome: Any, /) -> None:
        """Wake the caller. The result is the record's batch, or RecordMetadata if batching was skipped."""


class Columns(NamedTuple):
    """Records for one partition."""

    values: Sequence[bytes | None]
    keys: list[bytes | None]
    timestamps_ms: list[int]
    size: int  # bytes counted against the buffer
    headers: Sequence[Headers] = ()  # an item for each record, or none
    delay_ms: int = 0  # see Batch.delay_ms


class Batch:
    """Records for one partition that succeed or fail together.

    - Records are added only before it is sealed. The sealed bytes never change, even on a retry.
    - `ambiguous` is set once an attempt ends with an unknown outcome.
    - It finishes once, with a result or an error. Then `on_done` callbacks run and `waiters` wake.
    """

    __slots__ = (
        "_header",
        "_headers",
        "_keys",
        "_timestamps",
        "_told_count",
        "_told_positions",
        "_values",
        "ambiguous",
        "body",
        "callbacks",
        "codec",
        "count",
        "deadline_s",
        "delay_ms",
        "done",
        "error",
        "expected_end",
        "expected_layout",
        "first",
        "free_bytes",
        "heard",
        "home",
        "is_of_values",
        "layout",
        "listeners",
        "number",
        "on_done",
        "partition",
        "parts",
        "sequence",
        "size",
        "slot",
        "slots",
        "span",
        "state",
        "topic",
        "trace_bytes",
        "waiters",
    )

    def __init__(
        self, topic: str, partition: int, deadline_s: float, codec: batch_pb2.Codec, bytes_max: int = 0
    ) -> None:
        """It `accepts` records until they take `bytes_max` in the buffer."""
        self.topic = topic
        self.partition = int(partition)
        self.number = next_number()  # orders the records of different partitions
        self.slot = partition  # of the newest record
        self.slots: list[tuple[int, int]] = [(0, partition)]  # each with the first record that came with it
        self.layout = layout_of(partition)
        # If its records were partitioned again: the batch that has each one now, and its position there.
        self.parts: list[tuple[Batch, int]] | None = None
        self.deadline_s = deadline_s
        self.codec = codec
        self.state = State.GATHERING
        self.ambiguous = self.is_of_values = False
        self.sequence = 0
        self.expected_end: int | None = None  # the offset that its first record must get; None: any
        # A topic id, and 0 partitions for any. With another id, the batch fails instead of moving.
        self.expected_layout: tuple[int, int] | None = None
        self.delay_ms = 0  # of its last delayed job: see proto/delays.py
        self.count = 0
        self.size = 0  # bytes counted against the buffer
        self.free_bytes = bytes_max  # the size of the largest record that still fits
        self.done = False  # it is acknowledged or has failed
        self.first: RecordMetadata | None = None  # the position of its first record, once it is acknowledged
        self.error: QuorumlogError | None = None
        self.home: object = None  # the event loop on which it finishes, if any
        # Each on_delivery, with the position of its record, or None for all records.
        self.listeners: list[tuple[Callable[..., None], int | None]] = []
        self.callbacks: CallbackThread | None = None  # runs on_delivery for a blocking producer
        self.on_done: list[Callable[[], None]] = []
        self.waiters: list[Waiter] = []
        # A caller has seen the error of the first `_told_count` records, and of those at these positions.
        self._told_count = 0
        self._told_positions: set[int] = set()
        # The positions whose error on_delivery has got; None unless it failed while the program still ran.
        self.heard: set[int] | None = None
        self.span: SendSpan | None = None  # only if it is traced
        self.trace_bytes = 0  # that the span adds to each record
        self._values: Sequence[bytes | None] = []
        self._keys: list[bytes | None] = []
        self._timestamps: list[int] = []
        self._headers: dict[int, Headers] = {}
        self._header: batch_pb2.BatchHeader | None = None
        self.body = b""  # once it is sealed

    @classmethod
    def of_values(
        cls,
        topic: str,
        partition: int,
        deadline_s: float,
        codec: batch_pb2.Codec,
        values: Sequence[bytes],
        size: int,
        timestamp_ms: int,
    ) -> Batch:
        """Build a complete batch from values that have no keys or headers and share one timestamp."""
        batch = cls(topic, partition, deadline_s, codec)
        batch._values, batch.is_of_values = values, True
        batch._timestamps = [timestamp_ms]
        batch.count = len(values)
        batch.size = size
        return batch

    @classmethod
    def of_columns(
        cls, topic: str, partition: int, deadline_s: float, codec: batch_pb2.Codec, columns: Columns
    ) -> Batch:
        """Build a complete batch from columns of records."""
        batch = cls(topic, partition, deadline_s, codec)
        batch.extend(columns)
        batch.delay_ms = columns.delay_ms
        return batch

    @property
    def told(self) -> int:
        """The number of records whose failure a caller has seen, so that flush() need not raise it."""
        return min(self.count, self._told_count + len(self._told_positions))

    @property
    def seen(self) -> int:
        """Like `told`, but also counts the records that are `heard`."""
        positions = [at for at in self._told_positions.union(self.heard or ()) if at >= self._told_count]
        return self._told_count + len(positions)

    def mark_told(self, records: int) -> None:
        """Count the first records as `told`. Thread-safe."""
        self._told_count = records

    def mark_one_told(self, position: int) -> None:
        """Count one record as `told`, once, however often its caller requests the outcome. Thread-safe."""
        self._told_positions.add(position)

    @property
    def result(self) -> BatchMetadata | None:
        """The batch's metadata, once it is acknowledged."""
        if self.first is None:
            return None
        topic, partition, offset, timestamp_ms, token, raft_term, duplicate, sync_policy = self.first
        return BatchMetadata(
            topic, partition, offset, self.count, timestamp_ms, token, raft_term, duplicate, sync_policy
        )

    @property
    def request_bytes(self) -> int:
        """An upper bound for the bytes that the batch takes in a request."""
        body = len(self.body) or self.size + self.count * self.trace_bytes
        return body + len(self.topic) + self.trace_bytes + _FRAMING_BYTES

    def add(
        self, value: bytes | None, key: bytes | None, headers: Headers, timestamp_ms: int, size: int
    ) -> int:
        """Add a record and return its index in the batch."""
        assert self._header is None
        position = self.count
        self._values.append(value)  # type: ignore[attr-defined] # a list, unless of_values() made it
        self._keys.append(key)
        self._timestamps.append(timestamp_ms)
        if headers:
            self._headers[position] = headers
        self.count += 1
        self.size += size
        self.free_bytes -= size + self.trace_bytes
        return position

    def extend(self, columns: Columns) -> None:
        """Add records."""
        assert self._header is None
        self._values.extend(columns.values)  # type: ignore[attr-defined] # as in add()
        self._keys += columns.keys
        self._timestamps += columns.timestamps_ms
        self._headers.update((at, pairs) for at, pairs in enumerate(columns.headers, self.count) if pairs)
        self.count += len(columns.values)
        self.size += columns.size
        self.free_bytes -= columns.size + len(columns.values) * self.trace_bytes

    def accepts(self, slot: int, size: int) -> bool:
        """Return whether the next record, with this partition and size in the buffer, joins this batch."""
        return size <= self.free_bytes and (slot is self.slot or self.takes(slot))

    def takes(self, slot: int) -> bool:
        """Return whether the next record, which comes with another Slot object, may join this batch."""
        if layout_of(slot) != self.layout:
            return False
        self.slot = slot
        self.slots.append((self.count, slot))
        return True

    @property
    def is_pinned(self) -> bool:
        """Whether the user has named the partition of every record."""
        return all(type(slot) is not Slot or slot.is_pinned for _, slot in self.slots)

    def slot_of_each(self) -> list[int]:
        """Return the partition that each record came with."""
        runs = pairwise([*self.slots, (self.count, 0)])
        return [slot for (at, slot), (end, _) in runs for _ in range(at, end)]

    def pinned(self) -> list[bool]:
        """Return for each record whether the user has named its partition."""
        return [type(slot) is not Slot or slot.is_pinned for slot in self.slot_of_each()]

    def records(self) -> list[Record]:
        """Return the records of an unfinished batch. That is slow."""
        if self._header is not None:
            return decode_batch(self._header, self.body).records()
        if self.is_of_values:
            return [Record(value, None, (), self._timestamps[0]) for value in self._values]
        columns = enumerate(zip(self._values, self._keys, self._timestamps, strict=True))
        return [Record(value, key, self._headers.get(at, ()), stamp) for at, (value, key, stamp) in columns]

    def place_of(self, position: int) -> tuple[Batch, int]:
        """Return the batch whose outcome is that of a record, and the record's position there."""
        return (self, position) if self.parts is None else Batch.place_of(*self.parts[position])

    def leaves(self) -> list[Batch]:
        """Return the batches that have its records now: itself, or its undivided parts."""
        if self.parts is None:
            return [self]
        return list(dict.fromkeys(self.place_of(position)[0] for position in range(self.count)))

    def trace(self, span: SendSpan | None) -> None:
        """Attach a span, if the batch is sampled, and end it when the batch finishes."""
        if span is not None:
            self.span = span
            self.trace_bytes = sum(len(name) + len(text) + _HEADER_BYTES for name, text in span.carried(()))
            self.free_bytes -= self.count * self.trace_bytes
            self.on_done.append(lambda: span.end(self.count, self.result, self.error))

    def seal(self, producer_id: int, epoch: int) -> batch_pb2.BatchHeader:
        """Encode the records into `body` once, and return the header with the producer id and sequence."""
        header = self._header
        if header is None:
            if self.span is not None and self._keys:  # plain values have no headers
                self._carry(self.span)
            header, self.body = self._encode()
            if self.delay_ms:
                header.contents = batch_pb2.DELAYED_JOBS
            self._header = header
            self._values, self._keys, self._timestamps, self._headers = (), [], [], {}
        header.producer_id = producer_id
        header.producer_epoch = epoch
        header.sequence = self.sequence
        return header

    def finish(self, first: RecordMetadata | None, error: QuorumlogError | None) -> None:
        """Record the batch's acknowledgement or error, free its data, and wake the waiting callers."""
        assert not self.done
        assert (first is None) != (error is None)
        self.state = State.DONE
        self.first, self.error = first, error
        self.done = True  # after the outcome: other threads read both
        self.body = b""
        self._values = ()
        callbacks, self.on_done = self.on_done, []
        for callback in callbacks:
            try:
                callback()
            except Exception:  # a failing callback must not prevent the others
                log.exception("a callback failed for a batch of %s/%s", self.topic, self.partition)
        waiters, self.waiters = self.waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(self)

    def _carry(self, span: SendSpan) -> None:
        """Add the span's trace context to the records that have none of their own."""
        span.link(self._headers.values())
        if self.size + self.count * TRACE_BYTES_MAX > BATCH_BYTES_MAX:
            return  # the batch could exceed the size limit
        headers = self._headers
        self._headers = {at: span.carried(headers.get(at, ())) for at in range(self.count)}

    def _encode(self) -> tuple[batch_pb2.BatchHeader, bytes]:
        if self.is_of_values:
            values = cast(Sequence[bytes], self._values)
            return encode_values(values, self._timestamps[0], self.codec, max_record_bytes=UNLIMITED)
        if self.count == 1:
            headers = self._headers[0] if self._headers else ()
            return encode_record(self._values[0], self._keys[0], headers, self._timestamps[0], self.codec)
        return encode_columns(self._values, self._keys, self._timestamps, self._headers, self.codec)


# Records were already checked against the configured limit when they were accepted.
UNLIMITED = 1 << 31


def split_values(
    values: Sequence[bytes], max_batch_size: int, max_record_size: int
) -> Iterator[tuple[Sequence[bytes], int]]:
    """Split values into batches of at most `max_batch_size` bytes, and yield (values, size) for each.

    A larger value gets its own batch. Raises RecordTooLarge, before yielding anything, if a value exceeds
    `max_record_size`.
    """
    sizes = list(map(len, values))
    if max(sizes, default=0) > max_record_size:
        raise RecordTooLarge(f"record too large: expected at most {max_record_size} bytes, got {max(sizes)}")
    ends = list(accumulate(sizes))
    first, before = 0, 0
    while first < len(values):
        last = bisect_right(ends, before + max_batch_size, lo=first)
        encoded_end = before + first * _VALUE_BYTES + batch_limit(max_batch_size)
        last = bisect_right(range(last), encoded_end, lo=first, key=lambda at: ends[at] + at * _VALUE_BYTES)
        last = min(max(last, first + 1), first + _VALUES_MAX)
        yield values[first:last], ends[last - 1] - before
        first, before = last, ends[last - 1]


def contents_of(values: Iterable[object]) -> Sequence[bytes]:
    """Copy record values into a new list of bytes, safe from later changes. Raises WrongType."""
    given = list(values)
    if set(map(type, given)) <= {bytes}:
        return cast("list[bytes]", given)
    contents = [content("value", value) for value in given]
    if None in contents:
        raise WrongType("value: expected bytes, got None")
    return cast("list[bytes]", contents)
