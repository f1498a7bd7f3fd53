"""The leader's end of the streams on which followers forward their clients' writes. See pipeline.py.

Each call runs in a task of its own, through CallRunner, as if its client had sent it here.

The follower ends the stream, even when this node stops. Only the follower knows that no call is on its way.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from google.protobuf.message import DecodeError

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.logs.request import begin_forwarded_request, note_message
from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.call import ANYONE, Caller, StreamCall, without_margin
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.refusal_table import failure_for
from quorumlog.node.requests.request_budget import Charge, RequestBudget
from quorumlog.node.requests.runner import CallRunner
from quorumlog.proto.forwarding_pb2 import ForwardedCall, ForwardedCalls, ForwardedOutcome, ForwardedOutcomes
from quorumlog.proto.methods import BY_NUMBER, Method
from quorumlog.proto.pipeline import CALLS_MAX, FULL_BYTES, MESSAGE_BYTES_MAX, WINDOW
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn

# Takes a call's method and encoded client, and returns that client's permissions. Raises Refusal.
Authorize: TypeAlias = Callable[[Method, bytes], Caller]

_INTERRUPTED: Final = Refused(Reason.OUTCOME_UNKNOWN, "the call was interrupted; it may have been applied")


class PipelineServer:
    """Serves the streams of all followers, which together may have `calls_max` calls in flight."""

    def __init__(self, runner: CallRunner, requests: RequestBudget, calls_max: int) -> None:
        self.requests = requests
        self.runner = runner
        self.calls_max = calls_max
        self.call_count = 0
        self.is_draining = False
        self._sessions: dict[_Session, None] = {}  # in order of arrival
        self._all_ended = Signal()

    async def serve(self, stream: StreamCall, authorize: Authorize | None) -> None:
        """Serve a stream until it ends. `authorize` is None without TLS. Raises Refusal."""
        session = _Session(self, stream, authorize)
        self._sessions[session] = None
        try:
            await session.run()
        finally:
            del self._sessions[session]
            if not self._sessions:
                self._all_ended.fire()

    def admit(self, method_number: int) -> Method:
        """Count a call as in flight until `end_call`, and return its method. Raises Refusal."""
        method = BY_NUMBER.get(method_number)
        if method is None or not method.is_pipelined:
            raise Refusal(Reason.UNSUPPORTED, f"method {method_number} cannot be pipelined")
        if self.call_count >= self.calls_max:
            problem = f"the leader has reached limits.concurrent_calls ({self.calls_max})"
            raise self.runner.scheduler.shed(problem)
        self.call_count += 1
        return method

    def end_call(self) -> None:
        self.call_count -= 1

    def drain(self) -> None:
        """Tell the followers to end their streams, including new ones. Every call still gets its outcome."""
        self.is_draining = True
        for session in self._sessions:
            session.must_send.set()

    async def wait_drained(self, timeout_s: float) -> None:
        """After `drain`, wait until the followers have ended their streams, or until the timeout."""
        if self._sessions:
            await self._all_ended.wait(self._all_ended.count, timeout_s)


class _Session:
    """One follower's stream. It implements the request budget's Sender."""

    def __init__(self, server: PipelineServer, stream: StreamCall, authorize: Authorize | None) -> None:
        self.server = server
        self.authorize = authorize
        self.must_send = asyncio.Event()
        self.peer = stream.owner
        self.loop = asyncio.get_running_loop()
        self._granted = Signal()
        self._stream = stream
        self._running: dict[int, asyncio.Task[bytes | None]] = {}  # the calls that need an outcome
        self._outcomes: deque[ForwardedOutcome] = deque()
        self._unacknowledged = 0
        self._last_number = 0

    async def run(self) -> None:
        tasks = spawn(self._send()), spawn(self._receive())
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                if task.done():
                    task.result()
        finally:
            for task in tasks:
                task.cancel()
            for number in list(self._running):
                self._cancel(number)

    def on_granted(self) -> None:
        self._granted.fire()

    def abort(self) -> None:
        """Free the memory of the running calls. The stream stays open for the follower's other clients."""
        for task in self._running.values():
            task.cancel()

    def finish(self, outcome: ForwardedOutcome) -> None:
        self._running.pop(outcome.number, None)
        self._outcomes.append(outcome)
        self.must_send.set()

    def refuse(self, number: int, refused: Refused) -> None:
        self.finish(ForwardedOutcome(number=number, failure=failure_for(refused)))

    async def _receive(self) -> None:
        while (raw := await self._stream.read()) is not None:
            self._unacknowledged += 1
            if self._unacknowledged > WINDOW:
                raise Refusal(Reason.BAD_REQUEST, f"expected at most {WINDOW} unacknowledged messages")
            if self._unacknowledged == WINDOW:
                self.must_send.set()
            message = _parse(raw)
            if message.lacks_memory:
                self.server.runner.admission.note_follower_lacks_memory()
            for number in message.cancelled:
                self._cancel(number)
            await self._start_all(message.calls)

    async def _start_all(self, calls: Sequence[ForwardedCall]) -> None:
        """Start each call as soon as the request budget admits it, which it does in their order."""
        received_s = self.loop.time()
        budget = self.server.requests
        charges = deque(budget.charge(len(each.request), self, is_forwarded=True) for each in calls)
        try:
            for forwarded in calls:
                self._check_number(forwarded.number)
                while charges[0].is_waiting:
                    await self._granted.wait(self._granted.count)
                self._start(forwarded, received_s, charges.popleft())
        finally:
            for charge in charges:
                charge.release()

    def _check_number(self, number: int) -> None:
        if number <= self._last_number:
            raise Refusal(Reason.BAD_REQUEST, f"number: expected more than {self._last_number}, got {number}")
        self._last_number = number

    def _start(self, forwarded: ForwardedCall, received_s: float, charge: Charge) -> None:
        try:
            method = self.server.admit(forwarded.method)
        except Refusal as refusal:
            charge.release()
            self.refuse(forwarded.number, refusal.refused)
            return
        call = _PipelinedCall(self, forwarded, received_s)
        task = spawn(self.server.runner.run(method, forwarded.request, call))
        task.add_done_callback(partial(self._call_ended, forwarded.number, charge))
        self._running[forwarded.number] = task

    def _cancel(self, number: int) -> None:
        task = self._running.pop(number, None)
        if task is not None:
            task.cancel()

    def _call_ended(self, number: int, charge: Charge, _task: object) -> None:
        charge.release()
        self.server.end_call()
        if number in self._running:
            self.refuse(number, _INTERRUPTED)

    async def _send(self) -> None:
        """Send the outcomes as they come. The first message has none, and accepts the stream."""
        while True:
            await self._stream.write(self._next_message())
            await self.must_send.wait()

    def _next_message(self) -> bytes:
        message = ForwardedOutcomes(is_draining=self.server.is_draining)
        size = 0
        while self._outcomes and size < FULL_BYTES:
            outcome = self._outcomes.popleft()
            message.outcomes.append(outcome)
            size += outcome.ByteSize()
        if not self._outcomes:  # a follower that does not read its outcomes may send no more calls
            message.acknowledged = self._unacknowledged
            self._unacknowledged = 0
            self.must_send.clear()
        return message.SerializeToString()


