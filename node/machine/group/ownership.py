"""One topic's partitions in a group, stored in columns: 40 bytes per partition."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Final

from quorumlog.node.machine.group.settled import Settled
from quorumlog.proto import entry_pb2

NO_ONE: Final = 2**64 - 1  # pending owner of a partition that its owner must release
_COLUMNS: Final = ("offsets", "commit_ms", "owners", "granted_at", "pending")


class Ownership:
    """The owners and offsets of a topic's partitions. Each column has one number per partition.

    offsets     of the next record for the group, plus one; 0: none yet
    commit_ms   when that offset was committed
    owners      member id; 0: none
    granted_at  assignment generation: the sequence number of the command that assigned or revoked it
    pending     the next owner, once the current one releases it; 0: no change; NO_ONE

    A queue has no owners. Its `granted_at` identifies the command that started it in the partition, or the
    last seek. `offsets` rises as jobs are done, and `settled` holds the outcomes of later jobs.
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
        self.metadata: dict[int, str] = {}  # commit metadata by partition
        self.stopped_at: dict[int, int] = {}  # the offset whose record was deleted, until a seek
        self.settled: dict[int, Settled] = {}  # of a queue, by partition; empty ones are left out
        self.dead = 0  # a queue's records that were given up
        self.expired = 0

    def __len__(self) -> int:
        return len(self.owners)

    def grow(self, partitions: int) -> None:
        """Extend the columns to this many partitions."""
        more = bytes(8 * (partitions - len(self)))
        for name in _COLUMNS:
            getattr(self, name).frombytes(more)

    def offset(self, partition: int) -> int | None:
        """Return the offset at which the group resumes, or None."""
        stored = self.offsets[partition]
        return stored - 1 if stored else None

    def set_offset(self, partition: int, offset: int, time_ms: int) -> None:
        """Set the offset at which the group resumes."""
        self.offsets[partition] = offset + 1
        self.commit_ms[partition] = time_ms

    def grant(self, partition: int, member_id: int, stamp: int) -> None:
        """Assign a partition to a member (0: to none), ending its previous assignment."""
        self.owners[partition] = member_id
        self.pending[partition] = 0
        self.granted_at[partition] = stamp

    def release(self, partition: int, stamp: int) -> None:
        """Revoke a partition from its owner, and assign it to its pending owner, if any."""
        waiting = self.pending[partition]
        self.grant(partition, 0 if waiting == NO_ONE else waiting, stamp)

    def owned_by(self, member_id: int) -> Iterator[int]:
        """Yield the partitions that a member owns."""
        return (number for number, owner in enumerate(self.owners) if owner == member_id)

    def copy(self) -> Ownership:
        copied = Ownership(0)
        for name in _COLUMNS:
            setattr(copied, name, getattr(self, name)[:])
        copied.metadata, copied.stopped_at = dict(self.metadata), dict(self.stopped_at)
        copied.settled = {partition: settled.copy() for partition, settled in self.settled.items()}
        copied.dead, copied.expired = self.dead, self.expired
        return copied

    def to_state(self, topic_id: int) -> entry_pb2.GroupPartitions:
        """Return the snapshot form."""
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
        """Load an instance from its snapshot form."""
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
