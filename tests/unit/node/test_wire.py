"""The fast wire of a node: what strangers, broken clients and slow readers do to it."""

from __future__ import annotations

import asyncio
import os
import random
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import uvloop

from quorumlog.client import AsyncClient, PermissionDenied
from quorumlog.client.wire.connection import ClientConnection
from quorumlog.node.requests import response_budget
from quorumlog.node.wire import connection as module
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import BY_NUMBER, Method
from quorumlog.proto.protocol import MESSAGE_BYTES_MAX, MIB
from quorumlog.proto.wire.frames import CALL_HEADER, HEADER, ROOM, Frame, Kind
from quorumlog.proto.wire.stream import WINDOW_BYTES
from tests.support.certificates import TestAuthority, dialling
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.access import MATRIX, ROLES, TABLE, shown_by, tls_settings
from tests.support.node.access import METHODS as SERVICES
from tests.support.node.fetch_stream import stream_request
from tests.support.node.fixtures import StartNode
from tests.support.raw_wire import RawWire
from tests.support.waiting import until

STATUS = service_pb2.StatusRequest(local=True)


@pytest.fixture
async def node(start_node: StartNode) -> LocalNode:
    """A leader with the topic "orders"."""
    node = await start_node(wire__listen="127.0.0.1:0", limits__write_timeout="300ms")
    await node.create("orders")
    return node


Connect = Callable[..., Awaitable[RawWire]]


@pytest.fixture
async def connect() -> AsyncIterator[Connect]:
    """RawWire.connect; all connections are closed in the end."""
    made: list[RawWire] = []

    async def connect(*arguments: Any, **options: Any) -> RawWire:
        made.append(await RawWire.connect(*arguments, **options))
        return made[-1]

    yield connect
    for each in made:
        await each.close()


@pytest.fixture
async def wire(node: LocalNode, connect: Connect) -> RawWire:
    """A connection that has said hello."""
    return await connect(node.wire.address)


@pytest.mark.parametrize("last", [Kind.RESPONSE, Kind.REFUSED, Kind.END])
async def test_a_number_is_free_once_its_last_frame_is_sent(
    node: LocalNode, wire: RawWire, last: Kind, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = node.wire.runner.run
    may_end = asyncio.Event()

    async def lingering(*arguments: Any) -> None:
        await run(*arguments)
        await may_end.wait()

    monkeypatch.setattr(node.wire.runner, "run", lingering)
    if last == Kind.RESPONSE:
        wire.begin(1, Method.STATUS, STATUS)
    elif last == Kind.END:
        wire.begin(1, Method.READ_STATE, service_pb2.ReadStateRequest(), kind=Kind.OPEN)
    else:
        wire.follow(1, service_pb2.FetchStreamRequest(ends_of="nowhere"))
    while (await wire.read()).kind != last:
        pass
    wire.follow(1, stream_request("orders"))
    assert (await wire.read()).kind == Kind.ACCEPTED
    monkeypatch.setattr(node.wire.runner, "run", run)
    may_end.set()  # the end of the first task must not close the second call's stream
    await node.produce(batch_of("orders"))
    assert (await wire.read()).kind == Kind.MESSAGE


async def test_responses_come_in_any_order(node: LocalNode, wire: RawWire) -> None:
    fetch = service_pb2.FetchRequest(topic="orders", max_wait_ms=20_000)
    wire.begin(1, Method.FETCH, fetch)
    wire.begin(2, Method.STATUS, STATUS)
    assert (await wire.read()).call == 2
    await node.produce(batch_of("orders", [b"now"]))
    frame = await wire.read()
    assert frame.call == 1
    (batch,) = service_pb2.FetchResponse.FromString(frame.payload).batches
    assert b"now" in batch.body


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\r\nHost: quorumlog\r\n\r\n",
        HEADER.pack(4097, Kind.HELLO, 0),  # a stranger may not fill the memory
        HEADER.pack(0, 77, 0),
        HEADER.pack(2, Kind.HELLO, 0) + b"\xff\xff",
        HEADER.pack(2, Kind.HELLO, 0) + b"\x08\x63",  # version 99
        HEADER.pack(CALL_HEADER.size, Kind.CALL, 1) + CALL_HEADER.pack(0, 0, 0),  # without a hello
    ],
)
async def test_who_speaks_something_else_is_hung_up_on(
    node: LocalNode, data: bytes, connect: Connect
) -> None:
    stranger = await connect(node.wire.address, greets=False)
    stranger.send_raw(data)
    assert await stranger.has_ended()


