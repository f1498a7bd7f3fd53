"""A table's compare-and-set while its copy lags, and its reads of values that cannot be decoded."""

from __future__ import annotations

import asyncio
import copy
import json
import pickle
from collections.abc import AsyncIterator, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import (
    AsyncConsumer,
    AsyncTable,
    ClientClosed,
    DeserializationFailed,
    GuardFailed,
    TableEntry,
)
from quorumlog.client.table import follower
from quorumlog.embedded.log import AsyncEmbeddedLog
from tests.support.waiting import UNIT_S, until


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    async with quorumlog.open_async(tmp_path / "log") as opened:
        yield opened


class Lag:
    """Keeps what consumers have fetched from their tables, as a slow network would."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._is_over = asyncio.Event()
        self._is_over.set()
        getmany = AsyncConsumer.getmany

        async def delayed(consumer: AsyncConsumer, timeout_ms: int) -> Any:
            try:
                return await getmany(consumer, timeout_ms)
            finally:
                await self._is_over.wait()

        monkeypatch.setattr(AsyncConsumer, "getmany", delayed)
        monkeypatch.setattr(follower, "RETRY_S", 0.01)

    def begin(self) -> None:
        self._is_over.clear()

    async def end_during(self, table: AsyncTable, call: Coroutine[Any, Any, Any]) -> Any:
        """Return the result of a call. The lag ends only once the call waits for the table, or has ended."""
        task = asyncio.create_task(call)
        await until(lambda: task.done() or table._follower._moved._waiters)
        self._is_over.set()
        return await task


@pytest.fixture
def lag(monkeypatch: pytest.MonkeyPatch) -> Lag:
    return Lag(monkeypatch)


async def recreate(log: AsyncEmbeddedLog, key: bytes) -> None:
    """Replace the topic with one whose only record has this key."""
    await log.delete_topic("t")
    await log.create_topic("t")
    await log.append("t", b"successor", key=key)


async def stored(log: AsyncEmbeddedLog) -> list[bytes | None]:
    return [record.value async for record in log.consumer("t", end="latest")]


async def test_a_key_can_be_created_once_its_deletion_is_acknowledged(log, lag):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"k", b"old")
        lag.begin()
        await log.append("t", None, key=b"k")
        await lag.end_during(table, table.put(b"k", b"new", if_unchanged=None))
        with pytest.raises(GuardFailed):
            await table.put(b"k", b"again", if_unchanged=None)
    assert await stored(log) == [b"old", None, b"new"]


async def test_an_entry_from_a_table_that_is_ahead_passes(log, lag):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"k", b"1")
        lag.begin()
        written = await log.append("t", b"2", key=b"k")
        ahead = TableEntry(b"2", written.partition, written.offset, 0)
        await lag.end_during(table, table.put(b"k", b"3", if_unchanged=ahead))
    assert await stored(log) == [b"1", b"2", b"3"]


async def test_an_entry_of_a_deleted_topic_fails_on_its_successor(log, lag):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"k", b"old")
        entry = await table.entry(b"k")
        lag.begin()
        await recreate(log, b"k")
        with pytest.raises(GuardFailed):  # before the table has noticed
            await lag.end_during(table, table.put(b"k", b"stale", if_unchanged=entry))
        current = await table.entry(b"k")
        assert (current.value, current.place) == (b"successor", entry.place)
        edited = getattr(copy, "replace", type(entry)._replace)(entry, value=b"edited")  # from Python 3.13
        for stale in entry, edited, entry._replace(value=b"edited"), pickle.loads(pickle.dumps(entry)):
            with pytest.raises(GuardFailed):
                await table.put(b"k", b"stale", if_unchanged=stale)
        await table.put(b"k", b"new", if_unchanged=current)
    assert await stored(log) == [b"successor", b"new"]


async def test_an_entry_that_was_rebuilt_from_its_fields_is_compared_by_position(log):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"k", b"1")
        entry = await table.entry(b"k")
        rebuilt = type(entry)(*entry)  # as dataclasses.asdict() does
        await table.put(b"k", b"2", if_unchanged=rebuilt)
        with pytest.raises(GuardFailed):
            await log.append("t", b"3", b"k", if_unchanged=rebuilt)
    assert await stored(log) == [b"1", b"2"]


@pytest.mark.parametrize("key", [b"old", b"new"])
async def test_whether_a_key_exists_is_decided_by_the_recreated_topic(log, lag, key):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"old", b"v")
        lag.begin()
        await recreate(log, b"new")
        creating = lag.end_during(table, table.put(key, b"created", if_unchanged=None))
        (outcome,) = await asyncio.gather(creating, return_exceptions=True)
    assert isinstance(outcome, GuardFailed) == (key == b"new")
    assert await stored(log) == [b"successor"] + [b"created"] * (key == b"old")


def test_a_blocking_table_s_entry_is_a_plain_tuple_that_knows_its_topic(tmp_path):
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        with log.table("t") as table:
            table.put(b"k", b"old")
            entry = table.entry(b"k")
        value, partition, offset, timestamp_ms = entry
        plain = TableEntry(value, partition, offset, timestamp_ms)
        assert (entry, hash(entry), repr(entry)) == (plain, hash(plain), repr(plain))
        log.delete_topic("t")
        log.create_topic("t")
        with log.table("t") as table:
            table.put(b"k", b"successor")
            with pytest.raises(GuardFailed):
                table.put(b"k", b"stale", if_unchanged=entry)


async def test_changes_continue_after_an_undecodable_value_and_end_with_the_table(log):
    await log.create_topic("t")
    async with log.table("t", value_deserializer=json.loads) as table:
        changes, unstarted = table.changes(), table.changes()
        for value in b"1", b"{", b"3":
            await log.append("t", value, key=b"k")
        assert (await anext(changes)).value == 1
        with pytest.raises(DeserializationFailed) as failed:
            await anext(changes)
        assert failed.value.record.value == b"{"
        assert (await anext(changes)).value == 3
        waiting = asyncio.ensure_future(anext(changes, None))
        await asyncio.sleep(0)
    assert not log._connection.consumers
    assert await asyncio.wait_for(waiting, 20 * UNIT_S) is None
    assert await anext(unstarted, None) is None
    with pytest.raises(ClientClosed):
        await anext(table.changes())


def test_blocking_changes_continue_after_an_undecodable_value_and_end_with_the_table(tmp_path):
    with ThreadPoolExecutor(1) as thread, quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        with log.table("t", value_deserializer=int) as table:
            with closing(table.changes()) as closed:
                changes = table.changes()
            for value in b"x", b"2":
                log.append("t", value, key=b"k")
            with pytest.raises(DeserializationFailed):
                next(changes)
            assert next(changes).value == 2
            assert list(closed) == []
            rest = thread.submit(list, changes)
        assert rest.result(20 * UNIT_S) == []


async def test_a_deserializer_s_error_keeps_its_class_and_names_the_key(log):
    await log.create_topic("t")
    await log.append("t", b"{", key=b"ada")
    async with log.table("t", value_deserializer=json.loads) as table:
        for read in table.get(b"ada"), table.entry(b"ada"), table.items():
            with pytest.raises(json.JSONDecodeError, match="b'ada'"):
                await read
    async with log.table("t", key_deserializer=float) as table:
        with pytest.raises(ValueError, match="b'ada'") as failed:
            await table.items()
        assert "b'ada'" in failed.value.__notes__[0]


def test_a_blocking_table_names_the_key_of_an_undecodable_value(tmp_path):
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        log.append("t", b"{", key=b"ada")
        with log.table("t", value_deserializer=json.loads) as table:
            for read in lambda: table.get(b"ada"), lambda: table.entry(b"ada"), table.items:
                with pytest.raises(json.JSONDecodeError, match="b'ada'"):
                    read()


@pytest.mark.parametrize("consistency", ["session", "linearizable"])
async def test_a_consistent_read_never_returns_a_value_of_the_deleted_topic(log, lag, consistency):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"k", b"old")
        lag.begin()
        await recreate(log, b"k")
        assert await lag.end_during(table, table.get(b"k", consistency=consistency)) == b"successor"


async def test_a_write_does_not_wait_for_offsets_that_the_recreated_topic_lacks(log):
    await log.create_topic("t")
    async with log.table("t") as table:
        await table.put(b"k", b"first")
        waiting = asyncio.create_task(table._follower.reach({0: 5}))
        await until(lambda: table._follower._moved._waiters)
        await recreate(log, b"k")
        await until(waiting.done, units=10)


def test_an_unfinished_iteration_of_changes_ends_quietly_with_its_loop(tmp_path):
    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
        async with quorumlog.open_async(tmp_path) as log:
            await log.create_topic("t")
            async with log.table("t") as table:
                changes = table.changes()
                await log.append("t", b"value", key=b"k")
                await anext(changes)
        return changes  # the loop's shutdown closes it

    problems = []
    asyncio.run(main())
    assert problems == []
