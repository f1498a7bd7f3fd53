"""Tables against a real node: what they hold, who may change it, and what a restart leaves."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, closing
from itertools import count
from pathlib import Path
from typing import TypeAlias

import pytest
from hypothesis import given
from hypothesis import strategies as st

import quorumlog
from quorumlog.client import (
    AsyncTable,
    ClientClosed,
    GuardFailed,
    InvalidRequest,
    JsonDeserializer,
    JsonSerializer,
    Record,
    TableEntry,
    UnknownTopic,
    WrongType,
)
from quorumlog.client.table import file_store, follower
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.store import MemoryStore, Store
from quorumlog.embedded.log import AsyncEmbeddedLog
from tests.support.work import counting

NewStore: TypeAlias = Callable[[], Store]


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    """Topic "users" has three partitions."""
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("users", partitions=3)
        yield opened


def record(offset: int, key: bytes | None, value: bytes | None, partition: int = 0) -> Record:
    return Record("users", partition, offset, 10 * offset, 0, key, value, ())


keys = st.one_of(st.none(), st.binary(max_size=2))
writes = st.lists(st.tuples(keys, st.one_of(st.none(), st.binary(max_size=3))), max_size=20)


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", [MemoryStore, lambda: FileStore(":memory:")])
@given(batches=st.lists(writes, max_size=4))
def test_a_store_has_the_newest_value_of_each_key(kind: NewStore, batches: list[writes]) -> None:  # type: ignore[valid-type]
    store, expected, offset = kind(), dict[bytes, TableEntry[bytes]](), 0
    assert store.open("users") == {}
    for batch in batches:
        records = []
        for key, value in batch:
            records.append(record(offset, key, value))
            if key is not None and value is None:
                expected.pop(key, None)
            elif key is not None:
                expected[key] = TableEntry(value, 0, offset, 10 * offset)
            offset += 1
        store.apply(records)
    assert dict(store.items()) == expected
    assert len(store) == len(expected)
    assert all(store.get(key) == entry for key, entry in expected.items())
    assert {number: mark.offset for number, mark in store.open("users").items()} == (
        {0: offset} if offset else {}
    )
    assert store.open("another topic") == {}
    assert len(store) == 0
    store.close()


@pytest.mark.parametrize("kind", [MemoryStore, lambda: FileStore(":memory:")], ids=["memory", "file"])
@given(batches=st.lists(st.tuples(writes, st.booleans()), max_size=5))
def test_a_store_shows_staged_records_only_with_the_next_that_it_applies(kind, batches):
    offsets, written, visible = count(), {}, {}
    with closing(kind()) as store:
        store.open("users")
        for batch, is_staged in batches:
            records = [record(next(offsets), key, value) for key, value in batch]
            (store.stage if is_staged else store.apply)(records)
            store.purge(0)
            store.open("users")
            written |= {each.key: each for each in records if each.key is not None}
            if not is_staged:
                visible = {
                    key: TableEntry(each.value, 0, each.offset, each.timestamp_ms)
                    for key, each in written.items()
                    if each.value is not None
                }
            assert sorted(store.items()) == sorted(visible.items())
            assert len(store) == len(visible)
            assert all(store.get(key) == visible.get(key) for key in written)
        assert store.open("another topic") == {}
        assert (len(store), list(store.items())) == (0, [])


def test_staging_leaves_the_schema_of_a_file_unchanged(tmp_path):
    schemas = []
    for name in "plain", "staged":
        with closing(FileStore(tmp_path / name)) as store:
            store.open("users")
            (store.stage if name == "staged" else store.apply)([record(0, b"ada", b"tea")])
            store.apply([])
        with closing(sqlite3.connect(tmp_path / name)) as database:
            schemas.append(list(database.iterdump()))
    assert schemas[0] == schemas[1]


def test_lookups_in_a_file_with_staged_records_read_only_what_they_return(tmp_path, monkeypatch):
    monkeypatch.setattr(file_store, "_PAGE", 50)
    with closing(FileStore(tmp_path / "users.db")) as store:
        store.open("users")
        store.apply([record(number, b"%d" % number, b"old") for number in range(2_500)])
        store.stage([record(2_500 + number, b"%d" % (2 * number), b"new") for number in range(2_500)])
        steps = []
        store._database.set_progress_handler(lambda: steps.append(1), 1)
        assert store.get(b"1000").value == store.get(b"1001").value == b"old"
        assert len(steps) < 500
        assert [entry.value for _, entry in store.items()] == [b"old"] * 2_500
        assert len(steps) < 50 * 2_500


def test_a_file_has_more_than_a_page_of_keys(tmp_path: Path) -> None:
    store = FileStore(tmp_path / "users.db")
    store.open("users")
    store.apply([record(number, b"%d" % number, b"x") for number in range(2_500)])
    assert len(dict(store.items())) == len(store) == 2_500
    store.close()


async def test_it_has_what_was_written_and_follows_what_others_write(log: AsyncEmbeddedLog) -> None:
    async with log.producer() as producer, log.table("users") as empty:
        assert await empty.items() == []
        await producer.send("users", b"espresso", b"ada")
        await producer.send("users", b"tea", b"alan")
        await producer.send("users", b"a record without a key")
        async with log.table("users") as users:
            assert await users.get(b"ada") == b"espresso"
            assert sorted(await users.items()) == [(b"ada", b"espresso"), (b"alan", b"tea")]
            await producer.send("users", None, b"ada")
            assert await users.get(b"ada", consistency="linearizable") is None
            assert await users.count() == 1
            assert await empty.get(b"alan", consistency="session") == b"tea"


async def test_what_it_writes_is_there(log: AsyncEmbeddedLog) -> None:
    async with log.table("users") as users:
        for number in range(20):
            await users.put(b"ada", b"%d" % number)
            assert await users.get(b"ada") == b"%d" % number
        await users.delete(b"ada")
        assert await users.get(b"ada") is None
        with pytest.raises(WrongType, match="requires a key"):
            await users.put(None, b"x")  # type: ignore[arg-type]


async def test_a_change_is_refused_if_the_key_has_changed(log: AsyncEmbeddedLog) -> None:
    async with log.table("users") as users, log.table("users") as others:
        await users.put(b"ada", b"espresso", if_unchanged=None)
        seen = await users.entry(b"ada")
        assert seen is not None
        for number in range(10):  # in all partitions
            await others.put(b"%d" % number, b"tea")
        await users.put(b"ada", b"mocha", if_unchanged=seen)
        for wrong in (seen, None):
            with pytest.raises(GuardFailed, match=r"the key b'ada' has changed"):
                await others.put(b"ada", b"tea", if_unchanged=wrong)
        assert await others.get(b"ada", consistency="linearizable") == b"mocha"


@pytest.mark.slow
async def test_no_update_is_lost(log: AsyncEmbeddedLog) -> None:
    """Several tables count at the same keys: each sees the others' numbers late."""

    async def count(table: AsyncTable[bytes, int]) -> None:
        async with table:
            for number in range(25):
                await table.update(b"%d" % (number % 2), lambda value: (value or 0) + 1)

    def table() -> AsyncTable[bytes, int]:
        return log.table("users", value_serializer=JsonSerializer(), value_deserializer=JsonDeserializer())

    await asyncio.gather(*(count(table()) for _ in range(4)))
    async with table() as users:
        assert sorted(await users.items()) == [(b"0", 52), (b"1", 48)]