async def test_who_says_nothing_is_hung_up_on(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch, connect: Connect
) -> None:
    monkeypatch.setattr(module, "_HELLO_S", 0.05)
    stranger = await connect(node.wire.address, greets=False)
    assert await stranger.has_ended()


async def test_who_means_another_node_is_hung_up_on(node: LocalNode, connect: Connect) -> None:
    """Its port may belong to another node of the cluster since a restart."""
    lost = await connect(node.wire.address, greets=False)
    lost.hello(node_id="n2")
    assert await lost.has_ended()


async def test_what_no_client_sends_ends_the_connection(node: LocalNode, connect: Connect) -> None:
    for kind, number, payload in (
        (Kind.CALL, 1, b"short"),
        (Kind.RESPONSE, 1, b""),
        (Kind.HELLO, 0, b"\xff"),
    ):
        wire = await connect(node.wire.address)
        wire.send(kind, number, payload)
        assert await wire.has_ended()
    wire = await connect(node.wire.address)
    for _ in range(2):
        wire.follow(7, stream_request("orders"))
    assert await wire.ends()
    wire = await connect(node.wire.address)
    wire.send_raw(HEADER.pack(MESSAGE_BYTES_MAX + 7, Kind.PING, 0))
    assert await wire.has_ended()


async def test_a_call_that_is_too_large_is_refused_alone(wire):
    wire.send(Kind.CALL, 1, bytes(CALL_HEADER.size + MESSAGE_BYTES_MAX + 1))
    wire.begin(2, Method.STATUS, STATUS)
    failure = await wire.failure()
    assert failure.reason == "BAD_REQUEST"
    assert str(MESSAGE_BYTES_MAX) in failure.message
    assert (await wire.read())[:2] == (Kind.RESPONSE, 2)


async def test_a_message_that_is_too_large_ends_its_stream_after_the_earlier_ones(node, wire):
    request = service_pb2.ProduceRequest(batches=[batch_of("orders")]).SerializeToString()
    wire.begin(1, Method.PRODUCE_STREAM, service_pb2.ProduceRequest(), kind=Kind.OPEN)
    for message in (request, request, bytes(MESSAGE_BYTES_MAX + MIB), request):
        wire.send(Kind.MESSAGE, 1, message)
    assert [(await wire.read()).kind for _ in range(3)] == [Kind.ACCEPTED, Kind.MESSAGE, Kind.MESSAGE]
    assert (await wire.failure()).reason == "BAD_REQUEST"
    wire.begin(2, Method.STATUS, STATUS)
    assert (await wire.read()).kind == Kind.RESPONSE
    assert (await node.fetch("orders", 0)).high_watermark == 2


async def test_random_bytes_harm_no_one(node: LocalNode, wire: RawWire, connect: Connect) -> None:
    dice = random.Random(14)
    for _ in range(100):
        stranger = await connect(node.wire.address, greets=False)
        if dice.random() < 0.7:
            stranger.hello()
        for _ in range(dice.randrange(5)):
            payload = dice.randbytes(dice.randrange(40))
            stranger.send(dice.randrange(15), dice.randrange(3), payload)
        stranger.send_raw(dice.randbytes(dice.randrange(30)))
        if dice.random() < 0.5:
            await asyncio.sleep(0)
        await stranger.close()
    wire.begin(1, Method.STATUS, STATUS)
    assert (await wire.read()).kind == Kind.RESPONSE
    await until(lambda: len(node.wire._connections) == 1 and node.wire._calls_in_flight == 0, pause_s=0)


