"""The HTTP status code and the JSON of each refusal.

4xx says that this attempt stored nothing. Every reason that leaves a write's outcome open is 5xx.
"""

from __future__ import annotations

import json
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.result import Refused
from quorumlog.proto.reason import Reason, Status

# A reason's row overrides that of its status. Everything else is 500.
CODES: Final[dict[Reason | int, int]] = {
    Status.INVALID_ARGUMENT: 400,
    Status.UNAUTHENTICATED: 401,
    Status.PERMISSION_DENIED: 403,
    Status.NOT_FOUND: 404,
    Status.FAILED_PRECONDITION: 409,
    Reason.GUARD_FAILED: 409,
    Reason.BATCH_TOO_LARGE: 413,
    Reason.TRANSACTION_TOO_LARGE: 413,
    Status.OUT_OF_RANGE: 416,
    Status.RESOURCE_EXHAUSTED: 429,
    Status.UNIMPLEMENTED: 501,
    Status.UNAVAILABLE: 503,
    Reason.NOT_LEADER: 503,
    Reason.NO_SPACE: 503,
    Status.DEADLINE_EXCEEDED: 504,
}
RETRY_CODES: Final = frozenset((429, 503))  # the same request may succeed soon


class HttpRefusal(Refusal):
    """A request breaks a rule of HTTP that has a status code of its own."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(Reason.BAD_REQUEST, message)
        self.code = code


def invalid(field: str, problem: object) -> Refusal:
    return Refusal(Reason.BAD_REQUEST, f"{field}: {problem}")


def code_of(reason: Reason) -> int:
    return CODES.get(reason) or CODES.get(reason.status, 500)


def error_json(refused: Refused) -> bytes:
    """Return a refusal as one line of JSON."""
    fields = {"reason": refused.reason.value, "message": refused.message, "metadata": dict(refused.metadata)}
    return json.dumps(fields, separators=(",", ":")).encode()
