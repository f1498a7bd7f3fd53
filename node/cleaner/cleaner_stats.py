"""Statistics of the cleaner on this node. Only a leader cleans."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class CleanerStats:
    """Counters since the node started, except for `last_pass_ms` and `waiting_bytes`."""

    passes: int = 0  # over all topics
    failures: int = 0  # of a pass, or of one topic within it
    read_bytes: int = 0
    written_bytes: int = 0
    last_pass_ms: int = 0  # when the last pass ended without a failure, since 1970; 0: none has
    waiting_bytes: int = 0  # of compacted topics, in sealed segments: not compacted yet
