"""Throttle: delays clients that exceed their quota of writes, reads or requests.

A stream is only slowed down. A unary request waits for at most a second and is then refused; its caller backs
off and retries. Responses report the throttle time.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from fnmatch import fnmatchcase
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.settings import Quota
from quorumlog.proto.identity import AUDITOR
from quorumlog.proto.protocol import RETRY_AFTER_MS
from quorumlog.proto.reason import Reason

WRITING: Final = "produce_bytes_per_s"
READING: Final = "consume_bytes_per_s"
ASKING: Final = "requests_per_s"
_UNITS: Final = {WRITING: "bytes", READING: "bytes", ASKING: "requests"}

_BURST_S: Final = 1.0  # the burst allowance, in seconds of quota
_WAIT_S: Final = 1.0  # the longest wait of a unary request
_POLL_S: Final = 0.25  # between checks while waiting, since the quota may change
_OWNERS_MAX: Final = 10_000  # the number of owners whose debts are tracked


class Throttle:
    """Charges clients against their quotas. A request may exceed a quota; the next one then waits."""

    def __init__(self, machine: LogMachine) -> None:
        self.held_s: Counter[tuple[str, str]] = Counter()  # by the pattern of the quota, and its kind
        self.refused: Counter[tuple[str, str]] = Counter()  # requests refused because the wait was too long
        self._machine = machine
        self._quotas: tuple[Quota, ...] = ()  # the quotas from which `_limits` was built
        self._limits: dict[tuple[str, str], tuple[int, str]] = {}  # by owner and kind: limit, pattern
        self._paid_s: dict[tuple[str, str], float] = {}  # the time at which the owner's debt is paid off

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

    async def wait(
        self, owner: str, kind: str, size: int, must_yield: Callable[[], bool] = lambda: False
    ) -> int:
        """Wait until the client `owner` is within its quota, then charge `size`. Return the wait in ms.

        Raises Refusal (BUSY) as soon as `must_yield` reports that the waiting request holds up others.
        """
        began_s = asyncio.get_running_loop().time()
        while (left_s := self._charge(owner, kind, size)) > 0:
            if must_yield():
                raise self._refusal(owner, kind, left_s)
            await asyncio.sleep(min(left_s, _POLL_S))
        return self._held(owner, kind, began_s)

    async def allow(self, owner: str, kind: str, size: int) -> int:
        """Charge a client's quota, waiting up to 1 s for it. Return the ms waited, or raise Refusal."""
        began_s = asyncio.get_running_loop().time()
        while (left_s := self._charge(owner, kind, size)) > 0:
            if asyncio.get_running_loop().time() + left_s > began_s + _WAIT_S:
                raise self._refusal(owner, kind, left_s)
            await asyncio.sleep(left_s)
        return self._held(owner, kind, began_s)

    def owe(self, owner: str, kind: str, size: int) -> None:
        """Charge a client's quota for data already transferred, which delays its next request."""
        if self._charge(owner, kind, size):
            self._paid_s[_client(owner), kind] += size / self._limit(owner, kind)[0]

    def debt_s(self, owner: str, kind: str) -> float:
        """Return how long the client `owner` must wait to be within its quota again."""
        if not self._limit(owner, kind)[0]:
            return 0.0
        return max(0.0, self._paid_s.get((_client(owner), kind), 0.0) - asyncio.get_running_loop().time())

    def burst(self, owner: str, kind: str) -> int:
        """Return how much an idle client may use at once without being throttled; 0 if it has no quota."""
        return int(self._limit(owner, kind)[0] * _BURST_S)

    def count_held(self, owner: str, kind: str, held_s: float) -> None:
        """Record in the metrics that a client was throttled for `held_s` seconds."""
        if pattern := self._limit(owner, kind)[1]:
            self.held_s[pattern, kind] += held_s  # type: ignore[assignment]  # typeshed knows only counts

    def _refusal(self, owner: str, kind: str, left_s: float) -> Refusal:
        limit, pattern = self._limit(owner, kind)
        self.refused[pattern, kind] += 1
        problem = f"{owner} exceeded its quota of {limit} {_UNITS[kind]} per second"
        return Refusal(Reason.BUSY, problem, **{RETRY_AFTER_MS: round(1000 * min(left_s, _WAIT_S))})

    def _held(self, owner: str, kind: str, since_s: float) -> int:
        held_s = asyncio.get_running_loop().time() - since_s
        _, pattern = self._limit(owner, kind)
        if held_s <= 0 or not pattern:  # no quota applies to this owner
            return 0
        self.count_held(owner, kind, held_s)
        return int(held_s * 1000)

    def _charge(self, owner: str, kind: str, size: int) -> float:
        """Charge `size` to a client's quota and return 0.0, or return how long it must wait first."""
        limit, _ = self._limit(owner, kind)
        if not limit:
            return 0.0
        key, now_s = (_client(owner), kind), asyncio.get_running_loop().time()
        paid_s = self._paid_s.get(key, 0.0)
        if paid_s > now_s:
            return paid_s - now_s
        if len(self._paid_s) >= _OWNERS_MAX:
            self._paid_s = {each: at_s for each, at_s in self._paid_s.items() if at_s > now_s - _BURST_S}
        self._paid_s[key] = max(paid_s, now_s - _BURST_S) + size / limit
        return 0.0

    def _limit(self, owner: str, kind: str) -> tuple[int, str]:
        if self._machine.quotas is not self._quotas:
            self._quotas = self._machine.quotas
            self._limits.clear()
            self._paid_s.clear()  # debts were made at another rate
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
    limits = [(getattr(each, kind), each.clients) for each in quotas if fnmatchcase(owner, each.clients)]
    return min((each for each in limits if each[0]), default=(0, ""))


def _client(owner: str) -> str:
    """Return the key that a quota is charged to: the client's name, or its address without the port."""
    return owner.rpartition(":")[0] if owner.startswith(("ipv4:", "ipv6:")) else owner
