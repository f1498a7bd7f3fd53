"""What quorumlog adds to pysyncobj's elections (§5.2): PreVote, vote filters and adaptive timeouts.

A node whose election timeout expires first asks all voters whether they would vote for it in the next term.
It becomes a candidate only if a majority would. A partitioned node therefore never raises its term, and does
not disrupt the others when it returns.

A voter grants a PreVote if the sender's log is up to date (§5.4.1), and it has not heard from a leader for
STICKY times the minimum election timeout. If two nodes ask at once, the one with the better log, or else the
lower id, goes first. This avoids split votes.

On slow disks an election outlasts the timeout. So a node neither asks for nor grants a PreVote while it saves
a term or vote, nor for as long again afterwards, which is when the voters save theirs.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import Any, Final

from quorumlog.proto.peer_pb2 import PeerMessage, PreVote, PreVoteReply, RequestVote, Vote
from quorumlog.raft import quorum
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.status import Role
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.hard_state import SPARES
from quorumlog.raft.transfer import Transfer
from quorumlog.storage.errors import NoSpace

logger = logging.getLogger(__name__)

STICKY: Final = 0.7  # heartbeats reach voters at different moments: the first that misses them must not wait
# A leader whose session has ended is probably gone. An early PreVote is harmless: its voters refuse.
LOST_S: Final = (0.02, 0.12)
# A node that has just started or reconnected assumes there is no leader if it hears none within this time.
FOUND_S: Final = (0.05, 0.15)
# A node whose deadline has passed may only have been paused. It first reads the waiting messages, and then
# checks again; that check must not be late too.
RECHECK_S: Final = 0.02
STALLED_S: Final = 0.1
SAVING_S_MAX: Final = 5.0  # of the wait for the others' saves: this node's disk may have been hung
RETRY: Final = 0.5  # fraction of an election timeout after which a refused PreVote is repeated


class Election:
    """Runs the PreVote phase. `asking` is the term for which this node requests PreVotes, or 0."""

    def __init__(
        self, context: ReplicaContext, may_vote: Callable[[], bool], defers: Callable[[], bool]
    ) -> None:
        """Set up the PreVote phase for this node.

        `may_vote()` says whether a vote could be written to disk now. `defers()` says whether this node
        should let others campaign first, because its disk is unhealthy.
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
        self._may_vote = may_vote
        self._defers = defers
        self._saving_until = -math.inf  # the other nodes may still be saving their votes
        self._sticky_s = STICKY * context.config.election_timeout_s_min
        self._heard_leader_at = -math.inf
        self._granted: set[str] = set()
        self._recheck_at: float | None = None
        self._requests: list[tuple[str, int, PreVote]] = []  # by peer and session, until the next tick

    @property
    def hears_leader(self) -> bool:
        """Whether the leader was heard so recently that an election would only disrupt it."""
        return self._clock() - self._heard_leader_at < self._sticky_s + self._engine.extension_s

    def heard_leader(self, now: float) -> None:
        """Record a message from the current leader."""
        self._heard_leader_at = now
        self._recheck_at = None
        self._saving_until = -math.inf
        self.asking = 0

    def saved(self, took_s: float) -> None:
        """Record that the term and vote have become durable, after `took_s`."""
        if self._members.current.voters == {self._node_id}:
            if self._engine.role is Role.FOLLOWER:  # its campaign has waited only for this
                self._engine.hasten_election(0.0, 0.0)
        elif self._engine.term and self._engine.leader_id is None:
            self._saving_until = self._clock() + min(took_s, SAVING_S_MAX)

    @property
    def _is_undecided(self) -> bool:
        """Whether the last election may still be waiting for a disk."""
        return not self._hard_state.is_saved or self._clock() < self._saving_until

    def lost_leader(self) -> None:
        """Shorten the election timeout, because the connection to the leader has closed."""
        self._heard_leader_at = -math.inf
        self._engine.hasten_election(*LOST_S)

    def majority_found(self) -> None:
        """Campaign sooner once a majority has connected, if no leader has been heard from since startup."""
        if self._heard_leader_at == -math.inf and not self._engine.is_leader:
            self._engine.hasten_election(*FOUND_S)

    def deadline(self) -> float:
        """Return when to start a PreVote, unless a leader is heard before."""
        return self._engine.election_deadline()

    def tick(self, now: float) -> None:
        """On an election timeout, send a PreVote to all voters, after a brief wait for a late heartbeat."""
        if not self.rechecks(now) and (request := self.begin()) is not None:
            for peer_id in sorted(self._members.current.voters - {self._node_id}):
                self._network.send(peer_id, PeerMessage(term=self._engine.term, pre_vote=request))

    def rechecks(self, now: float) -> bool:
        """On an election timeout, wait briefly for any unread heartbeat first. Return True if waiting."""
        if self._heard_leader_at == -math.inf:
            return False
        until, self._recheck_at = self._recheck_at, None
        if until is not None and until <= now < until + STALLED_S:
            return False
        self._recheck_at = now + RECHECK_S
        self._engine.set_election_deadline(self._recheck_at)
        return True

    def begin(self) -> PreVote | None:
        """Forget the old leader and start a PreVote. Return the request to send to the other voters.

        Returns None if this node may not campaign now, or is the only voter.
        """
        self._engine.postpone_election(RETRY)
        self._engine.forget_leader()
        if not self._hard_state.voter or not self._members.is_voter(self._node_id):
            return None
        if self._is_undecided or self._defers():
            return None
        self.asking = self._engine.term + 1
        self._granted = {self._node_id}
        if self._has_majority():
            self._campaign()
            return None
        last_index, last_term = self._last
        return PreVote(next_term=self.asking, last_log_index=last_index, last_log_term=last_term)

    def on_request(self, peer_id: str, session: int, request: PreVote) -> None:
        """Queue a peer's PreVote request, to be answered after any pending heartbeats have been read."""
        self._requests.append((peer_id, session, request))

    def answer_requests(self) -> None:
        """Reply to the queued PreVotes. They were queued so that pending heartbeats are read first."""
        requests, self._requests = self._requests, []
        if requests and (self._is_undecided or not self._may_vote()):
            return
        for peer_id, session, request in requests:
            if self._peers.sessions.get(peer_id) == session:
                reply = self.answer(peer_id, request)
                self._network.send(peer_id, PeerMessage(term=self._engine.term, pre_vote_reply=reply))

    def answer(self, peer_id: str, request: PreVote) -> PreVoteReply:
        """Return whether this node would vote for the peer."""
        granted = self._would_vote_for(peer_id, request)
        if granted:
            self.asking = 0
            self._engine.postpone_election(RETRY)
        return PreVoteReply(next_term=request.next_term, granted=granted)

    def on_reply(self, peer_id: str, reply: PreVoteReply) -> None:
        """Count a PreVote reply, and start a real election once a majority has granted the PreVote."""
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


