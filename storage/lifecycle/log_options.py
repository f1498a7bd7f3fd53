"""Node-local options of a log."""

from __future__ import annotations

from dataclasses import dataclass

from quorumlog.storage.format import MAX_SEGMENT_BYTES, SEGMENT_HEADER_BYTES

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class LogOptions:
    """Size settings of this node; they may differ between replicas."""

    segment_bytes: int = 64 * MIB  # a leader starts a new segment rather than exceed it
    segment_entries: int = 100_000  # bounds the replay at start and the size of an offset index
    reserve_bytes: int = 8 * MIB  # left free for term, snapshot and offset index files and a leader's no-op
    open_segments: int = 64  # sealed ones kept open, each with its descriptors and its index
    index_bytes: int = 32 * MIB  # of all open ones: 20 segments of 100,000 entries, or 64 of 32,000

    def __post_init__(self) -> None:
        assert SEGMENT_HEADER_BYTES < self.segment_bytes <= MAX_SEGMENT_BYTES, self.segment_bytes
        assert self.segment_entries >= 1
        assert self.open_segments >= 1
