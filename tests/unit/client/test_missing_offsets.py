"""A database without a row for a partition never silently resumes at the group's committed offset."""

import asyncio
import sqlite3
from contextlib import closing
from functools import partial

import pytest

import quorumlog
from quorumlog.client import OffsetsMissing, SqlOffsets, UnknownOption
from tests.support.waiting import UNIT_S, until

STARTS = pytest.mark.parametrize("start", ["earliest", "latest"])


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("t")
        for _ in range(3):
            await opened.append("t", b"old")
        yield opened


def store_in(path, **options):
    store = SqlOffsets(partial(sqlite3.connect, path), **options)
    store.create_table()
    return store


async def first_read(log, path, start="earliest", **options):
    """Append a record, save all records up to it, and return the offset of the first."""
    store, assigned = store_in(path, **options), []
    async with log.consumer(
        "t", group="g", offsets=store, start=start, on_assigned=assigned.extend
    ) as consumer:
        reading = asyncio.ensure_future(consumer.getone())
        await until(lambda: assigned or reading.done())
        last = await log.append("t", b"new", partition=0)
        records = [await reading]
        while records[-1].offset < last.offset:
            records.append(await consumer.getone())
        with closing(sqlite3.connect(path)) as database, database:
            store.save(database, *records)
        await consumer.commit()
    return records[0].offset


@STARTS
@pytest.mark.parametrize(("choice", "first"), [("rebuild", 1), ("adopt", 4)])
async def test_a_new_database_stops_until_the_program_chooses(log, tmp_path, start, choice, first):
    await first_read(log, tmp_path / "lost", start)
    await log.trim_topic("t", 1)
    with pytest.raises(OffsetsMissing, match=r'(?s)offset 4 of t/0.*"rebuild".*"adopt"'):
        await first_read(log, tmp_path / "new", start)
    assert await first_read(log, tmp_path / "new", start, if_missing=choice) == first
    assert await first_read(log, tmp_path / "new", start, if_missing=choice) == 6


@pytest.mark.slow
async def test_a_worker_that_is_restarted_forever_never_adopts_the_offset(log, tmp_path):
    """Its joins push the first assignment out of the group's history."""
    await first_read(log, tmp_path / "old", "latest")
    await log.commit_offsets("g", {("t", 0): 4})
    for _ in range(12):
        with pytest.raises(OffsetsMissing):
            await first_read(log, tmp_path / "new", "latest")


def test_the_blocking_consumer_stops_at_offsets_that_were_committed_without_a_store(tmp_path):
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        log.append("t", b"old")
        with log.consumer("t", group="g") as consumer:
            consumer.getone()
            consumer.commit()
        store = store_in(tmp_path / "db")
        with pytest.raises(OffsetsMissing), log.consumer("t", group="g", offsets=store) as consumer:
            consumer.getmany(timeout_ms=int(10_000 * UNIT_S))
    with pytest.raises(UnknownOption, match="if_missing"):
        store_in(tmp_path / "db", if_missing="replay")


@pytest.mark.parametrize(("start", "first"), [("earliest", 2), ("latest", 3)])
async def test_a_group_whose_first_owner_never_reached_the_database_continues(log, tmp_path, start, first):
    attempts = []

    def unreachable():
        attempts.append(None)
        raise ConnectionError

    await log.trim_topic("t", 2)
    async with log.consumer("t", group="g", offsets=SqlOffsets(unreachable), start=start):
        await until(lambda: attempts)
    await log.append("t", b"meanwhile")
    assert await first_read(log, tmp_path / "db", start) == first


async def test_a_seek_is_a_choice(log, tmp_path):
    await first_read(log, tmp_path / "lost")
    await log.seek_group("g", 2)
    assert await first_read(log, tmp_path / "new") == 2


@STARTS
async def test_new_partitions_and_a_recreated_topic_need_no_choice(log, tmp_path, start):
    await first_read(log, tmp_path / "db", start)
    await log.add_partitions("t", 2, force=True)
    assert await first_read(log, tmp_path / "db", start) == 4
    await log.delete_topic("t")
    await log.create_topic("t", 3)
    assert await first_read(log, tmp_path / "db", start) == 0
