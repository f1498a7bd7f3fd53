"""Holds a node's outgoing messages until the term and vote that they rely on are durable (Figure 2)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft.base.host import Network
from quorumlog.raft.base.messages import Short
from quorumlog.raft.hard_state import HardState

HELD_COUNT_MAX: Final = 1024  # a minute of replies to heartbeats; beyond it, messages count as lost


class Outbox:
    """The Network that all parts of a replica send through.

    Messages keep their order. One that was held is dropped if its session has ended meanwhile.
    """

    def __init__(self, network: Network, hard_state: HardState, sessions: Mapping[str, int]) -> None:
        self._network = network
        self._hard_state = hard_state
        self._sessions = sessions
        self._held: list[tuple[str, int, Callable[[], None]]] = []

    def send(self, peer_id: str, message: PeerMessage, attachment: Sequence[Buffer] = ()) -> None:
        if self._hard_state.is_saved:
            self._network.send(peer_id, message, attachment)
            return
        copy = PeerMessage()
        copy.CopyFrom(message)
        self._hold(peer_id, partial(self._network.send, peer_id, copy, attachment))

    def send_short(self, peer_ids: Sequence[str], short: Short, attachment: bytes = b"") -> None:
        if self._hard_state.is_saved:
            self._network.send_short(peer_ids, short, attachment)
            return
        for peer_id in peer_ids:
            self._hold(peer_id, partial(self._network.send_short, (peer_id,), short, attachment))

    def has_capacity(self, peer_id: str) -> bool:
        return self._hard_state.is_saved and self._network.has_capacity(peer_id)

    def set_peers(self, addresses: Mapping[str, str], learners: Iterable[str]) -> None:
        self._network.set_peers(addresses, learners)

    def release(self) -> None:
        """Send the held messages. Call this as soon as the term and vote are saved."""
        assert self._hard_state.is_saved, "a message must wait until the term and vote are durable"
        held, self._held = self._held, []
        for peer_id, session, send in held:
            if self._sessions.get(peer_id) == session:
                send()

    def _hold(self, peer_id: str, send: Callable[[], None]) -> None:
        if peer_id in self._sessions and len(self._held) < HELD_COUNT_MAX:
            self._held.append((peer_id, self._sessions[peer_id], send))
