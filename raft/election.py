"""Election: pre-votes. A node asks whether it can win an election before it raises its term.

A node whose deadline has passed asks every voter for its vote in the next term. Only with a majority of them
does it let the engine stand. So a node that was cut off comes back with the term it left with, and a node
that hears no other never disturbs those that hear each other.

A voter says yes if it would vote for the asker's log and has itself not heard a leader for STICKY times the
shortest election timeout. Of two that ask at once the one with the better log goes first, then the lower id:
the other steps back for a while instead of splitting the vote.

Voting: which votes and requests for them reach the engine, and when this directory gets its vote.

AdaptiveTimeout: how much longer than usual a node waits before it takes another one for gone.

On a machine with too much to do every node is late: the leader with its heartbeats, the followers with
reading them. An election then costs more work and helps no one. So each node measures how late the messages
of the others are (its own stalls are part of that) and adds twice as much to its timeouts. The addition is
bounded, and halves every HALF_LIFE_S. A session that ends is another matter: it starts an election as soon as
ever.

HardStateReserve: makes sure that a new term and a vote can be saved, before the engine hears of them.

HardState writes them on the loop. On a full disk the process would end, and on a disk that hangs it could not
even answer any more.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import Any, Final

from quorumlog.proto.peer_pb2 import PeerMessage, PreVote, PreVoteReply, RequestVote, Vote
from quorumlog.raft import quorum
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.hard_state import SPARES
from quorumlog.raft.leader import Leader
from quorumlog.raft.transfer import Transfer
from quorumlog.storage.errors import NoSpace

logger = logging.getLogger(__name__)

STICKY: Final = 0.7  # heartbeats reach voters at different moments: the first that misses them must not wait
# A leader whose session has ended is probably gone. Asking early does no harm: a voter that hears it says no.
LOST_S: Final = (0.02, 0.12)
# A node that has just started or reconnected assumes there is no leader if it hears none within this time.
FOUND_S: Final = (0.05, 0.15)
# A node whose deadline has passed may only have slept: first it reads the waiting messages, and then its
# second look has to come in time.
RECHECK_S: Final = 0.02
STALLED_S: Final = 0.1
RETRY: Final = 0.5  # of an election timeout: how soon to ask again after a refusal


class Election:
    """The pre-votes that this node asks for and gives. `asking`: the term that it asks for, or 0."""

    def __init__(
        self, context: ReplicaContext, may_save: Callable[[], bool], defers: Callable[[], bool]
    ) -> None:
        """`may_save`: could this node save the vote that a yes promises?

        `defers` says whether other voters should still get the chance to win first.
        """
        self.asking = 0
        self._node_id = context.config.node_id
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._members = context.members
        self._peers = context.peers
        self._network = context.host.network
        self._hard_state = context.hard_state
        self._clock = context.host.clock
        self._may_save = may_save
        self._defers = defers
        self._sticky_s = STICKY * context.config.election_timeout_s_min
        self._heard_leader_at = -math.inf
        self._granted: set[str] = set()
        self._recheck_at: float | None = None
        self._requests: list[tuple[str, int, PreVote]] = []  # by peer and session, until the next tick

    @property
    def hears_leader(self) -> bool:
        """Has this node heard the leader so lately that an election would only disturb?"""
        return self._clock() - self._heard_leader_at < self._sticky_s + self._engine.extension_s

    def heard_leader(self, now: float) -> None:
        """A message of this term's leader came."""
        self._heard_leader_at = now
        self._recheck_at = None
        self.asking = 0

    def lost_leader(self) -> None:
        """The session with the leader has ended."""
        self._heard_leader_at = -math.inf
        self._engine.hasten_election(*LOST_S)

    def majority_found(self) -> None:
        """There are sessions with a majority: if it has a leader, that one speaks at once."""
        if self._heard_leader_at == -math.inf and not self._engine.is_leader:
            self._engine.hasten_election(*FOUND_S)

    def deadline(self) -> float:
        """Return when to ask for an election, if no leader is heard before."""
        return self._engine.election_deadline()

    def tick(self, now: float) -> None:
        """Ask all voters, unless the leader may have been heard."""
        if not self.rechecks(now) and (request := self.begin()) is not None:
            for peer_id in sorted(self._members.current.voters - {self._node_id}):
                self._network.send(peer_id, PeerMessage(term=self._engine.term, pre_vote=request))

    def rechecks(self, now: float) -> bool:
        """May the leader have sent something that is not read here yet? Not if its session has ended."""
        if self._heard_leader_at == -math.inf:
            return False
        until, self._recheck_at = self._recheck_at, None
        if until is not None and until <= now < until + STALLED_S:
            return False
        self._recheck_at = now + RECHECK_S
        self._engine.set_election_deadline(self._recheck_at)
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
        if self._has_majority():
            self._campaign()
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
        if self._engine.term + 1 != self.asking or self._engine.is_leader:
            self.asking = 0
            return
        self._granted.add(peer_id)
        if self._has_majority():
            self._campaign()

    @property
    def _last(self) -> tuple[int, int]:
        return self._raft_log.last_index, self._raft_log.last_term

    def _has_majority(self) -> bool:
        return quorum.is_majority(self._granted, self._members.current.voters)

    def _campaign(self) -> None:
        self.asking = 0
        self._engine.campaign()

    def _would_vote_for(self, peer_id: str, request: PreVote) -> bool:
        if not self._hard_state.voter or request.next_term <= self._engine.term or self._engine.is_leader:
            return False
        if self.hears_leader:
            return False
        last_index, last_term = self._last
        theirs, ours = (request.last_log_term, request.last_log_index), (last_term, last_index)
        if theirs != ours or not self.asking:
            return theirs >= ours
        return peer_id < self._node_id


