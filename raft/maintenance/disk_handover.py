"""Transfers leadership away from a full or slow disk, or slow links. disk_watch.py handles a hung disk.

The leader transfers only if a majority of the voters, not counting itself, are better off:

    full   a write failed on the leader for lack of space, and those voters have space for the largest entry
    slow   those voters fsync the same entries much sooner
    links  those voters reach each other much sooner than the leader reaches them (link_comparison.py)

Repeated transfers back off exponentially, because each new leader may develop the same problem.
"""

from __future__ import annotations

import contextlib
import logging
import math
from collections.abc import Iterable
from functools import partial
from typing import Final

from quorumlog.proto.peer_pb2 import CheckSpace, CheckSpaceReply, PeerMessage
from quorumlog.proto.protocol import ENTRY_BYTES_MAX
from quorumlog.raft import quorum
from quorumlog.raft.base.alarms import FREE_BYTES_MIN, Alarm
from quorumlog.raft.base.errors import TransferFailed
from quorumlog.raft.base.stages import EntryTimes
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader
from quorumlog.raft.maintenance.link_comparison import LinkComparison
from quorumlog.raft.syncer import Syncer
from quorumlog.raft.transfer import Transfer, TransferOutcome

logger = logging.getLogger(__name__)

SLOW_S: Final = 0.05  # a shorter delay is not worth a leader change
# Equal disks can differ by a factor of two, because an entry may have to wait for the previous fsync.
SLOW_FACTOR: Final = 4
SUSTAINED_S: Final = 1.5  # the total delay of slow samples at which the disk counts as slow
SAMPLE_S_MAX: Final = 1.0  # one long fsync is never enough


