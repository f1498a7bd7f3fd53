"""Record and RecordBatch, the values that a consumer returns."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, repeat
from typing import Generic, NamedTuple

from typing_extensions import TypeVar

from quorumlog.proto.batch import BatchColumns

K = TypeVar("K", default=bytes)  # the types of keys and values: bytes, or a deserializer's results
V = TypeVar("V", default=bytes)

# records() copies the columns in chunks, because a batch may have millions of records. A chunk should stay
# well below Python's arenas of 1 MiB: otherwise each batch maps a new arena, and takes its page faults.
_RECORDS_AT_ONCE = 1024
_EPOCH = dt.datetime.fromtimestamp(0, dt.UTC)
_EARLIEST = dt.datetime.min.replace(tzinfo=dt.UTC)
_LATEST = dt.datetime.max.replace(tzinfo=dt.UTC)


class Record(NamedTuple, Generic[K, V]):
    """A consumed record. A value of None is a tombstone, and a key of None means that it has no key.

    K and V are the types that the consumer's deserializers return, by default bytes.
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int  #: The producer's timestamp, in milliseconds since the Unix epoch.
    append_time_ms: int  #: The leader's time when it appended the record.
    key: K | None
    value: V | None
    headers: tuple[tuple[str, bytes], ...]  #: In the producer's order. Names may repeat.
    fence: int = 0  #: In a group, a fencing token that increases with each new owner and each seek.

    @property
    def datetime(self) -> dt.datetime:
        """The producer's timestamp in UTC, clamped to the years 1 to 9999."""
        try:
            return _EPOCH + dt.timedelta(milliseconds=self.timestamp_ms)
        except OverflowError:
            return _LATEST if self.timestamp_ms > 0 else _EARLIEST


@dataclass(frozen=True, slots=True)
class RecordBatch:
    """Consecutive records of one produced or merged batch, stored as columns for fast reading.

    `keys[i]`, `values[i]`, `offsets[i]` and `timestamps_ms[i]` describe the same record.
    """

    topic: str
    partition: int
    base_offset: int
    append_time_ms: int
    columns: BatchColumns
    first: int = 0  #: The position of the first record in the columns.
    last: int = 0  #: The position after the last record.
    fence: int = 0  #: The fencing token; see `Record.fence`.

    def __len__(self) -> int:
        return self.last - self.first

    @property
    def values(self) -> Sequence[bytes | None]:
        """The values as bytes; None is a tombstone."""
        return self.columns.values[self.first : self.last]

    @property
    def keys(self) -> Sequence[bytes | None] | None:
        """The keys, or None if no record of the batch has one."""
        keys = self.columns.keys
        return None if keys is None else keys[self.first : self.last]

    @property
    def offsets(self) -> Sequence[int]:
        """The offsets, in ascending order."""
        deltas = self.columns.offset_deltas[self.first : self.last]
        if isinstance(deltas, range):
            return range(self.base_offset + deltas.start, self.base_offset + deltas.stop)
        return [self.base_offset + delta for delta in deltas]

    @property
    def timestamps_ms(self) -> Sequence[int]:
        """The producer's timestamps, in milliseconds since the Unix epoch."""
        first_ms = self.columns.first_timestamp_ms
        if not self.columns.timestamp_deltas:
            return [first_ms] * len(self)
        return [first_ms + delta for delta in self.columns.timestamp_deltas[self.first : self.last]]

    @property
    def append_times_ms(self) -> Sequence[int]:
        """Each record's append time. In a merged batch, `append_time_ms` is only their upper bound."""
        parts = self.columns.parts
        if parts is None:
            return [self.append_time_ms] * len(self)
        return parts.times_at(self.columns.offset_deltas[self.first : self.last], self.append_time_ms)

    def records(self) -> Iterator[Record]:
        """Iterate over the batch as Record objects."""
        if len(self) > _RECORDS_AT_ONCE:
            parts = map(self._part, range(self.first, self.last, _RECORDS_AT_ONCE))
            return chain.from_iterable(map(RecordBatch.records, parts))
        headers = self.columns.headers
        columns = zip(
            repeat(self.topic),
            repeat(self.partition),
            self.offsets,
            self.timestamps_ms,
            self.append_times_ms,
            self.keys or repeat(None),
            self.values,
            [headers.get(at, ()) for at in range(self.first, self.last)] if headers else repeat(()),
            repeat(self.fence),
            strict=False,  # the repeat() columns are endless
        )
        # Like Record._make, but without a Python call per record.
        return map(tuple.__new__, repeat(Record), columns)

    def _part(self, first: int) -> RecordBatch:
        last = min(first + _RECORDS_AT_ONCE, self.last)
        place = self.topic, self.partition, self.base_offset
        return RecordBatch(*place, self.append_time_ms, self.columns, first, last, self.fence)


def original_batch(merged: RecordBatch, first: int) -> RecordBatch:
    """Return the records from index `first` of `merged` that were originally produced in the same batch.

    Nodes may merge stored batches, but applications expect each batch's own append time and base offset.
    """
    columns, parts = merged.columns, merged.columns.parts
    assert parts is not None
    deltas, headers = columns.offset_deltas, columns.headers
    number = parts.number_at(deltas[first])
    base, last = parts.offset_deltas[number], first + 1
    while last < merged.last and 0 <= deltas[last] - base < parts.spans[number]:  # in either direction
        last += 1
    keys, own = columns.keys[first:last] if columns.keys else (), deltas[first:last]
    part = BatchColumns(
        columns.values[first:last],
        keys if keys.count(None) < len(keys) else None,
        columns.first_timestamp_ms,
        columns.timestamp_deltas[first:last],
        range(own.start - base, own.stop - base) if isinstance(own, range) else [each - base for each in own],
        {at - first: headers[at] for at in range(first, last) if at in headers} if headers else {},
    )
    time_ms = min(parts.append_times_ms[number], merged.append_time_ms)
    place = merged.topic, merged.partition, merged.base_offset + base
    return RecordBatch(*place, time_ms, part, 0, last - first, merged.fence)
