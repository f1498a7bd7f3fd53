"""The exception that carries the reason for a refused request to its caller."""

from __future__ import annotations

from quorumlog.node.machine.result import Refused
from quorumlog.proto.reason import Reason


class Refusal(Exception):
    """Raised when the node rejects a request. `refused` has the reason and the message."""

    def __init__(self, reason: Reason, message: str, /, **metadata: object) -> None:
        super().__init__(message)
        details = tuple((name, str(value)) for name, value in metadata.items())
        self.refused = Refused(reason, message, details)

    @classmethod
    def of(cls, refused: Refused) -> Refusal:
        """Return the exception for a Refused result."""
        return cls(refused.reason, refused.message, **dict(refused.metadata))


def shutting_down() -> Refusal:
    return Refusal(Reason.SHUTTING_DOWN, "this node is shutting down; retry on another node")
