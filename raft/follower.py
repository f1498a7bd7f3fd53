"""Follower: takes a leader's entries, and claims those that are durable, never more.

A claim says: this log is the leader's up to `index`. It belongs to one leader, session and term. The follower
answers an append with its last durable entry: at once if the leader asks for that (with each heartbeat, so
that it knows the follower alive) or if there is something new; with the rest after a sync, if the claim still
stands.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import Final

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import AppendEntries, AppendReply, PeerMessage
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.log import Rejected, check_append, term_or_none, total_size
from quorumlog.storage.errors import NoSpace
from quorumlog.storage.frame import BadFrame, Frame, check_link, iterate_frames

logger = logging.getLogger(__name__)

_MATCHED: Final = AppendReply.MATCHED


@dataclass(slots=True)
class MatchState:
    """See the module. The leader knows of `answered`, which is at most `index`."""

    leader_id: str
    session: int
    term: int
    index: int = 0
    answered: int = 0


class Follower:
    """The follower's half of a replica."""

    def __init__(self, context: ReplicaContext) -> None:
        self.leader_commit = 0  # the highest that a leader named: this node may lack entries up to it
        self._context = context
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._network = context.host.network
        self._is_awaited = context.host.is_awaited
        self._wall_clock_ms = context.host.wall_clock_ms
        self._sessions = context.peers.sessions
        self._hard_state = context.hard_state
        self._durability = context.durability
        self._alarms = context.alarms
        self._message = PeerMessage()  # reused: building one costs more than filling it in
        self._answer_part = self._message.append_reply
        self.said_awaited = False  # in the newest reply
        self._said_voter = False  # at the newest full one, it voted and was no learner
        self.claim: MatchState | None = None

    def forget_match(self) -> None:
        """This node leads now, or has another log: it claims nothing."""
        self.claim = None
        self._durability.leader_policy = entry_pb2.SYNC_ALWAYS

    def on_append(
        self, peer_id: str, session: int, term: int, message: AppendEntries, attachment: Buffer | None
    ) -> None:
        """Take an append of a term that is not older than ours. Raises BadFrame."""
        frames = frames_of(message.previous_index, message.count, attachment)
        self._durability.leader_policy = message.sync_policy
        self.leader_commit = max(self.leader_commit, message.commit_index)
        verdict = check_append(
            self._raft_log,
            self._engine.commit_index,
            message.previous_index,
            message.previous_term,
            message.commit_index,
            frames,
        )
        if isinstance(verdict, Rejected):
            self.hear_leader(peer_id, term)
            self._reply(peer_id, AppendReply.RESET, verdict.hint, message.round)
            return
        if verdict.truncate_from is not None:  # first: it may make the room that is asked for next
            logger.info("term %d: replacing entries from %d on", term, verdict.truncate_from)
            self._raft_log.truncate_from(verdict.truncate_from, self._engine.commit_index)
        rolls = any(frame.starts_segment for frame in verdict.frames)
        size = total_size(verdict.frames)
        if verdict.frames and not self._alarms.ensure_follower_space(size, len(verdict.frames), rolls=rolls):
            self.hear_leader(peer_id, term)
            self._reply(peer_id, AppendReply.NO_SPACE, 0, message.round)
            return
        self.hear_leader(peer_id, term)  # its term is saved before any of its entries is written
        try:
            if verdict.frames:
                self._raft_log.append(verdict.frames)
        except NoSpace as error:  # the disk has less room than it said: nothing was taken
            self._alarms.disk_full(error)
            self._reply(peer_id, AppendReply.NO_SPACE, 0, message.round)
            return
        self._engine.commit_to(verdict.commit_index)
        claim = self._match_for(peer_id, session, term)
        claim.index = max(claim.index, verdict.verified_index)
        if message.round or self._has_news(claim):
            self._answer(claim, message.round)

    def commit(self, leader_commit: int, verified_index: int) -> None:
        """Follow the leader's commit index, as far as this log is known to be the leader's."""
        if leader_commit > self.leader_commit:
            self.leader_commit = leader_commit
        self._engine.commit_to(min(leader_commit, verified_index))

    def on_append_amid_install(self, peer_id: str, term: int, message: AppendEntries) -> None:
        """Hear the leader while the log is being replaced; take nothing."""
        self.leader_commit = max(self.leader_commit, message.commit_index)
        self.hear_leader(peer_id, term)
        if message.round:
            self._reply(peer_id, AppendReply.ALIVE, 0, message.round)

    def on_append_without_state(
        self, peer_id: str, term: int, message: AppendEntries, *, may_send_state: bool
    ) -> None:
        """Hear the leader while there is no state to apply entries to; take nothing.

        `may_send_state`: ask for the entries from this log's start on. A leader whose log begins later then
        sends its state; any other sends the entries, and this node does not take them.
        """
        self.leader_commit = max(self.leader_commit, message.commit_index)
        self.hear_leader(peer_id, term)
        first = self._raft_log.first_index
        if may_send_state and message.previous_index >= first:
            self._reply(peer_id, AppendReply.RESET, first, message.round)
        elif message.round:
            self._reply(peer_id, AppendReply.ALIVE, 0, message.round)

    def on_durable(self) -> None:
        """A sync has finished: send the claim that waited, if its leader still leads by that session."""
        claim = self.claim
        if claim is not None and self.is_current(claim) and self._has_news(claim):
            self._answer(claim, 0)

    def await_commit(self) -> None:
        """A caller has begun to wait here: tell the leader now, and not with the next reply."""
        claim = self.claim
        if claim is not None and self.is_current(claim) and not self.said_awaited:
            self._answer(claim, 0)

    def is_current(self, claim: MatchState) -> bool:
        return claim.term == self._engine.term and self._sessions.get(claim.leader_id) == claim.session

    def _has_news(self, claim: MatchState) -> bool:
        return self._durability.countable(claim.index) > claim.answered

    def _match_for(self, peer_id: str, session: int, term: int) -> MatchState:
        claim = self.claim
        if claim is None or (claim.leader_id, claim.session, claim.term) != (peer_id, session, term):
            claim = self.claim = MatchState(peer_id, session, term)
        return claim

    def hear_leader(self, peer_id: str, term: int) -> None:
        """Give the engine a heartbeat: who leads, in which term; no entries, and nothing to commit."""
        self._engine.deliver(peer_id, {"type": "append_entries", "term": term, "commit_index": 0})

    def _answer(self, claim: MatchState, round_number: int) -> None:
        index = max(claim.answered, self._durability.countable(claim.index))
        self.acknowledge(claim, index, term_or_none(self._raft_log, index) or 0, round_number)

    def acknowledge(self, claim: MatchState, index: int, entry_term: int, round_number: int = 0) -> None:
        """MatchState the entries up to `index`, which are durable."""
        if index > claim.answered:
            assert index <= claim.index, f"entry {index} is not known to be the leader's"
            self._durability.check(index)
            claim.answered = index
        log = self._context.log
        is_usual = not round_number and entry_term == claim.term and index == log.durable_index
        if is_usual and self._said_voter and not log.archive.missing:
            awaited = self.said_awaited = self._is_awaited()
            short = False, awaited, entry_term, index, 0, self._wall_clock_ms()
            self._network.send_short((claim.leader_id,), short)
        else:
            self._reply(claim.leader_id, _MATCHED, index, round_number, entry_term)

    def _reply(
        self, peer_id: str, outcome: AppendReply.Outcome, index: int, round_number: int, entry_term: int = 0
    ) -> None:
        reply, context = self._answer_part, self._context
        reply.outcome, reply.index, reply.round, reply.entry_term = outcome, index, round_number, entry_term
        reply.voter, reply.synced_index = self._hard_state.voter, context.log.durable_index
        reply.awaited = self.said_awaited = self._is_awaited()
        reply.clock_ms = self._wall_clock_ms()
        reply.lacks_files = context.lacks_files or context.lacks_archive_files
        self._said_voter = self._hard_state.voter and not context.members.is_learner(context.config.node_id)
        self._message.term = self._engine.term
        self._network.send(peer_id, self._message)


def frames_of(previous_index: int, count: int, attachment: Buffer | None) -> list[Frame]:
    """The frames of a message, each verified and linked to the one before it in the message. Raises BadFrame.

    The log asserts the link of the first one when it appends it.
    """
    frames: list[Frame] = []
    for frame in iterate_frames(attachment or b"", previous_index + 1):
        if frames:
            check_link(frame, 0, frame.index, frames[-1].chain, frames[-1].term)
        frames.append(frame)
    if len(frames) != count:
        raise BadFrame(0, "frames", count, len(frames))
    return frames
