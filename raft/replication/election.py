"""Election: pre-votes. A node asks whether it can win an election before it raises its term.

A node whose deadline has passed asks every voter for its vote in the next term. Only with a majority of them
does it let the engine stand. So a node that was cut off comes back with the term it left with, and a node
that hears no other never disturbs those that hear each other.

A voter says yes if it would vote for the asker's log and has itself not heard a leader for STICKY times the
shortest election timeout. Of two that ask at once the one with the better log goes first, then the lower id:
the other steps back for a while instead of splitting the vote.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from quorumlog.proto.peer_pb2 import PeerMessage, PreVote, PreVoteReply
from quorumlog.raft.site import Site

STICKY: Final = 0.7  # heartbeats reach voters at different moments: the first that misses them must not wait
# A leader whose session has ended is probably gone. Asking early does no harm: a voter that hears it says no.
LOST_S: Final = (0.02, 0.12)
# A node that has just started or reconnected assumes there is no leader if it hears none within this time.
FOUND_S: Final = (0.05, 0.15)
# A node whose deadline has passed may only have slept: first it reads the waiting messages, and then its
# second look has to come in time.
DOUBT_S: Final = 0.02
ASLEEP_S: Final = 0.1
RETRY: Final = 0.5  # of an election timeout: how soon to ask again after a refusal


class Election:
    """The pre-votes that this node asks for and gives. `asking`: the term that it asks for, or 0."""

    def __init__(self, site: Site, may_save: Callable[[], bool], defers: Callable[[], bool]) -> None:
        """`may_save`: could this node save the vote that a yes promises?

        `defers` says whether other voters should still get the chance to win first.
        """
        self.asking = 0
        self._node_id = site.config.node_id
        self._engine = site.engine
        self._journal = site.journal
        self._members = site.members
        self._peers = site.peers
        self._network = site.host.network
        self._hard_state = site.hard_state
        self._clock = site.host.clock
        self._may_save = may_save
        self._defers = defers
        self._sticky_s = STICKY * site.config.election_timeout_s_min
        self._heard_leader_at = -math.inf
        self._granted: set[str] = set()
        self._doubts_until: float | None = None
        self._requests: list[tuple[str, int, PreVote]] = []  # by peer and session, until the next tick

    @property
    def hears_leader(self) -> bool:
        """Has this node heard the leader so lately that an election would only disturb?"""
        return self._clock() - self._heard_leader_at < self._sticky_s + self._engine.patience_s

    def heard_leader(self, now: float) -> None:
        """A message of this term's leader came."""
        self._heard_leader_at = now
        self._doubts_until = None
        self.asking = 0

    def lost_leader(self) -> None:
        """The session with the leader has ended."""
        self._heard_leader_at = -math.inf
        self._engine.hasten_election(*LOST_S)

    def majority_found(self) -> None:
        """There are sessions with a majority: if it has a leader, that one speaks at once."""
        if self._heard_leader_at == -math.inf and not self._engine.leads:
            self._engine.hasten_election(*FOUND_S)

    def deadline(self) -> float:
        """Return when to ask for an election, if no leader is heard before."""
        return self._engine.election_deadline()

    def tick(self, now: float) -> None:
        """Ask all voters, unless the leader may have been heard."""
        if not self.doubts(now) and (request := self.begin()) is not None:
            for peer_id in sorted(self._members.current.voters - {self._node_id}):
                self._network.send(peer_id, PeerMessage(term=self._engine.term, pre_vote=request))

    def doubts(self, now: float) -> bool:
        """May the leader have sent something that is not read here yet? Not if its session has ended."""
        if self._heard_leader_at == -math.inf:
            return False
        until, self._doubts_until = self._doubts_until, None
        if until is not None and until <= now < until + ASLEEP_S:
            return False
        self._doubts_until = now + DOUBT_S
        self._engine.look_again_at(self._doubts_until)
        return True

    def begin(self) -> PreVote | None:
        """The deadline has passed: return the request for all other voters; None: there is none to send.

        Callers do not hear of the old leader any longer: this node may not know the next one for a while.
        """
        self._engine.postpone_election(RETRY)
        self._engine.forget_leader()
        if not self._hard_state.voter or not self._members.is_voter(self._node_id) or self._defers():
            return None
        self.asking = self._engine.term + 1
        self._granted = {self._node_id}
        if self._is_enough():
            self._stand()
            return None
        last_index, last_term = self._last
        return PreVote(next_term=self.asking, last_log_index=last_index, last_log_term=last_term)

    def on_request(self, peer_id: str, session: int, request: PreVote) -> None:
        """Take a peer's request; the next tick answers it."""
        self._requests.append((peer_id, session, request))

    def answer_requests(self) -> None:
        """With each tick: a heartbeat that came with a request, by another session, has been read by then."""
        requests, self._requests = self._requests, []
        if requests and not self._may_save():
            return
        for peer_id, session, request in requests:
            if self._peers.sessions.get(peer_id) == session:
                reply = self.answer(peer_id, request)
                self._network.send(peer_id, PeerMessage(term=self._engine.term, pre_vote_reply=reply))

    def answer(self, peer_id: str, request: PreVote) -> PreVoteReply:
        """Would this node vote for the peer?"""
        granted = self._would_vote_for(peer_id, request)
        if granted:
            self.asking = 0
            self._engine.postpone_election(RETRY)
        return PreVoteReply(next_term=request.next_term, granted=granted)

    def on_reply(self, peer_id: str, reply: PreVoteReply) -> None:
        """Take a reply; with a majority the engine stands at its next tick."""
        if not reply.granted or not self.asking or reply.next_term != self.asking:
            return
        if self._engine.term + 1 != self.asking or self._engine.leads:
            self.asking = 0
            return
        self._granted.add(peer_id)
        if self._is_enough():
            self._stand()

    @property
    def _last(self) -> tuple[int, int]:
        _, index, term = self._journal[-1]
        return index, term

    def _is_enough(self) -> bool:
        voters = self._members.current.voters
        return 2 * len(self._granted & voters) > len(voters)

    def _stand(self) -> None:
        self.asking = 0
        self._engine.stand()

    def _would_vote_for(self, peer_id: str, request: PreVote) -> bool:
        if not self._hard_state.voter or request.next_term <= self._engine.term or self._engine.leads:
            return False
        if self.hears_leader:
            return False
        last_index, last_term = self._last
        theirs, ours = (request.last_log_term, request.last_log_index), (last_term, last_index)
        if theirs != ours or not self.asking:
            return theirs >= ours
        return peer_id < self._node_id
