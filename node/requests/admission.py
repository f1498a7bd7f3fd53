"""Decides when a write may be proposed, whichever way it has come.

A write needs four things, in this order:

1. memory, which its listener charges to `memory` before it reads the request;
2. its turn on the event loop;
3. its client's quotas of requests and of bytes;
4. space in Raft's queue of proposals.

`try_write` takes the last three at once or not at all, and `admit_write` waits for them. The `Route` says how
a protocol wants to be slowed down.
"""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from math import inf
from typing import Any, Final, Generic, NamedTuple, TypeVar

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, StreamCall
from quorumlog.node.requests.quota_places import QuotaPlaces
from quorumlog.node.requests.read_ahead import ReadAhead
from quorumlog.node.requests.request_budget import RequestBudget
from quorumlog.node.requests.scheduler import Scheduler
from quorumlog.node.requests.throttle import ASKING, CALL_WAIT_S, WRITING, Throttle
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import KEEPS_PLACE, SCARCITY_REPORT_S
from quorumlog.proto.reason import Reason

_First = TypeVar("_First")

_POLL_S: Final = 0.5  # a proposal that expires frees space in Raft's queue, too, and no signal says so
_COMMAND_BYTES: Final = 128 * 1024  # the most that a proposal takes beside its batches, with key hashes
# A Records stream can give its memory back only by ending, so it does not do that for others' brief waits.
_RECORDS_PATIENCE_S: Final = 0.5


class Route(enum.Enum):
    """How a write has reached the node."""

    # A unary call. `admit_call` has given it its turn and counted it as a request. It waits at most a second
    # for its quota of bytes, and Raft refuses it if the queue is full. Its caller backs off and retries.
    CALL = enum.auto()
    # A request on a stream. It waits for everything, because a refusal would disturb the requests behind it.
    STREAM = enum.auto()
    # A group of a Records stream, which a follower has forwarded as a call. It waits for its quotas in the
    # queue of the streams. It is refused after a second, but its stream keeps its place for the next attempt.
    FORWARDED_GROUP = enum.auto()
    # Batches of Kafka requests, whose connection has had its turn. As in Kafka, they never wait for a quota:
    # the listener has called `owe` for each request, and mutes the connection for the debt afterwards.
    KAFKA = enum.auto()


_CALL, _STREAM, _FORWARDED_GROUP, _KAFKA = Route  # looking them up is slow in Python 3.11


class Admitted(NamedTuple, Generic[_First]):
    """How a write was admitted."""

    throttled_ms: int = 0
    first: _First | None = None  # the result of an earlier attempt: respond with it, and propose nothing


AT_ONCE: Final[Admitted[Any]] = Admitted()


