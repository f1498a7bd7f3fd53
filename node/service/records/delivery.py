"""Gets one group of a stream's requests stored, through refusals, a busy leader and leader changes.

The group is routed as a call of its own, because a relayed stream would end with its leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call
from quorumlog.node.requests.outcomes import denies
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.service.records.produce import RecordProduceService
from quorumlog.proto.batch import BatchError
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.pipeline import KEEPS_PLACE
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import StorageError

BUSY_PAUSE_S: Final = 0.5  # each attempt sends the whole group again
_ELECTION_PAUSE_S: Final = 0.05  # the router does most of the waiting for a leader
_LEADER_CHANGES: Final = frozenset(
    (
        *(Reason.NOT_LEADER, Reason.NO_LEADER, Reason.DROPPED, Reason.SHUTTING_DOWN),
        *(Reason.NOT_CONFIRMED, Reason.OUTCOME_UNKNOWN),
    )
)


class Delivery:
    """The admitted requests of a group that are not known to be stored yet."""

    def __init__(
        self, raft_group: RaftGroup, service: RecordProduceService, call: Call, raws: Sequence[bytes]
    ) -> None:
        self._consensus = raft_group.consensus
        self._service = service
        self._call = call
        self._raws = raws
        self._stored = 0  # the position of the next request
        self._doubted = 0  # an earlier attempt may have stored the requests before this position
        self._attempt_size = len(raws)

    @property
    def is_done(self) -> bool:
        return self._stored == len(self._raws)

    @property
    def next_size(self) -> int:
        return len(self._raws[self._stored])

    async def advance(self, deadline: Deadline, is_stopping: Callable[[], bool]) -> list[bytes]:
        """Store some of the next requests, and return their responses. Raises what must end the stream.

        It returns none while the stream waits in the leader's queue for its quota, which has no time limit.
        """
        writes = self._call.writes
        while True:
            raws = self._raws[self._stored : self._stored + self._attempt_size]
            attempts_in_doubt = writes.attempts
            try:
                responses = await self._attempt(raws, deadline)
            except (Refusal, RaftError, StorageError, BatchError) as error:
                refused = refused_for(error)
                if KEEPS_PLACE in dict(refused.metadata):
                    return []
                is_unknown = writes.attempts > attempts_in_doubt or not denies(refused)
                has_time = not (deadline.is_over or is_stopping())
                if not await self._prepare_retry(refused, len(raws), is_unknown, has_time):
                    if refused.reason is Reason.ALREADY_DONE and self._doubted > self._stored + 1:
                        # That reason speaks of one request, and would imply that the others are not stored.
                        problem = "several requests may be stored, but a topic of theirs has been deleted"
                        raise Refusal(Reason.OUTCOME_UNKNOWN, problem) from error
                    raise
            else:
                self._stored += len(responses)
                writes.stored(len(responses), is_rest_in_doubt=self._doubted > self._stored)
                return responses

    async def _prepare_retry(self, refused: Refused, count: int, is_unknown: bool, has_time: bool) -> bool:
        """Return whether a failed attempt of `count` requests is followed by another, once that may begin."""
        if is_unknown:
            self._doubted = max(self._doubted, self._stored + count)
        if refused.reason is Reason.BUSY or refused.reason in _LEADER_CHANGES:
            if not (has_time and await self._may_repeat(refused, is_unknown)):
                return False
            await asyncio.sleep(BUSY_PAUSE_S if refused.reason is Reason.BUSY else _ELECTION_PAUSE_S)
            return True
        # One request is bad, they exceed a limit together, or the leader's release knows no groups.
        self._attempt_size = count // 2
        return count > 1 and not is_unknown

    async def _may_repeat(self, refused: Refused, is_unknown: bool) -> bool:
        if refused.reason is Reason.BUSY and not is_unknown:
            return True
        return self._call.may_forward and await self._service.is_repeatable(self._raws[self._stored])

    async def _attempt(self, raws: Sequence[bytes], deadline: Deadline) -> list[bytes]:
        try:
            return await self._service.submit(raws, self._call)
        except Refusal as refusal:
            may_be_stored = refusal.refused.reason is Reason.OUT_OF_SEQUENCE and self._doubted > self._stored
            if may_be_stored and (responses := await self._recover(deadline)):
                return responses
            raise

    async def _recover(self, deadline: Deadline) -> list[bytes]:
        """Return the responses to the next requests that an earlier attempt has stored."""
        index = await self._consensus.read_index(deadline.left_s)
        try:
            await self._consensus.wait_applied(index, deadline.left_s)
        except TimeoutError:
            raise Refusal(Reason.OUTCOME_UNKNOWN, "this node lags too far to know what was stored") from None
        return await self._service.appender.first_responses(
            self._raws[self._stored : self._doubted], self._call
        )