POLL_S: Final = 0.05  # how often a non-voting directory checks whether it may vote


class Voting:
    """Filters the votes and vote requests that reach pysyncobj, and decides when this node may vote."""

    def __init__(
        self, context: ReplicaContext, election: Election, transfer: Transfer, may_save: Callable[[], bool]
    ) -> None:
        """Set up RequestVote handling. `may_save()` tells if the disk has space for the term and vote."""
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
        self._was_voter = self._peers.why_not_voting(self._raft_log) is None
        self._poll_at = 0.0

    def on_request(self, peer_id: str, term: int, request: RequestVote) -> None:
        """Pass RequestVote to pysyncobj, unless it would disrupt a live leader that is not transferring."""
        if not self._hard_state.voter:
            return
        if term > self._engine.term and not request.transfer and self._election.hears_leader:
            return
        last = {"last_log_index": request.last_log_index, "last_log_term": request.last_log_term}
        self._engine.deliver(peer_id, {"type": "request_vote", "term": term, **last})

    def on_vote(self, peer_id: str, term: int) -> None:
        """Pass a peer's vote to pysyncobj, at most once per term, because pysyncobj counts duplicates."""
        if (term, peer_id) in self._votes or not self._peers.may_elect(peer_id):
            return
        self._votes = {vote for vote in self._votes if vote[0] == term} | {(term, peer_id)}
        self._engine.deliver(peer_id, {"type": "response_vote", "term": term})

    def send(self, peer_id: str, message: dict[str, Any]) -> None:
        """Send a peer a vote or a RequestVote message that pysyncobj has produced."""
        term = self._engine.term
        if message["type"] == "request_vote":
            last = {"last_log_index": message["last_log_index"], "last_log_term": message["last_log_term"]}
            request = RequestVote(**last, transfer=message["term"] == self._transfer.campaign_term)
            self._network.send(peer_id, PeerMessage(term=term, request_vote=request))
        else:
            assert (message["type"], message["term"]) == ("response_vote", term), (
                f"unexpected message from pysyncobj: {message}"
            )
            self._network.send(peer_id, PeerMessage(term=term, vote=Vote()))

    def deadline(self) -> float:
        """Return when to check whether this node may become a voter."""
        return math.inf if self._hard_state.voter else self._poll_at

    def tick(self, now: float) -> None:
        """Check periodically whether this non-voting node now qualifies as a voter, and if so make it one."""
        self._poll_at = now + POLL_S
        self.become_voter()

    def become_voter(self) -> None:
        """Allow a node with a new data directory to vote, once that is safe (see membership.py)."""
        if self._snapshot_loader.is_lost:
            return
        if not self._hard_state.voter and not self._may_save():
            return
        if self._peers.make_voter(self._raft_log):
            self.log_promotion()

    def log_promotion(self) -> None:
        """Log when this node begins to count towards majorities. A learner may vote earlier than that."""
        is_voter = self._peers.why_not_voting(self._raft_log) is None
        if is_voter and not self._was_voter:
            logger.info("this node is now a voter")
        self._was_voter = is_voter


