"""Encodes and decodes record batches: columns, codecs, checksums, limits.

A batch is a BatchHeader, which servers read, and a body, which they only validate: the producer's bytes are
stored, travel between peers and reach the consumer unchanged. The body is a BatchBody (columns) under a
codec; the header's crc32c covers the stored bytes, so it can be verified without decoding.
A batch of a Kafka producer keeps its own format as encoding 2: see kafka/records.py.
Nodes merge small batches into encoding 3: see storage/archive/merging.py.

    BatchError          the batch cannot be accepted
      BadChecksum         the body was corrupted in transit: a retry may succeed
      BadBatch            header and body contradict each other, or the encoding is unknown
      BatchTooLarge       a record or a body is above a limit: split it, or raise the limit
"""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, MutableSequence, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from operator import attrgetter, itemgetter, lt, sub
from typing import NamedTuple, TypeAlias, TypeVar, cast

from google.protobuf.message import DecodeError

from quorumlog.proto import batch_pb2
from quorumlog.proto.checksum import Buffer, crc32c
from quorumlog.proto.codec import BadBody, check_lz4_frame, compress, decompress
from quorumlog.proto.kafka import records as kafka
from quorumlog.proto.kafka.compression import has_all_codecs
from quorumlog.proto.null_header import NULL_HEADER_VALUE
from quorumlog.proto.protocol import BATCH_BYTES_MAX, RECORD_BYTES_MAX

# The values of BatchHeader.encoding.
ENCODING_COLUMNS = 1  # BatchBody
ENCODING_KAFKA = 2
ENCODING_MERGED = 3  # BatchBody with parts

# The minimum size of a record in a stored body, compressed or not. An empty value takes this much
# uncompressed. Without a minimum, a body of a few bytes could claim 2**32 records, and every replica's offset
# index would have to hold them.
MIN_RECORD_BYTES = 2

_CODECS = frozenset(batch_pb2.Codec.values())  # values() makes a new list each time
# Below this size a compressor's frame costs more than it saves.
_MIN_COMPRESSED_BYTES = 128

# Protobuf's memory for an item of a repeated field (arrays grow by doubling), and for a record's headers.
_ITEM_BYTES = 32
_HEADERS_BYTES = 320

# For ParsedBatch.check_in_steps: a step takes at most about a millisecond.
_STEP_ITEMS = 512
_NUMBERS_PER_US = 8
_HEADERS_US = 2

Header: TypeAlias = tuple[str, bytes]
_T = TypeVar("_T")


class BatchError(ValueError):
    """The batch cannot be accepted."""


class BadChecksum(BatchError):
    """The body does not have the checksum that its header states."""


class BadBatch(BatchError):
    """The header contradicts itself or the body, or the encoding is unknown."""


class BatchTooLarge(BatchError):
    """A record or a body exceeds a limit."""


class RecordAboveLimit(BatchTooLarge):
    """A record exceeds its topic's `max_record_bytes`."""

    def __init__(self, problem: str, limit: int) -> None:
        super().__init__(problem)
        self.limit = limit


@dataclass(frozen=True, slots=True)
class Record:
    """A record to produce. `None` differs from `b""`: a null value is a tombstone, a null key no key."""

    value: bytes | None
    key: bytes | None = None
    headers: tuple[Header, ...] = ()  # order is kept, names may repeat
    timestamp_ms: int = 0  # since 1970, UTC

    @property
    def size(self) -> int:
        """The size in bytes that counts against the record size limit."""
        size = len(self.value or b"") + len(self.key or b"")
        if self.headers:
            size += sum(len(name.encode()) + len(value) for name, value in self.headers)
        return size


