"""Records requests at the boundaries of what is valid."""

from types import SimpleNamespace

import grpc
import pytest

from quorumlog.node.service.records import appender
from quorumlog.node.service.records.immediate import select_immediately
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.local_node import TIMEOUT_S, error_info
from tests.support.node.streams import ScriptedStream
from tests.support.records import positions, write


@pytest.fixture
async def stub(node):
    """The stub of a node whose topic has two partitions, with one record each."""
    await node.create("orders", 2)
    stub = RecordsStub(node.channel)
    for partition in range(2):
        await stub.Produce(write("orders", b"first", partition=partition), timeout=TIMEOUT_S)
    return stub


async def reason_of(call):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return error_info(raised.value).reason


async def test_an_expected_end_offset_needs_a_partition_if_the_topic_has_two(stub):
    request = write("orders", b"second", expected_end_offset=1)
    assert await reason_of(stub.Produce(request, timeout=TIMEOUT_S)) == "BAD_REQUEST"
    request.partition = 0
    assert positions(await stub.Produce(request, timeout=TIMEOUT_S)) == [(0, 1)]


async def test_a_read_of_two_partitions_cannot_start_at_an_offset(stub):
    request = ConsumeRecordsRequest(topic="orders", all_partitions=True, offset=1)
    assert await reason_of(stub.Consume(request, timeout=TIMEOUT_S)) == "BAD_REQUEST"


async def test_an_exact_read_cannot_be_streamed(stub):
    request = ConsumeRecordsRequest(topic="orders", offset=0, exact=True)
    assert await reason_of(stub.ConsumeStream(request, timeout=TIMEOUT_S).read()) == "BAD_REQUEST"


async def test_a_produce_stream_may_end_without_a_request(node):
    stream = ScriptedStream(None)
    assert (await stream.run(node, Method.RECORDS_PRODUCE_STREAM), stream.responses) == ("OK", [])


async def test_a_read_by_offset_takes_the_fast_path_only_if_its_record_exists(node, stub):
    def select(offset):
        return select_immediately(node.raft_group, "orders", 0, topic_id=0, offset=offset, count=1, after=())

    assert select(0).records == 1
    assert select(1) is None


async def test_a_read_of_a_single_partition_is_refused_if_the_topic_has_two(stub):
    request = ConsumeRecordsRequest(
        topic="orders", single_partition=True, offset=0, exact=True, allow_stale=True
    )
    assert await reason_of(stub.Consume(request, timeout=TIMEOUT_S)) == "BAD_REQUEST"


async def test_a_record_gets_the_node_s_time_while_the_cluster_time_is_unknown(node, stub, monkeypatch):
    monkeypatch.setattr(type(node.engine), "cluster_time_ms", 0)
    monkeypatch.setattr(appender, "time", SimpleNamespace(time=lambda: 1_700_000_000.5))
    await stub.Produce(write("orders", b"second", partition=0), timeout=TIMEOUT_S)
    response = await stub.Consume(ConsumeRecordsRequest(topic="orders", offset=1), timeout=TIMEOUT_S)
    assert [each.timestamp_ms for each in response.records] == [1_700_000_000_500]
