"""Calls for single records that the blocking API serves in the caller's thread."""

from __future__ import annotations

import asyncio
import itertools
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import Client
from quorumlog.client.base import errors, loop_thread
from quorumlog.client.table.store import MemoryStore
from tests.support.held_loop import loop_held
from tests.support.interruptions import Interruption, interrupted


@pytest.fixture
def plain(tmp_path: Path) -> Iterator[Client]:
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("t")
        yield opened


def test_a_table_is_read_without_the_loop_unless_it_is_changing(
    plain: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    with plain.table("t", value_deserializer=bytes.decode) as table:
        table.put(b"k", b"1")
        with loop_held():
            assert (table.get(b"k"), table.get(b"other")) == ("1", None)
        seen, apply = [], MemoryStore.apply

        def peek_and_apply(store: MemoryStore, records: Any) -> None:
            seen.append(table._table._peek(b"k"))
            apply(store, records)

        monkeypatch.setattr(MemoryStore, "apply", peek_and_apply)
        table.put(b"k", b"2")
        assert set(seen) == {False}
        assert table.get(b"k") == "2"
    with pytest.raises(errors.ClientClosed):
        table.get(b"k")


def test_getmany_reads_ahead_and_still_follows_seek_and_close(plain: Client) -> None:
    with plain.producer() as producer:
        producer.send_many("t", [b"v"] * 20)
    with plain.consumer("t") as consumer:
        assert [each.offset for each in consumer.getmany(5000, 2)] == [0, 1]
        with loop_held():
            assert [each.offset for each in consumer.getmany(5000, 2)] == [2, 3]
        assert consumer.position("t", 0) == 4
        consumer.seek("t", 0, 1)
        assert [each.offset for each in consumer.getmany(5000, 2)] == [1, 2]
    with pytest.raises(errors.ClientClosed):
        consumer.getmany(0, 2)


def test_an_outbox_row_joins_a_gathering_group_with_its_mark_or_not_at_all(plain: Client) -> None:
    with plain.outbox("relay") as outbox:
        marks = itertools.count(2)
        # The loop is held after it has accepted the first row, and before it sends the group.
        with loop_held(after=lambda: outbox._outbox.submit("t", b"1", mark=1)):
            for at in itertools.count():
                mark = next(marks)
                with suppress(Interruption):
                    interrupted(lambda: outbox.submit("t", b"%d" % mark, mark=mark), at)  # noqa: B023
                    break
                group = outbox._outbox._gathering
                assert group is not None
                assert group._rows[len(group._rows) - 1].sent.record.value == b"%d" % group.last_mark
        with pytest.raises(errors.AlreadyDone):
            outbox.submit("t", b"again", mark=mark)
    with plain.consumer("t", end="latest") as consumer:
        stored = [int(each.value or b"") for each in consumer]
    assert stored == sorted(set(stored))
    assert (stored[0], stored[-1], outbox.mark) == (1, mark, mark)


def test_a_serializer_that_calls_the_client_does_not_deadlock_the_loop(
    plain: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loop_thread, "_RECHECK_S", 0.01)

    def serialize(value: str) -> bytes:
        if value == "outer":  # the loop partitions a topic's first record, under the lock that is held here
            producer.send("t", "inner")
        return value.encode()

    with plain.producer(value_serializer=serialize, partitioner=lambda key, count: 0) as producer:
        assert producer.send("t", "outer").offset == 1


def test_a_failing_handler_is_logged_with_the_class_of_its_job(
    plain: Client, caplog: pytest.LogCaptureFixture
) -> None:
    with plain.producer() as producer:
        producer.send("t", b"v")
    with plain.queue("t", group="workers") as queue, pytest.raises(SystemExit):
        queue.run(lambda job: sys.exit())
    assert "<Job t/0 offset 0, attempt 1> failed" in caplog.text


async def test_a_closing_producer_refuses_records_that_its_flush_would_miss(tmp_path: Path) -> None:
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("t")
        producer = log.producer()
        await producer.submit("t", b"first")
        closing = asyncio.create_task(producer.close())
        await asyncio.sleep(0)
        with pytest.raises(errors.ClientClosed):
            await producer.submit("t", b"late")
        await closing


@pytest.mark.slow
def test_a_serializer_is_never_called_concurrently_by_different_blocking_clients(plain, tmp_path):
    running, overlaps = [], []

    def serialize(value):
        overlaps.extend(running)
        running.append(value)
        time.sleep(0.00001)  # lets the other threads run
        running.remove(value)
        return value.encode()

    def write(client):
        with client.producer(value_serializer=serialize) as producer:
            for number in range(100):
                producer.submit("t", str(number))

    with quorumlog.open(tmp_path / "other") as other, ThreadPoolExecutor(3) as pool:
        other.create_topic("t")
        list(pool.map(write, (plain, plain, other)))
    assert not overlaps
