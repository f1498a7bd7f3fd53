"""The exception that carries the reason for a refused request to its caller."""

from __future__ import annotations

from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.result import Refused
from quorumlog.proto.features import Feature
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


def require(machine: LogMachine, feature: Feature, what: str) -> None:
    """Refuse `what`, with the advice to upgrade, if the log's feature level lacks the feature."""
    if advice := feature.why_missing(machine.feature_level, what):
        raise Refusal(Reason.UNSUPPORTED, advice)