class Parts(NamedTuple):
    """The boundaries, append times and Raft indexes of the original batches inside a merged batch."""

    offset_deltas: Sequence[int]  # each part's base offset, relative to that of the merged batch
    spans: Sequence[int]
    append_times_ms: Sequence[int]  # as stored: the merged batch's own time caps them after a clock rewind
    raft_indexes: Sequence[int]

    @classmethod
    def read(cls, stored: batch_pb2.BatchParts) -> Parts:
        """Decode a merged batch's list of original batches from protobuf. Raises BadBatch."""
        steps = stored.offset_steps, stored.append_time_steps, stored.raft_index_steps
        deltas, times_ms, indexes = (list(accumulate(each[:])) for each in steps)
        if deltas[:1] != [0] or not len(deltas) == len(stored.spans) == len(times_ms) == len(indexes):
            raise BadBatch("invalid merged batch: the list of batches merged into it is inconsistent")
        return cls(deltas, stored.spans[:], times_ms, indexes)

    def write(self, stored: batch_pb2.BatchParts) -> None:
        """Write into the empty message `stored` which original batches this merged batch consists of."""
        stored.spans.extend(self.spans)
        for steps, column in (
            (stored.offset_steps, self.offset_deltas),
            (stored.append_time_steps, self.append_times_ms),
            (stored.raft_index_steps, self.raft_indexes),
        ):
            steps.extend(map(sub, column, (0, *column)))

    def number_at(self, offset_delta: int) -> int:
        """Return the index, within this merged batch, of the produced batch that has `offset_delta`."""
        return bisect_right(self.offset_deltas, offset_delta) - 1

    def times_at(self, offset_deltas: Sequence[int], latest_ms: int) -> Sequence[int]:
        """Return the original append times of records in a merged batch, capped at `latest_ms`."""
        bases, times_ms = self.offset_deltas, self.append_times_ms
        if isinstance(offset_deltas, range) and bases[-1] + self.spans[-1] == len(bases):  # one offset each
            found = times_ms[offset_deltas.start : offset_deltas.stop]
        else:
            found = [times_ms[bisect_right(bases, delta) - 1] for delta in offset_deltas]
        return found if times_ms[-1] <= latest_ms else [min(each, latest_ms) for each in found]


@dataclass(frozen=True, slots=True)
class BatchColumns:
    """A decoded batch in columns, which lets a consumer avoid creating an object per record."""

    values: Sequence[bytes | None]
    keys: Sequence[bytes | None] | None  # None: no record has a key
    first_timestamp_ms: int
    timestamp_deltas: Sequence[int]  # empty: all equal first_timestamp_ms
    offset_deltas: Sequence[int]  # each record's offset, relative to the batch's base offset
    headers: dict[int, tuple[Header, ...]] = field(default_factory=dict)  # by position, only if there are any
    size: int = field(default=0, compare=False)  # of the body without compression, in bytes
    parts: Parts | None = None  # only of a merged batch

    def __len__(self) -> int:
        return len(self.values)

    def record(self, position: int) -> Record:
        """Return the record at `position`, which counts from 0 in this batch."""
        delta = self.timestamp_deltas[position] if self.timestamp_deltas else 0
        key = self.keys[position] if self.keys is not None else None
        headers = self.headers.get(position, ())
        return Record(self.values[position], key, headers, self.first_timestamp_ms + delta)

    def records(self) -> list[Record]:
        """Return all records, in the order of their offsets."""
        return [self.record(position) for position in range(len(self))]


