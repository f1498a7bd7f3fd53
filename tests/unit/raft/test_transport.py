"""Sessions over real sockets on loopback."""

from __future__ import annotations

import asyncio
import pickle
import socket
import sys
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import replace
from typing import Any

import pytest

from quorumlog.proto.peer_pb2 import AppendEntries, Hello, HelloRefused, PeerMessage
from quorumlog.proto.release import OLDEST_RELEASE, RELEASE
from quorumlog.raft.base.supervisor import Supervisor
from quorumlog.raft.network import transport as module
from quorumlog.raft.network.transport import Transport
from quorumlog.raft.network.wire import encode, encode_short
from tests.support.raft.transport import (
    Listener,
    Pair,
    both_up,
    closed_by,
    every_turn,
    free_port,
    run,
)

__all__ = ["run"]


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    made = Pair()
    yield made
    for transport in made.transports:
        await transport.stop()


async def test_messages_go_both_ways_with_their_attachments(pair: Pair) -> None:
    first, second = await both_up(pair)
    body = bytes(range(256)) * 4096
    first.send("n2", PeerMessage(term=1, append_entries=AppendEntries(count=2)), [body, memoryview(body)])
    second.send("n1", PeerMessage(term=2))
    await pair.listeners[1].until(lambda: bool(pair.listeners[1].messages))
    await pair.listeners[0].until(lambda: bool(pair.listeners[0].messages))
    peer, _, message, attachment = pair.listeners[1].messages[0]
    assert (peer, message.append_entries.count, attachment) == ("n1", 2, body + body)
    assert pair.listeners[0].messages[0][2].term == 2


async def test_a_short_message_arrives_in_its_own_form(pair):
    first, _ = await both_up(pair)
    append, ack = (True, False, 3, 10, 8, 0), (False, True, 3, 11, 0, 1234)
    first.send_short(["n2", "absent"], append, b"frame")
    first.send_short(["n2"], ack)
    await pair.listeners[1].until(lambda: len(pair.listeners[1].messages) == 2)
    assert [each[2:] for each in pair.listeners[1].messages] == [(append, b"frame"), (ack, None)]


async def test_a_short_message_before_a_hello_ends_the_connection(pair):
    second = await pair.start(1)
    host, port = second.address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(encode_short((False, False, 1, 1, 0, 0), b""))
    assert await asyncio.wait_for(reader.read(), module.HELLO_TIMEOUT_S) == b""
    assert not pair.listeners[1].messages
    writer.close()


async def test_a_lost_connection_is_dialled_again_with_a_new_session_number(pair: Pair) -> None:
    """Hazard 14: as shipped, after five seconds."""
    _, second = await both_up(pair)
    await second.stop()
    pair.transports.remove(second)
    await pair.listeners[0].until(lambda: bool(pair.listeners[0].closed))
    await pair.start(1)
    await pair.listeners[0].until(lambda: len(pair.listeners[0].opened) == 2)
    assert pair.listeners[0].opened[0][1] < pair.listeners[0].opened[1][1]


