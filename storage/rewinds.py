"""Rewinds: entries that set the log's clock back, and their effect on earlier append times.

Files are immutable, so a batch keeps its stored time. Reads report the time of the next rewind if that is
earlier. The batch was appended before that rewind, so it never appears older than it is, and reported append
times never decrease.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from quorumlog.storage.offset_index import BatchRow

# Raft index and time of each rewind; both ascend. A rewind is the first entry of its segment.
Rewinds: TypeAlias = Sequence[tuple[int, int]]


def rewound_ms(rewinds: Rewinds, raft_index: int, time_ms: int) -> int:
    """Return the effective time of an entry that was stored with `time_ms`."""
    return next((min(time_ms, to_ms) for index, to_ms in rewinds if raft_index < index), time_ms)


def rewound(rewinds: Rewinds, row: BatchRow) -> BatchRow:
    """Return a stored row with its effective append time."""
    if not rewinds:
        return row
    return row._replace(append_time_ms=rewound_ms(rewinds, row.raft_index, row.append_time_ms))