class ParsedBatch:
    """A parsed batch that creates Python objects only for the records that are requested."""

    __slots__ = (
        "body",
        "count",
        "first_timestamp_ms",
        "largest_timestamp_ms",
        "memory_bytes",
        "offset_deltas",
        "parts",
    )

    def __init__(
        self, header: batch_pb2.BatchHeader, body: Buffer, *, max_batch_bytes: int = BATCH_BYTES_MAX
    ) -> None:
        """Parse a batch that has passed check_batch. Raises BadBatch."""
        if header.encoding == ENCODING_KAFKA:
            columns = _decode_kafka(header, bytes(body), max_batch_bytes)
            parsed, size = (
                body_of(columns, range(header.count), is_filtered=header.count < header.span),
                columns.size,
            )
        else:
            unpacked = _unpack(header.codec, bytes(body), max_batch_bytes)
            parsed, size = _parse(unpacked, header.count), len(unpacked)
        self.body = parsed
        self.count, self.first_timestamp_ms = header.count, header.first_timestamp_ms
        self.largest_timestamp_ms = self.first_timestamp_ms  # until `check_in_steps` finds a larger one
        self.offset_deltas = _offset_deltas(parsed.offset_deltas, header)
        items = self.count + len(parsed.keys) + len(parsed.timestamp_deltas)
        self.parts = Parts.read(parsed.parts) if header.encoding == ENCODING_MERGED else None
        if self.parts is not None:
            items += sum(map(len, self.parts))
        self.memory_bytes = size + items * _ITEM_BYTES + len(parsed.headers) * _HEADERS_BYTES

    def check_in_steps(self) -> Iterator[int]:
        """Check what the constructor leaves to readers, so that all of them can decode this produced batch.

        Yields each step's estimated duration in microseconds. Raises BadBatch.
        """
        body = self.body
        if body.HasField("parts"):
            raise BadBatch("parts: must be absent in a produced batch")
        if len(body.ListFields()) == 1:  # it has only values
            return
        for nulls in _steps(body.null_values):
            _check_positions(nulls, self.count, "null_values")
            yield len(nulls) // _NUMBERS_PER_US
        for nulls in _steps(body.null_keys if body.keys else ()):
            _check_positions(nulls, self.count, "null_keys")
            yield len(nulls) // _NUMBERS_PER_US
        for headers in _steps(body.headers):
            _check_headers(headers, self.count)
            yield len(headers) * _HEADERS_US
        for deltas in _steps(body.timestamp_deltas):
            largest_ms = self.first_timestamp_ms + max(deltas)
            if self.first_timestamp_ms + min(deltas) < -(2**63) or largest_ms >= 2**63:
                raise BadBatch("timestamp_deltas: a record's timestamp exceeds 64 bits")
            self.largest_timestamp_ms = max(self.largest_timestamp_ms, largest_ms)
            yield len(deltas) // _NUMBERS_PER_US

    def values(self, first: int, last: int) -> Sequence[bytes | None]:
        """Return the values at positions [first, last). Raises BadBatch."""
        return _part(self.body.values, self.body.null_values, first, last, "null_values")

    def keys(self, first: int, last: int) -> Sequence[bytes | None] | None:
        """Return the keys at positions [first, last), or None if no record has a key. Raises BadBatch."""
        body = self.body
        return _part(body.keys, body.null_keys, first, last, "null_keys") if body.keys else None

    def between(self, first_delta: int, end_delta: int) -> BatchColumns:
        """Return the records whose offset deltas are in this half-open range. Raises BadBatch."""
        body, deltas = self.body, self.offset_deltas
        first, last = bisect_left(deltas, first_delta), bisect_left(deltas, end_delta)
        headers: dict[int, tuple[Header, ...]] = {}
        if body.headers:
            low, high = (bisect_left(body.headers, at, key=attrgetter("position")) for at in (first, last))
            headers = {at - first: each for at, each in _headers(body.headers[low:high], last).items()}
        return BatchColumns(
            values=self.values(first, last),
            keys=self.keys(first, last),
            first_timestamp_ms=self.first_timestamp_ms,
            timestamp_deltas=body.timestamp_deltas[first:last],
            offset_deltas=deltas[first:last],
            headers=headers,
            parts=self.parts,
        )


