"""Keeps a call's error true to what happened to its writes.

Most errors tell the caller that its write was not applied. So once a write is proposed or forwarded, it is
*in doubt*, and any error that ends the call becomes OUTCOME_UNKNOWN, even one that nobody has foreseen. Only
the write's own result removes the doubt: Raft's NotProposed, the state machine's Refused, or a response.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.result import OperationResult, Refused
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.proto import entry_pb2
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import NotProposed
from quorumlog.raft.base.proposal import Committed

# Every other reason, also a future one, denies that the write was applied.
_NO_DENIAL: Final = frozenset((Reason.OUTCOME_UNKNOWN, Reason.LOG_FAILED, Reason.ALREADY_DONE))
_CAUSE: Final = "cause"  # metadata of OUTCOME_UNKNOWN: the reason that it replaces


class Writes:
    """Counts the writes of one call that may be applied, and whose results the caller has not received."""

    __slots__ = ("_unsent", "attempts", "stream_id")

    def __init__(self) -> None:
        self.attempts = 0  # that were proposed or forwarded, and not refused
        self.stream_id = ""  # of the produce stream that they belong to, by which a leader knows them
        self._unsent = 0  # responses to a stream's stored requests

    @property
    def in_doubt(self) -> int:
        return self.attempts + self._unsent

    def begin(self) -> None:
        """Note that a write is proposed, or is about to be sent to the leader."""
        self.attempts += 1

    def end(self) -> None:
        """Note that a write was certainly not applied, or that its response is sent."""
        self.attempts -= 1

    def end_all(self) -> None:
        """Note that the caller gets the result of every write so far."""
        self.attempts = 0

    def stored(self, count: int, *, is_rest_in_doubt: bool = False) -> None:
        """Note that the attempts so far have stored `count` requests, each in doubt until `responded`."""
        self.attempts = int(is_rest_in_doubt)
        self._unsent += count

    def responded(self) -> None:
        """Note that the response to a `stored` request is sent."""
        self._unsent -= 1

    async def follow(self, outcome: Awaitable[Committed]) -> Committed:
        """Wait for a proposal. Raises Refusal if the state machine refuses it, or raft.errors."""
        self.attempts += 1
        try:
            committed = await outcome
        except NotProposed:
            self.attempts -= 1
            raise
        if isinstance(committed.result, Refused):
            self.attempts -= 1
            raise Refusal.of(committed.result)
        return committed

    async def propose(
        self,
        raft_group: RaftGroup,
        operation: entry_pb2.Operation,
        timeout_s: float,
        *,
        solo: bool = False,
        owner: str = "",
    ) -> tuple[Committed, OperationResult]:
        """Replicate one operation for this call, as `propose_one` does for the node itself."""
        proposal = proposal_of(raft_group, [operation], solo=solo, owner=owner)
        committed = await self.follow(raft_group.consensus.propose(proposal, timeout_s))
        (result,) = results_of(committed.result)
        return committed, result

    def verdict(self, refused: Refused) -> Refused:
        """Return the error with which the call may end."""
        return in_doubt(refused, "the write may have been applied") if self.in_doubt else refused


def denies(refused: Refused) -> bool:
    """Return whether an error says that the write was not applied."""
    return refused.reason not in _NO_DENIAL


def in_doubt(refused: Refused, why: str) -> Refused:
    """Return OUTCOME_UNKNOWN in place of an error that would deny a write."""
    if not denies(refused):
        return refused
    metadata = (*refused.metadata, (_CAUSE, refused.reason.value))
    return Refused(Reason.OUTCOME_UNKNOWN, f"{why}: {refused.message}", metadata)
