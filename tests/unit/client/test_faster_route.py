"""Streams that began on gRPC or at a follower move to the faster route once it is available."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.network import pool
from quorumlog.client.network.network_link import NetworkLink
from tests.support.client.clusters import addresses
from tests.support.local_node import LocalNode, config_for
from tests.support.waiting import until


class Gate:
    """Closes every new fast wire connection of a node until `is_open` is set."""

    def __init__(self, node, monkeypatch):
        self.node, self.is_open, self.refused = node, False, 0
        register = node.wire.register

        def guarded(connection):
            self.refused += not self.is_open
            return self.is_open and register(connection)

        monkeypatch.setattr(node.wire, "register", guarded)

    @property
    def streams(self):
        return sum(len(each._streams) for each in self.node.wire._connections)


@pytest.fixture
async def gate(tmp_path, monkeypatch):
    node = await LocalNode.start(config_for(tmp_path, wire__listen="127.0.0.1:0"))
    await node.create("orders")
    yield Gate(node, monkeypatch)
    await node.stop()


@pytest.mark.sample(4)
@pytest.mark.parametrize("is_idempotent", [True, False], ids=["idempotent", "plain"])
@pytest.mark.parametrize("is_pipelined", [False, True], ids=["awaited", "pipelined"])
async def test_a_producer_and_a_consumer_move_to_the_fast_wire_and_keep_the_order(
    gate, monkeypatch, is_idempotent, is_pipelined
):
    monkeypatch.setattr(pool, "_WIRE_AGAIN_S", 0.05)
    async with (
        asyncio.timeout(30),
        AsyncClient(gate.node.address, attempt_timeout_ms=2000) as client,
        client.producer(enable_idempotence=is_idempotent, max_batch_size=200, buffer_memory=4000) as producer,
        client.consumer("orders") as consumer,
    ):
        received, last = [], None

        async def read():
            async for record in consumer:
                received.append(int(record.value))

        reading = asyncio.create_task(read())
        for number in itertools.count():
            await (producer.submit if is_pipelined else producer.send)("orders", b"%d" % number)
            await asyncio.sleep(0)
            if received and gate.refused >= 2:
                gate.is_open = True
            if last is None and gate.streams == 2:
                last = number + 20
            if number == last:
                break
        await producer.flush()
        await until(lambda: len(received) > last, pause_s=0)
        reading.cancel()
        assert received == list(range(last + 1))
        assert (await client.describe_topic("orders")).partitions[0].high_watermark == last + 1


async def test_a_group_member_joins_over_the_fast_wire_right_after_a_failed_dial(gate, monkeypatch):
    monkeypatch.setattr(pool, "_WIRE_AGAIN_S", 3600)
    monkeypatch.setattr(pool, "_FIRST_WIRE_S", 20)
    async with asyncio.timeout(30), AsyncClient(gate.node.address) as client:
        assert gate.refused
        gate.is_open = True
        async with client.queue("orders", group="workers"):
            assert gate.streams == 1


async def test_a_group_member_asks_the_leader_for_its_fast_wire_before_it_joins(gate, monkeypatch):
    monkeypatch.setattr(pool, "_FIRST_WIRE_S", 20)
    gate.is_open = True
    wire_link = NetworkLink("worker")
    stream = wire_link.open_join(Target(gate.node.address))
    try:
        await until(lambda: gate.streams == 1, pause_s=0)
    finally:
        stream.cancel()
        await wire_link.close()


@pytest.mark.fake_nodes
async def test_a_producer_leaves_a_follower_once_the_leader_responds(near):
    leader = near.nodes["n1"]
    await leader.stop()
    async with asyncio.timeout(30), AsyncClient(addresses(near)) as client, client.producer() as producer:
        offsets = [(await producer.send("one", b"relayed")).offset]
        await leader.start()
        while not leader.requests:
            client._connection.discover(0)  # as it does once a minute
            offsets.append((await producer.send("one", b"value")).offset)
    assert offsets == list(range(len(offsets)))