def encode_batch(
    records: Sequence[Record],
    codec: batch_pb2.Codec = batch_pb2.CODEC_NONE,
    *,
    max_record_bytes: int = RECORD_BYTES_MAX,
    max_batch_bytes: int = BATCH_BYTES_MAX,
) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Return the header and body of a non-empty batch. The caller sets the producer fields."""
    if not records:
        raise BadBatch("a batch must contain at least one record")
    _check_record_sizes((record.size for record in records), max_record_bytes)
    return encode_columns(
        [record.value for record in records],
        [record.key for record in records],
        [record.timestamp_ms for record in records],
        {position: record.headers for position, record in enumerate(records) if record.headers},
        codec,
        max_batch_bytes=max_batch_bytes,
    )


def encode_columns(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None],
    timestamps_ms: Sequence[int],
    headers: Mapping[int, Iterable[Header]],
    codec: batch_pb2.Codec = batch_pb2.CODEC_NONE,
    *,
    max_batch_bytes: int = BATCH_BYTES_MAX,
) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Encode a batch from columns. `headers` maps a record's position to its headers.

    The caller must have checked the record sizes.
    """
    body = columns_body(values, keys, timestamps_ms, headers)
    return seal(body, len(values), timestamps_ms[0], last_timestamp(timestamps_ms), codec, max_batch_bytes)


def last_timestamp(timestamps_ms: Sequence[int]) -> int:
    """Return a header's `last_timestamp_ms`. With the first timestamp it bounds all, for lookups by time."""
    largest_ms = max(timestamps_ms)
    return largest_ms if largest_ms > timestamps_ms[0] else timestamps_ms[-1]


def with_timestamp(header: batch_pb2.BatchHeader, body: bytes, timestamp_ms: int) -> bytes:
    """Give all records of a batch one timestamp: update `header`, and return the body. Raises BadBatch."""
    if header.encoding == ENCODING_KAFKA:
        body = kafka.with_append_time(body, timestamp_ms)
        header.first_timestamp_ms = kafka.head_of(body).base_timestamp_ms
    else:
        columns = ParsedBatch(header, body).body
        if columns.timestamp_deltas:
            columns.ClearField("timestamp_deltas")
            header.codec, body = stored_body(header.codec, columns.SerializeToString(), header.count)
        header.first_timestamp_ms = timestamp_ms
    header.last_timestamp_ms, header.body_size, header.body_crc32c = timestamp_ms, len(body), crc32c(body)
    return body


def columns_body(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None],
    timestamps_ms: Sequence[int],
    headers: Mapping[int, Iterable[Header]],
) -> batch_pb2.BatchBody:
    """Build a columnar BatchBody message from records, with timestamps relative to the first."""
    count, first = len(values), timestamps_ms[0]
    body = batch_pb2.BatchBody()
    body.values.extend(_without_nulls(values, body.null_values))
    if keys.count(None) < count:
        body.keys.extend(_without_nulls(keys, body.null_keys))
    if timestamps_ms.count(first) < count:
        body.timestamp_deltas.extend([each - first for each in timestamps_ms])
    for position, pairs in headers.items():
        _add_headers(body, position, pairs)
    return body


def _add_headers(body: batch_pb2.BatchBody, position: int, pairs: Iterable[Header]) -> None:
    names, contents = zip(*pairs)  # noqa: B905 - they are pairs
    added = body.headers.add(position=position, names=names, values=contents)
    if b"" in contents:
        added.null_values.extend([at for at, each in enumerate(contents) if each is NULL_HEADER_VALUE])


