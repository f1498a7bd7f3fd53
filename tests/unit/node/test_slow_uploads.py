"""On every listener, slow uploads make way for a fast one, and then finish on the same connection."""

import asyncio
import json
from contextlib import AsyncExitStack

import grpc
import pytest

from quorumlog.local.addresses import free_ports
from quorumlog.node.requests import request_budget
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MIB
from quorumlog.proto.wire.frames import CALL_HEADER, HEADER, Kind
from tests.support.kafka import wire as kafka
from tests.support.local_node import batch_of
from tests.support.node.http_api import ENABLED
from tests.support.raw_wire import RawWire
from tests.support.waiting import until

VALUE_BYTES = 900_000
FIRST_BYTES = 200_000  # enough to be charged, and to start a streamed Kafka request
REQUEST = service_pb2.ProduceRequest(batches=[batch_of("t", [bytes(VALUE_BYTES)])]).SerializeToString()


@pytest.fixture
async def node(start_node, monkeypatch):
    monkeypatch.setattr(request_budget, "STALLED_S", 600)
    monkeypatch.setattr(request_budget, "STUCK_S", 600)
    monkeypatch.setattr(request_budget, "TRIAL_S", 0)
    (port,) = free_ports(1)
    node = await start_node(wire__listen="127.0.0.1:0", kafka__listen=f"127.0.0.1:{port}", **ENABLED)
    await node.create("t")
    return node


def over_http(node):
    body = json.dumps({"records": [{"value": "x" * VALUE_BYTES}]})
    head = "POST /v1/topics/t/records HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json"
    return node.node.http_address, f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def over_wire(node):
    payload = CALL_HEADER.pack(Method.PRODUCE.number, 0, 0) + REQUEST
    return node.wire.address, HEADER.pack(len(payload), Kind.CALL, 1) + payload


def over_kafka(node, padding=0):
    body = kafka.body("Produce", 7, **kafka.production("t", kafka.batch(bytes(VALUE_BYTES))))
    request = kafka.framed(kafka.header("Produce", 7) + body + bytes(padding))
    return str(node.config.kafka.endpoints[0].listen), request


def over_kafka_streamed(node):
    return over_kafka(node, padding=2 * MIB)


def stored(node):
    return node.raft_group.machine.topics.named("t").partitions[0].next_offset


@pytest.mark.slow
@pytest.mark.parametrize("listener", [over_http, over_wire, over_kafka, over_kafka_streamed])
async def test_slow_uploads_let_a_fast_one_pass_and_then_finish(node, listener):
    address, request = listener(node)
    pool = node.admission.memory.large
    pool.limit_bytes = len(request) * 5 // 2  # two requests fit, and one in the slow lane
    async with AsyncExitStack() as stack:

        async def send(data):
            connection = await RawWire.connect(address, greets=listener is over_wire)
            stack.push_async_callback(connection.close)
            connection.send_raw(data)
            return connection

        slow = [await send(request[:FIRST_BYTES]) for _ in range(2)]
        await until(lambda: pool.used_bytes > 1.9 * len(request))
        await send(request)
        await until(lambda: stored(node) == 1, units=10)
        (charge,) = pool.parked
        parked, running = sorted(slow, key=lambda each: not is_peer(each, charge.sender))

        parked.send_raw(request[FIRST_BYTES : 2 * FIRST_BYTES])
        transport = getattr(charge.sender, "connection", charge.sender).transport
        await until(lambda: not transport.is_reading(), units=10)
        parked.send_raw(request[2 * FIRST_BYTES :])
        assert (stored(node), charge.is_waiting) == (1, True)

        running.send_raw(request[FIRST_BYTES:])
        await until(lambda: stored(node) == 3 and pool.used_bytes == 0, units=10)


def is_peer(connection, sender):
    return sender.peer.endswith(f":{connection._writer.get_extra_info('sockname')[1]}")


async def test_a_half_received_grpc_message_loses_its_reservation_and_still_arrives(node):
    is_open = asyncio.Event()
    host, port = node.address.split(":")

    async def copy(reader, writer, free_bytes):
        try:
            while data := await reader.read(4096):
                if (free_bytes := free_bytes - len(data)) < 0:
                    await is_open.wait()
                writer.write(data)
        finally:
            writer.close()

    async def slow_link(reader, writer):
        from_node, to_node = await asyncio.open_connection(host, port)
        links.append(asyncio.gather(copy(reader, to_node, FIRST_BYTES), copy(from_node, writer, MIB)))

    links = []
    pool = node.admission.memory.unsized
    pool.limit_bytes = 1
    async with await asyncio.start_server(slow_link, "127.0.0.1", 0) as link:
        address = f"127.0.0.1:{link.sockets[0].getsockname()[1]}"
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            slow = channel.unary_unary(Method.PRODUCE)(REQUEST)
            await until(lambda: pool.used_bytes)
            assert (await node.produce(batch_of("t", [bytes(VALUE_BYTES)]))).base_offset == 0
            is_open.set()
            assert service_pb2.ProduceResponse.FromString(await slow).results[0].base_offset == 1
        for each in links:
            each.cancel()
        await asyncio.gather(*links, return_exceptions=True)
