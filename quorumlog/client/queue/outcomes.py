"""Reports acknowledged and rejected jobs to the leader.

One message is in flight at a time, and later reports are batched into the next. If the stream breaks before
the response arrives, the message is resent after reconnecting; applying it twice is harmless.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final, NamedTuple

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.outcomes import in_doubt, may_be_applied
from quorumlog.client.connection.link import refusal
from quorumlog.proto import service_pb2
from quorumlog.proto.tasks import ClientDuty, Supervised, supervise

_AGAIN_S: Final = 0.2  # the delay after a transient failure
_TOGETHER_MAX: Final = 1_000

pb = service_pb2


class JobPlace(NamedTuple):
    """Identifies a queue's partition. `granted_at` changes whenever the partition's offsets are reset."""

    topic_id: int
    partition: int
    granted_at: int


class Failed(NamedTuple):
    """A failed attempt at a job: its reason, and whether and when to retry the job."""

    attempt: int
    delay_ms: int | None
    reason: str
    final: bool = False
    expired: bool = False


class Answer(NamedTuple):
    """The leader's response to a message with job results."""

    refused: frozenset[JobPlace]  # their offsets were reset
    ignored: frozenset[tuple[JobPlace, int]]  # rejections that came too late
    withholds: bool  # a limit or a fault holds back jobs that were asked for


@dataclass(slots=True, eq=False)
class _Message:
    """Job results to send to the leader."""

    since_s: float
    done: dict[JobPlace, set[int]] = field(default_factory=dict)
    failed: dict[JobPlace, dict[int, Failed]] = field(default_factory=dict)
    begun: dict[JobPlace, set[int]] = field(default_factory=dict)
    answered: asyncio.Future[Answer] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )

    hand_out: bool = False
    is_ambiguous: bool = False  # an attempt is in flight, or may have been applied
    size: int = 0

    def places(self) -> list[JobPlace]:
        """Return the partitions that these job results refer to, in their order in the encoded message."""
        return list(dict.fromkeys((*self.done, *self.failed, *self.begun)))

    def to_wire(self, number: int) -> service_pb2.MemberMessage:
        """Encode this batch of job results as a protobuf message with the given request number."""
        settle = pb.MemberSettle(number=number, hand_out=self.hand_out)
        for place in self.places():
            jobs = settle.jobs.add(**place._asdict(), begun=sorted(self.begun.get(place, ())))
            offsets = sorted(self.done.get(place, ()))
            if offsets:
                jobs.first = offsets[0]
                jobs.runs.extend(_runs(offsets))
            for offset, each in self.failed.get(place, {}).items():
                jobs.failed.add(offset=offset, **each._asdict())
        return pb.MemberMessage(settle=settle)


