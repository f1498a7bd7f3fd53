"""AsyncProducer against nodes that fail on order: every record once, in order, and the truth in the end."""

from __future__ import annotations

import asyncio
import hashlib

import grpc
import pytest

from quorumlog.client import AsyncClient, AsyncProducer, BatchDelivery, Delivery, ProducerRecord
from quorumlog.client.base import errors
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.producer import sender as module
from quorumlog.proto.batch import decode_batch
from quorumlog.proto.service_pb2 import DeleteTopicRequest
from tests.support.client.clusters import RealCluster, stored
from tests.support.fake_node import FakeCluster, Fault, Refused
from tests.support.tokens import token_of
from tests.support.waiting import UNIT_S


def addresses(cluster: FakeCluster) -> list[str]:
    return [node.address for node in cluster.nodes.values()]


def all_requests(cluster: FakeCluster) -> int:
    return sum(node.requests for node in cluster.nodes.values())


@pytest.mark.fake_nodes
async def test_a_record_is_acknowledged_with_its_place(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        metadata = await producer.send("one", b"value", key=b"key", headers={"h": b"1"}, timestamp_ms=5)
        assert isinstance(metadata, RecordMetadata)
        assert metadata[:3] == ("one", 0, 0)
        assert metadata.token == client.session_token == token_of(cluster.raft_index)
        assert metadata.sync_policy == "always"
    (batch,) = await cluster.batches("one")
    (record,) = decode_batch(batch.header, batch.body).records()
    assert (record.value, record.key, record.headers, record.timestamp_ms) == (
        b"value",
        b"key",
        (("h", b"1"),),
        5,
    )


@pytest.mark.fake_nodes
async def test_records_sent_together_share_a_request(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"first")
        before = all_requests(cluster)
        sent = await asyncio.gather(*(producer.send("one", b"%d" % number) for number in range(100)))
        assert [metadata.offset for metadata in sent] == list(range(1, 101))
        assert all_requests(cluster) - before <= 3


@pytest.mark.fake_nodes
async def test_a_leader_that_was_named_in_vain_is_asked_again(cluster: FakeCluster) -> None:
    """The producer woke only at the end of a pause, and there is no pause if the leader is known."""
    for node in cluster.nodes.values():
        node.opens_nothing = True
    async with (
        AsyncClient(addresses(cluster), attempt_timeout_ms=200) as client,
        client.producer() as producer,
    ):
        delivery = await producer.submit("one", b"value")
        while not producer._core.backoff.failures:  # noqa: ASYNC110 - it has no event of its own
            await asyncio.sleep(0.01)
        for node in cluster.nodes.values():
            node.opens_nothing = False
        async with asyncio.timeout(60):
            assert (await delivery).offset == 0


async def test_a_sender_that_comes_late_does_not_pass_those_who_wait(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        # All of these wait to be told how many partitions there are; they go on one after the other.
        early = [asyncio.create_task(producer.submit("one", b"%d" % number)) for number in range(5)]
        while "one" not in client._connection.topics._partitions:  # noqa: ASYNC110 - it has no event of its own
            await asyncio.sleep(0)
        await producer.submit("one", b"late")
        await asyncio.gather(*early)
    assert await stored(cluster) == [b"0", b"1", b"2", b"3", b"4", b"late"]


@pytest.mark.fake_nodes
async def test_a_client_that_knows_a_follower_goes_to_the_leader(cluster: FakeCluster) -> None:
    async with AsyncClient(cluster.nodes["n2"].address) as client, client.producer() as producer:
        await producer.send("one", b"1")
    assert cluster.nodes["n1"].requests == 1
    assert cluster.nodes["n2"].requests == 0


@pytest.mark.fake_nodes
async def test_a_client_that_asks_for_it_leaves_forwarding_to_the_node(cluster: FakeCluster) -> None:
    async with AsyncClient(cluster.nodes["n2"].address, route="any") as client, client.producer() as producer:
        await producer.send("one", b"1")
    assert cluster.nodes["n2"].requests == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        Fault.DROP_BEFORE,
        Fault.DROP_AFTER,
        Fault.NO_LEADER,
        Fault.BUSY,
        Fault.UNKNOWN_BEFORE,
        Fault.UNKNOWN_AFTER,
        Fault.HANG,
    ],
)
@pytest.mark.fake_nodes
async def test_after_any_failure_every_record_is_there_once_and_in_order(
    cluster: FakeCluster, fault: Fault
) -> None:
    expected = [b"%d" % number for number in range(300)]
    client = AsyncClient(addresses(cluster), attempt_timeout_ms=300)
    async with client, client.producer(max_batch_size=1000) as producer:
        await producer.send("one", expected[0])
        for node in cluster.nodes.values():
            node.faults.extend([fault] * 2)
        deliveries = [await producer.submit("one", value) for value in expected[1:]]
        offsets = [(await delivery).offset for delivery in deliveries]
    assert await stored(cluster) == expected
    assert offsets == list(range(1, 300))


