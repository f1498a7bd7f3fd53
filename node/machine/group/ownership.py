"""Ownership: one topic's partitions in a group, column by column: 40 bytes each."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Final

from quorumlog.node.machine.group.settled import Settled
from quorumlog.proto import entry_pb2

NO_ONE: Final = 2**64 - 1  # waits for a partition that its owner has to give back
_COLUMNS: Final = ("offsets", "commit_ms", "owners", "granted_at", "pending")


class Ownership:
    """See the module. Each column has a number for each partition.

    offsets     of the next record for the group, plus one; 0: none yet
    commit_ms   when that was said
    owners      member id; 0: none
    granted_at  stamp of the entry that gave the partition to its owner, or took it from one
    pending     who gets it once the owner gives it back; 0: it stays; NO_ONE

    A queue has no owners. `granted_at` is then the stamp of its beginning there, or of the last seek, and
    `offsets` rises as records are settled; `settled` has what stands above it.
    """

    __slots__ = (*_COLUMNS, "dead", "expired", "metadata", "settled", "stopped_at")

    offsets: array[int]
    commit_ms: array[int]
    owners: array[int]
    granted_at: array[int]
    pending: array[int]

    def __init__(self, partitions: int) -> None:
        for name in _COLUMNS:
            setattr(self, name, array("Q", bytes(8 * partitions)))
        self.metadata: dict[int, str] = {}  # of commits, by partition
        self.stopped_at: dict[int, int] = {}  # the offset whose record is gone, until a seek
        self.settled: dict[int, Settled] = {}  # of a queue, by partition; empty ones are left out
        self.dead = 0  # records of a queue that members gave up
        self.expired = 0

    def __len__(self) -> int:
        return len(self.owners)

    def grow(self, partitions: int) -> None:
        """Have room for so many partitions."""
        more = bytes(8 * (partitions - len(self)))
        for name in _COLUMNS:
            getattr(self, name).frombytes(more)

    def offset(self, partition: int) -> int | None:
        """Return where the group goes on, or None."""
        stored = self.offsets[partition]
        return stored - 1 if stored else None

    def set_offset(self, partition: int, offset: int, time_ms: int) -> None:
        """Set where the group goes on."""
        self.offsets[partition] = offset + 1
        self.commit_ms[partition] = time_ms

    def grant(self, partition: int, member_id: int, stamp: int) -> None:
        """Give a partition to a member (0: to no one). What was granted before ends."""
        self.owners[partition] = member_id
        self.pending[partition] = 0
        self.granted_at[partition] = stamp

    def release(self, partition: int, stamp: int) -> None:
        """Take a partition from its owner; it goes to the member that waits for it, if one does."""
        waiting = self.pending[partition]
        self.grant(partition, 0 if waiting == NO_ONE else waiting, stamp)

    def owned_by(self, member_id: int) -> Iterator[int]:
        """Yield the partitions that a member has."""
        return (number for number, owner in enumerate(self.owners) if owner == member_id)

    def copy(self) -> Ownership:
        """Return it as it is now."""
        copied = Ownership(0)
        for name in _COLUMNS:
            setattr(copied, name, getattr(self, name)[:])
        copied.metadata, copied.stopped_at = dict(self.metadata), dict(self.stopped_at)
        copied.settled = {partition: settled.copy() for partition, settled in self.settled.items()}
        copied.dead, copied.expired = self.dead, self.expired
        return copied

    def to_state(self, topic_id: int) -> entry_pb2.GroupPartitions:
        """Return its form in a snapshot."""
        columns = {name: getattr(self, name).tolist() for name in _COLUMNS}
        return entry_pb2.GroupPartitions(
            topic_id=topic_id,
            metadata=self.metadata,
            stopped_at=self.stopped_at,
            settled={
                partition: settled.to_state(self.offset(partition) or 0)
                for partition, settled in self.settled.items()
            },
            dead=self.dead,
            expired=self.expired,
            **columns,
        )

    @classmethod
    def of(cls, state: entry_pb2.GroupPartitions) -> Ownership:
        """Return what a snapshot describes."""
        made = cls(0)
        for name in _COLUMNS:
            setattr(made, name, array("Q", getattr(state, name)))
        made.metadata, made.stopped_at = dict(state.metadata), dict(state.stopped_at)
        made.settled = {
            partition: Settled.of(settled, made.offset(partition) or 0)
            for partition, settled in state.settled.items()
        }
        made.dead, made.expired = state.dead, state.expired
        return made
