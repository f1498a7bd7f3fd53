"""Tracks the connections (sessions) with other nodes, and which data directory each node runs on."""

from __future__ import annotations

from quorumlog.raft.base.peer_identity import PeerIdentity
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.log import RaftLog
from quorumlog.raft.membership import Members


class Peers:
    """Tracks the connections to peers, and decides whose votes and acknowledgements count.

    - There is at most one connection (session) per peer; messages from an older one are ignored.
    - `identities` has the handshake data of this node and of all connected peers.
    """

    def __init__(
        self,
        node_id: str,
        directory_id: bytes,
        members: Members,
        hard_state: HardState,
        feature_level: int,
    ) -> None:
        """Start with no peer connected. `feature_level` is the highest level that this node supports."""
        self.sessions: dict[str, int] = {}
        identity = PeerIdentity(directory_id, hard_state.term, feature_level=feature_level)
        self.identities = {node_id: identity}
        self._node_id = node_id
        self._members = members
        self._hard_state = hard_state
        self._untouched = {node_id}  # nodes that no election has reached yet: a new cluster's

    @property
    def common_feature_level(self) -> int:
        """The highest feature level that this node and all connected peers support."""
        return min(identity.feature_level for identity in self.identities.values())

    def feature_level(self, peer_id: str) -> int:
        """Return the highest feature level that a peer supports; 0 if it is not connected."""
        identity = self.identities.get(peer_id)
        return identity.feature_level if identity is not None else 0

    def connected(self, peer_id: str, session: int, identity: PeerIdentity) -> None:
        """Record a new connection (session) with a peer, which replaces any older one."""
        self.sessions[peer_id] = session
        self.identities[peer_id] = identity
        if identity.term == 0:
            self._untouched.add(peer_id)

    def disconnected(self, peer_id: str, session: int) -> bool:
        """Record that a peer's connection closed. Return False if a newer one had already replaced it."""
        if self.sessions.get(peer_id) != session:
            return False
        del self.sessions[peer_id]
        del self.identities[peer_id]
        return True

    def why_refuse(
        self, peer_id: str, identity: PeerIdentity, commit_index: int, *, leads: bool
    ) -> str | None:
        """Return why a peer's connection must be rejected, or None to accept it.

        A node that cannot vote yet accepts any node of its cluster, since its own list of members may be old.
        """
        if not self._hard_state.voter and peer_id not in self._members.current.members:
            return None
        return self._members.why_not(peer_id, identity, commit_index, leads=leads)

    def count(self, peer_id: str, votes: bool, commit_index: int) -> bool:
        """Return whether a peer counts towards a commit majority. `votes`: the peer claims to be a voter."""
        if not self.may_elect(peer_id):
            return False
        return votes or self._members.binds(peer_id, self.identities[peer_id].directory_id, commit_index)

    def may_elect(self, peer_id: str) -> bool:
        """Return whether a peer's vote counts: it is a connected voter whose disk was not replaced."""
        identity, member = self.identities.get(peer_id), self._members.current.members.get(peer_id)
        if identity is None or member is None or member.learner:
            return False
        return not member.directory_id or member.directory_id == identity.directory_id

    def why_not_voting(self, raft_log: RaftLog) -> str | None:
        """Return why this node does not count towards majorities; None if it does."""
        me, members = self._node_id, self._members.current.members
        if me not in members:
            return f"{me} is not a member of the cluster: add it with `quorumlog cluster add`"
        if members[me].learner:
            return f"{me} is a learner: it becomes a voter when it has caught up"
        if self._hard_state.voter:
            return None
        if self._hard_state.term == 0 and raft_log.last_index == 0:
            unseen = ", ".join(sorted(set(members) - self._untouched))
            return f"the data directory is empty: waiting for {unseen} to bootstrap the cluster"
        return "the data directory is new: waiting for the leader to register it in the cluster's membership"

    def make_voter(self, raft_log: RaftLog) -> bool:
        """Allow this node to vote, if that is now safe. Return whether it did."""
        if self._hard_state.voter:
            return False
        members, me = self._members, self._node_id
        founds = (
            self._hard_state.term == 0
            and raft_log.last_index == 0
            and members.is_voter(me)
            and self._untouched >= set(members.current.members)
        )
        bound = members.binds(me, self.identities[me].directory_id, raft_log.commit_index)
        if not (founds or bound or members.is_learner(me)):
            return False
        self._hard_state.become_voter()
        return True