async def test_a_method_that_the_node_lacks_is_refused_alone(wire: RawWire) -> None:
    for number, (kind, method) in enumerate(
        [(Kind.CALL, 250), (Kind.OPEN, 250), (Kind.CALL, Method.FETCH_STREAM.number), (Kind.OPEN, 0)]
    ):
        wire.send(kind, number, CALL_HEADER.pack(method, 0, 0))
        assert (await wire.failure()).reason == "UNSUPPORTED"
    wire.begin(9, Method.STATUS, STATUS)
    assert (await wire.read()).kind == Kind.RESPONSE


async def test_another_cluster_is_refused(node: LocalNode, wire: RawWire) -> None:
    wire.hello(cluster="other")
    assert (await wire.read()).kind == Kind.HELLO
    wire.begin(1, Method.STATUS, STATUS)
    assert (await wire.failure()).reason == "WRONG_CLUSTER"


async def test_a_cancelled_call_ends(node: LocalNode, wire: RawWire) -> None:
    wire.follow(1, stream_request("orders"))
    assert await wire.read() == Frame(Kind.ACCEPTED, 1, b"")
    wire.send(Kind.CANCEL, 1)
    wire.follow(2, stream_request("orders"))
    wire.send(Kind.CANCEL, 2)  # perhaps before it has begun
    await until(lambda: node.wire._calls_in_flight == 0, pause_s=0)
    (connection,) = node.wire._connections
    await until(lambda: not connection._streams, pause_s=0)
    assert node.wire.requests.used_bytes == 0


