"""Readers without a group when a topic gets more partitions."""

import asyncio

import pytest

import quorumlog
from quorumlog.client import Record
from quorumlog.client.consumer import reading
from quorumlog.client.table import follower
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.store import MemoryStore
from tests.support.waiting import until


@pytest.fixture
async def log(tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "LOOK_S", 0.02)
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("one", 2)
        yield opened


async def grow(log):
    """Add a partition with one record, and leave the client's description as it was."""
    topics = log._connection.topics
    await topics.partitions("one")
    await log.add_partitions("one", 3)
    async with log.producer() as producer:
        await producer.send("one", b"new", partition=2)
    topics._partitions["one"] = 2


@pytest.mark.parametrize("start", ["earliest", "latest", -1, "-1h"])
async def test_a_consumer_reads_a_new_partition_from_its_first_record(log, start):
    async with asyncio.timeout(30), log.consumer("one", start=start) as consumer:
        await grow(log)
        await consumer.subscribe("one")
        assert (await consumer.getone()).value == b"new"
        assert len(await consumer.assignment()) == 3


async def test_chosen_partitions_an_end_and_a_pause_keep_new_ones_out(log):
    chosen, ending, assigned, paused, follows = (
        log.consumer("one", partitions=[0]),
        log.consumer("one", end={("one", 0): 5}),
        log.consumer("one"),
        log.consumer("one"),
        log.consumer("one"),
    )
    async with asyncio.timeout(30), chosen, ending, assigned, paused, follows:
        await assigned.assign([("one", 0)])
        await paused.pause()
        await grow(log)
        await follows.getone()
        for consumer in (chosen, ending, assigned, paused):
            assert await consumer.getmany(60) == []
        await paused.resume()
        assert (await paused.getone()).value == b"new"


async def test_offsets_and_trims_cover_new_partitions(log):
    await grow(log)
    assert await log.end_offsets("one") == {0: 0, 1: 0, 2: 1}
    log._connection.topics._partitions["one"] = 2
    assert (await log.trim_topic("one", "latest")).partitions[2].start_offset == 1


@pytest.mark.parametrize("new_store", [MemoryStore, lambda: FileStore(":memory:")])
def test_a_tombstone_hides_an_older_value_that_arrives_later(new_store):
    value = Record("one", 0, 0, 0, 100, b"ada", b"old", ())
    store = new_store()
    store.open("one")
    store.apply([Record("one", 2, 0, 0, 200, b"ada", None, ())])
    store.purge(199)
    store.apply([value])
    assert store.get(b"ada") is None
    store.purge(200)
    store.apply([value])
    assert store.get(b"ada").value == b"old"
    store.close()


@pytest.mark.slow
async def test_a_table_forgets_tombstones_beside_an_idle_partition(log, monkeypatch):
    monkeypatch.setattr(follower, "_LOOK_S", 0.01)
    monkeypatch.setattr(follower, "_WAIT_MS", 10)
    async with log.table("one") as table:
        await table.delete(b"ada")
        await until(lambda: not table._store._tombstones)
