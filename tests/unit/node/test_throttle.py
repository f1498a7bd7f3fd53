"""Quotas: who is beyond one waits, and no one else."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.memory_sizes import MemorySizes
from quorumlog.node.kafka.quota_mute import QuotaMute
from quorumlog.node.machine.settings import Quota
from quorumlog.node.requests.admission import Admission
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.runner import CallRunner
from quorumlog.node.requests.throttle import ASKING, READING, WRITING, Throttle, lowest_limit
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import RETRY_AFTER_MS
from quorumlog.proto.reason import Reason


class TimelessLoop(asyncio.SelectorEventLoop):
    """Its time jumps to the next timer instead of passing."""

    _now_s = 1_000.0  # no real time in it: a busy machine would shorten the waits
    turns = 0
    _ready: Any
    _scheduled: Any

    def time(self) -> float:
        return self._now_s

    def _run_once(self) -> None:
        self.turns += 1
        if not self._ready and self._scheduled:
            self._now_s = max(self._now_s, self._scheduled[0].when()) + 1e-6
        super()._run_once()  # type: ignore[misc]


class Machine:
    """What a throttle looks at."""

    quotas: tuple[Quota, ...] = ()


def run(work: Any) -> Any:
    """Run on a loop whose time passes without waiting."""
    with asyncio.Runner(loop_factory=TimelessLoop) as runner:
        return runner.run(work)


def test_a_client_keeps_to_its_rate() -> None:
    async def work() -> None:
        machine = Machine()
        throttle = Throttle(machine)  # type: ignore[arg-type]
        assert not throttle.is_active
        machine.quotas = (Quota("*", 5_000, 0), Quota("billing-*", 1_000, 0))
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        for _ in range(11):
            await throttle.wait("billing-1", WRITING, 1_000)
        assert loop.time() - began_s == pytest.approx(9.0, abs=0.1), "the first second is free"
        began_s = loop.time()
        await throttle.wait("billing-2", WRITING, 1_000)
        await throttle.wait("billing-1", READING, 10**9)
        assert loop.time() == pytest.approx(began_s)

    run(work())


@pytest.mark.parametrize(
    ("pattern", "limit"),
    [("ipv4:10.0.0.1", 7), ("ipv4:10.0.0.1:*", 7), ("ipv4:10.0.0.1:80", 7), ("ipv4:10.0.0.12", 0)],
)
def test_a_quota_matches_an_address_with_or_without_its_port(pattern: str, limit: int) -> None:
    assert lowest_limit([Quota(pattern, 7, 0)], "ipv4:10.0.0.1:80", WRITING)[0] == limit


def test_an_address_is_one_client() -> None:
    async def work() -> None:
        machine = Machine()
        throttle = Throttle(machine)  # type: ignore[arg-type]
        machine.quotas = (Quota("*", 1_000, 0),)
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        for port in range(5):
            await throttle.wait(f"ipv4:10.0.0.1:{port}", WRITING, 1_000)
        assert loop.time() - began_s == pytest.approx(3.0, abs=0.1), "the first second is free"
        began_s = loop.time()
        machine.quotas = (Quota("*", 10_000, 0),)
        await throttle.wait("ipv4:10.0.0.1:9", WRITING, 1_000)
        assert loop.time() == pytest.approx(began_s), "a debt at the old rate is forgotten"

    run(work())


def test_a_single_request_is_refused_if_it_would_wait_for_long() -> None:
    async def work() -> None:
        machine = Machine()
        machine.quotas = (Quota("ipv4:*", 0, 1_000),)
        throttle = Throttle(machine)  # type: ignore[arg-type]
        await throttle.allow("ipv4:127.0.0.1:4711", READING, 10_000)  # of any size, once
        with pytest.raises(Refusal, match="quota of 1000 bytes") as refused:
            await throttle.allow("ipv4:127.0.0.1:4711", READING, 100)
        assert refused.value.refused.reason is Reason.BUSY
        machine.quotas = ()
        await throttle.allow("ipv4:127.0.0.1:4711", READING, 100)

    run(work())


def test_requests_are_counted_and_waits_are_told() -> None:
    async def work() -> None:
        machine = Machine()
        machine.quotas = (Quota("billing-*", requests_per_s=2),)

        async def ask(raw: bytes, call: Any) -> bytes:
            return raw

        raft_group: Any = SimpleNamespace(
            consensus=SimpleNamespace(catch_up=int, on_applied=[]), machine=machine
        )
        raft_group.sizes = MemorySizes.of(1 << 30)
        runner = CallRunner(raft_group, "", {Method.FETCH: ask}, Admission(raft_group))
        throttle = runner.admission.throttle
        call = Mock(owner="billing-1", respond=AsyncMock(), writes=Writes())
        began_s = asyncio.get_running_loop().time()
        for _ in range(7):
            assert await runner.run(Method.FETCH, b"x", call) == b"x"
        waited_s = asyncio.get_running_loop().time() - began_s
        assert waited_s == pytest.approx(2.0, abs=0.1), "the first second is free"
        assert throttle.held_s["billing-*", ASKING] == pytest.approx(waited_s, abs=0.01)
        assert await throttle.wait("billing-1", ASKING, 1) == pytest.approx(500, abs=2)
        assert await throttle.wait("other", ASKING, 1) == 0

    run(work())


RATE = 1_000_000
SMALL = 100
BACKOFF_S_MAX = 2.0  # what a caller adds to the delay that it is told


class Client:
    """A client with a quota of RATE bytes, which it has used up for the next 5 s."""

    def __init__(self) -> None:
        self.machine = Machine()
        self.machine.quotas = (Quota("*", RATE, RATE),)
        self.throttle = Throttle(self.machine)  # type: ignore[arg-type]
        self.throttle.owe("a", WRITING, 6 * RATE)
        self._began_s = asyncio.get_running_loop().time()

    @property
    def now_s(self) -> float:
        return round(asyncio.get_running_loop().time() - self._began_s, 2)

    def write(self, size: int, must_yield: Callable[[], bool] = lambda: False) -> asyncio.Task[float]:
        """Start a write of a stream. The result is the time at which it passes."""

        async def write() -> float:
            await self.throttle.wait("a", WRITING, size, must_yield)
            return self.now_s

        return asyncio.create_task(write())

    async def until(self, time_s: float) -> None:
        await asyncio.sleep(time_s - self.now_s)


def in_debt(test: Callable[[Client], Coroutine[Any, Any, None]]) -> Callable[[], None]:
    """Run a test with a Client, on a loop whose time passes without waiting."""

    async def work() -> None:
        async with asyncio.timeout(1_000):
            await test(Client())

    return lambda: run(work())


@in_debt
async def test_large_writes_pass_in_order_and_a_small_one_overtakes(client: Client) -> None:
    writes = []
    for at, size in enumerate([RATE, RATE, RATE // 2, SMALL, RATE]):
        await client.until(at * 0.9)
        writes.append(client.write(size))
    assert await asyncio.gather(*writes) == [5, 6, 7, 2.7, 7.5]


@in_debt
async def test_asking_charges_nothing_and_trying_charges_what_passes(client: Client) -> None:
    throttle = client.throttle
    assert (throttle.may_pass("a", WRITING, RATE), throttle.try_charge("a", WRITING, RATE)) == (False, False)
    assert throttle.may_pass("a", WRITING, RATE // 100)
    assert throttle.debt_s("a", WRITING) == pytest.approx(5)
    assert throttle.try_charge("a", WRITING, RATE // 100)
    assert throttle.debt_s("a", WRITING) == pytest.approx(5.01)
    assert (throttle.may_pass("a", ASKING, 1), throttle.try_charge("a", ASKING, 1)) == (True, True)


@in_debt
async def test_neither_an_unknown_size_nor_a_counted_request_overtakes(client: Client) -> None:
    client.machine.quotas = (Quota("*", RATE, RATE, requests_per_s=RATE),)
    for kind, size in (READING, 0), (ASKING, 1):
        client.throttle.owe("a", kind, 2 * RATE)
        assert not client.throttle.may_pass("a", kind, size)


@in_debt
async def test_a_cancelled_waiter_costs_nothing(client: Client) -> None:
    first, second = client.write(9 * RATE), client.write(RATE)
    await client.until(1)
    first.cancel()
    assert await second == 5


@in_debt
async def test_a_waiter_that_is_cancelled_as_it_is_served_is_refunded(client: Client) -> None:
    first, second = client.write(9 * RATE), client.write(RATE)
    await client.until(1)
    asyncio.get_running_loop().call_later(4, first.cancel)  # in the same turn of the loop
    assert await second == 5
    assert first.cancelled()


@in_debt
async def test_a_waiter_that_must_yield_is_refused_and_costs_nothing(client: Client) -> None:
    first, second = client.write(9 * RATE, lambda: client.now_s >= 2), client.write(RATE)
    with pytest.raises(Refusal) as refused:
        await first
    assert (refused.value.refused.reason, client.throttle.refused["*", WRITING]) == (Reason.BUSY, 1)
    assert client.now_s <= 2.25
    assert await second == 5


@in_debt
async def test_waiters_follow_a_changed_or_removed_quota_in_order(client: Client) -> None:
    writes = [client.write(4 * RATE) for _ in range(4)]
    await client.until(0.9)
    client.machine.quotas = (Quota("*", 2 * RATE, 0),)
    await client.until(2.9)
    client.machine.quotas = ()
    assert await asyncio.gather(*writes) == [1, 2, 3, 3]


@in_debt
async def test_a_unary_request_is_refused_at_once_if_the_queue_is_too_long(client: Client) -> None:
    await client.until(4.5)
    first = asyncio.create_task(client.throttle.allow("a", WRITING, RATE))
    await client.until(4.6)
    with pytest.raises(Refusal):
        await client.throttle.allow("a", WRITING, RATE)
    assert (client.now_s, await first) == (4.6, pytest.approx(500, abs=2))


@in_debt
async def test_a_refusal_reserves_one_turn_and_delays_no_stream(client: Client) -> None:
    writes = [client.write(3 * RATE) for _ in range(3)]
    for _ in range(3):
        with pytest.raises(Refusal):
            await client.throttle.allow("a", WRITING, RATE)
    await client.until(6)
    assert await client.throttle.allow("a", WRITING, RATE) == 0
    with pytest.raises(Refusal):
        await client.throttle.allow("a", WRITING, RATE)
    assert await asyncio.gather(*writes) == [5, 9, 12]


@in_debt
async def test_a_unary_request_that_is_overtaken_waits_no_longer_than_a_second(client: Client) -> None:
    await client.until(4.05)
    request = asyncio.create_task(client.throttle.allow("a", WRITING, RATE))
    await asyncio.gather(*(client.write(RATE // 100) for _ in range(10)))
    with pytest.raises(Refusal):
        await request
    assert client.now_s == 5.05


@in_debt
async def test_a_later_debt_delays_only_later_waiters(client: Client) -> None:
    first = client.write(RATE)
    await client.until(1)
    client.throttle.owe("a", WRITING, 10 * RATE)
    assert await asyncio.gather(first, client.write(RATE)) == [5, 16]


@in_debt
async def test_many_waiters_do_not_each_poll(client: Client) -> None:
    loop: Any = asyncio.get_running_loop()
    writes = []
    for at in range(600):
        await client.until(at / 100)
        writes.append(client.write(RATE // 10))
    assert (await asyncio.gather(*writes))[-1] == 64.9
    assert loop.turns < 10 * len(writes)


class Crowd:
    """Callers that share one quota. As for reads, they may ask with size 0 and owe the size afterwards."""

    def __init__(self, random: Random) -> None:
        self.kind, self.rate, self.size = random.choice(
            [(ASKING, 1, 1), (ASKING, 20, 1), (WRITING, RATE, RATE // 10), (WRITING, RATE, 5 * RATE)]
        )
        self.owes = self.kind == WRITING and random.random() < 0.5
        self.waits_s: dict[str, list[float]] = {"stream": [], "unary": []}
        self._random = random
        machine = Machine()
        machine.quotas = (Quota("*", **{self.kind: self.rate}),)
        self._throttle = Throttle(machine)  # type: ignore[arg-type]

    async def stream(self) -> None:
        await self._repeat("stream", self._throttle.wait)

    async def unary(self) -> None:
        await self._repeat("unary", self._retry)

    async def kafka(self) -> None:
        resumed = asyncio.Event()
        mute = QuotaMute(self._throttle, resumed.set)
        while True:
            resumed.clear()
            if mute.charge("a", self.kind, self.size):
                await resumed.wait()

    async def _retry(self, owner: str, kind: str, size: int) -> int:
        while True:
            try:
                return await self._throttle.allow(owner, kind, size)
            except Refusal as refusal:
                told_s = int(dict(refusal.refused.metadata)[RETRY_AFTER_MS]) / 1000
            await asyncio.sleep(told_s + self._random.uniform(0, BACKOFF_S_MAX))

    async def _repeat(self, name: str, ask: Callable[[str, str, int], Awaitable[int]]) -> None:
        loop = asyncio.get_running_loop()
        while True:
            began_s = loop.time()
            try:
                await ask("a", self.kind, 0 if self.owes else self.size)
            finally:  # the last wait counts too, since a caller that starves has no other
                self.waits_s[name].append(loop.time() - began_s)
            if self.owes:
                self._throttle.owe("a", self.kind, self.size)

    async def compete(self, callers: list[Coroutine[Any, Any, None]], duration_s: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*callers), duration_s)


@pytest.mark.parametrize("seed", range(30))
def test_a_unary_caller_that_retries_passes_beside_any_number_of_streams(seed: int) -> None:
    random = Random(seed)
    crowd = Crowd(random)
    streams, connections = random.choice([(1, 0), (4, 0), (100, 0), (0, 30), (30, 30)])
    # Requests that are charged after they have passed are all in the debt, so each of them counts.
    ahead = 3 + connections + (streams if crowd.owes else 0)
    wait_s_max = ahead * crowd.size / crowd.rate + 2 * (1 + BACKOFF_S_MAX)
    callers = [crowd.stream() for _ in range(streams)] + [crowd.kafka() for _ in range(connections)]
    run(crowd.compete([*callers, crowd.unary()], 4 * wait_s_max))
    assert max(crowd.waits_s["unary"]) <= wait_s_max


@pytest.mark.parametrize("seed", range(10))
def test_a_stream_passes_beside_any_number_of_unary_callers(seed: int) -> None:
    crowd = Crowd(Random(seed))
    wait_s_max = (3 + (50 if crowd.owes else 0)) * crowd.size / crowd.rate + 0.01
    run(crowd.compete([*(crowd.unary() for _ in range(50)), crowd.stream()], 30 + 2 * wait_s_max))
    assert max(crowd.waits_s["stream"]) <= wait_s_max


def produce(client: Client, mute: QuotaMute, size: int) -> int | None:
    """Act as a Kafka connection. Return the throttle time in ms, or None if the request cannot start."""
    mute.inherit([ASKING, WRITING], lambda: "a", size)
    if mute.debts:
        return None
    client.throttle.owe("a", WRITING, size)
    return mute.charge("a", WRITING, 0)


@in_debt
async def test_a_small_kafka_produce_overtakes_but_opens_no_way_for_a_large_one(client: Client) -> None:
    resumed = asyncio.Event()
    mute = QuotaMute(client.throttle, resumed.set)
    assert [produce(client, mute, size) for size in (SMALL, SMALL, RATE)] == [0, 0, None]
    await resumed.wait()
    assert client.now_s == 5
    assert produce(client, mute, RATE) == pytest.approx(1_000, abs=2)


@in_debt
async def test_small_kafka_produces_get_only_the_share_also_by_reconnecting(client: Client) -> None:
    results = [produce(client, QuotaMute(client.throttle, Mock()), RATE // 100) for _ in range(100)]
    assert results.count(0) == pytest.approx(20, abs=1)
    assert set(results) == {0, None}