class Admission:
    """The limits that all requests of a node share. Used only on the event loop."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self.memory = RequestBudget(raft_group.sizes.requests)
        self.scheduler = Scheduler()
        self.throttle = Throttle(raft_group.machine)
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._applied = Signal()
        self._places = QuotaPlaces()
        self._follower_lacks_memory_until_s = 0.0
        raft_group.consensus.on_applied.append(self._applied.fire)

    async def admit_call(self, method: Method, call: Call) -> None:
        """Wait for the turn and the request quota of any call, read or write. Raises Refusal (BUSY)."""
        if not (method.is_stream or self.scheduler.try_start()):
            await self.scheduler.wait_or_shed((type(call), method), call)
        if method.is_throttled and self._machine.quotas and not call.writes.stream_id:
            await self.throttle.allow(call.owner, ASKING, 1)

    def try_write(self, call: Call, size: int, route: Route) -> bool:
        """Admit a write of `size` bytes if it need not wait. Otherwise charge nothing, and return False."""
        throttle, owner = self.throttle, call.owner
        if route is _CALL:
            return not self._machine.quotas or throttle.try_charge(owner, WRITING, size)
        if route is _FORWARDED_GROUP:
            if not self._machine.quotas:
                return True
            is_queued = _place_of(call, size) in self._places
            return not is_queued and self._may_pass(owner, size) and self._charge(owner, size)
        if not self._has_capacity(owner, size):
            return False
        if route is _KAFKA:
            return True
        if not self._machine.quotas:
            return self.scheduler.try_start()
        return self._may_pass(owner, size) and self.scheduler.try_start() and self._charge(owner, size)

    def admit_following(self, call: Call, requests: Sequence[bytes]) -> int:
        """Return how many of the requests after an admitted one may share its turn, and charge the quotas."""
        if self._machine.quotas:
            for count, raw in enumerate(requests):
                if not (self._may_pass(call.owner, len(raw)) and self._charge(call.owner, len(raw))):
                    return count
        return len(requests)

    async def admit_write(
        self,
        call: Call,
        size: int,
        route: Route,
        find_first: Callable[[], Awaitable[_First | None]] | None = None,
        must_yield: Callable[[], bool] = lambda: False,
    ) -> Admitted[_First]:
        """Wait until a write of `size` bytes may be proposed. Raises Refusal (BUSY).

        A stream waits for a quota without a time limit, but only until `must_yield`.

        Before a quota holds the write back, `find_first` looks for the result of an earlier attempt. The
        quota that the first attempt used up must not keep its retry from learning that it was stored.
        """
        if self.try_write(call, size, route):
            return AT_ONCE
        if route is _FORWARDED_GROUP:
            return await self._admit_forwarded_group(call, size, find_first)
        throttle, owner, throttled_ms = self.throttle, call.owner, 0
        if route is _STREAM and not self.scheduler.try_start():
            await self.scheduler.wait((type(call), _STREAM))
        if route is _STREAM and self._machine.quotas:
            throttled_ms += await throttle.wait(owner, ASKING, 1, must_yield)
        if route is not _KAFKA and self._machine.quotas and not throttle.try_charge(owner, WRITING, size):
            if find_first is not None and (first := await find_first()) is not None:
                return Admitted(throttled_ms, first)
            if route is _CALL:
                throttled_ms += await throttle.allow(owner, WRITING, size)
            else:
                throttled_ms += await throttle.wait(owner, WRITING, size, must_yield)
        while route is not _CALL and not self._has_capacity(owner, size):
            await self._applied.wait(self._applied.count, _POLL_S)
        return Admitted(throttled_ms)

    def owe(self, call: Call, size: int) -> None:
        """Charge a client's quota for bytes that it has sent, without waiting."""
        if self._machine.quotas:
            self.throttle.owe(call.owner, WRITING, size)

    def credit(self, call: Call) -> tuple[float, float]:
        """Return how many requests, and how many bytes, a client can write now within its quotas."""
        if not self._machine.quotas:
            return inf, inf
        return self.throttle.credit(call.owner, ASKING), self.throttle.credit(call.owner, WRITING)

    def read_ahead(self, call: StreamCall) -> ReadAhead:
        """Return the reader of a produce stream, which follows this node's memory and the client's quotas."""

        def has_quota() -> bool:
            return any(self.throttle.burst(call.owner, kind) for kind in (WRITING, ASKING))

        return ReadAhead(call, self.memory, has_quota)

    # A stream that waits for its quota holds memory. These say when it has to give that back.

    def must_refuse_batches(self, call: Call, size: int) -> bool:
        """Return whether a Log stream's request holds up others, on this node or on the relaying follower."""
        if call.writes.stream_id and _now_s() < self._follower_lacks_memory_until_s:
            return True
        return self.memory.is_wanted(size)

    def must_end_stream(self, size: int) -> bool:
        """Return whether a Records stream's request holds up others."""
        return self.memory.is_wanted(size, _RECORDS_PATIENCE_S)

    def note_follower_lacks_memory(self) -> None:
        """Let relayed streams yield for a moment. The follower repeats its report while that is needed."""
        self._follower_lacks_memory_until_s = _now_s() + 2 * SCARCITY_REPORT_S

    async def _admit_forwarded_group(
        self, call: Call, size: int, find_first: Callable[[], Awaitable[_First | None]] | None
    ) -> Admitted[_First]:
        owner, place = call.owner, _place_of(call, size)

        async def join() -> None:
            await self.throttle.wait(owner, ASKING, 1)
            await self.throttle.wait(owner, WRITING, size)

        if place not in self._places and find_first is not None and (first := await find_first()) is not None:
            return Admitted(first=first)
        wait_s = call.time_left_s(2 * CALL_WAIT_S) / 2  # the other half is for replication
        if not await self._places.wait(place, join, wait_s, partial(self.memory.is_wanted, size)):
            raise Refusal(Reason.BUSY, f"{owner} is waiting for its quota", **{KEEPS_PLACE: 1})
        return AT_ONCE

    def _may_pass(self, owner: str, size: int) -> bool:
        return self.throttle.may_pass(owner, ASKING, 1) and self.throttle.may_pass(owner, WRITING, size)

    def _charge(self, owner: str, size: int) -> bool:
        return self.throttle.try_charge(owner, ASKING, 1) and self.throttle.try_charge(owner, WRITING, size)

    def _has_capacity(self, owner: str, size: int) -> bool:
        return self._consensus.has_capacity(owner, size + _COMMAND_BYTES)


def _place_of(call: Call, size: int) -> tuple[str, str, int]:
    """A place pays for one size, so a request of another size needs its own."""
    return call.owner, call.writes.stream_id, size


def _now_s() -> float:
    return asyncio.get_running_loop().time()
