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
from quorumlog.proto.codec import decompress
from quorumlog.proto.concatenation import concatenate
from quorumlog.proto.extras import MissingExtra
from quorumlog.storage.archive.batch_file import GAP_BYTES, Batch
from quorumlog.storage.archive.merging import (
    MERGED_BYTES,
    MERGED_RECORDS,
    SMALL_BYTES,
    SMALL_RECORDS,
    TIMESTAMP_MS_MAX,
    seal_merged,
)
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.keyring import Keyring
from quorumlog.storage.offset_index import PackedRows

_RUN_BATCHES_MIN: Final = 4  # merging costs about as much as sending this many batches one by one


def small_runs(rows: PackedRows) -> Iterator[tuple[PackedRows, bool]]:
    """Divide consecutive batches into runs, and yield each with whether it should be merged."""
    sizes, counts = rows.column("body_size"), rows.column("count")
    bytes_before, records_before = [0, *accumulate(sizes)], [0, *accumulate(counts)]
    done = 0
    for first, last in _stretches(rows, sizes, counts):
        while last - first >= _RUN_BATCHES_MIN:
            fitting = min(
                bisect_right(bytes_before, bytes_before[first] + MERGED_BYTES),
                bisect_right(records_before, records_before[first] + MERGED_RECORDS),
            )
            if done < first:
                yield rows[done:first], False
            done = min(last, fitting - 1)
            yield rows[first:done], True
            first = done
    if done < len(rows):
        yield rows[done:], False


def _stretches(rows: PackedRows, sizes: list[int], counts: list[int]) -> Iterator[tuple[int, int]]:
    """Yield ranges of positions. One with several batches has only small ones, and no unused offset."""
    bases, encodings = rows.column("base_offset"), rows.column("encoding")
    is_dense = rows[-1].next_offset - bases[0] == sum(counts)
    if (
        is_dense
        and max(sizes) <= SMALL_BYTES
        and max(counts) <= SMALL_RECORDS
        and {*encodings} == {ENCODING_COLUMNS}
    ):
        return iter([(0, len(rows))])
    cuts, next_offset = [], -1
    for number, (base, size, count, span, encoding) in enumerate(
        zip(bases, sizes, counts, rows.column("span"), encodings, strict=True)
    ):
        is_small = encoding == ENCODING_COLUMNS and size <= SMALL_BYTES and count == span <= SMALL_RECORDS
        if not is_small or base != next_offset:
            cuts.append(number)
        next_offset = base + count if is_small else -1
    return pairwise([*cuts, len(rows)])


def read_merged(rows: PackedRows, read: Callable[[int, int], bytes], keyring: Keyring | None) -> Batch | None:
    """Read and verify a run of small batches, and merge them. Return None if they cannot be merged.

    `read` takes a position and a size. Without `keyring`, encrypted batches stay as they are. Raises what
    `read` and the keyring raise.
    """
    flags = {*rows.column("flags")}
    if not flags <= ({0} if keyring is None else {0, ROW_ENCRYPTED}):
        return None
    bodies = _bodies(rows, read)
    if list(map(crc32c_of_bytes, bodies)) != rows.column("body_crc"):
        return None
    if keyring is not None and ROW_ENCRYPTED in flags:
        plain = list(map(keyring.decrypt, rows, bodies))
        if any(crc32c_of_bytes(body) != row.body_crc for row, body in plain):  # the producer's checksum
            return None
        bodies = [body for _, body in plain]
    try:
        return _merge(rows, bodies)
    except (ValueError, MissingExtra):  # a malformed body, or a number beyond the range of its field
        return None


def _bodies(rows: PackedRows, read: Callable[[int, int], bytes]) -> list[bytes]:
    positions, sizes = rows.column("position"), rows.column("body_size")
    start, end = positions[0], positions[-1] + sizes[-1]
    if not 0 < end - start <= len(rows) * GAP_BYTES:
        return list(map(read, positions, sizes))
    data = read(start, end - start)
    return [
        data[(at := position - start) : at + size] for position, size in zip(positions, sizes, strict=True)
    ]


def _merge(rows: PackedRows, bodies: Sequence[bytes]) -> Batch:
    codecs, counts = rows.column("codec"), rows.column("count")
    if codec := max(codecs):
        pairs = zip(codecs, bodies, strict=True)
        bodies = [decompress(each, body, SMALL_BYTES) if each else body for each, body in pairs]
    body, timestamps_ms = concatenate(bodies, counts, rows.column("first_timestamp_ms"))
    first_ms, lowest_ms, largest_ms = timestamps_ms[0], min(timestamps_ms), max(timestamps_ms)
    if max(-lowest_ms, largest_ms) >= TIMESTAMP_MS_MAX:
        raise BadBatch("a timestamp is out of range")
    if lowest_ms < largest_ms:
        body.timestamp_deltas.extend([each - first_ms for each in timestamps_ms])
    deltas = [0, *accumulate(counts[:-1])]
    parts = Parts(deltas, counts, rows.column("append_time_ms"), rows.column("raft_index"))
    return seal_merged(body, rows[0].base_offset, parts, (first_ms, largest_ms), codec)
