"""Packed produce requests on a real node, as a plain gRPC stub sends them."""

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.node.service.appending import produce
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch_pb2 import CODEC_LZ4
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.packed import PackedColumns, PackedTopic, packed_request
from quorumlog.proto.protocol import PACKED_BATCHES_MAX
from quorumlog.raft.base.errors import Busy
from tests.support.local_node import TIMEOUT_S, batch_of, error_info
from tests.support.lz4_frames import tiny_blocks
from tests.support.node.requests import values_in


def packed(*batches):
    names = list(dict.fromkeys(each.topic for each in batches))
    rows = [
        (
            *(names.index(each.topic), each.partition, header.count, header.codec),
            *(header.first_timestamp_ms, header.last_timestamp_ms),
            *(header.producer_id, header.producer_epoch, header.sequence, header.body_crc32c, each.body),
        )
        for each in batches
        for header in [each.header]
    ]
    topics = [PackedTopic(name, 0, 0) for name in names]
    return service_pb2.ProduceRequest.FromString(
        packed_request(topics, PackedColumns(*zip(*rows, strict=True)), 7, 0)
    )


def reasons(response):
    return ["skipped" if each.is_skipped else each.failure.reason for each in response.results]


@pytest.fixture(params=["in callbacks", "in tasks"])
async def stream(request, node, monkeypatch):
    """Yield a function that sends a request on one stream, and returns its response."""
    if request.param == "in tasks":
        monkeypatch.setattr(produce, "_FAST_PATH_BYTES", 0)
    await node.create("a", 3)
    await node.create("b", 2)
    call = node.log.ProduceStream(timeout=TIMEOUT_S)

    async def exchange(message):
        await call.write(message)
        return await call.read()

    yield exchange
    call.cancel()


async def open_producer(node):
    return (await node.log.OpenProducer(service_pb2.OpenProducerRequest(), timeout=TIMEOUT_S)).producer_id


async def test_the_batches_of_several_topics_get_one_result_and_their_own_offsets(node, stream):
    await stream(service_pb2.ProduceRequest(batches=[batch_of("a", [b"0", b"1"])]))
    response = await stream(
        packed(batch_of("a", [b"2"]), batch_of("b", [b"x", b"y"], partition=1), batch_of("a", [b"3"]))
    )
    assert (list(response.base_offsets), reasons(response), response.correlation) == ([2, 0, 3], [""], 7)
    after = [response.results[0].token]
    assert values_in(await node.fetch("a", 0, after=after)) == [b"0", b"1", b"2", b"3"]
    assert values_in(await node.fetch("b", 0, partition=1, after=after)) == [b"x", b"y"]


async def test_a_batch_that_the_state_machine_refuses_makes_it_skip_the_others(node, stream):
    producer = await open_producer(node)
    batches = [batch_of("a", partition=n, producer=(producer, 0, 5 * (n == 1))) for n in range(3)]
    response = await stream(packed(*batches))
    assert reasons(response) == ["skipped", "OUT_OF_SEQUENCE", "skipped"]
    assert all(each.HasField("failure") for each in response.results)
    assert list((await stream(packed(batches[0], batches[2]))).base_offsets) == [0, 0]


async def test_a_repeated_batch_gets_its_first_result_beside_a_new_one(node, stream):
    producer = await open_producer(node)
    one, other, new = (batch_of("a", partition=n, producer=(producer, 0, 0)) for n in range(3))
    (first,) = (await stream(packed(one, other))).results
    again = await stream(packed(one, new))
    assert not again.base_offsets
    assert [(each.duplicate, each.token == first.token) for each in again.results] == [
        (True, True),
        (False, False),
    ]
    assert values_in(await node.fetch("a", 0)) == [b"value"]


SPOILED = {
    "topic_indexes": (1, "UNKNOWN_TOPIC"),
    "partitions": (3, "UNKNOWN_PARTITION"),
    "counts": (0, "BAD_BATCH"),
    "codecs": (2**32 - 1, "BAD_BATCH"),
    "body_crc32cs": (1, "BAD_CHECKSUM"),
}


