"""Converts gRPC's statuses and trailers to the client's errors and values."""

from __future__ import annotations

from typing import Any

import grpc
import grpc.aio

from quorumlog.client.base import errors
from quorumlog.client.base.causes import cause_of
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.link import Leader, refusal
from quorumlog.proto import error_details, protocol
from quorumlog.proto.error_details_pb2 import ErrorInfo

# A status without ErrorInfo comes from gRPC itself or from a proxy. It is no refusal, whatever its class.
_BY_STATUS: dict[grpc.StatusCode, type[QuorumlogError]] = {
    grpc.StatusCode.UNAVAILABLE: errors.ConnectionFailed,
    grpc.StatusCode.DEADLINE_EXCEEDED: errors.Timeout,
    grpc.StatusCode.CANCELLED: errors.Unavailable,
    grpc.StatusCode.UNKNOWN: errors.Unavailable,  # how a stream ends when its node dies
    grpc.StatusCode.INTERNAL: errors.Unavailable,
    grpc.StatusCode.UNIMPLEMENTED: errors.Unsupported,
    grpc.StatusCode.RESOURCE_EXHAUSTED: errors.Busy,  # not a request's size: the client checks that itself
    grpc.StatusCode.NOT_FOUND: errors.InvalidRequest,
    grpc.StatusCode.INVALID_ARGUMENT: errors.InvalidRequest,
    grpc.StatusCode.PERMISSION_DENIED: errors.PermissionDenied,
    grpc.StatusCode.UNAUTHENTICATED: errors.Unauthenticated,
    grpc.StatusCode.DATA_LOSS: errors.DataDamaged,
}
_UNKNOWN_METHOD = f"check that this is a quorumlog client port; if it is, {protocol.UPGRADE_STEP}"


def from_rpc(error: grpc.aio.AioRpcError, address: str) -> QuorumlogError:
    """Return the error for a failed call to `address`, with the gRPC error as its cause."""
    info = error_info(error)
    if info is not None:
        translated = refusal(info.reason, error.details() or "", info.metadata, address)
    else:
        cause = cause_of(error.details() or error.code().name)
        kind = _BY_STATUS.get(error.code(), QuorumlogError)
        hint = _UNKNOWN_METHOD if kind is errors.Unsupported else ""
        translated = kind(cause, attempts=[Attempt(address, cause)], hint=hint)
    translated.__cause__ = error
    return translated


def error_info(error: grpc.aio.AioRpcError) -> ErrorInfo | None:
    """Return the error details that a node attached, or None if gRPC or a proxy produced the error."""
    for key, value in error.trailing_metadata() or ():
        if key == error_details.DETAILS_KEY and isinstance(value, bytes):
            unpacked = error_details.unpack(value)
            if unpacked is None:
                return None
            status, info = unpacked
            # A proxy that rewrites the status leaves the node's details beside it.
            is_intact = status.message == error.details()  # by text: two copies, whatever they say
            return info if is_intact and status.code == error.code().value[0] else None
    return None


def leader_of(metadata: Any) -> Leader | None:
    """Return the leader that trailing metadata names, if any."""
    for key, value in metadata or ():
        if key == protocol.LEADER and " " in value:
            node_id, _, address = value.partition(" ")
            return Leader(node_id, address)
    return None
