"""Merges consecutive small batches of a partition into one, for storage in an archive file.

A merged batch lists the original batches, so `split` can restore their offsets, append times and Raft
indexes. The offset index stores the largest of their times and indexes, so that a search never skips the
batch wrongly. Producer ids and sequences are dropped, because deduplication never reads the archive.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final, cast

from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import (
    ENCODING_COLUMNS,
    ENCODING_MERGED,
    BatchColumns,
    BatchError,
    Header,
    Parts,
    columns_body,
    decode_checked_batch,
    last_timestamp,
    seal,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.storage.archive.request import RewriteRequest
from quorumlog.storage.catalogue.batch_file import Batch
from quorumlog.storage.format import ROW_WITH_OFFSETS
from quorumlog.storage.format.offset_index import BatchRow

MERGED_BYTES: Final = 64 * 1024  # before compression; reading one record reads all of it
MERGED_RECORDS: Final = 512  # bounds the work of a split
_MERGED_SPAN: Final = 1 << 16  # trimming enumerates a batch's offsets, including its gaps
# Above either limit, a batch's fixed costs are already small beside those of its records.
SMALL_BYTES: Final = 4 * 1024
SMALL_RECORDS: Final = 16
TIMESTAMP_MS_MAX: Final = 1 << 62  # the difference of any two must fit 64 bits


class Merger:
    """Merges consecutive small batches. It takes the decrypted batches of one partition, in order."""

    def __init__(self) -> None:
        self._run: list[tuple[BatchRow, bytes, BatchColumns]] = []
        self._size = self._count = 0

    def add(self, row: BatchRow, body: bytes) -> list[Batch]:
        """Add the partition's next batch, and return the batches that are now ready to be written."""
        columns = _decode_if_small(row, body)
        if columns is None:
            return [*self.flush(), (row, body)]
        complete = self.flush() if self._run and not self._fits(row, columns) else []
        self._run.append((row, body, columns))
        self._size += columns.size
        self._count += row.count
        return complete

    def flush(self) -> list[Batch]:
        """Merge the buffered batches into one, and return it in a list; empty if none are buffered."""
        run, self._run = self._run, []
        self._size = self._count = 0
        return [_merge(run)] if len(run) > 1 else [(row, body) for row, body, _ in run]

    def _fits(self, row: BatchRow, columns: BatchColumns) -> bool:
        return (
            self._size + columns.size <= MERGED_BYTES
            and self._count + row.count <= MERGED_RECORDS
            and row.next_offset - self._run[0][0].base_offset <= _MERGED_SPAN
            and first_append_time_ms(row) >= self._run[-1][0].append_time_ms
        )


def first_append_time_ms(row: BatchRow) -> int:
    """Return a batch's append time; for a merged batch, that of the first batch merged into it."""
    return min(row.producer_id, row.append_time_ms) if row.encoding == ENCODING_MERGED else row.append_time_ms


def oldest(row: BatchRow, body: bytes) -> BatchRow:
    """Return a batch's metadata; if it merges several batches, with the oldest's append time and index.

    Raises BadBatch.
    """
    if row.encoding != ENCODING_MERGED:
        return row
    parts = parts_of(row, decode_checked_batch(row.header(), body))
    _, _, times_ms, raft_indexes, _, _ = zip(*parts, strict=True)
    return row._replace(raft_index=min(raft_indexes), append_time_ms=times_ms[0])


def must_split(request: RewriteRequest, row: BatchRow, body: bytes, start: int) -> bool:
    """Return whether a batch that was merged from smaller ones must be split again for compaction.

    That is so if only some of its records are trimmed, or old enough for compaction or tombstone removal.
    """
    if row.encoding != ENCODING_MERGED or not request.newest_only:
        return False
    first = oldest(row, body)
    return (
        row.base_offset < start
        or request.compacts(first) != request.compacts(row)
        or first.raft_index < request.tombstones_before <= row.raft_index
    )


def split(row: BatchRow, body: bytes, offset: int = 0) -> Iterator[Batch]:
    """Split a batch that archiving merged from small ones; yield the originals that end after `offset`.

    `body` must already be decrypted. The yielded batches are uncompressed. Raises BadBatch, MissingExtra.
    """
    columns = decode_checked_batch(row.header(), body)
    values, keys, timestamps = columns.values[:], _keys(columns), _timestamps_ms(columns)
    deltas, headers = columns.offset_deltas[:], columns.headers
    for base, span, time_ms, raft_index, first, end in parts_of(row, columns, offset):
        own = {at - first: headers[at] for at in range(first, end) if at in headers} if headers else headers
        part = columns_body(values[first:end], keys[first:end], timestamps[first:end], own)
        count, flags = end - first, 0
        if count < span:
            part.offset_deltas.extend([row.base_offset + each - base for each in deltas[first:end]])
            flags = ROW_WITH_OFFSETS
        data = part.SerializeToString()
        origin = (
            raft_index,
            base,
            time_ms,
            timestamps[first],
            last_timestamp(timestamps[first:end]),
            0,
            row.position,
        )
        content = len(data), crc32c(data), count, span, 0, 0, ENCODING_COLUMNS, batch_pb2.CODEC_NONE, flags
        yield BatchRow._make(origin + content), data


