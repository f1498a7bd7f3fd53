"""PeerSessions: passes the transport's events to a replica, and keeps those that the shell itself needs."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import Hello, PeerMessage
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.errors import NotLeader, RaftError
from quorumlog.raft.base.peer_identity import PeerIdentity
from quorumlog.raft.base.short import Short, expand
from quorumlog.raft.replica import Replica
from quorumlog.raft.shell.guard import Guard

logger = logging.getLogger(__name__)


class PeerSessions:
    """The transport's SessionListener.

    - `listeners`: the advertised addresses of each peer by name, as of its last Hello.
    - `why_refused`: the reason that a peer gave last for refusing this node; empty: none does.
    """

    def __init__(
        self, replica: Replica, guard: Guard, happened: Callable[[Callable[[], object]], None]
    ) -> None:
        """`happened` runs a piece of the replica; see Consensus._happened."""
        self.connected: set[str] = set()
        self.listeners: dict[str, dict[str, str]] = {}
        self.why_refused = ""
        self._replica = replica
        self._guard = guard
        self._happened = happened
        self._heard: set[str] = set()  # peers that have said something in their current session

    def located(self, error: RaftError) -> RaftError:
        """Return the error; one that names the leader, with its address."""
        if isinstance(error, NotLeader) and error.leader_id is not None:
            return NotLeader(error.leader_id, self.client_address(error.leader_id), error.term)
        return error

    def client_address(self, peer_id: str) -> str | None:
        """Return where clients reach a peer; None: it has not said Hello yet."""
        return self.listeners.get(peer_id, {}).get("client")

    # SessionListener

    def identity(self) -> PeerIdentity:
        return self._replica.handshake.identity()

    def why_refuse(self, peer_id: str, identity: PeerIdentity) -> str | None:
        return self._replica.handshake.why_refuse(peer_id, identity)

    def why_forgotten(self, identity: PeerIdentity) -> str | None:
        return self._replica.handshake.why_forgotten(identity)

    def session_refused(self, peer_id: str, reason: str, *, forgotten: bool) -> None:
        if forgotten:
            self._happened(partial(self._replica.handshake.forget, peer_id, reason))
            return
        if self._replica.members.is_learner(peer_id):
            return  # it may be of another cluster, and was added by mistake
        if self._heard - {peer_id}:
            return  # others take this node in: that one knows less than they do
        self._replica.alarms.raised.add(Alarm.REFUSED)
        if self.why_refused != reason:  # the transport tries again and again
            logger.warning("%s refuses this node: %s", peer_id, reason)
        self.why_refused = reason
        self._replica.site.host.wake()

    def session_opened(self, peer_id: str, session: int, hello: Hello, identity: PeerIdentity) -> None:
        self.connected.add(peer_id)
        self._heard.discard(peer_id)
        self.listeners[peer_id] = {each.name: each.address for each in hello.listeners}
        if hello.client_address:  # a node of the first release sends no listeners
            self.listeners[peer_id].setdefault("client", hello.client_address)
        self._happened(lambda: self._replica.peer_connected(peer_id, session, identity))

    def session_closed(self, peer_id: str, session: int) -> None:
        self.connected.discard(peer_id)
        self._heard.discard(peer_id)
        self._happened(lambda: self._replica.peer_disconnected(peer_id, session))

    def message_received(
        self, peer_id: str, session: int, message: PeerMessage, attachment: Buffer | None
    ) -> None:
        if peer_id not in self._heard:  # a refusal would have come before any message
            self._heard.add(peer_id)
            self.why_refused = ""
            self._replica.alarms.raised.discard(Alarm.REFUSED)
        self._happened(partial(self._replica.receive, peer_id, session, message, attachment))

    def short_received(self, peer_id: str, session: int, short: Short, attachment: Buffer | None) -> None:
        if (
            self._guard.run(partial(self._replica.receive_short, peer_id, session, short, attachment))
            is False
        ):
            self.message_received(peer_id, session, expand(short, bool(attachment)), attachment)
