"""Counts how often the functions of raft/steady.py take an event, and how often the paths cross."""

from __future__ import annotations

from collections import Counter

from quorumlog.raft.steady import Steady


class CountedSteady(Steady):
    """`counts`: `NAME` for events that were taken, `NAME-declined` for those left to the general path.

    `crossed` counts entries that were proposed here and committed by the general path, and entries that were
    appended here and acknowledged there.
    """

    counts: Counter[str] = Counter()
    _uncommitted = _unacknowledged = 0

    def _count(self, name, is_taken):
        self.counts[name if is_taken else f"{name}-declined"] += 1
        return is_taken

    def propose(self, *arguments):
        is_taken = super().propose(*arguments)
        if is_taken:
            self.counts["crossed"] += bool(self._uncommitted)
            self._uncommitted = self._proposed
        return self._count("propose", is_taken)

    def commit(self, *arguments):
        before = self._engine.commit_index
        is_taken = super().commit(*arguments)
        if before < self._uncommitted <= self._engine.commit_index:
            self._uncommitted = 0
        return self._count("commit", is_taken)

    def append(self, *arguments):
        before = self._raft_log.last_index
        is_taken = super().append(*arguments)
        if self._raft_log.last_index > before:
            self._unacknowledged = self._raft_log.last_index
        return self._count("append", is_taken)

    def acknowledge(self):
        is_taken = super().acknowledge()
        if 0 < self._unacknowledged <= self._log.durable_index:
            self.counts["crossed"] += not is_taken
            self._unacknowledged = 0
        return self._count("acknowledge", is_taken)
