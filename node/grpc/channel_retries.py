"""Keeps errors true for writes that a gRPC channel repeats by its retry policy.

A refusal describes one attempt, but the channel shows its caller only the last. An earlier one may have been
applied, and the node cannot know. So no error of a repeated write may deny that it was applied.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import grpc

from quorumlog.node.grpc.status import Metadata, status_for
from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.outcomes import in_doubt
from quorumlog.node.requests.refusal_table import failure_for
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_PATH
from quorumlog.proto.protocol import RETRY_AFTER_MS
from quorumlog.proto.reason import Reason, Status

PREVIOUS_ATTEMPTS: Final = "grpc-previous-rpc-attempts"  # gRPC adds it to retries
_PUSHBACK: Final = "grpc-retry-pushback-ms"
_PUSHBACK_MS_MIN: Final = 10  # grpcio can lose a retry that is due at once, and the call then hangs
_NO_RETRY: Final[Metadata] = ((_PUSHBACK, "-1"),)
_TEMPORARY: Final = frozenset((Status.UNAVAILABLE, Status.RESOURCE_EXHAUSTED, Status.DEADLINE_EXCEEDED))
_WHY: Final = "an earlier attempt may have been applied, and its retry was refused"


def is_resent_write(path: str, metadata: Iterable[tuple[str, object]] | None) -> bool:
    """Return whether a call is a channel's retry of a write."""
    method = BY_PATH.get(path)
    return method is not None and method.is_write and any(x[0] == PREVIOUS_ATTEMPTS for x in metadata or ())


def final_status(
    refused: Refused, *, is_resent: bool, may_retry: bool = True
) -> tuple[grpc.StatusCode, str, Metadata]:
    """Return the status that ends a refused call, and tells its channel whether and when to repeat it."""
    status = refused.reason.status
    if is_resent:
        may_retry = may_retry and status in _TEMPORARY
        refused = in_doubt(refused, _WHY)
    # Most retry policies list only UNAVAILABLE, and that code has always meant "possibly applied".
    code, message, metadata = status_for(refused, status if status == Status.UNAVAILABLE else None)
    if not may_retry:
        return code, message, (*metadata, *_NO_RETRY)
    if delay_ms := dict(refused.metadata).get(RETRY_AFTER_MS):
        return code, message, (*metadata, (_PUSHBACK, str(max(int(delay_ms), _PUSHBACK_MS_MIN))))
    return code, message, metadata


def with_failures_in_doubt(raw: bytes) -> bytes:
    """Return the ProduceResponse to a repeated request, whose failed batches may have been appended."""
    response = service_pb2.ProduceResponse.FromString(raw)
    for failure in (each.failure for each in response.results if each.HasField("failure")):
        reason = Reason.said(failure.reason, failure.code)
        refused = Refused(reason, failure.message, tuple(failure.metadata.items()))
        failure.CopyFrom(failure_for(in_doubt(refused, _WHY)))
    return response.SerializeToString()
