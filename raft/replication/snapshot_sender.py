"""SnapshotSender: the leader's half of a snapshot. snapshot_receiver.py explains snapshots.

A state file goes out in pieces, one in flight. With every heartbeat the leader asks the follower how far it
has come. It is the state of the first kept segment. But a learner that has nothing yet gets the newest one,
if the log is long, and the segments before it as files (Completer). Never a voter: one that lacks
old segments could become the leader, and have others give up theirs.
"""

from __future__ import annotations

import logging
from typing import Final

from quorumlog.proto.peer_pb2 import InstallSnapshot, PeerMessage, SnapshotReply
from quorumlog.raft.replication.progress import Progress, SnapshotProgress, State
from quorumlog.raft.site import Site
from quorumlog.storage.errors import Damaged

logger = logging.getLogger(__name__)

PIECE_BYTES: Final = 256 << 10


class SnapshotSender:
    """Sends the state to peers that lack entries before the log's start. Each one's Progress says how far."""

    def __init__(self, site: Site) -> None:
        self.begun = 0  # transfers since the node started
        self._engine = site.engine
        self._log = site.log
        self._network = site.host.network
        self._alarms = site.alarms
        self._members = site.members
        self._long_bytes = site.config.replay_bytes

    def needs_state(self, peer_id: str, progress: Progress) -> bool:
        """Does the peer lack entries that are not kept, or all entries of a long log?"""
        first = self._log.first_index
        return progress.next < first or (progress.next == 1 and self._base_for(peer_id, progress) > first)

    def _base_for(self, peer_id: str, progress: Progress) -> int:
        """Return the segment that the peer's log is to begin with."""
        first, newest = self._log.first_index, self._log.newest_state
        is_new = progress.next == 1 and self._members.is_learner(peer_id)
        return newest if is_new and newest > first and self._log.size_bytes >= self._long_bytes else first

    def send(self, peer_id: str, progress: Progress, *, heartbeat: bool) -> None:
        """Send the next piece, if it may go, to a peer that lacks entries before the log's start."""
        snapshot = progress.snapshot
        if snapshot is None and progress.state is State.SNAPSHOT and not heartbeat:
            return  # the state could not be read
        try:
            if snapshot is None or snapshot.header.base < self._log.first_index:
                snapshot = self._open(self._base_for(peer_id, progress))
                logger.info("%s lacks entries before %d: sending the state", peer_id, snapshot.header.base)
                self.begun += 1
                progress.become_snapshot(snapshot)
                self._send(peer_id, snapshot, 0, b"")
            elif heartbeat:
                snapshot.heartbeat()
                self._send(peer_id, snapshot, 0, b"")
            elif (position := snapshot.wanted) is not None:
                piece = snapshot.source.read(position, PIECE_BYTES)
                snapshot.sent()
                self._send(peer_id, snapshot, position, piece)
        except Damaged as error:
            self._log.report(error)
            self._alarms.damage(error)
            progress.lack_snapshot()

    def on_reply(self, peer_id: str, progress: Progress, reply: SnapshotReply) -> None:
        """Take a reply of this term and session."""
        snapshot = progress.snapshot
        if snapshot is None or reply.base != snapshot.header.base:
            return
        if reply.installed:
            logger.info("%s has the state before entry %d", peer_id, reply.base)
            progress.installed()
        else:
            snapshot.answered(reply.position)

    def _open(self, base: int) -> SnapshotProgress:
        assert base > 1, "nothing was dropped, and a peer lacks it"
        return SnapshotProgress(self._log.header_of(base), self._log.open_state(base))

    def _send(self, peer_id: str, snapshot: SnapshotProgress, position: int, piece: bytes) -> None:
        header = snapshot.header
        message = InstallSnapshot(
            base=header.base,
            previous_term=header.previous_term,
            previous_chain=header.previous_chain,
            previous_base=header.previous_base,
            ordinal=header.ordinal,
            size=snapshot.source.size,
            crc32c=snapshot.source.crc,
            position=position,
        )
        attachment = [piece] if piece else []
        self._network.send(peer_id, PeerMessage(term=self._engine.term, install_snapshot=message), attachment)