POLL_S: Final = 0.05  # how often a directory that does not vote looks whether it does now


class Voting:
    """See the module. The time that it waits for is that of the directory's own vote."""

    def __init__(
        self, context: ReplicaContext, election: Election, transfer: Transfer, may_save: Callable[[int], bool]
    ) -> None:
        """`may_save`: is there room on the disk for so many terms and votes?"""
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._peers = context.peers
        self._snapshot_loader = context.snapshot_loader
        self._hard_state = context.hard_state
        self._network = context.host.network
        self._election = election
        self._transfer = transfer
        self._may_save = may_save
        self._votes: set[tuple[int, str]] = set()
        self._poll_at = 0.0

    def on_request(self, peer_id: str, term: int, request: RequestVote) -> None:
        """Take a candidate's request, unless this node hears a leader that does not hand over."""
        if not self._hard_state.voter:
            return
        if term > self._engine.term and not request.transfer and self._election.hears_leader:
            return
        last = {"last_log_index": request.last_log_index, "last_log_term": request.last_log_term}
        self._engine.deliver(peer_id, {"type": "request_vote", "term": term, **last})

    def on_vote(self, peer_id: str, term: int) -> None:
        """Take a vote. The engine counts them and does not ask whose: each peer's reaches it once."""
        if (term, peer_id) in self._votes or not self._peers.may_elect(peer_id):
            return
        self._votes = {vote for vote in self._votes if vote[0] == term} | {(term, peer_id)}
        self._engine.deliver(peer_id, {"type": "response_vote", "term": term})

    def send(self, peer_id: str, message: dict[str, Any]) -> None:
        """Send the engine's votes, and its requests for votes."""
        term = self._engine.term
        if message["type"] == "request_vote":
            last = {"last_log_index": message["last_log_index"], "last_log_term": message["last_log_term"]}
            request = RequestVote(**last, transfer=message["term"] == self._transfer.campaign_term)
            self._network.send(peer_id, PeerMessage(term=term, request_vote=request))
        else:
            assert (message["type"], message["term"]) == ("response_vote", term), (
                f"the engine sends {message}"
            )
            self._network.send(peer_id, PeerMessage(term=term, vote=Vote()))

    def deadline(self) -> float:
        """Return when to look whether this directory votes now."""
        return math.inf if self._hard_state.voter else self._poll_at

    def tick(self, now: float) -> None:
        """Look."""
        self._poll_at = now + POLL_S
        self.become_voter()

    def become_voter(self) -> None:
        """Give this directory its vote, if the log or a new cluster says so (engine/membership.py)."""
        if self._snapshot_loader.is_lost:
            return
        if not self._hard_state.voter and not self._may_save(1):
            return
        if self._peers.make_voter(self._raft_log):
            logger.info("this node is now a voter")


