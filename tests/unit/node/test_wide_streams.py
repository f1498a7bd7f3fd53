"""Many streams that each read a thousand partitions stay within a node's time and memory."""

import asyncio
import gc
import tracemalloc

import grpc
import pytest

from quorumlog.client import AsyncClient, Busy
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
async def small(node):
    """A node whose streams may have ten partitions."""
    node.node.services.reads.stream_partitions_max = 10
    await node.create("t", 6)
    return node


async def test_a_stream_beyond_the_nodes_partitions_is_refused_until_another_ends(small):
    await small.produce(batch_of("t", [b"v"]))
    first = await opened(small, adding(range(6)))
    await first.read()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await (await opened(small, adding(range(6)))).read()
    assert error_info(caught.value).reason == "BUSY"
    async with (
        AsyncClient(small.address, request_timeout_ms=1_000) as client,
        client.consumer("t") as consumer,
    ):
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


async def test_a_seek_needs_no_free_partitions_of_the_node(small):
    await small.produce(batch_of("t", [b"v"]))
    call = await opened(small, adding(range(6)))
    await call.read()
    again = adding(range(6))
    again.number = 1
    await call.write(again)
    while (await call.read()).request_number != 1:
        pass
    assert small.node.services.reads.stream_partitions == 6
    call.cancel()


async def write_to_each(node, partitions, value):
    async with AsyncClient(node.address) as client, client.transaction() as transaction:
        for number in range(partitions):
            transaction.send("t", value, partition=number)


async def partitions_read(call, count):
    numbers = []
    while len(numbers) < count:
        numbers += [record.partition for record in (await call.read()).records]
    return sorted(numbers)


async def test_a_whole_topic_stream_that_has_caught_up_keeps_little_more_than_its_offsets(node):
    await node.create("t", WIDE)
    tracemalloc.start()
    try:
        calls = [await records_stream(node, "t") for _ in range(4)]
        await write_to_each(node, WIDE, b"v")
        for call in calls:
            assert await partitions_read(call, WIDE) == list(range(WIDE))
        gc.collect()
        owners = "*/service/records/*", "*/reading/backlog.py"
        kept = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, each) for each in owners])
    finally:
        tracemalloc.stop()
    assert sum(trace.size for trace in kept.traces) < 25 * WIDE * len(calls)
    assert node.node.services.reads.stream_partitions == 0


async def test_whole_topic_streams_are_never_refused_and_leave_half_of_the_limit_to_consumers(small):
    reads = small.node.services.reads
    reads.stream_partitions_max = 12
    for _ in range(rounds := 12):
        await write_to_each(small, 6, bytes(150_000))
    request = ConsumeRecordsRequest(topic="t", all_partitions=True)
    # Without a growing window, the node cannot send the whole topic to a caller that does not read.
    async with grpc.aio.insecure_channel(small.address, [("grpc.http2.bdp_probe", 0)]) as channel:
        stub = records_pb2_grpc.RecordsStub(channel)
        calls = [stub.ConsumeStream(request, timeout=TIMEOUT_S) for _ in range(3)]
        firsts = [await call.read() for call in calls]
        assert reads.stream_partitions == 6
        consumer = await opened(small, adding(range(6)))
        await consumer.read()
        consumer.cancel()
        calls[0].cancel()
        for call, first in zip(calls[1:], firsts[1:], strict=True):
            numbers = [record.partition for record in first.records]
            numbers += await partitions_read(call, 6 * rounds - len(numbers))
            assert sorted(numbers) == sorted([*range(6)] * rounds)
        await until(lambda: reads.stream_partitions == 0)