async def test_a_stream_waits_for_its_reader_and_no_other_does(node: LocalNode, wire: RawWire) -> None:
    """The windows: a node sends no more than its client has room for."""
    node.wire.budget.write_timeout_s = 60.0
    for _ in range(12):
        await node.produce(batch_of("orders", [bytes(MIB // 4)]))
    wire.follow(1, stream_request("orders", max_bytes=MIB // 4))
    seen = 0
    while seen < WINDOW_BYTES:
        frame = await wire.read()
        seen += len(frame.payload)
    wire.begin(2, Method.STATUS, STATUS)
    assert (await wire.read()).call == 2  # and nothing of the stream before it
    wire.send(Kind.ROOM, 1, ROOM.pack(seen))
    assert (await wire.read()).call == 1


@pytest.mark.parametrize(("size", "count"), [(MIB, 40), (0, 40_000)])
async def test_who_sends_beyond_its_windows_is_cut(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch, connect: Connect, size, count
) -> None:
    monkeypatch.setattr(module, "_UNREAD_BYTES_MAX", 2 * MIB)
    wire = await connect(node.wire.address)
    never_reads = service_pb2.SumSegmentsRequest(bytes_per_second=1, through_index=node.engine.applied_index)
    wire.begin(1, Method.SUM_SEGMENTS, never_reads, kind=Kind.OPEN)
    wire.send_raw((HEADER.pack(size, Kind.MESSAGE, 1) + bytes(size)) * count)
    assert await wire.ends()


@pytest.mark.long
async def test_a_reader_that_takes_nothing_is_told_and_others_get_room(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, connect: Connect
) -> None:
    """As over gRPC: see test_response_budget."""
    await node.produce(batch_of("orders", [bytes(100_000)]))
    node.wire.budget.limit_bytes = 550_000
    monkeypatch.setattr(response_budget, "_SHORT_S", 0.05)
    node.wire.budget.write_timeout_s = 20.0
    for _ in range(10):
        slow = await connect(node.wire.address)
        slow.stop_reading()
        for number in range(200):  # more than the kernel takes
            slow.begin(number, Method.FETCH, service_pb2.FetchRequest(topic="orders"))
    while "it is not reading its responses" not in caplog.text:  # noqa: ASYNC110 - no event says it
        await asyncio.sleep(0.01)
    assert node.wire.budget.held_bytes <= 550_000
    assert (await node.fetch("orders", 0)).batches


async def test_calls_beyond_the_limit_are_refused(start_node: StartNode, connect: Connect) -> None:
    node = await start_node(wire__listen="127.0.0.1:0", limits__concurrent_calls="3", limits__connections="2")
    await node.create("orders")
    wire = await connect(node.wire.address)
    for number in range(3):
        wire.follow(number, stream_request("orders"))
        assert (await wire.read()).kind == Kind.ACCEPTED
    wire.begin(3, Method.STATUS, STATUS)
    assert (await wire.failure()).reason == "BUSY"
    await connect(node.wire.address)
    third = await connect(node.wire.address, greets=False)
    assert await third.has_ended()


async def test_a_node_that_stops_ends_its_streams_and_says_why(node: LocalNode, wire: RawWire) -> None:
    wire.follow(1, stream_request("orders"))
    assert (await wire.read()).kind == Kind.ACCEPTED
    stopping = asyncio.create_task(node.stop())
    assert (await wire.failure()).reason == "SHUTTING_DOWN"
    await stopping
    assert await wire.has_ended()


# Who may do what: the same table as over gRPC.


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def guarded(start_node: StartNode, authority: TestAuthority, tmp_path: Path) -> LocalNode:
    """A leader that asks for grants."""
    table = tmp_path / "grants.toml"
    table.write_text(TABLE)
    settings = tls_settings(authority, "n1", authorization__grants=str(table), wire__listen="127.0.0.1:0")
    return await start_node("n1", tls=authority.client("admin"), **settings)


@pytest.mark.parametrize("who", sorted(ROLES | {"stranger", "node"}))
async def test_each_role_may_call_what_the_matrix_says(
    guarded: LocalNode, authority: TestAuthority, who: str, connect: Connect
) -> None:
    wire = await connect(guarded.wire.address, dialling(shown_by(authority, who)))
    for number, method in sorted(BY_NUMBER.items()):
        is_stream = SERVICES[method].server_streaming
        request = CALL_HEADER.pack(number, 0, 1000) + b"\xff"  # of no method
        wire.send(Kind.OPEN if is_stream else Kind.CALL, number, request)
        wire.send(Kind.MESSAGE, number, b"\xff")
        reason = (await wire.failure()).reason
        assert (reason == "PERMISSION_DENIED") == (who not in MATRIX[method]), (method, reason)


async def test_a_client_goes_over_it_with_tls(guarded: LocalNode, authority: TestAuthority) -> None:
    async with AsyncClient(guarded.address, tls=authority.client("admin")) as client:
        await client.create_topic("orders")
        assert client._connection._link._dialler.has_used_wire
        with pytest.raises(PermissionDenied):
            async with client.producer() as producer:
                await producer.send("orders", b"1")


async def is_closed_soon(descriptor, status):
    """Look at the socket itself: uvloop does not tell the protocol if the dial is cancelled very early."""
    for _ in range(1000):
        try:
            if not os.path.samestat(os.fstat(descriptor), status):
                return True
        except OSError:
            return True
        await asyncio.sleep(0.01)
    return False


async def test_a_client_that_gives_up_a_dial_ends_its_connection_at_once(guarded, authority, monkeypatch):
    """uvloop answers a cancelled dial with a TLS shutdown, which outlasts the loop of a short command."""
    greeted, greet = [], ClientConnection.send_hello
    node_loop, may_answer = asyncio.get_running_loop(), threading.Event()

    async def program():
        def cancel_the_dial(connection):
            node_loop.call_soon_threadsafe(may_answer.wait, 20)  # a TLS shutdown gets no answer meanwhile
            greet(connection)
            descriptor = connection.transport.get_extra_info("socket").fileno()
            greeted.append((descriptor, os.fstat(descriptor)))
            connection._owner()._upgrade.cancel()

        monkeypatch.setattr(ClientConnection, "send_hello", cancel_the_dial)
        client = AsyncClient(guarded.address, tls=authority.client("admin"))
        await client.connect()
        listing = asyncio.create_task(client.list_topics())
        await until(lambda: bool(greeted), pause_s=0)
        ended = await is_closed_soon(*greeted[0])
        may_answer.set()
        await asyncio.wait([listing])
        await client.close()
        return ended

    assert await asyncio.to_thread(uvloop.run, program())
