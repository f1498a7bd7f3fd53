"""The follower's end of the stream that carries many clients' writes to the leader.

    opening -> open -> draining -> closed

- A message has all calls that are waiting when it is sent. No call waits for a timer.
- A call that was never sent fails with NO_LEADER, which the router retries.
- A call that was sent gets the leader's outcome, or OUTCOME_UNKNOWN if its deadline or the stream ends first.

pipeline_server.py is the leader's end.
"""

from __future__ import annotations

import asyncio
import enum
import itertools
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final

import grpc

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.logs.request import current_ids
from quorumlog.node.peers.forwarding import encode_caller, outcome_unknown
from quorumlog.node.peers.relay import StreamCallable
from quorumlog.node.requests.call import Call
from quorumlog.proto.forwarding_pb2 import ForwardedCall, ForwardedCalls, ForwardedOutcome, ForwardedOutcomes
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import CALLS_MAX, FULL_BYTES, PIPELINE, WINDOW
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn

# A stream keeps its connection open, and TLS verifies a certificate only on a new one.
_AGE_S_MAX: Final = 600.0
# The least time between two attempts to open a stream. Meanwhile calls are forwarded one by one.
_REOPEN_S: Final = 1.0


class _State(enum.Enum):
    OPENING = enum.auto()
    OPEN = enum.auto()
    DRAINING = enum.auto()
    CLOSED = enum.auto()


@dataclass(frozen=True, slots=True)
class _Pending:
    call: ForwardedCall
    deadline_s: float
    response: asyncio.Future[bytes]

    def fail(self, refusal: Refusal) -> None:
        if not self.response.done():
            self.response.set_exception(refusal)


