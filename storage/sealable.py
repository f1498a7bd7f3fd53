"""Sealable: a finished segment, with the content of its offset index and snapshot files."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from quorumlog.storage.offset_index import ActiveOffsetIndex


@dataclass(frozen=True, slots=True)
class Sealable:
    """Made by a state machine, written by Log.seal in a worker thread once the segment is durable."""

    base: int  # raft index of the segment's first entry
    offset_index: ActiveOffsetIndex  # frozen: nothing is added to it any more
    next_base: int  # of the segment that follows
    # Builds the snapshot as of next_base - 1, unaffected by later entries. Returns None if this roll has
    # none.
    snapshot: Callable[[], bytes | None]
