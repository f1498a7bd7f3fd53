"""Encodes the reason for a failed gRPC call as a standard google.rpc.ErrorInfo."""

from __future__ import annotations

from collections.abc import Mapping

from google.protobuf import any_pb2
from google.protobuf.message import DecodeError

from quorumlog.proto.error_details_pb2 import ErrorInfo, ErrorStatus

DETAILS_KEY = "grpc-status-details-bin"  # of the trailing metadata
DOMAIN = "quorumlog"

_TYPE = "google.rpc.ErrorInfo"
_TYPE_URL = f"type.googleapis.com/{_TYPE}"


def pack(code: int, message: str, reason: str, metadata: Mapping[str, str]) -> bytes:
    """Serialize a gRPC status and its ErrorInfo for the `grpc-status-details-bin` trailer."""
    info = ErrorInfo(reason=reason, domain=DOMAIN, metadata=metadata)
    packed = any_pb2.Any(type_url=_TYPE_URL, value=info.SerializeToString())
    return ErrorStatus(code=code, message=message, details=[packed]).SerializeToString()


def unpack(details: bytes) -> tuple[ErrorStatus, ErrorInfo] | None:
    """Decode the status and its ErrorInfo. Return None if the bytes are malformed or not from quorumlog."""
    try:
        status = ErrorStatus.FromString(details)
        for detail in status.details:
            if detail.TypeName() == _TYPE:
                info = ErrorInfo.FromString(detail.value)
                if info.domain == DOMAIN:
                    return status, info
    except DecodeError:
        return None
    return None
