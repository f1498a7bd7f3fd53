"""The reason codes in ErrorInfo.reason and Failure.reason, and the status of each.

Reasons are part of the protocol: clients branch on them, so their names and meanings never change.
docs/grpc.md says how to handle each.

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

    NOT_LEADER = "NOT_LEADER", Status.FAILED_PRECONDITION
    NO_LEADER = "NO_LEADER", Status.UNAVAILABLE
    OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN", Status.DEADLINE_EXCEEDED
    DROPPED = "DROPPED", Status.UNAVAILABLE
    BUSY = "BUSY", Status.RESOURCE_EXHAUSTED
    NO_SPACE = "NO_SPACE", Status.RESOURCE_EXHAUSTED
    SLOW_READER = "SLOW_READER", Status.RESOURCE_EXHAUSTED
    SHUTTING_DOWN = "SHUTTING_DOWN", Status.UNAVAILABLE
    NOT_CAUGHT_UP = "NOT_CAUGHT_UP", Status.UNAVAILABLE
    NOT_CONFIRMED = "NOT_CONFIRMED", Status.UNAVAILABLE
    MEMBERSHIP_REFUSED = "MEMBERSHIP_REFUSED", Status.FAILED_PRECONDITION
    TRANSFER_FAILED = "TRANSFER_FAILED", Status.FAILED_PRECONDITION
    UNKNOWN_NODE = "UNKNOWN_NODE", Status.NOT_FOUND
    DATA_DAMAGED = "DATA_DAMAGED", Status.DATA_LOSS
    KEY_MISSING = "KEY_MISSING", Status.UNAVAILABLE
    LOG_FAILED = "LOG_FAILED", Status.ABORTED
    UNKNOWN_TOPIC = "UNKNOWN_TOPIC", Status.NOT_FOUND
    TOPIC_REPLACED = "TOPIC_REPLACED", Status.NOT_FOUND
    UNKNOWN_PARTITION = "UNKNOWN_PARTITION", Status.NOT_FOUND
    TOPIC_EXISTS = "TOPIC_EXISTS", Status.ALREADY_EXISTS
    BAD_NAME = "BAD_NAME", Status.INVALID_ARGUMENT
    BAD_REQUEST = "BAD_REQUEST", Status.INVALID_ARGUMENT
    BAD_BATCH = "BAD_BATCH", Status.INVALID_ARGUMENT
    BAD_CHECKSUM = "BAD_CHECKSUM", Status.INVALID_ARGUMENT
    BATCH_TOO_LARGE = "BATCH_TOO_LARGE", Status.INVALID_ARGUMENT
    OFFSET_OUT_OF_RANGE = "OFFSET_OUT_OF_RANGE", Status.OUT_OF_RANGE
    NO_RECORD = "NO_RECORD", Status.NOT_FOUND
    FENCED_PRODUCER = "FENCED_PRODUCER", Status.FAILED_PRECONDITION
    OUT_OF_SEQUENCE = "OUT_OF_SEQUENCE", Status.FAILED_PRECONDITION
    UNKNOWN_PRODUCER = "UNKNOWN_PRODUCER", Status.FAILED_PRECONDITION
    GUARD_FAILED = "GUARD_FAILED", Status.ABORTED
    ALREADY_DONE = "ALREADY_DONE", Status.FAILED_PRECONDITION
    UNKNOWN_GROUP = "UNKNOWN_GROUP", Status.NOT_FOUND
    GROUP_EXISTS = "GROUP_EXISTS", Status.ALREADY_EXISTS
    GROUP_NOT_EMPTY = "GROUP_NOT_EMPTY", Status.FAILED_PRECONDITION
    UNKNOWN_MEMBER = "UNKNOWN_MEMBER", Status.FAILED_PRECONDITION
    FENCED_MEMBER = "FENCED_MEMBER", Status.FAILED_PRECONDITION
    STALE_EPOCH = "STALE_EPOCH", Status.ABORTED
    TRANSACTION_TOO_LARGE = "TRANSACTION_TOO_LARGE", Status.INVALID_ARGUMENT
    PERMISSION_DENIED = "PERMISSION_DENIED", Status.PERMISSION_DENIED
    UNAUTHENTICATED = "UNAUTHENTICATED", Status.UNAUTHENTICATED
    WRONG_CLUSTER = "WRONG_CLUSTER", Status.FAILED_PRECONDITION
    UNSUPPORTED = "UNSUPPORTED", Status.UNIMPLEMENTED
    INTERNAL = "INTERNAL", Status.INTERNAL


# Metadata of DATA_DAMAGED for a lost object of tiered storage: the offset after its records; 0: unknown.
LOST_UNTIL: Final = "lost_until"