def encode_record(
    value: bytes | None,
    key: bytes | None,
    headers: Sequence[Header],
    timestamp_ms: int,
    codec: batch_pb2.Codec = batch_pb2.CODEC_NONE,
) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Encode a batch of one record. The result equals that of encode_columns(), which is slower."""
    body = batch_pb2.BatchBody()
    body.values.append(value or b"")
    if value is None:
        body.null_values.append(0)
    if key is not None:
        body.keys.append(key)
    if headers:
        _add_headers(body, 0, headers)
    return seal(body, 1, timestamp_ms, timestamp_ms, codec, BATCH_BYTES_MAX)


def _without_nulls(column: Sequence[bytes | None], nulls: MutableSequence[int]) -> Sequence[bytes]:
    """Return the column with nulls replaced by empty values, and add their positions to `nulls`."""
    if None not in column:
        return cast("Sequence[bytes]", column)
    nulls.extend([position for position, each in enumerate(column) if each is None])
    return [each or b"" for each in column]


def encode_values(
    values: Sequence[bytes],
    timestamp_ms: int,
    codec: batch_pb2.Codec = batch_pb2.CODEC_NONE,
    *,
    max_record_bytes: int = RECORD_BYTES_MAX,
    max_batch_bytes: int = BATCH_BYTES_MAX,
) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Encode a batch of values that share one timestamp and have no keys or headers."""
    if not values:
        raise BadBatch("a batch must contain at least one record")
    _check_record_sizes(map(len, values), max_record_bytes)
    return seal(
        batch_pb2.BatchBody(values=values), len(values), timestamp_ms, timestamp_ms, codec, max_batch_bytes
    )


def check_batch_header(
    header: batch_pb2.BatchHeader, body: Buffer, *, max_batch_bytes: int = BATCH_BYTES_MAX
) -> None:
    """Validate a producer's batch as far as possible without decoding it, as a server does.

    Raises BadBatch, BatchTooLarge or BadChecksum.
    """
    if len(body) > max_batch_bytes:
        raise BatchTooLarge(f"batch body too large: {len(body)} bytes, the limit is {max_batch_bytes}")
    if header.encoding != ENCODING_COLUMNS:  # Kafka batches come only through the Kafka listener
        raise BadBatch(f"encoding: expected {ENCODING_COLUMNS}, got {header.encoding}")
    _check_known(header)
    if header.span != header.count:
        raise BadBatch(
            f"span: a produced batch of {header.count} records must cover as many offsets, got {header.span}"
        )
    if header.offset_deltas:
        raise BadBatch("offset_deltas: must be empty in a produced batch")
    _check_body(header, body)
    check_frame(header.codec, body)


def check_frame(codec: int, body: Buffer) -> None:
    """Raise BadBatch for an lz4 frame that would slow down or stop its readers, without decompressing it."""
    if codec == batch_pb2.CODEC_LZ4:
        try:
            check_lz4_frame(bytes(body))
        except BadBody as error:
            raise BadBatch(f"body: {error}") from error


def check_batch(header: batch_pb2.BatchHeader, body: Buffer) -> None:
    """Validate a batch that was read from a log, compacted or not. Raises BadBatch or BadChecksum."""
    _check_known(header)
    _check_body(header, body)


def decode_batch(
    header: batch_pb2.BatchHeader, body: Buffer, *, max_batch_bytes: int = BATCH_BYTES_MAX
) -> BatchColumns:
    """Verify and unpack a batch. Raises BadBatch or BadChecksum; never allocates more than the limit."""
    check_batch(header, body)
    return decode_checked_batch(header, body, max_batch_bytes=max_batch_bytes)


def decode_checked_batch(
    header: batch_pb2.BatchHeader, body: Buffer, *, max_batch_bytes: int = BATCH_BYTES_MAX
) -> BatchColumns:
    """Decode a batch that has passed check_batch. Raises BadBatch."""
    if header.encoding == ENCODING_KAFKA:
        return _decode_kafka(header, bytes(body), max_batch_bytes)
    count = header.count
    unpacked = _unpack(header.codec, bytes(body), max_batch_bytes)
    columns = _parse(unpacked, count)
    offset_deltas = _offset_deltas(columns.offset_deltas, header)
    parts = Parts.read(columns.parts) if header.encoding == ENCODING_MERGED else None
    first_ms = header.first_timestamp_ms
    return columns_of(columns, first_ms, columns.timestamp_deltas, offset_deltas, len(unpacked), parts)


