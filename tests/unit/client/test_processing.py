"""Processors and handlers against a real node: each record has its results once, whatever goes wrong."""

# ruff: noqa: PT012 - it is the end of a block that raises

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import (
    GroupFenced,
    InvalidRequest,
    ProducerRecord,
    Record,
    TopicPartition,
    UnknownOption,
    UnknownTopic,
)
from quorumlog.client.base import errors
from quorumlog.client.base.handler_thread import HandlerThread
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.proto import service_pb2
from tests.support.waiting import UNIT_S

ONE = TopicPartition("one", 0)
IDLE = {"group": "billing", "idle_ms": 300}


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    """Topic "one" has ten records, "orders" forty in four partitions, with four keys; "results" is empty."""
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("one")
        await opened.create_topic("orders", partitions=4)
        await opened.create_topic("results", partitions=2)
        await opened.create_topic("dead")
        async with opened.producer() as producer:
            for number in range(10):
                await producer.submit("one", b"%d" % number)
            for number in range(40):
                await producer.submit("orders", b"%d" % number, key=b"%d" % (number % 4))
        yield opened


async def values(log: AsyncEmbeddedLog, topic: str = "results") -> list[bytes]:
    async with log.consumer(topic, end="latest") as consumer:
        return sorted([record.value async for record in consumer], key=int)


