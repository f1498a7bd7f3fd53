"""The client's calls for keys on a cluster: over both wires, in both flavours, and through failovers."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress

import pytest

import quorumlog
from quorumlog import AsyncClient, Client, GuardFailed, ProducerRecord
from quorumlog.client.connection.connection import Connection
from quorumlog.proto.service_pb2 import TransactRequest
from tests.support.flavours import synchronous
from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S, until

KEY = b"ada"
over_both_wires = pytest.mark.parametrize("fast_wire", [True, False])


async def increment(client, topic):
    while True:
        last = await client.read_last(topic, KEY)
        with suppress(GuardFailed):
            number = 0 if last is None else int(last.value) + 1
            return await client.append(topic, b"%d" % number, KEY, partition=number % 3, if_unchanged=last)


@pytest.mark.parametrize(
    ("connect", "fast_wire", "fault"),
    [
        (AsyncClient, True, "kill"),
        (synchronous, False, "kill"),
        pytest.param(AsyncClient, False, "pause", marks=pytest.mark.long),
        pytest.param(synchronous, True, "pause", marks=pytest.mark.long),
    ],
)
async def test_racing_appends_and_their_consumers_survive_a_failover(nodes, connect, fast_wire, fault):
    topic, written = nodes.topic(partitions=3), []

    async def write(client):
        for _ in range(15):
            written.append(await increment(client, topic))

    async with (
        connect(nodes.servers, fast_wire=fast_wire) as client,
        client.consumer(topic, key=KEY, from_node="leader") as at_leader,
        client.consumer(topic, key=KEY, from_node="follower") as at_follower,
    ):
        for consumer in at_leader, at_follower:
            assert await consumer.getmany(100) == []
        writers = asyncio.gather(*(write(client) for _ in range(3)))
        await until(lambda: len(written) >= 10 or writers.done())
        getattr(nodes, fault)(nodes.wait_leader())
        await writers
        records = (await client.read_key(topic, KEY)).records
        assert [int(each.value) for each in records] == [*range(45)]
        assert sorted(each[1:3] for each in written) == sorted(each[1:3] for each in records)
        for consumer in at_leader, at_follower:
            assert [await consumer.getone() for _ in records] == records
            assert await consumer.getmany(10) == []


@over_both_wires
async def test_tables_and_transactions_lose_no_update_in_a_failover(nodes, fast_wire):
    topic = nodes.topic(partitions=3)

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
        AsyncClient(nodes.servers, fast_wire=fast_wire) as client,
        client.table(topic) as first,
        client.table(topic) as second,
    ):
        changes = first.changes()
        writers = asyncio.gather(count(first), count(second), count_in_transactions(client))
        await anext(changes)
        nodes.kill(nodes.wait_leader())
        await writers
        assert await first.get(KEY, consistency="session") == b"+" * 45


@over_both_wires
def test_blocking_tables_and_transactions_lose_no_update_in_a_failover(nodes, fast_wire):
    topic = nodes.topic(partitions=3)

    def count(table):
        for _ in range(20):
            table.update(KEY, lambda value: (value or b"") + b"+")

    def count_in_transactions(client):
        left = 20
        while left:
            last = client.read_last(topic, KEY)
            with suppress(GuardFailed):
                with client.transaction() as transaction:
                    transaction.expect_newest(topic, KEY, last)
                    transaction.send(topic, (last.value if last else b"") + b"+", KEY)
                left -= 1

    with (
        Client(nodes.servers, fast_wire=fast_wire) as client,
        client.table(topic) as table,
        ThreadPoolExecutor(2) as threads,
    ):
        changes = table.changes()
        writers = threads.submit(count, table), threads.submit(count_in_transactions, client)
        next(changes)
        nodes.kill(nodes.wait_leader())
        for each in writers:
            each.result()
        assert table.get(KEY, consistency="session") == b"+" * 40


async def test_a_retry_of_a_stored_append_returns_its_first_result(nodes, monkeypatch):
    topic, attempt, first = nodes.topic(), Connection.attempt, []

    async def lose_first_response(connection, request, target, timeout_s):
        response = await attempt(connection, request, target, timeout_s)
        if isinstance(request, TransactRequest) and not first:
            first.append(response)
            nodes.client().append(topic, b"later", KEY)
            nodes.kill(nodes.wait_leader())
            raise quorumlog.Timeout("the response was lost")
        return response

    monkeypatch.setattr(Connection, "attempt", lose_first_response)
    async with AsyncClient(nodes.servers) as client:
        written = await client.append(topic, b"once", KEY, if_unchanged=None)
        assert (written.offset, written.timestamp_ms, written.duplicate) == (0, first[0].append_time_ms, True)
        assert [each.value for each in await client.read_key(topic, KEY)] == [b"once", b"later"]


def test_without_a_majority_a_conditional_append_ends_like_any_append(nodes):
    topic, leader = nodes.topic(), nodes.wait_leader()
    with Client(nodes.servers, append_timeout_ms=int(1_500 * UNIT_S)) as client:
        first = client.append(topic, b"first", KEY, if_unchanged=None)
        for node_id in set(nodes.node_ids) - {leader}:
            nodes.kill(node_id)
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


@pytest.mark.parametrize(("connect", "fast_wire"), [(AsyncClient, True), (synchronous, False)])
async def test_a_lagging_replica_catches_up_before_it_reads_a_key(nodes, follower_id, connect, fast_wire):
    topic, writer = nodes.topic(), nodes.client()
    writer.read_last(topic, KEY, from_node=follower_id, after=writer.append(topic, b"old", KEY))
    async with connect(nodes.servers, fast_wire=fast_wire) as reader:
        await reader.read_last(topic, KEY, from_node=follower_id)
        nodes.slow_link(follower_id, 0.1)  # too little to make it stale
        for read in newest, page, up_to_latest, last_one:
            writer.append(topic, value := read.__name__.encode(), KEY)
            assert [each.value for each in await read(reader, topic, from_node=follower_id)] == [value]
        writer.append(topic, b"before the start", KEY)
        async with reader.consumer(topic, key=KEY, start="latest", from_node=follower_id) as consumer:
            writer.append(topic, b"after it", KEY)
            assert (await consumer.getone()).value == b"after it"


@pytest.mark.parametrize("reverse", [False, True])
def test_a_cursor_does_not_go_back_on_a_lagging_replica(nodes, follower_id, reverse):
    topic, writer = nodes.topic(partitions=2), nodes.client()
    old = writer.append(topic, b"0", KEY)
    writer.read_last(topic, KEY, from_node=follower_id, after=old)
    nodes.isolate(follower_id)
    for number in 1, 2, 3:
        writer.append(topic, b"%d" % number, KEY, partition=number % 2)
    cursor = writer.read_key(topic, KEY, count=2, reverse=reverse, from_node="leader").cursor
    options = {"cursor": cursor, "reverse": reverse, "consistency": "committed"}
    with Client(nodes.servers, request_timeout_ms=700) as reader, pytest.raises(quorumlog.Unavailable):
        reader.read_key(topic, KEY, from_node=follower_id, **options)
    nodes.heal()
    with Client(nodes.servers) as reader:
        page = reader.read_key(topic, KEY, from_node=follower_id, **options)
    assert [each.value for each in page] == ([b"1", b"0"] if reverse else [b"2", b"3"])


@pytest.fixture
def direct_nodes(tmp_path):
    """A LocalCluster relays the links between its nodes in this process, whose load would stall them."""
    with NodeCluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_leader()
        yield cluster


@pytest.mark.long
@over_both_wires
async def test_a_process_follows_a_thousand_keys_through_a_failover(direct_nodes, fast_wire):
    nodes = direct_nodes
    topic, keys = nodes.topic(partitions=3), [b"%d" % each for each in range(1_100)]
    async with AsyncClient(nodes.servers, fast_wire=fast_wire) as client, AsyncExitStack() as stack:
        consumers = [client.consumer(topic, key=key, from_node="leader") for key in keys]
        await asyncio.gather(*map(stack.enter_async_context, consumers))
        for value in b"first", b"second", b"after the failover":
            waiting = asyncio.gather(*(each.getone() for each in consumers))
            if value.startswith(b"after"):
                nodes.kill(nodes.wait_leader())
            async with client.producer() as producer:
                await producer.send_records(topic, [ProducerRecord(value, key) for key in keys])
            assert [(each.key, each.value) for each in await waiting] == [(key, value) for key in keys]
            assert (await client.read_last(topic, keys[0], from_node="leader")).value == value
