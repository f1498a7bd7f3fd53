"""Replicates the acknowledgements and failures of queue jobs, with group commit.

One batch of proposals is in flight at a time, for all queues. Outcomes that arrive meanwhile go into the next
batch. So the busier the queues are, the more jobs share a log entry and its fsync.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from quorumlog.node.machine.group.settled import Failure, Run, Settled, failed_records, lengths_of
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.proto import entry_pb2
from quorumlog.proto.tasks import errors_of, spawn
from quorumlog.raft.base.errors import OutcomeUnknown


class AckTarget(NamedTuple):
    """The queue and partition of a job acknowledgement, and a generation number to detect offset resets."""

    group_id: int
    place: PartitionKey
    granted_at: int

    def settle_runs(self, runs: Iterable[Run]) -> entry_pb2.Settle:
        """Return the log operation that marks the jobs in these offset ranges as completed."""
        topic_id, partition = self.place
        settle = entry_pb2.Settle(
            group_id=self.group_id, topic_id=topic_id, partition=partition, granted_at=self.granted_at
        )
        done = list(runs)
        if done:
            settle.first = done[0][0]
            settle.runs.extend(lengths_of(settle.first, done)[1:])
        return settle


@dataclass(slots=True)
class _AckBatch:
    """Job acknowledgements and failures for one proposal, and a future that resolves when it commits."""

    settled: Settled = field(default_factory=Settled)
    proposed: asyncio.Future[None] = field(default_factory=lambda: asyncio.get_running_loop().create_future())


class AckBatcher:
    """Combines the job acknowledgements and failures of all workers into shared Raft proposals."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._gathered: dict[AckTarget, _AckBatch] = {}
        self._task: asyncio.Task[None] | None = None

    async def settle(
        self, where: AckTarget, runs: Iterable[Run], failed: Iterable[tuple[int, Failure]] = ()
    ) -> None:
        """Replicate these job outcomes, and wait until they are committed. Raises Refusal, raft.errors.

        A record that is reported as both done and failed counts as done.
        """
        gathered = self._gathered.get(where)
        if gathered is None:
            gathered = self._gathered[where] = _AckBatch()
        for run in runs:
            gathered.settled.add(run)
        for offset, failure in failed:
            if not gathered.settled.is_done(offset):
                gathered.settled.failed.setdefault(offset, failure)
        if self._task is None:
            self._begin()
        await asyncio.shield(gathered.proposed)

    async def give_up(
        self, where: AckTarget, runs: Iterable[Run], why: entry_pb2.GivenUp, reason: str
    ) -> None:
        """Remove expired or terminated jobs from the queue, recording why. Raises Refusal, raft.errors."""
        operation = where.settle_runs(runs)
        operation.given_up, operation.reason = why, reason
        await propose_one(self._raft_group, entry_pb2.Operation(settle=operation), PROPOSAL_S)

    def stop(self) -> None:
        """Cancel the replication of job acknowledgements. Waiting callers get OutcomeUnknown."""
        if self._task is not None:
            self._task.cancel()

    def _begin(self) -> None:
        self._task = spawn(self._propose_all())
        self._task.add_done_callback(self._ended)

    async def _propose_all(self) -> None:
        while self._gathered:
            together, self._gathered = self._gathered, {}
            try:
                await errors_of([self._propose(*each) for each in together.items()])
            finally:  # a cancellation may come before a proposal has begun
                _abandon(together.values())

    async def _propose(self, where: AckTarget, gathered: _AckBatch) -> None:
        settle = where.settle_runs(gathered.settled.runs)
        settle.failed.extend(failed_records(gathered.settled.failed.items()))
        try:
            await propose_one(self._raft_group, entry_pb2.Operation(settle=settle), PROPOSAL_S)
        except Exception as error:  # noqa: BLE001 - the callers get it
            _fail(gathered, error)
        else:
            gathered.proposed.set_result(None)

    def _ended(self, task: asyncio.Task[None]) -> None:
        """When the task that replicates job acks ends, restart it if more wait; if cancelled, fail them."""
        self._task = None
        if not task.cancelled() and self._gathered:  # it arrived after the last check
            self._begin()
            return
        left, self._gathered = self._gathered, {}
        _abandon(left.values())


def _abandon(batches: Iterable[_AckBatch]) -> None:
    """Fail the batches that have no outcome yet."""
    for gathered in batches:
        if not gathered.proposed.done():
            _fail(gathered, OutcomeUnknown("this node is no longer the leader"))


def _fail(gathered: _AckBatch, error: Exception) -> None:
    """Raise an error in all callers that wait for this batch of job acknowledgements to commit."""
    gathered.proposed.set_exception(error)
    gathered.proposed.exception()  # mark it as retrieved, in case no one is waiting
