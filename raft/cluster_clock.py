"""The clock that timestamps a leader's entries. The wall clocks of a minority do not affect it."""

from __future__ import annotations

import math
from typing import Final

from quorumlog.raft import quorum
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader

TOLERANCE_MS: Final = 1_000  # clocks that differ by less agree; it covers the delay of a reply
HEARD_S: Final = 10.0  # how long a voter's clock reading is valid
CHECK_S: Final = 0.1  # how long an agreed time is reused before the voters' clocks are compared again


class ClusterClock:
    """Derives the cluster's time from the wall clocks that followers report in their replies.

    - If the clocks of a majority agree, it uses one of them, preferably this node's own.
    - Otherwise it extrapolates from the last agreed time with the monotonic clock.
    - Before the first agreement, it uses the slowest clock that is not behind the newest entry's timestamp.
      Timestamps never decrease, so one from a fast clock would affect all later entries.
    """

    def __init__(self, context: ReplicaContext, leader: Leader) -> None:
        self.has_agreed = False
        self._context = context
        self._leader = leader
        self._clock = context.host.clock
        self._wall_clock_ms = context.host.wall_clock_ms
        self._offset_ms = self._wall_clock_ms() - self._clock() * 1000  # from the monotonic clock
        self._start_offset_ms = self._offset_ms
        self._own_until = -math.inf  # until when this node's clock is taken, unless it steps

    def entry_ms(self) -> int:
        """Return the time for a new entry, in milliseconds since the epoch. It never waits."""
        now_ms = self.now_ms()
        if self.has_agreed:
            return now_ms
        clocks = self._clocks(self._clock(), self._wall_clock_ms())
        return next((each for each in clocks if each + TOLERANCE_MS >= self._context.machine.time_ms), now_ms)

    def now_ms(self) -> int:
        """Return the time on which a majority's clocks agree, or else extrapolate the last known time."""
        now_s, own_ms = self._clock(), self._wall_clock_ms()
        held_ms = int(self._offset_ms + now_s * 1000)
        if now_s < self._own_until and abs(own_ms - held_ms) < TOLERANCE_MS:
            return own_ms
        agreed_ms = self._majority_ms(self._clocks(now_s, own_ms), own_ms)
        if agreed_ms is None:
            return held_ms
        self.has_agreed, self._offset_ms = True, agreed_ms - now_s * 1000
        self._own_until = now_s + CHECK_S if agreed_ms == own_ms else -math.inf
        return agreed_ms

    def agreed_ms(self) -> int:
        """Return the cluster's time, or 0 if the clocks of a majority have never agreed yet."""
        now_ms = self.now_ms()
        return now_ms if self.has_agreed else 0

    def steady_ms(self) -> int:
        """Return the cluster's time minus any forward clock jumps since this node started; 0 if unknown."""
        return min(self.agreed_ms(), int(self._start_offset_ms + self._clock() * 1000))

    def reached_ms(self) -> int | None:
        """Return the latest time that the wall clocks of a majority have passed; None if too few replied."""
        return quorum.majority_value(self._clocks(self._clock(), self._wall_clock_ms()), self._voters)

    @property
    def _voters(self) -> frozenset[str]:
        return self._context.members.current.voters

    def _clocks(self, now_s: float, own_ms: int) -> list[int]:
        """Return the clocks of the voters that have replied lately, ascending."""
        voters = self._voters
        clocks = [own_ms] if self._context.config.node_id in voters else []
        for peer_id in voters & self._leader.progress.keys():
            progress = self._leader.progress[peer_id]
            if progress.clock_ms and progress.clock_read_at > now_s - HEARD_S:
                clocks.append(progress.clock_ms + int((now_s - progress.clock_read_at) * 1000))
        return sorted(clocks)

    def _majority_ms(self, clocks: list[int], own_ms: int) -> int | None:
        for each in (own_ms, *reversed(clocks)):
            if sum(abs(other - each) <= TOLERANCE_MS for other in clocks) >= quorum.majority(self._voters):
                return each
        is_complete = clocks and len(clocks) == len(self._voters)
        return quorum.majority_value(clocks, self._voters) if is_complete else None  # all differ: the median
