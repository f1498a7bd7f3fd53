"""Clients that do not read: they get an error, are cut if others wait for room, and never block others."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any
from unittest.mock import patch

import grpc
import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.grpc.listener import close_connection
from quorumlog.node.requests import response_budget as module
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.proto import service_pb2
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support import raw_http2
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, error_info
from tests.support.node.fetch_stream import PartitionStream, stream_request
from tests.support.node.fixtures import StartNode
from tests.support.raw_http2 import RawHttp2
from tests.support.waiting import until

STREAM = "/quorumlog.v1.Log/FetchStream"
FETCH = "/quorumlog.v1.Log/Fetch"


async def stuck(node: LocalNode, method: str, count: int = 1) -> RawHttp2:
    """A connection with calls that never reads their responses."""
    request = {
        STREAM: stream_request("orders"),
        FETCH: service_pb2.FetchRequest(topic="orders"),
    }
    connection = await asyncio.to_thread(RawHttp2, node.address, window=0)
    with contextlib.suppress(ConnectionError):  # a full budget disconnects it before the last calls
        for _ in range(count):
            await asyncio.to_thread(connection.call, method, request[method].SerializeToString())
    return connection


@pytest.fixture
async def node(start_node: StartNode) -> LocalNode:
    """A node with some records. Tests shorten its write timeout only once their readers are stuck."""
    node = await start_node(limits__write_timeout="10m")
    assert budget_of(node).write_timeout_s == 600
    await node.create("orders")
    await node.produce(batch_of("orders", [bytes(100_000)]))
    return node


def budget_of(node: LocalNode) -> ResponseBudget:
    return node.grpc.budget


async def until_overdue(budget: ResponseBudget, count: int) -> None:
    """Wait until the transport has held `count` responses for a while, and make them overdue."""
    time = asyncio.get_running_loop().time
    await until(
        lambda: sum(bool(slot.peer) and time() - slot.since_s > 0.4 for slot in budget._slots) >= count
    )
    budget.write_timeout_s = 0.3


@pytest.mark.long
async def test_a_slow_stream_continues_while_nobody_needs_its_memory(node: LocalNode) -> None:
    for _ in range(100):
        await node.produce(batch_of("orders", [bytes(200_000)]))
    request = ConsumeRecordsRequest(topic="orders", until_end=True)
    stream = RecordsStub(node.channel).ConsumeStream(request, timeout=TIMEOUT_S)
    await until_overdue(budget_of(node), 1)
    assert [each.offset async for page in stream for each in page.records] == list(range(101))


@pytest.mark.long
async def test_a_stream_that_is_not_read_while_others_wait_ends_and_says_why(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The status is there when the reader comes back; other readers notice nothing."""
    for _ in range(100):
        await node.produce(batch_of("orders", [bytes(200_000)]))
    stream = PartitionStream(node.log, "orders")
    first = await stream.read()
    assert first.batches
    budget = budget_of(node)
    await until_overdue(budget, 1)
    assert len((await node.fetch("orders", 0)).batches) > 0
    monkeypatch.setattr(module, "_SHORT_S", TIMEOUT_S)  # it keeps its connection, as if another had to go
    with pytest.raises(Refusal):
        await budget.reserve(budget.limit_bytes)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await read_on(stream)
    assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert error_info(caught.value).reason == "SLOW_READER"
    await until(lambda: budget.held_bytes == 0, pause_s=0)


async def test_who_does_not_read_holds_up_no_other_who_follows(node: LocalNode) -> None:
    """What all are given is made once, and each gets it at its own pace."""
    with contextlib.closing(await stuck(node, STREAM, 3)):
        await until(lambda: len(budget_of(node)._slots) == 3)
        stream = PartitionStream(node.log, "orders", 1)
        for number in range(1, 20):
            await node.produce(batch_of("orders", [bytes(1000)]))
            (batch,) = (await stream.read()).batches
            assert batch.base_offset == number
        stream.cancel()


async def read_on(stream: Any) -> None:
    while await stream.read():
        pass


@pytest.mark.parametrize("method", [STREAM, FETCH])
async def test_what_is_not_taken_counts_until_the_connection_ends(node: LocalNode, method: str) -> None:
    """gRPC holds it, whatever was told."""
    connection = await stuck(node, method, 5)
    budget = budget_of(node)
    await until(lambda: budget.held_bytes >= 5 * 100_000)
    with contextlib.closing(connection):
        await until_overdue(budget, 5)
        assert budget.held_bytes >= 5 * 100_000
    await until(lambda: budget.held_bytes == 0)


