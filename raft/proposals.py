"""Proposing: turns commands into log entries on the leader, and resolves their outcomes.

Group commit: the commands that arrive during one round trip share the next entry. An idle leader appends a
command at once. Once PIPELINE_BYTES are queued they do not wait for the round trip either, up to
`in_flight_bytes`. So small commands share entries, and large ones are pipelined.

Every command has exactly one outcome: Committed, NotProposed (certainly not applied) or OutcomeUnknown.
"""

from __future__ import annotations

import heapq
import itertools
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from quorumlog.proto.entry import entry_parts
from quorumlog.proto.entry_pb2 import SYNC_ALWAYS
from quorumlog.proto.invariants import checked
from quorumlog.proto.protocol import ENTRY_BYTES_MAX
from quorumlog.raft.base.alarms import Alarms
from quorumlog.raft.base.errors import (
    Busy,
    Dropped,
    OutcomeUnknown,
    RaftError,
    Stopping,
    TooLarge,
    Unsupported,
)
from quorumlog.raft.base.fair_queue import FairQueue
from quorumlog.raft.base.messages import SMALL_BYTES
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.base.stages import UNTIMED, EntryTimes
from quorumlog.raft.cluster_clock import ClusterClock
from quorumlog.raft.config import IN_FLIGHT_BYTES, QUEUE_BYTES
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.log import AppliedCallback, Draft
from quorumlog.raft.transfer import Transfer
from quorumlog.storage import format as layout
from quorumlog.storage.errors import NoSpace
from quorumlog.storage.format.frame import Frame

GROUP_BYTES_MAX: Final = 256 << 10  # enough that another command would not make the entry cheaper
PIPELINE_BYTES: Final = 64 << 10  # a producer's full batch, and less, is worth a round trip of its own
COMMAND_BYTES_MAX: Final = ENTRY_BYTES_MAX - 64  # the rest is for the time and level in the entry's header
OWN_BYTES: Final = 4 << 20  # of the queue, for the cluster's own commands alone
TURN_BYTES: Final = 64 << 10  # of an owner, before the next one has its turn
QUEUE_COUNT_MAX: Final = 100_000
GROUP_COUNT_MAX: Final = 4_096  # operations in one entry: bounds the work of applying it

CALM_COUNT: Final = 8  # commands that must arrive alone before the fast path resumes; it keeps group commit

CHECKED_MAX: Final = 100  # under tests: each call counts the bytes of a queue that is not longer

Outcome = Committed | RaftError


_RELEASED: Final = Proposal(b"")


@dataclass(slots=True, eq=False)
class PendingProposal:
    """A proposed command whose caller waits for the outcome. Only the first `resolve` has an effect."""

    proposal: Proposal
    deadline: float
    resolve_with: Callable[[Outcome], None]
    size: int
    command_count: int = 1  # of the proposal, which may be released before its entry is applied
    proposed: bool = False  # others may have it: from now on a timeout means 'unknown'
    done: bool = field(default=False)
    queued_at: float = 0.0

    def resolve(self, outcome: Outcome) -> None:
        if not self.done:
            self.done = True
            # Release its bytes now: the deadline heap keeps this object until it expires.
            self.proposal = _RELEASED
            self.resolve_with(outcome)