async def test_a_change_is_in_the_table_when_it_is_seen(log: AsyncEmbeddedLog) -> None:
    async with log.table("users") as users, log.producer() as producer:
        await users.put(b"0", b"before")
        changes = users.changes()
        for number in range(30):
            await producer.submit("users", b"%d" % number, b"%d" % number)
        await producer.flush()
        seen = 0
        async for change in changes:
            assert await users.get(change.key or b"") == change.value
            seen += 1
            if seen == 30:
                break


async def test_a_file_goes_on_where_it_was(log: AsyncEmbeddedLog, tmp_path: Path) -> None:
    path = tmp_path / "users.db"
    async with log.table("users", store=path) as users:
        await users.put(b"ada", b"espresso")
        with pytest.raises(InvalidRequest, match="in use by another table"):
            await log.table("users", store=path).get(b"ada")
    with sqlite3.connect(path) as database:  # a value that the topic does not have
        database.execute("update quorumlog_table set value = ?", (b"from the file",))
    database.close()
    async with log.table("users", store=path) as users:
        assert await users.get(b"ada") == b"from the file"


async def test_a_file_that_may_have_missed_a_delete_is_loaded_again(
    log: AsyncEmbeddedLog, tmp_path: Path
) -> None:
    path = tmp_path / "users.db"
    async with log.table("users", store=path) as users:
        await users.put(b"ada", b"espresso")
    async with log.table("users") as others:
        await others.delete(b"ada")
        await log.trim_topic("users", "latest")
        await others.put(b"alan", b"tea")
    async with log.table("users", store=path) as users:
        assert await users.items() == [(b"alan", b"tea")]


