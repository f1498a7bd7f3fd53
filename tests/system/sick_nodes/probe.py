"""Probe: one client under observation. It hides the difference between the two APIs from its program."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any

from quorumlog.client import AsyncClient, Client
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


@dataclass(frozen=True)
class Variant:
    age: str  # old: started before the fault; new: during it
    addresses: str  # one: the sick node's; all: with the sick node's first
    api: str  # sync, async, or cli
    wire: str  # fast, grpc, or kafka

    def __str__(self) -> str:
        return f"{self.age}-{self.addresses}-{self.api}-{self.wire}"


class Probe:
    def __init__(
        self, kind: str, variant: Variant, servers: list[str], kafka: list[str], records: Feed, names: Feed
    ) -> None:
        self.result = Result(kind, str(variant))
        self.name = f"{kind}-{variant}"
        self.servers = servers[0] if variant.addresses == "one" else ",".join(servers)
        self.kafka_servers = kafka[0] if variant.addresses == "one" else ",".join(kafka)
        self.records = records
        self.names = names
        self.steady_pause_s = STEADY_PAUSE_S
        self._variant = variant
        self._thread = ThreadPoolExecutor(1)
        self._seen: dict[Feed, int] = {}
        self._current_s = time.monotonic()
        self._steady_steps = 0

    def client(self) -> Any:
        """Open a client with default settings."""
        if self._variant.api == "cli" or self._variant.wire == "kafka":
            return nullcontext()
        connect = Client if self._variant.api == "sync" else AsyncClient
        return self.opened(connect(self.servers, fast_wire=self._variant.wire != "grpc"))

    async def call(self, method: Callable[..., Any], *arguments: object) -> Any:
        if self._variant.api == "async":
            return await method(*arguments)
        return await asyncio.wrap_future(self._thread.submit(method, *arguments))

    @asynccontextmanager
    async def opened(self, resource: Any) -> AsyncIterator[Any]:
        is_async = self._variant.api == "async"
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
        is_steady = pause_s < self.steady_pause_s or self._variant.api == "cli"  # which starts an interpreter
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
        if count < self._seen.get(feed, 0) and self._variant.api != "cli":  # each command is a new session
            self.fail(f"{read} went backwards", f"{count} writes after {self._seen[feed]}")
        self._seen[feed] = count

    def fail(self, problem: str, detail: str) -> None:
        self.result.problems.setdefault(problem, " ".join(detail.split())[:400])
