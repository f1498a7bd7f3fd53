"""The order in which a consumer delivers its partitions' records and gaps."""

import asyncio
from collections import Counter

import pytest

import quorumlog
from tests.support.waiting import UNIT_S


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path) as opened:
        yield opened


async def fill(log, partitions, batches, size):
    await log.create_topic("t", partitions)
    async with log.producer() as producer:
        for partition in list(range(partitions)) * batches:
            await producer.send_many("t", [b"x"] * size, partition)


async def test_buffered_partitions_take_turns(log):
    await fill(log, 4, 8, 50)
    async with log.consumer("t") as consumer:
        async with asyncio.timeout(10 * UNIT_S):
            while len(consumer._core._buffer.cursors) < 4:  # noqa: ASYNC110 - no event reports it
                await asyncio.sleep(0.01)
        records = await consumer.getmany(max_records=400)
    assert Counter(each.partition for each in records) == dict.fromkeys(range(4), 100)


async def test_runs_shorter_than_a_batch_reach_every_partition(log):
    await fill(log, 3, 1, 100)
    reached = set()
    for _ in range(20):
        async with log.consumer("t", group="g") as consumer:
            reached.add((await consumer.getone()).partition)
            await consumer.commit()
    assert reached == {0, 1, 2}


async def test_a_member_that_resumes_after_a_gap_is_told_until_it_commits(log, caplog):
    await fill(log, 1, 10, 2)
    async with log.consumer("t", group="g") as consumer:
        await consumer.getone()
        await consumer.commit()
    for start in 5, 8:
        await log.trim_topic("t", start)
    async with log.consumer("t", group="g", commit="manual", on_gap=lambda *_: None) as consumer:
        assert (await consumer.getone()).offset == 8
    assert "offsets 1 to 7 were deleted" in caplog.text
    events = []
    options = {"on_assigned": lambda _: events.append("assigned"), "on_gap": lambda *gap: events.append(gap)}
    for _ in range(2):
        async with log.consumer("t", group="g", **options) as consumer:
            events.append((await consumer.getone()).offset)
            await consumer.commit()
    assert events == ["assigned", (("t", 0), 1, 8), 8, "assigned", 9]


@pytest.mark.parametrize(("stored", "expected"), [(9, [9]), (3, [(3, 8), 8])])
async def test_an_offset_store_decides_whether_there_is_a_gap(log, stored, expected):
    class Store:
        def claim(self, _group, claims):
            return dict.fromkeys(claims, stored)

    await fill(log, 1, 10, 2)
    async with log.consumer("t", group="g") as consumer:
        await consumer.getone()
    await log.trim_topic("t", 8)
    events = []
    async with log.consumer(
        "t", group="g", offsets=Store(), on_gap=lambda *gap: events.append(gap[1:])
    ) as consumer:
        events.append((await consumer.getone()).offset)
    assert events == expected


async def test_a_gap_is_reported_after_the_records_before_it(log):
    await fill(log, 1, 10, 2)
    events = []
    options = {"max_buffered_bytes": 1, "max_fetch_bytes": 1, "on_gap": lambda *gap: events.append(gap[1:])}
    async with log.consumer("t", group="g", **options) as consumer:
        events.append((await consumer.getone()).offset)
        await log.trim_topic("t", 18)
        while events[-1] != 19:
            await asyncio.sleep(0.02)  # the reader is ahead of the application
            events.append((await consumer.getone()).offset)
    ((first, after),) = (each for each in events if isinstance(each, tuple))
    assert events == [*range(first), (first, after), 18, 19]
