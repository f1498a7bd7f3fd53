"""Results of operations: plain values, equal on every replica.

The result of a command is a tuple with one of these per operation, or a Refused (then none of its
operations took effect).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from quorumlog.proto.reason import Reason


@dataclass(frozen=True, slots=True)
class Refused:
    """The reason why a command changed nothing. Like any result, it is equal on every replica."""

    reason: Reason
    message: str
    metadata: tuple[tuple[str, str], ...] = ()
    operation: int = 0  # number of the refused operation in its command

    @property
    def full_table(self) -> str:
        """The resource, such as `groups`, whose limit caused this error; empty for other errors."""
        return dict(self.metadata).get("full", "")


def table_full(table: str, problem: str, reason: Reason = Reason.BAD_REQUEST) -> Refused:
    """Return the error for reaching the limit on a resource, such as `groups` (see capacity.py)."""
    return Refused(reason, problem, (("full", table),))


class LastTransaction(NamedTuple):
    """A producer's last applied transaction. Numbers start at 1 in each epoch."""

    epoch: int
    number: int
    digest: int
    raft_index: int
    time_ms: int


NO_OFFSET: Final = -1


class Appended(NamedTuple):
    """The result of appending a batch. For a retried batch it has the offset of the original append.

    It is a tuple because one is created per batch, and a frozen dataclass takes three times as long.
    """

    base_offset: int  # NO_OFFSET for a retried transaction whose topic was deleted since
    time_ms: int  # the time of the entry that holds the batch
    raft_index: int  # the index of that entry
    duplicate: bool = False


@dataclass(frozen=True, slots=True)
class TopicCreated:
    """An empty topic was created."""

    topic_id: int


@dataclass(frozen=True, slots=True)
class TopicDeleted:
    """The topic was deleted."""

    topic_id: int


@dataclass(frozen=True, slots=True)
class TopicConfigured:
    """The topic's settings were changed."""

    topic_id: int


@dataclass(frozen=True, slots=True)
class PartitionsAdded:
    """Empty partitions were added to the topic."""

    topic_id: int


@dataclass(frozen=True, slots=True)
class TopicArchived:
    """The topic's archive files were changed."""

    topic_id: int


@dataclass(frozen=True, slots=True)
class RecordsRedacted:
    """Records of the topic were redacted, or their bytes were erased."""

    topic_id: int


@dataclass(frozen=True, slots=True)
class StartsMoved:
    """The start offsets of some partitions were advanced."""


@dataclass(frozen=True, slots=True)
class ProducerOpened:
    """The producer was opened with a new epoch, which fences its older epochs."""

    producer_id: int
    epoch: int
    last: LastTransaction | None = None  # its last applied transaction
    mark: int = 0  # the highest mark of its transactions


@dataclass(frozen=True, slots=True)
class ProducersForgotten:
    """The producers were deleted, so their further requests are refused."""

    producer_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class GuardHeld:
    """The precondition of a conditional write was met."""


@dataclass(frozen=True, slots=True)
class Transacted:
    """The result of a committed transaction. A retry gets the time and index of the original commit."""

    time_ms: int
    raft_index: int
    duplicate: bool = False


@dataclass(frozen=True, slots=True)
class TransactionChanged:
    """A Kafka transaction was extended or ended."""


@dataclass(frozen=True, slots=True)
class GroupCreated:
    """An empty consumer group was created."""

    group_id: int


@dataclass(frozen=True, slots=True)
class GroupConfigured:
    """The group's settings were changed."""

    group_id: int


@dataclass(frozen=True, slots=True)
class GroupDeleted:
    """The group and its offsets were deleted."""

    group_id: int


@dataclass(frozen=True, slots=True)
class MemberJoined:
    """The consumer joined the group. The leader assigns it partitions later."""

    member_id: int
    epoch: int


@dataclass(frozen=True, slots=True)
class MembersLeft:
    """Members left the group. Their partitions are now unassigned, or with their designated next owners."""

    member_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class PartitionsAssigned:
    """Partitions were assigned. Any that has an owner moves only when that owner gives it up."""

    epoch: int


@dataclass(frozen=True, slots=True)
class PartitionsTaken:
    """The partitions were revoked from their owners."""

    epoch: int


@dataclass(frozen=True, slots=True)
class OffsetsCommitted:
    """The group's offsets were committed."""


@dataclass(frozen=True, slots=True)
class GroupSought:
    """The group's offsets were reset. Members keep their partitions, in a new assignment generation."""

    granted_at: int


@dataclass(frozen=True, slots=True)
class RecordsSettled:
    """The result of acknowledging or failing jobs: all jobs of the partition before `offset` are done."""

    offset: int


@dataclass(frozen=True, slots=True)
class JobsMoved:
    """Jobs of a queue have got timers, were reopened, or were cancelled."""


@dataclass(frozen=True, slots=True)
class LevelSet:
    """The feature level was set, so later entries may use its features."""

    level: int


@dataclass(frozen=True, slots=True)
class PolicySet:
    """The sync policy (entry_pb2.SyncPolicy) was set, for all later entries."""

    policy: int


@dataclass(frozen=True, slots=True)
class AccessChanged:
    """Permissions changed. `grant_id` is the grant that was added or removed; 0 if a role changed."""

    grant_id: int


@dataclass(frozen=True, slots=True)
class KeyChosen:
    """The encryption key for new records was set; 0 turns encryption off."""

    key_id: int


@dataclass(frozen=True, slots=True)
class BucketSet:
    """The bucket of tiered storage was changed."""


@dataclass(frozen=True, slots=True)
class LogLimitSet:
    """A retention limit that applies to the whole log, not to one topic, was changed."""

    limit: int


@dataclass(frozen=True, slots=True)
class QuotaSet:
    """The quota of these clients has changed."""

    clients: str


@dataclass(frozen=True, slots=True)
class LogStartMoved:
    """The log's start was advanced to `raft_index`."""

    raft_index: int


OperationResult: TypeAlias = (
    Appended
    | TopicCreated
    | TopicDeleted
    | TopicConfigured
    | PartitionsAdded
    | StartsMoved
    | TopicArchived
    | RecordsRedacted
    | ProducerOpened
    | ProducersForgotten
    | PolicySet
    | KeyChosen
    | LogLimitSet
    | BucketSet
    | AccessChanged
    | QuotaSet
    | LogStartMoved
    | GuardHeld
    | Transacted
    | TransactionChanged
    | LevelSet
    | GroupCreated
    | GroupConfigured
    | GroupDeleted
    | MemberJoined
    | MembersLeft
    | PartitionsAssigned
    | PartitionsTaken
    | OffsetsCommitted
    | GroupSought
    | RecordsSettled
    | JobsMoved
)
CommandResult: TypeAlias = tuple[OperationResult, ...] | Refused
