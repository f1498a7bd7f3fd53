"""Statistics of the cleaner on this node. Only a leader cleans."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class CleanerStats:
    """The cleaner's counters since the node started. `last_pass_ms` and `waiting_bytes` are gauges."""

    passes: int = 0  # each covers all topics
    failures: int = 0  # failed passes, and failed topics within a pass
    deleted_jobs: int = 0  # waiting ones, by the log's size limit
    read_bytes: int = 0
    written_bytes: int = 0
    last_pass_ms: int = 0  # Unix time of the last successful pass; 0 if there was none
    waiting_bytes: int = 0  # bytes of compacted topics in sealed segments that await compaction
    # Tiered storage, while this node leads.
    transfer_problem: str = ""  # why the last upload, or rewrite of remote files, failed
