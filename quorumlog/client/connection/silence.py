"""Decides when a node is silent, and which requests may then leave it. No I/O, and no clock.

A node is judged by whether anything arrives from it, never by how long a request takes. A busy node answers
pings, so it keeps its clients. On a slow network every node is silent for seconds, so requests leave one
early only if another node, the witness, responds. A deposed leader may answer pings too, so overdue records
leave it if the witness follows another. docs/internals/architecture.md has the table of states.
"""

from __future__ import annotations

import enum
from typing import Final

_LOOK_S: Final = 0.5
# Two or three of these pass before a producer asks who leads. That is before the others can elect a leader.
_URGENT_LOOK_S: Final = 0.125
_IDLE_LOOK_S = 7.5  # a ping follows every second look, so 600 idle producers send 40 per second
_URGENT_PINGS_S: Final = 1.0  # their least interval, so that they do not add to an overload
_OVERDUE_S: Final = 0.375  # just below the shortest election timeout
_SILENT_S: Final = 1.0
DEAD_S = 4.25  # after the ping. Nodes send a pong every second while they slowly receive a large frame


class Stake(enum.IntEnum):
    """What a request in flight waits for, least urgent first."""

    IDLE = enum.auto()  # nothing: a produce stream whose requests are all answered
    PINNED = enum.auto()  # this very node, because it was named or a retry could duplicate records
    READ = enum.auto()  # records, which any node can stream
    WRITE = enum.auto()  # the leader, through any node
    DIRECT_WRITE = enum.auto()  # this node as the leader
    DIRECT_RECORDS = enum.auto()  # the same on a produce stream, where a healthy leader responds promptly


class State(enum.IntEnum):
    """What is known of the node. Any received data leads back to RESPONSIVE."""

    RESPONSIVE = enum.auto()
    PINGED = enum.auto()
    SUSPECT = enum.auto()
    SILENT = enum.auto()
    DEAD = enum.auto()


class SilenceDetector:
    """The state of one connection's node.

    Time is the sum of the intervals between looks, so a pause of the client is not held against the node.
    """

    def __init__(self) -> None:
        self.state = State.RESPONSIVE
        self._quiet_s = 0.0
        self._pinged_s = 0.0  # `_quiet_s` at the ping
        self._since_urgent_ping_s = _URGENT_PINGS_S
        self._unacknowledged_s = 0.0

    def interval_s(self, stake: Stake) -> float:
        """Return the time until the next look, given the most urgent request."""
        if stake >= Stake.DIRECT_WRITE and self.state < State.SILENT:
            return _URGENT_LOOK_S
        if stake is Stake.IDLE and self.state is State.RESPONSIVE:
            return _IDLE_LOOK_S
        return _LOOK_S

    def acknowledged(self) -> None:
        """Note a response on a produce stream."""
        self._unacknowledged_s = 0.0

    def look(self, stake: Stake, interval_s: float, *, has_heard: bool) -> bool:
        """Advance the state by one interval. Return whether to ping the node."""
        self._since_urgent_ping_s += interval_s
        if stake is Stake.DIRECT_RECORDS:
            self._unacknowledged_s += interval_s
        if has_heard:
            self.state = State.RESPONSIVE
            self._quiet_s = 0.0
            return False
        self._quiet_s += interval_s
        if self.state is State.RESPONSIVE:
            return self._begin_ping(stake)
        unanswered_s = self._quiet_s - self._pinged_s
        if unanswered_s >= DEAD_S:
            self.state = State.DEAD
        elif unanswered_s >= _LOOK_S and self._quiet_s >= _SILENT_S:
            self.state = State.SILENT
        elif stake >= Stake.DIRECT_WRITE:
            self.state = State.SUSPECT
        return False

    def may_leave(self, stake: Stake, *, is_leader: bool) -> bool:
        """Return whether to retry a request elsewhere. `is_leader`: the witness still follows this node."""
        if stake is Stake.PINNED or (is_leader and stake is not Stake.READ):
            return False
        if stake is Stake.DIRECT_RECORDS and self._unacknowledged_s >= _OVERDUE_S:
            return True
        if stake >= Stake.DIRECT_WRITE:
            return self.state >= State.SUSPECT
        return self.state >= State.SILENT

    def _begin_ping(self, stake: Stake) -> bool:
        if stake >= Stake.DIRECT_WRITE and self._since_urgent_ping_s >= _URGENT_PINGS_S:
            self._since_urgent_ping_s = 0.0
        elif self._quiet_s < (_IDLE_LOOK_S if stake is Stake.IDLE else _LOOK_S):
            return False
        self.state = State.PINGED
        self._pinged_s = self._quiet_s
        return True