def columns_of(
    body: batch_pb2.BatchBody,
    first_timestamp_ms: int,
    timestamp_deltas: Sequence[int],
    offset_deltas: Sequence[int],
    size: int,
    parts: Parts | None,
) -> BatchColumns:
    """Return the columns of a body that has one value for each record. Raises BadBatch."""
    values, keys, headers = body.values, body.keys, body.headers
    return BatchColumns(
        values=_with_nulls(values, body.null_values, "null_values"),
        keys=_with_nulls(keys, body.null_keys, "null_keys") if keys else None,
        first_timestamp_ms=first_timestamp_ms,
        timestamp_deltas=timestamp_deltas,
        offset_deltas=offset_deltas,
        headers=_headers(headers, len(values)) if headers else {},
        size=size,
        parts=parts,
    )


def with_records(
    header: batch_pb2.BatchHeader, body: Buffer, positions: Sequence[int]
) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Rebuild a batch with only the records at `positions`, which keep their offsets. Raises BadBatch."""
    found = decode_checked_batch(header, body)
    if header.encoding == ENCODING_KAFKA:
        codec, packed = header.codec, kafka.filter_records(bytes(body), positions)
    else:
        kept = body_of(found, positions, is_filtered=True)
        if found.parts is not None:
            found.parts.write(kept.parts)
        codec, packed = stored_body(header.codec, kept.SerializeToString(), len(positions))
    filtered = batch_pb2.BatchHeader()
    filtered.CopyFrom(header)
    filtered.codec, filtered.count = codec, len(positions)
    filtered.body_crc32c, filtered.body_size = crc32c(packed), len(packed)
    return filtered, packed


def body_of(
    found: BatchColumns, positions: Sequence[int], *, is_filtered: bool, base_delta: int = 0
) -> batch_pb2.BatchBody:
    """Build a body from a batch's records at `positions`. `is_filtered` also stores their offset deltas."""
    kept = batch_pb2.BatchBody()
    kept.values.extend(_without_nulls([found.values[each] for each in positions], kept.null_values))
    if found.keys is not None:
        kept.keys.extend(_without_nulls([found.keys[each] for each in positions], kept.null_keys))
    if found.timestamp_deltas:
        kept.timestamp_deltas.extend([found.timestamp_deltas[each] for each in positions])
    for number, position in enumerate(positions if found.headers else ()):
        if position in found.headers:
            _add_headers(kept, number, found.headers[position])
    if is_filtered:
        kept.offset_deltas.extend([found.offset_deltas[each] - base_delta for each in positions])
    return kept


def readable_encodings() -> tuple[int, ...]:
    """List the optional batch encodings that this client can read: Kafka's only if it has all codecs."""
    return (ENCODING_KAFKA, ENCODING_MERGED) if has_all_codecs() else (ENCODING_MERGED,)


def _decode_kafka(header: batch_pb2.BatchHeader, body: bytes, limit: int) -> BatchColumns:
    """Decode a Kafka batch. It may exceed the native size limit: Kafka limits only the compressed size."""
    try:
        found = kafka.decode(body, kafka.UNPACKED_BYTES_MAX if limit >= BATCH_BYTES_MAX else limit)
    except BadBody as error:
        raise BadBatch(f"body: {error}") from error
    _check_column("values", len(found.values), header.count, may_be_absent=False)
    _check_positions(found.offset_deltas, header.span, "offset_deltas")
    return BatchColumns(
        values=found.values,
        keys=found.keys if found.keys.count(None) < header.count else None,
        first_timestamp_ms=header.first_timestamp_ms,
        timestamp_deltas=found.timestamp_deltas,
        offset_deltas=found.offset_deltas if header.count < header.span else range(header.count),
        headers=found.headers,
        size=len(found.unpacked),
    )


def _check_record_sizes(sizes: Iterable[int], limit: int) -> None:
    largest = max(sizes)
    if largest > limit:
        raise BatchTooLarge(f"record too large: expected at most {limit} bytes, got {largest}")


