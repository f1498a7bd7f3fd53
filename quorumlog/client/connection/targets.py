"""Hedged requests: when a node is silent, a request that is safe to repeat also goes to the next one."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from google.protobuf.message import Message

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.endpoints import Endpoints, Route, Target
from quorumlog.client.connection.stale_reads import is_stale_refusal
from quorumlog.proto.methods import Method
from quorumlog.proto.service_pb2 import OpenProducerRequest
from quorumlog.proto.tasks import spawn

_Answer = TypeVar("_Answer")

# The hedging delay. A healthy node responds to lookups within a few milliseconds.
SILENCE_S = 0.3
_NEVER_HEDGED = frozenset(f"{each.short_name}Request" for each in Method if not each.is_hedged)


def is_hedged(request: Message) -> bool:
    """Return whether a request may be in flight to several nodes at once."""
    if isinstance(request, OpenProducerRequest) and not (request.name or request.producer_id):
        return True  # a copy only allocates an unused id, and the hedge finds a new leader sooner
    return request.DESCRIPTOR.name not in _NEVER_HEDGED


class Targets:
    """Chooses the nodes for a hedged request, which also goes to the next node when one is slow.

    For a request that needs the leader, pass the client's routing mode as `leader_by`. While the leader is
    slow, the other nodes are polled in case they elect a new one. Without `leader_by`, any node may respond,
    and `spread` rotates the order of the nodes to balance the load. `prefers` selects those to try first.
    """

    def __init__(
        self,
        endpoints: Endpoints,
        *,
        leader_by: Route | None = None,
        spread: int = 0,
        prefers: Callable[[str], bool] | None = None,
    ) -> None:
        self._endpoints = endpoints
        self._leader_by = leader_by
        self._spread = spread
        self._prefers = prefers
        self._asked: dict[str, float] = {}  # address -> the time at which it may be asked again
        self._waiting_since_s: dict[str, float] = {}

    async def first_answer(self, attempt: Callable[[Target], Coroutine[Any, Any, _Answer]]) -> _Answer:
        """Run `attempt` on successive nodes and return the first response. Raises if all of them fail."""

        def begin() -> Coroutine[Any, Any, _Answer] | None:
            target = self._next()
            if target is None:
                return None
            self._asked[target.address] = math.inf
            self._waiting_since_s[target.address] = time.monotonic()
            return self._answer_of(target, attempt)

        try:
            return await first_answer(begin, self._is_final)
        finally:
            self._note_silence(time.monotonic())

    async def _answer_of(
        self, target: Target, attempt: Callable[[Target], Coroutine[Any, Any, _Answer]]
    ) -> _Answer:
        try:
            answer = await attempt(target)
        except QuorumlogError as error:
            del self._waiting_since_s[target.address]
            if self._names_awaited(error) or is_stale_refusal(
                error
            ):  # either may change while others are silent
                self._asked[target.address] = time.monotonic() + SILENCE_S
            raise
        del self._waiting_since_s[target.address]
        return answer

    def _next(self) -> Target | None:
        now_s = time.monotonic()
        no_forward = False
        if self._leader_by is not None:
            target = self._endpoints.for_write(now_s, self._leader_by)
            if self._may_ask(target.address, now_s):
                return target
            no_forward = target.no_forward  # a redirect to an unreachable leader would end all attempts
        addresses = self._endpoints.for_reads(now_s, self._spread, self._prefers)
        left = (each for each in addresses if self._may_ask(each, now_s))
        # Prefer nodes that were not asked yet.
        address = min(left, key=self._asked.__contains__, default=None)
        return None if address is None else Target(address, no_forward=no_forward)

    def _may_ask(self, address: str, now_s: float) -> bool:
        return self._asked.get(address, -math.inf) <= now_s

    def _names_awaited(self, error: QuorumlogError) -> bool:
        """Return whether the error is a redirect to a node whose response is already being awaited."""
        return (
            isinstance(error, errors.NotLeader)
            and self._endpoints.resolve(error.leader_address) in self._waiting_since_s
        )

    def _is_final(self, error: QuorumlogError) -> bool:
        """Return whether the error is final, because every other node would report the same."""
        if not error.retriable:
            # Not a quorumlog node: try the next.
            return not isinstance(error, errors.Unsupported) or error.answered
        if self._names_awaited(error):
            return False
        names_leader = isinstance(error, errors.NotLeader | errors.NoLeader)
        return self._leader_by is not None and names_leader and self._next() is None

    def _note_silence(self, now_s: float) -> None:
        for address, since_s in self._waiting_since_s.items():
            if now_s - since_s >= SILENCE_S:
                self._endpoints.was_silent(address, now_s)


async def first_answer(
    begin: Callable[[], Coroutine[Any, Any, _Answer] | None],
    is_final: Callable[[QuorumlogError], bool],
    silence_s: float = SILENCE_S,
) -> _Answer:
    """Run hedged attempts, return the first response, and cancel the remaining attempts.

    `begin` creates the next attempt, or returns None if no node is left. It is called after each failure, and
    after `silence_s` without a response. An error for which `is_final` is true is raised immediately. If all
    attempts fail, the last error is raised, with a list of all failures.
    """
    running: list[asyncio.Task[_Answer]] = []  # in the order in which they began
    tried: list[Attempt] = []
    failure: QuorumlogError | None = None
    try:
        while True:
            another = begin()
            if another is not None:
                running.append(spawn(another))
            elif not running:
                assert failure is not None, "a request must be tried on at least one node"
                raise failure
            await asyncio.wait(running, timeout=silence_s, return_when=asyncio.FIRST_COMPLETED)
            done = [task for task in running if task.done()]
            running = [task for task in running if task not in done]
            failures = [error for task in done if (error := _refusal(task)) is not None]
            for failure in failures:
                tried += failure.attempts
                failure.attempts = tuple(tried)
            if len(failures) < len(done):
                return next(task for task in done if _refusal(task) is None).result()
            if failure is not None and any(map(is_final, failures)):
                raise next(filter(is_final, failures))
    finally:
        for task in running:
            task.cancel()
        if running:
            await asyncio.gather(*running, return_exceptions=True)


def _refusal(task: asyncio.Task[_Answer]) -> QuorumlogError | None:
    """Return the QuorumlogError that ended an attempt, or None if it succeeded or hit a bug."""
    error = None if task.cancelled() else task.exception()
    return error if isinstance(error, QuorumlogError) else None
