"""The leader's side of log replication (Raft §5.3): send entries, record replies, and commit.

A peer's acknowledgement counts only for entries that are durable here too, so every majority includes the
leader's disk.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import Buffer
from quorumlog.proto.invariants import checked
from quorumlog.proto.peer_pb2 import AppendReply, PeerMessage, SnapshotReply
from quorumlog.raft import quorum
from quorumlog.raft.base.messages import SMALL_BYTES, Reply, short_append
from quorumlog.raft.catch_up import CatchUpReader
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.progress import Progress, State
from quorumlog.raft.snapshot import SnapshotSender
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.frame import Frame

logger = logging.getLogger(__name__)

# A new commit index is piggybacked on the next entry. Without one it is sent alone: at once if a reader waits
# on that follower, so that all nodes serve readers at about the same time; otherwise after this delay.
LAZY_PUSH_S: Final = 0.025
SINGLE_NODE_S: Final = 0.9  # a leader without peers does its heartbeat work this much later

# Looking up a member of an enum is slow in Python 3.11.
_MATCHED: Final = AppendReply.MATCHED
_SYNC_ALWAYS: Final = entry_pb2.SYNC_ALWAYS
_REPLICATE: Final = State.REPLICATE


@checked
class Leader:
    """The leader's side of replication: sends entries, tracks each peer's progress, and commits.

    `progress` is empty while this node does not lead. It is reset in each term, so a reply from an older term
    never counts. A peer's matchIndex never exceeds what it acknowledged, or the end of this log.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self.progress: dict[str, Progress] = {}
        self.snapshots = SnapshotSender(context)
        self.is_silent = False  # its disk hangs: it sends nothing, so that the others elect a new leader
        self.on_heartbeat: Callable[[], None] = lambda: None  # called before each one
        self.heartbeat_at = 0.0
        self._catch_up = CatchUpReader(context)
        self._heartbeat_s = context.config.heartbeat_s
        self._next_push_at = math.inf  # when to send a commit index without entries
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._network = context.host.network
        self._clock = context.host.clock
        self._peers = context.peers
        self._sessions = context.peers.sessions
        self._members = context.members
        self._durability = context.durability
        self._alarms = context.alarms
        self._stages = context.stages
        self._node_id, self._log = context.config.node_id, context.log
        self._started_at = -math.inf
        self._strict_after: int | None = (
            None  # later entries are committed under `always`; None: they are not
        )
        self._strict_commit = 0  # the last entry committed on the disks of a majority
        self._message = PeerMessage()  # reused: building one costs more than filling it in
        self._request = self._message.append_entries
        self._round = 0
        self._must_reply = False
        self._is_heartbeat = False

    def _check(self) -> None:
        commit_index = self._raft_log.commit_index
        assert self._strict_commit <= commit_index, "the durable commit index must not exceed commitIndex"
        if self._engine.is_leader:
            last_index = self._raft_log.last_index
            for peer_id, progress in self.progress.items():
                held = progress.match, progress.counted
                assert max(held) <= last_index, (
                    f"{peer_id}: matchIndex {held} must not exceed the leader's last index {last_index}"
                )

    @property
    def leads_others(self) -> bool:
        """Whether this node leads, and there is another member."""
        return self._engine.is_leader and bool(self.progress)

    def start(self, peer_ids: Iterable[str]) -> None:
        """Start replicating as the new leader, after its initial no-op entry was appended."""
        self._started_at, self.heartbeat_at = self._clock(), 0.0
        self._stages.reset()
        before = self._engine.no_op_index - 1
        self._strict_after = before  # the strictest policy is assumed
        self.progress = {peer_id: Progress(before) for peer_id in peer_ids}

    def set_peers(self, peer_ids: Collection[str]) -> None:
        """Set the peers to replicate to, voters and learners alike, after a membership change."""
        for peer_id in set(self.progress) - set(peer_ids):
            del self.progress[peer_id]
            self._catch_up.forget(peer_id)
        for peer_id in peer_ids:
            if peer_id not in self.progress:
                self.progress[peer_id] = Progress(self._raft_log.last_index)

    def stop(self) -> None:
        self.set_peers(())
        self._stages.reset()

    def peer_connected(self, peer_id: str) -> None:
        progress = self.progress.get(peer_id)
        if progress is None:
            return
        if progress.counted or not self._members.is_learner(peer_id):
            progress.restart()
        else:  # starting from entry 1, it would appear to need a snapshot
            self.progress[peer_id] = Progress(self._raft_log.last_index)

    # The peers' progress ---------------------------------------------------------------------

    def counts(self, peer_id: str) -> bool:
        """Return whether a peer counts towards a quorum: it is a voter whose disk was not replaced."""
        progress = self.progress.get(peer_id)
        return progress is not None and self._peers.count(
            peer_id, progress.voter, self._raft_log.commit_index
        )

    def index_in_step(self, index: int) -> int:
        """Return the last entry up to `index` that all connected, in-sync peers have acknowledged."""
        streaming = (
            each.match
            for peer_id, each in self.progress.items()
            if each.state is State.REPLICATE and peer_id in self._sessions
        )
        return min((index, *streaming))

    @property
    def next_round(self) -> int:
        """The sequence number for the next AppendEntries. A reply echoes it, so older replies stand out."""
        return self._round + 1

    def furthest(self) -> str | None:
        """Return the connected voter with the most entries."""
        known = [(progress.match, name) for name, progress in self.progress.items() if self.counts(name)]
        return max(known)[1] if known else None

    def awaits_first_reply(self, voters: Collection[str], within_s: float) -> bool:
        """Return whether this leadership is new, and a connected voter has not replied yet."""
        if self._clock() - self._started_at > within_s:
            return False
        return any(
            progress.heard_at == -math.inf and peer_id in voters and peer_id in self._sessions
            for peer_id, progress in self.progress.items()
        )

    def is_responsive(self, peer_id: str, within_s: float) -> bool:
        """Return whether a voter has replied within that time."""
        progress = self.progress.get(peer_id)
        recent = progress is not None and progress.heard_at > self._clock() - within_s
        return recent and self.counts(peer_id)

    def is_caught_up(self, peer_id: str) -> bool:
        """Return whether a peer holds the entries that were committed at the last heartbeat."""
        progress = self.progress.get(peer_id)
        return (
            progress is not None
            and progress.state is State.REPLICATE
            and progress.match >= progress.catch_up_target
        )

    def holds(self, peer_id: str, index: int) -> bool:
        """Return whether a peer has acknowledged that entry."""
        progress = self.progress.get(peer_id)
        return progress is not None and progress.match >= index

    def others_hold(self, index: int) -> bool:
        """Return whether a majority holds the entry without counting this node."""
        holders = self._voters_where(lambda progress: progress.match >= index)
        return quorum.is_majority(holders, self._members.current.voters)

    def mark_catch_up_target(self) -> None:
        """Remember the commit index: a peer that reaches it by the next heartbeat counts as caught up."""
        for progress in self.progress.values():
            progress.catch_up_target = self._raft_log.commit_index

    def has_majority(self, condition: Callable[[Progress], bool]) -> bool:
        """Return whether this node and the peers that meet the condition form a majority."""
        nodes = [self._node_id, *self._voters_where(condition)]
        return quorum.is_majority(nodes, self._members.current.voters)

    def _voters_where(self, condition: Callable[[Progress], bool]) -> list[str]:
        return [name for name, progress in self.progress.items() if self.counts(name) and condition(progress)]

    def policy_applied(self, index: int, policy: int) -> None:
        """Record the sync policy in effect after entry `index`, to track which commits were fsynced."""
        if index < self._engine.no_op_index:
            return
        is_strict = policy == _SYNC_ALWAYS
        if not is_strict:
            self._durability.relaxed(policy, self._raft_log.last_index)
        if is_strict != (self._strict_after is not None):
            self._strict_commit = self.strict_commit
            self._strict_after = self._raft_log.last_index if is_strict else None

    @property
    def strict_commit(self) -> int:
        """The last entry that is committed on the disks of a majority, safe from a power failure."""
        if self._strict_after is not None and self._raft_log.commit_index > self._strict_after:
            self._strict_commit = self._raft_log.commit_index
        return self._strict_commit

    def confirmed(self, synced: int) -> tuple[int, int]:
        """Return (last index fsynced by a majority, commit index), both capped at the index `synced`."""
        weak = min(synced, self._raft_log.commit_index)
        return min(weak, self.strict_commit), weak

    # Replies ---------------------------------------------------------------------------------

    def handle_append_reply(self, peer_id: str, reply: Reply, now: float) -> bool:
        """Record a reply of the current term. Return whether that peer should be sent something now."""
        progress = self.progress.get(peer_id)
        if progress is None:
            return True
        (
            outcome, index, entry_term, round_number,
            progress.voter, progress.lacks_files, progress.awaited, progress.clock_ms, progress.synced,
        ) = reply  # fmt: skip
        if round_number > progress.round_seen:
            progress.round_seen = round_number
        progress.heard_at = progress.clock_read_at = now
        last_index, commit_index = self._raft_log.last_index, self._raft_log.commit_index
        if outcome == _MATCHED:
            if index > last_index or (entry_term != self._engine.term and self._conflicts(index, entry_term)):
                logger.error(
                    "%s has committed entries up to %d that this leader lost in a power failure: "
                    "that peer will exit, and discard them when it restarts",
                    peer_id,
                    index,
                )
                progress.contradicted(min(index, last_index))
            else:
                progress.matched(index)
                if index == commit_index and not round_number:  # a majority was faster: nothing to count
                    return progress.is_due(last_index, commit_index)
                self._stages.held(peer_id, progress.match, now)
        elif outcome == AppendReply.NO_SPACE:
            progress.refused()
        elif outcome == AppendReply.RESET:
            progress.reset(index, last_index)
        if self._peers.count(peer_id, progress.voter, commit_index):
            self._engine.heard_follower(peer_id, now)
            self._count(progress)
        return progress.is_due(last_index, commit_index)

    def _conflicts(self, index: int, entry_term: int) -> bool:
        """Return whether a peer's committed entry has another term than this log's entry at that index.

        That is possible only if the sync policy acknowledges before the fsync, and a power failure then
        removes the entry from a majority. The leader's log prevails.
        """
        ours = self._raft_log.term_or_none(index)
        return bool(ours and entry_term) and ours != entry_term

    def on_snapshot_reply(self, peer_id: str, reply: SnapshotReply) -> None:
        """Record a reply to InstallSnapshot of the current term."""
        progress = self.progress.get(peer_id)
        if progress is None:
            return
        progress.heard_at = self._clock()
        progress.voter = reply.voter
        self.snapshots.on_reply(peer_id, progress, reply)
        if self.counts(peer_id):
            self._engine.heard_follower(peer_id, progress.heard_at)

    def on_durable(self) -> None:
        """After the leader's own fsync, count the followers' acknowledgements of the synced entries."""
        self._stages.held(self._node_id, self._log.durable_index, self._clock())
        for peer_id, progress in self.progress.items():
            if progress.match > self._raft_log.commit_index and self.counts(peer_id):
                self._count(progress)

    def has_news(self) -> bool:
        """Return whether a peer has acknowledged entries beyond the commit index."""
        commit_index = self._raft_log.commit_index
        for progress in self.progress.values():  # noqa: SIM110 - a generator costs twice as much, per reply
            if progress.counted > commit_index:
                return True
        return False

    def _count(self, progress: Progress) -> None:
        """Count a voter's acknowledged entries towards the majority, as far as they are durable here too."""
        index = self._durability.countable(progress.match)
        if index > progress.counted:
            progress.counted = index

    def advance_commit(self) -> bool:
        """Commit the last entry that a majority holds (§5.3). Return whether the commit index rose."""
        raft_log, voters = self._raft_log, self._members.current.voters
        held = [raft_log.last_index]
        for peer_id, progress in self.progress.items():
            if peer_id in voters:
                held.append(progress.counted)
        # The majority must include this node's own disk.
        index = self._durability.countable(quorum.majority_value(held, voters) or 0)
        # Only an entry of the current term is committed by counting replicas (§5.4.2).
        if index <= raft_log.commit_index or index < self._engine.no_op_index:
            return False
        assert self._engine.is_leader, "only the leader may commit by counting acknowledgements"
        self._durability.check(index)
        raft_log.commit_to(index)
        self._stages.committed(index)
        return True

    # Sending ---------------------------------------------------------------------------------

    def heartbeat_deadline(self) -> float:
        """Return when the next heartbeat is due."""
        if not self._engine.is_leader or self.is_silent:
            return math.inf
        if not self.progress and self._members.current.is_settled:
            return self.heartbeat_at + SINGLE_NODE_S
        return self.heartbeat_at

    def is_heartbeat_due(self, now: float) -> bool:
        return now >= self.heartbeat_at and now >= self.heartbeat_deadline()

    def push_deadline(self) -> float:
        """Return when to send followers the new commit index, if no AppendEntries has carried it by then."""
        return math.inf if self.is_silent else self._next_push_at

    def send(self, now: float, *, confirm: bool = False) -> None:
        """Send pending entries to the peers, and a heartbeat if one is due.

        Peers normally reply only when they have new entries to acknowledge, but they reply to a heartbeat at
        once. `confirm` also requests an immediate reply, to confirm leadership for a linearizable read.
        """
        heartbeat = self.is_heartbeat_due(now)
        if heartbeat:
            self.heartbeat_at = now + self._heartbeat_s
            self.on_heartbeat()
        self.replicate(now, heartbeat=heartbeat, confirm=confirm)

    def broadcast(self, frame: Frame) -> bool:
        """Send a small new entry, encoded only once, to the peers that were sent all earlier entries.

        Returns False if a connected peer was skipped; the caller must then use the general path, `replicate`.
        """
        if not self.progress:
            return True
        index, ready, are_all_ready = frame.index, [], True
        if self.is_silent or not self._fits_short(index - 1, frame.size):
            return False
        commit_index = self._raft_log.commit_index
        for peer_id, progress in self.progress.items():
            if progress.next == index and progress.may_send() and self._network.has_capacity(peer_id):
                progress.sent(index, frame.size)
                progress.commit_sent, progress.push_at = commit_index, None
                ready.append(peer_id)
            elif peer_id in self._sessions:
                are_all_ready = False
        short = short_append(frame.term, index - 1, commit_index)
        self._network.send_short(ready, short, b"".join((frame.header, *frame.parts)))
        return are_all_ready

    def _fits_short(self, previous: int, size: int) -> bool:
        """Return whether the compact AppendEntries encoding can carry this entry after `previous`."""
        is_strict = self._durability.policy == _SYNC_ALWAYS
        return is_strict and previous >= self._engine.no_op_index and size <= SMALL_BYTES

    def replicate(self, now: float, *, heartbeat: bool = False, confirm: bool = False) -> None:
        """Send each peer what it needs: entries, a log matching probe, a snapshot or the commit index."""
        if self.is_silent:
            return
        self._must_reply = heartbeat or confirm
        self._is_heartbeat = heartbeat
        next_push = math.inf
        last_index, commit_index = self._raft_log.last_index, self._raft_log.commit_index
        for peer_id, progress in self.progress.items():
            if heartbeat:
                progress.repeat_probe()
            elif not confirm and progress.next > last_index and progress.state is _REPLICATE:
                if progress.commit_sent == commit_index:
                    continue  # it has been sent all that there is
                if not progress.awaited and now < (push_at := self._push_at(progress, now)):
                    next_push = min(next_push, push_at)  # until then an entry may carry the commit index
                    continue
            if peer_id in self._sessions and self._network.has_capacity(peer_id):
                self._send_to(peer_id, progress, now)
                if progress.state is State.REPLICATE and progress.commit_sent < commit_index:
                    next_push = min(next_push, self._push_at(progress, now))
        self._next_push_at = next_push

    def announce_commit(self, now: float) -> None:
        """Send the new commit index at once to peers with waiting readers; schedule it for the others."""
        for progress in self.progress.values():
            if progress.awaited:
                self.replicate(now)
                return
            if progress.push_at is None:
                progress.push_at = now + LAZY_PUSH_S

    def _push_at(self, progress: Progress, now: float) -> float:
        if progress.push_at is None:
            progress.push_at = now + LAZY_PUSH_S
        return progress.push_at

    def _send_to(self, peer_id: str, progress: Progress, now: float) -> None:
        if progress.state is State.SNAPSHOT or self.snapshots.needs_snapshot(peer_id, progress):
            self.snapshots.send(peer_id, progress, heartbeat=self._is_heartbeat)
            return
        try:
            self._send_due(peer_id, progress, now)
        except Corrupt as error:  # even the term of an entry is lost: the peer waits for the repair
            self._alarms.report_corruption(error)

    def _send_due(self, peer_id: str, progress: Progress, now: float) -> None:
        if progress.may_probe():
            progress.probed()
            self._send_append(peer_id, progress.next - 1, [], 0, 0, must_reply=True)
            return
        sent = self._send_entries(peer_id, progress)
        is_due = progress.awaited or (progress.push_at is not None and now >= progress.push_at)
        news = is_due and progress.commit_sent < self._raft_log.commit_index
        if not sent and progress.state is State.REPLICATE and (news or self._must_reply):
            self._send_append(peer_id, progress.next - 1, [], 0, 0)

    def _send_entries(self, peer_id: str, progress: Progress) -> bool:
        sent = False
        while progress.next <= self._raft_log.last_index and progress.may_send():
            if sent and not self._network.has_capacity(peer_id):
                break
            previous = progress.next - 1
            try:
                message = self._catch_up.next_message(peer_id, progress.next)
            except Corrupt as error:  # heartbeats continue
                self._alarms.report_corruption(error)
                break
            if message is None:
                break
            buffers, count, size = message
            self._send_append(peer_id, previous, buffers, count, size)
            progress.sent(previous + count, size)
            sent = True
        return sent

    def _send_append(
        self,
        peer_id: str,
        previous: int,
        buffers: Sequence[Buffer],
        count: int,
        size: int,
        *,
        must_reply: bool = False,
    ) -> None:
        term, commit_index, progress = self._engine.term, self._raft_log.commit_index, self.progress[peer_id]
        self._round += 1
        number = self._round if must_reply or self._must_reply else 0
        progress.commit_sent, progress.push_at = commit_index, None
        if not number and count <= 1 and self._fits_short(previous, size):
            short = short_append(term, previous, commit_index)
            self._network.send_short((peer_id,), short, b"".join(buffers))
            return
        previous_term = term if previous >= self._engine.no_op_index else self._raft_log.term_at(previous)
        assert previous_term is not None, f"cannot send AppendEntries: previous entry {previous} is missing"
        self._message.term, request = term, self._request
        request.previous_index, request.previous_term, request.count = previous, previous_term, count
        request.commit_index, request.round = commit_index, number
        request.sync_policy = self._durability.policy
        self._network.send(peer_id, self._message, buffers)
