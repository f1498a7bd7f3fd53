"""Quotas: who is beyond one waits, and no one else."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.memory_sizes import MemorySizes
from quorumlog.node.machine.settings import Quota
from quorumlog.node.requests.admission import Admission
from quorumlog.node.requests.runner import CallRunner
from quorumlog.node.requests.throttle import ASKING, READING, WRITING, Throttle
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason


class TimelessLoop(asyncio.SelectorEventLoop):
    """Its time jumps to the next timer instead of passing."""

    _now_s = 1_000.0  # no real time in it: a busy machine would shorten the waits
    _ready: Any
    _scheduled: Any

    def time(self) -> float:
        return self._now_s

    def _run_once(self) -> None:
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
            await throttle.allow("ipv4:127.0.0.1:4711", READING, 1)
        assert refused.value.refused.reason is Reason.BUSY
        machine.quotas = ()
        await throttle.allow("ipv4:127.0.0.1:4711", READING, 1)

    run(work())


def test_requests_are_counted_and_waits_are_told() -> None:
    async def work() -> None:
        machine = Machine()
        machine.quotas = (Quota("billing-*", requests_per_s=2),)

        async def ask(raw: bytes, call: Any) -> bytes:
            return raw

        raft_group: Any = SimpleNamespace(consensus=SimpleNamespace(catch_up=int), machine=machine)
        raft_group.sizes = MemorySizes.of(1 << 30)
        runner = CallRunner(raft_group, "", {Method.FETCH: ask}, Admission(raft_group))
        throttle = runner.admission.throttle
        call = Mock(owner="billing-1", respond=AsyncMock())
        began_s = asyncio.get_running_loop().time()
        for _ in range(7):
            assert await runner.run(Method.FETCH, b"x", call) == b"x"
        waited_s = asyncio.get_running_loop().time() - began_s
        assert waited_s == pytest.approx(2.0, abs=0.1), "the first second is free"
        assert throttle.held_s["billing-*", ASKING] == pytest.approx(waited_s, abs=0.01)
        assert await throttle.wait("billing-1", ASKING, 1) == pytest.approx(500, abs=2)
        assert await throttle.wait("other", ASKING, 1) == 0

    run(work())
