"""Leadership transfer (section 3.10 of Ongaro's dissertation).

The leader stops proposing until the target has its whole log. It then sends TimeoutNow, and the target
campaigns without a PreVote. If that fails or times out, the leader resumes proposing.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from quorumlog.proto.peer_pb2 import PeerMessage, TimeoutNow
from quorumlog.raft.base.errors import NotLeader, RaftError, TransferFailed
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader

logger = logging.getLogger(__name__)

ELECTION_SYNCS: Final = 6  # the candidate and a voter each wait for a running fsync, then need two

TransferOutcome = str | RaftError  # the new leader's id


@dataclass(slots=True)
class Attempt:
    """A leadership transfer in progress."""

    target: str
    term: int
    deadline: float
    resolve: Callable[[TransferOutcome], None]
    told: bool = False


class Transfer:
    """Runs one leadership transfer at a time. It ends with the new leader's id, or with TransferFailed."""

    def __init__(self, context: ReplicaContext, leader: Leader, sync_s: Callable[[], float]) -> None:
        """`sync_s()` is the duration of this node's last fsync."""
        self.campaign_term = 0  # the term in which this node campaigns after TimeoutNow
        self.in_progress = False  # then nothing may be proposed: the target has to reach the end of this log
        self._node_id = context.config.node_id
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._members = context.members
        self._network = context.host.network
        self._clock = context.host.clock
        self._wake = context.wake
        self._settles_s = 2 * context.config.election_timeout_s_max  # by then the target has won, or will not
        self._sync_s = sync_s
        self._leader = leader
        self._attempt: Attempt | None = None

    @property
    def successor(self) -> str | None:
        """The target of a leadership transfer, from when it is sent TimeoutNow until a leader is known."""
        return self._attempt.target if self._attempt is not None and self._attempt.told else None

    def not_leader(self) -> NotLeader:
        """Return the error for a caller that needs the leader; it names the node to ask, if one is known."""
        leader = self._engine.leader_id
        if leader in (None, self._node_id):
            leader = self.successor  # it most likely leads in a moment: callers need not search
        return NotLeader(leader, None, self._engine.term)

    def begin(self, target: str | None, timeout_s: float, resolve: Callable[[TransferOutcome], None]) -> None:
        """Hand leadership to `target`, or to the most advanced voter; `resolve` is called once.

        The outcome is the new leader's id, or TransferFailed. Raises NotLeader, TransferFailed.
        """
        if not self._engine.is_leader:
            raise self.not_leader()
        if not self._engine.is_leader_ready or self._members.current.index > self._raft_log.commit_index:
            raise TransferFailed("the new leader's no-op entry or a membership change is not committed yet")
        if self._attempt is not None:
            raise TransferFailed(f"a leadership transfer to {self._attempt.target} is in progress")
        name = target or self._leader.furthest()
        if name is None:
            raise TransferFailed("no other voter is connected")
        if name == self._node_id:
            raise TransferFailed(f"{name} is already the leader")
        if not self._members.is_voter(name):
            raise TransferFailed(f"{name} is not a voter of this cluster")
        if not self._leader.counts(name):
            raise TransferFailed(f"{name} is not connected to the leader")
        logger.info("transferring leadership to %s in term %d", name, self._engine.term)
        self._attempt = Attempt(name, self._engine.term, self._clock() + timeout_s, resolve)
        self.in_progress = True
        self._wake()

    def deadline(self) -> float:
        """Return when the transfer times out."""
        return self._attempt.deadline if self._attempt is not None else math.inf

    def tick(self, now: float) -> None:
        """Send TimeoutNow once the target has the whole log, or fail after the deadline."""
        attempt = self._attempt
        if attempt is None:
            return
        leads = self._engine.is_leader and self._engine.term == attempt.term
        if leads and not attempt.told:
            self._tell(attempt, now)
        if now >= attempt.deadline and self._attempt is not None:
            self._fail(_why_not(attempt, leads=leads))

    def leads_now(self, leader_id: str, term: int) -> None:
        """Resolve the transfer, now that a leader of a later term is known."""
        attempt = self._attempt
        if attempt is None or term <= attempt.term:
            return
        if leader_id == attempt.target:
            self._resolve(leader_id)
        else:
            self._fail(f"{leader_id} was elected instead of {attempt.target}")

    def on_timeout_now(self, peer_id: str) -> None:
        """Campaign at once, if the leader asks and this node is a voter."""
        if peer_id == self._engine.leader_id and self._members.is_voter(self._node_id):
            logger.info("term %d: %s is transferring leadership to this node", self._engine.term, peer_id)
            self.campaign_term = self._engine.term + 1
            self._engine.campaign_now()  # a heartbeat may arrive in the same packet

    def _tell(self, attempt: Attempt, now: float) -> None:
        progress = self._leader.progress.get(attempt.target)
        if progress is None or not self._leader.counts(attempt.target):
            self._fail(f"the connection to {attempt.target} closed; this node remains the leader")
        elif progress.match >= self._raft_log.last_index:
            attempt.told = True
            attempt.deadline = min(attempt.deadline, now + self._settles_s + ELECTION_SYNCS * self._sync_s())
            self._network.send(attempt.target, PeerMessage(term=self._engine.term, timeout_now=TimeoutNow()))

    def _fail(self, reason: str) -> None:
        self._resolve(TransferFailed(reason))

    def _resolve(self, outcome: TransferOutcome) -> None:
        attempt, self._attempt, self.in_progress = self._attempt, None, False
        assert attempt is not None
        attempt.resolve(outcome)


def _why_not(attempt: Attempt, *, leads: bool) -> str:
    if not attempt.told:
        return f"{attempt.target} did not catch up in time"
    if leads:
        return f"{attempt.target} was not elected in time; this node remains the leader"
    return f"leadership transfer to {attempt.target} timed out; no new leader is known yet"
