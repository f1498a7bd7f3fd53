"""Runs the handlers of AsyncClient.process() for one batch of input records, and commits their results.

Handlers may finish out of order, so in each partition a transaction commits results and offsets only up to
the first unfinished record. Results after that record wait for a later transaction. If processing stops
first, they are discarded and their input records are redelivered.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final, Protocol, TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import INT64_MAX
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.handler_thread import GRACE_S
from quorumlog.client.base.records import Record
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.transaction.content import Content
from quorumlog.client.transaction.key_order import KeyOrder
from quorumlog.client.transaction.processor import STEP_BYTES, AsyncProcessor, fences_of
from quorumlog.proto.tasks import spawn

log = logging.getLogger("quorumlog.client")

STEP_S: Final = 1.0  # between two commits: about this much work is repeated after a crash
_LOOK_S: Final = 0.01  # between two checks for due work, so that fast handlers do not each pay for one
_THREAD_LOOK_S: Final = 0.05  # the same for threads: they leave the loop free, and each check wakes them all
_LAST_STEP_S: Final = 5.0  # for the commit at a shutdown
_REFUSALS: Final = errors.InvalidRequest, errors.PermissionDenied, errors.EncodingFailed


@dataclass(slots=True, eq=False)  # not frozen: that is slow to make, and there is one for each record
class Outcome:
    """The output to write for one input record: its handler's results, or its dead letter."""

    content: Content
    attempts: int
    reason: str = ""  # of a dead letter
    has_record: bool = False  # it is a dead letter with the record's content


_WRITTEN: Final = Outcome(Content(), 0)

# The records that a worker may handle without returning to the event loop, each with its position.
Stretch: TypeAlias = Iterator[tuple[int, Record[Any, Any]]]
Finish: TypeAlias = Callable[[int, Outcome], None]  # takes the output for the record at a position


class Work(Protocol):
    """The interface for handling input records, and for replacing output that the cluster rejects."""

    stays_in_thread: bool  # a handler's thread takes one record of a stretch after the other

    async def handle(self, stretch: Stretch, finish: Finish, is_over: Callable[[], bool]) -> None:
        """Run the handler, with retries, on one or more records of `stretch`, one after the other.

        Each record that is taken is passed to `finish`, unless `is_over()` says to stop. Any thread may take
        and finish records.
        """

    def refused(self, record: Record[Any, Any], outcome: Outcome, error: QuorumlogError) -> Outcome:
        """Return a dead letter for a record whose handler's output the cluster rejected, or raise `error`."""


