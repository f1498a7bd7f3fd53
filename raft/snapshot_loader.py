"""Finds the snapshot that a replica starts from, and handles the loss of all its snapshots.

Once retention has deleted old segments, the state machine can only be rebuilt from a snapshot. A node that
has lost all its snapshots still starts, and until it has one again:

- It requests copies of the lost files from its peers, and accepts one only if it matches its own log.
- It follows the leader's term, but appends no entries. If no peer has those files any more, the leader sends
  a newer snapshot.
- It neither votes nor campaigns, because it does not know the current membership.

A snapshot also counts as lost while corruption in a later sealed segment may hide a change of the membership.
"""

from __future__ import annotations

import logging
from typing import Final

from quorumlog.raft.base.machine import Machine
from quorumlog.raft.log import RaftLog
from quorumlog.storage.errors import Corrupt, SnapshotLost
from quorumlog.storage.format import KIND_MEMBERSHIP
from quorumlog.storage.lifecycle.quarantine import SealedFile

logger = logging.getLogger(__name__)

WHY_NOT_VOTING: Final = "this node's snapshots are lost: waiting for a copy from a peer"
SEARCHED_SEGMENTS: Final = 2  # searched for a membership, newest first; a whole log can take minutes


class SnapshotLoader:
    """Finds the snapshot to restore the state machine from, at startup or after a lost file is refetched.

    `base` is the index at which log replay starts. `is_lost` is set if a snapshot is needed but none exists.
    """

    def __init__(self, node_id: str, raft_log: RaftLog, machine: Machine) -> None:
        self.base = raft_log.first_index
        self._node_id = node_id
        self._raft_log = raft_log
        self._log = raft_log.log
        self._members = raft_log.members
        self._machine = machine
        self._lost: Corrupt | None = None  # set if the last search found none
        self._memberships: dict[int, bytes] = {}  # after the snapshot that it found
        self.is_lost = False

    def restore(self) -> None:
        """Restore the state machine from the newest snapshot.

        If all snapshots are lost, the node starts and waits for a peer's. A lone node raises Corrupt.
        """
        found = self.find()
        if found is None:
            self._ask_peers()
            return
        self.base, state = found
        self._machine.restore(self.base, state)
        self._raft_log.load_members(self.base, self._machine.membership, self._memberships)

    def find(self) -> tuple[int, bytes | None] | None:
        """Return the index after the newest snapshot, and that snapshot; None if all snapshots are lost."""
        try:
            base, state = self._log.load_snapshot()
            self._memberships = self._raft_log.read_memberships(base)
        except Corrupt as lost:
            if (
                not isinstance(lost, SnapshotLost)
                and SealedFile.named(lost.file) not in self._log.quarantined
            ):
                raise  # no peer repairs this
            self._lost, self.is_lost = lost, True
            return None
        return base, state

    def begin_at(self, base: int) -> None:
        """Record that the state machine now starts from a snapshot of the entries before `base`."""
        self.base = base
        if self._lost is not None:
            logger.warning("recovered a snapshot: resuming at entry %d", base)
            self._lost, self.is_lost = None, False

    def _ask_peers(self) -> None:
        assert self._lost is not None
        self._find_members()
        peers = sorted(set(self._members.addresses) - {self._node_id})
        if not peers and not isinstance(self._lost, SnapshotLost):
            raise self._lost
        if not peers:
            lost = self._lost
            reason = (
                f"{lost.reason}; no other node has a copy. If a backup of this directory has {lost.file}, "
                "restore that one file, which is safe because snapshot files never change"
            )
            raise SnapshotLost(lost.file, lost.position, lost.entry, reason)
        logger.error("%s: this node is waiting for a snapshot from %s", self._lost, ", ".join(peers))

    def _find_members(self) -> None:
        """Load the membership entries in the log's last segments, to learn the peers' addresses."""
        log = self._log
        try:
            for index in log.indexes_of_kind(log.bases[-SEARCHED_SEGMENTS:][0], KIND_MEMBERSHIP):
                self._members.appended(index, bytes(log.read(index).payload()))
        except Corrupt as corruption:
            log.report(corruption)
