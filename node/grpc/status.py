"""How gRPC tells a caller why its request failed: a status, and google.rpc.ErrorInfo beside it."""

from __future__ import annotations

from typing import Final, TypeAlias

import grpc

from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.refusal_table import MESSAGE_LENGTH_MAX
from quorumlog.proto import error_details

Metadata: TypeAlias = tuple[tuple[str, str | bytes], ...]

_CODES: Final = {code.value[0]: code for code in grpc.StatusCode}


def status_for(refused: Refused, status: int | None = None) -> tuple[grpc.StatusCode, str, Metadata]:
    """Return a failed call's code, message and trailing metadata. `status` replaces the reason's code."""
    reason = refused.reason
    status = status or reason.status
    message = refused.message[:MESSAGE_LENGTH_MAX]
    details = error_details.pack(status, message, reason.value, dict(refused.metadata))
    code = _CODES.get(status, grpc.StatusCode.UNKNOWN)
    return code, message, ((error_details.DETAILS_KEY, details),)