def parts_of(
    row: BatchRow, columns: BatchColumns, offset: int = 0
) -> Iterator[tuple[int, int, int, int, int, int]]:
    """Describe each original batch in a merged batch that still has records and ends after `offset`.

    Yields (base offset, number of offsets, append time, Raft index, start, end), where start and end are
    record positions in `columns`. A batch that was never merged yields one tuple, for itself.
    """
    parts, deltas = columns.parts, columns.offset_deltas[:]
    if parts is None:
        yield row.base_offset, row.span, row.append_time_ms, row.raft_index, 0, row.count
        return
    wanted = offset - row.base_offset
    skipped = max(0, bisect_right(parts.offset_deltas, wanted) - 1)
    for delta, span, time_ms, raft_index in zip(*(column[skipped:] for column in parts), strict=True):
        first, end = bisect_left(deltas, delta), bisect_left(deltas, delta + span)
        if first < end and delta + span > wanted:
            yield row.base_offset + delta, span, min(time_ms, row.append_time_ms), raft_index, first, end


def _decode_if_small(row: BatchRow, body: bytes) -> BatchColumns | None:
    """Decode a batch if it is small enough to be merged with its neighbours; otherwise return None."""
    if row.encoding == ENCODING_COLUMNS and not row.is_private:
        max_records, max_bytes = SMALL_RECORDS, SMALL_BYTES
    elif row.encoding == ENCODING_MERGED:
        max_records, max_bytes = MERGED_RECORDS // 2, MERGED_BYTES // 2
    else:
        return None
    if row.count > max_records or len(body) > max_bytes or row.append_time_ms < 0:
        return None
    try:
        columns = decode_checked_batch(row.header(), body, max_batch_bytes=max_bytes)
    except (BatchError, MissingExtra):  # also if it decompresses to more than the limit
        return None
    return columns if max(map(abs, _timestamps_ms(columns))) < TIMESTAMP_MS_MAX else None


def _merge(run: list[tuple[BatchRow, bytes, BatchColumns]]) -> Batch:
    values: list[bytes | None] = []
    keys: list[bytes | None] = []
    timestamps: list[int] = []
    offsets: list[int] = []
    headers: dict[int, tuple[Header, ...]] = {}
    parts: list[tuple[int, ...]] = []
    for row, _, columns in run:
        if columns.headers:
            headers |= {len(values) + at: pairs for at, pairs in columns.headers.items() if pairs}
        values += columns.values[:]
        keys += _keys(columns)
        timestamps += _timestamps_ms(columns)
        offsets += [row.base_offset + delta for delta in columns.offset_deltas]
        parts += parts_of(row, columns)
    bases, spans, times_ms, raft_indexes, _, _ = zip(*parts, strict=True)
    base, span, count = bases[0], bases[-1] + spans[-1] - bases[0], len(values)
    body = columns_body(values, keys, timestamps, headers)
    if count < span:
        body.offset_deltas.extend([each - base for each in offsets])
    merged_parts = Parts([each - base for each in bases], spans, times_ms, raft_indexes)
    codec = max(row.codec for row, _, _ in run)
    return seal_merged(body, base, merged_parts, (timestamps[0], max(timestamps)), codec)


def seal_merged(
    body: batch_pb2.BatchBody, base_offset: int, parts: Parts, timestamps_ms: tuple[int, int], codec: int
) -> Batch:
    """Complete a merged batch. `timestamps_ms` are those of its first record and the largest."""
    parts.write(body.parts)
    count, span = len(body.values), parts.offset_deltas[-1] + parts.spans[-1]
    header, data = seal(body, count, *timestamps_ms, cast("batch_pb2.Codec", codec), BATCH_BYTES_MAX)
    header.encoding, header.span, header.producer_id = ENCODING_MERGED, span, parts.append_times_ms[0]
    row = BatchRow.of(header, max(parts.raft_indexes), base_offset, parts.append_times_ms[-1], 0)
    return row._replace(flags=ROW_WITH_OFFSETS if count < span else 0), data


def _keys(columns: BatchColumns) -> list[bytes | None]:
    return [None] * len(columns) if columns.keys is None else list(columns.keys[:])


def _timestamps_ms(columns: BatchColumns) -> list[int]:
    first_ms, deltas = columns.first_timestamp_ms, columns.timestamp_deltas
    return [first_ms + delta for delta in deltas[:]] if deltas else [first_ms] * len(columns)
