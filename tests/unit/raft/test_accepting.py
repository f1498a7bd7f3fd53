"""Strangers at the peer port: bounded in number and time, and never in a member's way."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import cast

import pytest

from quorumlog.raft.network import acceptor as accepting
from quorumlog.raft.network.acceptor import HANDSHAKES_MAX, Acceptor
from tests.support.certificates import TestAuthority, dialling
from tests.support.raft.transport import run

__all__ = ["run"]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


class Guest(asyncio.Protocol):
    """The accepted connections."""

    def __init__(self, guests: asyncio.Queue[asyncio.BaseTransport]) -> None:
        self.guests = guests

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.guests.put_nowait(transport)


class Companion(asyncio.Protocol):
    """A guest that knows whether it is still there."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None


class Open:
    """An acceptor at work."""

    def __init__(self, authority: TestAuthority) -> None:
        self.guests: asyncio.Queue[asyncio.BaseTransport] = asyncio.Queue()
        self.unidentified: list[socket.socket] = []
        self.acceptor = Acceptor(lambda: Guest(self.guests), authority.certificates("n1").accepting)
        self.address = ("", 0)

    async def start(self) -> None:
        host, _, port = (await self.acceptor.start("127.0.0.1", 0)).rpartition(":")
        self.address = host, int(port)

    async def close(self) -> None:
        await self.acceptor.stop()
        for stranger in self.unidentified:
            stranger.close()

    async def knock(self) -> socket.socket:
        """Connect and say nothing."""
        knocking = socket.socket()
        knocking.setblocking(False)
        self.unidentified.append(knocking)
        await asyncio.get_running_loop().sock_connect(knocking, self.address)
        return knocking

    async def enter(self, tls: ssl.SSLContext) -> None:
        """Connect as a member does, and be let in."""
        _, writer = await asyncio.open_connection(*self.address, ssl=tls, server_hostname="127.0.0.1")
        async with asyncio.timeout(20):
            guest = await self.guests.get()
        writer.transport.abort()
        guest.close()


@pytest.fixture
async def door(authority: TestAuthority) -> AsyncIterator[Open]:
    made = Open(authority)
    await made.start()
    yield made
    await made.close()


async def ended(stranger: socket.socket) -> None:
    async with asyncio.timeout(20):
        with contextlib.suppress(ConnectionError):
            assert await asyncio.get_running_loop().sock_recv(stranger, 1) == b""


async def test_strangers_beyond_the_bound_push_out_the_oldest_and_no_member(
    door: Open, authority: TestAuthority
) -> None:
    unidentified = [await door.knock() for _ in range(3 * HANDSHAKES_MAX)]
    for pushed_out in unidentified[: 2 * HANDSHAKES_MAX]:
        await ended(pushed_out)
    assert len(door.acceptor._handshakes) == HANDSHAKES_MAX
    await door.enter(dialling(authority.node("n2")))
    assert door.guests.empty()


async def test_who_does_not_finish_the_handshake_is_dropped(
    door: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Slowloris."""
    monkeypatch.setattr(accepting, "HANDSHAKE_TIMEOUT_S", 0.05)
    stranger = await door.knock()
    await ended(stranger)
    assert door.guests.empty()


async def test_no_descriptors_left_is_waited_out(
    door: Open, authority: TestAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """EMFILE ends neither the loop nor the members' way in."""
    failures = iter((OSError(24, "Too many open files"), OSError(23, "Too many open files in system")))
    accepted = accepting._accepted

    def failing(listening: socket.socket) -> socket.socket:
        for error in failures:
            raise error
        return accepted(listening)

    monkeypatch.setattr(accepting, "_accepted", failing)
    await door.enter(dialling(authority.node("n2")))
    assert next(failures, None) is None


async def test_a_port_in_use_is_an_error_and_leaves_nothing_open(door: Open) -> None:
    another = Acceptor(lambda: Guest(door.guests), None)
    with pytest.raises(OSError, match="in use"):
        await another.start(*door.address)
    await another.stop()


async def stopped_amid_a_handshake(authority: TestAuthority, *, with_tls: bool, turns: int) -> bool:
    """Stop so many turns of the loop after a member has connected; return whether it was accepted before.

    An accepted connection reports its end when the other side is gone.
    """
    guests: list[Companion] = []

    def make() -> Companion:
        guests.append(Companion())
        return guests[-1]

    acceptor = Acceptor(make, authority.certificates("n1").accepting if with_tls else None)
    host, _, port = (await acceptor.start("127.0.0.1", 0)).rpartition(":")
    tls = dialling(authority.node("n2")) if with_tls else None
    member = Companion()
    loop = asyncio.get_running_loop()
    dialled = loop.create_task(
        loop.create_connection(
            lambda: member, host, int(port), ssl=tls, server_hostname=host if with_tls else None
        )
    )
    for _ in range(turns):
        await asyncio.sleep(0)
    is_in = any(guest.transport is not None for guest in guests)
    async with asyncio.timeout(20):
        await acceptor.stop()
        (outcome,) = await asyncio.gather(dialled, return_exceptions=True)
        assert not isinstance(outcome, BaseException) or isinstance(outcome, OSError), outcome
        while any(each.transport is not None for each in (member, *guests)):
            if member.transport is not None:
                member.transport.abort()
            await asyncio.sleep(0)
    return is_in


@pytest.mark.parametrize("with_tls", [False, True])
def test_a_stop_in_any_turn_of_a_handshake_leaves_no_guest_untold(
    authority: TestAuthority, run: Callable[[Coroutine[None, None, bool]], bool], *, with_tls: bool
) -> None:
    turns = next(
        turns
        for turns in range(1000)
        if run(stopped_amid_a_handshake(authority, with_tls=with_tls, turns=turns))
    )
    assert turns > 2


async def test_a_connection_is_closed_while_few_descriptors_are_left(door, authority, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(accepting.resource, "getrlimit", lambda kind: (accepting.HEADROOM, accepting.HEADROOM))
        await ended(await door.knock())
    assert door.guests.empty()
