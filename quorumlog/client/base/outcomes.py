"""Decides whether a failed write may have been applied. No I/O.

An attempt is ambiguous unless there is evidence to the contrary, and an error's class is no evidence. There
are two kinds, and each has one source:

- `error.unsent`: the code that would have sent the request knows that it did not.
- `error.refused`: a node responded with a reason for which is_refusal() holds. A gRPC status without a reason
  does not count, because gRPC and proxies also give theirs to calls that a node has received.

Both describe one attempt. Whoever retries remembers the ambiguous attempts, and passes the final error
through in_doubt().
"""

from __future__ import annotations

from typing import assert_never

from quorumlog.client.base.errors import QuorumlogError, copy_of
from quorumlog.proto.reason import Reason


def may_be_applied(error: QuorumlogError) -> bool:
    """Return whether the attempt that failed with `error` may still have been applied."""
    return not (error.unsent or error.refused)


def in_doubt(error: QuorumlogError) -> QuorumlogError:
    """Return the final error of a write that had an ambiguous attempt.

    It keeps its class, which callers may catch. It is a copy, because other writes may share the original.
    """
    if error.outcome_unknown:
        return error
    doubted = copy_of(error)
    doubted.outcome_unknown = True
    return doubted


def is_refusal(word: str) -> bool:
    """Return whether a node's reason code proves that it did not apply the attempt.

    The type checker rejects a new Reason until it is listed here.
    """
    match reason := Reason.__members__.get(word):
        case None | Reason.OUTCOME_UNKNOWN | Reason.INTERNAL | Reason.LOG_FAILED:  # None: of a newer release
            return False
        case (
            Reason.NOT_LEADER
            | Reason.NO_LEADER
            | Reason.DROPPED
            | Reason.BUSY
            | Reason.NO_SPACE
            | Reason.SLOW_READER
            | Reason.SHUTTING_DOWN
            | Reason.NOT_CAUGHT_UP
            | Reason.NOT_CONFIRMED
            | Reason.MEMBERSHIP_REFUSED
            | Reason.TRANSFER_FAILED
            | Reason.UNKNOWN_NODE
            | Reason.DATA_DAMAGED
            | Reason.KEY_MISSING
            | Reason.UNKNOWN_TOPIC
            | Reason.TOPIC_REPLACED
            | Reason.UNKNOWN_PARTITION
            | Reason.TOPIC_EXISTS
            | Reason.BAD_NAME
            | Reason.BAD_REQUEST
            | Reason.BAD_BATCH
            | Reason.BAD_CHECKSUM
            | Reason.BATCH_TOO_LARGE
            | Reason.OFFSET_OUT_OF_RANGE
            | Reason.NO_RECORD
            | Reason.DELETES_MISSED
            | Reason.FENCED_PRODUCER
            | Reason.OUT_OF_SEQUENCE
            | Reason.UNKNOWN_PRODUCER
            | Reason.GUARD_FAILED
            | Reason.ALREADY_DONE
            | Reason.UNKNOWN_GROUP
            | Reason.GROUP_EXISTS
            | Reason.GROUP_NOT_EMPTY
            | Reason.UNKNOWN_MEMBER
            | Reason.FENCED_MEMBER
            | Reason.STALE_EPOCH
            | Reason.TRANSACTION_TOO_LARGE
            | Reason.PERMISSION_DENIED
            | Reason.UNAUTHENTICATED
            | Reason.WRONG_CLUSTER
            | Reason.UNSUPPORTED
        ):
            return True
        case _:
            assert_never(reason)
