"""Inbox: takes the messages of peers. A table names the handler of each kind, and its effect on the term."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import PeerMessage, StaleTerm
from quorumlog.raft.base.short import Short
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.election import AdaptiveTimeout, HardStateReserve
from quorumlog.raft.steady import Steady

Handler = Callable[[str, int, PeerMessage, Buffer | None], None]  # peer, session, message, attachment


class TermRule(enum.Enum):
    """How to treat a message of another term. In this node's term its handler takes it."""

    #                older                      newer
    LEADER = 1  # tell the sender our term   the handler takes it, and the engine raises the term
    REPLY = 2  #  drop it                    raise the term, and drop it
    ADOPT = 3  #  the handler takes it       raise the term, and drop it
    ANY = 4  #    the handler takes it       the handler takes it; the term stays


class Rule(NamedTuple):
    """One row of the table."""

    handle: Handler
    term: TermRule = TermRule.REPLY
    asks_for_vote: bool = False  # the engine may save a vote beside the term
    is_regular: bool = False  # it comes at least with each heartbeat
    needs_snapshot: bool = True  # a node that has lost its states drops it
    wakes: bool = True  # afterwards the next tick looks at every part
    hastens: bool = True  # it may bring the next deadline forward, without a tick


# Any other message speaks of its term alone.
_TERM_ALONE: Final = Rule(lambda peer_id, session, message, attachment: None)


class Inbox:
    """See the module. It hears a peer only by its current session."""

    def __init__(
        self,
        context: ReplicaContext,
        table: Mapping[str | None, Rule],
        steady: Steady,
        patience: AdaptiveTimeout,
        hard_state_reserve: HardStateReserve,
        look_around: Callable[[], None],
    ) -> None:
        """`look_around`: the engine's term or role, or anything else, may have changed."""
        self._engine = context.engine
        self._sessions = context.peers.sessions
        self._snapshot_loader = context.snapshot_loader
        self._network = context.host.network
        self._clock = context.host.clock
        self._table = table
        self._steady = steady
        self._patience = patience
        self._hard_state_reserve = hard_state_reserve
        self._request_full_tick = look_around

    def receive(self, peer_id: str, session: int, message: PeerMessage, attachment: Buffer | None) -> bool:
        """Take a message. False: the next deadline stands. Raises storage's BadFrame for a bad attachment."""
        if self._sessions.get(peer_id) != session:
            return False
        rule = self._table.get(message.WhichOneof("message"), _TERM_ALONE)
        if rule.needs_snapshot and self._snapshot_loader.is_lost:
            return False
        if rule.is_regular:
            self._patience.heard(peer_id, self._clock())
        if rule.term is not TermRule.ANY and not self._is_of_this_term(peer_id, message, rule):
            return True
        rule.handle(peer_id, session, message, attachment)
        if rule.wakes:
            self._request_full_tick()
        return rule.hastens

    def receive_short(self, peer_id: str, session: int, short: Short, attachment: Buffer | None) -> bool:
        """Offer a short message to steady.py. False: `receive` has to take it. Raises BadFrame."""
        is_append, awaited, term, index, commit_index, clock_ms = short
        if (
            term != self._engine.term
            or self._sessions.get(peer_id) != session
            or self._snapshot_loader.is_lost
        ):
            return False
        now = self._clock()
        self._patience.heard(peer_id, now)
        if is_append:
            return self._steady.append(peer_id, session, index, commit_index, attachment, now)
        return self._steady.acknowledged(peer_id, index, clock_ms, awaited, now)

    def _is_of_this_term(self, peer_id: str, message: PeerMessage, rule: Rule) -> bool:
        """Apply the term's rule. False: the handler must not take the message."""
        term = self._engine.term
        saves = (message.term > term) + rule.asks_for_vote
        if saves and not self._hard_state_reserve.has(saves):
            if message.term > term and self._engine.is_leader:  # clients must not wait for a deposed leader
                self._engine.step_down()
                self._engine.postpone_election()
                self._request_full_tick()
            return False  # as if it had been lost
        if message.term < term:
            if rule.term is TermRule.LEADER:
                self._network.send(peer_id, PeerMessage(term=term, stale_term=StaleTerm()))
            return rule.term is TermRule.ADOPT
        if message.term > term and rule.term is not TermRule.LEADER:
            self._engine.adopt_term(message.term, peer_id)
            self._request_full_tick()
            return False
        return True
