"""Shares which term and entries each node has acknowledged, so that any node can detect a stale peer.

A peer is stale if its data directory was rolled back to an older copy. Every node records a peer's term at
the handshake. Only the leader sees which entries the followers acknowledge, so it broadcasts that once a
second.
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

BROADCAST_S: Final = 1.0  # how often a leader sends them to its peers


class ConfirmationExchange:
    """Tracks the highest term and entry that each peer acknowledged; a leader also broadcasts them."""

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
        """Return when the leader next broadcasts what each node has acknowledged."""
        return self._broadcast_at if self._leader.leads_others else math.inf

    def tick(self, now: float) -> None:
        """Send all peers the highest term and entry that each node has acknowledged."""
        self._broadcast_at = now + BROADCAST_S
        confirmed = self.record_progress()
        for peer_id in sorted(self._peers.sessions) if confirmed else ():
            message = ConfirmationsMessage(confirmed=confirmed)
            self._network.send(peer_id, PeerMessage(term=self._engine.term, confirmations=message))

    def record_progress(self) -> list[Confirmed]:
        """On the leader, update and return the highest term and entry that each node has acknowledged."""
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
        """Return evidence from a peer's handshake that its data directory was rolled back, or None."""
        self.record_progress()
        return self.confirmations.why_stale(identity)

    def session_opened(self, peer_id: str, identity: PeerIdentity) -> None:
        """Record a newly connected peer's term, and log an error if it has lost fsynced entries."""
        if (lost := self.confirmations.take_loss(identity)) is not None:
            logger.error(
                "%s has lost entries %d to %d, which it had reported as fsynced: "
                "a power failure can cause this unless log.sync is `always`",
                peer_id,
                *lost,
            )
        met = Record(peer_id, identity.incarnation, identity.term)
        self.confirmations.add(identity.directory_id, met)

    def on_message(self, message: ConfirmationsMessage) -> bool:
        """Merge the leader's list of what each node acknowledged. Return True if a peer has lost data."""
        return self.confirmations.take(message.confirmed, self._peers.identities.values())
