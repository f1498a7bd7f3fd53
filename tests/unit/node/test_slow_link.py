"""Clients with their defaults on a link that is slow, or that falls silent."""

from __future__ import annotations

import asyncio
import os
import pickle
import threading
from contextlib import asynccontextmanager, closing

import pyarrow
import pytest

from quorumlog.client import AsyncClient, Client
from quorumlog.client.base import causes, errors
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.grpc import channels
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.local.addresses import free_ports
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from quorumlog.testing.relay import Relay
from tests.support.local_node import batch_of
from tests.support.node.fetch_stream import stream_request

BYTES_PER_S = 125_000  # 1 Mbit/s
SEVEN_SECONDS = 7 * BYTES_PER_S  # longer than any silence that a client accepts
LINKS = [("client", "node"), ("node", "client")]


@asynccontextmanager
async def slow_link(port, address):
    """Yield a relay that passes the connections to a port on to an address, slowly."""
    async with Relay() as relay:
        await relay.obey({"links": LINKS, "shape": {"rate": BYTES_PER_S}})
        await relay.serve("node", f"127.0.0.1:{port}", address, dialler="client")
        yield relay


async def read_to_the_end(stream):
    while await stream.read() is not None:
        pass


@pytest.mark.long
@pytest.mark.parametrize("wire", ["grpc", "fast"])
async def test_large_records_cross_a_slow_link_at_the_first_attempt(start_node, wire):
    port, wire_port, far_wire_port = free_ports(3)
    address, far_wire = f"127.0.0.1:{port}", f"127.0.0.1:{far_wire_port}"
    fast = {"wire__listen": far_wire, "wire__advertised": f"127.0.0.1:{wire_port}"} if wire == "fast" else {}
    node = await start_node(**fast)
    value = os.urandom(SEVEN_SECONDS)
    await node.create("up")
    await node.create("down")
    await node.produce(batch_of("down", [value]))

    async def send():
        client = AsyncClient(address, route="any")
        async with client, client.producer(enable_idempotence=False) as producer:  # so that it cannot repeat
            await producer.send("up", value)

    async def read():
        client = AsyncClient(address, route="any")
        async with client, client.consumer("down", end="latest", from_node=address) as consumer:
            return [record.value async for record in consumer]

    async with slow_link(port, node.address), slow_link(wire_port, far_wire):
        _, values = await asyncio.gather(send(), read())
    assert values == [value]


@pytest.mark.long
async def test_a_stream_ends_when_its_node_falls_silent(start_node):
    node, (port,) = await start_node(), free_ports(1)
    await node.create("quiet")
    link, target = NetworkLink("test", fast_wire=False), Target(f"127.0.0.1:{port}")
    async with slow_link(port, node.address) as relay:
        await link.call(target, service_pb2.StatusRequest(local=True), 30)
        stream = link.open_fetch(target)
        await stream.write(stream_request("quiet").SerializeToString())
        assert await stream.accepted()
        await relay.obey({"links": LINKS, "shape": {"hold": True}})
        with pytest.raises(errors.Unavailable, match=causes.NO_PONG):
            await read_to_the_end(stream)
        await link.close()


@pytest.mark.long
async def test_a_first_call_reaches_a_node_whose_handshake_outlasts_the_first_attempt(
    start_node, monkeypatch
):
    monkeypatch.setattr(channels, "_ATTEMPT_MS", 100)
    node, (port,) = await start_node(), free_ports(1)
    await node.create("orders")
    client = AsyncClient(f"127.0.0.1:{port}", connect_timeout_ms=1, request_timeout_ms=15_000)
    async with slow_link(port, node.address) as relay:
        await relay.obey({"links": LINKS, "shape": {"delay_s": 1.3}})
        try:
            assert (await client.describe_topic("orders")).name == "orders"
        finally:
            await client.close()


@pytest.mark.slow
async def test_a_split_has_the_timeout_of_a_read_to_connect(start_node):
    node = await start_node()
    await node.create("orders")
    await node.produce(batch_of("orders"))

    def read():
        with closing(Client(node.address, connect_timeout_ms=1)) as client:
            (split,) = client.scan("orders").splits(1)
        has_split.set()
        return pyarrow.table(pickle.loads(pickle.dumps(split))).num_rows

    has_split, status = threading.Event(), node.node.services.runner.handlers[Method.STATUS]

    async def slow_status(*arguments):
        await asyncio.sleep(0.3 * has_split.is_set())
        return await status(*arguments)

    node.node.services.runner.handlers[Method.STATUS] = slow_status
    assert await asyncio.to_thread(read) == 1


@pytest.mark.parametrize("text", ["Handshake timed out", "handshaker shutdown"])
def test_a_slow_handshake_is_no_failure_of_tls(text):
    assert causes.cause_of(f"failed to connect to all addresses; last error: {text}") == causes.SLOW_CONNECT
