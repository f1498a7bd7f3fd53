"""Converts stored batches for readers that need another form.

Kafka batches are translated for native readers that cannot decode them, such as those without the codec.
Merged batches (several stored as one) are split for readers that need the originals or their append times.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

from quorumlog.node.base.decoding import total_us
from quorumlog.node.base.yield_budget import TurnAllowance
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import (
    ENCODING_COLUMNS,
    ENCODING_KAFKA,
    ENCODING_MERGED,
    BadBatch,
    BatchColumns,
    body_of,
    decode_checked_batch,
)
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.kafka.records import is_compressed
from quorumlog.proto.protocol import BATCH_BYTES_MAX, MIB
from quorumlog.storage.archive.merging import parts_of, split
from quorumlog.storage.catalogue.batch_file import Batch
from quorumlog.storage.format.keyring import Keyring, stored_key_id
from quorumlog.storage.format.offset_index import BatchRow

_Batch: TypeAlias = tuple[BatchRow, bytes]

_RESPONSE_BYTES: Final = MIB  # a response takes no further batch above this
_PIECE_BYTES: Final = BATCH_BYTES_MAX // 2
_FIELD_BYTES: Final = 32  # the most that a record or header takes in a BatchBody beside its content
# A placeholder with a valid checksum and an invalid body. The reader raises UnreadableBatch, and can skip it.
_UNREADABLE: Final = b"\xff\xff"


def can_run_inline(batches: Sequence[_Batch], allowance: TurnAllowance) -> bool:
    """Return whether this turn of the event loop has time to convert these Kafka batches, and take it."""
    foreign = [(row, body) for row, body in batches if row.encoding == ENCODING_KAFKA]
    return not any(is_compressed(body) for _, body in foreign) and allowance.take(total_us(foreign))


def as_columnar(batches: Sequence[_Batch], offset: int) -> tuple[list[_Batch], int]:
    """Translate Kafka batches to the native (columnar) format from `offset` on.

    Return the batches, and the offset to continue from if a size limit was reached (otherwise 0).
    """
    translated: list[_Batch] = []
    size = 0
    for stored in batches:
        for row, body in _pieces(*stored, offset) if stored[0].encoding == ENCODING_KAFKA else [stored]:
            translated.append((row, body))
            size += len(body)
            if size >= _RESPONSE_BYTES and row.next_offset < batches[-1][0].next_offset:
                return translated, row.next_offset
    return translated, 0


def _pieces(row: BatchRow, body: bytes, offset: int) -> Iterator[_Batch]:
    """Convert a Kafka batch to one or more native batches, each within the size limit when uncompressed."""
    try:
        columns = decode_checked_batch(row.header(), body)
    except BadBatch:
        yield _with_body(row._replace(count=1), _UNREADABLE)
        return
    deltas, firsts = columns.offset_deltas, _firsts(columns)
    bounds = [0, *(deltas[first] for first in firsts[1:]), row.span]
    wanted = bisect_left(bounds, offset - row.base_offset + 1) - 1
    for number in range(max(0, wanted), len(firsts)):
        positions = range(firsts[number], firsts[number + 1] if number + 1 < len(firsts) else row.count)
        base, span = bounds[number], bounds[number + 1] - bounds[number]
        piece = row._replace(base_offset=row.base_offset + base, span=span, count=len(positions))
        packed = body_of(
            columns, positions, is_filtered=len(positions) < span, base_delta=base
        ).SerializeToString()
        yield _with_body(piece, packed if len(packed) <= BATCH_BYTES_MAX else _UNREADABLE)


def _firsts(columns: BatchColumns) -> list[int]:
    """Return the record positions at which to split a batch, so that each piece fits the size limit."""
    fields = len(columns) + sum(map(len, columns.headers.values()))
    if columns.size + fields * _FIELD_BYTES <= _PIECE_BYTES:
        return [0]
    firsts, size = [0], 0
    for position in range(len(columns)):
        record = columns.record(position)
        needed = record.size + (1 + len(record.headers)) * _FIELD_BYTES
        if size and size + needed > _PIECE_BYTES:
            firsts.append(position)
            size = 0
        size += needed
    return firsts


def _with_body(row: BatchRow, body: bytes) -> _Batch:
    changed = row._replace(
        encoding=ENCODING_COLUMNS, codec=batch_pb2.CODEC_NONE, body_size=len(body), body_crc=crc32c(body)
    )
    return changed, body


def as_produced(
    batches: Sequence[Batch], offset: int, max_bytes: int, max_batches: int, keyring: Keyring
) -> tuple[list[Batch], int]:
    """Split batches that were merged for storage back into the original batches, from `offset` on.

    Return the batches, and the offset to resume at if a limit was reached (else 0). Encryption is preserved.
    """
    found: list[Batch] = []
    for stored in batches:
        for row, body in _parts(*stored, offset, keyring):
            max_bytes -= len(body)
            if found and (max_bytes < 0 or len(found) == max_batches):
                return found, row.base_offset
            found.append((row, body))
    return found, 0


def _parts(row: BatchRow, body: bytes, offset: int, keyring: Keyring) -> Iterator[Batch]:
    if row.encoding != ENCODING_MERGED:
        yield row, body
        return
    key_id = stored_key_id(row, body)
    for part in split(*keyring.decrypt(row, body), offset):
        yield keyring.encrypt(key_id, *part)


class AppendTimes:
    """The offsets and append times of the produced batches that were merged into one stored batch."""

    def __init__(self, row: BatchRow, body: bytes) -> None:
        """Read the original append times from a merged batch's plaintext. Raises BadBatch, MissingExtra."""
        parts = list(parts_of(row, decode_checked_batch(row.header(), body)))
        self._base = row.base_offset
        self._starts = array("I", [part[0] - self._base for part in parts])
        self._ends = array("I", [part[0] + part[1] - self._base for part in parts])
        self._times_ms = array("q", [part[2] for part in parts])

    def first_at(self, offset: int, time_ms: int) -> tuple[int, int] | None:
        """Return the offset and time of the first batch from `offset` on, appended at or after `time_ms`."""
        number = max(bisect_right(self._ends, offset - self._base), bisect_left(self._times_ms, time_ms))
        if number == len(self._starts):
            return None
        return self._base + self._starts[number], self._times_ms[number]

    def near(self, offset: int, *, backwards: bool) -> int:
        """Return an offset's append time. For a deleted offset, use the next (or previous) batch's time."""
        if backwards:
            return self._times_ms[max(0, bisect_right(self._starts, offset - self._base) - 1)]
        return self._times_ms[min(bisect_right(self._ends, offset - self._base), len(self._ends) - 1)]
