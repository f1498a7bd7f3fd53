"""Maps every exception to the error that the caller gets.

exception of any layer  ->  Refused (reason, message, metadata)  ->  a listener's status
result of a command     ->  Refused                              ->  Failure in a ProduceResponse
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.result import Refused
from quorumlog.proto import batch, service_pb2
from quorumlog.proto.protocol import TOKEN
from quorumlog.proto.reason import LOST_UNTIL, Reason
from quorumlog.raft.base import errors as raft_errors
from quorumlog.storage import errors as storage_errors
from quorumlog.storage.lifecycle.quarantine import SealedFile

logger = logging.getLogger("quorumlog.node.service.refusal_table")  # its released name

# HTTP/2 carries the message in a trailer, and again in the details: some proxies stop at 8 KiB of headers.
MESSAGE_LENGTH_MAX: Final = 1024  # in bytes

_REASONS: Final[tuple[tuple[type[Exception], Reason], ...]] = (
    (raft_errors.Dropped, Reason.DROPPED),
    (raft_errors.Busy, Reason.BUSY),
    (raft_errors.TooLarge, Reason.BAD_REQUEST),
    (raft_errors.NoSpace, Reason.NO_SPACE),
    (raft_errors.Unsupported, Reason.UNSUPPORTED),
    (raft_errors.Stopping, Reason.SHUTTING_DOWN),
    (raft_errors.NotConfirmed, Reason.NOT_CONFIRMED),
    (raft_errors.MembershipRefused, Reason.MEMBERSHIP_REFUSED),
    (raft_errors.TransferFailed, Reason.TRANSFER_FAILED),
    (raft_errors.OutcomeUnknown, Reason.OUTCOME_UNKNOWN),
    (storage_errors.NoSpace, Reason.NO_SPACE),
    (storage_errors.KeyMissing, Reason.KEY_MISSING),
    (storage_errors.NotAuthentic, Reason.DATA_DAMAGED),
    (storage_errors.NotReplicated, Reason.NOT_CAUGHT_UP),
    (storage_errors.OutOfLog, Reason.OFFSET_OUT_OF_RANGE),  # retention was faster than the reader
    (batch.BadChecksum, Reason.BAD_CHECKSUM),
    (batch.BatchTooLarge, Reason.BATCH_TOO_LARGE),
    (batch.BadBatch, Reason.BAD_BATCH),
)


def refused_for(error: Exception) -> Refused:
    """Map an exception to an error response. An unexpected exception is logged and reported as INTERNAL.

    The exception loses its traceback, and the response is cut to a size that every listener can send.
    """
    refused = _translated(error)
    drop_frames(error)
    metadata = tuple((name, _clipped(value)) for name, value in refused.metadata)
    return replace(refused, message=_clipped(refused.message), metadata=metadata)


def refused_at(machine: LogMachine, error: Exception) -> Refused:
    """Like `refused_for`, but a refusal that reveals state has a session token. Clients must get this one.

    Otherwise a session could learn that a record is deleted, and then read it from a lagging node. A token
    that the refusal has already, as one from the leader does, stays.
    """
    refused = refused_for(error)
    if not refused.reason.reveals_state or TOKEN in dict(refused.metadata):
        return refused
    token = str(token_at(machine, machine.applied_index))
    return replace(refused, metadata=(*refused.metadata, (TOKEN, token)))


def drop_frames(error: BaseException) -> None:
    """Free the request that the frames of an exception hold.

    One of them often holds the exception too, and only a rare garbage collection would free that cycle.
    """
    causes = error.__cause__, error.__context__
    error.__traceback__ = error.__cause__ = error.__context__ = None
    for cause in causes:
        if cause is not None:
            drop_frames(cause)


def _clipped(text: str) -> str:
    return text[:MESSAGE_LENGTH_MAX].encode(errors="replace")[:MESSAGE_LENGTH_MAX].decode(errors="ignore")


def _translated(error: Exception) -> Refused:
    if isinstance(error, Refusal):
        return error.refused
    if isinstance(error, raft_errors.NotLeader):
        return _not_leader(error)
    if isinstance(error, storage_errors.Unreadable):
        return Refused(Reason.BUSY, str(error))
    if isinstance(error, storage_errors.Corrupt):
        return _damaged(error)
    if isinstance(error, batch.RecordAboveLimit):
        return Refused(Reason.BATCH_TOO_LARGE, str(error), (("max_record_bytes", str(error.limit)),))
    for kind, reason in _REASONS:
        if isinstance(error, kind):
            return Refused(reason, str(error))
    logger.error("unexpected error in a call", exc_info=error)
    return Refused(Reason.INTERNAL, f"internal error ({type(error).__name__}); see the server's log")


def failure_for(refused: Refused) -> service_pb2.Failure:
    """Convert a refusal to the Failure message that reports one failed batch in a produce response."""
    return service_pb2.Failure(
        code=refused.reason.status,
        reason=refused.reason.value,
        message=refused.message[:MESSAGE_LENGTH_MAX],
        metadata=dict(refused.metadata),
    )


def _damaged(error: storage_errors.Corrupt) -> Refused:
    where: dict[str, object] = {"file": error.file, "position": error.position, "entry": error.entry}
    if isinstance(error, storage_errors.ObjectLost):
        where[LOST_UNTIL] = error.end
    file = SealedFile.named(error.file)
    if file is not None:
        where["segment"] = file.base
    metadata = tuple((name, str(value)) for name, value in where.items() if value is not None)
    return Refused(Reason.DATA_DAMAGED, str(error), metadata)


def _not_leader(error: raft_errors.NotLeader) -> Refused:
    known = {"leader_id": error.leader_id, "leader_address": error.leader_address}
    metadata = [(name, value) for name, value in known.items() if value]
    metadata.append(("term", str(error.term)))
    if error.leader_id is None:
        return Refused(Reason.NO_LEADER, f"no leader is known in term {error.term}", tuple(metadata))
    return Refused(Reason.NOT_LEADER, str(error), tuple(metadata))
