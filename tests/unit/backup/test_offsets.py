"""A database outlives a restore. Its consumers read every record of the restored cluster exactly once."""

import sqlite3
from contextlib import closing
from functools import partial

import pytest

import quorumlog
from quorumlog.backup.restorer import restore
from quorumlog.client import SqlOffsets
from tests.support.backups import back_up, silent, target

__all__ = ["target"]
SETTINGS = {"log.segment_entries": 4}


async def send(log, value, count):
    async with log.producer() as producer:
        await producer.send_many("t", [value] * count)


async def take(log, connect, count):
    """Save so many records in the database; return their offsets."""
    store = SqlOffsets(connect)
    store.create_table()
    async with log.consumer("t", group="g", offsets=store) as consumer:
        records = [await consumer.getone() for _ in range(count)]
        with closing(connect()) as database, database:
            store.save(database, *records)
    return [each.offset for each in records]


async def restored(log, target, path):
    restore(await back_up(log, target), target, path, "n1", "quorumlog", silent)
    return path


@pytest.mark.parametrize(("saved", "resumed"), [(2, 2), (8, 4)])
async def test_a_consumer_resumes_no_later_than_where_the_backup_ended(target, tmp_path, saved, resumed):
    connect = partial(sqlite3.connect, tmp_path / "db")
    async with quorumlog.open_async(tmp_path / "old") as log:
        await log.create_topic("t")
        await send(log, b"old", 4)
        path = await restored(log, target, tmp_path / "new")
        await send(log, b"lost", 4)
        await take(log, connect, saved)
    async with quorumlog.open_async(path, settings=SETTINGS) as log:
        await send(log, b"new", 10)
        path = await restored(log, target, tmp_path / "newer")  # the first restore is not forgotten
    async with quorumlog.open_async(path, settings=SETTINGS) as log:
        assert await take(log, connect, 5) == list(range(resumed, resumed + 5))
        assert await take(log, connect, 1) == [resumed + 5]