@pytest.mark.parametrize(
    ("column", "value", "reason"), [*((k, *v) for k, v in SPOILED.items()), ("counts", 9, "BAD_BATCH")]
)
async def test_an_invalid_batch_fails_no_other(stream, column, value, reason):
    request = packed(batch_of("a"), batch_of("a", partition=1), batch_of("a", partition=2))
    if column == "topic_indexes":
        request.packed.MergeFrom(
            service_pb2.PackedBatches(topics=["gone"], topic_ids=[0], partition_counts=[0])
        )
    getattr(request.packed, column)[1] = value
    assert reasons(await stream(request)) == ["", reason, ""]


async def test_the_rules_of_a_topic_hold(node, stream):
    async with AsyncClient(node.address) as client:
        await client.create_topic("small", max_record_bytes=10)
    stamped = {"kafka_configs": '{"message.timestamp.type":"LogAppendTime"}'}
    change = {"topic_id": (await node.create("stamped")).topic_id, "settings": stamped}
    await propose_one(node.raft_group, entry_pb2.Operation(configure_topic=change), TIMEOUT_S)
    assert reasons(await stream(packed(batch_of("a"), batch_of("small", [bytes(11)])))) == [
        "",
        "BATCH_TOO_LARGE",
    ]
    assert list((await stream(packed(batch_of("a"), batch_of("stamped")))).base_offsets) == [1, 0]
    assert (await node.fetch("stamped", 0)).batches[0].header.first_timestamp_ms > 1


async def test_a_body_that_nobody_vouches_for_is_decoded(stream):
    request = packed(batch_of("a"), batch_of("b", [b"one", b"two"]))
    request.packed.counts[1], request.packed.is_well_formed = 1, False
    assert reasons(await stream(request)) == ["", "BAD_BATCH"]


async def test_an_lz4_frame_of_tiny_blocks_is_refused(stream):
    tiny = batch_of("b", [bytes(200)])
    tiny.body, tiny.header.codec = tiny_blocks(tiny.body), CODEC_LZ4
    tiny.header.body_size, tiny.header.body_crc32c = len(tiny.body), crc32c(tiny.body)
    assert reasons(await stream(packed(batch_of("a"), tiny))) == ["", "BAD_BATCH"]


async def test_an_error_of_raft_is_that_of_every_batch(node, stream, monkeypatch):
    def refuse(*_):
        raise Busy("the queue is full")

    monkeypatch.setattr(node.engine, "begin", refuse)
    monkeypatch.setattr(node.engine, "submit", refuse)
    assert reasons(await stream(packed(batch_of("a"), batch_of("b")))) == ["BUSY", "BUSY"]


MALFORMED = {
    "a short column": lambda request: request.packed.sequences.pop(),
    "wrong sizes": lambda request: request.packed.body_sizes.__setitem__(0, 1),
    "no such topic": lambda request: request.packed.topic_indexes.__setitem__(0, 2),
    "no topic id": lambda request: request.packed.topic_ids.pop(),
    "no batch": lambda request: request.packed.ClearField("partitions"),
    "both fields": lambda request: request.batches.append(batch_of("a")),
    "too many": lambda request: request.CopyFrom(packed(*[batch_of("a")] * (PACKED_BATCHES_MAX + 1))),
}


@pytest.mark.parametrize("fault", MALFORMED)
async def test_a_malformed_request_is_refused_whole(node, stream, fault):
    MALFORMED[fault](request := packed(batch_of("a"), batch_of("b")))
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await stream(request)
    assert error_info(raised.value).reason == "BAD_REQUEST"
    assert not (await node.fetch("a", 0)).batches


async def test_a_unary_call_has_a_result_for_each_batch(node):
    await node.create("a", 2)
    response = await node.log.Produce(packed(batch_of("a"), batch_of("a", partition=1)), timeout=TIMEOUT_S)
    assert (reasons(response), list(response.base_offsets)) == (["", ""], [])
