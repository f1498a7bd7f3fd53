"""Compares how long the leader and its followers take to make the same entries durable."""

from __future__ import annotations

import math
from typing import Final

from quorumlog.raft.base.stages import EntryTimes
from quorumlog.raft.site import Site

SLOW_S: Final = 0.05  # a shorter delay is not worth a leader change
# Equal disks can differ by a factor of two, because an entry may have to wait for the previous fsync.
SLOW_FACTOR: Final = 4
SUSTAINED_S: Final = 2.0  # the total delay of slow samples at which the disk counts as slow
SAMPLE_S_MAX: Final = 1.0  # one long fsync is never enough


class SyncComparison:
    """Samples one entry at a time, from the timestamps that the leader keeps for its metrics.

    A sample is slow if a majority without the leader acknowledged the entry SLOW_FACTOR times sooner than
    the leader synced it. A slow sample adds its delay to a total, and any other sample halves the total.
    """

    def __init__(self, site: Site) -> None:
        self._node_id = site.config.node_id
        self._stages = site.stages
        self._members = site.members
        self.reset()

    def reset(self) -> None:
        """Discard the samples of an earlier leadership."""
        self.delay_s = 0.0  # of the latest sample
        self._entry: EntryTimes | None = None
        self._sampled_until = -math.inf
        self._total_s = 0.0

    def sample(self, now: float) -> list[str]:
        """Return the faster voters if this node's disk is persistently slow, and otherwise none."""
        entry = self._entry or self._stages.newest
        if entry is None or entry.appended_s < self._sampled_until:  # samples must not share an fsync
            return []
        # Under a weak sync policy, an entry is committed without waiting for the disk.
        finished_at = entry.held_s.get(self._node_id, entry.committed_s)
        self.delay_s = (finished_at or now) - entry.appended_s
        voters, limit = self._members.current.voters, entry.appended_s + self.delay_s / SLOW_FACTOR
        faster = [name for name, held_at in entry.held_s.items() if name in voters and held_at < limit]
        is_slow = self.delay_s >= SLOW_S and 2 * len(faster) > len(voters)
        total_s = self._total_s + min(self.delay_s, SAMPLE_S_MAX) if is_slow else self._total_s / 2
        self._entry = None if finished_at else entry
        if finished_at:
            self._sampled_until, self._total_s = finished_at, min(total_s, SUSTAINED_S)
        return faster if total_s >= SUSTAINED_S else []
