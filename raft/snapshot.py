"""InstallSnapshot (Raft §7), for a follower that lacks entries which the leader has deleted.

A snapshot holds topics, offsets, producers and members as of Raft index `base`, but no records. The leader
sends the snapshot from the start of its log, in chunks. If the log is long, a new learner gets the newest
snapshot instead, and copies the older segments as files (maintenance/backfill.py). A voter never does: it
could become the leader before it has those segments.

The follower collects the chunks in memory, verifies the checksum, and then:

    if it already has the entry before `base`            ignores the snapshot
    if it lost its snapshots, but has segment `base`     installs the snapshot, and keeps its entries
    otherwise                                            replaces its log and its state machine

An installation continues after a leader change, because a snapshot covers only committed entries. Meanwhile
the node votes, but does not append entries or campaign. storage/lifecycle/installation.py has the disk
operations.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from quorumlog.proto.checksum import Buffer, crc32c
from quorumlog.proto.peer_pb2 import InstallSnapshot, PeerMessage, SnapshotReply
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.progress import Progress, SnapshotProgress, State
from quorumlog.storage.disk.procedure import Procedure
from quorumlog.storage.errors import Corrupt, NoSpace
from quorumlog.storage.format.frame import BadFrame
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.lifecycle.installation import Installation

logger = logging.getLogger(__name__)


CHUNK_BYTES: Final = 256 << 10


class SnapshotSender:
    """Sends snapshots to peers. Each peer's Progress holds the position of its transfer."""

    def __init__(self, context: ReplicaContext) -> None:
        self.begun = 0  # transfers since the node started
        self._engine = context.engine
        self._log = context.log
        self._network = context.host.network
        self._alarms = context.alarms
        self._members = context.members
        self._long_bytes = context.config.replay_bytes

    def needs_snapshot(self, peer_id: str, progress: Progress) -> bool:
        """Return whether a peer needs deleted entries, or is new and the log is too long to replay."""
        first = self._log.first_index
        return progress.next < first or (progress.next == 1 and self._base_for(peer_id, progress) > first)

    def _base_for(self, peer_id: str, progress: Progress) -> int:
        """Return the first index of the segment whose snapshot the peer should get."""
        first, newest = self._log.first_index, self._log.newest_snapshot
        is_new = progress.next == 1 and self._members.is_learner(peer_id)
        return newest if is_new and newest > first and self._log.size_bytes >= self._long_bytes else first

    def send(self, peer_id: str, progress: Progress, *, heartbeat: bool) -> None:
        """Send a peer the next chunk of a snapshot, or on a heartbeat ask how much it has received."""
        snapshot = progress.snapshot
        if snapshot is None and progress.state is State.SNAPSHOT and not heartbeat:
            return  # the snapshot could not be read
        try:
            if snapshot is None or snapshot.header.base < self._log.first_index:
                snapshot = self._open(self._base_for(peer_id, progress))
                logger.info(
                    "sending a snapshot to %s, which lacks the entries before %d",
                    peer_id,
                    snapshot.header.base,
                )
                self.begun += 1
                progress.become_snapshot(snapshot)
                self._send(peer_id, snapshot, 0, b"")
            elif heartbeat:
                snapshot.heartbeat()
                self._send(peer_id, snapshot, 0, b"")
            elif (position := snapshot.wanted) is not None:
                piece = snapshot.source.read(position, CHUNK_BYTES)
                snapshot.sent()
                self._send(peer_id, snapshot, position, piece)
        except Corrupt as error:
            self._log.report(error)
            self._alarms.report_corruption(error)
            progress.lack_snapshot()

    def on_reply(self, peer_id: str, progress: Progress, reply: SnapshotReply) -> None:
        """Handle a peer's reply to InstallSnapshot: it has installed it, or wants the next chunk."""
        snapshot = progress.snapshot
        if snapshot is None or reply.base != snapshot.header.base:
            return
        if reply.installed:
            logger.info("%s installed the snapshot of the entries before %d", peer_id, reply.base)
            progress.installed()
        else:
            snapshot.answered(reply.position)

    def _open(self, base: int) -> SnapshotProgress:
        assert base > 1, "a snapshot that is sent to a peer must cover at least one entry"
        return SnapshotProgress(self._log.header_of(base), self._log.open_snapshot(base))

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


POLL_S: Final = 0.1  # how often to retry an install on a full disk
SNAPSHOT_BYTES_MAX: Final = 512 << 20  # above a snapshot with the group and producer tables full


