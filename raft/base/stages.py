"""Records when each entry of this leader is appended, stored by each node, committed and applied.

Metrics, traces and the detection of a slow disk use these times. The stages of a write are

    queue      its first command waits to become part of an entry
    sync       the leader writes the entry to its own disk
    replicate  it waits for the disks of others, until a majority has it
    apply      it is committed, and waits until the leader has applied it

The stages are consecutive and add up to the whole latency, because under the sync policy `always` no entry is
committed before it is on the leader's disk.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from quorumlog.raft.base.histogram import Histogram


class Stage(enum.StrEnum):
    """A phase of a write on the leader."""

    QUEUE = "queue"
    SYNC = "sync"
    REPLICATE = "replicate"
    APPLY = "apply"


@dataclass(slots=True, eq=False)
class EntryTimes:
    """When an entry reached each stage, in seconds of the leader's monotonic clock; 0 if not observed."""

    appended_s: float = 0.0  # it is in the leader's log, on its way to the disk and to the peers
    # By node, the leader included: when it held the entry as durably as the sync policy requires.
    held_s: dict[str, float] = field(default_factory=dict)
    committed_s: float = 0.0  # a majority holds it
    applied_s: float = 0.0
    queued_s: float = 0.0  # its first command was queued


_MEASURE_COUNT: Final = 32  # entries at a time: that costs a write a third of measuring each at once

UNTIMED: Final = EntryTimes()  # of what no stage was noted of


class Stages:
    """Times each entry on the leader, and keeps latency histograms for queue, sync, replicate and apply."""

    def __init__(self, clock: Callable[[], float], node_id: str) -> None:
        self.newest: EntryTimes | None = None  # of this leadership
        self._histograms = {stage: Histogram() for stage in Stage}
        self._total = Histogram()
        self._unmeasured: list[EntryTimes] = []
        self._clock = clock
        self._node_id = node_id
        self._appended: dict[int, EntryTimes] = {}  # by raft index, ascending, until they are applied

    @property
    def histograms(self) -> dict[Stage, Histogram]:
        """The latency histogram of each stage of a write: queue, sync, replicate and apply."""
        self._measure()
        return self._histograms

    @property
    def total(self) -> Histogram:
        """The histogram of the time from appending an entry on this leader to applying it."""
        self._measure()
        return self._total

    def reset(self) -> None:
        """Discard the timings of unapplied entries, when this node gains or loses leadership."""
        self._appended.clear()
        self.newest = None

    def appended(self, index: int, queued_s: float, now: float) -> None:
        """Record that an entry was appended at `now`, and its first command queued at `queued_s`."""
        self._appended[index] = self.newest = EntryTimes(now, {}, 0.0, 0.0, queued_s)

    def held(self, node_id: str, index: int, now: float) -> None:
        """Record that a node has stored the entries up to `index`."""
        for each, times in self._appended.items():
            if each > index:
                break
            times.held_s.setdefault(node_id, now)

    def committed(self, index: int) -> None:
        """Record that the entries up to `index` are committed."""
        for each, times in self._appended.items():
            if each > index:
                break
            times.committed_s = times.committed_s or self._clock()

    def applied(self, index: int) -> EntryTimes:
        """Stop tracking an entry that was applied or replaced, and return when it reached each stage."""
        times = self._appended.pop(index, None) or EntryTimes()
        times.applied_s = self._clock()
        return times

    def count(self, times: EntryTimes, appended_s: float) -> None:
        """Add an applied entry to the histograms, even if this node has lost leadership since its append."""
        if not times.appended_s:
            self._total.add(times.applied_s - appended_s)
            return
        self._unmeasured.append(times)
        if len(self._unmeasured) >= _MEASURE_COUNT:
            self._measure()

    def _measure(self) -> None:
        queue, sync, replicate, apply = self._histograms.values()
        for times in self._unmeasured:
            appended_s, committed_s = times.appended_s, times.committed_s
            self._total.add(times.applied_s - appended_s)
            if committed_s:
                synced_s = min(times.held_s.get(self._node_id, appended_s), committed_s)
                queue.add(appended_s - times.queued_s)
                sync.add(synced_s - appended_s)
                replicate.add(committed_s - synced_s)
                apply.add(times.applied_s - committed_s)
        self._unmeasured.clear()
