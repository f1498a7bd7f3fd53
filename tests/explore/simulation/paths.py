"""Counts how often the replicas of a run take the fast path, so that runs are known to exercise it."""

from __future__ import annotations

from collections import Counter

from quorumlog.raft.replica import Replica


class CountedReplica(Replica):
    """`counts`: `propose` and `commit` for entries on the fast path, `short` for short messages.

    `crossed` counts entries that were proposed on the fast path and committed by a tick.
    """

    counts: Counter[str] = Counter()
    _uncommitted = 0

    def propose(self, *arguments):
        before = self.raft_log.last_index
        super().propose(*arguments)
        if self.raft_log.last_index > before:
            self.counts["propose"] += 1
            self.counts["crossed"] += bool(self._uncommitted)
            self._uncommitted = self.raft_log.last_index
        else:
            self.counts["queued"] += 1

    def step_short(self, *arguments):
        self.counts["short"] += 1
        return super().step_short(*arguments)

    def _commit_now(self):
        before = self.raft_log.commit_index
        super()._commit_now()
        if before < self._uncommitted <= self.raft_log.commit_index:
            self.counts["commit"] += 1
            self._uncommitted = 0
