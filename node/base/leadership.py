"""Confirms that a node that believes it is the leader still is.

A partitioned leader may not know that it was replaced, and so may not know about a new topic or member. It
therefore returns a final "not found" error only after a majority has confirmed its leadership. Otherwise the
client gets a retriable error.
"""

from __future__ import annotations

from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import NotConfirmed, NotLeader
from quorumlog.raft.base.status import Role
from quorumlog.raft.consensus import Consensus

_DEPENDS_ON_STATE: Final = frozenset(
    (Reason.UNKNOWN_TOPIC, Reason.UNKNOWN_PARTITION, Reason.UNKNOWN_NODE, Reason.UNKNOWN_GROUP)
)


def depends_on_state(error: Exception) -> bool:
    """Return whether the error says that something does not exist, which may be due to this node's lag."""
    return isinstance(error, Refusal) and error.refused.reason in _DEPENDS_ON_STATE


def not_leader(consensus: Consensus) -> NotLeader:
    """Return a NotLeader error with a hint at the current leader."""
    return NotLeader(consensus.leader_id, consensus.leader_client_address, consensus.term)


class Leadership:
    """Checks that this node was the leader during a read. Create it before the read; `confirm` afterwards."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._term = consensus.term
        self._leads = consensus.is_leader

    def check(self) -> None:
        """Raise NotLeader unless this node believes that it has led since this object was created."""
        consensus = self._consensus
        if not (self._leads and consensus.is_leader and consensus.term == self._term):
            raise (
                NotLeader(None, None, consensus.term)
                if consensus.role is Role.LEADER
                else not_leader(consensus)
            )

    async def confirm(self, timeout_s: float) -> None:
        """Wait until a majority confirms that this node has been the leader since this object was created.

        State that was read in between is then known to have been up to date. Raises NotLeader, Busy.
        """
        consensus = self._consensus
        if self._leads:
            try:
                await consensus.read_index(timeout_s)
            except NotConfirmed:
                pass
            else:
                # The majority may have confirmed another leader, which this node has asked by now.
                if consensus.is_leader and consensus.term == self._term:
                    return
        if consensus.role is Role.LEADER:  # it has not heard of its successor, or leads again
            raise NotLeader(None, None, consensus.term)
        raise not_leader(consensus)
