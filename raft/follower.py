"""The follower's side of log replication (Raft §5.3): handle AppendEntries, and acknowledge durable entries.

A follower replies at once if the leader asks for it, as each heartbeat does, or if more entries have become
durable. Otherwise it replies after its next fsync.

While the disk worker saves a term, starts a segment or truncates the log, messages wait here in order. The
leader's flow control window bounds them.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.entry_pb2 import SYNC_ALWAYS
from quorumlog.proto.peer_pb2 import AppendReply, PeerMessage
from quorumlog.raft.base.messages import Append, short_ack
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.log import Rejected
from quorumlog.storage.errors import NoSpace
from quorumlog.storage.format.frame import BadFrame, Frame, decode_frames

logger = logging.getLogger(__name__)

_MATCHED: Final = AppendReply.MATCHED


@dataclass(slots=True)
class MatchState:
    """How far this log is known to match the leader's. It is valid for one connection and one term."""

    leader_id: str
    session: int
    term: int
    index: int = 0
    acked_index: int = 0  # reported to the leader; at most `index`


class Follower:
    """Appends the leader's entries, and never acknowledges one before the sync policy allows it."""

    def __init__(self, context: ReplicaContext) -> None:
        self.leader_commit = 0  # the highest commit index received; this log may end before it
        self.reported_waiters = False  # the last reply told the leader that readers wait here
        self._context = context
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._log = context.log
        self._network = context.host.network
        self._is_awaited = context.host.is_awaited
        self._wall_clock_ms = context.host.wall_clock_ms
        self._sessions = context.peers.sessions
        self._hard_state = context.hard_state
        self._durability = context.durability
        self._alarms = context.alarms
        self._message = PeerMessage()  # reused: building one costs more than filling it in
        self._append_reply = self._message.append_reply
        self._reported_voter = False  # at the last protobuf reply, this node was a voter and not a learner
        self._match: MatchState | None = None
        self._waiting: deque[tuple[Append, Sequence[Frame]]] = deque()
        self._waiting_from = "", 0, 0  # leader, session and term

    def forget_match(self) -> None:
        """Forget how far this log matches the leader's, after this node is elected or its log replaced."""
        self._match = None
        self._durability.leader_policy = SYNC_ALWAYS

    def handle_append_entries(
        self, peer_id: str, session: int, append: Append, attachment: Buffer | None
    ) -> None:
        """Handle AppendEntries of the current leader (Figure 2). Raises BadFrame."""
        previous_index, _, count, leader_commit, round_number, _ = append
        frames = decode_frames(attachment, previous_index + 1) if attachment else ()
        if len(frames) != count:
            raise BadFrame(0, "frames", count, len(frames))
        if leader_commit > self.leader_commit:
            self.leader_commit = leader_commit
        if self._context.may_append and self._handle(peer_id, session, append, frames):
            return
        waiting, source = self._waiting, (peer_id, session, self._engine.term)
        if source != self._waiting_from:
            self._waiting_from = source
            waiting.clear()
        if waiting and not frames and not waiting[-1][1]:
            waiting.pop()  # only the newest heartbeat matters
        waiting.append((append, frames))
        if round_number:
            self._reply(peer_id, AppendReply.ALIVE, 0, round_number)

    def resume(self, *, had_space: bool) -> None:
        """Handle the messages that have waited for the disk worker."""
        waiting, (peer_id, session, term) = self._waiting, self._waiting_from
        if term != self._engine.term or self._sessions.get(peer_id) != session:
            waiting.clear()
        if waiting and not had_space:
            waiting.clear()
            self._reply(peer_id, AppendReply.NO_SPACE, 0, 0)
        while waiting and self._context.may_append and self._handle(peer_id, session, *waiting[0]):
            waiting.popleft()

    def _handle(self, peer_id: str, session: int, append: Append, frames: Sequence[Frame]) -> bool:
        """Handle a message. Return False if it must be handled again after a roll or truncation."""
        previous_index, previous_term, _, leader_commit, round_number, sync_policy = append
        self._durability.leader_policy = sync_policy
        checked = self._raft_log.check_append(previous_index, previous_term, frames)
        if isinstance(checked, Rejected):
            self._reply(peer_id, AppendReply.RESET, checked.hint, round_number)
            return True
        if checked.truncate_from is not None:  # before the space check, since it may free space
            logger.info("replacing conflicting entries from index %d", checked.truncate_from)
            self._raft_log.truncate_from(checked.truncate_from)
            return False
        rest = checked.frames
        while rest:
            run, rolls = _first_run(rest), rest[0].starts_segment
            has_space = self._has_space(run, rolls)
            if has_space and not self._log.make_way(starts_segment=rolls):
                return False
            if not (has_space and self._append(run)):
                self._reply(peer_id, AppendReply.NO_SPACE, 0, round_number)
                return True
            rest = rest[len(run) :]
        self._raft_log.follow_commit(leader_commit, checked.verified_index)
        match = self._match_for(peer_id, session, self._engine.term)
        if checked.verified_index > match.index:
            match.index = checked.verified_index
        if round_number or not checked.frames or sync_policy != SYNC_ALWAYS:  # else after their fsync
            self._acknowledge(match, round_number)
        return True

    def refuse_entries(self, peer_id: str, append: Append, *, wants_snapshot: bool) -> None:
        """Answer AppendEntries without appending, as this node is installing a snapshot or has lost its own.

        With `wants_snapshot`, the reply asks for the entries from this log's first index on. If the leader
        has already deleted that entry, this makes it send its snapshot.
        """
        previous_index, _, _, leader_commit, round_number, _ = append
        self.leader_commit = max(self.leader_commit, leader_commit)
        first = self._raft_log.first_index
        if wants_snapshot and previous_index >= first:
            self._reply(peer_id, AppendReply.RESET, first, round_number)
        elif round_number:
            self._reply(peer_id, AppendReply.ALIVE, 0, round_number)

    def on_durable(self) -> bool:
        """Acknowledge the entries that an fsync has covered. Return whether there were any."""
        match = self._match
        return match is not None and self._is_current(match) and self._acknowledge(match)

    def report_waiters(self) -> None:
        """Tell the leader that a reader is waiting here, so that it sends new commit indexes at once."""
        match = self._match
        if match is not None and self._is_current(match) and not self.reported_waiters:
            self._acknowledge(match, always=True)

    def _has_space(self, frames: Sequence[Frame], rolls: bool) -> bool:
        size = 0
        for frame in frames:
            size += frame.size
        needs_space = rolls or self._alarms.raised or not self._log.fits(size)
        return not needs_space or self._alarms.ensure_follower_space(size, len(frames), rolls=rolls)

    def _append(self, frames: Sequence[Frame]) -> bool:
        """Write the new entries. Return False, with nothing written, if the disk is full."""
        try:
            self._raft_log.append(frames)
        except NoSpace as error:  # a copy-on-write file system can refuse allocated space
            self._alarms.disk_full(error)
            return False
        return True

    def _is_current(self, match: MatchState) -> bool:
        return match.term == self._engine.term and self._sessions.get(match.leader_id) == match.session

    def _match_for(self, peer_id: str, session: int, term: int) -> MatchState:
        match = self._match
        if match is None or (match.leader_id, match.session, match.term) != (peer_id, session, term):
            match = self._match = MatchState(peer_id, session, term)
        return match

    def _acknowledge(self, match: MatchState, round_number: int = 0, *, always: bool = False) -> bool:
        """Acknowledge newly durable entries, or reply if the leader asked. Return whether it replied."""
        index = self._durability.countable(match.index)
        if index > match.acked_index:
            self._durability.check(index)
            match.acked_index = index
        elif not (round_number or always):
            return False
        index, log, raft_log = match.acked_index, self._log, self._raft_log
        entry_term = raft_log.last_term if index == raft_log.last_index else raft_log.term_or_none(index) or 0
        is_short = not round_number and entry_term == match.term and index == log.durable_index
        if is_short and self._reported_voter and not log.archive.missing:
            has_waiters = self.reported_waiters = self._is_awaited()
            ack = short_ack(entry_term, index, has_waiters, self._wall_clock_ms())
            self._network.send_short((match.leader_id,), ack)
        else:
            self._reply(match.leader_id, _MATCHED, index, round_number, entry_term)
        return True

    def _reply(
        self, peer_id: str, outcome: AppendReply.Outcome, index: int, round_number: int, entry_term: int = 0
    ) -> None:
        reply, context = self._append_reply, self._context
        reply.outcome, reply.index, reply.round, reply.entry_term = outcome, index, round_number, entry_term
        reply.voter, reply.synced_index = self._hard_state.voter, self._log.durable_index
        reply.awaited = self.reported_waiters = self._is_awaited()
        reply.clock_ms = self._wall_clock_ms()
        reply.lacks_files = context.lacks_files or context.lacks_archive_files
        is_learner = context.members.is_learner(context.config.node_id)
        self._reported_voter = self._hard_state.voter and not is_learner
        self._message.term = self._engine.term
        self._network.send(peer_id, self._message)


def _first_run(frames: Sequence[Frame]) -> Sequence[Frame]:
    """Return the first entries, as far as they belong to one segment."""
    for number in range(1, len(frames)):
        if frames[number].starts_segment:
            return frames[:number]
    return frames
