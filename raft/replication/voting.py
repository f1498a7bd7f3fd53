"""Voting: which votes and requests for them reach the engine, and when this directory gets its vote."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import Any, Final

from quorumlog.proto.peer_pb2 import PeerMessage, RequestVote, Vote
from quorumlog.raft.replication.election import Election
from quorumlog.raft.replication.transfer import Transfer
from quorumlog.raft.site import Site

logger = logging.getLogger(__name__)

LOOK_S: Final = 0.05  # how often a directory that does not vote looks whether it does now


class Voting:
    """See the module. The time that it waits for is that of the directory's own vote."""

    def __init__(
        self, site: Site, election: Election, transfer: Transfer, may_save: Callable[[int], bool]
    ) -> None:
        """`may_save`: is there room on the disk for so many terms and votes?"""
        self._engine = site.engine
        self._journal = site.journal
        self._peers = site.peers
        self._states = site.states
        self._hard_state = site.hard_state
        self._network = site.host.network
        self._election = election
        self._transfer = transfer
        self._may_save = may_save
        self._votes: set[tuple[int, str]] = set()
        self._look_at = 0.0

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
            request = RequestVote(**last, transfer=message["term"] == self._transfer.stands_in_term)
            self._network.send(peer_id, PeerMessage(term=term, request_vote=request))
        else:
            assert (message["type"], message["term"]) == ("response_vote", term), (
                f"the engine sends {message}"
            )
            self._network.send(peer_id, PeerMessage(term=term, vote=Vote()))

    def deadline(self) -> float:
        """Return when to look whether this directory votes now."""
        return math.inf if self._hard_state.voter else self._look_at

    def tick(self, now: float) -> None:
        """Look."""
        self._look_at = now + LOOK_S
        self.become_voter()

    def become_voter(self) -> None:
        """Give this directory its vote, if the log or a new cluster says so (engine/membership.py)."""
        if self._states.is_lost:
            return
        if not self._hard_state.voter and not self._may_save(1):
            return
        if self._peers.make_voter(self._engine, self._journal.last_index == 0):
            logger.info("this node's votes and copies count from now on")
