"""A topic is recreated, or gains partitions, behind the back of a running producer."""

import asyncio

import pytest

from quorumlog.client import AsyncClient, Client, DeliveryFailed, ProducerRecord, UnknownPartition
from quorumlog.client.base.errors import ConnectionFailed
from quorumlog.client.connection.layout import Layout, PartitionCount
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.options import ProducerOptions
from quorumlog.client.producer.repartition import Repartitioner
from quorumlog.proto import service_pb2
from quorumlog.proto.partitioning import partition_of_key

KEYS = [b"%d" % (number % 23) for number in range(200)]


@pytest.fixture
async def admin(node):
    async with AsyncClient(node.address) as client:
        await client.create_topic("t", 8)
        yield client


@pytest.fixture
async def own(node, admin):
    async with AsyncClient(node.address) as client:
        yield client


async def recreate(admin, partitions=3):
    await admin.delete_topic("t")
    await admin.create_topic("t", partitions)


async def stored(admin):
    async with admin.consumer("t", end="latest") as consumer:
        return [record async for record in consumer if record.value != b"before"]


def check(records, results, count):
    """Each record is where its result says, once, in its key's partition, and in order."""
    assert {(each.partition, each.offset): each.value for each in records} == {
        (each.partition, each.offset): b"%d" % number for number, each in enumerate(results)
    }
    assert [each.partition for each in results] == [partition_of_key(key, count) for key in KEYS]
    for key in set(KEYS):
        offsets = [each.offset for each, other in zip(results, KEYS, strict=True) if other == key]
        assert offsets == sorted(set(offsets))


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 8, 11])
@pytest.mark.parametrize(
    "options", [{}, {"max_batch_size": 200}, {"enable_idempotence": False}, {"compression_type": "lz4"}]
)
async def test_submitted_records_reach_the_partitions_of_their_keys(admin, own, count, options):
    told = []
    async with own.producer(on_delivery=lambda error, place: told.append(place), **options) as producer:
        await producer.send("t", b"before")
        await (admin.add_partitions("t", count, force=True) if count > 8 else recreate(admin, count))
        deliveries = []
        for number, key in enumerate(KEYS):
            deliveries.append(await producer.submit("t", b"%d" % number, key, {"n": key}))
            if number % 40 == 0:
                await asyncio.sleep(0.002)
        results = [await each for each in deliveries]
    records = await stored(admin)
    check(records, results, count)
    assert all(dict(each.headers) == {"n": each.key} for each in records)
    assert sorted(told[1:]) == sorted(results)
    assert {type(each.partition) for each in results} == {int}


@pytest.mark.slow
@pytest.mark.parametrize("partitioner", [None, partition_of_key])
@pytest.mark.parametrize("call", ["send", "submit", "send_records"])
async def test_a_blocking_producer(node, admin, call, partitioner):
    loop = asyncio.get_running_loop()

    def produce():
        with Client(node.address) as client, client.producer(partitioner=partitioner) as producer:
            for _ in range(3):
                producer.send("t", b"before", KEYS[0])
            asyncio.run_coroutine_threadsafe(recreate(admin), loop).result()
            records = [ProducerRecord(b"%d" % number, key) for number, key in enumerate(KEYS)]
            if call == "send_records":
                return producer.send_records("t", records)
            sent = [getattr(producer, call)("t", each.value, each.key) for each in records]
            return sent if call == "send" else [each.result() for each in sent]

    results = await asyncio.to_thread(produce)
    check(await stored(admin), results, 3)


async def test_a_named_partition_stays_and_only_a_missing_one_fails(admin, own):
    key = next(each for each in KEYS if partition_of_key(each, 8) == 7)
    producer = own.producer()
    await producer.send("t", b"before")
    await recreate(admin)
    await producer.submit("t", b"gone", partition=7)
    moved = await producer.submit("t", b"moved", key)
    kept = await producer.submit("t", b"kept", key, partition=(partition_of_key(key, 3) + 1) % 3)
    with pytest.raises(DeliveryFailed) as raised:
        await producer.close()
    assert (raised.value.count, type(raised.value.errors[0])) == (1, UnknownPartition)
    assert (await moved).partition == partition_of_key(key, 3) != (await kept).partition
    assert {each.value for each in await stored(admin)} == {b"moved", b"kept"}


async def test_values_without_keys_move_as_whole_batches(admin, own):
    async with own.producer(max_batch_size=100) as producer:
        await producer.send("t", b"before")
        await recreate(admin, 1)
        results = await producer.send_many("t", [b"%020d" % number for number in range(100)])
    assert {each.partition for each in results} == {0}
    assert [int(each.value) for each in await stored(admin)] == list(range(100))


async def test_a_transaction_is_partitioned_again(admin, own):
    async with own.transaction() as transaction:
        transaction.send("t", b"before")
    await recreate(admin)
    async with own.transaction() as transaction:
        for number, key in enumerate(KEYS):
            transaction.send("t", b"%d" % number, key)
    check(await stored(admin), transaction.result.records, 3)


@pytest.mark.parametrize(("topic_id", "is_resent"), [(5, True), (6, False)])
def test_a_batch_that_may_be_in_its_partition_is_sent_there_again(topic_id, is_resent):
    """Only that partition can deduplicate it, unless the topic is gone."""
    core = ProducerCore(ProducerOptions(), lambda: 0.0)
    core.on_identity(1, 0)
    core.records.add("t", PartitionCount.of(Layout(5, 2)).chosen[1], b"value", b"key", (), 0, 0.0)
    core.next_request(0.0)
    core.on_lost(ConnectionFailed("lost"), 0.0)
    request = service_pb2.ProduceRequest.FromString(core.next_request(9.0))
    assert (request.batches[0].topic_id, request.batches[0].partition_count) == (5, 2)
    response = service_pb2.ProduceResponse(correlation=request.correlation)
    failure = response.results.add().failure
    failure.reason = "TOPIC_REPLACED"
    failure.metadata.update(topic="t", topic_id=str(topic_id), partitions="4")
    core.on_response(response, 9.0, "")
    assert (Repartitioner(core, None).outdated() is None) == is_resent
    if is_resent:
        (batch,) = service_pb2.ProduceRequest.FromString(core.next_request(9.0)).batches
        assert (batch.partition, batch.topic_id, batch.partition_count) == (1, 5, 0)
