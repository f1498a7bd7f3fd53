"""Detects a hung fsync, and moves leadership away from the affected node.

A leader with a hung disk commits nothing, but its heartbeats prevent an election. So each node times its own
fsyncs, and raises the alarm DISK_STALLED at half the stall timeout. After the full timeout, a follower stops
campaigning until the fsync returns. A leader transfers leadership or, failing that, stops its heartbeats.

A leader does so only if the other nodes that stored its entries form a majority, since otherwise no new
leader could commit either.
"""

from __future__ import annotations

import logging
import math
from typing import Final

from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.errors import RaftError
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader
from quorumlog.raft.syncer import Syncer
from quorumlog.raft.transfer import Transfer, TransferOutcome

logger = logging.getLogger(__name__)

ELECTION_TIMEOUTS: Final = 10  # a sync may take long on a busy disk; a hung one never ends
LIMIT_S_MIN: Final = 2.0
POLL_S: Final = 0.1  # how often it is looked at, once half the limit has passed


class DiskWatch:
    """Raises the alarm for a stalled fsync, and gives up leadership."""

    def __init__(self, context: ReplicaContext, leader: Leader, transfer: Transfer, syncer: Syncer) -> None:
        self._alarms = context.alarms
        self._clock = context.host.clock
        self._limit_s = max(LIMIT_S_MIN, ELECTION_TIMEOUTS * context.config.election_timeout_s_min)
        self._leader = leader
        self._transfer = transfer
        self._hand_over_s = 2 * context.config.election_timeout_s_max
        self._syncer = syncer
        self._is_handing_over = False
        self._poll_at = 0.0

    @property
    def is_stalled(self) -> bool:
        """Whether the running fsync has taken so long that this node must not be the leader."""
        return self._syncer.busy_s(self._clock()) >= self._limit_s

    def deadline(self) -> float:
        """Return when to check next whether an fsync has stalled."""
        if Alarm.DISK_STALLED in self._alarms.raised or self._leader.is_silent:
            return self._poll_at
        return self._syncer.began + self._limit_s / 2 if self._syncer.busy else math.inf

    def tick(self, now: float) -> None:
        """Raise or clear the DISK_STALLED alarm, and give up leadership if an fsync hangs."""
        self._poll_at = now + POLL_S
        busy_s = self._syncer.busy_s(now)
        if busy_s < self._limit_s / 2:
            self._alarms.lower(Alarm.DISK_STALLED, "the disk is responding again")
        else:
            self._alarms.raise_(
                Alarm.DISK_STALLED, f"an fsync of the log has not returned for {busy_s:.1f} s"
            )
        if not self._leader.leads_others or busy_s < self._limit_s:
            self._leader.is_silent = False
        elif not (self._leader.is_silent or self._is_handing_over) and self._leader.others_hold(
            self._syncer.target
        ):
            self._step_down()

    def _step_down(self) -> None:
        logger.error("this node's disk is stalled, and its followers are in sync: transferring leadership")
        self._is_handing_over = True
        try:
            self._transfer.begin(None, self._hand_over_s, self._handed_over)
        except RaftError as error:
            self._handed_over(error)

    def _handed_over(self, outcome: TransferOutcome) -> None:
        self._is_handing_over = False
        if isinstance(outcome, RaftError) and self._leader.leads_others:
            logger.error("leadership transfer failed; stopping heartbeats to force an election: %s", outcome)
            self._leader.is_silent = True
