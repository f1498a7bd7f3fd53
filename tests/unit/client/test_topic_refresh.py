"""Writers follow the changes that another client makes to a topic."""

import asyncio

import pytest

from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.client.base import errors
from quorumlog.client.connection import topics
from quorumlog.proto.partitioning import partition_of_key
from tests.support.client.clusters import addresses
from tests.support.node.fixtures import node, start_node
from tests.support.waiting import UNIT_S

__all__ = ["node", "start_node"]

KEY = next(key for key in (b"%d" % number for number in range(100)) if partition_of_key(key, 6) == 5)


def age(client, seconds):
    cache = getattr(client, "_client", client)._connection.topics
    for topic in cache._checked_s:
        cache._checked_s[topic] -= seconds
    return cache


async def transact(client, key):
    async with client.transaction() as transaction:
        transaction.send("t", b"v", key)
    return transaction.result.records[0]


async def enqueue(client, key):
    return await client.queue("t", group="g").send(b"v", key)


async def send(client, key):
    return await client.producer().send("t", b"v", key)


async def send_pinned(client, key):
    count = len((await client.describe_topic("t")).partitions)
    return await client.producer().send("t", b"v", partition=partition_of_key(key, count))


async def test_a_lone_send_needs_no_lookup_and_still_meets_a_new_limit(node):
    await node.create("t")  # the first write sets the feature level, which a client learns when it connects
    async with AsyncClient(node.address) as admin, AsyncClient(node.address) as client:
        producer = client.producer()
        await producer.send("t", b"v")
        checked_s = dict(age(client, topics.EXPIRY_S)._checked_s)
        await producer.send("t", b"v")
        assert age(client, 0)._checked_s == checked_s
        await admin.alter_topic("t", max_record_bytes=2000)
        with pytest.raises(errors.RecordTooLarge):
            await producer.send("t", bytes(3000))


@pytest.mark.parametrize("write", [transact, enqueue, send, send_pinned])
async def test_the_first_write_after_a_pause_sees_the_change(node, write, monkeypatch):
    monkeypatch.setattr(topics, "WAIT_S", 10 * UNIT_S)
    async with AsyncClient(node.address) as admin, AsyncClient(node.address) as client:
        await admin.create_topic("t", 2)
        assert (await write(client, KEY)).partition == 1
        await admin.add_partitions("t", 6, force=True)
        age(client, topics.EXPIRY_S)
        assert (await write(client, KEY)).partition == 5
        await admin.delete_topic("t")
        await admin.create_topic("t", 2)
        age(client, topics.EXPIRY_S)
        assert (await write(client, KEY))[1:3] == (1, 0)


async def test_offsets_follow_a_topic_that_is_recreated_with_fewer_partitions(node):
    async with AsyncClient(node.address) as admin, AsyncClient(node.address) as client:
        for count in (3, 1):
            await admin.create_topic("t", count)
            assert len(await client.end_offsets("t")) == count
            await admin.delete_topic("t")


@pytest.mark.slow
async def test_a_table_puts_a_new_key_where_producers_do(node, monkeypatch):
    monkeypatch.setattr(topics, "WAIT_S", 10 * UNIT_S)
    async with AsyncClient(node.address) as admin, AsyncClient(node.address) as client:
        await admin.create_topic("t", 2)
        async with client.table("t") as table:
            await admin.add_partitions("t", 6, force=True)
            age(client, topics.EXPIRY_S)
            assert (await table.put(KEY, b"v", if_unchanged=None)).partition == 5


async def test_a_busy_producer_refreshes_in_the_background(both, monkeypatch):
    connect, cluster = both
    monkeypatch.setattr(topics, "REFRESH_S", 0.05)
    async with connect(addresses(cluster)) as client, client.producer() as producer:
        await producer.send("one", b"v", KEY)
        async with connect(addresses(cluster)) as admin:
            await admin.add_partitions("one", 6, force=True)
        async with asyncio.timeout(10 * UNIT_S):
            while (await producer.send("one", b"v", KEY)).partition != 5:
                pass


@pytest.mark.parametrize("hangs", [False, True])
@pytest.mark.parametrize("age_s", [topics.REFRESH_S, topics.EXPIRY_S])
async def test_a_broken_refresh_neither_stops_nor_reorders_sends(near, monkeypatch, hangs, age_s):
    async def describe(*_):
        if hangs:
            await asyncio.Event().wait()
        raise errors.Timeout("no response")

    monkeypatch.setattr(topics, "WAIT_S", 0.02)
    async with AsyncClient(addresses(near)) as client, client.producer() as producer:
        await producer.send("one", b"0")
        cache = age(client, age_s)
        cache._request_description = describe
        many, records, single = await asyncio.gather(
            producer.send_many("one", [b"1"]),
            producer.send_records("one", [ProducerRecord(b"2"), ProducerRecord(b"3")]),
            producer.send("one", b"4"),
        )
        assert [each.offset for each in (*many, *records, single)] == [1, 2, 3, 4]
    assert not cache._refreshes
    assert not cache._asking
