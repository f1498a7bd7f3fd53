"""A consumer group's offsets and partition owners for one topic, in arrays: 40 bytes per partition."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Final, NamedTuple

from quorumlog.node.machine.group.settled import Settled
from quorumlog.node.machine.group.timers import Timers, Waiting
from quorumlog.proto import entry_pb2

NO_ONE: Final = 2**64 - 1  # pending owner of a partition that its owner must release
_NOBODY: Final = Waiting()
_COLUMNS: Final = ("offsets", "commit_ms", "owners", "granted_at", "pending")


class Unsearched(NamedTuple):
    """Records that a queue's first offset has skipped. The leader searches them for waiting jobs."""

    first: int
    end: int
    skipped_ms: int


class Ownership:
    """A consumer group's state for one topic, as arrays that are indexed by partition.

    offsets     the committed offset plus one, or 0 if there is none
    commit_ms   the time of that commit
    owners      the id of the member that owns the partition, or 0
    granted_at  the assignment generation: the sequence number of the command that assigned or revoked it
    pending     the next owner in a rebalance; 0 if the owner stays, NO_ONE if it is only to be revoked

    In a queue, partitions have no owners, and `granted_at` changes only when the offset is initialized or
    reset. All jobs before the committed offset are done; `settled` holds the outcomes of later ones.
    """

    __slots__ = (
        *_COLUMNS,
        "assignment_epochs",
        "cancellations",
        "dead",
        "expired",
        "gap_starts",
        "leader_epochs",
        "metadata",
        "redriven",
        "settled",
        "stopped_at",
        "timers",
        "unsearched",
    )

    offsets: array[int]
    commit_ms: array[int]
    owners: array[int]
    granted_at: array[int]
    pending: array[int]

    def __init__(self, partitions: int) -> None:
        for name in _COLUMNS:
            setattr(self, name, array("Q", bytes(8 * partitions)))
        self.metadata: dict[int, str] = {}  # commit metadata by partition
        # Of the record before a Kafka consumer's offset, plus one. It grows only as far as it is needed.
        self.leader_epochs = array("I")
        self.assignment_epochs = array("I")  # see incremental.py; it grows likewise
        self.gap_starts = array("Q")  # each gap_start() plus one, or 0; it grows likewise
        self.stopped_at: dict[int, int] = {}  # the offset whose record was deleted, until a seek
        self.settled: dict[int, Settled] = {}  # of a queue, by partition; empty ones are left out
        self.dead = 0  # a queue's records that were given up
        self.expired = 0
        self.redriven = 0  # `dead` still has them, because a metric's counter must not fall
        self.timers: Timers | None = None  # of a queue, from its first timer on
        self.unsearched: dict[int, Unsearched] = {}  # of a queue, by partition
        self.cancellations = array("Q")  # the ids of a queue's last requests that have cancelled a job

    def __len__(self) -> int:
        return len(self.owners)

    def grow(self, partitions: int, stamp: int, commit_ms: int | None) -> None:
        """Add unassigned partitions up to this count. With `commit_ms`, they get the offset 0."""
        count = partitions - len(self)
        values = {"granted_at": stamp}
        if commit_ms is not None:
            values |= {"offsets": 1, "commit_ms": commit_ms}
        for name in _COLUMNS:
            getattr(self, name).extend(array("Q", [values.get(name, 0)]) * count)

    def offset(self, partition: int) -> int | None:
        """Return the offset at which the group resumes, or None."""
        stored = self.offsets[partition]
        return stored - 1 if stored else None

    def is_open(self, partition: int, offset: int) -> bool:
        """Return whether a queue's job is neither completed nor waiting for a timer."""
        committed, settled = self.offset(partition) or 0, self.settled.get(partition)
        return offset >= committed if settled is None else settled.is_open(offset, committed)

    def is_spared(self, partition: int, offset: int) -> bool:
        """Return whether an open job has failed or was reopened; see waiting_jobs.py."""
        settled = self.settled.get(partition)
        return settled is not None and (offset in settled.failed or offset in settled.reopened)

    def keep(self, partition: int, settled: Settled) -> None:
        """Store a partition's job outcomes, unless there are none."""
        if settled:
            self.settled[partition] = settled
        else:
            self.settled.pop(partition, None)

    def waiting(self, partition: int) -> Waiting:
        """Return a partition's jobs that have a timer. Do not change the result."""
        return _NOBODY if self.timers is None else self.timers.waiting.get(partition, _NOBODY)

    def forget_jobs(self, partition: int) -> None:
        """After a seek below feature level 9, forget the outcomes and the timers of a queue's jobs."""
        self.settled.pop(partition, None)
        if self.timers is not None:
            self.timers.waiting.pop(partition, None)

    def leader_epoch(self, partition: int) -> int:
        """Return the leader epoch that was committed with the offset, or -1."""
        return self.leader_epochs[partition] - 1 if partition < len(self.leader_epochs) else -1

    def set_offset(self, partition: int, offset: int, time_ms: int, leader_epoch: int = 0) -> None:
        """Set the offset at which the group resumes. `leader_epoch` is the epoch plus one, or 0."""
        if leader_epoch or partition < len(self.leader_epochs):
            self.leader_epochs.extend([0] * (partition + 1 - len(self.leader_epochs)))
            self.leader_epochs[partition] = leader_epoch
        self.offsets[partition] = offset + 1
        self.commit_ms[partition] = time_ms
        if partition < len(self.gap_starts):
            self.gap_starts[partition] = 0

    def pass_jobs(self, partition: int, offset: int, time_ms: int) -> None:
        """Move a queue's offset past waiting or cancelled jobs. A gap remains: no worker was involved."""
        self.offsets[partition], self.commit_ms[partition] = offset + 1, time_ms

    def gap_start(self, partition: int) -> int | None:
        """Return where the group would resume if records had not been deleted, or None if none were."""
        stored = self.gap_starts[partition] if partition < len(self.gap_starts) else 0
        return stored - 1 if stored else None

    def note_gap(self, partition: int, first: int) -> None:
        """Remember that the records from `first` on are skipped, until the next commit or reset."""
        self.gap_starts.extend([0] * (partition + 1 - len(self.gap_starts)))
        self.gap_starts[partition] = min(self.gap_starts[partition] or first + 1, first + 1)

    def assignment_epoch(self, partition: int) -> int:
        """Return the member epoch in which a Kafka consumer was last sent the partition; 0 if unknown."""
        return self.assignment_epochs[partition] if partition < len(self.assignment_epochs) else 0

    def set_assignment_epoch(self, partition: int, epoch: int) -> None:
        self.assignment_epochs.extend([0] * (partition + 1 - len(self.assignment_epochs)))
        self.assignment_epochs[partition] = epoch

    def grant(self, partition: int, member_id: int, stamp: int) -> None:
        """Assign a partition to a member (0: to none), ending its previous assignment."""
        self.owners[partition] = member_id
        self.pending[partition] = 0
        self.granted_at[partition] = stamp

    def release(self, partition: int, stamp: int) -> None:
        """Revoke a partition from its owner, and assign it to the member that waits for it, if any."""
        waiting = self.pending[partition]
        self.grant(partition, 0 if waiting == NO_ONE else waiting, stamp)

    def owned_by(self, member_id: int) -> Iterator[int]:
        """Yield the partitions that a member owns."""
        number = -1
        for _ in range(self.owners.count(member_id)):
            yield (number := self.owners.index(member_id, number + 1))

    def copy(self) -> Ownership:
        copied = Ownership(0)
        for name in _COLUMNS:
            setattr(copied, name, getattr(self, name)[:])
        copied.metadata, copied.stopped_at = dict(self.metadata), dict(self.stopped_at)
        copied.settled = {partition: settled.copy() for partition, settled in self.settled.items()}
        copied.leader_epochs = self.leader_epochs[:]
        copied.assignment_epochs = self.assignment_epochs[:]
        copied.gap_starts = self.gap_starts[:]
        copied.dead, copied.expired, copied.redriven = self.dead, self.expired, self.redriven
        copied.cancellations, copied.unsearched = self.cancellations[:], dict(self.unsearched)
        copied.timers = self.timers and self.timers.copy()
        return copied

    def to_state(self, topic_id: int) -> entry_pb2.GroupPartitions:
        """Return the topic's offsets and partition owners as a protobuf message for a snapshot."""
        columns = {name: getattr(self, name).tolist() for name in _COLUMNS}
        return entry_pb2.GroupPartitions(
            topic_id=topic_id,
            metadata=self.metadata,
            stopped_at=self.stopped_at,
            settled={
                partition: settled.to_state(self.offset(partition) or 0)
                for partition, settled in self.settled.items()
            },
            leader_epochs=self.leader_epochs.tolist(),
            assignment_epochs=self.assignment_epochs.tolist(),
            gap_starts=self.gap_starts.tolist(),
            dead=self.dead,
            redriven=self.redriven,
            expired=self.expired,
            timers=None if self.timers is None else self.timers.to_state(),
            cancellations=self.cancellations.tolist(),
            unsearched={
                number: entry_pb2.Unsearched(**each._asdict()) for number, each in self.unsearched.items()
            },
            **columns,
        )

    @classmethod
    def of(cls, state: entry_pb2.GroupPartitions) -> Ownership:
        """Load a group's offsets and partition owners for one topic from a snapshot."""
        made = cls(0)
        for name in _COLUMNS:
            setattr(made, name, array("Q", getattr(state, name)))
        made.metadata, made.stopped_at = dict(state.metadata), dict(state.stopped_at)
        made.settled = {
            partition: Settled.of(settled, made.offset(partition) or 0)
            for partition, settled in state.settled.items()
        }
        made.leader_epochs = array("I", state.leader_epochs)
        made.assignment_epochs = array("I", state.assignment_epochs)
        made.gap_starts = array("Q", state.gap_starts)
        made.dead, made.expired, made.redriven = state.dead, state.expired, state.redriven
        made.cancellations = array("Q", state.cancellations)
        made.unsearched = {
            number: Unsearched(each.first, each.end, each.skipped_ms)
            for number, each in state.unsearched.items()
        }
        made.timers = Timers.of(state.timers) if state.HasField("timers") else None
        return made
