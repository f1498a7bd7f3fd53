"""Turns changes in this node's view of the cluster into events, and its counters into a series."""

from __future__ import annotations

import math

from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.http.history.events import Events
from quorumlog.node.http.history.series import Series
from quorumlog.raft.base.histogram import Histogram
from quorumlog.raft.base.status import Role
from quorumlog.raft.consensus import Consensus


class NodeSampler:
    """Samples this node's counters, and records cluster changes as events.

    Elections and alarms are recorded immediately, other changes at the next sample.
    """

    def __init__(self, consensus: Consensus, cleaner: CleanerStats, events: Events) -> None:
        self.series = Series(("append_ms", "fsync_ms", "disk_bytes"))
        self._consensus = consensus
        self._cleaner = cleaner
        self._events = events
        self._leader: tuple[str, int] | None = None  # with its term
        self._alarms: set[str] = set()
        self._learners = {name: member.learner for name, member in consensus.members.items()}
        self._lost: set[str] = set()
        self._first_index = 0
        self._failures = 0
        self._durations: dict[str, tuple[int, float]] = {}  # count and sum at the last sample
        consensus.on_role.append(self._on_role)
        consensus.on_alarms.append(self._on_alarms)

    def sample(self, archive_bytes: int) -> None:
        """Add a point, and the events since the last one."""
        status, counted = self._consensus.status(), self._consensus.counters()
        self.series.add(
            (
                self._mean_ms("append", counted.appends),
                self._mean_ms("fsync", counted.syncs),
                status.log_bytes + archive_bytes,
            )
        )
        self._on_alarms()
        self._note_members()
        self._note_peers()
        if 0 < self._first_index < status.first_index:
            self._events.add("cleaner", f"Deleted the segments before entry {status.first_index:,}")
        if self._cleaner.failures > self._failures:
            self._events.add("cleaner", "A cleaner pass failed; see this node's log", "warn")
        self._first_index, self._failures = status.first_index, self._cleaner.failures

    def _mean_ms(self, name: str, histogram: Histogram) -> float:
        count_before, sum_before_s = self._durations.get(name, (0, 0.0))
        count, sum_s = self._durations[name] = sum(histogram.counts), histogram.sum_s
        return 1000 * (sum_s - sum_before_s) / (count - count_before) if count > count_before else math.nan

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        before, self._leader = self._leader, None if leader_id is None else (leader_id, term)
        if self._leader not in (None, before):
            self._events.add("election", f"{leader_id} became leader in term {term}", "good")
        elif self._leader is None and before is not None:
            self._events.add("election", f"Lost the leader, {before[0]}", "warn")

    def _on_alarms(self) -> None:
        before, self._alarms = self._alarms, set(self._consensus.alarms)
        for alarm in sorted(self._alarms - before):
            self._events.add("alarm", f"{alarm} raised on {self._consensus.node_id}", "bad")
        for alarm in sorted(before - self._alarms):
            self._events.add("alarm", f"{alarm} cleared on {self._consensus.node_id}", "good")

    def _note_members(self) -> None:
        before = self._learners
        self._learners = {name: member.learner for name, member in self._consensus.members.items()}
        for name, is_learner in self._learners.items():
            if before.get(name) != is_learner:
                verb = "became" if name in before else "joined as"
                self._events.add("member", f"{name} {verb} a {'learner' if is_learner else 'voter'}")
        for name in sorted(before.keys() - self._learners.keys()):
            self._events.add("member", f"{name} was removed")

    def _note_peers(self) -> None:
        peers, before = self._consensus.peers, self._lost
        # A peer without a client address has never connected. Otherwise every start would report it as lost.
        self._lost = {name for name, peer in peers.items() if not peer.connected and peer.client_address}
        for name in sorted(self._lost - before):
            self._events.add("member", f"Lost the connection to {name}", "warn")
        for name in sorted((before - self._lost) & peers.keys()):
            self._events.add("member", f"Reconnected to {name}", "good")
