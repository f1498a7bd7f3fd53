"""SnapshotLoader: finds the state that a replica begins with, and decides what to do if its own states are lost.

A log that retention has shortened is of use only with a state: topics, producers and members as of its first
entry. A node that has lost all of them still has its term, its vote and its entries, and each peer has the
same files. So it starts, and until it has a state it

    asks      its peers for the newest state that it can use, and for the one that its log begins with, as for
              any fenced file (Repairer). It takes a copy only if the peer's segment follows the
              same entry, by term and chain
    hears     a leader, so that it keeps up with the term, and takes no entries. If no peer has one of those
              states, the leader's log begins later, and it sends its own (replication/snapshot_receiver.py)
    refuses   all else. It does not know the members: it may have been removed, or majorities may be larger
              than its configuration file says. So it neither votes nor stands

It saves nothing about the search: a crash at any moment leaves the file whole in its place, or missing.
"""

from __future__ import annotations

import logging
from typing import Final

from quorumlog.raft.base.machine import Machine
from quorumlog.raft.log import RaftLog
from quorumlog.storage.errors import Damaged, StateLost
from quorumlog.storage.format import KIND_MEMBERSHIP

logger = logging.getLogger(__name__)

WHY_NOT_VOTING: Final = "its snapshots are lost: waiting for a copy from a peer"
SEARCHED_SEGMENTS: Final = 2  # for members, from the log's end: all of a long log takes minutes


class SnapshotLoader:
    """Looks for a state in the log's directory: when the node starts, and after each repair.

    - `base`: the machine's state is as of the entry before; the log's first entry while there is no state.
    - `is_lost`: there is no state to begin with.
    """

    def __init__(self, node_id: str, raft_log: RaftLog, machine: Machine) -> None:
        self.base = raft_log.first_index
        self._node_id = node_id
        self._raft_log = raft_log
        self._log = raft_log.log
        self._members = raft_log.members
        self._machine = machine
        self._lost: StateLost | None = None  # by the last look
        self.is_lost = False

    def restore(self) -> None:
        """Give the machine the newest state, if there is one. Raises StateLost if no peer can have one."""
        found = self.look()
        if found is None:
            self._ask_peers()
            return
        self.base, state = found
        self._machine.restore(self.base, state)
        self._raft_log.find_members(self.base, self._machine.membership)

    def look(self) -> tuple[int, bytes | None] | None:
        """Return the newest state and its base, as Log.load_state does; None: all are lost."""
        try:
            return self._log.load_state()
        except StateLost as lost:
            self._lost, self.is_lost = lost, True
            return None

    def begin_at(self, base: int) -> None:
        """The machine gets the state as of the entry before `base`, from wherever it came."""
        self.base = base
        if self._lost is not None:
            logger.warning("recovered a snapshot: resuming at entry %d", base)
            self._lost, self.is_lost = None, False

    def _ask_peers(self) -> None:
        assert self._lost is not None
        self._find_members()
        peers = sorted(set(self._members.addresses) - {self._node_id})
        if not peers:
            lost = self._lost
            reason = (
                f"{lost.reason}; no other node has a copy. If a backup of this directory has {lost.file}, "
                "restore that one file: it never changes"
            )
            raise StateLost(lost.file, lost.position, lost.entry, reason)
        logger.error("%s: inactive until %s can send a copy", self._lost, ", ".join(peers))

    def _find_members(self) -> None:
        """Add the members in the log's end to those of the configuration file: their addresses matter."""
        log = self._log
        try:
            for index in log.indexes_of_kind(log.bases[-SEARCHED_SEGMENTS:][0], KIND_MEMBERSHIP):
                self._members.appended(index, bytes(log.read(index).payload()))
        except Damaged as damage:
            log.report(damage)
