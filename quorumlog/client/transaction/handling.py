"""Runs a process() handler for each record of a group, and commits its results with the offsets."""

from __future__ import annotations

import asyncio
import inspect
import logging
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from quorumlog.client.base.arguments import HeadersArgument, Timestamp, callback, topic_name, whole_number
from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.errors import EncodingFailed, QuorumlogError, RecordTooLarge
from quorumlog.client.base.handler_thread import HandlerThread, outcome_of
from quorumlog.client.base.off_loop import awaited_off_loop
from quorumlog.client.base.records import Record
from quorumlog.client.base.retries import Backoff
from quorumlog.client.connection.link import being_cancelled
from quorumlog.client.transaction.batch_run import BatchRun, Finish, Outcome, Stretch
from quorumlog.client.transaction.commit import TransactionOptions
from quorumlog.client.transaction.content import Content
from quorumlog.client.transaction.processor import AsyncProcessor
from quorumlog.proto.dead_letters import OLD_NAMES, UNREAD_HEADER, dead_letter_headers

log = logging.getLogger("quorumlog.client")

_PAUSE: Final = Backoff(first_s=0.2, most_s=10.0)  # between the attempts at one record
_REASON_LENGTH_MAX: Final = 1_000  # characters in the header of a dead letter
# Fast handlers get larger batches, because each batch costs a transaction and wakes every thread.
_BATCH_S: Final = 0.25
_BATCH_RECORDS_MAX: Final = 8_000
_PLAIN: Final = TransactionOptions()
_AnyRecord = Record[Any, Any]
# Makes the span of an attempt at a record.
_Processing: TypeAlias = Callable[[_AnyRecord, int], AbstractContextManager[None]]


class Results:
    """Collects the output of a process() handler for one record. A failed attempt's output is discarded."""

    def __init__(self) -> None:
        self._content = Content()

    def send(
        self,
        topic: str,
        value: bytes | None = None,
        key: bytes | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
    ) -> None:
        """Add a record that is committed atomically with the offset of the input record.

        Raises WrongType, InvalidRequest, RecordTooLarge or TransactionTooLarge.
        """
        now_ms = time.time_ns() // 1_000_000
        self._content.add(
            topic_name(topic), *_PLAIN.checked(value, key, headers, partition, timestamp_ms, now_ms)
        )


class Handler(Protocol):
    """The user's handler. A coroutine function runs on the event loop, and a plain function in a thread."""

    def __call__(self, record: _AnyRecord, results: Results, /) -> Any:
        """Process one input record, and send any output records through `results`."""


@dataclass(frozen=True, slots=True)
class Handling:
    """The handler and options of a process() call. Raises InvalidRequest, WrongType."""

    handler: Handler
    concurrency: int = 1
    attempts: int = 3
    dead_letters: str | None = None

    def __post_init__(self) -> None:
        callback("handler", self.handler)
        whole_number("concurrency", self.concurrency, 1, 10_000)
        whole_number("attempts", self.attempts, 1, 1_000)
        if self.dead_letters is not None:
            topic_name(self.dead_letters)

    async def run(self, processor: AsyncProcessor[Any, Any], random: Callable[[], float]) -> None:
        """Run the handler on input records and commit its output, until cancelled or the idle timeout."""
        calls = _Calls(self, processor, random)
        usual_count = processor.max_records
        try:
            while records := await processor._next_records():
                began_s = time.monotonic()
                await BatchRun(processor, records, calls).run(self.concurrency)
                paced_count = int(len(records) * _BATCH_S / max(time.monotonic() - began_s, 1e-6))
                processor.max_records = max(usual_count, min(paced_count, _BATCH_RECORDS_MAX))
        finally:
            for thread in calls.threads:
                thread.stop()


class _Begun(NamedTuple):
    """A first attempt that the event loop must complete: the handler raised, or returned an awaitable."""

    position: int
    record: _AnyRecord
    results: Results
    returned: Any
    error: BaseException | None


