"""Hedged requests: when a node is silent, a request that is safe to repeat also goes to the next one."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeAlias, TypeVar

from google.protobuf.message import Message

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.endpoints import Route, Target
from quorumlog.client.connection.link import NODE_RELEASE
from quorumlog.client.connection.stale_reads import is_stale_refusal
from quorumlog.proto.methods import Method
from quorumlog.proto.service_pb2 import OpenProducerRequest
from quorumlog.proto.tasks import spawn

_Answer = TypeVar("_Answer")
_Place: TypeAlias = tuple[str, int]  # an address and a slot

# The hedging delay. A healthy node responds to lookups within a few milliseconds.
SILENCE_S = 0.3
_SLOW_S = 0.24  # reads then prefer other nodes. It is less, because a timer may fire early
_NEVER_HEDGED = frozenset(f"{each.short_name}Request" for each in Method if not each.is_hedged)


def is_hedged(request: Message) -> bool:
    """Return whether a request may be in flight to several nodes at once."""
    if isinstance(request, OpenProducerRequest) and not (request.name or request.producer_id):
        return True  # a copy only allocates an unused id, and the hedge finds a new leader sooner
    return request.DESCRIPTOR.name not in _NEVER_HEDGED


class Targets:
    """Chooses the nodes for a hedged request, which also goes to the next node when one is slow.

    For a request that needs the leader, pass the client's routing mode as `leader_by`. While the leader is
    slow, the other nodes are polled in case they elect a new one. Without `leader_by`, any node may respond.
    `addresses` returns the candidates in order. If no member's own address works, the next node is whichever
    another connection to a shared address reaches.
    """

    def __init__(
        self,
        book: AddressBook,
        addresses: Callable[[float], list[str]] | None = None,
        *,
        leader_by: Route | None = None,
        silent: Target | None = None,
    ) -> None:
        """`addresses` gets the current time. `silent` is a connection to leave out."""
        self._book = book
        self._addresses = addresses or book.for_reads
        self._leader_by = leader_by
        self._asked: dict[_Place, float] = {}  # with the time at which it may be asked again
        self._waiting_since_s: dict[_Place, float] = {}  # infinite once its silence is recorded
        self._doubted: list[str] = []  # addresses at which another node might do better
        self._redialled: list[_Place] = []  # each only once, so that the request ends
        if silent is not None:
            self._asked[silent.address, silent.slot or 0] = math.inf
            self._doubted.append(silent.address)

    async def first_answer(
        self, attempt: Callable[[Target], Coroutine[Any, Any, _Answer]], delay_s: float = SILENCE_S
    ) -> _Answer:
        """Run `attempt` on successive nodes and return the first response. Raises if all of them fail."""

        def begin() -> Coroutine[Any, Any, _Answer] | None:
            self._note_silence()
            target = self._next()
            if target is None:
                return None
            place = target.address, target.slot or 0
            self._asked[place] = math.inf
            self._waiting_since_s[place] = time.monotonic()
            self._doubted.append(target.address)
            return self._answer_of(target, place, attempt)

        try:
            return await first_answer(begin, self._is_final, delay_s)
        finally:
            self._note_silence()

    async def _answer_of(
        self, target: Target, place: _Place, attempt: Callable[[Target], Coroutine[Any, Any, _Answer]]
    ) -> _Answer:
        try:
            answer = await attempt(target)
        except QuorumlogError as error:
            del self._waiting_since_s[place]
            if not isinstance(error, errors.NotCaughtUp | errors.NoLeader):
                self._doubted.remove(target.address)
            if error.silent and place not in self._redialled and self._book.proxies():
                self._redialled.append(place)
                del self._asked[place]
            if self._names_awaited(error) or is_stale_refusal(error):
                self._asked[place] = time.monotonic() + SILENCE_S  # either may change while others are silent
            raise
        del self._waiting_since_s[place]
        self._book.use_slot(*place)
        return answer

    def _next(self) -> Target | None:
        now_s = time.monotonic()
        no_forward = False
        if self._leader_by is not None:
            target = self._book.for_write(now_s, self._leader_by)
            if self._may_ask((target.address, target.slot or 0), now_s):
                return target
            no_forward = target.no_forward  # a redirect to an unreachable leader would end all attempts
        left = (each for each in self._places(now_s) if self._may_ask(each, now_s))
        place = min(left, key=self._asked.__contains__, default=None)  # prefers those not asked yet
        if place is None:
            return None
        return Target(place[0], no_forward=no_forward, slot=place[1], is_write=self._leader_by is not None)

    def _places(self, now_s: float) -> list[_Place]:
        places = [(each, self._book.slot_of(each)) for each in self._addresses(now_s)]
        if spares := [(each, slot) for each in self._doubted for slot in self._book.spare_slots(each)]:
            usable = len(self._book.proxies()) or len(places)
            places[usable:usable] = spares
        return places

    def _may_ask(self, place: _Place, now_s: float) -> bool:
        return self._asked.get(place, -math.inf) <= now_s

    def _names_awaited(self, error: QuorumlogError) -> bool:
        """Return whether the error is a redirect to a node whose response is already being awaited."""
        awaited = (address for address, _ in self._waiting_since_s)
        return isinstance(error, errors.NotLeader) and self._book.resolve(error.leader_address) in awaited

    def _is_final(self, error: QuorumlogError) -> bool:
        """Return whether the error is final, because every other node would report the same."""
        if NODE_RELEASE in error.metadata:  # the others would only name this leader again
            return self._leader_by == "leader" and error.attempts[-1].address == self._book.leader
        if not error.retriable:
            # Not a quorumlog node: try the next.
            return not isinstance(error, errors.Unsupported) or error.answered
        if self._names_awaited(error):
            return False
        names_leader = isinstance(error, errors.NotLeader | errors.NoLeader)
        return self._leader_by is not None and names_leader and self._next() is None

    def _note_silence(self) -> None:
        now_s = time.monotonic()
        for place, since_s in self._waiting_since_s.items():
            if now_s - since_s >= _SLOW_S:
                self._waiting_since_s[place] = math.inf
                self._book.was_silent(place[0], now_s)


async def first_answer(
    begin: Callable[[], Coroutine[Any, Any, _Answer] | None],
    is_final: Callable[[QuorumlogError], bool],
    silence_s: float = SILENCE_S,
) -> _Answer:
    """Run hedged attempts, return the first response, and cancel the remaining attempts.

    `begin` creates the next attempt, or returns None if no node is left. It is called after each failure, and
    after `silence_s` without a response. An error for which `is_final` is true is raised immediately. If all
    attempts fail, the last error is raised, with a list of all failures. But a node's retriable response
    takes precedence over a permanent error that is not final, because that node may serve a retry.
    """
    running: list[asyncio.Task[_Answer]] = []  # in the order in which they began
    tried: list[Attempt] = []
    failure: QuorumlogError | None = None
    retriable_response: QuorumlogError | None = None
    try:
        while True:
            another = begin()
            if another is not None:
                running.append(spawn(another))
            elif not running:
                if failure is not None and not failure.retriable and retriable_response is not None:
                    retriable_response.attempts = failure.attempts
                    raise retriable_response
                raise failure or errors.Unavailable("no other node is known")
            await asyncio.wait(running, timeout=silence_s, return_when=asyncio.FIRST_COMPLETED)
            done = [task for task in running if task.done()]
            running = [task for task in running if task not in done]
            failures = [error for task in done if (error := _refusal(task)) is not None]
            for failure in failures:
                tried += failure.attempts
                failure.attempts = tuple(tried)
                if failure.retriable and failure.answered:
                    retriable_response = failure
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
