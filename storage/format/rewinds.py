"""Corrects append times after an operator has set the cluster's clock back (a *rewind*).

Files are immutable, so a batch written before a rewind keeps its stored append time, which may now lie in the
future. Reads cap that time at the value to which the clock was set, so that append times never decrease.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from quorumlog.storage.format.offset_index import BatchRow

# Raft index and time of each rewind; both ascend. A rewind is the first entry of its segment.
Rewinds: TypeAlias = Sequence[tuple[int, int]]


def rewound_ms(rewinds: Rewinds, raft_index: int, time_ms: int) -> int:
    """Return an entry's append time, capped at the time to which the clock was later set back, if any."""
    return next((min(time_ms, to_ms) for index, to_ms in rewinds if raft_index < index), time_ms)


def rewound(rewinds: Rewinds, row: BatchRow) -> BatchRow:
    """Return a batch's metadata with its append time capped by any later rewind of the log's clock."""
    if not rewinds:
        return row
    return row._replace(append_time_ms=rewound_ms(rewinds, row.raft_index, row.append_time_ms))