class _Calls:
    """Calls the application's process() handler for each record, with retries and dead letters."""

    def __init__(
        self, how: Handling, processor: AsyncProcessor[Any, Any], random: Callable[[], float]
    ) -> None:
        self.threads: list[HandlerThread] = []  # as many as there were concurrent calls
        self._idle: list[HandlerThread] = []
        self._how = how
        self._group = processor._consumer._group.options.group
        self._random = random
        self._processing = _spans_of(processor)
        is_async = inspect.iscoroutinefunction
        is_awaited = is_async(how.handler) or is_async(type(how.handler).__call__)
        awaited = self._call_off_loop if this_thread.is_shared_loop else how.handler
        self._call: Handler = awaited if is_awaited else self._call_in_thread
        # Waking a thread costs more than a fast handler. A span must begin and end on the event loop, though.
        self.stays_in_thread = not is_awaited and self._processing is None

    async def handle(self, stretch: Stretch, finish: Finish, is_over: Callable[[], bool]) -> None:
        if self.stays_in_thread:
            begun: _Begun | None = await _completed(*await self._in_thread(self._begin_each, stretch, finish))
            if begun is not None and (outcome := await self._attempts(begun.record, is_over, begun)):
                finish(begun.position, outcome)
            return
        for position, record in stretch:
            if outcome := await self._attempts(record, is_over):
                finish(position, outcome)

    def _begin_each(self, stretch: Stretch, finish: Finish) -> _Begun | None:
        """In a handler's thread, make the first attempt at each record, until one needs the event loop."""
        for position, record in stretch:
            results = Results()
            # Each call has its own context, so that one record's variables do not reach the next.
            returned, error = outcome_of(copy_context().run, self._how.handler, record, results)
            if error is not None or (returned is not None and inspect.isawaitable(returned)):
                return _Begun(position, record, results, returned, error)
            finish(position, Outcome(results._content, 1))
        return None

    async def _attempts(
        self, record: _AnyRecord, is_over: Callable[[], bool], begun: _Begun | None = None
    ) -> Outcome | None:
        """Run a record's handler, with retries. Return its output, or None if `is_over()` says to stop."""
        attempts = self._how.attempts
        for attempt in range(1, attempts + 1):
            results = Results()
            try:
                if begun is not None and attempt == 1:
                    results = begun.results
                    await _completed(begun.returned, begun.error)
                elif self._processing is None:
                    await self._call(record, results)
                else:
                    with self._processing(record, attempt):
                        await self._call(record, results)
            except (Exception, asyncio.CancelledError) as error:
                if being_cancelled():
                    raise
                log.warning("%s: attempt %d of %d failed: %r", _place(record), attempt, attempts, error)
                if attempt == attempts:
                    return self._failed(record, attempt, error)
                await asyncio.sleep(_PAUSE.pause_s(attempt, self._random))
                if is_over():
                    break
            else:
                return Outcome(results._content, attempt)
        return None

    def refused(self, record: _AnyRecord, outcome: Outcome, error: QuorumlogError) -> Outcome:
        topic = self._how.dead_letters
        what = "its dead letter" if outcome.reason else "its results"
        problem = f"{_place(record)}: {what} cannot be written: {error.message}"
        if topic is not None and not outcome.reason:
            log.warning("%s: sending the record to the dead-letter topic %s", problem, topic)
            return self._dead(topic, record, outcome.attempts, repr(error))
        if topic is not None and outcome.has_record and isinstance(error, RecordTooLarge | EncodingFailed):
            log.warning("%s: writing a dead letter with the record's location but not its content", problem)
            return self._dead(topic, record, outcome.attempts, outcome.reason, unread=error.message)
        error.message, error.args = problem, (problem,)
        raise error

    def _failed(self, record: _AnyRecord, attempts: int, error: BaseException) -> Outcome:
        """Return the dead letter for a record whose last attempt has failed, or raise its error."""
        if self._how.dead_letters is not None:
            return self._dead(self._how.dead_letters, record, attempts, repr(error))
        if not isinstance(error, Exception):  # else the call would seem to be cancelled
            raise QuorumlogError(
                f"{_place(record)}: an operation that the handler awaited was cancelled"
            ) from error
        error.add_note(f"while handling {_place(record)}")
        raise error

    def _dead(self, topic: str, record: _AnyRecord, attempts: int, reason: str, unread: str = "") -> Outcome:
        """Build a record's dead letter, without key and value if `unread` gives a reason to omit them."""
        about = dead_letter_headers(
            group=self._group,
            topic=record.topic,
            partition=record.partition,
            offset=record.offset,
            attempts=attempts,
            reason=reason[:_REASON_LENGTH_MAX],
        )
        headers = [*about, *((OLD_NAMES[name], value) for name, value in about if name in OLD_NAMES)]
        results = Results()
        results._content.letter_topics = (topic,)
        if unread:
            results.send(topic, headers=[*headers, (UNREAD_HEADER, unread.encode())])
        else:
            results.send(topic, record.value, record.key, [*record.headers, *headers])
        return Outcome(results._content, attempts, reason or "unknown", has_record=not unread)

    async def _call_off_loop(self, record: _AnyRecord, results: Results) -> None:
        await awaited_off_loop(self._how.handler(record, results))

    async def _call_in_thread(self, record: _AnyRecord, results: Results) -> None:
        await _completed(*await self._in_thread(self._how.handler, record, results))

    async def _in_thread(
        self, function: Callable[..., Any], *arguments: object
    ) -> tuple[Any, BaseException | None]:
        if not self._idle:
            self._idle.append(HandlerThread())
            self.threads += self._idle
        thread = self._idle.pop()
        ended = await thread.call(function, *arguments)
        self._idle.append(thread)  # not after a cancellation: the handler may still run
        return ended


async def _completed(returned: Any, error: BaseException | None) -> Any:
    """Raise the error of a call in a thread, or return its result, which is awaited if necessary."""
    if isinstance(error, StopIteration):  # it cannot pass through a coroutine
        raise RuntimeError("the handler raised StopIteration") from error
    if error is not None:
        raise error
    if inspect.isawaitable(returned):  # such as of a lambda that calls a coroutine function
        return await awaited_off_loop(returned)
    return returned


def _place(record: _AnyRecord) -> str:
    return f"{record.topic}/{record.partition} offset {record.offset}"


def _spans_of(processor: AsyncProcessor[Any, Any]) -> _Processing | None:
    """Switch a processor from tracing batches to tracing records; return the function that starts a span."""
    tracing, processor._tracing = processor._tracing, None
    if tracing is None:
        return None
    group = processor._consumer._options.group
    return lambda record, attempt: tracing.processing([record], group, attempt=attempt)