class _PipelinedCall:
    """Implements ListenerCall for one call of a stream."""

    __slots__ = ("_claimed", "_deadline_s", "_ids", "_number", "_session", "caller", "owner", "writes")

    is_resent: Final = False
    may_forward: Final = False

    def __init__(self, session: _Session, forwarded: ForwardedCall, received_s: float) -> None:
        """Copy the fields, because a reference to `forwarded` would keep its whole message in memory."""
        self.caller: Caller = ANYONE  # until `admit`
        self.owner = forwarded.owner
        self.writes = Writes()
        self.writes.stream_id = forwarded.stream_id
        self._session = session
        self._number = forwarded.number
        self._claimed = forwarded.caller
        self._ids = forwarded.request_id, forwarded.traceparent
        self._deadline_s = received_s + forwarded.timeout_us / 1e6

    def admit(self, method: Method, request: bytes) -> None:
        begin_forwarded_request(*self._ids)
        note_message(request)
        runner = self._session.server.runner
        runner.scheduler.check_deadline(self)  # it may have waited for memory
        runner.admit(method=method)
        if self._session.authorize is not None:
            self.caller = self._session.authorize(method, self._claimed)
        if self.caller.identity is not None:
            self.owner = self.caller.identity.name

    def time_left_s(self, default_s: float) -> float:
        left_s = self._deadline_s - self._session.loop.time()
        return min(without_margin(left_s), default_s)

    async def respond(self, response: bytes | None) -> None:
        self._session.finish(ForwardedOutcome(number=self._number, response=response))

    async def refuse(self, refused: Refused) -> None:
        self._session.refuse(self._number, refused)

    def share(self) -> int:
        return FULL_BYTES

    async def reserve(self, size: int) -> None:
        """Do nothing: no pipelined method reads records."""

    def end_retries(self) -> None:
        """Do nothing: the follower tells its client's channel."""

    def close(self) -> None:
        """Do nothing: the session cleans up, also after a call that was cancelled before it started."""


def _parse(raw: bytes) -> ForwardedCalls:
    if len(raw) > MESSAGE_BYTES_MAX:
        raise Refusal(Reason.BAD_REQUEST, f"expected at most {MESSAGE_BYTES_MAX} bytes, got {len(raw)}")
    try:
        message = ForwardedCalls.FromString(raw)
    except DecodeError as error:
        raise Refusal(Reason.BAD_REQUEST, f"invalid ForwardedCalls: {error}") from error
    count = max(len(message.calls), len(message.cancelled))
    if count > CALLS_MAX:
        raise Refusal(Reason.BAD_REQUEST, f"expected at most {CALLS_MAX} calls, got {count}")
    return message