def seal(
    columns: batch_pb2.BatchBody,
    count: int,
    first_timestamp_ms: int,
    last_timestamp_ms: int,
    codec: batch_pb2.Codec,
    max_batch_bytes: int,
) -> tuple[batch_pb2.BatchHeader, bytes]:
    """Serialize and compress a body, and return it with its header. Raises BatchTooLarge."""
    body = columns.SerializeToString()
    if len(body) > max_batch_bytes:
        raise BatchTooLarge(f"batch body too large: {len(body)} bytes, the limit is {max_batch_bytes}")
    codec, body = stored_body(codec, body, count)
    header = batch_pb2.BatchHeader(
        encoding=ENCODING_COLUMNS,
        codec=codec,
        count=count,
        span=count,
        first_timestamp_ms=first_timestamp_ms,
        last_timestamp_ms=last_timestamp_ms,
        body_crc32c=crc32c(body),
        body_size=len(body),
    )
    return header, body


def stored_body(codec: batch_pb2.Codec, body: bytes, count: int) -> tuple[batch_pb2.Codec, bytes]:
    """Compress the body of a batch of `count` records, and return (codec used, bytes).

    The body stays uncompressed if it is tiny, does not shrink, or would shrink below the minimum size.
    """
    if codec == batch_pb2.CODEC_NONE or len(body) < _MIN_COMPRESSED_BYTES:
        return batch_pb2.CODEC_NONE, body
    if codec not in _CODECS:
        raise BadBatch(f"codec: unknown codec {codec}")
    packed = compress(codec, body)
    if count * MIN_RECORD_BYTES <= len(packed) < len(body):
        return codec, packed
    return batch_pb2.CODEC_NONE, body


def _unpack(codec: int, body: bytes, limit: int) -> bytes:
    if codec == batch_pb2.CODEC_NONE:
        return body
    try:
        return decompress(codec, body, limit)
    except BadBody as error:
        raise BadBatch(f"body: {error}") from error


def _parse(unpacked: bytes, count: int) -> batch_pb2.BatchBody:
    columns = batch_pb2.BatchBody()
    try:
        columns.ParseFromString(unpacked)
    except DecodeError as error:
        raise BadBatch(f"body: not a BatchBody message: {error}") from error
    _check_column("values", len(columns.values), count, may_be_absent=False)
    _check_column("keys", len(columns.keys), count)
    _check_column("timestamp_deltas", len(columns.timestamp_deltas), count)
    return columns


def _check_known(header: batch_pb2.BatchHeader) -> None:
    if header.encoding not in (ENCODING_COLUMNS, ENCODING_KAFKA, ENCODING_MERGED):
        raise BadBatch(f"encoding: expected {ENCODING_COLUMNS} to {ENCODING_MERGED}, got {header.encoding}")
    if header.key_id:
        raise BadBatch(
            f"key_id: expected an unencrypted body, got one encrypted with key {header.key_id:08x}"
        )
    if header.codec not in _CODECS:
        raise BadBatch(f"codec: unknown codec {header.codec}")
    if not 1 <= header.count <= header.span:
        raise BadBatch(f"count: expected 1 to {header.span} (the batch's offset span), got {header.count}")


def _check_body(header: batch_pb2.BatchHeader, body: Buffer) -> None:
    if header.body_size != len(body):
        raise BadBatch(f"body_size: the header says {header.body_size}, got {len(body)}")
    if header.count * MIN_RECORD_BYTES > len(body) and header.encoding != ENCODING_KAFKA:
        raise BadBatch(f"count: {header.count} records cannot fit into a batch body of {len(body)} bytes")
    actual = crc32c(body)
    if header.body_crc32c != actual:
        raise BadChecksum(f"body_crc32c: the header says {header.body_crc32c:#010x}, got {actual:#010x}")


