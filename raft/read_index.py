"""Linearizable reads with Raft's ReadIndex protocol (§8).

The leader notes its commit index, and sends a round of heartbeats. When a majority has replied, it knows that
it is still the leader, so that index covers every acknowledged write. Reads that arrive during a round share
the next one. A follower requests the index from its leader, once for all its waiting reads.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from quorumlog.proto.peer_pb2 import PeerMessage, ReadIndex, ReadIndexReply
from quorumlog.raft.base.errors import Busy, NotConfirmed, RaftError
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader

WAITING_MAX: Final = 100_000

ReadOutcome = int | RaftError


@dataclass(slots=True, eq=False)
class Read:
    """A linearizable read that waits for its read index. Only the first `resolve` has an effect."""

    deadline: float
    resolve_with: Callable[[ReadOutcome], None]
    done: bool = False

    def resolve(self, outcome: ReadOutcome) -> None:
        if not self.done:
            self.done = True
            self.resolve_with(outcome)


@dataclass(slots=True)
class Round:
    """One round of ReadIndex heartbeats, and the linearizable reads that wait for a majority to reply."""

    number: int
    index: int  # the commit index when it began
    term: int
    reads: list[Read]


@dataclass(slots=True)
class LeaderRequest:
    """A follower's ReadIndex request to the leader, shared by all of `reads`."""

    number: int
    leader_id: str
    reads: list[Read]


class Reads:
    """Gets read indexes for linearizable reads, batching them into one heartbeat round or leader request."""

    def __init__(self, context: ReplicaContext, leader: Leader) -> None:
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._network = context.host.network
        self._sessions = context.peers.sessions
        self._clock = context.host.clock
        self._wake = context.wake
        self._peers_wait_s = 2 * context.config.election_timeout_s_max
        self._leader = leader
        self._waiting: list[Read] = []
        self._round: Round | None = None
        self._request: LeaderRequest | None = None
        self._numbers = itertools.count(1)
        self._deadlines: list[tuple[float, int, Read]] = []
        self._order = itertools.count()

    def ask(self, timeout_s: float, resolve: Callable[[ReadOutcome], None]) -> None:
        """Request a read index; `resolve` is called once, with the index or NotConfirmed.

        Raises Busy if too many reads are waiting.
        """
        if len(self._waiting) >= WAITING_MAX:
            raise Busy(f"too many linearizable reads are queued on this node ({len(self._waiting)})")
        deadline = self._clock() + timeout_s
        read = Read(deadline, resolve)
        self._waiting.append(read)
        heapq.heappush(self._deadlines, (deadline, next(self._order), read))
        self._wake()

    @property
    def is_waiting(self) -> bool:
        """Whether any read is waiting for other nodes."""
        return bool(self._waiting) or self._round is not None

    def advance(self, now: float) -> bool:
        """Resolve confirmed reads, and start confirming new ones. Return True if heartbeats must be sent."""
        self.tick(now)
        if not self._engine.is_leader:
            self._ask_leader()
            return False
        self._finish_round()
        if self._round is not None or not self._waiting or not self._may_confirm:
            return False
        number = self._leader.next_round
        self._round = Round(number, self._raft_log.commit_index, self._engine.term, self._take())
        self._finish_round()  # a sole voter is its own majority
        return self._round is not None

    @property
    def _may_confirm(self) -> bool:
        """Whether this leader has applied its no-op. Until then its commit index may be too low."""
        return self._engine.is_leader_ready

    def leadership_changed(self) -> None:
        """Requeue the reads whose confirmation was in flight, because the leader has changed."""
        for in_flight in (self._round, self._request):
            if in_flight is not None:
                self._waiting = in_flight.reads + self._waiting
        self._round = self._request = None

    def on_request(self, peer_id: str, request: int) -> None:
        """Handle a follower's request for a read index."""
        term, session = self._engine.term, self._sessions.get(peer_id)

        def answer(outcome: ReadOutcome) -> None:
            index = 0 if isinstance(outcome, RaftError) else outcome
            # In another session it could be taken for the reply to a restarted peer's later request.
            if (self._engine.term, self._sessions.get(peer_id)) == (term, session):
                reply = ReadIndexReply(request=request, index=index)
                self._network.send(peer_id, PeerMessage(term=term, read_index_reply=reply))

        if not self._engine.is_leader:
            answer(NotConfirmed("this node is not the leader"))
            return
        try:
            self.ask(self._peers_wait_s, answer)
        except Busy as error:
            answer(error)

    def on_reply(self, leader_id: str, reply: ReadIndexReply) -> None:
        """Handle the leader's reply to this follower's request for a read index."""
        request = self._request
        if request is None or (request.number, request.leader_id) != (reply.request, leader_id):
            return
        self._request = None
        for read in request.reads:
            read.resolve(reply.index or NotConfirmed(f"{leader_id} could not confirm its leadership"))

    def deadline(self) -> float:
        """Return when the next read times out."""
        while self._deadlines and self._deadlines[0][2].done:
            heapq.heappop(self._deadlines)
        return self._deadlines[0][0] if self._deadlines else math.inf

    def tick(self, now: float) -> None:
        """Fail the reads that have timed out."""
        while self._deadlines and (self._deadlines[0][0] <= now or self._deadlines[0][2].done):
            read = heapq.heappop(self._deadlines)[2]
            read.resolve(NotConfirmed("cannot read: no majority confirmed the leader in time"))
        if self._waiting:
            self._waiting = [read for read in self._waiting if not read.done]

    def _ask_leader(self) -> None:
        leader_id = self._engine.leader_id
        if leader_id is None or leader_id not in self._sessions:
            return
        if self._request is not None and all(read.done for read in self._request.reads):
            self._request = None  # it has timed out, and its reply may never come
        if self._request is None and self._waiting:
            self._request = LeaderRequest(next(self._numbers), leader_id, self._take())
            request = ReadIndex(request=self._request.number)
            self._network.send(leader_id, PeerMessage(term=self._engine.term, read_index=request))

    def _finish_round(self) -> None:
        current = self._round
        if current is None or current.term != self._engine.term:
            return
        if self._leader.has_majority(lambda progress: progress.round_seen >= current.number):
            self._round = None
            for read in current.reads:
                read.resolve(current.index)

    def _take(self) -> list[Read]:
        waiting, self._waiting = self._waiting, []
        return [read for read in waiting if not read.done]
