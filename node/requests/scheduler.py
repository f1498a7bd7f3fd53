"""Decides when a request starts: at once, in a later round, or never.

Requests start at once until there are too many for one turn of the event loop. Then they queue in lanes, one
for each listener and method, and start in rounds to which all lanes contribute equally. The turns between two
rounds are left to Raft and to grpcio, which needs four of them to accept one call.

For the same reason, unary gRPC calls reach the node one by one, and each would get a Raft entry or read index
of its own. So while one call follows another, all requests are gathered for a round. A lone call never waits.

A request that would spend most of its remaining time in its lane is shed: refused before any work is done.

A round counts requests, but one that covers a thousand partitions is as much work as a hundred others, and a
write can wake hundreds of such readers. So they also share an allowance of work for each turn.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Hashable
from functools import cached_property
from typing import Final, NamedTuple

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import SharedYieldBudget, TurnAllowance
from quorumlog.node.requests.call import Call
from quorumlog.proto.protocol import RETRY_AFTER_MS
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.histogram import Histogram
from quorumlog.raft.callers import settle

ROUND_REQUESTS: Final = 128  # about 10 ms of work, and enough to make the cost of their entry negligible
GATHERED_MAX: Final = 32  # gRPC calls in one round; the next ones are accepted while these are replicated
# grpcio asks for the next call before it reads a request. So a waiting one appears within these turns.
REST_TURNS: Final = 5
_UNCOUNTED_REQUESTS: Final = 8  # a lone caller pays for resetting the count only once in so many requests
# How long gathered requests wait for another call's message. On busy cores, grpcio's thread takes a while.
_STALL_S: Final = 0.005
_WIDE_WORK_US: Final = 4_000  # in one turn
_RETRY_AFTER_MS_MIN: Final = 10
_RETRY_AFTER_MS_MAX: Final = 1000


class _Queued(NamedTuple):
    started: asyncio.Future[None]
    since_s: float


class Scheduler:
    """The queue of one node's requests. Used only on the event loop."""

    def __init__(self) -> None:
        self.delays = Histogram()  # of the requests that were queued
        self.shed_count = 0
        self._lanes: dict[Hashable, deque[_Queued]] = {}  # none is empty
        self._started = 0  # at once, in this turn
        self._gathered = 0  # gRPC calls that have followed each other
        self._expected: object = None  # the newest of them, until its message has arrived
        self._rest_turns = 0  # a callback counts them down
        self._stall_timer: asyncio.TimerHandle | None = None
        self._wide_work = TurnAllowance(_WIDE_WORK_US)

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()  # a system call before Python 3.12

    @property
    def delay_s(self) -> float:
        """How long the oldest queued request has waited."""
        return max(map(self._delay_s, self._lanes), default=0.0)

    def try_start(self) -> bool:
        """Return whether a request may start at once. If not, it must `wait`."""
        if self._lanes or self._gathered > 1 or self._started >= ROUND_REQUESTS:
            return False
        self._started += 1
        if self._started == _UNCOUNTED_REQUESTS:
            self._loop.call_soon(setattr, self, "_started", 0)
        return True

    def wait(self, lane: Hashable) -> asyncio.Future[None]:
        """Queue a request. It may start when the future is done."""
        started = self._loop.create_future()
        if not self._lanes and not self._rest_turns:
            self._rest()
        self._lanes.setdefault(lane, deque()).append(_Queued(started, self._loop.time()))
        return started

    async def wait_or_shed(self, lane: Hashable, call: Call) -> None:
        """Wait until a unary call may start. Raises Refusal (BUSY) if that would be too late."""
        self.check_deadline(call, 2 * self._delay_s(lane))
        await self.wait(lane)
        self.check_deadline(call)

    def check_deadline(self, call: Call, needed_s: float = 0.0) -> None:
        """Raise Refusal (BUSY) unless a call has more than `needed_s` left."""
        if call.time_left_s(math.inf) <= needed_s:
            raise self.shed("the node is too busy to respond before the deadline")

    def shed(self, problem: str) -> Refusal:
        """Count a request as shed, and return its refusal."""
        self.shed_count += 1
        delay_ms = min(max(round(1000 * self.delay_s), _RETRY_AFTER_MS_MIN), _RETRY_AFTER_MS_MAX)
        return Refusal(Reason.BUSY, f"{problem}; retry in {delay_ms} ms", **{RETRY_AFTER_MS: delay_ms})

    def budget(self) -> SharedYieldBudget:
        """Return the budget for the work on the partitions of one request, or one response of a stream."""
        return SharedYieldBudget(self._wide_work)

    # Gathering.

    def expect(self, call: object) -> None:
        """Note that grpcio has accepted a call. `received` must follow, even if no message arrives."""
        self._expected = call
        self._gathered += 1
        if self._gathered > GATHERED_MAX:
            self._gathered = 2
            self._start_round()

    def received(self, call: object) -> None:
        """Note that an accepted call has its message."""
        if call is self._expected:
            self._expected = None
            self._rest()

    def _check_stall(self, call: object) -> None:
        self._stall_timer = None
        if call is self._expected:
            self._expected = None
        if not self._rest_turns:
            self._rested()

    # Rounds.

    def _rest(self) -> None:
        if not self._rest_turns:
            self._loop.call_soon(self._count_turn)
        self._rest_turns = REST_TURNS

    def _count_turn(self) -> None:
        self._rest_turns -= 1
        if self._rest_turns:
            self._loop.call_soon(self._count_turn)
        else:
            self._rested()

    def _rested(self) -> None:
        if self._expected is None:
            self._gathered = 0
            self._start_round()
        elif self._lanes and self._stall_timer is None:
            self._stall_timer = self._loop.call_later(_STALL_S, self._check_stall, self._expected)

    def _start_round(self) -> None:
        lanes = self._lanes
        now_s = self._loop.time()
        for _ in range(ROUND_REQUESTS):
            if not lanes:
                return
            lane = next(iter(lanes))
            queue = lanes.pop(lane)
            started, since_s = queue.popleft()
            if queue:
                lanes[lane] = queue  # now the last
            self.delays.add(now_s - since_s)
            settle(started, None)
        self._rest()

    def _delay_s(self, lane: Hashable) -> float:
        if (queue := self._lanes.get(lane)) is None:
            return 0.0
        return self._loop.time() - queue[0].since_s
