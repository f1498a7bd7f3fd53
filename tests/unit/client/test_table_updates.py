"""A table's update() depends only on its own key, and ends even if the table disagrees with the leader."""

import asyncio
import subprocess
import time

import pytest

import quorumlog
from quorumlog import GuardFailed, Record
from quorumlog.client.table import follower
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.store import MemoryStore
from tests.support.waiting import UNIT_S, until

KEY = b"ada"


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("t", partitions=2)
        yield opened


@pytest.fixture(params=["memory", "file"])
def store(request, tmp_path):
    return tmp_path / "table.db" if request.param == "file" else None


async def appended(table):
    return await asyncio.wait_for(table.update(KEY, lambda value: (value or b"") + b"+"), 20 * UNIT_S)


@pytest.mark.parametrize("key", [KEY, bytes(2_000)])
async def test_writers_of_other_keys_cause_no_retry_in_a_grown_topic(log, key):
    await log.append("t", b"", key)
    await log.add_partitions("t", 4, force=True)
    calls = []

    async def change(value):
        calls.append(value)
        return value + b"+"

    async def write_others(partition):
        while True:
            await log.append("t", b"other", b"bob", partition=partition)

    writers = [asyncio.create_task(write_others(each)) for each in range(4)]
    try:
        async with log.table("t") as table:
            for _ in range(10):
                await table.update(key, change)
        assert calls == [b"+" * each for each in range(10)]
        assert not any(each.done() for each in writers)
    finally:
        for each in writers:
            each.cancel()
        await asyncio.wait(writers)


async def test_a_redaction_of_another_key_causes_no_retry(log, monkeypatch):
    monkeypatch.setattr(follower, "_LOOK_S", 3_600)
    other = await log.append("t", b"secret", b"bob")
    async with log.table("t") as table:
        await table.put(KEY, b"1")
        await log.redact("t", other.partition, other.offset)
        await table.put(KEY, b"2", if_unchanged=await table.entry(KEY))


@pytest.mark.parametrize("last", [b"b", None])
@pytest.mark.parametrize("partitions", [(0, 1), (1, 0)])
async def test_an_update_follows_the_leader_between_records_of_the_same_time(log, store, partitions, last):
    async with log.transaction() as transaction:
        for partition, value in zip(partitions, (b"a", last), strict=True):
            transaction.send("t", value, KEY, partition=partition)
    newest = await log.read_last("t", KEY)
    async with log.table("t", store=store) as table:
        assert await appended(table) == (newest.value or b"") + b"+" == await table.get(KEY)


@pytest.mark.parametrize("newer", [b"new", None])
@pytest.mark.parametrize("older", [b"old", None])
@pytest.mark.parametrize("removal", ["trim", "redaction"])
async def test_an_update_continues_from_what_a_removal_has_uncovered(
    log, store, monkeypatch, removal, older, newer
):
    monkeypatch.setattr(follower, "_LOOK_S", 3_600)
    if older is not None:
        first = await log.append("t", older, KEY, partition=0)
        await until(lambda: time.time() * 1000 > first.timestamp_ms + 1)
    written = await log.append("t", newer, KEY, partition=1)
    async with log.table("t", store=store) as table:
        assert await table.get(KEY) == newer
        if removal == "trim":
            await log.trim_topic("t", "latest", partition=1)
        else:
            await log.redact("t", 1, written.offset)
        assert await appended(table) == (older or b"") + b"+"
        assert await table.items() == [(KEY, (older or b"") + b"+")]


async def test_a_key_that_comes_and_goes_is_never_revived(log):
    async def flicker():
        for _ in range(40):
            await log.append("t", b"brief", KEY)
            await log.append("t", None, KEY)

    async with log.table("t") as table:
        writer = asyncio.create_task(flicker())
        while not writer.done():
            try:
                await table.put(KEY, None, if_unchanged=None)
            except GuardFailed:
                continue
        await writer
        assert await table.get(KEY, consistency="session") is None


@pytest.mark.parametrize("is_staged", [False, True])
def test_a_store_replaces_one_key_without_showing_staged_records(store, is_staged):
    def record(key, value, offset, time_ms=9):
        return Record("t", offset % 2, offset, 0, time_ms, key, value, ())

    entries = MemoryStore() if store is None else FileStore(store)
    entries.open("source")
    entries.apply([record(b"a", b"1", 10), record(b"b", None, 12), record(b"c", b"3", 14)])
    if is_staged:
        entries.stage([record(b"a", b"staged", 16), record(b"d", b"staged", 18)])
    marks = entries.open("source")
    entries.replace(b"a", record(b"a", b"older", 1, 5))
    entries.replace(b"b", record(b"b", b"older", 3, 5))
    entries.replace(b"c", None)
    assert sorted((key, each.value) for key, each in entries.items()) == [(b"a", b"older"), (b"b", b"older")]
    assert (len(entries), entries.open("source")) == (2, marks)
    entries.apply([])
    assert (len(entries), entries.get(b"a").value) == (2 + is_staged, b"older")
    entries.close()


@pytest.mark.parametrize("is_open", [True, False])
async def test_a_tables_files_keep_no_redacted_value(log, tmp_path, monkeypatch, is_open):
    monkeypatch.setattr(follower, "_LOOK_S", 0.01)
    path, secret = tmp_path / "table.db", b"1 Main Street"

    def is_legible():
        # Another process reads them, because closing a file would release SQLite's lock in this one.
        files = list(tmp_path.glob("table.db*"))
        return subprocess.run(["grep", "-qa", secret, *files], check=False).returncode == 0

    await log.append("t", secret * 2_000, KEY)
    await log.append("t", b"kept", b"alan")
    async with log.table("t", store=path) as table:
        assert await table.get(KEY)
        assert is_legible()
        if is_open:
            await log.redact_key("t", KEY)
            await until(lambda: not is_legible())
    await log.redact_key("t", KEY)
    async with log.table("t", store=path) as table:
        assert (await table.get(KEY), await table.get(b"alan")) == (None, b"kept")
        assert not is_legible()


async def test_a_table_that_closes_right_after_a_redaction_erases_its_file(log, tmp_path):
    path, secret = tmp_path / "table.db", b"1 Main Street"
    await log.append("t", secret, KEY)
    async with log.table("t", store=path):
        pass
    assert secret in path.read_bytes()
    async with log.table("t", store=path):
        await log.redact_key("t", KEY)
    assert not any(secret in each.read_bytes() for each in tmp_path.glob("table.db*"))