@pytest.mark.fake_nodes
async def test_another_leader_is_found_when_the_leader_goes_away(cluster: FakeCluster) -> None:
    async with AsyncClient(cluster.nodes["n1"].address) as client, client.producer() as producer:
        await producer.send("one", b"1")
        cluster.leader = None
        await cluster.nodes["n1"].stop()
        delivery = await producer.submit("one", b"2")
        cluster.leader = "n3"
        assert (await delivery).offset == 1
    assert cluster.nodes["n3"].requests >= 1


@pytest.mark.fake_nodes
async def test_a_leader_that_says_that_it_no_longer_leads_is_left(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"1")
        cluster.leader = "n2"
        assert (await producer.send("one", b"2")).offset == 1
    assert cluster.nodes["n2"].requests == 1


@pytest.mark.fake_nodes
async def test_a_record_that_is_refused_for_good_fails_and_others_do_not(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"0")
        cluster.nodes["n1"].faults.append(Fault.BAD_BATCH)
        with pytest.raises(errors.InvalidBatch):
            await producer.send("one", b"1")
        await producer.send("one", b"2")
    assert await stored(cluster) == [b"0", b"2"]


@pytest.mark.fake_nodes
async def test_the_delivery_timeout_says_unknown_with_the_endpoints_tried(cluster: FakeCluster) -> None:
    client = AsyncClient(addresses(cluster), attempt_timeout_ms=100)
    async with client, client.producer(delivery_timeout_ms=500) as producer:
        await producer.send("one", b"1")
        for node in cluster.nodes.values():
            node.stalled = True
        with pytest.raises(errors.DeliveryTimeout, match="may have been written") as failed:
            await producer.send("one", b"2")
        assert failed.value.outcome_unknown
        assert cluster.nodes["n1"].address in str(failed.value)


@pytest.mark.fake_nodes
async def test_a_leader_that_sleeps_is_left_when_the_others_follow_another(cluster: FakeCluster) -> None:
    """Its connection stands, and it will answer when it wakes up, minutes later perhaps."""
    client = AsyncClient(addresses(cluster), attempt_timeout_ms=60_000)
    async with client, client.producer() as producer:
        await producer.send("one", b"1")
        await client.status()
        cluster.nodes["n1"].stalled = True
        cluster.leader = "n2"
        async with asyncio.timeout(20):
            await producer.send("one", b"2")
    assert await stored(cluster) == [b"1", b"2"]


@pytest.mark.slow
@pytest.mark.fake_nodes
async def test_a_slow_leader_that_answers_pings_is_left_only_when_it_is_deposed(cluster):
    def asked():
        return cluster.nodes["n2"].statuses + cluster.nodes["n3"].statuses

    client = AsyncClient(addresses(cluster), attempt_timeout_ms=60_000)
    async with client, client.producer(delivery_timeout_ms=20_000) as producer:
        await producer.send("one", b"1")
        stream, before = producer._sender._stream, asked()
        cluster.nodes["n1"].stalled = True
        waiting = asyncio.create_task(producer.send("one", b"2"))
        while asked() < before + 4 and not waiting.done():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert producer._sender._stream is stream
        cluster.leader = "n2"
        await waiting
    assert await stored(cluster) == [b"1", b"2"]