def _check_column(name: str, actual: int, count: int, *, may_be_absent: bool = True) -> None:
    if actual != count and not (may_be_absent and actual == 0):
        raise BadBatch(f"{name}: expected {count}, got {actual}; this batch field needs one item per record")


def _with_nulls(column: Sequence[bytes], nulls: Sequence[int], name: str) -> Sequence[bytes | None]:
    if not nulls:
        return column
    _check_positions(nulls, len(column), name)
    restored: list[bytes | None] = list(column)
    for position in nulls:
        restored[position] = None
    return restored


def _part(
    column: Sequence[bytes], nulls: Sequence[int], first: int, last: int, name: str
) -> Sequence[bytes | None]:
    """Return the slice [first, last) of a batch's keys or values, with None at the positions in `nulls`."""
    if not nulls:
        return column[first:last]
    if len(nulls) > len(column) or nulls[-1] >= len(column):
        raise BadBatch(f"{name}: record positions must increase and be below the record count, {len(column)}")
    inside = [each - first for each in nulls[bisect_left(nulls, first) : bisect_left(nulls, last)]]
    return _with_nulls(column[first:last], inside, name)


def _offset_deltas(deltas: Sequence[int], header: batch_pb2.BatchHeader) -> Sequence[int]:
    """Return each record's offset relative to the batch's. Only a batch with gaps stores these."""
    if header.span == header.count:
        _check_column("offset_deltas", len(deltas), 0)
        return range(header.count)
    _check_column("offset_deltas", len(deltas), header.count, may_be_absent=False)
    _check_positions(deltas, header.span, "offset_deltas")
    return deltas


def _headers(headers: Sequence[batch_pb2.RecordHeaders], count: int) -> dict[int, tuple[Header, ...]]:
    headers = headers[:]  # copy to a list: iterating over protobuf's container is slow
    positions = [each.position for each in headers]
    _check_positions(positions, count, "headers")
    pairs = decode_headers(headers)
    return dict(filter(itemgetter(1), zip(positions, pairs, strict=True)))


def decode_headers(
    headers: Sequence[batch_pb2.RecordHeaders], count_max: int = sys.maxsize
) -> list[tuple[Header, ...]]:
    """Return the names and values of each message as pairs, whatever its position. Raises BadBatch.

    If there are more than `count_max` pairs in total, it raises BatchTooLarge before it has built more.
    """
    decoded = []
    for each in headers:
        names, values = each.names, each.values
        if (count := len(names)) != len(values):
            raise BadBatch(f"headers of record {each.position}: {count} names but {len(values)} values")
        if (count_max := count_max - count) < 0:
            raise BatchTooLarge("headers: the records have too many to be decoded together")
        contents = values[:]
        if b"" in contents and (nulls := set(each.null_values)):
            contents = [x or (NULL_HEADER_VALUE if at in nulls else x) for at, x in enumerate(contents)]
        decoded.append(tuple(zip(names[:], contents)))  # noqa: B905 - `strict` costs a quarter more
    return decoded


def _check_headers(headers: Sequence[batch_pb2.RecordHeaders], count: int) -> None:
    _check_positions([each.position for each in headers], count, "headers")
    for each in headers:
        if len(each.names) != len(each.values):
            raise BadBatch(
                f"headers of record {each.position}: {len(each.names)} names but {len(each.values)} values"
            )


def _steps(column: Sequence[_T]) -> Iterator[Sequence[_T]]:
    """Yield a column in slices that overlap by one item, so that all neighbours can be compared."""
    for first in range(0, len(column), _STEP_ITEMS):
        yield column[first : first + _STEP_ITEMS + 1]


def _check_positions(positions: Sequence[int], count: int, name: str) -> None:
    positions = positions[:]  # copy to a list: indexing a protobuf field is slow
    rises = all(map(lt, positions, positions[1:]))
    if not rises or (positions and not 0 <= positions[0] <= positions[-1] < count):
        raise BadBatch(f"{name}: record positions must increase and be below the record count, {count}")
