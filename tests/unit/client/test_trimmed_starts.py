"""A consumer that had nothing to read at its start is told of records that it then misses."""

import pytest

import quorumlog
from quorumlog.client import OffsetOutOfRange
from quorumlog.client.consumer import reading
from quorumlog.client.consumer.fetching.locator import Locator
from quorumlog.proto.token import NO_TOKEN
from tests.support.waiting import until

FUTURE = "2100-01-01T00:00:00+00:00"
PLACE = "t", 0


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path) as opened:
        await opened.create_topic("t", 1)
        yield opened


@pytest.fixture(params=["current node", "node that does not know the topic yet"])
def any_node(request, monkeypatch):
    async def no_bounds(*_):
        return {}, NO_TOKEN

    if request.param != "current node":
        monkeypatch.setattr(Locator, "_bounds", no_bounds)


async def write(log, count, partition=0):
    async with log.producer() as producer:
        await producer.send_many("t", [b"v"] * count, partition=partition)


async def miss_records(log, consumer):
    """Write and trim records up to offset 15 while the consumer is paused."""
    await write(log, 20)
    await log.trim_topic("t", 15, partition=0)
    await consumer.resume()


async def expect_error(consumer, partition=0):
    with pytest.raises(OffsetOutOfRange) as raised:
        await consumer.getone()
    assert raised.value.earliest == 15
    await consumer.seek("t", partition, raised.value.earliest)
    assert (await consumer.getone()).offset == 15


NOTHING_TO_READ = [("latest", 0), ("latest", 3), ("earliest", 0), (-2, 0), ("+5", 3), ("-1h", 0), (FUTURE, 3)]
SOMETHING_TO_READ = ["earliest", -2, "+1", "-1h"]


@pytest.mark.parametrize(("start", "count"), NOTHING_TO_READ)
async def test_a_start_with_nothing_to_read_gets_the_error(log, any_node, start, count):
    if count:
        await write(log, count)
    async with log.consumer("t", start=start) as consumer:
        await consumer.pause()
        await miss_records(log, consumer)
        await expect_error(consumer)


@pytest.mark.parametrize(("start", "count"), NOTHING_TO_READ)
async def test_a_seek_with_nothing_to_read_gets_the_error(log, start, count):
    if count:
        await write(log, count)
    async with log.consumer("t") as consumer:
        await consumer.pause()
        await consumer.seek(*PLACE, start)
        await miss_records(log, consumer)
        await expect_error(consumer)


async def test_a_partition_that_was_added_later_gets_the_error(log, monkeypatch):
    monkeypatch.setattr(reading, "LOOK_S", 0.01)
    async with log.consumer("t") as consumer:
        await consumer.pause()  # so that it does not add the partition yet
        await log.add_partitions("t", 2, force=True)
        await write(log, 20, partition=1)
        await log.trim_topic("t", 15, partition=1)
        await consumer.resume()

        async def has_both():
            return len(await consumer.assignment()) == 2

        await until(has_both, "the partition is assigned")
        await expect_error(consumer, partition=1)


@pytest.mark.parametrize("is_sought", [False, True])
@pytest.mark.parametrize("start", SOMETHING_TO_READ)
async def test_a_start_among_retained_records_begins_at_the_oldest_one_left(log, any_node, start, is_sought):
    await write(log, 3)
    async with log.consumer("t", start="latest" if is_sought else start) as consumer:
        await consumer.pause()
        if is_sought:
            await consumer.seek(*PLACE, start)
        await miss_records(log, consumer)
        assert (await consumer.getone()).offset == 15


async def test_a_group_continues_after_the_gap_and_reports_it(log):
    gaps = []
    async with log.consumer("t", group="g", start="latest", on_gap=lambda *gap: gaps.append(gap)) as consumer:
        await until(consumer.assignment, "the partition is assigned")
        await consumer.pause()
        await miss_records(log, consumer)
        assert (await consumer.getone()).offset == 15
    assert gaps == [(PLACE, 0, 15)]