async def test_a_full_disk_is_heard_of(
    log: AsyncEmbeddedLog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def apply(*_: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    store = tmp_path / "users.db"
    users = log.table("users", store=store)
    assert await users.get(b"ada") is None
    monkeypatch.setattr(FileStore, "apply", apply)
    for call in (users.put(b"ada", b"espresso"), users.get(b"ada"), users.close()):
        with pytest.raises(sqlite3.OperationalError, match="disk is full"):
            await call
    monkeypatch.undo()
    async with log.table("users", store=store) as again:  # the file was let go of, and lacks nothing
        assert await again.get(b"ada") == b"espresso"


@pytest.mark.slow
async def test_a_new_topic_of_the_name_is_another_table(log: AsyncEmbeddedLog) -> None:
    async with log.table("users") as users:
        await users.put(b"ada", b"espresso")
        await log.delete_topic("users")
        await log.create_topic("users")
        async with log.producer() as producer:
            await producer.send("users", b"tea", b"alan")

        while await users.get(b"alan") is None:  # noqa: ASYNC110 - until the table hears of it
            await asyncio.sleep(0.01)
        assert await users.items() == [(b"alan", b"tea")]


async def test_what_is_wrong_is_said(log: AsyncEmbeddedLog, tmp_path: Path) -> None:
    with pytest.raises(UnknownTopic, match="usres"):
        await log.table("usres").get(b"ada")
    with pytest.raises(UnknownTopic, match="usres"):
        async with log.table("usres", store=tmp_path / "users.db"):
            pass
    (tmp_path / "notes.txt").write_text("no database " * 100)
    with pytest.raises(InvalidRequest, match=r"notes\.txt: file is not a database"):
        await log.table("users", store=tmp_path / "notes.txt").get(b"ada")
    users = log.table("users")
    async with users:
        waiting = asyncio.create_task(users._follower.reach({0: 1}))
        await asyncio.sleep(0)
    with pytest.raises(ClientClosed):
        await waiting
    with pytest.raises(ClientClosed, match="the table is closed"):
        await users.get(b"ada")


def test_programs_without_asyncio(tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("users")
        with log.table("users") as users:
            changes = users.changes()
            users.put(b"ada", b"espresso")
            assert next(changes).value == b"espresso"
            # `change` runs in a thread of its own: it may use the table.
            assert (
                users.update(b"ada", lambda value: (value or b"") + (users.get(b"alan") or b"?"))
                == b"espresso?"
            )
            assert users.items() == [(b"ada", b"espresso?")]
            assert users.count() == 1
            assert repr(users) == "<Table 'users': open>"


KEYS = [b"key%d" % number for number in range(40)]


@pytest.mark.slow
async def test_an_open_table_follows_new_partitions(log):
    async with asyncio.timeout(30), log.table("users") as table, aclosing(table.changes()) as changes:
        await table.put(b"first", b"1")
        assert (await anext(changes)).key == b"first"
        await log.add_partitions("users", 7, force=True)
        async with log.producer() as producer:
            await producer.send("users", b"1", b"elsewhere", partition=6)
        assert await table.get(b"elsewhere", consistency="linearizable") == b"1"
        for key in KEYS:
            await table.put(key, b"1")
        assert {(await anext(changes)).key for _ in range(41)} == {b"elsewhere", *KEYS}


@pytest.mark.parametrize("is_file", [False, True])
def test_the_later_record_wins_whichever_partition_is_read_first(tmp_path, is_file):
    old = [
        Record("users", 0, 0, 0, 100, b"ada", b"old", (), b""),
        Record("users", 0, 1, 0, 200, b"ada", None, (), b""),
    ]
    new = Record("users", 4, 0, 0, 200, b"ada", b"new", (), b"")
    for position in range(3):
        store = FileStore(tmp_path / f"{position}.db") if is_file else MemoryStore()
        store.open("users")
        store.apply([*old[:position], new, *old[position:]])
        assert store.get(b"ada").value == b"new"
        store.apply([old[1]._replace(offset=2, append_time_ms=201)])
        assert store.get(b"ada") is None
        store.close()


def test_a_file_without_append_times_keeps_its_entries(tmp_path):
    with closing(sqlite3.connect(tmp_path / "old.db")) as database, database:
        database.executescript(file_store._SCHEMA)
        database.execute("insert into quorumlog_table values (?, ?, 0, 5, 9)", (b"ada", b"old"))
        database.execute("insert into quorumlog_positions values (0, 6)")
        database.execute("insert into quorumlog_source values ('users')")
    with closing(FileStore(tmp_path / "old.db")) as store:
        assert store.open("users") == {0: (6, 0, None)}
        assert store.get(b"ada") == TableEntry(b"old", 0, 5, 9)
        store.apply([Record("users", 1, 0, 0, 100, b"ada", b"new", (), b"")])
        assert store.get(b"ada").value == b"new"


@pytest.mark.long
async def test_work_per_record_does_not_follow_the_partition_count(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower, "_WAIT_MS", 600_000)  # periodic sweeps would make the counts depend on time
    puts, loads = [], []
    for partitions in (16, 160):
        topic = (await log.create_topic(f"t{partitions}", partitions)).name
        async with log.table(topic) as table:
            with counting("client/consumer/consumer.py") as work:
                for number in range(partitions):
                    await table.put(b"%d" % number, b"v")
        puts.append(work.total / partitions)
        with counting("client/consumer/consumer.py") as work:
            async with log.table(topic):
                loads.append(work.total / partitions)
    assert puts[1] < 2 * puts[0]
    assert loads[1] < 2 * loads[0]
