"""How gRPC tells a caller why its request failed: a status, and google.rpc.ErrorInfo beside it."""

from __future__ import annotations

from typing import Final, TypeAlias

import grpc

from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.refusal_table import MESSAGE_LENGTH_MAX
from quorumlog.proto import error_details

Metadata: TypeAlias = tuple[tuple[str, str | bytes], ...]

_CODES: Final = {code.value[0]: code for code in grpc.StatusCode}


def status_for(refused: Refused) -> tuple[grpc.StatusCode, str, Metadata]:
    """Return a failed call's status code, message and trailing metadata, which holds google.rpc.ErrorInfo."""
    reason = refused.reason
    message = refused.message[:MESSAGE_LENGTH_MAX]
    details = error_details.pack(reason.status, message, reason.value, dict(refused.metadata))
    code = _CODES.get(reason.status, grpc.StatusCode.UNKNOWN)
    return code, message, ((error_details.DETAILS_KEY, details),)
