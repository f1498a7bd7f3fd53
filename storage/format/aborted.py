"""Recognizes the rows that Kafka transactions leave in an offset index: aborted batches, and markers.

A transaction's batches are stored as they arrive. When it ends, a *marker* takes one offset in each of its
partitions, as in Kafka. The marker is a row without a body, and does not say whether the transaction was
aborted: the state machine keeps a list of *aborted ranges* for that.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from operator import itemgetter
from typing import Final, NamedTuple, TypeAlias

from quorumlog.proto.batch import ENCODING_KAFKA
from quorumlog.storage.format import ROW_MARKER
from quorumlog.storage.format.offset_index import NO_TIMESTAMP, BatchRow


class AbortedRange(NamedTuple):
    """The offsets of one partition within which all batches of one producer are aborted."""

    first: int
    end: int  # the offset of the marker
    raft_index: int  # of the entry that aborted the transaction


# One partition's ranges by producer id, ascending.
AbortedRanges: TypeAlias = Mapping[int, Sequence[AbortedRange]]

_END: Final = itemgetter(1)


def marker_row(raft_index: int, offset: int, append_time_ms: int) -> BatchRow:
    """Return the row of a transaction marker."""
    origin = raft_index, offset, append_time_ms, NO_TIMESTAMP, NO_TIMESTAMP, 0, 0
    return BatchRow._make((*origin, 0, 0, 0, 1, 0, 0, ENCODING_KAFKA, 0, ROW_MARKER))


def is_aborted(aborted: AbortedRanges, row: BatchRow) -> bool:
    """Return whether a batch belongs to an aborted transaction."""
    ranges = aborted.get(row.producer_id)
    if not ranges or row.encoding != ENCODING_KAFKA:  # a merged batch has a time in place of the producer id
        return False
    number = bisect_right(ranges, row.base_offset, key=_END)
    return number < len(ranges) and ranges[number].first <= row.base_offset


def is_skipped(aborted: AbortedRanges, row: BatchRow) -> bool:
    """Return whether a row is a marker or an aborted batch."""
    return bool(row.flags & ROW_MARKER) or is_aborted(aborted, row)
