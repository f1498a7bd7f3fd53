"""A large request is served in slices, and idle objects add nothing to the cost of a request."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.proto import batch_pb2, service_pb2
from quorumlog.proto.batch import Record, encode_batch
from tests.support.local_node import LocalNode, error_info
from tests.support.work import counting

pytestmark = pytest.mark.slow
SERVICES = ("node/requests/", "node/service/")


@pytest.fixture
async def client(node: LocalNode) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.address) as opened, asyncio.timeout(60):
        yield opened


def batch(records: list[Record], codec: batch_pb2.Codec = batch_pb2.CODEC_NONE) -> service_pb2.TopicBatch:
    header, body = encode_batch(records, codec)
    return service_pb2.TopicBatch(topic="orders", header=header, body=body)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "records",
    [
        [Record(b"1")] * 50_000,
        [Record(b"", headers=(("a", b""),))] * 20_000,
        [Record(b"", headers=(("", b""),) * 30_000)],
    ],
    ids=["values", "records with headers", "headers of one record"],
)
async def test_record_sizes_are_checked_in_slices(
    node: LocalNode, client: AsyncClient, records: list[Record]
) -> None:
    await client.create_topic("orders", max_record_bytes=100)
    large = batch(records)
    with counting(*SERVICES, "proto/batch.py") as work:
        await node.produce(large)
    assert work.longest_step < 25_000
    assert await client.end_offsets("orders") == {0: len(records)}


@pytest.mark.parametrize(
    ("last", "fits"),
    [
        (Record(b"x" * 101), False),
        (Record(b"x" * 50, b"k" * 51), False),
        (Record(b"x" * 50, b"k" * 25, (("a", b"v" * 12), ("b", b"v" * 12))), False),
        (
            Record(b"x" * 50, b"k" * 24, (("a", b"v" * 12), ("b", b"v" * 12), ("traceparent", b"t" * 55))),
            True,
        ),
    ],
)
async def test_the_last_of_many_records_is_checked(
    node: LocalNode, client: AsyncClient, last: Record, fits: bool
) -> None:
    await client.create_topic("orders", max_record_bytes=100)
    producing = node.produce(batch([*[Record(b"1", headers=(("a", b""),))] * 5_000, last]))
    if fits:
        await producing
        return
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await producing
    assert error_info(caught.value).reason == "BATCH_TOO_LARGE"


async def test_a_commit_does_not_examine_the_other_partitions_of_a_member(client: AsyncClient) -> None:
    await client.create_topic("orders", 300)
    async with client.consumer("orders", group="billing", commit="manual") as consumer:
        while not (assigned := await consumer.assignment()):
            await consumer.getmany(20)
        first = min(assigned)
        with counting("member_partitions.py") as work:
            for _ in range(3):
                await consumer.commit({first: 0})
    assert work.total < 300


async def test_a_consumer_finds_all_positions_in_one_pass_over_its_records(
    client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ConsumerCore, "_check", lambda _: None)  # the invariants read all records
    await client.create_topic("orders", 100)
    async with client.producer() as producer:
        await producer.send_many("orders", [b"x"] * 500, partition=7)
    async with client.consumer("orders", group="billing", commit="manual") as consumer:
        await consumer.getone()  # the others wait in the handover
        with counting("consumer/handover.py", "consumer/group/") as work:
            await consumer.commit()
        assert work.total < 10_000
        assert (await consumer.committed())["orders", 7] == 1


async def test_a_large_group_is_described_in_slices(client: AsyncClient) -> None:
    await client.create_topic("orders", 1_000)
    await client.commit_offsets("billing", {("orders", number): 0 for number in range(1_000)})
    with counting(*SERVICES) as work:
        assert len((await client.describe_group("billing")).partitions) == 1_000
    assert work.longest_step < work.total / 3


async def test_long_metadata_is_summed_once_per_commit(client: AsyncClient) -> None:
    await client.create_topic("orders", 500)
    offsets = [
        service_pb2.GroupOffset(topic="orders", partition=each, metadata="x" * 99) for each in range(500)
    ]
    with counting("machine/group/groups.py") as work:
        await client._connection.call(
            service_pb2.CommitOffsetsRequest(group="billing", offsets=offsets), write=True
        )
    assert work.total < 20 * len(offsets)


async def test_writes_and_new_topics_do_not_examine_idle_queues(client: AsyncClient) -> None:
    await client.create_topic("jobs")
    await client.create_topic("orders")
    for number in range(30):
        async with client.queue("jobs", group=f"queue-{number}"):
            pass
    async with client.producer() as producer:
        with counting("coordinator/coordinator.py", "coordinator/queue_partition.py") as work:
            for number in range(20):
                await producer.send("orders", b"x")
                await producer.send("jobs", b"x")
                await client.create_topic(f"new-{number}")
    assert work.total < 600


async def test_a_job_costs_the_same_beside_empty_partitions(client: AsyncClient) -> None:
    await client.create_topic("jobs", 500)
    async with client.queue("jobs", group="mail") as queue:
        await queue.send(b"first")
        await (await queue.next_job()).ack()
        with counting("coordinator/queue_partition.py") as work:
            for _ in range(5):
                await queue.send(b"job")
                await (await queue.next_job()).ack()
    assert work.total < 2_000