@pytest.mark.fake_nodes
async def test_flush_raises_for_undelivered_records_that_no_task_awaited(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        producer = client.producer()
        await producer.send("one", b"0")
        cluster.nodes["n1"].faults.append(Fault.BAD_BATCH)
        await producer.submit("one", b"1")
        with pytest.raises(errors.DeliveryFailed, match="1 record was not delivered") as failed:
            await producer.flush()
        assert failed.value.count == 1
        await producer.close()


async def test_leaving_the_block_flushes(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        async with client.producer() as producer:
            for number in range(50):
                await producer.submit("one", b"%d" % number)
        assert len(await stored(cluster)) == 50
        with pytest.raises(errors.ClientClosed):
            await producer.send("one", b"late")


async def test_leaving_the_client_flushes_its_producers(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        await client.producer().submit("one", b"1")
    assert await stored(cluster) == [b"1"]


@pytest.mark.fake_nodes
async def test_the_buffer_is_bounded_and_senders_wait_in_turn(cluster: FakeCluster) -> None:
    client = AsyncClient(addresses(cluster))
    async with client, client.producer(buffer_memory=1000, max_batch_size=300) as producer:
        await producer.send("one", b"first")
        cluster.nodes["n1"].stalled = True
        tasks = [asyncio.create_task(producer.submit("one", b"%03d" % number)) for number in range(100)]
        await asyncio.wait(tasks, timeout=0.3)
        waiting = sum(not task.done() for task in tasks)
        assert 80 < waiting < 100
        cluster.nodes["n1"].stalled = False
        await cluster.nodes["n1"].stop()
        cluster.leader = "n2"
        await asyncio.gather(*tasks)
    assert await stored(cluster) == [b"first", *(b"%03d" % number for number in range(100))]


@pytest.mark.fake_nodes
async def test_a_full_buffer_that_never_empties_is_an_error(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster), attempt_timeout_ms=10_000) as client:
        producer = client.producer(buffer_memory=1, delivery_timeout_ms=1_000)
        await producer.send("one", b"first")
        cluster.nodes["n1"].stalled = True
        delivery = await producer.submit("one", b"1")
        with pytest.raises((errors.BufferTimeout, errors.DeliveryTimeout)):
            await producer.send("one", b"2")
        with pytest.raises(errors.DeliveryTimeout):
            await delivery
        await producer.close()


async def test_cancelling_one_sender_leaves_the_others_alone(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"0")
        one, other = (asyncio.create_task(producer.send("one", value)) for value in (b"1", b"2"))
        await asyncio.sleep(0)
        one.cancel()
        assert (await other).offset == 2
    assert await stored(cluster) == [b"0", b"1", b"2"]


async def test_many_values_are_stored_in_order_in_few_batches(cluster: RealCluster) -> None:
    values = [b"%d" % number for number in range(10_000)]
    async with AsyncClient(addresses(cluster)) as client, client.producer(max_batch_size=8192) as producer:
        batches = await producer.send_many("one", values)
        spread = await producer.send_many("t", values)
    assert await stored(cluster) == values
    assert sum(batch.count for batch in batches) == 10_000
    assert batches[1].record(5).offset == batches[0].count + 5
    assert {batch.partition for batch in spread} == {0, 1, 2}


@pytest.mark.parametrize("codec", ["lz4", "zstd"])
async def test_values_may_be_compressed(cluster: RealCluster, codec: str) -> None:
    lines = [hashlib.md5(b"%d" % number).hexdigest().encode() * 2 for number in range(1000)]
    async with AsyncClient(addresses(cluster)) as client, client.producer(compression_type=codec) as producer:
        await producer.send_many("one", lines)
    assert await stored(cluster) == lines
    assert sum(len(batch.body) for batch in await cluster.batches("one")) < 50_000


async def test_keys_decide_the_partition_and_nulls_stay_nulls(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        places = {(await producer.send("t", None, key=b"foobar")).partition for _ in range(3)}
        (place,) = places
        assert (await producer.send("t", b"", key=b"foobar", partition=2)).partition == 2
    assert (await stored(cluster, "t", place))[:3] == [None] * 3


@pytest.mark.fake_nodes
async def test_final_errors_are_raised_at_once(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer(max_record_size=10) as producer:
        with pytest.raises(errors.UnknownTopic) as unknown:
            await producer.send("nope", b"1")
        assert "client.create_topic('nope')" in unknown.value.hint
        with pytest.raises(errors.UnknownPartition, match="0 to 2, got 3"):
            await producer.send("t", b"1", partition=3)
        with pytest.raises(errors.RecordTooLarge, match="at most 10 bytes"):
            await producer.send("t", b"x" * 11)
        with pytest.raises(TypeError, match="value: expected bytes or None, got str"):
            await producer.send("t", "text")  # type: ignore[arg-type]
        with pytest.raises(TypeError, match="headers"):
            await producer.send("t", b"1", headers=[("a", "b")])  # type: ignore[list-item]
    assert all_requests(cluster) == 0


def test_options_that_do_not_exist_or_fit_are_refused() -> None:
    client = AsyncClient()
    with pytest.raises(errors.UnknownOption, match="compression_type"):
        client.producer(compression_type="gzip")
    with pytest.raises(errors.UnknownOption, match="max_batch_size"):
        client.producer(max_batch_size=0)
    with pytest.raises(errors.UnknownOption, match="route"):
        AsyncClient(route="nearest")  # type: ignore[arg-type]


async def test_a_deleted_topic_is_an_error(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"1")
        await cluster.node.topics.DeleteTopic(DeleteTopicRequest(name="one"))
        with pytest.raises(errors.UnknownTopic):
            await producer.send("one", b"2")


@pytest.mark.parametrize("idempotent", [True, False])
@pytest.mark.fake_nodes
async def test_a_stream_that_is_refused_is_no_unknown_outcome(cluster: FakeCluster, idempotent: bool) -> None:
    """gRPC's core forgets the status if a write comes between: it was 'unknown' once in a while."""
    denied = Refused("PERMISSION_DENIED", grpc.StatusCode.PERMISSION_DENIED)
    for node in cluster.nodes.values():
        node.refuses_streams = denied
    async with AsyncClient(addresses(cluster)) as client:
        for _ in range(50):
            producer = client.producer(enable_idempotence=idempotent)
            with pytest.raises(errors.PermissionDenied):
                await producer.send("one", b"no")
    assert await stored(cluster) == []


@pytest.mark.fake_nodes
async def test_a_stream_that_no_leader_takes_is_tried_again_without_idempotence_too(
    cluster: FakeCluster,
) -> None:
    """Nothing of a stream that was refused is unknown."""
    busy = Refused("NO_LEADER", grpc.StatusCode.UNAVAILABLE)
    for node in cluster.nodes.values():
        node.refuses_streams = busy
    async with AsyncClient(addresses(cluster)) as client:
        producer = client.producer(enable_idempotence=False)
        sending = asyncio.ensure_future(producer.send("one", b"value"))
        while not any(node.streams_refused for node in cluster.nodes.values()):
            await client.list_topics()
        for node in cluster.nodes.values():
            node.refuses_streams = None
        assert (await sending).offset == 0
    assert await stored(cluster) == [b"value"]


async def full(cluster: FakeCluster, client: AsyncClient) -> AsyncProducer:
    """Return a producer with a buffer that stays full."""
    producer = client.producer(buffer_memory=1)
    await producer.send("one", b"first")
    for node in cluster.nodes.values():
        node.stalled = True
    await producer.submit("one", b"blocks")
    return producer


async def waiting(producer: AsyncProducer, *values: bytes) -> list[asyncio.Task[Delivery]]:
    """Return tasks that wait for room, in this order."""
    tasks = [asyncio.create_task(producer.submit("one", value)) for value in values]
    while len(producer._waiters._waiting) < len(tasks):  # noqa: ASYNC110 - it has no event of its own
        await asyncio.sleep(0)
    return tasks


@pytest.mark.fake_nodes
async def test_a_sender_that_is_cancelled_in_the_turn_in_which_it_gets_room_does_not_send(
    cluster: FakeCluster,
) -> None:
    """asyncio.wait_for() of Python 3.11 swallows such a cancellation."""
    async with AsyncClient(addresses(cluster)) as client:
        producer = await full(cluster, client)
        cancelled, next_one = await waiting(producer, b"cancelled", b"next")
        producer._core.fail_all(errors.ClientClosed("to make room"))  # which wakes the first of them
        cancelled.cancel()
        await asyncio.wait((cancelled, next_one))
        assert cancelled.cancelled()
        assert not (await next_one).done
        assert producer.pending == 1
        await producer._stop()


@pytest.mark.fake_nodes
async def test_no_sender_passes_an_admitted_one_that_does_not_run_yet(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        producer = await full(cluster, client)
        (early,) = await waiting(producer, b"early")
        for node in cluster.nodes.values():
            node.stalled = False
        producer._core.fail_all(errors.ClientClosed("to make room"))
        await producer.submit("one", b"late")
        await (await early)
        with pytest.raises(errors.DeliveryFailed, match="to make room"):
            await producer.flush()
        assert (await stored(cluster))[-2:] == [b"early", b"late"]


@pytest.mark.fake_nodes
async def test_a_cancelled_delivery_leaves_nothing_behind(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        producer = await full(cluster, client)
        (batch,) = producer._core.streams.batches()
        before = len(batch.waiters)
        for _ in range(10):
            asking = asyncio.create_task(producer.flush())
            await asyncio.sleep(0)
            asking.cancel()
            await asyncio.wait((asking,))
        assert len(batch.waiters) == before
        await producer._stop()


@pytest.mark.slow
@pytest.mark.fake_nodes
async def test_what_was_accepted_is_known_when_sending_many_is_cancelled(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client:
        producer = client.producer(buffer_memory=1000, max_batch_size=100)
        await producer.send("one", b"first")
        for node in cluster.nodes.values():
            node.stalled = True
        many: list[BatchDelivery] = []
        values = [b"%d" % number for number in range(1000)]
        sending = asyncio.create_task(producer.submit_many("one", values, accepted=many))
        while not producer._waiters._waiting:  # noqa: ASYNC110 - it has no event of its own
            await asyncio.sleep(0)
        one_by_one: list[Delivery] = []
        records = [ProducerRecord(value) for value in values]
        after = asyncio.create_task(producer.submit_records("one", records, accepted=one_by_one))
        while len(producer._waiters._waiting) < 2:  # noqa: ASYNC110 - it has no event of its own
            await asyncio.sleep(0)
        sending.cancel()
        after.cancel()
        await asyncio.wait((sending, after))
        assert sending.cancelled()
        assert after.cancelled()
        accepted = sum(each.count for each in many)
        assert 0 < accepted == producer.pending < 1000
        assert one_by_one == []
        for node in cluster.nodes.values():
            node.stalled = False
        await asyncio.gather(*many)
        assert await stored(cluster) == [b"first", *values[:accepted]]
        assert len(await producer.submit_records("one", records[:3], accepted=one_by_one)) == 3
        assert len(one_by_one) == 3
        assert await producer.submit_records("one", records[3:5], accepted=one_by_one) == one_by_one[3:]
        await producer.close()


@pytest.mark.slow
@pytest.mark.parametrize("known", [True, False], ids=["the topic is known", "nothing is known"])
@pytest.mark.fake_nodes
async def test_a_delivery_ends_in_time_though_the_nodes_are_asleep(cluster: FakeCluster, known: bool) -> None:
    """The writer waits for a node then; it was the only one to look at deadlines."""
    client = AsyncClient(addresses(cluster), attempt_timeout_ms=600_000, request_timeout_ms=600_000)
    async with client:
        if known:
            await client._connection.topics.partitions("one")
        for node in cluster.nodes.values():
            node.asleep = True
        async with asyncio.timeout(60 * UNIT_S), client.producer(delivery_timeout_ms=300) as producer:
            with pytest.raises(errors.DeliveryTimeout, match="was not written") as late:
                await producer.send("one", b"value")
            assert not late.value.outcome_unknown


@pytest.mark.parametrize("fault", [Fault.NO_LEADER, Fault.DROP_BEFORE])
@pytest.mark.fake_nodes
async def test_a_pause_ends_in_time(
    cluster: FakeCluster, fault: Fault, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The writer slept until an answer would have been overdue: up to a second after a change of leader."""
    monkeypatch.setattr(module, "_RING_S", 3_600.0)
    async with (
        AsyncClient(addresses(cluster), attempt_timeout_ms=3_600_000) as client,
        client.producer(delivery_timeout_ms=10_000) as producer,
    ):
        await producer.send("one", b"before")
        cluster.nodes["n1"].faults.append(fault)
        await producer.send("one", b"after a pause")


@pytest.mark.fake_nodes
async def test_a_relayed_stream_leaves_a_node_without_a_leader(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster), route="any") as client:
        producer = client.producer(delivery_timeout_ms=int(5000 * UNIT_S))
        await producer.send("one", b"0")
        (relay,) = (node for node in cluster.nodes.values() if node.requests)
        relay.faults.extend([Fault.NO_LEADER] * 1000)
        assert (await producer.send("one", b"1")).offset == 1
