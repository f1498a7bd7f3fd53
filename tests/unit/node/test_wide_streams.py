"""Many streams that each read a thousand partitions stay within a node's time and memory."""

import asyncio

import grpc
import pytest

from quorumlog.client import AsyncClient, Busy
from quorumlog.node.service.fetch_stream import partitions
from quorumlog.proto import records_pb2_grpc
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.service_pb2 import FetchStreamRequest
from tests.support.local_node import TIMEOUT_S, batch_of, error_info
from tests.support.waiting import until
from tests.support.work import counting

WIDE = 300  # too many for a push


def adding(numbers, topic="t"):
    added = {"topic": topic, "partitions": numbers, "offsets": [0] * len(numbers)}
    return FetchStreamRequest(add=[added], credit_bytes=1 << 40)


async def opened(node, request):
    call = node.log.FetchStream(timeout=TIMEOUT_S)
    await call.write(request)
    return call


def fetch_stream(node, topic):
    return opened(node, adding(range(WIDE), topic))


async def records_stream(node, topic):
    request = ConsumeRecordsRequest(topic=topic, all_partitions=True)
    call = records_pb2_grpc.RecordsStub(node.channel).ConsumeStream(request, timeout=TIMEOUT_S)
    await call.read()
    return call


@pytest.mark.parametrize("open_stream", [fetch_stream, records_stream])
async def test_a_write_that_wakes_many_does_no_more_in_one_turn_than_for_a_few(node, open_stream):
    async def longest_step(count):
        await node.create(topic := f"t{count}", WIDE)
        calls = [await open_stream(node, topic) for _ in range(count)]
        await until(
            lambda: (
                open_stream is records_stream or node.node.services.reads.stream_partitions == count * WIDE
            )
        )
        with counting("node/reading/backlog.py") as work:
            async with AsyncClient(node.address) as client, client.transaction() as transaction:
                for number in range(WIDE):
                    transaction.send(topic, b"v", partition=number)
            await asyncio.gather(*(call.read() for call in calls))
        for call in calls:
            call.cancel()
        await until(lambda: not node.node.services.reads.stream_partitions)
        return work.longest_step

    many, one = await longest_step(16), await longest_step(1)
    assert many < 5 * one


@pytest.fixture
async def small(node, monkeypatch):
    """A node whose streams may have ten partitions."""
    monkeypatch.setattr(partitions, "MAX_PARTITIONS", 10)
    monkeypatch.setattr(partitions, "_PARTITION_BYTES", 1 << 40)
    await node.create("t", 6)
    return node


async def test_a_stream_beyond_the_nodes_partitions_is_refused_until_another_ends(small):
    await small.produce(batch_of("t", [b"v"]))
    first = await opened(small, adding(range(6)))
    await first.read()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await (await opened(small, adding(range(6)))).read()
    assert error_info(caught.value).reason == "BUSY"
    async with AsyncClient(small.address, request_timeout_ms=300) as client, client.consumer("t") as consumer:
        with pytest.raises(Busy):
            await consumer.getone()
        first.cancel()
        assert (await consumer.getone()).value == b"v"


async def test_removed_moved_and_failed_partitions_are_given_back(small):
    reads = small.node.services.reads
    call = await opened(small, adding([0, 1, 2, 9]))
    await until(lambda: reads.stream_partitions == 3)
    await call.write(adding([0], "missing"))
    await call.write(adding([1, 2, 3]))
    await call.write(FetchStreamRequest(remove=[{"topic": "t", "partitions": [0, 1]}]))
    await until(lambda: reads.stream_partitions == 2)
    call.cancel()
    await until(lambda: reads.stream_partitions == 0)
