"""The client's calls for keys, through failovers and on lagging replicas."""

import asyncio
from contextlib import suppress

import pytest

import quorumlog
from quorumlog import AsyncClient, Client, GuardFailed
from quorumlog.client.connection.connection import Connection
from quorumlog.proto.entry import parse_entry
from quorumlog.proto.service_pb2 import TransactRequest
from tests.support.flavours import synchronous
from tests.support.waiting import until

pytestmark = pytest.mark.slow
KEY = b"ada"


async def test_tables_and_transactions_lose_no_update_in_a_failover(cluster):
    topic = cluster.topic(partitions=3)

    async def count(table):
        for _ in range(15):
            await table.update(KEY, lambda value: (value or b"") + b"+")

    async def count_in_transactions(client):
        left = 15
        while left:
            last = await client.read_last(topic, KEY)
            with suppress(GuardFailed):
                async with client.transaction() as transaction:
                    transaction.send(topic, (last.value if last else b"") + b"+", KEY, if_unchanged=last)
                left -= 1

    async with (
        AsyncClient(cluster.servers) as client,
        client.table(topic) as first,
        client.table(topic) as second,
    ):
        changes = first.changes()
        writers = asyncio.gather(count(first), count(second), count_in_transactions(client))
        await anext(changes)
        cluster.kill(cluster.wait_leader())
        await writers
        assert await first.get(KEY, consistency="session") == b"+" * 45


async def test_a_retry_of_a_stored_append_returns_its_first_result(cluster, monkeypatch):
    topic, attempt, first = cluster.topic(), Connection.attempt, []

    async def lose_first_response(connection, request, target, timeout_s):
        response = await attempt(connection, request, target, timeout_s)
        if isinstance(request, TransactRequest) and not first:
            first.append(response)
            cluster.client().append(topic, b"later", KEY)
            cluster.kill(cluster.wait_leader())
            raise quorumlog.Timeout("the response was lost")
        return response

    monkeypatch.setattr(Connection, "attempt", lose_first_response)
    async with AsyncClient(cluster.servers) as client:
        written = await client.append(topic, b"once", KEY, if_unchanged=None)
        assert (written.offset, written.timestamp_ms, written.duplicate) == (0, first[0].append_time_ms, True)
        assert [each.value for each in await client.read_key(topic, KEY)] == [b"once", b"later"]


def test_without_a_majority_a_conditional_append_ends_like_any_append(cluster):
    topic, leader = cluster.topic(), cluster.wait_leader()
    with Client(cluster.servers, append_timeout_ms=1_500) as client:
        first = client.append(topic, b"first", KEY, if_unchanged=None)
        for node_id in set(cluster.node_ids) - {leader}:
            cluster.kill(node_id)
        for _ in range(2):
            with pytest.raises(quorumlog.DeliveryTimeout) as failed:
                client.append(topic, b"second", KEY, if_unchanged=first)
        assert not failed.value.outcome_unknown


async def newest(client, topic, **options):
    return [await client.read_last(topic, KEY, **options)]


async def page(client, topic, **options):
    return (await client.read_key(topic, KEY, **options)).records[-1:]


async def up_to_latest(client, topic, **options):
    async with client.consumer(topic, key=KEY, end="latest", **options) as consumer:
        return [each async for each in consumer][-1:]


async def last_one(client, topic, **options):
    async with client.consumer(topic, key=KEY, start=-1, **options) as consumer:
        return [await consumer.getone()]


@pytest.mark.parametrize("connect", [AsyncClient, synchronous])
async def test_a_lagging_replica_catches_up_before_it_reads_a_key(cluster, connect):
    topic, writer = cluster.topic(), cluster.client()
    follower_id = cluster.followers()[0]
    writer.read_last(topic, KEY, from_node=follower_id, after=writer.append(topic, b"old", KEY))
    async with connect(cluster.servers) as reader:
        await reader.read_last(topic, KEY, from_node=follower_id)
        cluster.slow_link(follower_id, 0.1)  # too little to make it stale
        for read in newest, page, up_to_latest, last_one:
            writer.append(topic, value := read.__name__.encode(), KEY)
            assert [each.value for each in await read(reader, topic, from_node=follower_id)] == [value]
        writer.append(topic, b"before the start", KEY)
        async with reader.consumer(topic, key=KEY, start="latest", from_node=follower_id) as consumer:
            writer.append(topic, b"after it", KEY)
            assert (await consumer.getone()).value == b"after it"


@pytest.mark.parametrize("reverse", [False, True])
def test_a_cursor_does_not_go_back_on_a_lagging_replica(cluster, reverse):
    topic, writer = cluster.topic(partitions=2), cluster.client()
    follower_id = cluster.followers()[0]
    old = writer.append(topic, b"0", KEY)
    writer.read_last(topic, KEY, from_node=follower_id, after=old)
    cluster.isolate(follower_id)
    for number in 1, 2, 3:
        writer.append(topic, b"%d" % number, KEY, partition=number % 2)
    cursor = writer.read_key(topic, KEY, count=2, reverse=reverse, from_node="leader").cursor
    options = {"cursor": cursor, "reverse": reverse, "consistency": "committed"}
    with Client(cluster.servers, request_timeout_ms=700) as reader, pytest.raises(quorumlog.Unavailable):
        reader.read_key(topic, KEY, from_node=follower_id, **options)
    cluster.heal()
    with Client(cluster.servers) as reader:
        page = reader.read_key(topic, KEY, from_node=follower_id, **options)
    assert [each.value for each in page] == ([b"1", b"0"] if reverse else [b"2", b"3"])


async def write_compressed(client, topic, key):
    async with client.producer(compression_type="zstd") as producer:
        await producer.send(topic, key * 20, key)


async def redact_first(client, topic, _key):
    await client.redact(topic, 0, 0)


@pytest.mark.parametrize("change", [write_compressed, redact_first])
async def test_a_condition_waits_for_a_change_of_its_key_that_is_not_committed_yet(cluster, change):
    topic, key = cluster.topic(), b"a key that compression hides " * 9
    async with AsyncClient(cluster.servers) as client, AsyncClient(cluster.servers) as other:
        first = await client.append(topic, b"first", key, if_unchanged=None)
        leader = cluster.node(await cluster.leader())
        for node_id in cluster.followers():
            cluster.slow_link(node_id, 0.1)
        changing = asyncio.create_task(change(other, topic, key))
        operation = "append" if change is write_compressed else "redact"
        await until(lambda: operation in uncommitted_operations(leader), pause_s=0.001)
        with pytest.raises(GuardFailed):
            await client.append(topic, b"second", key, if_unchanged=first)
        await changing


def uncommitted_operations(node):
    frames = node.consensus.entries_after(node.consensus.applied_index)
    commands = (each for frame in frames for each in parse_entry(frame.payload())[0].commands)
    return {each.WhichOneof("operation") for command in commands for each in command.operations}


async def test_a_deposed_leader_does_not_fail_a_condition_that_holds(cluster):
    topic, old = cluster.topic(), cluster.wait_leader()
    async with AsyncClient(cluster.address(old), discovery=False) as pinned:
        await pinned.append(topic, b"first", KEY, if_unchanged=None)
        cluster.isolate(old)
        cluster.pause(old)
        second = cluster.client().append(topic, b"second", KEY)
        appending = asyncio.create_task(pinned.append(topic, b"third", KEY, if_unchanged=second))
        await asyncio.sleep(0.05)  # the request waits for the node, which still takes itself for the leader
        cluster.resume(old)
        await asyncio.sleep(0.05)
        cluster.heal()
        assert (await appending).offset == 2
