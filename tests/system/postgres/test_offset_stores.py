"""Offsets in PostgreSQL: the tests that SQLite passes, imported, and those of its own drivers."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import pytest

import quorumlog
from quorumlog.client import AsyncpgOffsets, GroupFenced, OffsetsMissing, SqlOffsets
from quorumlog.client.consumer.group.claims import DetailedClaim
from tests.support.client.offset_stores import (
    PLACE,
    check_two_starts,
    claim,
    record,
    test_a_later_fence_stops_the_owner_before,  # noqa: F401
    test_connections_of_sqlalchemy,  # noqa: F401
    test_each_record_counts_once_with_a_consumer_that_wakes_up_late,  # noqa: F401
    test_offsets_belong_to_one_log_and_one_topic,  # noqa: F401
    test_the_first_claim_after_a_restore_lowers_the_offset,  # noqa: F401
)


@pytest.fixture
def sqlalchemy_url(empty_postgres):
    return empty_postgres.replace(":", "+psycopg:", 1)


@pytest.mark.quick
async def test_the_same_with_asyncpg(postgres: str) -> None:
    asyncpg = pytest.importorskip("asyncpg")

    async def connect() -> Any:
        return await asyncpg.connect(postgres)

    old, new = (AsyncpgOffsets(connect, "offsets_of_asyncpg") for _ in range(2))
    await old.create_table()
    assert await old.claim("billing", {PLACE: claim(5)}) == {PLACE: 0}
    database = await connect()
    try:
        await old.save(database, record(0))
        assert await new.claim("billing", {PLACE: claim(6)}) == {PLACE: 1}
        with pytest.raises(GroupFenced):
            await old.save(database, record(1))
        with pytest.raises(GroupFenced):
            await old.claim("billing", {PLACE: claim(5)})
        await new.save(database, record(1), record(2))
        assert await new.claim("billing", {PLACE: claim(6)}) == {PLACE: 3}
        await new.save(database, record(5))
        on_seek = DetailedClaim(8, 1, "log/1")
        on_seek.sought_at = 7
        assert await new.claim("billing", {PLACE: on_seek}) == {PLACE: 1}
        await new.save(database, record(9))
        restored = DetailedClaim(20, 1, "log/1")
        restored.restored_ends = ((10, 4),)
        assert await new.claim("billing", {PLACE: restored}) == {PLACE: 4}
        await asyncio.gather(*(AsyncpgOffsets(connect, "made_together").create_table() for _ in range(6)))
    finally:
        await database.close()


@pytest.mark.quick
@pytest.mark.parametrize(("choice", "first"), [("rebuild", 0), ("adopt", 1)])
async def test_asyncpg_needs_a_choice_for_a_committed_offset(postgres, tmp_path, choice, first):
    asyncpg = pytest.importorskip("asyncpg")

    async def first_offset(**options):
        store = AsyncpgOffsets(lambda: asyncpg.connect(postgres), f"offsets_to_{choice}", **options)
        await store.create_table()
        async with log.consumer("one", group="billing", offsets=store) as consumer:
            return (await consumer.getone()).offset

    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("one")
        for _ in range(2):
            await log.append("one", b"x")
        await log.commit_offsets("billing", {("one", 0): 1})
        with pytest.raises(OffsetsMissing):
            await first_offset()
        assert await first_offset(if_missing=choice) == first


def test_rows_may_be_dictionaries_and_connections_a_subclass(empty_postgres):
    psycopg = pytest.importorskip("psycopg")

    class Own(psycopg.Connection):
        pass

    connect = partial(Own.connect, empty_postgres, row_factory=psycopg.rows.dict_row)
    check_two_starts(connect, connect)


DJANGO = """
import sys, django.conf, django.db.transaction
from quorumlog.client import Record, SqlOffsets, TopicPartition
from quorumlog.client.consumer.group.options import Claim

postgres = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", USER="test", HOST="127.0.0.1")
sqlite = dict(ENGINE="django.db.backends.sqlite3", NAME="db")
django.conf.settings.configure(DATABASES={"default": dict(postgres, PORT=sys.argv[1]), "file": sqlite})
for name, database in ("default", django.db.connection), ("file", django.db.connections["file"]):
    store, place = SqlOffsets(lambda: database), TopicPartition("one", 0)
    store.create_table()
    store.claim("billing", {place: Claim(5, 0, "log")})
    for offset in 1, 2:
        with django.db.transaction.atomic(name):
            store.save(database, Record("one", 0, offset, 0, 0, None, b"", ()))
            django.db.transaction.set_rollback(offset == 2, name)
    assert store.claim("billing", {place: Claim(6, 0, "log")}) == {place: 2}
"""


def test_connections_of_django(empty_postgres, tmp_path):
    pytest.importorskip("django")  # its settings are global, so it gets a process of its own
    port = str(urlsplit(empty_postgres).port)
    subprocess.run([sys.executable, "-c", DJANGO, port], cwd=tmp_path, check=True)


def test_workers_may_create_the_table_together(empty_postgres):
    psycopg, gate = pytest.importorskip("psycopg"), threading.Barrier(4)

    def connect():
        connection = psycopg.connect(empty_postgres)
        gate.wait()
        return connection

    with ThreadPoolExecutor(4) as pool:
        for number in range(3):
            list(pool.map(SqlOffsets.create_table, [SqlOffsets(connect, f"together_{number}")] * 4))