@checked
class ProposalSet:
    """Tracks a leader's commands: those still queued, and those appended but not yet applied. No I/O.

    - The queue is bounded in bytes and count, and serves clients (owners) round-robin. One client can fill at
      most half of the space that the others leave free.
    - Appended entries are keyed by index and term, because a later leader can reuse an index.
    """

    def __init__(self, queue_bytes: int = QUEUE_BYTES, in_flight_bytes: int = IN_FLIGHT_BYTES) -> None:
        self._queue_bytes_max = queue_bytes
        self._in_flight_bytes_max = in_flight_bytes
        self._queue = FairQueue[PendingProposal](TURN_BYTES)
        self._returned: Sequence[PendingProposal] = ()  # dequeued, but their entry waits for a new segment
        self._in_flight: dict[tuple[int, int], tuple[Sequence[PendingProposal], int, int]] = {}
        self._in_flight_bytes = 0
        self._deadlines: list[tuple[float, int, PendingProposal]] = []
        self._order = itertools.count()

    def _check(self) -> None:
        assert len(self._queue) <= QUEUE_COUNT_MAX, f"too many commands are queued: {len(self._queue)}"
        assert 0 <= self._queue.size <= self._queue_bytes_max, (
            f"queue size out of bounds: {self._queue.size} bytes"
        )
        if len(self._queue) <= CHECKED_MAX:
            assert self._queue.size == sum(each.size for each in self._queue), (
                "the proposal queue's byte count must equal the total size of its commands"
            )
            assert not any(each.proposed for each in self._queue), (
                "a command must leave the proposal queue when it is appended to the log"
            )
        if len(self._in_flight) <= CHECKED_MAX:
            sizes = sum(size for _, size, _ in self._in_flight.values())
            assert self._in_flight_bytes == sizes, "the in-flight byte count must match the entries' sizes"

    @property
    def queued_count(self) -> int:
        return self._queue.count + len(self._returned)

    @property
    def in_flight_count(self) -> int:
        return len(self._in_flight)

    @property
    def is_empty(self) -> bool:
        """Whether nothing is queued or in flight."""
        return not (self._in_flight or self._queue.count or self._returned)

    def offer(
        self, proposal: Proposal, deadline: float, resolve: Callable[[Outcome], None]
    ) -> PendingProposal:
        """Queue a command. Raises Busy if the queue is full."""
        size, owner = proposal.size, proposal.owner
        if not self.has_capacity(owner, size):
            yours = f", including {self._queue.held_by(owner)} bytes from this client" if owner else ""
            raise Busy(
                f"the write queue is full: {len(self._queue)} commands ({self._queue.size} bytes) are "
                f"queued on the leader{yours}"
            )
        pending = PendingProposal(proposal, deadline, resolve, size, proposal.command_count)
        self._queue.append(owner, pending)
        heapq.heappush(self._deadlines, (deadline, next(self._order), pending))
        return pending

    def head(self) -> list[Proposal]:
        """Return the only queued commands that would precede one without an owner, if it were offered now."""
        return [each.proposal for each in (*self._returned, *self._queue.of("")) if not each.done]

    def has_capacity(self, owner: str, size: int) -> bool:
        """Return whether the client `owner` may queue a command of this size now."""
        queue = self._queue
        if queue.count >= QUEUE_COUNT_MAX:
            return False
        free = self._queue_bytes_max - queue.size - size
        if not owner:
            return free >= 0
        held = queue.held_by(owner)
        return free >= OWN_BYTES and (not held or held + size <= free)

    def watch(
        self, deadline: float, resolve: Callable[[Outcome], None], proposal: Proposal = _RELEASED
    ) -> PendingProposal:
        """Track the deadline of a command that bypasses the queue."""
        pending = PendingProposal(proposal, deadline, resolve, proposal.size, proposal.command_count)
        heapq.heappush(self._deadlines, (deadline, next(self._order), pending))
        return pending

    def next_group(self) -> list[PendingProposal]:
        """Dequeue the commands for the next entry; none if they should wait for the entries in flight."""
        if self._returned and (returned := self.take_returned()):
            return returned
        if not self._queue.count or self._in_flight_bytes >= self._in_flight_bytes_max:
            return []
        if self._in_flight and self._queue.size < PIPELINE_BYTES:
            return []
        group: list[PendingProposal] = []
        size = operations = 0
        while self._queue and size < GROUP_BYTES_MAX:
            first = self._queue.first
            count = first.command_count + first.proposal.operation_count - 1
            if group and operations + count > GROUP_COUNT_MAX:
                break
            if group and (first.proposal.solo or size + first.size > ENTRY_BYTES_MAX // 2):
                break
            self._queue.pop()
            if first.done:
                continue
            group.append(first)
            size += first.size
            operations += count
            if first.proposal.solo:
                break
        return group

    def put_back(self, group: Sequence[PendingProposal]) -> None:
        """Make these commands the next group again."""
        assert not self._returned, "only one entry can wait for a new segment"
        self._returned = group

    def take_returned(self) -> list[PendingProposal]:
        """Dequeue the commands that were put back, and have not timed out."""
        returned, self._returned = self._returned, ()
        return [pending for pending in returned if not pending.done]

    def proposed(self, index: int, term: int, group: Sequence[PendingProposal], sync_policy: int) -> None:
        """Record that these commands were appended as entry `index` of `term`, under `sync_policy`."""
        size = 0
        for pending in group:
            pending.proposed = True
            size += pending.size
        self._in_flight[index, term] = (group, size, sync_policy)
        self._in_flight_bytes += size

    def committed(
        self, index: int, term: int, results: Sequence[object], sync_policy: int, times: EntryTimes = UNTIMED
    ) -> None:
        """Resolve the commands of an applied entry with their results."""
        group, proposed_under = self._take_in_flight(index, term)
        weaker = max(proposed_under, sync_policy)  # the setting may have changed on the way
        commands = 0
        for pending in group:
            commands += pending.command_count
        assert len(results) == commands, (
            f"entry {index} must have one result per command: got {len(results)} for {commands}"
        )
        number = 0
        for pending in group:
            end = number + pending.command_count
            result = results[number:end] if pending.proposal.reports_each else results[number]
            pending.resolve(Committed(index, term, result, weaker, times))
            number = end

    def dropped(self, index: int, term: int) -> None:
        """Fail the commands of an entry that another leader replaced. It will never be applied."""
        for pending in self._take_in_flight(index, term)[0]:
            pending.resolve(Dropped(f"another leader's entry replaced this write at index {index}"))

    def refuse_queued(self, error: RaftError) -> None:
        """Fail all queued commands with that error."""
        queue, self._queue = self._queue, FairQueue[PendingProposal](TURN_BYTES)
        for pending in (*self.take_returned(), *queue):
            pending.resolve(error)

    def hasten(self, deadline: float) -> None:
        """After a loss of leadership, make the appended commands time out by `deadline` at the latest."""
        for group, _, _ in self._in_flight.values():
            for pending in group:
                if not pending.done and pending.deadline > deadline:
                    heapq.heappush(self._deadlines, (deadline, next(self._order), pending))

    def forget_beyond(self, index: int) -> None:
        """On re-election, fail this node's old proposals whose entries, after `index`, were truncated.

        Another node may still hold those entries, so their outcome is unknown.
        """
        for key in [key for key in self._in_flight if key[0] > index]:
            for pending in self._take_in_flight(*key)[0]:
                pending.resolve(
                    OutcomeUnknown(
                        "this node lost the write in a leader change, but another node may have it, "
                        "so it may still be applied"
                    )
                )

    def forget_up_to(self, index: int) -> None:
        """Fail the proposals up to `index` with OutcomeUnknown, as a snapshot has replaced their entries."""
        for key in [key for key in self._in_flight if key[0] <= index]:
            for pending in self._take_in_flight(*key)[0]:
                pending.resolve(
                    OutcomeUnknown("a snapshot replaced this node's log; the write may have been applied")
                )

    def deadline(self) -> float:
        """Return when the next command times out."""
        while self._deadlines and self._deadlines[0][2].done:
            heapq.heappop(self._deadlines)
        return self._deadlines[0][0] if self._deadlines else math.inf

    def tick(self, now: float) -> None:
        """Fail the commands that have timed out."""
        while self._deadlines and (self._deadlines[0][0] <= now or self._deadlines[0][2].done):
            pending = heapq.heappop(self._deadlines)[2]
            if pending.done:
                continue
            if pending.proposed:
                pending.resolve(
                    OutcomeUnknown("no majority acknowledged the write in time; it may still be applied")
                )
            else:
                pending.resolve(Busy("the write timed out in the leader's queue"))

    def _take_in_flight(self, index: int, term: int) -> tuple[Sequence[PendingProposal], int]:
        group, size, sync_policy = self._in_flight.pop((index, term), ((), 0, 0))
        self._in_flight_bytes -= size
        return group, sync_policy


class Proposer:
    """Accepts commands, and appends them as entries while this node leads."""

    def __init__(self, context: ReplicaContext, transfer: Transfer, cluster_clock: ClusterClock) -> None:
        self.proposals = ProposalSet(context.config.queue_bytes, context.config.in_flight_bytes)
        self.is_stopping = False  # new commands are refused; those in flight continue
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._machine = context.machine
        self._peers = context.peers
        self._alarms = context.alarms
        self._stages = context.stages
        self._durability = context.durability
        self._clock = context.host.clock
        self._cluster_clock = cluster_clock
        self._wake = context.host.wake
        self._transfer = transfer
        self._log = context.log
        self._undone: Sequence[PendingProposal] = ()  # their write failed, and its remains are being removed
        self._crowded = 0  # commands that must still arrive alone; see CALM_COUNT

    def propose(
        self, proposal: Proposal, timeout_s: float, resolve: Callable[[Outcome], None]
    ) -> Frame | None:
        """Submit a command for replication; `resolve` gets its outcome, once. Raises NotProposed.

        An idle leader appends a small command at once, and returns the entry, which the caller must send to
        the followers. If None is returned, the replica's next `tick` appends and sends the command.
        """
        if self.is_stopping:
            raise Stopping("this node is shutting down")
        if not self._engine.is_leader:
            raise self._transfer.not_leader()
        if proposal.size > COMMAND_BYTES_MAX:
            raise TooLarge(
                f"the change does not fit into one log entry: expected at most {COMMAND_BYTES_MAX} bytes, "
                f"got {proposal.size}"
            )
        now, frame = self._clock(), None
        if self._is_alone(proposal) and self._may_append():
            pending = self.proposals.watch(now + timeout_s, resolve, proposal)
            pending.queued_at = now
            frame = self._append_group((pending,))
        else:
            self.proposals.offer(proposal, now + timeout_s, resolve).queued_at = now
        if frame is None or frame.flags & layout.STARTS_SEGMENT:
            self._wake()
            return None
        return frame

    def propose_waiting(self) -> None:
        """Append the queued commands that should become entries now."""
        proposals = self.proposals
        while proposals.queued_count and self._may_append() and (group := proposals.next_group()):
            self._append_group(group)

    def append(
        self, draft: Draft, on_applied: AppliedCallback, group: Sequence[PendingProposal]
    ) -> Frame | None:
        """Append the entry of `group` in the current term (§5.3). Return None if the disk is full.

        Despite preallocation, a full disk can fail the write on a copy-on-write file system. The commands are
        then refused in `log_changed`, once no power loss can bring the entry back.
        """
        assert self._engine.is_leader, "only the leader may create new entries"
        for pending in group:
            pending.proposed = True
        try:
            return self._raft_log.append_new(draft, self._engine.term, on_applied)
        except NoSpace as error:
            self._alarms.disk_full(error)
            self._undone = group
            return None

    def log_changed(self, *, had_space: bool) -> None:
        """Refuse the commands whose write has been undone, or whose new segment found no space."""
        refused, self._undone = self._undone, ()
        if not had_space:
            refused = (*refused, *self.proposals.take_returned())
        _refuse_for_space(refused, self._alarms, keeps_urgent=False)

    def _may_append(self) -> bool:
        """Return whether this node may append commands now."""
        if self._transfer.in_progress:  # the target has to reach the end of this log
            return False
        if self._log.change is not None:
            return False
        if self._engine.is_leader_ready:
            return True
        # An earlier leader's entry may still set the feature level, and the time needs the voters' replies.
        return self._engine.is_leader and bool(self._machine.feature_level) and self._cluster_clock.has_agreed

    def _is_alone(self, proposal: Proposal) -> bool:
        """Return whether a command should skip the queue: it is small, and the leader is idle."""
        if not self.proposals.is_empty:
            self._crowded = CALM_COUNT
            return False
        if self._crowded:
            self._crowded -= 1
            return False
        return (
            self._raft_log.applied_index == self._raft_log.last_index
            and self._machine.sync_policy == SYNC_ALWAYS  # the end of its fsync then continues the work
            and proposal.size <= SMALL_BYTES
        )

    def _append_group(self, group: Sequence[PendingProposal]) -> Frame | None:
        """Append the commands as one entry, failing any that exceed the feature level or free disk space."""
        if self._machine.is_below_floor and not (group := _refuse_until_raised(group)):
            return None
        level = self._machine.feature_level or self._peers.common_feature_level
        may_refuse = len(group) > 1 or group[0].proposal.feature_level > level
        if may_refuse and not (group := _refuse_above(level, group)):
            return None
        draft = self._draft_of(group, level)
        needs_space = draft.rolls or self._alarms.raised or not self._log.fits(draft.size)
        if needs_space and not self._has_space(draft, self._alarms.ensure_space):
            group = _refuse_for_space(group, self._alarms, keeps_urgent=True)
            draft = self._draft_of(group, level)
            if not group or not self._has_space(draft, self._alarms.ensure_urgent_space):
                _refuse_for_space(group, self._alarms, keeps_urgent=False)
                return None
        if needs_space and self._rolls(draft) and not self._log.make_way(starts_segment=True):
            self.proposals.put_back(group)
            return None
        index, term, now = self._raft_log.last_index + 1, self._engine.term, self._clock()
        frame = self.append(draft, partial(self._on_applied, index, term, now), group)
        if frame is not None:
            self._stages.appended(index, group[0].queued_at, now)
            self.proposals.proposed(index, term, group, self._durability.policy)
        return frame

    def _has_space(self, draft: Draft, ensure: Callable[..., bool]) -> bool:
        return ensure(draft.size, 1, rolls=self._rolls(draft))

    def _rolls(self, draft: Draft) -> bool:
        """Return whether the entry starts a segment. No other kind does, so elections wait for no roll."""
        return draft.rolls or self._log.should_roll(draft.size)

    def _draft_of(self, group: Sequence[PendingProposal], level: int) -> Draft:
        fragments: list[bytes] = []
        bodies: list[bytes] = []
        rolls = False
        for pending in group:
            proposal = pending.proposal
            fragments.append(proposal.fragment)
            bodies += proposal.bodies
            rolls = rolls or proposal.rolls
        parts = entry_parts(self._cluster_clock.entry_ms(), level, fragments, bodies)
        return Draft(layout.KIND_COMMANDS, parts, sum(map(len, parts)), rolls)

    def _on_applied(self, index: int, term: int, began: float, results: Sequence[object] | None) -> None:
        """Resolve the commands of an entry that was applied or replaced."""
        times = self._stages.applied(index)
        if results is None:
            self.proposals.dropped(index, term)
            return
        self.proposals.committed(index, term, results, self._durability.weakest_for(index), times)
        self._stages.count(times, began)


def _refuse_for_space(
    group: Sequence[PendingProposal], alarms: Alarms, *, keeps_urgent: bool
) -> list[PendingProposal]:
    """Fail proposals because the disk is full. `keeps_urgent` spares and returns the urgent ones."""
    kept = []
    for pending in group:
        if keeps_urgent and pending.proposal.is_urgent:
            kept.append(pending)
        else:
            pending.resolve(alarms.refusal())
    return kept


def _refuse_until_raised(group: Sequence[PendingProposal]) -> list[PendingProposal]:
    """Refuse the proposals that do not raise the feature level, and return the others."""
    for pending in group:
        if not pending.proposal.raises_level:
            pending.resolve(Busy("the leader is raising the feature level of an older release's log"))
    return [pending for pending in group if pending.proposal.raises_level]


def _refuse_above(level: int, group: Sequence[PendingProposal]) -> list[PendingProposal]:
    """Refuse the proposals that need a feature level above `level`, and return the others.

    Request handlers check this too, but a new cluster's level is unknown until its first command is applied.
    """
    supported = []
    for pending in group:
        needed = pending.proposal.feature_level
        if needed <= level:
            supported.append(pending)
        else:
            problem = f"the cluster is at feature level {level}, and this request needs level {needed}"
            pending.resolve(Unsupported(f"{problem}: upgrade every node first"))
    return supported
