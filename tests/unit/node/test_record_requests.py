"""Records requests at the boundaries of what is valid."""

from types import SimpleNamespace

import grpc
import pytest

from quorumlog.node.service.records import appender
from quorumlog.node.service.records.grouping import groups_of
from quorumlog.node.service.records.immediate import select_immediately
from quorumlog.node.service.records.sequencing import producer_id_of
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from quorumlog.proto.service_pb2 import DeleteTopicRequest, OpenProducerRequest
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
    request = ConsumeRecordsRequest(topic="orders", partition=0, offset=0, exact=True)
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
    response = await stub.Consume(
        ConsumeRecordsRequest(topic="orders", partition=0, offset=1), timeout=TIMEOUT_S
    )
    assert [each.timestamp_ms for each in response.records] == [1_700_000_000_500]


async def test_an_exact_read_that_is_linearizable_returns_its_record(stub):
    request = ConsumeRecordsRequest(topic="orders", partition=0, offset=0, exact=True)
    assert [each.value for each in (await stub.Consume(request, timeout=TIMEOUT_S)).records] == [b"first"]


async def test_a_read_by_offset_leaves_the_fast_path_if_its_record_may_be_remote(node, stub, monkeypatch):
    group = node.raft_group
    archived = {group.machine.topics.named("orders").topic_id: None}
    monkeypatch.setattr(group.machine.offset_indexes.archive, "topics", archived)
    monkeypatch.setattr(group.reader, "look_up_now", lambda _: None)  # the index is not in memory
    assert select_immediately(group, "orders", 0, topic_id=0, offset=0, count=1, after=()) is None


async def new_producer(node):
    opened = await node.log.OpenProducer(OpenProducerRequest(), timeout=TIMEOUT_S)
    return producer_id_of(opened.producer_id, b"")


async def test_a_producer_id_with_a_wrong_checksum_is_refused(node, stub):
    *content, last = await new_producer(node)
    request = write("orders", b"second", producer_id=bytes([*content, last ^ 1]), sequence=1)
    assert await reason_of(stub.Produce(request, timeout=TIMEOUT_S)) == "BAD_REQUEST"


async def test_a_retry_is_not_stored_again_after_its_topic_was_recreated(node, stub):
    request = write("orders", b"second", producer_id=await new_producer(node), sequence=1)
    await stub.Produce(request, timeout=TIMEOUT_S)
    await node.topics.DeleteTopic(DeleteTopicRequest(name="orders"), timeout=TIMEOUT_S)
    await node.create("orders", 2)
    assert await reason_of(stub.Produce(request, timeout=TIMEOUT_S)) == "ALREADY_DONE"


async def test_a_retry_stays_in_doubt_until_its_first_result_is_sent(node, stub):
    request = write("orders", b"second", producer_id=await new_producer(node), sequence=1)
    await stub.Produce(request, timeout=TIMEOUT_S)
    call, service = ScriptedStream(), node.node.services._record_streams._service
    assert await service.appender.first_responses([request.SerializeToString()], call)
    assert call.writes.in_doubt


async def test_a_bad_request_without_a_producer_is_refused_without_a_majority(node, stub):
    node.engine.unconfirmed = 1000
    assert await reason_of(stub.Produce(write("orders"), timeout=TIMEOUT_S)) == "BAD_REQUEST"


@pytest.mark.parametrize(
    "alone",
    [write("orders"), write("orders", b"x", open_producer=True), write(f"{PREFIX}jobs", b"x")],
    ids=["empty", "opens a producer", "delayed job"],
)
def test_only_plain_appends_share_a_group(alone):
    plain = write("orders", b"x")
    assert list(map(len, groups_of([plain, plain, alone, plain, plain]))) == [2, 1, 2]