async def test_a_peer_that_has_moved_is_found_under_its_name(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A pod that starts elsewhere keeps its name and port; while it is away the DNS does not know it."""
    address: str | None = None
    asked: list[str] = []

    def look_up(host: str, port: int, *rest: int, **more: int) -> list[Any]:
        if host != "n2.example":
            return real(host, port, *rest, **more)
        asked.append(host)
        if address is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return real(address, port, *rest, **more)

    real = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    port = pair.configs[1].listen.rpartition(":")[2]
    pair.peers[0] = {"n2": f"n2.example:{port}"}
    await pair.start(0)
    async with asyncio.timeout(20):
        while len(asked) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0)
    for number, address in enumerate(("127.0.0.1", "127.0.0.2"), 1):
        pair.configs[1] = replace(pair.configs[1], listen=f"{address}:{port}")
        second = await pair.start(1)
        await pair.listeners[0].until(lambda: len(pair.listeners[0].opened) == number)  # noqa: B023
        await second.stop()
        pair.transports.remove(second)


async def test_a_clone_takes_no_session_from_the_node_itself(pair: Pair) -> None:
    """It is another process, with the same name and directory; once the node is gone, it may come."""
    first, _ = await both_up(pair)
    clone = Listener({"n1", "n2"})
    clone.incarnation = 2
    config = replace(pair.configs[0], listen=f"127.0.0.1:{free_port()}")
    other = Transport(config, Supervisor(lambda alarm, problem: pytest.fail(problem)))
    other.set_peers(pair.peers[0], [])
    await other.start(clone)
    pair.transports.append(other)
    await clone.until(lambda: len(clone.refused) > 2)
    assert "not a clone" in clone.refused[0]
    assert len(pair.listeners[1].opened) == 1
    assert not pair.listeners[1].closed
    await first.stop()
    await pair.listeners[1].until(lambda: len(pair.listeners[1].opened) == 2)


async def test_a_node_that_the_others_do_not_know_goes_to_them_to_be_told(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new node, or a removed one: the node that should dial it does not know it."""
    monkeypatch.setattr(module, "PATIENCE_S", 0.05)
    pair.peers[0], pair.listeners[0].members = {}, {"n1"}
    first, second = await pair.start(0), await pair.start(1)
    await pair.listeners[1].until(lambda: bool(pair.listeners[1].refused))
    assert pair.listeners[1].refused[0] == "'n2' is not a member"
    await pair.listeners[1].until(lambda: len(pair.listeners[1].refused) > 1)  # again and again
    assert not pair.listeners[0].opened
    assert first.why_refused("n2") == "'n2' is not a member"
    pair.listeners[0].members.add("n2")
    first.set_peers({"n2": second.address}, ["n2"])
    await pair.listeners[0].until(lambda: bool(pair.listeners[0].opened))
    assert first.why_refused("n2") == ""


async def test_what_is_sent_without_a_session_is_lost(pair: Pair) -> None:
    first = await pair.start(0)
    assert not first.has_capacity("n2")
    first.send("n2", PeerMessage(term=1))
    await pair.start(1)
    await pair.listeners[1].until(lambda: bool(pair.listeners[1].opened))
    assert pair.listeners[1].messages == []


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"cluster_id": b"x" * 16}, "another cluster"),
        ({"group": 1}, "group"),
        ({"node_id": "a stranger"}, "not a member"),
    ],
)
async def test_a_peer_that_does_not_fit_gets_no_session(
    pair: Pair, change: dict[str, object], reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    pair.configs[0] = replace(pair.configs[0], **change)  # type: ignore[arg-type]
    await pair.start(1)
    await pair.start(0)
    async with asyncio.timeout(20):
        while not any(reason in record.getMessage() for record in caplog.records):  # noqa: ASYNC110
            await asyncio.sleep(0)
    assert pair.listeners[0].opened == pair.listeners[1].opened == []


class _Canary:
    run = False

    def __reduce__(self) -> tuple[object, tuple[object, ...]]:
        return (setattr, (_Canary, "run", True))


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"\xff" * 100, id="huge lengths"),
        pytest.param(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" * 4, id="http"),
        pytest.param(b"".join(encode(PeerMessage(term=9, append_entries=AppendEntries()))), id="no hello"),  # type: ignore[arg-type]
        pytest.param(pickle.dumps(_Canary()) + bytes(64), id="pickle"),
    ],
)
async def test_strangers_are_cut_off_and_the_members_stay(pair: Pair, data: bytes) -> None:
    first, _ = await both_up(pair)
    await closed_by(first.address, data)
    first.send("n2", PeerMessage(term=3))
    await pair.listeners[1].until(lambda: bool(pair.listeners[1].messages))
    assert not _Canary.run
    assert len(pair.listeners[0].opened) == 1


async def test_connections_that_say_nothing_are_bounded(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "UNIDENTIFIED_MAX", 3)
    first, _ = await both_up(pair)
    host, port = first.address.rsplit(":", 1)
    streams = [await asyncio.open_connection(host, int(port)) for _ in range(5)]
    async with asyncio.timeout(20):
        assert await streams[0][0].read() == b""
        assert await streams[1][0].read() == b""
    for _, writer in streams:
        writer.close()


