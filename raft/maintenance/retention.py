"""Deletes old segments, the same ones on every node.

The leader proposes a new log start index through Raft. Each node deletes the segments before that index once
its own snapshot at that index is durable. The leader delays the proposal by up to PATIENCE_S while a
connected follower still needs the entries; after that, the follower gets a snapshot.
"""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Callable
from typing import Final

from quorumlog.raft.base.errors import fail
from quorumlog.raft.cluster_clock import ClusterClock
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader
from quorumlog.raft.progress import State
from quorumlog.storage.errors import Corrupt, NoSpace
from quorumlog.storage.log import Drop

logger = logging.getLogger(__name__)

CHECK_S: Final = 1.0
PATIENCE_S: Final = 30.0
HEARD_S: Final = 1.0  # a peer that answered so lately is connected
# After the wall clock jumps ahead, the retention clock catches up at this fraction of elapsed time. A jump of
# one hour takes ten, in which the clock can be corrected. A suspended machine looks the same, which only
# delays deletions.
CATCH_UP: Final = 0.1


class RetentionClock:
    """The clock by which records expire. Read it once a second.

    A wall clock that jumps ahead would delete records early, so this clock limits it:

    - After a forward jump, it catches up gradually, running faster than real time by the fraction CATCH_UP.
    - It follows a backward jump at once, and also the correction of that jump.
    - It is never ahead of a majority of the voters, so one wrong clock, even the leader's, expires nothing.
    """

    def __init__(
        self,
        monotonic: Callable[[], float],
        wall_clock_ms: Callable[[], int],
        voters_ms: Callable[[], int | None],
    ) -> None:
        """Start the clock. `voters_ms()` gives the latest time that a majority's clocks have reached."""
        self._monotonic = monotonic
        self._wall_clock_ms = wall_clock_ms
        self._voters_ms = voters_ms
        self._read_at = monotonic()
        self._reached_ms: float = wall_clock_ms()  # up to this time the wall clock is believed

    def advance_to(self, time_ms: int) -> None:
        """Let the clock jump forward to `time_ms`, in case the wall clock was far behind at startup."""
        self._reached_ms = max(self._reached_ms, time_ms)

    def rewind(self) -> None:
        """Reset this clock to the wall clock, after an operator has set the cluster's time back."""
        self._reached_ms = min(self._reached_ms, self._wall_clock_ms())

    def now_ms(self) -> int:
        """Return the Unix time in ms by which records expire; 0 until a majority reports its clocks."""
        read_at = self._monotonic()
        passed_ms = (read_at - self._read_at) * 1000
        self._read_at = read_at
        now_ms = min(self._wall_clock_ms(), self._reached_ms + passed_ms * (1 + CATCH_UP))
        self._reached_ms = max(self._reached_ms, now_ms)
        return int(min(now_ms, self._voters_ms() or 0))


class Retention:
    """Deletes this node's segments before the replicated log start index, one deletion at a time."""

    def __init__(
        self,
        context: ReplicaContext,
        leader: Leader,
        cluster_clock: ClusterClock,
        is_joining: Callable[[], bool],
    ) -> None:
        """`is_joining()` says whether a backfill is moving the start of the log."""
        host = context.host
        self._is_joining = is_joining
        self._log = context.log
        self._machine = context.machine
        self._worker = host.seal_worker
        self._clock = host.clock
        self._alarms = context.alarms
        self._leader = leader
        self.clock = RetentionClock(host.clock, cluster_clock.now_ms, cluster_clock.reached_ms)
        self._time_ms = 0  # of the retention clock, at the last check
        self._log_time_ms = 0  # at the last check
        self._next_check = host.clock()
        self._waiting_since: float | None = None
        self._drop: Drop | None = None

    @property
    def time_ms(self) -> int:
        """The time by which records expire: that of the last check, unless the clocks were set back since."""
        return min(self._time_ms, self.clock.now_ms())

    @property
    def busy(self) -> bool:
        """Whether old segments are being deleted."""
        return self._drop is not None

    def deadline(self) -> float:
        """Return when to check next for segments to delete."""
        return self._next_check

    def tick(self, now: float) -> None:
        """Update the retention clock, and delete the segments before the replicated log start index."""
        self._next_check = now + CHECK_S
        if self._machine.time_ms < self._log_time_ms:
            self.clock.rewind()
        self._log_time_ms = self._machine.time_ms
        self._time_ms = self.clock.now_ms()
        self._follow()

    def may_start_at(self, base: int) -> bool:
        """Return whether this leader may now propose that the log starts at segment `base`."""
        if self._log.archive.lacks_any or not self.is_archive_safe() or self._waits_for_follower(base):
            return False
        self._waiting_since = None
        return True

    def is_archive_safe(self) -> bool:
        """Return whether a majority has fsynced the log entries that list the current archive files.

        Until then a power failure could lose those entries, so the records' original segments must be kept.
        """
        named = self._log.archive.differences.named_index
        if not named:
            return True
        if self._log.durable_index < named:
            return False
        return self._leader.has_majority(lambda each: min(each.match, each.synced) >= named)

    def _waits_for_follower(self, base: int) -> bool:
        """Return whether to keep the entries before `base` for now, since a connected peer needs them."""
        now = self._clock()
        if not any(
            each.state is not State.SNAPSHOT and each.heard_at > now - HEARD_S and each.match + 1 < base
            for each in self._leader.progress.values()
        ):
            return False
        if self._waiting_since is None:
            self._waiting_since = now
        return now < self._waiting_since + PATIENCE_S

    def _follow(self) -> None:
        """Start deleting the segments before the replicated log start index."""
        if self._drop is not None or self._is_joining():
            return
        start = self._machine.log_start
        bases = self._log.bases
        number = bisect_right(bases, start) - 1
        if number > 0 and self._log.archive.lacks_any:
            return  # the old segments may be this node's only copy of some records
        if number > 0 and not self._log.has_snapshot(bases[number]):
            self._log.report_missing_snapshot(bases[number])
        elif number > 0:
            self._drop = self._log.begin_drop(bases[number])
            self._worker.submit(self._drop.record, self._recorded)

    def _recorded(self, error: BaseException | None) -> None:
        drop = self._drop
        assert drop is not None
        if isinstance(error, Corrupt):  # the new first segment's header
            self._drop = None
            self._alarms.report_corruption(error)
            return
        if isinstance(error, NoSpace):
            logger.warning("retention: no disk space to record the new log start: %s", error)
            self._drop = None
            return
        if error is not None:
            fail(error)
        self._log.forget(drop)
        logger.info("retention: deleting %d segment(s), starting with %d", len(drop.bases), drop.bases[0])
        self._worker.submit(drop.remove, self._removed)

    def _removed(self, error: BaseException | None) -> None:
        if error is not None:
            fail(error)
        self._drop = None
