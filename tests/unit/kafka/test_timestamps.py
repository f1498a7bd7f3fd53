"""Lookups by time find the first matching record in every kind of batch; LogAppendTime."""

import asyncio
import time
from contextlib import nullcontext

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.local.addresses import free_addresses
from quorumlog.proto import batch_pb2, service_pb2
from quorumlog.proto.batch import encode_columns
from quorumlog.proto.methods import Method
from tests.support.kafka.fetching import APPEND_TIME, LARGEST, ask
from tests.support.kafka.wire import Record, batch, batches_of, pairs, records_of
from tests.support.node.fixtures import start_node  # noqa: F401
from tests.support.node.merged_batches import archive
from tests.support.older_level import older_level

DELTAS = 10, 500, 900, 20


@pytest.fixture
def address():
    return free_addresses(1)[0].client


@pytest.mark.parametrize(
    "kind", ["native", "earlier client", "earlier node", "kafka", "kafka with a wrong maximum"]
)
async def test_a_record_in_the_middle_of_a_batch_is_found(start_node, address, kind):  # noqa: F811
    base_ms = 10**13  # in the future, where the append time is no upper bound
    if kind == "earlier node":
        base_ms = 10**12
    times = [base_ms + each for each in DELTAS]
    with older_level(3) if kind == "earlier node" else nullcontext():
        node = await start_node(kafka__listen=address)
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("t")
        if kind == "native":
            await producer.send_records("t", [ProducerRecord(b"x", timestamp_ms=each) for each in times])
        elif kind.startswith("kafka"):
            head = {} if kind == "kafka" else {"max_timestamp": times[-1]}
            records = batch(*[Record(b"x", timestamp=each) for each in times], **head)
            await ask(address, lambda wire: wire.produce("t", records))
        else:
            header, body = encode_columns([bytes(99)] * 4, [None] * 4, times, {}, batch_pb2.CODEC_ZSTD)
            header.last_timestamp_ms = times[-1]
            request = service_pb2.ProduceRequest()
            request.batches.add(
                topic="t", header=header, body=body, has_largest_timestamp=kind == "earlier node"
            )
            await node.channel.unary_unary(Method.PRODUCE)(request.SerializeToString())
        await producer.send("t", b"x", timestamp_ms=base_ms + 600)
    queries = [*(base_ms + each for each in (0, 15, 400, 501, 900, 901)), LARGEST]
    found = await ask(address, lambda wire: [wire.list_offset("t", each).offset for each in queries])
    assert found == [0, 1, 1, 2, 2, -1, 2]


@pytest.mark.long
async def test_log_append_time_replaces_the_timestamps_of_new_records(start_node, address):  # noqa: F811
    node = await start_node(kafka__listen=address, log__reclaim_within="1s")
    given = [Record(b"x", timestamp=each) for each in DELTAS]

    def produce(wire):
        wire.create("t")
        assert wire.produce("t", batch(*given)).log_append_time is None
        resource = {"resource_type": 2, "resource_name": "t", "configs": pairs(APPEND_TIME)}
        assert wire.call("AlterConfigs", 2, resources=[resource]).responses[0].error_code == ErrorCode.none
        return wire.produce("t", batch(*given, codec=4)).log_append_time.timestamp()

    began_ms = int(time.time() * 1000) - 1_000
    reported_s = await ask(address, produce)
    async with AsyncClient(node.address) as client, client.producer() as producer:
        for _ in range(2):
            await asyncio.sleep(0.01)
            await producer.send_records("t", [ProducerRecord(b"x", timestamp_ms=each) for each in DELTAS])
        async with client.consumer("t", end="latest") as consumer:
            times = [each.timestamp_ms async for each in consumer]
        assert times == [*DELTAS, *[times[4]] * 4, *[times[8]] * 4, *[times[12]] * 4]
        assert began_ms < times[4] < times[8] < times[12] < time.time() * 1000 + 1_000
        assert int(reported_s) == times[4] // 1000

        def check(wire):
            assert [each.timestamp for each in records_of(wire.fetch("t"))] == times
            assert [each.timestamp_type for each in batches_of(wire.fetch("t"))] == [0, 1, 1, 1]
            assert [wire.list_offset("t", each).offset for each in (400, 901, times[4] + 1)] == [1, 4, 8]

        await ask(address, check)
        await archive(client, "t")
        await ask(address, check)


async def test_a_lookup_skips_a_malformed_batch(start_node, address):  # noqa: F811
    def look_up(wire):
        wire.create("t")
        assert wire.produce("t", batch(b"", packed=b"no records")).base_offset == 0
        wire.produce("t", batch(b"good"))
        return [wire.list_offset("t", each).offset for each in (0, LARGEST)]

    await start_node(kafka__listen=address, kafka__validate_records="false")
    assert await ask(address, look_up) == [1, 1]