class SyncComparison:
    """Compares this leader's fsync latency with its followers', by sampling one entry at a time.

    A sample is slow if a majority without the leader acknowledged the entry SLOW_FACTOR times sooner than the
    leader synced it. A slow sample adds its delay to a total, and any other sample halves the total. The disk
    counts as slow when the total reaches SUSTAINED_S.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._node_id = context.config.node_id
        self._stages = context.stages
        self._members = context.members
        self.reset()

    def reset(self) -> None:
        """Discard the fsync latencies that were measured when this node was last the leader."""
        self.delay_s = 0.0  # of the latest sample
        self._entry: EntryTimes | None = None
        self._sampled_until = -math.inf
        self._total_s = 0.0

    def sample(self, now: float) -> list[str]:
        """Return the voters that fsync much faster than this leader, if its disk is persistently slow."""
        entry = self._entry or self._stages.newest
        if entry is None or entry.appended_s < self._sampled_until:  # samples must not share an fsync
            return []
        # Under a weak sync policy, an entry is committed without waiting for the disk.
        finished_at = entry.held_s.get(self._node_id, entry.committed_s)
        self.delay_s = (finished_at or now) - entry.appended_s
        voters, limit = self._members.current.voters, entry.appended_s + self.delay_s / SLOW_FACTOR
        faster = [name for name, held_at in entry.held_s.items() if name in voters and held_at < limit]
        is_slow = self.delay_s >= SLOW_S and quorum.is_majority(faster, voters)
        total_s = self._total_s + min(self.delay_s, SAMPLE_S_MAX) if is_slow else self._total_s / 2
        self._entry = None if finished_at else entry
        if finished_at:
            self._sampled_until, self._total_s = finished_at, min(total_s, SUSTAINED_S)
        return faster if total_s >= SUSTAINED_S else []


FREEING_S: Final = 10.0  # for how long writes may wait for the cleaner, although other voters have space
RETRY_S: Final = 5.0  # after a failed transfer, which has paused writes
BACKOFF_S_MIN: Final = 10.0
BACKOFF_S_MAX: Final = 3600.0
BACKOFF_FACTOR: Final = 4


class DiskHandover:
    """Decides at each heartbeat whether to transfer leadership to a voter with a healthier disk."""

    def __init__(self, context: ReplicaContext, leader: Leader, transfer: Transfer, syncer: Syncer) -> None:
        self._context = context
        self._clock = context.host.clock
        self._leader = leader
        self._transfer = transfer
        self._syncer = syncer
        self._comparison = SyncComparison(context)
        self.links = LinkComparison(context, leader)
        self._timeout_s = (
            2 * context.config.election_timeout_s_max
        )  # of a transfer, and of the evidence for it
        self.count = 0  # of the transfers that have succeeded
        self._freeing_until = -math.inf
        self._was_slow = False
        self._backoff_s = BACKOFF_S_MIN
        self._backoff_until = -math.inf
        self.start()

    def start(self) -> None:
        """Reset the disk measurements, because this node has become the leader."""
        self._comparison.reset()
        self.links.reset()
        self._full_count = self._context.alarms.full_count
        self._has_space_until: dict[str, float] = {}
        self._full_until = self._retry_at = self._freed_until = -math.inf
        self._last_target = ""

    @property
    def is_unhealthy(self) -> bool:
        """Whether the disk is full, or is still slow after this node gave up leadership because of it."""
        is_slow = self._was_slow and self._syncer.last_s >= SLOW_S
        return is_slow or not self._has_space(FREE_BYTES_MIN)

    def set_freeing_space(self, is_freeing: bool) -> None:
        """Note that the cleaner fills the disk with temporary files, whose work a transfer would abort."""
        self._freeing_until = math.inf if is_freeing else -math.inf

    def on_heartbeat(self) -> None:
        """Check this leader's disk, and transfer leadership if it stays full or slow."""
        now, alarms = self._clock(), self._context.alarms
        # The alarm alone is not enough: each small write that still fits clears it.
        if alarms.full_count != self._full_count or Alarm.DISK_FULL in alarms.raised:
            self._full_count, self._full_until = alarms.full_count, now + self._timeout_s
        faster, nearer = self._comparison.sample(now), self.links.sample(now)
        if now < self._full_until:
            self._freeing_until = min(self._freeing_until, now + FREEING_S)
        if now < self._freeing_until:
            self._freed_until = now + self._timeout_s
        if self._freed_until <= now < self._full_until:
            self._leave_full_disk(now)
        elif faster and now >= self._backoff_until and self._begin(faster, "disk is slow", backs_off=True):
            self._was_slow = True
        elif nearer and now >= self._backoff_until:
            self._begin(nearer, "links are slow", backs_off=True)

    def on_request(self, peer_id: str) -> None:
        """Tell the leader whether this node has the disk space to replace it."""
        reply = CheckSpaceReply(has_space=self._has_space(ENTRY_BYTES_MAX))
        self._context.host.network.send(
            peer_id, PeerMessage(term=self._context.engine.term, check_space_reply=reply)
        )

    def on_reply(self, peer_id: str, reply: CheckSpaceReply) -> None:
        """Record a follower's report of its free disk space."""
        self._has_space_until[peer_id] = self._clock() + self._timeout_s if reply.has_space else -math.inf

    def _has_space(self, size: int) -> bool:
        return Alarm.DISK_FULL not in self._context.alarms.raised and self._free_bytes() >= size

    def _free_bytes(self) -> int:
        try:
            return self._context.log.free_bytes
        except OSError:  # DirectoryWatch reports a directory that is gone
            return 0

    def _leave_full_disk(self, now: float) -> None:
        # A node that would report space could be handed the leadership back.
        backs_off = self._free_bytes() >= ENTRY_BYTES_MAX
        if backs_off and now < self._backoff_until:
            return
        with_space = [name for name, until in self._has_space_until.items() if now < until]
        if not self._begin(with_space, "disk is full", backs_off=backs_off):
            request = PeerMessage(term=self._context.engine.term, check_space=CheckSpace())
            for peer_id in self._responsive(self._leader.progress):
                self._context.host.network.send(peer_id, request)

    def _responsive(self, peer_ids: Iterable[str]) -> list[str]:
        return [name for name in peer_ids if self._leader.is_responsive(name, self._timeout_s)]

    def _begin(self, better: Iterable[str], fault: str, *, backs_off: bool) -> bool:
        """Transfer leadership to a voter with a healthier disk, if such voters (`better`) are a majority.

        Returns whether a transfer began.
        """
        voters, progress = self._responsive(better), self._leader.progress
        if self._clock() < self._retry_at or not quorum.is_majority(
            voters, self._context.members.current.voters
        ):
            return False
        target = max(voters, key=lambda name: (name != self._last_target, progress[name].match))
        with contextlib.suppress(TransferFailed):  # a membership change has to be committed first
            # The target first needs what is queued on its link, and then three messages cross it.
            self._transfer.begin(
                target, self._timeout_s + 4 * self.links.delay_s, partial(self._finished, backs_off)
            )
            self._last_target = target
            logger.warning("this node's %s: transferring leadership to %s", fault, target)
        return self._transfer.in_progress

    def _finished(self, backs_off: bool, outcome: TransferOutcome) -> None:
        now = self._clock()
        if self._context.engine.is_leader:
            logger.warning("leadership transfer failed: %s", outcome)
            self._retry_at = now + RETRY_S
            return
        self.count += 1
        if backs_off:
            if now > self._backoff_until + BACKOFF_S_MAX:
                self._backoff_s = BACKOFF_S_MIN
            self._backoff_until = now + self._backoff_s
            self._backoff_s = min(BACKOFF_FACTOR * self._backoff_s, BACKOFF_S_MAX)
