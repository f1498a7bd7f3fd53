"""Probe: one client under observation. It hides the difference between the two APIs from its program."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any

from quorumlog.client import AsyncClient, Client, Tls
from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.feed import Feed

# A client has recovered after so many consecutive steps without a longer pause. One fsync of the slow disk
# and the interval between steps take longer, so a client that merely crawls does not pass.
_STEADY_STEPS = 3
STEADY_PAUSE_S = 1.9 * UNIT_S


@dataclass
class Result:
    kind: str
    variant: str
    pause_s: float = 0.0
    problems: dict[str, str] = field(default_factory=dict)  # the first of each type

    def fail(self, problem: str, detail: str) -> None:
        self.problems.setdefault(problem, " ".join(detail.split())[:400])


@dataclass(frozen=True)
class Access:
    """How the clients of a set-up reach the cluster."""

    # By name. one: the sick node's address; all: with the sick node's first; healthy: another node's;
    # pinned, spread: those of the Balancer.
    servers: dict[str, str]
    kafka: dict[str, str] = field(default_factory=dict)  # by the same names; empty: no Kafka clients
    tls: dict[str, Tls] = field(default_factory=dict)  # by API
    has_cli: bool = False
    has_grpcio: bool = True


@dataclass(frozen=True)
class Variant:
    age: str  # old: started before the fault; new: during it
    addresses: str  # a name in Access.servers
    api: str  # sync, async, or cli
    wire: str  # fast, grpc, or kafka

    def __str__(self) -> str:
        return f"{self.age}-{self.addresses}-{self.api}-{self.wire}"


class Probe:
    def __init__(self, kind: str, variant: Variant, access: Access, records: Feed, names: Feed) -> None:
        self.result = Result(kind, str(variant))
        self.name = f"{kind}-{variant}"
        self.servers = access.servers[variant.addresses]
        self.kafka_servers = access.kafka.get(variant.addresses)
        self.records = records
        self.names = names
        self.steady_pause_s = STEADY_PAUSE_S
        self.variant = variant
        self._tls = access.tls.get(variant.api)
        self._thread = ThreadPoolExecutor(1)
        self._seen: dict[Feed, int] = {}
        self._current_s = time.monotonic()
        self._steady_steps = 0

    def client(self) -> Any:
        """Open a client with default settings."""
        if self.variant.api == "cli" or self.variant.wire == "kafka":
            return nullcontext()
        connect = Client if self.variant.api == "sync" else AsyncClient
        return self.opened(connect(self.servers, tls=self._tls, fast_wire=self.variant.wire != "grpc"))

    async def call(self, method: Callable[..., Any], *arguments: object) -> Any:
        if self.variant.api == "async":
            return await method(*arguments)
        return await asyncio.wrap_future(self._thread.submit(method, *arguments))

    @asynccontextmanager
    async def opened(self, resource: Any) -> AsyncIterator[Any]:
        is_async = self.variant.api == "async"
        await self.call(resource.__aenter__ if is_async else resource.__enter__)
        try:
            yield resource
        finally:
            await self.call(resource.__aexit__ if is_async else resource.__exit__, None, None, None)

    def advance(self, number: int | None) -> None:
        """Record a step: the delivery of a record of the feed, or with None, a completed call.

        A reader's pause is the age of its newest record, so late deliveries count like missing ones.
        """
        pause_s = self.measure()
        is_steady = pause_s < self.steady_pause_s or self.variant.api == "cli"  # which starts an interpreter
        self._steady_steps = self._steady_steps + 1 if is_steady else 0
        current_s = time.monotonic() if number is None else self.records.sent_s[number]
        if current_s < self._current_s:  # a backlog or a redelivery
            self._steady_steps = 0
        self._current_s = max(self._current_s, current_s)

    def measure(self) -> float:
        """Return the length of the current pause, and keep the longest."""
        pause_s = time.monotonic() - self._current_s
        self.result.pause_s = max(self.result.pause_s, pause_s)
        return pause_s

    @property
    def is_steady(self) -> bool:
        return self._steady_steps >= _STEADY_STEPS

    def expect_steps(self) -> None:
        """Count only steps from now on towards `is_steady`."""
        self._steady_steps = 0

    def check_fresh(self, read: str, feed: Feed, count: int, began_s: float) -> None:
        """Check a read that returned the first `count` writes of a feed."""
        if count < feed.required(began_s):
            age_s = began_s - feed.acknowledged_s[count]
            self.fail(f"stale {read}", f"missed write {count}, acknowledged {age_s:.1f} s earlier")
        if count < self._seen.get(feed, 0) and self.variant.api != "cli":  # each command is a new session
            self.fail(f"{read} went backwards", f"{count} writes after {self._seen[feed]}")
        self._seen[feed] = count

    def fail(self, problem: str, detail: str) -> None:
        self.result.fail(problem, detail)
