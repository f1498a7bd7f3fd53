"""A call that names a topic's id never reaches a later topic of the same name."""

import asyncio

import grpc
import pytest

from quorumlog.client import AsyncClient, GuardFailed, InvalidRequest, TopicReplaced, UnknownTopic
from quorumlog.proto import entry_pb2, service_pb2, service_pb2_grpc
from tests.support.embedded.logs import open_log, path
from tests.support.flavours import synchronous
from tests.support.local_node import error_info
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "open_log", "path", "start_node"]

CALLS = {
    "read": lambda client, **named: client.read("a", 0, **named),
    "read_many": lambda client, **named: client.read_many("a", 0, 5, **named),
    "append": lambda client, **named: client.append("a", b"4", partition=0, expected_end=3, **named),
    "redact": lambda client, **named: client.redact("a", 0, 0, **named),
    "alter_topic": lambda client, **named: client.alter_topic("a", retention_records=5, **named),
    "delete_topic": lambda client, **named: client.delete_topic("a", **named),
}


async def recreate(client, partitions=1):
    await client.delete_topic("a")
    topic = await client.create_topic("a", partitions)
    async with client.producer() as producer:
        await producer.send_many("a", [b"new"] * 3, partition=0)
    return topic.topic_id


async def check_calls(client, admin):
    old = (await client.read_many("a", 0, 1)).topic_id
    assert old == (await client.describe_topic("a")).topic_id
    await client.append("a", b"so that the client has the old topic in its cache")
    plan = await client.trim_topic("a", 2, dry_run=True)
    new = await recreate(admin)
    before = await admin.describe_topic("a")
    for call in CALLS.values():
        with pytest.raises(TopicReplaced) as refused:
            await call(client, topic_id=old)
        assert not refused.value.outcome_unknown
        with pytest.raises(UnknownTopic):
            await call(client, topic_id=new + 1_000)
        with pytest.raises(InvalidRequest):
            await call(client, topic_id=0)
    with pytest.raises(TopicReplaced):
        await client.trim_topic("a", plan)
    assert await admin.describe_topic("a") == before
    assert len(await admin.read_many("a", 0, 5)) == 3
    for call in CALLS.values():
        await call(client, topic_id=new)


@pytest.mark.parametrize("fast_wire", [True, False])
@pytest.mark.parametrize("connect", [AsyncClient, synchronous])
async def test_each_call_checks_the_id(node, client, connect, fast_wire):
    async with connect(node.address, fast_wire=fast_wire) as other:
        await check_calls(other, client)


async def test_each_call_of_an_embedded_log_checks_the_id(open_log, path):
    async with open_log(path) as log:
        await log.create_topic("a")
        await log.append("a", b"1")
        await check_calls(log, log)


async def test_the_leader_checks_the_id_because_a_topic_can_be_recreated_after_the_clients_check(
    node, client
):
    named = {"name": "a", "topic_id": (await client.describe_topic("a")).topic_id}
    await recreate(client)
    place = [service_pb2.PartitionOffset(offset=1)]
    limit = entry_pb2.TopicSettings(retention_records=1)
    async with grpc.aio.insecure_channel(node.address) as channel:
        topics = service_pb2_grpc.TopicsStub(channel)
        for call, request in (
            (topics.TrimTopic, service_pb2.TrimTopicRequest(**named, starts=place)),
            (topics.Redact, service_pb2.RedactRequest(**named, records=place)),
            (topics.ConfigureTopic, service_pb2.ConfigureTopicRequest(**named, settings=limit)),
            (topics.DeleteTopic, service_pb2.DeleteTopicRequest(**named)),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(request)
            assert error_info(refused.value).reason == "TOPIC_REPLACED"
    assert len(await client.read_many("a", 0, 5)) == 3


async def test_a_refused_append_fails_no_other_record(node, client):
    async with AsyncClient(node.address) as other:
        old = (await other.describe_topic("a")).topic_id
        await other.append("a", b"4")
        await recreate(client)
        guarded = other.append("a", b"guarded", partition=0, expected_end=3, topic_id=old)
        plain = other.append("a", b"plain")
        refused, stored = await asyncio.gather(guarded, plain, return_exceptions=True)
        assert (type(refused), stored.offset) == (TopicReplaced, 3)
        assert (await other.append("a", b"next")).offset == 4


async def test_an_append_with_the_new_id_succeeds_while_the_old_topic_is_cached(node, client):
    async with AsyncClient(node.address) as other:
        await other.append("a", b"4")
        new = await recreate(client, partitions=2)
        assert (await other.append("a", b"x", partition=1, expected_end=0, topic_id=new)).offset == 0
        with pytest.raises(GuardFailed):
            await other.append("a", b"x", partition=1, expected_end=0, topic_id=new)
        with pytest.raises(InvalidRequest):
            await other.append("a", b"x", topic_id=new)
        with pytest.raises(InvalidRequest):
            await other.read("a", 0, topic_id=new)  # the topic has several partitions
