"""Throttle: delays clients that exceed their quota of writes, reads or requests.

A stream is only slowed down. A unary request waits for at most a second and is then refused; its caller backs
off and retries, and a turn is reserved for it. Responses report the throttle time.

A QuotaAccount decides whose turn it is. This module adds the quotas' settings, the timers and the metrics.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, auto
from fnmatch import fnmatchcase
from math import inf
from typing import Final, NamedTuple

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.settings import Quota
from quorumlog.node.requests.quota_account import BURST_S, QuotaAccount, Ticket
from quorumlog.proto.grpc_names import host_of, split_address
from quorumlog.proto.identity import AUDITOR
from quorumlog.proto.protocol import RETRY_AFTER_MS
from quorumlog.proto.reason import Reason

WRITING: Final = "produce_bytes_per_s"
READING: Final = "consume_bytes_per_s"
ASKING: Final = "requests_per_s"
_UNITS: Final = {WRITING: "bytes", READING: "bytes", ASKING: "requests"}

CALL_WAIT_S: Final = 1.0  # the longest wait of a unary request
_POLL_S: Final = 0.25  # between checks of the quotas and of `must_yield`, which do not announce a change
_TIMER_S_MIN: Final = 0.001  # uvloop's clock counts milliseconds, so a shorter timer would spin
_OWNERS_MAX: Final = 10_000  # the number of owners whose debts are tracked


class _Outcome(Enum):
    SERVED = auto()
    REFUSED = auto()
    QUOTAS_CHANGED = auto()  # the waiter asks again


class _Waiter(NamedTuple):
    outcome: asyncio.Future[_Outcome]
    must_yield: Callable[[], bool]

    def wake(self, outcome: _Outcome) -> None:
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class Throttle:
    """Charges clients against their quotas. A request may exceed a quota; later ones then wait their turn."""

    def __init__(self, machine: LogMachine) -> None:
        self.held_s: Counter[tuple[str, str]] = Counter()  # by the pattern of the quota, and its kind
        self.refused: Counter[tuple[str, str]] = Counter()  # requests refused because the wait was too long
        self._machine = machine
        self._quotas: tuple[Quota, ...] = ()  # the quotas from which `_limits` was built
        self._limits: dict[tuple[str, str], tuple[int, str]] = {}  # by owner and kind: limit, pattern
        self._accounts: dict[tuple[str, str, int], QuotaAccount] = {}  # by client, kind and limit
        self._waiters: dict[Ticket, _Waiter] = {}  # of all accounts, in order of arrival
        self._timers: dict[QuotaAccount, asyncio.TimerHandle] = {}  # one for each account with waiters
        self._poll_timer: asyncio.TimerHandle | None = None  # one for all waiters

    @property
    def limits(self) -> Iterator[tuple[str, str, int]]:
        """All limits that are set, as (client pattern, kind, limit)."""
        for quota in self._machine.quotas:
            for kind in _UNITS:
                if limit := getattr(quota, kind):
                    yield quota.clients, kind, limit

    @property
    def is_active(self) -> bool:
        """Return whether any quota is set."""
        return bool(self._machine.quotas)

    def may_pass(self, owner: str, kind: str, size: int) -> bool:
        """Return whether a request of the client `owner` may pass at once. Nothing is charged."""
        account = self._account(owner, kind)
        return account is None or account.may_pass(size, _now_s())

    def try_charge(self, owner: str, kind: str, size: int) -> bool:
        """Charge `size` and return True if the request may pass at once. Otherwise charge nothing."""
        account = self._account(owner, kind)
        return account is None or account.try_charge(size, _now_s())

    async def wait(
        self, owner: str, kind: str, size: int, must_yield: Callable[[], bool] = lambda: False
    ) -> int:
        """Wait for the request's turn in the quota of `owner`, then charge `size`. Return the wait in ms.

        Raises Refusal (BUSY) as soon as `must_yield` reports that the waiting request holds up others.
        """
        return await self._pass(owner, kind, size, must_yield, inf)

    async def allow(self, owner: str, kind: str, size: int) -> int:
        """Charge a client's quota, waiting up to 1 s for it. Return the ms waited, or raise Refusal."""
        return await self._pass(owner, kind, size, lambda: False, CALL_WAIT_S)

    def owe(self, owner: str, kind: str, size: int) -> None:
        """Charge a client's quota for data already transferred, which delays its next request."""
        if (account := self._account(owner, kind)) is not None:
            account.owe(size, _now_s())

    def try_overtake(self, owner: str, kind: str, size: int) -> bool:
        """Count a request charged with `owe` against the share of small requests. Return whether it fits."""
        account = self._account(owner, kind)
        return account is None or account.try_overtake(size, _now_s())

    def debt_s(self, owner: str, kind: str) -> float:
        """Return how long the client `owner` needs to be within its quota again, its waiters included."""
        account = self._account(owner, kind)
        return 0.0 if account is None else account.debt_s(_now_s())

    def credit(self, owner: str, kind: str) -> float:
        """Return how much the client `owner` can be charged now without a debt; infinite without a quota."""
        account = self._account(owner, kind)
        return inf if account is None else account.credit(_now_s())

    def burst(self, owner: str, kind: str) -> int:
        """Return how much an idle client may use at once without being throttled; 0 if it has no quota."""
        return int(self._limit(owner, kind)[0] * BURST_S)

    def count_held(self, owner: str, kind: str, held_s: float) -> None:
        """Record in the metrics that a client was throttled for `held_s` seconds."""
        if pattern := self._limit(owner, kind)[1]:
            self.held_s[pattern, kind] += held_s  # type: ignore[assignment]  # typeshed knows only counts

    async def _pass(
        self, owner: str, kind: str, size: int, must_yield: Callable[[], bool], wait_s_max: float
    ) -> int:
        began_s = now_s = _now_s()
        deadline_s, is_unary = began_s + wait_s_max, wait_s_max < inf
        while (account := self._account(owner, kind)) is not None:
            if account.try_charge(size, now_s, is_unary=is_unary):
                break
            if must_yield() or now_s + account.wait_s(size, now_s, is_unary=is_unary) > deadline_s:
                outcome = _Outcome.REFUSED
            else:
                outcome = await self._queue(account, size, must_yield, deadline_s)
            now_s = _now_s()
            if outcome is _Outcome.REFUSED:
                refusal = self._refusal(owner, kind, account.wait_s(size, now_s, is_unary=is_unary))
                if is_unary:
                    account.reserve()
                    self._serve(account)
                raise refusal
            if outcome is _Outcome.SERVED:
                break
        if now_s > began_s:
            self.count_held(owner, kind, now_s - began_s)
        return int((now_s - began_s) * 1000)

    async def _queue(
        self, account: QuotaAccount, size: int, must_yield: Callable[[], bool], deadline_s: float
    ) -> _Outcome:
        """Wait in an account's queue. The request stays charged only if this returns SERVED."""
        loop, ticket = asyncio.get_running_loop(), account.join(size, is_unary=deadline_s < inf)
        waiter = self._waiters[ticket] = _Waiter(loop.create_future(), must_yield)
        expiry = loop.call_at(deadline_s, self._expire, account, waiter) if deadline_s < inf else None
        if self._poll_timer is None:
            self._poll_timer = loop.call_later(_POLL_S, self._poll)
        self._serve(account)
        outcome = None
        try:
            outcome = await waiter.outcome
            return outcome
        finally:
            del self._waiters[ticket]
            if expiry is not None:
                expiry.cancel()
            if outcome is not _Outcome.SERVED:
                account.withdraw(ticket, loop.time())
                self._serve(account)

    def _serve(self, account: QuotaAccount) -> None:
        """Wake the waiters whose turn has come, and set the account's timer for the next one."""
        loop = asyncio.get_running_loop()
        for ticket in account.serve(loop.time()):
            self._waiters[ticket].wake(_Outcome.SERVED)
        if (timer := self._timers.pop(account, None)) is not None:
            timer.cancel()
        if (due_s := account.due_s) is not None:
            delay_s = max(due_s - loop.time(), _TIMER_S_MIN)
            self._timers[account] = loop.call_later(delay_s, self._serve, account)

    def _expire(self, account: QuotaAccount, waiter: _Waiter) -> None:
        self._serve(account)  # its turn may have come at the same moment
        waiter.wake(_Outcome.REFUSED)

    def _poll(self) -> None:
        self._poll_timer = (
            asyncio.get_running_loop().call_later(_POLL_S, self._poll) if self._waiters else None
        )
        self._follow_quotas()
        for waiter in self._waiters.values():
            if waiter.must_yield():
                waiter.wake(_Outcome.REFUSED)

    def _refusal(self, owner: str, kind: str, left_s: float) -> Refusal:
        limit, pattern = self._limit(owner, kind)
        self.refused[pattern, kind] += 1
        problem = f"{owner} exceeded its quota of {limit} {_UNITS[kind]} per second"
        return Refusal(Reason.BUSY, problem, **{RETRY_AFTER_MS: round(1000 * min(left_s, CALL_WAIT_S))})

    def _account(self, owner: str, kind: str) -> QuotaAccount | None:
        """Return the account that a request is charged to, or None if no quota applies."""
        limit, _ = self._limit(owner, kind)
        if not limit:
            return None
        key = _client(owner), kind, limit  # a pattern can give the ports of one address different limits
        if key not in self._accounts:
            if len(self._accounts) >= _OWNERS_MAX:
                now_s = _now_s()
                self._accounts = {at: each for at, each in self._accounts.items() if not each.is_idle(now_s)}
            # Under a quota of requests all have the size 1, so none is smaller than another.
            self._accounts[key] = QuotaAccount(limit, has_share=kind != ASKING)
        return self._accounts[key]

    def _follow_quotas(self) -> None:
        """Start afresh if the quotas have changed. The waiters ask again, in their order of arrival."""
        if self._machine.quotas is not self._quotas:
            self._quotas = self._machine.quotas
            self._limits.clear()
            self._accounts.clear()  # debts were made at another rate
            for waiter in self._waiters.values():
                waiter.wake(_Outcome.QUOTAS_CHANGED)

    def _limit(self, owner: str, kind: str) -> tuple[int, str]:
        self._follow_quotas()
        key = owner, kind
        if key not in self._limits:
            if len(self._limits) >= _OWNERS_MAX:
                self._limits.clear()
            self._limits[key] = lowest_limit(self._quotas, owner, kind)
        return self._limits[key]


def lowest_limit(quotas: Iterable[Quota], owner: str, kind: str) -> tuple[int, str]:
    """Return a client's strictest quota of this kind (0 if none), and that quota's client pattern."""
    if owner == AUDITOR.name:  # a quota for "*" must not silence the audit topic
        return 0, ""
    names = {owner, _client(owner)}  # an address, with and without its port
    matching = (each for each in quotas if any(fnmatchcase(name, each.clients) for name in names))
    limits = [(getattr(each, kind), each.clients) for each in matching]
    return min((each for each in limits if each[0]), default=(0, ""))


def _client(owner: str) -> str:
    """Return the key that a quota is charged to: the client's name, or its address without the port."""
    if owner.startswith(("ipv4:", "ipv6:")) and host_of(owner):
        return owner.removesuffix(f":{split_address(owner)[1]}")
    return owner


def _now_s() -> float:
    return asyncio.get_running_loop().time()