async def test_a_silent_connection_is_taken_as_dead(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Half-open connections are found without the kernel's help."""
    monkeypatch.setattr(module, "KEEPALIVE_S", 0.05)
    monkeypatch.setattr(module, "HELLO_TIMEOUT_S", 0.2)
    second = await pair.start(1)
    host, port = second.address.rsplit(":", 1)
    reader, writer = await asyncio.open_connection(host, int(port))
    async with asyncio.timeout(20):
        assert await reader.read() == b""
    writer.close()


@pytest.mark.skipif(
    sys.version_info >= (3, 12),
    reason="writelines of asyncio's own loop never pauses a protocol there; nodes run on uvloop, which does",
)
async def test_a_queue_without_a_reader_has_no_room(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader's memory is bounded by what it asks before it sends."""
    monkeypatch.setattr(module, "OUTBOUND_BYTES_MAX", 1 << 20)
    first, _ = await both_up(pair)
    sent = 0
    body = bytes(1 << 20)
    while first.has_capacity("n2"):
        first.send("n2", PeerMessage(term=1), [body])
        sent += 1
        assert sent < 1000
    room = asyncio.Event()
    first.on_writable(room.set)
    async with asyncio.timeout(20):
        await room.wait()
    await pair.listeners[1].until(lambda: len(pair.listeners[1].messages) == sent)


async def test_a_node_that_the_other_one_does_not_know_dials_whatever_their_ids(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A member that was away does not know newer members, and would dial them otherwise."""
    monkeypatch.setattr(module, "PATIENCE_S", 0.05)
    pair.peers[0] = {}
    await both_up(pair)


async def test_of_two_that_know_each_other_one_dials(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """Connections that cross would end each other: the other one waits, much longer than dialling takes."""
    monkeypatch.setattr(module, "PATIENCE_S", 1.0)
    first, second = await both_up(pair)
    first._sessions["n2"].abort()
    for listener in pair.listeners:
        await listener.until(lambda: len(listener.opened) > len(listener.closed) > 0)  # noqa: B023
    second.send("n1", PeerMessage(term=2))
    await pair.listeners[0].until(lambda: bool(pair.listeners[0].messages))


async def test_a_name_that_no_vote_could_be_kept_for_gets_no_session(pair: Pair) -> None:
    transport = await pair.start(0)
    pair.listeners[0].members.add("x" * 300)
    reader, writer = await asyncio.open_connection(*transport.address.rsplit(":", 1))
    hello = Hello(protocol=1, cluster_id=b"c" * 16, node_id="x" * 300)
    writer.writelines(bytes(piece) for piece in encode(PeerMessage(hello=hello)))
    answer = await asyncio.wait_for(reader.read(), 20)
    assert b"too long" in answer
    writer.close()


def test_a_dial_that_is_cut_short_in_any_turn_leaves_nothing_behind(
    run: Callable[[Coroutine[None, None, bool]], bool],
) -> None:
    """uvloop closes the transport of a cancelled attempt and does not tell its protocol."""
    every_turn(run, Pair)


class Gone(asyncio.Transport):
    """A transport that was closed and never reports it."""

    def abort(self) -> None:
        pass

    def writelines(self, list_of_data: object) -> None:
        raise RuntimeError("the handler is closed")


async def test_a_transport_that_is_gone_ends_its_session_and_raises_nothing(pair: Pair) -> None:
    """The engine would take an exception out of `send` for a bug, and end the process."""
    first, _ = await both_up(pair)
    real, first._sessions["n2"]._transport = first._sessions["n2"]._transport, Gone()
    first.send("n2", PeerMessage(term=1))
    assert not pair.listeners[0].closed  # not in the middle of what the sender is doing
    await pair.listeners[0].until(lambda: bool(pair.listeners[0].closed))
    assert real is not None
    real.abort()


async def test_stop_does_not_wait_for_ever(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(module, "CLOSE_S", 0.05)
    first, _ = await both_up(pair)
    real, first._sessions["n2"]._transport = first._sessions["n2"]._transport, Gone()
    async with asyncio.timeout(20):
        await first.stop()
    assert "did not close" in caplog.text
    assert len(pair.listeners[0].closed) == 1
    assert real is not None
    real.abort()


def hello_of(pair, **changes):
    """Return a Hello that n2 accepts, unless it is changed."""
    config = pair.configs[1]
    fields = {
        "protocol": module.PROTOCOL,
        "cluster_id": config.cluster_id,
        "group": config.group,
        "node_id": "n1",
        "release": RELEASE,
    }
    return PeerMessage(term=7, hello=Hello(**fields | changes))


def on_the_wire(*messages):
    return b"".join(part for message in messages for part in encode(message))


@pytest.mark.parametrize("change", [{"protocol": 99}, {"node_id": "n2"}, {"dialled": "n3"}], ids=str)
async def test_after_a_refused_hello_nothing_on_that_connection_counts(pair, change):
    await pair.start(1, {})
    await closed_by(pair.configs[1].listen, on_the_wire(hello_of(pair, **change), hello_of(pair)))
    assert pair.listeners[1].opened == []


@pytest.mark.parametrize(
    ("refusal", "is_foreign"),
    [
        (HelloRefused(reason="reworded", foreign=True), True),
        (HelloRefused(reason="another cluster member has this id", foreign=False), False),
    ],
)
async def test_only_a_flag_marks_a_node_as_foreign(pair, refusal, is_foreign):
    await pair.start(1)
    frames = on_the_wire(hello_of(pair)) + on_the_wire(PeerMessage(hello_refused=refusal))
    await closed_by(pair.configs[1].listen, frames)
    assert pair.listeners[1].refused == [refusal.reason]
    assert pair.listeners[1].is_foreign == is_foreign


async def test_a_refusal_from_a_stranger_is_ignored(pair):
    """It could otherwise make the node mark its directory as stale."""
    await pair.start(1, {})
    refusal = PeerMessage(hello_refused=HelloRefused(reason="forged", forgotten=True))
    await closed_by(pair.configs[1].listen, on_the_wire(refusal))
    assert pair.listeners[1].refused == []


async def test_the_reasons_of_refusals_are_bounded(pair, monkeypatch):
    monkeypatch.setattr(module, "UNIDENTIFIED_MAX", 2)
    transport = await pair.start(1, {})
    for name in ("a", "b", "c"):
        await closed_by(pair.configs[1].listen, on_the_wire(hello_of(pair, node_id=name)))
    assert [name for name in "abc" if transport.why_refused(name)] == ["c"]


async def test_a_node_at_another_member_s_address_refuses_without_condemning_the_dialler(pair):
    await pair.start(1, {})
    first = await pair.start(0, {"n3": pair.configs[1].listen})
    async with asyncio.timeout(20):
        while not first.why_refused("n3"):  # noqa: ASYNC110
            await asyncio.sleep(0)
    assert pair.listeners[0].refused == pair.listeners[0].opened == pair.listeners[1].opened == []


@pytest.mark.parametrize(
    ("fields", "theirs"),
    [({"release": "0.7.3"}, "0.7.3"), ({"release": ""}, "0.8.0 or older")],
)
async def test_a_peer_that_is_too_old_is_refused_with_both_releases(pair, caplog, fields, theirs):
    transport = await pair.start(1, {})
    await closed_by(pair.configs[1].listen, on_the_wire(hello_of(pair, **fields)))
    assert pair.listeners[1].opened == []
    assert f"node 'n1' runs quorumlog {theirs}, but {RELEASE} works only" in transport.why_refused("n1")
    assert transport.why_refused("n1") in caplog.text


@pytest.mark.parametrize("fields", [{"release": OLDEST_RELEASE}, {"release": "1.0.0"}], ids=str)
async def test_a_peer_of_the_release_before_or_of_a_later_one_gets_a_session(pair, fields):
    await pair.start(1, {})
    goodbye = PeerMessage(hello_refused=HelloRefused())
    await closed_by(pair.configs[1].listen, on_the_wire(hello_of(pair, **fields), goodbye))
    assert len(pair.listeners[1].opened) == 1