@pytest.mark.parametrize("method", [STREAM, FETCH])
async def test_who_waits_for_room_gets_it_from_those_who_do_not_read(
    node: LocalNode, method: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Memory stays within its bound, and others are served."""
    budget_of(node).limit_bytes = 550_000
    monkeypatch.setattr(module, "_SHORT_S", 0.05)
    budget = budget_of(node)
    budget.write_timeout_s = 20.0
    with contextlib.closing(await stuck(node, method, 10)) as connection:
        await until(lambda: "it is not reading its responses" in caplog.text)
        assert budget.held_bytes <= 550_000
        assert (await node.fetch("orders", 0)).batches
        assert await asyncio.to_thread(connection.read_until, raw_http2.GOAWAY) is None
    await until(lambda: budget.held_bytes == 0)


@pytest.mark.long
async def test_too_many_overdue_answers_are_cut_and_a_few_are_left(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Calls without a reader do not use up the limit of concurrent calls."""
    monkeypatch.setattr(module, "_OVERDUE_MAX", 2)
    budget = budget_of(node)
    connections = []
    with contextlib.ExitStack() as opened:
        for _ in range(5):  # one at a time, so that the node takes them in this order
            connections.append(opened.enter_context(contextlib.closing(await stuck(node, FETCH))))
            await until(lambda: len(budget._slots) == len(connections))
        await until_overdue(budget, 5)
        await until(lambda: len(budget._slots) == 2)
        for connection in connections[:3]:
            assert await asyncio.to_thread(connection.read_until, raw_http2.GOAWAY) is None
    await until(lambda: not budget._slots)


async def test_a_connection_that_is_slow_to_close_costs_no_other(monkeypatch):
    monkeypatch.setattr(module, "_OVERDUE_MAX", 2)
    monkeypatch.setattr(module, "_SWEEP_S", 0)
    budget = ResponseBudget(0, lambda peer: None, 1000)
    slots = [budget.hold(1) for _ in range(3)]
    for slot in slots:
        slot.sent_to(lambda: "a peer")
    sweeping = asyncio.create_task(budget.sweep())
    for _ in range(10):  # as many sweeps
        await asyncio.sleep(0)
    sweeping.cancel()
    assert [slot.is_cut for slot in slots] == [True, False, False]


async def test_without_anybody_to_cut_room_is_waited_for_and_then_refused() -> None:
    budget = ResponseBudget(0.05, lambda peer: pytest.fail(peer), 1000)
    slot = budget.hold(budget.limit_bytes)
    with pytest.raises(Refusal, match="the response buffer is full"):
        await budget.reserve(1)
    asyncio.get_running_loop().call_later(0.01, slot.release)
    budget.write_timeout_s = 20.0
    again = await budget.reserve(budget.limit_bytes)
    again.release()
    again.release()
    assert budget.held_bytes == 0
    larger = await budget.reserve(2 * budget.limit_bytes)  # alone, whatever its size
    larger.release()


def test_exactly_one_connection_is_cut() -> None:
    with socket.socket() as listening:
        listening.bind(("127.0.0.1", 0))
        listening.listen()
        port = listening.getsockname()[1]
        local, other = socket.socketpair()  # a Unix socket has no address to compare
        clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(3)]
        servers = [listening.accept()[0] for _ in clients]
        own = clients[1].getsockname()[1]
        close_connection(f"ipv4:127.0.0.1:{own}", port + 1)  # another port of this process
        close_connection("unix:/tmp/x", port)
        close_connection("nonsense", port)
        for each in servers:
            each.sendall(b"x")
        close_connection(f"ipv4:127.0.0.1:{own}", port)
        with pytest.raises(OSError, match=r"pipe|reset"):
            servers[1].sendall(b"x")
        assert [client.recv(10) for client in clients] == [b"x"] * 3
        assert clients[1].recv(10) == b""
        for each in (servers[0], servers[2]):
            each.sendall(b"y")
        for each in (*clients, *servers, local, other):
            each.close()


async def test_an_answer_to_who_has_hung_up_counts_no_more(node: LocalNode) -> None:
    calls = [PartitionStream(node.log, "orders") for _ in range(20)]
    for call in calls:
        await call.read()
        call.cancel()
    fetches = [asyncio.ensure_future(node.fetch("orders", 1, max_wait_ms=20_000)) for _ in range(20)]
    await asyncio.sleep(0)
    for fetch in fetches:
        fetch.cancel()
    await asyncio.gather(*fetches, return_exceptions=True)
    budget = budget_of(node)
    await until(lambda: not budget._slots)
    assert budget.held_bytes == 0


async def test_a_release_wakes_only_the_waiters_that_it_has_space_for(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "_LOOK_AGAIN_S", TIMEOUT_S)
    budget = ResponseBudget(TIMEOUT_S, lambda _: None, limit_bytes=10)
    slot = budget.hold(10)
    waiters = [asyncio.ensure_future(budget.reserve(10)) for _ in range(100)]
    await asyncio.sleep(0)
    with patch.object(budget, "_disconnect_oldest") as search:
        for waiter in waiters:
            slot.release()
            slot = await waiter
            assert budget.held_bytes == 10
    assert search.call_count == 0


@pytest.mark.parametrize("has_slot", [False, True])
async def test_a_waiter_that_is_cancelled_keeps_no_space(has_slot: bool) -> None:
    budget = ResponseBudget(TIMEOUT_S, lambda _: None, limit_bytes=10)
    slot = budget.hold(10)
    cancelled, patient = (asyncio.ensure_future(budget.reserve(size)) for size in (10, 7))
    await asyncio.sleep(0)
    for step in (slot.release, cancelled.cancel)[:: 1 if has_slot else -1]:
        step()
    await patient
    assert (cancelled.cancelled(), budget.held_bytes) == (True, 7)
