"""ConfirmationExchange: how nodes learn what their peers' directories have confirmed, and detect a loss.

Every node takes it down at handshakes; the leader also from replies, and tells all members once a second:
they may meet a peer whose past only this leader knows.
"""

from __future__ import annotations

import logging
import math
from typing import Final

from quorumlog.proto.peer_pb2 import Confirmations as ConfirmationsMessage
from quorumlog.proto.peer_pb2 import Confirmed, PeerMessage
from quorumlog.raft.base.peer_identity import PeerIdentity
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader
from quorumlog.raft.maintenance.confirmations import Confirmations, Record, encode

logger = logging.getLogger(__name__)

BROADCAST_S: Final = 1.0  # how often a leader tells the others


class ConfirmationExchange:
    """See the module. `confirmations`: the records that this node has."""

    def __init__(self, context: ReplicaContext, leader: Leader, confirmations: Confirmations) -> None:
        self.confirmations = confirmations
        self._config = context.config
        self._log = context.log
        self._hard_state = context.hard_state
        self._engine = context.engine
        self._peers = context.peers
        self._network = context.host.network
        self._leader = leader
        self._broadcast_at = 0.0

    def deadline(self) -> float:
        """Return when to tell the others."""
        return self._broadcast_at if self._leader.leads_others else math.inf

    def tick(self, now: float) -> None:
        """Tell the others."""
        self._broadcast_at = now + BROADCAST_S
        confirmed = self.record_progress()
        for peer_id in sorted(self._peers.sessions) if confirmed else ():
            message = ConfirmationsMessage(confirmed=confirmed)
            self._network.send(peer_id, PeerMessage(term=self._engine.term, confirmations=message))

    def record_progress(self) -> list[Confirmed]:
        """As the leader, note what the members have confirmed by now; return it, with this node's own."""
        if not self._engine.is_leader:
            return []
        term, leader = self._engine.term, self._leader
        for peer_id, progress in leader.progress.items():
            identity = self._peers.identities.get(peer_id)
            if (
                identity is not None and progress.match
            ):  # it has answered in this session, and so in this term
                confirmed = leader.confirmed(min(progress.match, progress.synced))
                record = Record(peer_id, identity.incarnation, term, *confirmed)
                self.confirmations.add(identity.directory_id, record)
        own = Record(
            self._config.node_id,
            self._hard_state.incarnation,
            term,
            *leader.confirmed(self._log.durable_index),
        )
        return [*self.confirmations.to_wire(), encode(self._config.directory_id, own)]

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Why a peer knows less than its directory once confirmed, by its Hello; None: it does not."""
        self.record_progress()
        return self.confirmations.why_stale(identity)

    def session_opened(self, peer_id: str, identity: PeerIdentity) -> None:
        """A session with the peer has begun."""
        if (lost := self.confirmations.take_loss(identity)) is not None:
            logger.error(
                "%s has lost entries %d to %d, which its disk had confirmed: "
                "a power failure can cause this under a weak sync policy",
                peer_id,
                *lost,
            )
        met = Record(peer_id, identity.incarnation, identity.term)
        self.confirmations.add(identity.directory_id, met)

    def on_message(self, message: ConfirmationsMessage) -> bool:
        """Take the leader's records. True: a connected peer has forgotten, and its session must end."""
        return self.confirmations.take(message.confirmed, self._peers.identities.values())
