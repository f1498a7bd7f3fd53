"""The exception that carries the reason for a refused request to its caller."""

from __future__ import annotations

from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.result import Refused
from quorumlog.proto.features import Feature, upgrade_advice
from quorumlog.proto.reason import Reason
from quorumlog.proto.release import why_too_old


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


def check_release(release: str) -> None:
    """Raise Refusal if a client names a release that is too old. Most clients name none."""
    if release and (problem := why_too_old("the client", release)):
        raise Refusal(Reason.UNSUPPORTED, problem)


def shutting_down() -> Refusal:
    return Refusal(Reason.SHUTTING_DOWN, "this node is shutting down; retry on another node")


def require(machine: LogMachine, feature: Feature, what: str) -> None:
    """Refuse `what`, with the advice to upgrade, if the log's feature level lacks the feature."""
    if 0 < machine.feature_level < feature.level:
        raise Refusal(Reason.UNSUPPORTED, upgrade_advice(what, feature.level, machine.feature_level))
