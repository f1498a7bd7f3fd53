"""The client's calls for keys on a cluster: over both wires, in both flavours, and through failovers."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress

import pytest

from quorumlog import AsyncClient, Client, GuardFailed, ProducerRecord
from tests.support.flavours import synchronous
from tests.support.nodes import NodeCluster
from tests.support.waiting import until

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
