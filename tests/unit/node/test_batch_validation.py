"""No batch that readers cannot decode is acknowledged, unless its sender vouches for it."""

import random
from unittest.mock import Mock

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.yield_budget import SLICE_US
from quorumlog.node.kafka.batches import _translated
from quorumlog.proto import batch_pb2, codec
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.batch import BadBatch, ParsedBatch, decode_batch, with_records
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.wire.frames import Kind
from quorumlog.storage.format.offset_index import BatchRow
from tests.support.local_node import error_info
from tests.support.lz4_frames import UNUSUAL
from tests.support.raw_wire import RawWire
from tests.support.seeds import seed_for

ZSTD = batch_pb2.CODEC_ZSTD


def body_of(values=(b"a", b"b"), **columns):
    return batch_pb2.BatchBody(values=values, **columns).SerializeToString()


def sealed(body, count=2, **header):
    header.update(encoding=1, count=count, span=count, body_size=len(body), body_crc32c=crc32c(body))
    return pb.TopicBatch(topic="orders", header=header, body=body)


MALFORMED = {
    "no message": sealed(b'{"drink": "espresso"}'),
    "more values": sealed(body_of(), 1),
    "fewer values": sealed(body_of(), 3),
    "keys": sealed(body_of(keys=[b"k"])),
    "timestamps": sealed(body_of(timestamp_deltas=[0])),
    "overflow": sealed(body_of(timestamp_deltas=[0, 2**63 - 1]), first_timestamp_ms=1),
    "underflow": sealed(body_of(timestamp_deltas=[0, -(2**63)]), first_timestamp_ms=-1),
    "null value": sealed(body_of(null_values=[2])),
    "null keys": sealed(body_of(keys=[b"", b""], null_keys=[1, 0])),
    "between steps": sealed(body_of([b""] * 20_000, null_values=[*range(4096), 4095]), 20_000),
    "header position": sealed(body_of(headers=[{"position": 2}])),
    "header value": sealed(body_of(headers=[{"names": ["n"]}])),
    "header name": sealed(body_of(headers=[{"names": ["n"], "values": [b""]}]).replace(b"n", b"\xff")),
    "offset deltas": sealed(body_of(offset_deltas=[0, 1])),
    "parts": sealed(body_of(parts={})),
    "not compressed": sealed(body_of(), codec=batch_pb2.CODEC_LZ4),
    "expands too far": sealed(codec.compress(ZSTD, body_of([b"", bytes(BATCH_BYTES_MAX)])), codec=ZSTD),
}


@pytest.fixture
async def node(start_node):
    node = await start_node(wire__listen="127.0.0.1:0")
    await node.create("orders")
    return node


async def over_grpc(node, method, request):
    """Return the reason for which a write is refused; empty if it is acknowledged."""
    if method.is_stream:
        (response,) = [each async for each in node.log.ProduceStream(iter([request]))]
        return response.results[0].failure.reason
    try:
        await getattr(node.log, method.short_name)(request)
    except grpc.aio.AioRpcError as error:
        return error_info(error).reason
    return ""


async def over_wire(node, method, request):
    wire = await RawWire.connect(node.wire.address)
    try:
        if method.is_stream:
            wire.begin(1, method, pb.ProduceRequest(), kind=Kind.OPEN)
            assert (await wire.read()).kind == Kind.ACCEPTED
            wire.send(Kind.MESSAGE, 1, request.SerializeToString())
            return pb.ProduceResponse.FromString((await wire.read()).payload).results[0].failure.reason
        wire.begin(1, method, request)
        return (await wire.failure()).reason
    finally:
        await wire.close()


@pytest.mark.parametrize("send", [over_grpc, over_wire])
@pytest.mark.parametrize("method", [Method.PRODUCE, Method.PRODUCE_STREAM, Method.TRANSACT])
async def test_a_malformed_batch_is_refused(node, send, method):
    producer_id = (await node.log.OpenProducer(pb.OpenProducerRequest())).producer_id
    for name, batch in MALFORMED.items():
        request = pb.ProduceRequest(batches=[batch])
        if method is Method.TRANSACT:
            request = pb.TransactRequest(batches=[batch], producer_id=producer_id, number=1)
        request.batches[0].header.producer_id = producer_id
        request.batches[0].has_largest_timestamp = True  # that does not vouch for the body
        assert await send(node, method, request) == "BAD_BATCH", name
    assert (await node.fetch("orders", 0)).high_watermark == 0


