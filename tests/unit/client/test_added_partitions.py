"""Adding partitions moves keys. It needs `force`, and no compare-and-set may miss a key's write."""

import asyncio

import pytest

import quorumlog
from quorumlog.client import GuardFailed, InvalidRequest, ProducerRecord
from quorumlog.client.table.follower import TableFollower
from quorumlog.node.service import topics
from quorumlog.proto.partitioning import partition_of_key
from tests.explore.model.kafka import send_as_kafka

# It moves with each partition that is added.
KEY = next(
    key
    for key in (b"%d" % number for number in range(100))
    if [partition_of_key(key, count) for count in (2, 3)] == [1, 2]
)


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path) as log:
        yield log


@pytest.fixture
def lagging(monkeypatch):
    """While this event is clear, tables apply no records. A table's write sets it when it waits for them."""
    may_apply, apply, reach = asyncio.Event(), TableFollower._apply_cuts, TableFollower.reach

    async def held(follower, cuts):
        await may_apply.wait()
        await apply(follower, cuts)

    async def released(follower, ends):
        may_apply.set()
        await reach(follower, ends)

    monkeypatch.setattr(TableFollower, "_apply_cuts", held)
    monkeypatch.setattr(TableFollower, "reach", released)
    return may_apply


async def test_one_keyed_record_among_many_needs_force(log):
    await log.create_topic("orders", 2)
    await log.producer().send_many("orders", [bytes(1_000)] * 3_000, partition=1)
    await log.add_partitions("orders", 3)
    await log.append("orders", b"keyed", key=b"", partition=1)
    with pytest.raises(InvalidRequest, match=r"has records with keys.*force=True"):
        await log.add_partitions("orders", 4)
    assert len((await log.add_partitions("orders", 3)).partitions) == 3, "nothing is added"
    assert len((await log.add_partitions("orders", 4, force=True)).partitions) == 4


async def test_only_retained_keys_need_force(log):
    await log.create_topic("orders")
    await send_as_kafka(log, "orders", [ProducerRecord(b"value", b"key", (), 0)], 1_000)
    with pytest.raises(InvalidRequest, match="has records with keys"):
        await log.add_partitions("orders", 2)
    await log.trim_topic("orders", "latest")
    assert len((await log.add_partitions("orders", 2)).partitions) == 2


async def test_a_topic_that_cannot_be_searched_in_time_needs_force(log, monkeypatch):
    monkeypatch.setattr(topics, "_KEY_SEARCH_S", 0)
    await log.create_topic("orders")
    await log.append("orders", b"value")
    with pytest.raises(InvalidRequest, match=r"too large to check.*force=True"):
        await log.add_partitions("orders", 2)


@pytest.mark.parametrize("exists", [False, True])
async def test_a_compare_and_set_sees_a_write_to_a_new_partition(tmp_path, lagging, exists):
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("stock")
        async with log.table("stock") as table:
            await table.put(KEY if exists else b"other", b"10")
            entry = await table.entry(KEY)
            lagging.clear()
            await log.add_partitions("stock", 2, force=True)
            assert (await log.append("stock", b"0", key=KEY)).partition == 1
            with pytest.raises(GuardFailed):
                await table.put(KEY, b"9", if_unchanged=entry)
            assert await table.update(KEY, lambda value: value + b"1") == b"01"


async def test_a_compare_and_set_sees_a_writer_with_a_former_partition_count(tmp_path, lagging):
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("stock", 2)
        await log.append("stock", b"other")
        await log.add_partitions("stock", 3, force=True)
    async with quorumlog.open_async(tmp_path) as log, log.table("stock") as table:
        assert (await table.put(KEY, b"10")).partition == 2
        entry = await table.entry(KEY)
        await asyncio.sleep(0.002)  # between partitions, the later append time wins
        lagging.clear()
        await log.append("stock", b"0", key=KEY, partition=1)
        with pytest.raises(GuardFailed):
            await table.put(KEY, b"9", if_unchanged=entry)
