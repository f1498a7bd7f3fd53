"""The reason codes in ErrorInfo.reason and Failure.reason, and the status of each.

Reasons are part of the protocol: clients branch on them, so their names and meanings never change.
`make generate` copies the docstring of each to docs/reference/errors.md.

Statuses follow gRPC's guidelines: UNAVAILABLE if the same request may succeed soon, FAILED_PRECONDITION if
the caller must change something first, DEADLINE_EXCEEDED if the outcome is unknown.
"""

from __future__ import annotations

from enum import IntEnum, StrEnum
from typing import Final


class Status(IntEnum):
    """The gRPC status codes (google.rpc.Code). The `code` field of a Failure message uses them too."""

    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class Reason(StrEnum):
    """Why a request was refused: one code for each condition that a caller can act on."""

    status: int

    def __new__(cls, word: str, status: int = Status.INTERNAL) -> Reason:
        """Create an enum member whose value is the reason code `word`, with its gRPC status."""
        member = str.__new__(cls, word)
        member._value_ = word
        member.status = status
        return member

    @classmethod
    def said(cls, word: str, status: int) -> Reason:
        """Return the Reason for a code from another node. For an unknown code, create one with `status`."""
        known = cls.__members__.get(word)
        if known is not None:
            return known
        unknown = str.__new__(cls, word)
        unknown._name_ = unknown._value_ = word
        unknown.status = status
        return unknown

    @property
    def reveals_state(self) -> bool:
        """Whether the refusal follows from the log's state, so that it needs a session token like a read."""
        return self.status in _ABOUT_STATE and self not in _ABOUT_THE_NODE

    NOT_LEADER = "NOT_LEADER", Status.FAILED_PRECONDITION
    """Another node is the leader. Retry on that node. Metadata: leader_id, leader_address, term."""

    NO_LEADER = "NO_LEADER", Status.UNAVAILABLE
    """The node knows no leader. Retry soon, possibly on another node. Metadata: term."""

    OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN", Status.DEADLINE_EXCEEDED
    """The write may or may not have been applied. Retry only with a producer id. Metadata: cause."""

    DROPPED = "DROPPED", Status.UNAVAILABLE
    """A new leader overwrote the write's entry. Retry."""

    BUSY = "BUSY", Status.RESOURCE_EXHAUSTED
    """The node is overloaded, or the client is over its quota. Back off and retry. Metadata: retry_after_ms
    (if the call was shed)."""

    NO_SPACE = "NO_SPACE", Status.RESOURCE_EXHAUSTED
    """The disk is full. Free disk space, or retry later."""

    SLOW_READER = "SLOW_READER", Status.RESOURCE_EXHAUSTED
    """The stream's responses were not being read. Resume at the next offset, and read faster or in smaller
    pieces."""

    SHUTTING_DOWN = "SHUTTING_DOWN", Status.UNAVAILABLE
    """The node is stopping. Retry on another node."""

    NOT_CAUGHT_UP = "NOT_CAUGHT_UP", Status.UNAVAILABLE
    """The node lags too far behind to serve the read. Retry, possibly on another node. Metadata:
    applied_index, staleness_ms."""

    NOT_CONFIRMED = "NOT_CONFIRMED", Status.UNAVAILABLE
    """No majority confirmed the leader. Retry, possibly on another node. This one may be partitioned from the
    majority."""

    MEMBERSHIP_REFUSED = "MEMBERSHIP_REFUSED", Status.FAILED_PRECONDITION
    """The membership was not changed. Follow the message: wait for another change, start a node, or remove
    the old one."""

    TRANSFER_FAILED = "TRANSFER_FAILED", Status.FAILED_PRECONDITION
    """Leadership did not move to the target. Check which node leads. Choose a voter that is connected and up
    to date."""

    UNKNOWN_NODE = "UNKNOWN_NODE", Status.NOT_FOUND
    """No member has that id. Choose one of the members that the message lists."""

    DATA_DAMAGED = "DATA_DAMAGED", Status.DATA_LOSS
    """The stored data is corrupt. Retry on another node. This one repairs the corrupt file from its peers.
    Metadata: file, segment, position, entry (where known)."""

    KEY_MISSING = "KEY_MISSING", Status.UNAVAILABLE
    """The node lacks an encryption key. Retry on another node. An operator must add the key."""

    LOG_FAILED = "LOG_FAILED", Status.ABORTED
    """The disk of an embedded log failed. Close the log and reopen it."""

    UNKNOWN_TOPIC = "UNKNOWN_TOPIC", Status.NOT_FOUND
    """The topic does not exist. Create it. Metadata: topic."""

    TOPIC_REPLACED = "TOPIC_REPLACED", Status.NOT_FOUND
    """The topic was recreated, or a write assumed another partition count. Choose a start offset in the new
    topic. For a write, partition the records again. Metadata: topic, token (of the new topic, as text),
    topic_id, partitions."""

    UNKNOWN_PARTITION = "UNKNOWN_PARTITION", Status.NOT_FOUND
    """The topic has no such partition. Get the partition count from `DescribeTopic`."""

    TOPIC_EXISTS = "TOPIC_EXISTS", Status.ALREADY_EXISTS
    """The name is taken. Use the existing topic. Metadata: topic_id."""

    BAD_NAME = "BAD_NAME", Status.INVALID_ARGUMENT
    """The name is not allowed. Use a valid name other than `.` and `..`."""

    BAD_REQUEST = "BAD_REQUEST", Status.INVALID_ARGUMENT
    """Fix the request. The message names the field, and the expected and actual values."""

    BAD_BATCH = "BAD_BATCH", Status.INVALID_ARGUMENT
    """The batch is malformed. Fix the batch encoding."""

    BAD_CHECKSUM = "BAD_CHECKSUM", Status.INVALID_ARGUMENT
    """The body was corrupted in transit. Send it again."""

    BATCH_TOO_LARGE = "BATCH_TOO_LARGE", Status.INVALID_ARGUMENT
    """A batch or record exceeds its size limit. Split the batch. Metadata: max_record_bytes."""

    OFFSET_OUT_OF_RANGE = "OFFSET_OUT_OF_RANGE", Status.OUT_OF_RANGE
    """The offset is outside the readable range. Reset to `earliest` or `latest`. Metadata: earliest, latest,
    partition."""

    NO_RECORD = "NO_RECORD", Status.NOT_FOUND
    """The offset has no record. Treat the record as deleted. Only an exact read gets this."""

    DELETES_MISSED = "DELETES_MISSED", Status.FAILED_PRECONDITION
    """Compaction removed tombstones that the read had not reached. Discard what you have read and start over,
    or set `allow_missed_deletes`. Metadata: topic, partition."""

    FENCED_PRODUCER = "FENCED_PRODUCER", Status.FAILED_PRECONDITION
    """Stop: another process has taken over this producer id. Metadata: epoch."""

    OUT_OF_SEQUENCE = "OUT_OF_SEQUENCE", Status.FAILED_PRECONDITION
    """The sequence number is not the next one. Fix the producer, which lost or reordered batches. Metadata:
    expected."""

    UNKNOWN_PRODUCER = "UNKNOWN_PRODUCER", Status.FAILED_PRECONDITION
    """The producer was never opened, or was evicted. Open a new producer."""

    GUARD_FAILED = "GUARD_FAILED", Status.ABORTED
    """A condition of the write does not hold. Read the new records, and decide again. Metadata: guard, topic,
    partition, expected, actual."""

    ALREADY_DONE = "ALREADY_DONE", Status.FAILED_PRECONDITION
    """An earlier request has committed this row or job. Resume after the mark. Metadata: mark."""

    UNKNOWN_GROUP = "UNKNOWN_GROUP", Status.NOT_FOUND
    """The group does not exist. Check the name with `ListGroups`."""

    GROUP_EXISTS = "GROUP_EXISTS", Status.ALREADY_EXISTS
    """The name is taken. Use the existing group."""

    GROUP_NOT_EMPTY = "GROUP_NOT_EMPTY", Status.FAILED_PRECONDITION
    """The group still has members. Stop the group's consumers first."""

    UNKNOWN_MEMBER = "UNKNOWN_MEMBER", Status.FAILED_PRECONDITION
    """The consumer is no longer a member. Rejoin with a new `uuid`. If the event is `replaced`, stop: another
    process has the same instance id. Metadata: member_id, event."""

    FENCED_MEMBER = "FENCED_MEMBER", Status.FAILED_PRECONDITION
    """Discard the partition's records: it belongs to another member. Metadata: place, owner, since."""

    STALE_EPOCH = "STALE_EPOCH", Status.ABORTED
    """The group has changed. Read its state again."""

    TRANSACTION_TOO_LARGE = "TRANSACTION_TOO_LARGE", Status.INVALID_ARGUMENT
    """The transaction exceeds a limit. Split the transaction."""

    PERMISSION_DENIED = "PERMISSION_DENIED", Status.PERMISSION_DENIED
    """No grant allows the request. Ask an administrator to grant the permission. Metadata: client."""

    UNAUTHENTICATED = "UNAUTHENTICATED", Status.UNAUTHENTICATED
    """Check the credentials. The certificate has expired or identifies no client of this cluster, or the
    password or token is wrong."""

    WRONG_CLUSTER = "WRONG_CLUSTER", Status.FAILED_PRECONDITION
    """Fix the addresses: this node belongs to another cluster. Metadata: cluster."""

    UNSUPPORTED = "UNSUPPORTED", Status.UNIMPLEMENTED
    """This version does not support the request."""

    INTERNAL = "INTERNAL", Status.INTERNAL
    """This is a bug. The server's log has the traceback."""


_ABOUT_STATE: Final = frozenset(
    (Status.NOT_FOUND, Status.ALREADY_EXISTS, Status.FAILED_PRECONDITION, Status.ABORTED, Status.OUT_OF_RANGE)
)
# They have one of those statuses, but say nothing about the log.
_ABOUT_THE_NODE: Final = frozenset(
    (Reason.NOT_LEADER, Reason.TRANSFER_FAILED, Reason.LOG_FAILED, Reason.WRONG_CLUSTER)
)

# Metadata of DATA_DAMAGED for a lost object of tiered storage: the offset after its records; 0: unknown.
LOST_UNTIL: Final = "lost_until"