@dataclass(slots=True)
class Incoming:
    """A snapshot that is being received, and the leader and session that it comes from."""

    leader_id: str
    session: int
    term: int
    header: SegmentHeader
    size: int
    crc: int
    data: bytearray = field(default_factory=bytearray)  # at most `size` bytes

    def is_of(self, other: Incoming) -> bool:
        """Return whether `other` is the same snapshot, sent over the same connection in the same term."""
        return (self.leader_id, self.session, self.term, self.header, self.size, self.crc) == (
            other.leader_id,
            other.session,
            other.term,
            other.header,
            other.size,
            other.crc,
        )


class SnapshotReceiver:
    """Receives a snapshot from the leader, and installs it.

    - At most one snapshot is being received or installed.
    - During an installation nothing is appended, synced or sealed here.
    """

    def __init__(
        self,
        context: ReplicaContext,
        *,
        is_idle: Callable[[], bool],
        adopt: Callable[[int, Callable[[], None]], None],
        installed: Callable[[], None],
        found_snapshot: Callable[[], None],
    ) -> None:
        """Prepare to receive the leader's snapshots. Installation waits until `is_idle()`: no disk writes.

        A snapshot normally replaces the log: `adopt` switches the replica to it, and `installed` is called
        once it is on disk. If it only replaces a lost snapshot file, just `found_snapshot` is called.
        """
        self.installs = 0  # finished since the node started
        self.is_installing = False
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._log = context.log
        self._network = context.host.network
        self._worker = context.host.seal_worker
        self._alarms = context.alarms
        self._hard_state = context.hard_state
        self._snapshot_loader = context.snapshot_loader
        self._load = context.machine.load
        self._is_idle = is_idle
        self._adopt = adopt
        self._installed = installed
        self._found_snapshot = found_snapshot
        self._incoming: Incoming | None = None
        self._installation: Installation | None = None
        self._restore: Callable[[], None] | None = None  # of the snapshot that is being installed
        self._waits_for_space = False  # to finish an install that has replaced the log
        self._poll_at = 0.0

    def on_install(
        self, peer_id: str, session: int, term: int, message: InstallSnapshot, attachment: Buffer | None
    ) -> None:
        """Handle InstallSnapshot: store its chunk, if any, and report the progress. Raises BadFrame."""
        told = _incoming_of(peer_id, session, term, message)
        if self.is_installing:
            assert self._incoming is not None
            is_the_same = self._incoming.header == told.header
            self._reply(peer_id, message.base, told.size if is_the_same else 0)
        elif self._is_redundant(message):
            self._incoming = None
            self._reply(peer_id, message.base, 0, installed=True)
        else:
            incoming = self._collect(told, message.position, attachment or b"")
            # Answered first: the install may be over before this call returns.
            self._reply(peer_id, message.base, len(incoming.data))
            if len(incoming.data) == incoming.size and self._is_idle():
                if self._snapshot_loader.is_lost and self._log.holds_segment(incoming.header):
                    self._keep_log(incoming)
                else:
                    self._begin(incoming)

    def deadline(self) -> float:
        """Return when to retry installing a snapshot that ran out of disk space."""
        return self._poll_at if self.is_installing else math.inf

    def tick(self, now: float) -> None:
        """Retry the last step of installing the leader's snapshot, after it ran out of disk space."""
        self._poll_at = now + POLL_S
        if self._waits_for_space:
            self._waits_for_space = False
            self._finish()

    def _keep_log(self, incoming: Incoming) -> None:
        """Replace this node's lost snapshot with the leader's, and keep the log entries after it.

        The entries are kept because this node may have acknowledged them.
        """
        self.is_installing = True
        procedure = Procedure(self._log.beginning_with(incoming.header, bytes(incoming.data)))
        self._continue_keeping(incoming, procedure, None)

    def _continue_keeping(
        self, incoming: Incoming, procedure: Procedure, error: BaseException | None
    ) -> None:
        if error is not None:
            fail(error)
        try:
            procedure.advance()
        except NoSpace as problem:
            self._alarms.disk_full(problem)
            self.is_installing = False  # the leader's next request tries again
            self._found_snapshot()  # a repair may have ended meanwhile
            return
        if not procedure.is_done:
            self._worker.submit(procedure.run, partial(self._continue_keeping, incoming, procedure))
            return
        base = incoming.header.base
        self._incoming, self.is_installing = None, False
        logger.warning("no peer retains the entries before %d: this log now starts there", base)
        self._found_snapshot()
        self._reply(incoming.leader_id, base, incoming.size, installed=True)

    def _is_redundant(self, message: InstallSnapshot) -> bool:
        if self._snapshot_loader.is_lost:
            return message.base < self._log.first_index  # of no use: this log begins later
        if message.base - 1 <= self._raft_log.commit_index:
            return True
        return self._raft_log.term_at(message.base - 1) == message.previous_term

    def _collect(self, told: Incoming, position: int, piece: Buffer) -> Incoming:
        """Append a snapshot chunk to the data received so far; ignore a duplicate or out-of-order chunk."""
        incoming = self._incoming
        if incoming is None or not incoming.is_of(told):
            incoming = self._incoming = told
        if position != len(incoming.data):
            return incoming
        if position + len(piece) > incoming.size:
            raise BadFrame(position, "snapshot size", incoming.size, position + len(piece))
        incoming.data += piece
        if len(incoming.data) == incoming.size and crc32c(incoming.data) != incoming.crc:
            logger.warning("the snapshot from %s failed its checksum: requesting it again", told.leader_id)
            incoming.data.clear()
        return incoming

    def _begin(self, incoming: Incoming) -> None:
        assert incoming.header.base - 1 > self._raft_log.commit_index, (
            "a snapshot may be installed only if it is ahead of this node's commit index"
        )
        base, first_index, last_index = incoming.header.base, self._log.first_index, self._log.last_index
        if last_index < first_index:
            logger.info("new node: installing the leader's snapshot of the entries before %d", base)
        else:
            logger.warning(
                "the leader has deleted the entries before %d: its snapshot replaces local entries %d to %d",
                base,
                first_index,
                last_index,
            )
        state = bytes(incoming.data)
        self._installation, self.is_installing = self._log.begin_install(incoming.header, state), True
        self._worker.submit(partial(self._prepare, self._installation, state), self._prepared)

    def _prepare(self, installation: Installation, state: bytes) -> None:
        """Load and write the snapshot, in the worker's thread. A failure leaves the log unchanged."""
        self._restore = self._load(installation.header.base, state)
        installation.prepare()

    def _prepared(self, error: BaseException | None) -> None:
        installation, incoming = self._installation, self._incoming
        restore, self._restore = self._restore, None
        assert installation is not None
        assert incoming is not None
        if isinstance(error, NoSpace):
            self._alarms.disk_full(error)
            self._installation, self.is_installing = None, False  # the leader's next request tries again
            return
        if error is not None:
            fail(error)
        assert restore is not None
        self._log.switch_to(installation)
        self._adopt(incoming.header.base, restore)
        self._finish()

    def _finish(self) -> None:
        assert self._installation is not None
        self._worker.submit(self._installation.finish, self._finished)

    def _finished(self, error: BaseException | None) -> None:
        installation, incoming = self._installation, self._incoming
        assert installation is not None
        assert incoming is not None
        if isinstance(error, NoSpace):
            self._alarms.disk_full(error)
            self._waits_for_space = True
            return
        if error is not None:
            fail(error)
        self._alarms.space_available()
        self._log.end_install(installation)
        self._installation = self._incoming = None
        self.is_installing = False
        self.installs += 1
        base = incoming.header.base
        logger.warning("installed the snapshot: the log now starts at entry %d", base)
        self._reply(incoming.leader_id, base, incoming.size, installed=True)
        self._installed()

    def _reply(self, peer_id: str, base: int, position: int, *, installed: bool = False) -> None:
        reply = SnapshotReply(base=base, position=position, installed=installed, voter=self._hard_state.voter)
        self._network.send(peer_id, PeerMessage(term=self._engine.term, snapshot_reply=reply))


def _incoming_of(peer_id: str, session: int, term: int, message: InstallSnapshot) -> Incoming:
    """Create the empty receive state for the snapshot in an InstallSnapshot message. Raises BadFrame."""
    if message.size > SNAPSHOT_BYTES_MAX:
        raise BadFrame(0, "snapshot size", SNAPSHOT_BYTES_MAX, message.size)
    if not 0 < message.previous_base < message.base:
        raise BadFrame(0, "previous_base in InstallSnapshot", message.base - 1, message.previous_base)
    header = SegmentHeader(
        message.base, message.previous_term, message.previous_chain, message.previous_base, message.ordinal
    )
    return Incoming(peer_id, session, term, header, message.size, message.crc32c)