def numbers(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


async def double(log: AsyncEmbeddedLog, **options: Any) -> None:
    """Write each record to the results."""
    async with log.processor("one", **{**IDLE, **options}) as processor:
        async for batch in processor:
            for record in batch:
                batch.send("results", record.value)


@pytest.mark.slow
async def test_results_and_offsets_are_written_together(log: AsyncEmbeddedLog) -> None:
    await double(log)
    assert await values(log) == numbers(10)
    assert (await log.describe_group("billing")).offsets == {ONE: 10}
    await double(log)
    assert await values(log) == numbers(10)


async def test_a_step_that_fails_writes_nothing(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(ZeroDivisionError):
        async with log.processor("one", **IDLE) as processor:
            async for batch in processor:
                batch.send("results", batch[0].value)
                _ = 1 // 0
    assert await values(log) == []
    await double(log)
    assert await values(log) == numbers(10)


@pytest.mark.parametrize("loses", ["request", "answer"])
async def test_whatever_gets_lost_each_record_counts_once(log: AsyncEmbeddedLog, loses: str) -> None:
    call, lost = log._link.call, 0

    async def broken(target: Any, request: Any, timeout_s: float) -> Any:
        nonlocal lost
        if not isinstance(request, service_pb2.TransactRequest) or lost == 3:
            return await call(target, request, timeout_s)
        lost += 1
        if loses == "answer":
            await call(target, request, timeout_s)
        raise errors.OutcomeUnknown("connection lost")

    log._link.call = broken  # type: ignore[method-assign]
    await double(log)
    assert await values(log) == numbers(10)


async def test_a_step_whose_partitions_are_lost_is_left_to_the_next_owner(log: AsyncEmbeddedLog) -> None:
    async with log.processor("one", instance_id="w", **IDLE) as first:
        batch = await anext(first)
        for record in batch:
            batch.send("results", record.value)
        await double(log, instance_id="w")  # the process was taken for dead
        with pytest.raises((GroupFenced, StopAsyncIteration)):
            await anext(first)
    assert await values(log) == numbers(10)


@pytest.mark.parametrize("is_answered", [True, False])
async def test_a_partition_that_is_given_again_goes_on_behind_the_transaction(
    log: AsyncEmbeddedLog, is_answered: bool
) -> None:
    """The leader's message does not know of the transaction yet, and arrives after its answer, or before."""
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        holdings: Any = consumer._membership.holdings  # type: ignore[union-attr]
        assert len(await consumer.getmany(5_000, 4)) == 4
        given = service_pb2.PartitionsGiven(partitions=holdings.assignments)
        commit = holdings.for_transaction()
        if is_answered:
            holdings.on_committed(commit)
        await holdings.lose()
        await holdings.take(given)
        if not is_answered:
            holdings.on_committed(commit)
        assert [record.offset for record in await consumer.getmany(5_000, 1)] == [4]


async def test_a_transaction_commits_only_for_a_consumer_that_does_not(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing") as consumer:
        with pytest.raises(InvalidRequest, match='commit="manual"'):
            async with log.transaction() as tx:
                tx.commit(consumer)
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        await consumer.getmany(timeout_ms=5_000, max_records=4)
        async with log.transaction() as tx:
            tx.send("results", b"0")
            tx.commit(consumer)
        assert await consumer.committed() == {ONE: 4}
        async with log.transaction() as tx:  # no record, no transaction
            tx.commit(consumer)


async def test_handlers_run_at_the_same_time_and_a_key_stays_in_order(log: AsyncEmbeddedLog) -> None:
    running, most = 0, 0
    seen: dict[bytes | None, list[int]] = {}

    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        nonlocal running, most
        running += 1
        most = max(most, running)
        await asyncio.sleep(0.001)
        assert record.value is not None
        seen.setdefault(record.key, []).append(int(record.value))
        results.send("results", record.value)
        running -= 1

    await log.process("orders", handler=handle, concurrency=3, **IDLE)
    assert 1 < most <= 3
    assert all(found == sorted(found) for found in seen.values())
    assert await values(log) == numbers(40)


@pytest.mark.parametrize("concurrency", [1, 16])
async def test_a_function_keeps_key_order_and_retries_without_a_thread_switch_per_record(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch, concurrency: int
) -> None:
    monkeypatch.setattr("quorumlog.client.transaction.handling._PAUSE", errors_at_once())
    monkeypatch.setattr("quorumlog.client.transaction.batch_run._THREAD_LOOK_S", 60.0)
    call, switches = HandlerThread.call, []
    monkeypatch.setattr(HandlerThread, "call", lambda *arguments: switches.append(1) or call(*arguments))
    count, failing, flaky, awaited = 1_500, 100, 200, 300
    previous = contextvars.ContextVar[int]("previous")
    seen: dict[bytes | None, list[int]] = {}

    async def send_later(record: Record[bytes, bytes], results: Any) -> None:
        results.send("results", record.value)

    def handle(record: Record[bytes, bytes], results: Any) -> Any:
        assert previous.get(None) is None
        previous.set(record.offset)
        if record.offset % 7 == 0:
            time.sleep(0)  # lets another thread run
        offsets = seen.setdefault(record.key, [])
        offsets.append(record.offset)
        if record.offset == awaited:
            return send_later(record, results)
        results.send("results", record.value)
        if record.offset == failing or (record.offset == flaky and offsets.count(flaky) == 1):
            raise ValueError("no such table")
        return None

    await log.create_topic("many")
    async with log.producer() as producer:
        await producer.send_records(
            "many", [ProducerRecord(b"%d" % n, b"%d" % (n % 20)) for n in range(count)]
        )
    await log.process(
        "many", handler=handle, concurrency=concurrency, attempts=2, dead_letters="dead", **IDLE
    )
    assert all(found == sorted(found) for found in seen.values())
    assert Counter(each for found in seen.values() for each in found) == Counter(
        [*range(count), failing, flaky]
    )
    assert await values(log) == [each for each in numbers(count) if int(each) != failing]
    assert await values(log, "dead") == [b"%d" % failing]
    assert 0 < len(switches) < count // 5


async def test_a_record_that_never_works_becomes_a_dead_letter(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorumlog.client.transaction.handling._PAUSE", errors_at_once())
    tried: Counter[bytes] = Counter()

    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        assert record.value is not None
        tried[record.value] += 1
        results.send("results", record.value)
        if record.value == b"3" or (record.value == b"5" and tried[b"5"] == 1):
            raise ValueError("no such table")

    await log.process("one", handler=handle, attempts=2, dead_letters="dead", **IDLE)
    assert await values(log) == [value for value in numbers(10) if value != b"3"]
    assert (tried[b"3"], tried[b"5"], tried[b"6"]) == (2, 2, 1)
    async with log.consumer("dead", end="latest") as consumer:
        (letter,) = [record async for record in consumer]
    assert dict(letter.headers)["dead.reason"] == b"ValueError('no such table')"
    assert dict(letter.headers)["dead.offset"] == b"3"


async def test_without_dead_letters_the_error_ends_the_call(log: AsyncEmbeddedLog) -> None:
    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        raise ValueError("no such table")

    with pytest.raises(ValueError, match="no such table"):
        await log.process("one", handler=handle, attempts=1, **IDLE)
    assert await values(log) == []


@pytest.mark.slow
async def test_any_kind_of_handler_is_waited_for(log: AsyncEmbeddedLog) -> None:
    async def plain(record: Record[bytes, bytes], results: Any) -> None:
        await asyncio.sleep(0)
        results.send("results", record.value)

    class Handler:
        async def __call__(self, record: Record[bytes, bytes], results: Any) -> None:
            await plain(record, results)

    await log.process("one", group="a", handler=Handler(), idle_ms=300)
    await log.process("one", group="b", handler=lambda record, results: plain(record, results), idle_ms=300)
    assert await values(log) == sorted(numbers(10) * 2, key=int)


async def test_a_result_that_cannot_be_sent_is_a_failed_attempt(log: AsyncEmbeddedLog) -> None:
    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        results.send("results", record.value if record.value != b"3" else "three")

    await log.process("one", handler=handle, attempts=1, dead_letters="dead", **IDLE)
    assert len(await values(log)) == 9
    assert await values(log, "dead") == [b"3"]


@pytest.mark.slow
async def test_results_keep_the_order_of_the_records(log: AsyncEmbeddedLog) -> None:
    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        await asyncio.sleep(0)
        results.send("results", record.value, partition=0)

    read = []
    async with log.consumer("orders", end="latest") as consumer:
        read = [(record.partition, record.value) async for record in consumer]
    for concurrency in (1, 8):
        await log.process(
            "orders", handler=handle, concurrency=concurrency, group=str(concurrency), idle_ms=300
        )
        async with log.consumer("results", start=-40, end="latest") as consumer:
            written = [record.value async for record in consumer]
        for partition in range(4):
            mine = [value for number, value in read if number == partition]
            assert [value for value in written if value in mine] == mine


@pytest.mark.slow
async def test_a_step_with_too_many_results_is_made_smaller(log: AsyncEmbeddedLog) -> None:
    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        for _ in range(3):
            results.send("results", bytes(900_000))

    await log.process("one", handler=handle, **IDLE)
    assert sum((await log.end_offsets("results")).values()) == 30


async def test_a_step_that_could_not_be_written_comes_again(log: AsyncEmbeddedLog) -> None:
    async with log.processor("one", **IDLE) as processor:
        batch = await processor.next_batch()
        assert batch is not None
        batch.send("nowhere", b"x")
        with pytest.raises(UnknownTopic):
            await processor.next_batch()
        again = await processor.next_batch()
        assert again is not None
        assert [record.value for record in again] == numbers(10)
        for record in again:
            again.send("results", record.value)
        await processor.commit()
    assert await values(log) == numbers(10)


async def test_a_transaction_that_fails_gives_its_records_back(log: AsyncEmbeddedLog) -> None:
    async with log.consumer("one", group="billing", commit="manual") as consumer:
        for attempt in range(3):
            with contextlib.suppress(ZeroDivisionError, UnknownTopic):
                async with log.transaction() as tx:
                    tx.commit(consumer)
                    records = await consumer.getmany(timeout_ms=5_000, max_records=5)
                    for record in records:
                        tx.send("results" if attempt else "nowhere", record.value)
                    _ = 1 // (attempt - 1)
    assert await values(log) == numbers(5)
    assert (await log.describe_group("billing")).offsets == {ONE: 5}


async def test_a_step_that_was_cancelled_in_the_middle_counts_once(log: AsyncEmbeddedLog) -> None:
    """The farewell of the consumer takes nothing back."""
    call, is_hanging = log._link.call, asyncio.Event()

    async def hanging(target: Any, request: Any, timeout_s: float) -> Any:
        response = await call(target, request, timeout_s)
        if isinstance(request, service_pb2.TransactRequest) and not is_hanging.is_set():
            is_hanging.set()
            await asyncio.sleep(3_600)
        return response

    log._link.call = hanging  # type: ignore[method-assign]
    working = asyncio.create_task(double(log))
    await is_hanging.wait()
    working.cancel()
    await asyncio.gather(working, return_exceptions=True)
    await double(log)
    assert await values(log) == numbers(10)


async def test_one_transaction_one_consumer(log: AsyncEmbeddedLog) -> None:
    options: dict[str, Any] = {"group": "billing", "commit": False}
    async with log.consumer("one", **options) as one, log.consumer("orders", **options) as other:
        with pytest.raises(InvalidRequest, match="one consumer"):
            async with log.transaction() as tx:
                tx.commit(one)
                tx.commit(other)


async def test_processing_ends_with_its_task(log: AsyncEmbeddedLog) -> None:
    async def handle(record: Record[bytes, bytes], results: Any) -> None:
        results.send("results", record.value)

    working = asyncio.create_task(log.process("one", group="billing", handler=handle))
    async with asyncio.timeout(20 * UNIT_S):
        while len(await values(log)) < 10:
            pass
    working.cancel()
    with pytest.raises(asyncio.CancelledError):
        await working


async def test_options_that_make_no_sense(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(TypeError):
        await log.process("one", group="billing", handler=5)  # type: ignore[arg-type]
    with pytest.raises((UnknownOption, InvalidRequest)):
        await log.process("one", group="billing", handler=print, concurrency=0)


@pytest.mark.slow
def test_the_same_without_asyncio(tmp_path: Path) -> None:
    threads = set()

    def handle(record: Record[bytes, bytes], results: Any) -> None:
        threads.add(threading.get_ident())
        results.send("results", record.value)

    with quorumlog.open(tmp_path / "log") as log:
        for topic in ("one", "results"):
            log.create_topic(topic)
        with log.producer() as producer:
            for value in numbers(10):
                producer.submit("one", value)
        with log.processor("one", **IDLE) as processor:
            for batch in processor:
                for record in batch:
                    batch.send("results", record.value)
        log.process("one", handler=handle, concurrency=2, group="another", idle_ms=300)
        with log.consumer("results", end="latest") as consumer:
            assert sorted(record.value for record in consumer) == sorted(numbers(10) * 2)  # type: ignore[type-var]
        with log.consumer("one", group="third", commit="manual") as consumer, log.transaction() as tx:
            consumer.getmany(timeout_ms=5_000, max_records=3)
            tx.send("results", b"x")
            tx.commit(consumer)
        assert log.describe_group("third").offsets == {ONE: 3}
    assert threading.get_ident() not in threads


def errors_at_once() -> Any:
    """Return a back-off without pauses."""
    from quorumlog.client.base.retries import Backoff

    return Backoff(first_s=0.0, most_s=0.0)
