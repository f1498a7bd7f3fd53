"""More streams than one connection takes: gRPC lets the others wait without a word, and calls with them."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.network import pool
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.node.grpc import listener as listening
from quorumlog.node.peers import channels as node_channels
from quorumlog.proto import service_pb2, service_pb2_grpc
from quorumlog.proto.protocol import STREAMS_PER_CONNECTION
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until

MORE_THAN_FIT = listening._STREAMS_PER_CONNECTION + 76


def test_a_connection_is_never_given_more_streams_than_a_node_takes() -> None:
    for most in (STREAMS_PER_CONNECTION, node_channels.STREAMS_MAX):
        assert most <= listening._STREAMS_PER_CONNECTION // 2


async def test_streams_share_connections_up_to_a_bound_and_reuse_free_ones(node, monkeypatch) -> None:
    monkeypatch.setattr(pool, "STREAMS_PER_CONNECTION", 2)
    link, target = NetworkLink("test"), Target(node.address)

    def counts():
        return [each.bulk for each in link._pool(target)._channels]

    try:
        streams = [link.open_produce(target) for _ in range(5)]
        await until(lambda: counts() == [2, 2, 1], pause_s=0)
        await link.call(target, service_pb2.ListTopicsRequest(), TIMEOUT_S)
        streams[0].cancel()
        await until(lambda: counts() == [1, 2, 1, 0], pause_s=0)
        streams.append(link.open_produce(target))
        assert counts() == [2, 2, 1, 0]
    finally:
        await link.close()


@pytest.mark.long
async def test_more_partitions_than_a_connection_has_streams_are_all_read(node: LocalNode) -> None:
    partitions = {"a": 1000, "b": MORE_THAN_FIT - 1000}
    for topic, count in partitions.items():
        await node.create(topic, count)
        batches = [batch_of(topic, partition=partition) for partition in range(count)]
        await node.log.Produce(service_pb2.ProduceRequest(batches=batches), timeout=TIMEOUT_S)
    async with AsyncClient(node.address) as client, client.consumer(*partitions) as consumer:
        # Before the end of the topics is reached all streams are open, and stay so.
        records = [await consumer.getone() for _ in range(MORE_THAN_FIT)]
        assert len({(record.topic, record.partition) for record in records}) == MORE_THAN_FIT
        assert [topic.name for topic in await client.list_topics()] == ["a", "b"]
        async with client.producer() as producer:
            assert (await producer.send("a", b"and on", partition=7)).offset == 1
        assert (await consumer.getone()).value == b"and on"


@pytest.mark.slow
async def test_relayed_streams_hold_up_neither_each_other_nor_forwarded_calls(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_channels, "STREAMS_MAX", 10)
    monkeypatch.setattr(listening, "_STREAMS_PER_CONNECTION", 20)
    leader = await start_node("n1")
    follower = await start_node("n2", leads=False)
    follower.follow(leader)
    await follower.create("orders")
    async with AsyncExitStack() as opened:
        for number in range(35):
            channel = follower.channel_as(None)  # its own connection: the bound is the relay's here
            log = service_pb2_grpc.LogStub(channel)  # type: ignore[no-untyped-call]
            stream = log.ProduceStream()
            opened.callback(stream.cancel)
            await stream.write(service_pb2.ProduceRequest(batches=[batch_of("orders")]))
            async with asyncio.timeout(TIMEOUT_S):
                assert (await stream.read()).results[0].base_offset == number
        assert (await follower.produce(batch_of("orders"))).base_offset == 35
        lent = follower.node._parts.channels._lent
        assert sorted(lent.values()) == [5, 10, 10, 10]
    async with asyncio.timeout(TIMEOUT_S):
        await until(lambda: not lent, pause_s=0)


async def test_a_relayed_stream_that_ends_frees_exactly_one_place_on_its_connection(node, monkeypatch):
    monkeypatch.setattr(node_channels, "STREAMS_MAX", 2)
    channels = node.node._parts.channels
    ended, kept = [await channels.lend(node.address, TIMEOUT_S) for _ in range(2)]
    ended.release()
    later = [await channels.lend(node.address, TIMEOUT_S) for _ in range(2)]
    assert [each.channel is kept.channel for each in later] == [True, False]