LATE_S: Final = 0.05  # less is ordinary, and covered by the timeouts as they are
HALF_LIFE_S: Final = 5.0
ALARM_S: Final = 0.2  # of patience: a heartbeat was as late as the next one is apart from it
TIMEOUTS_MAX: Final = 2  # election timeouts become longer by at most so many of the longest one


class AdaptiveTimeout:
    """See the module. It compares moments of one session and one leadership only."""

    def __init__(self, context: ReplicaContext) -> None:
        self._engine = context.engine
        self._alarms = context.alarms
        self._heartbeat_s = context.config.heartbeat_s
        self._s_max = TIMEOUTS_MAX * context.config.election_timeout_s_max
        self._heard_at: dict[str, float] = {}
        self._peak_s = 0.0
        self._peak_at = 0.0

    def at(self, now: float) -> float:
        """Return the seconds to add to timeouts."""
        if not self._peak_s:
            return 0.0
        return float(self._peak_s * 0.5 ** ((now - self._peak_at) / HALF_LIFE_S))

    def heard(self, peer_id: str, now: float) -> None:
        """A message has come of those that come at least with each heartbeat."""
        late_s = now - self._heard_at.get(peer_id, now) - self._heartbeat_s
        self._heard_at[peer_id] = now
        if late_s > LATE_S and 2 * late_s > self.at(now):
            self._peak_s, self._peak_at = min(2 * late_s, self._s_max), now
            self._engine.extend_timeouts(self._peak_s)
            if self._peak_s >= ALARM_S:
                self._alarms.raise_(
                    Alarm.OVERLOADED,
                    f"a message from {peer_id} arrived {late_s:.2f} s late: extending election timeouts",
                )

    def forget(self, peer_id: str) -> None:
        """The peer's session has begun or ended."""
        self._heard_at.pop(peer_id, None)

    def forget_all(self) -> None:
        """The leadership has changed: other pairs of nodes talk from now on."""
        self._heard_at.clear()

    def deadline(self) -> float:
        """Return when to wait less."""
        return self._peak_at + HALF_LIFE_S if self._peak_s else math.inf

    def tick(self, now: float) -> None:
        """Wait less, as time has passed."""
        self._peak_s, self._peak_at = self.at(now), now
        if self._peak_s < ALARM_S:
            self._alarms.lower(Alarm.OVERLOADED, "messages arrive on time again")
        if self._peak_s < LATE_S:
            self._peak_s = 0.0
        self._engine.extend_timeouts(self._peak_s)


PREPARE_S: Final = 1.0  # how often the node looks for room, while there is none


class HardStateReserve:
    """See the module."""

    def __init__(self, context: ReplicaContext, leader: Leader, would_block: Callable[[], bool]) -> None:
        """`would_block` says whether the event loop must not wait for the disk now."""
        self._hard_state = context.hard_state
        self._alarms = context.alarms
        self._leader = leader
        self._would_block = would_block
        self._prepare_at = 0.0

    def has(self, saves: int = SPARES) -> bool:
        """Can a term or a vote be saved so many times now?"""
        if self._would_block():
            return False
        try:
            self._hard_state.prepare(saves)
        except NoSpace as error:
            self._alarms.disk_full(error)
            return False
        return True

    def deadline(self) -> float:
        """Return when to look for room. Not while leading others: it syncs on the loop, and a slow disk would
        cost heartbeats.
        """
        return math.inf if self._leader.leads_others or self._hard_state.is_prepared else self._prepare_at

    def tick(self, now: float) -> None:
        """Look for room."""
        self._prepare_at = now + PREPARE_S
        self.has()
