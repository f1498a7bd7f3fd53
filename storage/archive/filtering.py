"""Removes records from a batch, without changing the offsets of the remaining records."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from quorumlog.proto.batch import BadBatch, BatchColumns, decode_checked_batch, with_records
from quorumlog.storage.format import ROW_WITH_OFFSETS
from quorumlog.storage.format.offset_index import BatchRow


def decode_unless_malformed(row: BatchRow, body: bytes) -> BatchColumns | None:
    """Decode a verified, decrypted batch; return None if it is malformed. Raises MissingExtra."""
    try:
        return decode_checked_batch(row.header(), body)
    except BadBatch:
        return None


def filter_batch(row: BatchRow, body: bytes, kept: Sequence[int]) -> tuple[BatchRow, bytes]:
    """Return the batch with only the records at the positions `kept`. Its count is 0 if none remain."""
    if not kept:
        return row._replace(count=0), b""
    if len(kept) == row.count:
        return row, body
    header, body = with_records(row.header(), body, kept)
    return row._replace(
        body_size=header.body_size,
        body_crc=header.body_crc32c,
        count=header.count,
        codec=header.codec,
        flags=row.flags | ROW_WITH_OFFSETS,
    ), body


def within(row: BatchRow, offsets: Sequence[int]) -> Sequence[int]:
    """Return the ascending `offsets` that fall within a batch."""
    return offsets[bisect_left(offsets, row.base_offset) : bisect_left(offsets, row.next_offset)]


def without(
    row: BatchRow, body: bytes, offsets: Sequence[int], kept: Sequence[int] | None = None
) -> list[int]:
    """Return the positions in a batch (those in `kept`, or all) of the records not listed in `offsets`.

    A malformed batch cannot be divided, so it loses all its records if one is listed.
    """
    hidden = set(within(row, offsets))
    positions = list(range(row.count)) if kept is None else list(kept)
    if not hidden:
        return positions
    if len(hidden) == row.span or (columns := decode_unless_malformed(row, body)) is None:
        return []
    deltas = columns.offset_deltas
    return [position for position in positions if row.base_offset + deltas[position] not in hidden]