LATE_S: Final = 0.05  # less is ordinary, and covered by the timeouts as they are
HALF_LIFE_S: Final = 5.0
ALARM_S: Final = 0.2  # of extension: a heartbeat was a whole interval late
TIMEOUTS_MAX: Final = 2  # the largest extension, in multiples of the longest election timeout


class AdaptiveTimeout:
    """Extends the election timeouts while messages arrive late.

    On an overloaded machine all nodes are late, and an election only adds load. So each node measures the
    delay of its peers' messages, and adds twice that to its timeouts. The extension is bounded, and halves
    every HALF_LIFE_S. A closed connection to the leader still starts an election at once.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._engine = context.engine
        self._alarms = context.alarms
        self._heartbeat_s = context.config.heartbeat_s
        self._s_max = TIMEOUTS_MAX * context.config.election_timeout_s_max
        self._heard_at: dict[str, float] = {}
        self._peak_s = 0.0
        self._peak_at = 0.0

    def at(self, now: float) -> float:
        """Return how many seconds to add to the election timeouts because peer messages were late."""
        if not self._peak_s:
            return 0.0
        return float(self._peak_s * 0.5 ** ((now - self._peak_at) / HALF_LIFE_S))

    def heard(self, peer_id: str, now: float) -> None:
        """Record a peer's heartbeat or reply, and extend the election timeouts if it arrived late."""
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
        """Forget when a peer's last message arrived, because its connection has opened or closed."""
        self._heard_at.pop(peer_id, None)

    def forget_all(self) -> None:
        """Forget when each peer's last message arrived, because the leader has changed."""
        self._heard_at.clear()

    def deadline(self) -> float:
        """Return when to next reduce the election timeouts, which were extended after late messages."""
        return self._peak_at + HALF_LIFE_S if self._peak_s else math.inf

    def tick(self, now: float) -> None:
        """Shrink the extended election timeouts, and clear the OVERLOADED alarm once they are near normal."""
        self._peak_s, self._peak_at = self.at(now), now
        if self._peak_s < ALARM_S:
            self._alarms.lower(Alarm.OVERLOADED, "peer messages arrive on time again")
        if self._peak_s < LATE_S:
            self._peak_s = 0.0
        self._engine.extend_timeouts(self._peak_s)


PREPARE_S: Final = 1.0  # how often to retry while the disk is full


class HardStateReserve:
    """Keeps disk space for the term and vote, so that elections work on a full disk."""

    def __init__(self, context: ReplicaContext) -> None:
        self._hard_state = context.hard_state
        self._alarms = context.alarms
        self._prepare_at = 0.0

    def has(self, saves: int = 1) -> bool:
        """Return whether there is disk space to save the term and vote `saves` times."""
        try:
            self._hard_state.prepare(saves)
        except NoSpace as error:
            self._alarms.disk_full(error)
            return False
        return True

    def deadline(self) -> float:
        """Return when to preallocate files for saving votes."""
        return math.inf if self._hard_state.is_prepared or not self._hard_state.is_saved else self._prepare_at

    def tick(self, now: float) -> None:
        """Preallocate the spare term files."""
        if not self.has(SPARES):
            self._prepare_at = now + PREPARE_S
