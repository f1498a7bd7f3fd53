"""Logs which node leads, and warns while this node knows of no leader."""

from __future__ import annotations

import logging
import math
from typing import Final

from quorumlog.raft import quorum
from quorumlog.raft.base.status import Leadership
from quorumlog.raft.context import ReplicaContext

logger = logging.getLogger(__name__)

WARN_AFTER_S: Final = 5.0  # several elections would have finished by then
REPEAT_S: Final = 30.0  # also the time that peers get to start, before a new process warns


class LeaderWatch:
    """Tracks how long this node has been without a leader."""

    def __init__(self, context: ReplicaContext) -> None:
        self._node_id = context.config.node_id
        self._members = context.members
        self._sessions = context.peers.sessions
        self._clock = context.host.clock
        self._lost_at: float | None = self._clock()
        self._warn_at = self._clock() + REPEAT_S

    @property
    def leaderless_s(self) -> float:
        """How long no leader has been known; 0 while there is one."""
        return 0.0 if self._lost_at is None else self._clock() - self._lost_at

    def changed(self, before: Leadership, after: Leadership) -> None:
        """Log that another node became or ceased to be the leader, and track the time without one."""
        if after.leader_id is not None:
            self._lost_at, self._warn_at = None, math.inf
            if after.leader_id != self._node_id:
                logger.info("term %d: %s is the leader", after.term, after.leader_id)
        elif before.leader_id is not None:
            self._lost_at = self._clock()
            self._warn_at = self._lost_at + WARN_AFTER_S
            if before.leader_id != self._node_id:
                logger.info("term %d: lost the leader %s", before.term, before.leader_id)

    def deadline(self) -> float:
        """Return when to log the next warning that the cluster has no leader."""
        return self._warn_at

    def tick(self, now: float) -> None:
        """Log a warning that there is no leader, naming the voters that this node cannot reach."""
        self._warn_at = now + REPEAT_S
        voters = self._members.current.voters
        missing = sorted(voters - {self._node_id, *self._sessions})
        logger.warning(
            "no leader for %.0f s: an election needs %d of %d voters; %s",
            self.leaderless_s,
            quorum.majority(voters),
            len(voters),
            f"not connected to {', '.join(missing)}"
            if missing
            else "all voters are connected, so run `quorumlog doctor` to find the cause",
        )