@pytest.mark.parametrize("send", [over_grpc, over_wire])
@pytest.mark.parametrize("method", [Method.PRODUCE, Method.PRODUCE_STREAM, Method.TRANSACT])
@pytest.mark.parametrize("vouches", [False, True])
async def test_an_unusual_lz4_frame_is_refused_whoever_vouches_for_it(node, send, method, vouches):
    producer_id = (await node.log.OpenProducer(pb.OpenProducerRequest())).producer_id
    for name, make in UNUSUAL.items():
        batch = sealed(make(body_of([b"a" * 99] * 2)), codec=batch_pb2.CODEC_LZ4, producer_id=producer_id)
        batch.is_well_formed = batch.has_largest_timestamp = vouches
        request = pb.ProduceRequest(batches=[batch])
        if method is Method.TRANSACT:
            request = pb.TransactRequest(batches=[batch], producer_id=producer_id, number=1)
        assert await send(node, method, request) == "BAD_BATCH", name


@pytest.mark.parametrize("send", [over_grpc, over_wire])
async def test_only_batches_that_are_quick_to_check_take_the_fast_path(node, send):
    node.engine.submit = fast_path = Mock(wraps=node.engine.submit)
    for batch, is_fast in [
        (sealed(body_of([b"a"] * 3, timestamp_deltas=[0, 9, 1]), 3), True),
        (sealed(codec.compress(ZSTD, body_of()), codec=ZSTD), True),
        (sealed(codec.compress(ZSTD, body_of([bytes(500_000)] * 2)), codec=ZSTD), False),
        (sealed(body_of([b""] * 3000, headers=[{"position": n} for n in range(3000)]), 3000), False),
    ]:
        fast_path.reset_mock()
        assert not await send(node, Method.PRODUCE_STREAM, pb.ProduceRequest(batches=[batch]))
        assert fast_path.called == is_fast
    assert (await node.fetch("orders", 0)).batches[0].header.last_timestamp_ms == 9


def test_a_large_batch_is_checked_in_short_steps():
    positions = range(20_000)
    headers = [{"position": each} for each in positions]
    body = body_of([b""] * 20_000, null_values=positions, timestamp_deltas=positions, headers=headers)
    steps_us = list(ParsedBatch(sealed(body, 20_000).header, body).check_in_steps())
    assert max(steps_us) <= SLICE_US < sum(steps_us)


async def test_the_python_client_vouches_for_its_batches(node, monkeypatch):
    monkeypatch.setattr(ParsedBatch, "check_in_steps", Mock(side_effect=BadBatch))
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await producer.send("orders", b"a")
        await producer.send("orders", b"b")
        await producer.send_many("orders", [b"c"] * 3)
        async with client.transaction() as transaction:
            transaction.send("orders", b"d")
        assert await client.end_offsets("orders") == {0: 6}


def random_batch(rng):
    """Return a batch in which each part is wrong now and then."""
    count = rng.randint(1, 5)

    def is_wrong():
        return rng.random() < 0.07

    def column(*items):
        return rng.choices(items, k=rng.randint(0, 6) if is_wrong() else count)

    def positions():
        return column(*range(6)) if is_wrong() else sorted(rng.sample(range(count), rng.randint(0, count)))

    columns = {
        "keys": column(b"", b"key"),
        "timestamp_deltas": column(0, 0, 1, -1, 2**63 - 1, -(2**63)),
        "null_values": positions(),
        "null_keys": positions(),
        "headers": [{"position": at, "names": column("n"), "values": column(b"v")} for at in positions()],
        "offset_deltas": positions() if is_wrong() else [],
    }
    body = body_of(column(b"", b"value"), **dict(rng.sample(list(columns.items()), rng.randint(0, 6))))
    kind = rng.choice(batch_pb2.Codec.values())
    body = bytearray(codec.compress(kind, body) if kind else body)
    if body and is_wrong():
        body[rng.randrange(len(body))] = rng.randrange(256)
    return sealed(bytes(body), count, codec=kind, first_timestamp_ms=rng.choice((0, 0, 1, -1)))


async def test_every_reader_decodes_what_is_accepted(node):
    rng = random.Random(seed_for("batch validation"))
    batches = [random_batch(rng) for _ in range(500)]
    results = (await node.log.Produce(pb.ProduceRequest(batches=batches))).results
    assert {each.failure.reason for each in results} == {"", "BAD_BATCH"}
    expected = []
    for batch, result in zip(batches, results, strict=True):
        if result.HasField("failure"):
            continue
        header = batch.header
        records = decode_batch(header, batch.body).records()
        expected += [(each.key, each.value, each.timestamp_ms) for each in records]
        for at, record in enumerate(records):
            assert ParsedBatch(header, batch.body).between(at, at + 1).records() == [record]  # queues
            row = BatchRow.of(header, 1, 0, 0, 0)
            assert (await _translated(row, batch.body, at, 1, False, Permit(None, int)))[0] == at  # Kafka
        if records[1:]:  # the cleaner
            kept = with_records(header, batch.body, range(1, header.count))
            assert decode_batch(*kept).records() == records[1:]
    async with AsyncClient(node.address) as client, client.consumer("orders", end="latest") as consumer:
        assert [(each.key, each.value, each.timestamp_ms) async for each in consumer] == expected