class Outcomes:
    """Sends a worker's job acknowledgements and rejections to the leader, in batches."""

    def __init__(
        self, send: Callable[[service_pb2.MemberMessage], Awaitable[None]], timeout_s: float
    ) -> None:
        """Prepare to report job results through `send`, retrying each report for up to `timeout_s`."""
        self._send_message = send
        self._timeout_s = timeout_s
        self._is_over = False
        self._gathered: _Message | None = None
        self._sent: _Message | None = None  # awaits its response
        self._heard: asyncio.Future[service_pb2.MemberSettled] | None = None
        self._number = 0
        self._task: Supervised | None = None

    async def report(self, place: JobPlace, offset: int, failed: Failed | None = None) -> bool:
        """Send a job's success or failure to the leader, and wait for the commit. Raises OutcomeUnknown.

        Returns False if the queue's offsets were reset, or if a rejection came too late.
        """
        answer = await asyncio.shield(self.add(place, offset, failed))
        return place not in answer.refused and (failed is None or (place, offset) not in answer.ignored)

    def add(self, place: JobPlace, offset: int, failed: Failed | None = None) -> asyncio.Future[Answer]:
        """Queue a job's acknowledgement, or its rejection if `failed` is set, for sending to the leader."""
        gathered = self._gather()
        if failed is None:
            gathered.done.setdefault(place, set()).add(offset)
        else:
            gathered.failed.setdefault(place, {})[offset] = failed
        return gathered.answered

    async def announce(self, place: JobPlace, offset: int) -> None:
        """Tell the leader that work on a job begins, and wait for its response. Raises OutcomeUnknown."""
        gathered = self._gather()
        gathered.begun.setdefault(place, set()).add(offset)
        await asyncio.shield(gathered.answered)

    def ask_for_jobs(self) -> asyncio.Future[Answer]:
        """Request jobs. The returned future completes once the leader has sent those that are ready."""
        gathered = self._gather()
        gathered.hand_out = True
        return gathered.answered

    async def flush(self) -> None:
        """Wait until all queued outcomes are reported."""
        while self._task is not None:
            await asyncio.wait([self._task.task])

    def answered(self, answer: service_pb2.MemberSettled) -> None:
        """Pass the leader's response to the task that is reporting job results, unless it is outdated."""
        if self._heard is not None and not self._heard.done() and answer.number == self._number:
            self._heard.set_result(answer)

    def disconnected(self) -> None:
        """Stop waiting for the leader to confirm job results, because the stream to it has ended."""
        if self._heard is not None and not self._heard.done():
            self._heard.set_exception(errors.Unavailable("the connection to the leader was lost"))
            self._heard.exception()  # it may be that nothing was sent yet

    def end(self) -> None:
        """Stop reporting job results, because the worker's group membership has ended."""
        self._is_over = True
        if self._task is not None:
            self._task.cancel()

    def _gather(self) -> _Message:
        """Return the unsent message that is collecting job results, and make sure that it will be sent."""
        if self._is_over:
            message = _Message(time.monotonic())
            _leave_unknown(message)
            return message
        if self._gathered is None:
            self._gathered = _Message(time.monotonic())
        self._gathered.size += 1
        if self._task is None:
            self._begin()
        return self._gathered

    def _begin(self) -> None:
        self._task = supervise(ClientDuty.JOB_OUTCOMES, self._send(), self._failed)
        self._task.task.add_done_callback(self._ended)

    async def _send(self) -> None:
        """Send batches of job results to the leader, one at a time, until none is left."""
        while (message := self._gathered) is not None:
            size = 0
            # Handlers that resume together tend to finish together.
            while size < message.size <= _TOGETHER_MAX:
                size = message.size
                await asyncio.sleep(0)
            self._gathered, self._sent = None, message
            await self._deliver(message)

    def _failed(self, error: BaseException) -> None:
        if isinstance(error, Exception):
            logging.getLogger("quorumlog.client").error("failed to send the outcomes of jobs", exc_info=error)

    def _ended(self, task: asyncio.Task[None]) -> None:
        """Restart the sending task if more job results wait. If it has failed, fail the unsent ones."""
        self._task = None
        if (
            not (task.cancelled() or task.exception()) and self._gathered is not None
        ):  # it came after the last look
            self._begin()
            return
        left, self._sent, self._gathered = (self._sent, self._gathered), None, None
        for message in left:
            if message is not None and not message.answered.done():
                _leave_unknown(
                    message, "the queue was closed" if task.cancelled() else repr(task.exception())
                )

    async def _deliver(self, message: _Message) -> None:
        """Send job results to the leader, retrying until success, a permanent error or a timeout."""
        places = message.places()
        while True:
            self._number += 1
            self._heard = asyncio.get_running_loop().create_future()
            was_ambiguous, message.is_ambiguous = message.is_ambiguous, True
            try:
                await self._send_message(message.to_wire(self._number))
                answer = await self._heard
                if answer.HasField("failure"):
                    failure = answer.failure
                    raise refusal(failure.reason, failure.message, failure.metadata)
            except QuorumlogError as error:
                message.is_ambiguous = was_ambiguous or may_be_applied(error)
                if error.retriable or error.outcome_unknown:
                    if time.monotonic() > message.since_s + self._timeout_s:
                        _leave_unknown(message, str(error))
                        return
                    await asyncio.sleep(_AGAIN_S)
                    continue
                message.answered.set_exception(in_doubt(error) if message.is_ambiguous else error)
                message.answered.exception()
                return
            refused = frozenset(places[position] for position in answer.refused)
            ignored = frozenset(
                (JobPlace(each.topic_id, each.partition, each.granted_at), each.first)
                for each in answer.ignored
            )
            message.answered.set_result(Answer(refused, ignored, answer.withholds))
            return


def _leave_unknown(message: _Message, why: str = "the queue was closed") -> None:
    problem = f"could not report the job's outcome to the leader ({why}); the job may be redelivered"
    error = errors.OutcomeUnknown(problem)  # the class that callers of ack() catch, even if nothing was sent
    error.outcome_unknown = message.is_ambiguous
    message.answered.set_exception(error)
    message.answered.exception()  # mark it retrieved: nobody may be waiting


def _runs(offsets: Sequence[int]) -> list[int]:
    """Run-length encode ascending offsets as alternating counts of present and absent ones."""
    lengths: list[int] = []
    end = offsets[0]
    for _, group in groupby(enumerate(offsets), lambda each: each[1] - each[0]):
        run = [offset for _, offset in group]
        if lengths:
            lengths.append(run[0] - end)
        lengths.append(len(run))
        end = run[-1] + 1
    return lengths
