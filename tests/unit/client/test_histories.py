"""Stored positions against a log that was rolled back: the same ids and offsets, and other records."""

import shutil
import sqlite3
from contextlib import closing

import pytest

import quorumlog
from quorumlog.client import SqlOffsets, WrongCluster
from quorumlog.client.table.file_store import FileStore
from quorumlog.copying.copier import Copier, CopyPlan
from quorumlog.copying.ledger import CopyRefused

pytestmark = pytest.mark.slow


def write(log, *keys):
    with log.producer() as producer:
        for key in keys:
            producer.send("one", b"v", key)


@pytest.fixture
def path(tmp_path):
    """A log with the key `shared`, and a copy of its directory."""
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("one")
        write(log, b"shared")
        with log.table("one"):  # it waits until the log has an id, which the copy must share
            pass
    shutil.copytree(tmp_path / "log", tmp_path / "copy")
    return tmp_path / "log"


def roll_back(path, *keys):
    shutil.rmtree(path)
    path.with_name("copy").rename(path)
    with quorumlog.open(path) as log:
        write(log, *keys)


def keys_in(path):
    with quorumlog.open(path) as log, log.table("one", store=path.with_name("table.db")) as table:
        return {key for key, _ in table.items()}


@pytest.mark.slow
@pytest.mark.parametrize("others", [[], [b"a"], [b"a", b"b", b"c"]])
def test_a_stored_table_is_rebuilt(path, others):
    with quorumlog.open(path) as log:
        write(log, b"lost")
    assert keys_in(path) == {b"shared", b"lost"}
    roll_back(path, *others)
    assert keys_in(path) == {b"shared", *others}


def test_a_stored_table_is_rebuilt_for_a_fork_that_was_written_earlier(path):
    with quorumlog.open(path.with_name("copy")) as fork:
        write(fork, b"a", b"b")
    with quorumlog.open(path) as log:
        write(log, b"lost")
    assert keys_in(path) == {b"shared", b"lost"}
    roll_back(path)
    assert keys_in(path) == {b"shared", b"a", b"b"}


def test_a_stored_table_is_kept_when_its_last_record_is_trimmed(path, monkeypatch):
    assert keys_in(path) == {b"shared"}
    with quorumlog.open(path) as log:
        write(log, b"later")
        log.trim_topic("one", 1)
    monkeypatch.delattr(FileStore, "clear")
    assert keys_in(path) == {b"later"}


def save(log, store, count):
    with log.consumer("one", group="bar", offsets=store) as consumer:
        records = [consumer.getone() for _ in range(count)]
        with closing(store._connect()) as database, database:
            store.save(database, *records)
    return [each.key for each in records]


@pytest.mark.slow
@pytest.mark.parametrize("is_old_table", [False, True])
@pytest.mark.parametrize("written", [0, 40], ids=["the stored fence is ahead", "it is behind"])
def test_sql_offsets_raise_until_their_rows_are_deleted(path, written, is_old_table):
    store = SqlOffsets(lambda: sqlite3.connect(path.with_name("bar.db")))
    store.create_table()
    if is_old_table:
        with closing(store._connect()) as database:
            database.execute("alter table quorumlog_offsets drop column mark")
    with quorumlog.open(path) as log:
        write(log, *[b"lost"] * 10)
        assert save(log, store, 1) == [b"shared"]
        store.create_table()
        assert save(log, store, 2) == [b"lost", b"lost"]
    roll_back(path, *[b"other"] * written)
    with quorumlog.open(path) as log:
        with pytest.raises(WrongCluster, match="a different history"):
            save(log, store, 1)
        with closing(store._connect()) as database, database:
            database.execute("delete from quorumlog_offsets where consumers = 'bar'")
        assert save(log, store, 1) == [b"shared"]


async def test_a_copy_refuses_a_source_that_was_rolled_back(path):
    async def copy(key):
        async with quorumlog.open_async(path) as source, quorumlog.open_async(path.with_name("to")) as target:
            async with source.producer() as producer:
                await producer.send("one", b"v", key)
            await Copier(source, target, CopyPlan("one", "one"), pytest.fail).run()

    await copy(b"first")
    await copy(b"second")
    roll_back(path, b"a", b"b")
    with pytest.raises(CopyRefused, match="rolled back"):
        await copy(b"c")
