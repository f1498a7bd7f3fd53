"""RetentionLimits: the limits of the whole log, which the cleaner enforces."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from quorumlog.proto import entry_pb2
from quorumlog.raft.config import DAY_S, REPLAY_BYTES


@dataclass(frozen=True, slots=True)
class RetentionLimits:
    """The minimum that retention keeps, by this node's configuration. None: no limit."""

    size_bytes: int | None = None  # of the newest log files
    age_s: float | None = None
    # Of the newest log files, for nodes that were away, though nothing in them can be read any more.
    replay_bytes: int = REPLAY_BYTES
    reclaim_within_s: float = DAY_S  # until deleted topics begin to leave the disks
    clean_undo_s: float = 3_600.0  # so long a compaction can be undone, and the disks keep what it took out

    @property
    def any(self) -> bool:
        """Does the whole log have a limit?"""
        return self.size_bytes is not None or self.age_s is not None

    def agreed(self, limits: Mapping[int, int]) -> RetentionLimits:
        """Return them with what the cluster has set, by entry_pb2.LogLimit."""
        if not limits:
            return self
        seconds = {limit: value / 1000 for limit, value in limits.items()}
        return RetentionLimits(
            limits.get(entry_pb2.LOG_RETENTION_BYTES, self.size_bytes) or None,
            seconds.get(entry_pb2.LOG_RETENTION_AGE_MS, self.age_s) or None,
            limits.get(entry_pb2.LOG_REPLAY_BYTES, self.replay_bytes),
            seconds.get(entry_pb2.LOG_RECLAIM_WITHIN_MS, self.reclaim_within_s),
            seconds.get(entry_pb2.LOG_CLEAN_UNDO_MS, self.clean_undo_s),
        )


KEEP_EVERYTHING: Final = RetentionLimits()
