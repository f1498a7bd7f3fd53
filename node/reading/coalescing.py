"""Reads a run of small batches as one unit: one read, one pass of checks, and one batch for the reader.

The result is a merged batch, as in archive files (storage/archive/merging.py). A run with any irregular batch
is not merged, so the usual read path reports that batch alone.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Final

from quorumlog.proto.batch import ENCODING_COLUMNS, BadBatch, Parts
from quorumlog.proto.checksum import crc32c_of_bytes
from quorumlog.proto.concatenation import concatenate, decompressed
from quorumlog.proto.extras import MissingExtra
from quorumlog.storage.archive.merging import (
    MERGED_BYTES,
    MERGED_RECORDS,
    SMALL_BYTES,
    SMALL_RECORDS,
    TIMESTAMP_MS_MAX,
    seal_merged,
)
from quorumlog.storage.catalogue.batch_file import GAP_BYTES, Batch
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.format.keyring import Keyring
from quorumlog.storage.format.offset_index import PackedRows

_RUN_BATCHES_MIN: Final = 4  # merging costs about as much as sending this many batches one by one
_READ_BYTES: Final = 4 << 20  # bounds the memory for the gaps that a read includes
_NEAR_BYTES: Final = 256 << 10  # scattered batches are judged in stretches of this size


def small_runs(rows: PackedRows) -> Iterator[tuple[PackedRows, bool]]:
    """Divide consecutive batches into runs, and yield each with whether it should be merged."""
    done = 0
    for first, last in pairwise([*_run_starts(rows), len(rows)]):
        if last - first >= _RUN_BATCHES_MIN:
            if done < first:
                yield rows[done:first], False
            yield rows[first:last], True
            done = last
    if done < len(rows):
        yield rows[done:], False


def _run_starts(rows: PackedRows) -> list[int]:
    """Return where runs begin. One with several batches has only small ones, and no unused offset."""
    bases, sizes, counts, encodings = map(rows.column, ("base_offset", "body_size", "count", "encoding"))
    is_dense = rows[-1].next_offset - bases[0] == sum(counts)
    if is_dense and _is_small(max(sizes), max(counts)) and {*encodings} == {ENCODING_COLUMNS}:
        return [0]
    starts, next_offset = [], -1
    for number, (base, size, count, span, encoding) in enumerate(
        zip(bases, sizes, counts, rows.column("span"), encodings, strict=True)
    ):
        may_merge = encoding == ENCODING_COLUMNS and count == span and _is_small(size, count)
        if not may_merge or base != next_offset:
            starts.append(number)
        next_offset = base + count if may_merge else -1
    return starts


def _is_small(size: int, count: int) -> bool:
    return size <= SMALL_BYTES and count <= SMALL_RECORDS


def merge_bodies(
    rows: PackedRows, bodies: list[bytes], keyring: Keyring | None, max_records: int
) -> list[Batch]:
    """Verify the stored bodies of a run of small batches, and merge them. Return [] if that is impossible.

    Encrypted batches need `keyring`. Raises what it raises.
    """
    flags = {*rows.column("flags")}
    if not flags <= ({0} if keyring is None else {0, ROW_ENCRYPTED}):
        return []
    if list(map(crc32c_of_bytes, bodies)) != rows.column("body_crc"):
        return []
    if keyring is not None and ROW_ENCRYPTED in flags:
        plain = list(map(keyring.decrypt, rows, bodies))
        if any(crc32c_of_bytes(body) != row.body_crc for row, body in plain):  # the producer's checksum
            return []
        bodies = [body for _, body in plain]
    return merge_verified(rows, bodies, max_records)


def merge_verified(rows: PackedRows, bodies: list[bytes], max_records: int) -> list[Batch]:
    """Merge the verified, decrypted bodies of a run of small batches. Return [] if that is impossible."""
    try:
        if codec := max(codecs := rows.column("codec")):
            bodies = decompressed(codecs, bodies, SMALL_BYTES)
        return [_merge(rows[each], bodies[each], codec) for each in _within_limits(rows, bodies, max_records)]
    except (ValueError, MissingExtra):  # a malformed body, or a number beyond the range of its field
        return []


def _within_limits(rows: PackedRows, bodies: Sequence[bytes], max_records: int) -> Iterator[slice]:
    """Divide a run into slices that each fit one merged batch."""
    assert SMALL_RECORDS <= max_records <= MERGED_RECORDS, f"cannot merge to {max_records} records"
    bytes_before, records_before = [0, *accumulate(map(len, bodies))], [0, *accumulate(rows.column("count"))]
    first = 0
    while first < len(rows):
        last = min(
            bisect_right(bytes_before, bytes_before[first] + MERGED_BYTES) - 1,
            bisect_right(records_before, records_before[first] + max_records) - 1,
        )
        yield slice(first, last)
        first = last


def read_bodies(rows: PackedRows, read: Callable[[int, int], bytes]) -> list[bytes]:
    """Return the unverified bodies of batches of one file, which may be in any order.

    Batches that lie close together share a read. `read` takes a position and a size.
    """
    positions, sizes = rows.column("position"), rows.column("body_size")
    if (bodies := _read_at_once(positions, sizes, read)) is not None:
        return bodies
    size_at = dict(zip(positions, sizes, strict=True))
    ascending, bodies = sorted(size_at), []
    while len(bodies) < len(ascending):
        near = ascending[len(bodies) : bisect_right(ascending, ascending[len(bodies)] + _NEAR_BYTES)]
        sizes = [size_at[each] for each in near]
        bodies += _read_at_once(near, sizes, read) or map(read, near, sizes)
    return list(map(dict(zip(ascending, bodies, strict=True)).__getitem__, positions))


def _read_at_once(
    positions: list[int], sizes: list[int], read: Callable[[int, int], bytes]
) -> list[bytes] | None:
    """Return the bodies from one read, or None if the gaps between them would cost more than they save."""
    start, last = min(positions), max(positions)
    if last - start > min(len(positions) * GAP_BYTES, _READ_BYTES):
        return None
    data = read(start, last + sizes[positions.index(last)] - start)
    return [
        data[(at := position - start) : at + size] for position, size in zip(positions, sizes, strict=True)
    ]


def _merge(rows: PackedRows, bodies: Sequence[bytes], codec: int) -> Batch:
    counts = rows.column("count")
    body, timestamps_ms = concatenate(bodies, counts, rows.column("first_timestamp_ms"))
    first_ms, lowest_ms, largest_ms = timestamps_ms[0], min(timestamps_ms), max(timestamps_ms)
    if max(-lowest_ms, largest_ms) >= TIMESTAMP_MS_MAX:
        raise BadBatch("a timestamp is out of range")
    if lowest_ms < largest_ms:
        body.timestamp_deltas.extend([each - first_ms for each in timestamps_ms])
    deltas = [0, *accumulate(counts[:-1])]
    parts = Parts(deltas, counts, rows.column("append_time_ms"), rows.column("raft_index"))
    return seal_merged(body, rows[0].base_offset, parts, (first_ms, largest_ms), codec)
