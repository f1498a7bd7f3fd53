"""-N counts records, and not offsets. tests/explore/model adds compaction, Kafka transactions and tiering."""

import random
from itertools import count

import pytest

import quorumlog
from quorumlog.node.reading import reader
from quorumlog.node.reading.last_records import LastRecords
from quorumlog.proto.deadline import Deadline
from tests.support.embedded.cleaning import SETTINGS, redact
from tests.support.seeds import seed_for

RECORDS = 40


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await log.create_topic("orders")
        async with log.producer() as producer:
            for size in (1, 7, 1, 1, 10, 2, 1, 1, 12, 1, 1, 1, 1):
                await producer.send_many("orders", [b"record"] * size)
        await log.trim_topic("orders", 3)
        yield log


async def offsets_of(log, **options):
    async with log.consumer("orders", **{"end": "latest", **options}) as consumer:
        return [record.offset async for record in consumer]


async def check_every_count(log):
    offsets = await offsets_of(log)
    for last in range(1, RECORDS):
        plan = await log.trim_topic("orders", -last, dry_run=True)
        assert plan.offsets[0].stop == (offsets[-last] if last <= len(offsets) else 3), (
            f"-{last} of {offsets}"
        )


@pytest.mark.slow
@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_redacted_offsets_do_not_count_before_and_after_they_are_erased(
    log, monkeypatch, is_interrupted
):
    monkeypatch.setattr(reader, "MAX_BATCHES", 2)  # so that windows have to shrink
    if is_interrupted:
        advance = LastRecords.advance

        def one_window(self, place, search, _deadline):
            return advance(self, place, search, Deadline(1, count().__next__))

        monkeypatch.setattr(LastRecords, "advance", one_window)
    await check_every_count(log)
    for offset in random.Random(seed_for("last records")).sample(range(3, RECORDS - 1), 12):
        await log.redact("orders", 0, offset)
    await check_every_count(log)
    await redact(log, "orders", 0, RECORDS - 1)
    await check_every_count(log)


async def test_every_reader_and_the_trim_count_alike(log):
    for offset in (RECORDS - 1, RECORDS - 3):
        await log.redact("orders", 0, offset)
    last = [RECORDS - 4, RECORDS - 2]
    assert await offsets_of(log, start=-2) == last
    assert await offsets_of(log, start=-2, reverse=True) == last[::-1]
    assert await offsets_of(log, start=-3, end=-1) == [RECORDS - 5, last[0]]
    assert await log.group_offsets_at("group", -2, topics=["orders"]) == {("orders", 0): last[0]}
    await log.trim_topic("orders", -2)
    assert await offsets_of(log) == last