class Pipeline:
    """One stream to one leader. It starts to open when it is created."""

    def __init__(self, channel: grpc.aio.Channel, leader_id: str | None) -> None:
        self.channel = channel
        self.leader_is_stopping = False
        self._leader_id = leader_id
        self._loop = asyncio.get_running_loop()
        self._state = _State.OPENING
        self._numbers = itertools.count(1)
        self._unsent: dict[int, _Pending] = {}  # by number, in order of arrival
        self._sent: dict[int, _Pending] = {}
        self._cancelled: list[int] = []  # the leader does not know of these yet
        self._lacks_memory = False  # nor of this
        self._unacknowledged = 0
        self._unary_count = 0
        self._may_send = asyncio.Event()
        self._opened_s = self._loop.time()
        self._ageing = self._loop.call_later(_AGE_S_MAX, self.drain)
        open_stream: StreamCallable = channel.stream_stream(PIPELINE)
        self._stream = open_stream()
        self._tasks = spawn(self._receive()), spawn(self._send())
        for task in self._tasks:
            task.add_done_callback(self._task_ended)

    @property
    def is_open(self) -> bool:
        """Whether the leader has accepted the stream, and it still takes calls."""
        return self._state is _State.OPEN

    @property
    def needs_replacing(self) -> bool:
        """Whether it takes no more calls, and it is time to open another."""
        if self._state in (_State.OPEN, _State.OPENING) or self.leader_is_stopping:
            return False
        return self._loop.time() >= self._opened_s + _REOPEN_S

    async def call(self, method: Method, request: bytes, call: Call, left_s: float) -> bytes:
        """Run a client's call on the leader, and return the response. Raises Refusal."""
        assert self.is_open, "only an open pipeline takes calls"
        number = next(self._numbers)
        forwarded = _forwarded_call(number, method, request, call)
        pending = _Pending(forwarded, self._loop.time() + left_s, self._loop.create_future())
        self._unsent[number] = pending
        self._wake_sender()
        timer = self._loop.call_later(left_s, self._expire, number)
        try:
            return await pending.response
        finally:
            timer.cancel()
            self._forget(number)

    @contextmanager
    def kept_open(self) -> Iterator[None]:
        """Keep the stream open during a unary call, so that a stopping leader waits for that call too."""
        self._unary_count += 1
        try:
            yield
        finally:
            self._unary_count -= 1
            self._close_if_drained()

    def report_scarcity(self) -> None:
        """Tell the leader that requests wait here for memory that relayed streams hold."""
        self._lacks_memory = True
        if self.is_open:
            self._wake_sender()

    def drain(self) -> None:
        """Send no more calls, and close the stream once those that were sent have ended."""
        if self._state is _State.CLOSED:
            return
        self._state = _State.DRAINING
        self._fail_unsent()
        self._close_if_drained()

    def _close_if_drained(self) -> None:
        if self._state is _State.DRAINING and not self._sent and not self._unary_count:
            self._close()

    def _expire(self, number: int) -> None:
        if number in self._unsent:
            self._unsent[number].fail(self._not_sent())
        elif number in self._sent:
            self._sent[number].fail(outcome_unknown(self._leader_id, grpc.StatusCode.DEADLINE_EXCEEDED))

    def _forget(self, number: int) -> None:
        self._unsent.pop(number, None)
        if self._sent.pop(number, None) is not None:
            self._cancelled.append(number)
            self._wake_sender()
        self._close_if_drained()

    def _wake_sender(self) -> None:
        if self._unacknowledged < WINDOW and (self._unsent or self._cancelled or self._lacks_memory):
            self._may_send.set()

    async def _send(self) -> None:
        with suppress(grpc.aio.AioRpcError):
            while True:
                await self._may_send.wait()
                self._may_send.clear()
                if self._stream.done():
                    return
                self._unacknowledged += 1
                await self._stream.write(self._next_message())
                self._wake_sender()

    def _next_message(self) -> bytes:
        """Return a message with the waiting calls, which count as sent from now on."""
        message = ForwardedCalls(cancelled=self._cancelled[:CALLS_MAX], lacks_memory=self._lacks_memory)
        self._lacks_memory = False
        del self._cancelled[:CALLS_MAX]
        now_s = self._loop.time()
        size = 0
        for number in list(itertools.islice(self._unsent, CALLS_MAX)):
            pending = self._unsent.pop(number)
            if pending.response.done() or pending.deadline_s <= now_s:
                pending.fail(self._not_sent())
                continue
            pending.call.timeout_us = int((pending.deadline_s - now_s) * 1e6)
            message.calls.append(pending.call)
            self._sent[number] = pending
            size += pending.call.ByteSize()
            if size >= FULL_BYTES:
                break
        return message.SerializeToString()

    async def _receive(self) -> None:
        with suppress(grpc.aio.AioRpcError):
            async for raw in self._stream:
                message = ForwardedOutcomes.FromString(raw)
                for outcome in message.outcomes:
                    self._resolve(outcome)
                if message.is_draining:
                    self.leader_is_stopping = True
                    self.drain()
                elif self._state is _State.OPENING:
                    self._state = _State.OPEN
                self._unacknowledged -= message.acknowledged
                self._wake_sender()

    def _resolve(self, outcome: ForwardedOutcome) -> None:
        pending = self._sent.pop(outcome.number, None)
        if pending is None or pending.response.done():
            return
        if outcome.HasField("response"):
            pending.response.set_result(outcome.response)
        else:
            failure = outcome.failure
            reason = Reason.said(failure.reason, failure.code)
            pending.fail(Refusal(reason, failure.message, **failure.metadata))

    def _task_ended(self, task: asyncio.Task[None]) -> None:
        self._close()
        if not task.cancelled():
            task.result()  # the event loop logs an unexpected error

    def _close(self) -> None:
        self._state = _State.CLOSED
        self._ageing.cancel()
        self._stream.cancel()
        for task in self._tasks:
            task.cancel()
        self._fail_unsent()
        for pending in self._sent.values():
            pending.fail(outcome_unknown(self._leader_id, grpc.StatusCode.UNAVAILABLE))
        self._sent.clear()

    def _fail_unsent(self) -> None:
        for pending in self._unsent.values():
            pending.fail(self._not_sent())
        self._unsent.clear()

    def _not_sent(self) -> Refusal:
        problem = f"the request could not be sent to the leader {self._leader_id}; it is safe to retry"
        return Refusal(Reason.NO_LEADER, problem)


def _forwarded_call(number: int, method: Method, request: bytes, call: Call) -> ForwardedCall:
    forwarded = ForwardedCall(number=number, method=method.number, request=request, owner=call.owner)
    forwarded.request_id, forwarded.traceparent = current_ids()
    if call.writes.stream_id:
        forwarded.stream_id = call.writes.stream_id
    identity = call.caller.identity
    if identity is not None:
        forwarded.caller = encode_caller(identity)
    return forwarded
