"""The node's event loop with a slow DNS server."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from quorumlog.node.event_loop import EventLoop
from tests.support.waiting import UNIT_S


class SlowDns:
    """Resolves every name to two loopback addresses; `slow.test` only after `responds` is set."""

    def __init__(self) -> None:
        self.responds = threading.Event()
        self.requests: list[str] = []
        self._real = socket.getaddrinfo

    def __call__(self, host: str, port: int, **options: int) -> list[Any]:
        if options.get("flags", 0) & socket.AI_NUMERICHOST:
            return self._real(host, port, **options)
        self.requests.append(host)
        if host == "slow.test":
            assert self.responds.wait(30 * UNIT_S)
        return self._real("127.0.0.2", port, **options) + self._real("127.0.0.1", port, **options)


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[SlowDns]:
    dns = SlowDns()
    monkeypatch.setattr(socket, "getaddrinfo", dns)
    yield dns
    dns.responds.set()


@pytest.fixture
def port() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


async def connect(host: str, port: int, timeout_s: float = 10 * UNIT_S) -> None:
    async with asyncio.timeout(timeout_s):
        _, writer = await asyncio.open_connection(host, port)
    writer.close()
    await writer.wait_closed()


def test_a_pending_lookup_delays_neither_other_names_nor_the_exit(dns: SlowDns, port: int) -> None:
    with asyncio.Runner(loop_factory=EventLoop) as runner:
        for _ in range(40):
            with pytest.raises(TimeoutError):
                runner.run(connect("slow.test", port, 0.001))
        runner.run(connect("fast.test", port))
    assert dns.requests.count("slow.test") <= 1


def test_a_late_result_serves_the_next_attempt_only(dns: SlowDns, port: int) -> None:
    with asyncio.Runner(loop_factory=EventLoop) as runner:
        with pytest.raises(TimeoutError):
            runner.run(connect("slow.test", port, 0.001))
        dns.responds.set()
        for lookups in (1, 2):
            runner.run(connect("slow.test", port))
            assert len(dns.requests) == lookups


def test_a_socket_pair_is_drained_in_one_turn():
    async def first_turn(reading):
        received, woken = [], asyncio.Event()
        asyncio.get_running_loop().add_reader(
            reading, lambda: (received.append(reading.recv(1)), woken.set())
        )
        await woken.wait()
        asyncio.get_running_loop().remove_reader(reading)
        return len(received)

    reading, writing = socket.socketpair()
    with reading, writing, asyncio.Runner(loop_factory=EventLoop) as runner:
        writing.sendall(bytes(200))
        assert runner.run(first_turn(reading)) == 200