class BatchRun:
    """Handles one batch of input records, and commits the finished ones in a series of transactions.

    - Results are written only for records beyond the group's committed offsets. A commit with an unknown
      outcome is resolved before the next one, so nothing is written twice.
    - No handler starts during a commit, because a handler that blocks the event loop would delay the commit.
    - Before run() returns, the consumer is rewound to the first uncommitted record.
    - Handlers' threads run only _stretch() and _finish(), so a record may finish at any point of a commit.
    """

    def __init__(
        self, processor: AsyncProcessor[Any, Any], records: Sequence[Record[Any, Any]], work: Work
    ) -> None:
        consumer = processor._consumer
        assert consumer._membership is not None, "the processor must join its group before handling records"
        self._processor = processor
        self._membership = consumer._membership
        self._group = consumer._group
        self._records = records
        self._work = work
        self._fences = fences_of(records)
        self._ends = self._group.positions_in(self._fences)  # including offsets that have no record
        self._outcomes: list[Outcome | None] = [None] * len(records)
        self._workers: list[asyncio.Task[None]] = []
        self._committing = asyncio.Lock()
        self._due_s = time.monotonic() + STEP_S  # the next commit
        self._look_s = 0.0  # when a worker looks next whether a commit or a heartbeat is due
        self._size = 0  # bytes of the outcomes since the last commit
        self._is_over = False  # no further handler starts
        self._failure: BaseException | None = None  # that ends process()
        self._stopping: asyncio.Task[None] | None = None

    async def run(self, concurrency: int) -> None:
        """Handle and commit the batch, `concurrency` records at a time. A rebalance ends it early."""
        consumer = self._processor._consumer
        count = min(concurrency, len(self._records))
        order = KeyOrder(self._records, count)
        self._workers = [spawn(self._work_off(order.positions())) for _ in range(count)]
        consumer._before_end = self._stop
        try:
            running = set(self._workers)
            while running:
                _, running = await asyncio.wait(running, timeout=STEP_S, return_when=asyncio.FIRST_COMPLETED)
                if self._failure is not None:
                    raise self._failure
                if self._stopping is None and (not running or time.monotonic() >= self._due_s):
                    await self._commit()
                if self._stopping is not None:
                    raise errors.ClientClosed("the consumer is closed")
                consumer._check_open()
        except GeneratorExit:  # the event loop is gone
            raise
        except BaseException:
            await self._stop()
            raise
        finally:
            consumer._before_end = None
            for task in filter(None, (*self._workers, self._stopping)):
                task.cancel()
        self._group.rewind(self._fences)

    # Handling.

    async def _work_off(self, positions: Iterator[int]) -> None:
        """Handle the records at these positions, and between them let heartbeats and commits run."""
        try:
            for position in positions:
                if not self._is_over and self._is_look_due():
                    await self._membership.turn()
                    await self._commit(if_due=True)
                    self._look_s = time.monotonic() + (
                        _THREAD_LOOK_S if self._work.stays_in_thread else _LOOK_S
                    )
                if not self._is_over:
                    stretch = self._stretch(chain([position], positions))
                    await self._work.handle(stretch, self._finish, self._has_ended)
                if self._is_over:  # the record may be unfinished, so its successor must not be released
                    return
        except asyncio.CancelledError:
            self._is_over = True  # the records of its key must not be overtaken
            raise
        except BaseException as error:  # noqa: BLE001 - SystemExit in a task of its own would end the loop
            self._is_over, self._failure = True, self._failure or error

    def _stretch(self, positions: Iterator[int]) -> Stretch:
        for position in positions:
            yield position, self._records[position]
            if self._is_over or self._is_look_due():
                return

    def _is_look_due(self) -> bool:
        return time.monotonic() >= self._look_s or self._size > STEP_BYTES

    def _finish(self, position: int, outcome: Outcome) -> None:
        self._outcomes[position] = outcome
        self._size += outcome.content.size

    def _has_ended(self) -> bool:
        return self._is_over

    async def _stop(self) -> None:
        """Stop handling new records, and spend a limited time committing the output of finished ones."""
        self._is_over = True
        self._stopping = self._stopping or spawn(self._last_step())
        await asyncio.wait([self._stopping])

    async def _last_step(self) -> None:
        await asyncio.wait(self._workers, timeout=GRACE_S)
        try:
            async with asyncio.timeout(_LAST_STEP_S):
                await self._commit()
        except (QuorumlogError, TimeoutError) as error:
            log.warning(
                "the processor's final commit was not confirmed, so its input records may be redelivered: %r",
                error,
            )

    # Committing.

    async def _commit(self, *, if_due: bool = False) -> None:
        """Commit the output of finished records; with `if_due`, only after enough time or output bytes."""
        async with self._committing:
            if if_due and self._size <= STEP_BYTES and time.monotonic() < self._due_s:
                return
            self._look_s = 0.0  # workers wait for the lock
            try:
                await self._write_finished()
            except errors.GroupFenced as error:
                log.info(
                    "reprocessing the uncommitted part of a batch of %d records: %s",
                    len(self._records),
                    error,
                )
                self._is_over = True
            self._is_over = self._is_over or not self._group.may_keep(self._fences)
            self._due_s, self._size = time.monotonic() + STEP_S, 0

    async def _write_finished(self) -> None:
        """Commit the finished records, in as many transactions as needed.

        A rejected transaction is halved until it succeeds or the offending record is isolated.
        """
        count = len(self._records)
        suspect: Outcome | None = None
        while True:
            step: list[tuple[int, Outcome]] = []
            try:
                await self._group.settle()
                step, offsets = self._next_step(count)
                if not step:
                    return
                await self._write(step, offsets)
                count *= 2
            except (errors.OutcomeUnknown, errors.Unavailable) as error:
                await self._processor._pause(error)
            except _REFUSALS as error:
                if not step:
                    raise
                count = max(1, len(step) // 2)
                if len(step) == 1:
                    self._blame(*step[0], error if suspect is step[0][1] else None)
                    suspect = step[0][1]

    def _blame(self, position: int, outcome: Outcome, error: QuorumlogError | None) -> None:
        """Handle the cluster's rejection of the output for the input record at index `position`.

        With an `error`, the output is replaced by a dead letter. With None, the output is kept for a retry,
        and the cached metadata of its topics is discarded.
        """
        if error is None:
            for topic in outcome.content.topics:
                self._processor._consumer._forget_topic(topic)
            return
        self._outcomes[position] = None  # if the next line raises, the last step stops before this record
        self._outcomes[position] = self._work.refused(self._records[position], outcome, error)

    def _next_step(self, count: int) -> tuple[list[tuple[int, Outcome]], dict[TopicPartition, int]]:
        """Select up to `count` finished records for the next transaction, and the offsets to commit."""
        committed: dict[Any, int] = self._group.committed_under(self._fences)  # by plain pairs, too
        step: list[tuple[int, Outcome]] = []
        advanced: set[tuple[str, int]] = set()
        stops: dict[tuple[str, int], int] = {}  # the first offset that is left for a later step
        size = 0
        for position, (record, outcome) in enumerate(zip(self._records, self._outcomes, strict=True)):
            partition = record[:2]
            if record.offset < committed.get(partition, INT64_MAX):
                continue
            if outcome is None or len(step) == count or (step and size + outcome.content.size > STEP_BYTES):
                stops[partition] = record.offset
                del committed[partition]
            else:
                size += outcome.content.size
                step.append((position, outcome))
                advanced.add(partition)
        return step, {each: stops.get(each, end) for each, end in self._ends.items() if each in advanced}

    async def _write(self, step: Sequence[tuple[int, Outcome]], offsets: dict[TopicPartition, int]) -> None:
        transaction = self._processor._new_transaction()
        transaction._offsets = offsets
        for _, outcome in step:
            transaction._content.extend(outcome.content)
        await self._processor._write(transaction, [self._records[position] for position, _ in step])
        for position, _ in step:
            self._outcomes[position] = _WRITTEN  # frees the results
