"""Consumers of a queue, which die, sleep, fail and come back late, and what the queue may rely on.

Q1   a record is done only if a consumer said so, or if it is in the dead letters       QueueHistory
Q2   no record is tried more often than the queue allows                                QueueWorkers
Q4   results that are written together with the end of a record are there once          History.sent
Q6   a dead letter is there once, with its bytes                                        QueueHistory
Q9   a delayed job comes at its time or later, and ends                                 TrueTime
Q10  what was given out before a seek settles nothing after it                          QueueHistory
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from quorumlog.client.base.errors import AlreadyDone, QuorumlogError
from quorumlog.client.queue.job import AsyncJob
from quorumlog.client.queue.queue import AsyncQueue
from quorumlog.node.machine.group.settled import runs_of
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.proto import entry_pb2
from tests.explore.simulation.groups import GroupHistory, Workers
from tests.explore.simulation.program import Program

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

QUEUE = "jobs"
DEAD = "dead"  # the topic of its dead letters
MAX_ATTEMPTS = 3
_HANDLER_TIMEOUT_MS = 2_000


class QueueWorkers(Workers):
    """Some processes that share a topic record by record."""

    group = QUEUE

    def __init__(self, cluster: Cluster, topic: str, partitions: int, count: int, pause_s: float) -> None:
        super().__init__(cluster, topic, partitions, count, pause_s)
        scheduler = Program(cluster, "scheduler")
        scheduler.loop.spawn(self._schedule(scheduler))

    @property
    def done(self) -> bool:
        """Is every record done, or among the dead letters?"""
        return self.lag == 0

    @property
    def lag(self) -> int:
        """See Workers. Jobs that were sent for later count."""
        now, later = super().lag, self._queue_history.delayed_lag(self._cluster)
        return now + later if min(now, later) >= 0 else -1

    async def _schedule(self, program: Program) -> None:
        """Send jobs for later, and give each attempt little time."""
        queue: AsyncQueue[bytes, bytes] = program.client.queue(
            self._topic, group=QUEUE, max_attempts=MAX_ATTEMPTS, dead_letters=DEAD
        )
        for number in range(1_000):
            await asyncio.sleep(program.random.expovariate(1.0))
            if not self._is_working:
                return
            delay_s = program.random.choice((0.5, 1.0, 3.0, 10.0))
            value = b"@%d/%d" % (number, delay_s * 1000)
            self._cluster.history.sends(value)
            with contextlib.suppress(QuorumlogError):
                await queue.send(value, delay=f"{delay_s}s")
                if not number:
                    await program.client.configure_group(QUEUE, handler_timeout_ms=_HANDLER_TIMEOUT_MS)

    async def _work(self, program: Program) -> None:
        while True:
            queue: AsyncQueue[bytes, bytes] = program.client.queue(
                self._topic,
                group=QUEUE,
                concurrency=program.random.choice((1, 3)),
                session_timeout_ms=4_000,
                max_attempts=MAX_ATTEMPTS,
                dead_letters=DEAD,
            )
            try:
                async with queue:
                    async for job in queue:
                        await self._do(program, job)
            except (QuorumlogError, _Accident) as error:
                self._cluster.trace(f"{program.name}: {error!r}")
                await asyncio.sleep(0.2)

    async def _do(self, program: Program, job: AsyncJob[bytes, bytes]) -> None:
        draw = program.random
        value = job.value or b""
        if value.startswith(b"@"):
            self._cluster.true_time.delivered(value, int(value.rpartition(b"/")[2]) / 1000)
        if job.attempt > MAX_ATTEMPTS:
            self._cluster.fail(f"{program.name}: {job!r}: at most {MAX_ATTEMPTS}")
        if self._is_working:
            await asyncio.sleep(draw.choice((0.0, 0.0, 0.01, 0.3)))
        chance = draw.random()
        if chance < 0.05:
            await job.nack(delay="0.5s")
        elif chance < 0.07:
            await job.term("it can never work")
        elif chance < 0.08:
            raise _Accident
        elif chance < 0.3:
            await self._write_result(program, job)
        else:
            self._queue_history.acknowledges(job)
            await job.ack()

    async def _write_result(self, program: Program, job: AsyncJob[bytes, bytes]) -> None:
        record, place = job.record, job._place
        value = b"~%d/%d/%d/%d;" % (place.topic_id, record.partition, record.offset, place.granted_at)
        self._cluster.history.sends(value)
        self._queue_history.acknowledges(job)
        if self._is_working and program.random.random() < 0.1:  # another consumer gets it meanwhile
            await asyncio.sleep(1.5 * _HANDLER_TIMEOUT_MS / 1000)
        for _ in range(1 if record.offset % 4 else 2):  # again, as a second holder of the job would
            with contextlib.suppress(AlreadyDone):
                async with program.client.transaction() as transaction:
                    transaction.send("results", value)
                    transaction.ack(job)

    @property
    def _queue_history(self) -> QueueHistory:
        assert isinstance(self._history, QueueHistory)
        return self._history


class _Accident(Exception):
    """A handler has a bug."""


class QueueHistory(GroupHistory):
    """Compares what the log settles with what consumers said."""

    def __init__(self, name: str, fail: Callable[[str], None]) -> None:
        super().__init__(name, fail)
        self.settles = 0
        self.dead = 0
        self.scheduled = 0
        self._acknowledged: set[tuple[int, int, int, int]] = set()  # topic id, partition, grant, offset
        self._seeks: dict[tuple[int, int], int] = {}  # topic id and partition: raft index of the last one
        self._ended: set[tuple[int, int, int, int]] = set()

    def acknowledges(self, job: AsyncJob[bytes, bytes]) -> None:
        """A consumer says, now or never, that it has done a record."""
        self._acknowledged.add((*job._place, job.record.offset))

    def sought(self, seek: entry_pb2.SeekGroup, names: dict[int, str], index: int) -> None:
        """See GroupHistory."""
        for each in seek.topics:
            self._seeks |= {(each.topic_id, partition): index for partition in each.partitions}

    def delayed(self, values: list[bytes]) -> None:
        """The leader has written these records of timers."""
        self.scheduled += len(values)

    def delayed_lag(self, cluster: Cluster) -> int:
        """Return how many of them are not done, by the leader's state; -1: not known."""
        leader = cluster.leader
        group = leader.machine.groups.named(self.name) if leader is not None else None
        if leader is None or group is None:
            return -1
        timers = [each.timers for each in group.topics.values() if each.timers is not None]
        return sum(waiting.ready + waiting.delayed for each in timers for waiting in each.waiting.values())

    def settled(
        self, settle: entry_pb2.Settle, values: list[bytes], start: int, copied: list[bytes], index: int
    ) -> None:
        """An entry has this, and it was accepted. `values` and `start` are the partition's.

        `copied`: dead letters. A worker also settles jobs that retention deleted on their way to it.
        """
        self.settles += 1
        where = settle.topic_id, settle.partition, settle.granted_at
        if settle.granted_at >> STAMP_BITS < self._seeks.get(where[:2], 0):
            self._fail(f"entry {index}: {where} was given out before the last seek")
        for first, end in runs_of(settle.first, settle.runs):
            for offset in range(first, end):
                key = (*where, offset)
                is_moved = copied == [values[offset]]
                if offset >= start and not (settle.given_up or is_moved or key in self._acknowledged):
                    self._fail(f"entry {index}: {key} is done, and no consumer has done it")
                if settle.given_up == entry_pb2.DEAD:
                    self.dead += 1
                    if key in self._ended or copied != [values[offset]]:
                        self._fail(f"entry {index}: {key} has the dead letters {copied}")
                    self._ended.add(key)
