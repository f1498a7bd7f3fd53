"""The retention limits of the whole log, as opposed to those of a topic. The cleaner enforces them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from quorumlog.proto import entry_pb2
from quorumlog.raft.config import DAY_S, REPLAY_BYTES


@dataclass(frozen=True, slots=True)
class RetentionLimits:
    """The log's retention limits in this node's configuration. None means no limit."""

    size_bytes: int | None = None  # the size of the newest log files to retain
    age_s: float | None = None
    # The newest bytes are retained for nodes that were offline, even if all their records are deleted.
    replay_bytes: int = REPLAY_BYTES
    reclaim_within_s: float = DAY_S  # the delay before erasing a deleted topic's bytes begins
    # How long a compaction can be undone; the removed records stay on disk until then.
    clean_undo_s: float = 3_600.0
    grace_period_s: float = 7 * DAY_S  # of tiered storage: before a deletion, and before an adoption
    omits_indexes: bool = False  # `size_bytes` was carried over from a feature level that did not count them

    @property
    def any(self) -> bool:
        """Whether a retention size or age is set for the whole log."""
        return self.size_bytes is not None or self.age_s is not None

    def agreed(self, limits: Mapping[int, int]) -> RetentionLimits:
        """Return these limits, overridden by those that the cluster has set (keyed by entry_pb2.LogLimit)."""
        if not limits:
            return self
        seconds = {limit: value / 1000 for limit, value in limits.items()}
        return RetentionLimits(
            limits.get(entry_pb2.LOG_RETENTION_BYTES, self.size_bytes) or None,
            seconds.get(entry_pb2.LOG_RETENTION_AGE_MS, self.age_s) or None,
            limits.get(entry_pb2.LOG_REPLAY_BYTES, self.replay_bytes),
            seconds.get(entry_pb2.LOG_RECLAIM_WITHIN_MS, self.reclaim_within_s),
            seconds.get(entry_pb2.LOG_CLEAN_UNDO_MS, self.clean_undo_s),
            seconds.get(entry_pb2.LOG_TIERING_GRACE_MS, self.grace_period_s),
            bool(limits.get(entry_pb2.LOG_RETENTION_OMITS_INDEXES)),
        )
