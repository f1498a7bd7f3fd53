"""The steps of process() and processors: slow, hanging or broken handlers lose no finished work."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import ClientClosed, ConnectionFailed, OutcomeUnknown, UnknownTopic
from quorumlog.client.consumer.group.partitions import MemberPartitions
from quorumlog.client.consumer.group.reading import GroupReading
from quorumlog.embedded.log import AsyncEmbeddedLog, EmbeddedLog
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import MIB
from tests.support.waiting import UNIT_S

COUNT = 10
ALL = list(range(COUNT))
IDLE = {"group": "g", "idle_ms": 20}
IMPATIENT = {"group": "g", "session_timeout_ms": 1_000}


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    """Topic "in" has ten numbers; "out" and "dead" are empty."""
    async with quorumlog.open_async(tmp_path / "log") as opened:
        for topic in ("out", "dead"):
            await opened.create_topic(topic)
        await fill(opened, "in")
        yield opened


@pytest.fixture
def sync_log(tmp_path: Path) -> Iterator[EmbeddedLog]:
    with quorumlog.open(tmp_path / "log") as opened:
        for topic in ("in", "out", "dead"):
            opened.create_topic(topic)
        with opened.producer() as producer:
            producer.submit_many("in", [b"%d" % number for number in ALL])
        yield opened


@pytest.fixture
def short_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumlog.client.transaction.batch_run.STEP_S", 0.01)


@pytest.fixture
def short_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumlog.client.transaction.batch_run.GRACE_S", 0.01)


async def fill(log: Any, topic: str, count: int = COUNT, partitions: int = 1) -> None:
    await log.create_topic(topic, partitions=partitions)
    async with log.producer() as producer:
        for number in range(count):
            await producer.submit(topic, b"%d" % number, partition=number % partitions)


async def read(log: Any, topic: str) -> list[Any]:
    return [record async for record in log.consumer(topic, end="latest")]


async def results(log: Any) -> list[int]:
    return sorted(int(record.value) for record in await read(log, "out"))


async def committed(log: Any) -> int:
    return sum(offset or 0 for offset in (await log.describe_group("g")).offsets.values())


async def copy(record: Any, out: Any) -> None:
    out.send("out", record.value)


async def soon(work: Any) -> Any:
    return await asyncio.wait_for(work, 20 * UNIT_S)


# Bounds of a step.


@pytest.mark.usefixtures("short_steps")
@pytest.mark.parametrize(("concurrency", "lost"), [(1, "nothing"), (4, "request"), (4, "answer")])
async def test_finished_records_are_committed_while_one_is_in_flight(log, concurrency, lost):
    call, seen, calls = log._link.call, [], []

    async def lossy(target, request, timeout_s):
        if not isinstance(request, service_pb2.TransactRequest):
            return await call(target, request, timeout_s)
        log._link.call = call
        if lost == "answer":
            await call(target, request, timeout_s)
        raise OutcomeUnknown("connection lost")

    async def handle(record, out):
        calls.append(record.offset)
        out.send("out", record.value)
        if record.offset == 4:
            while await committed(log) < 4:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            seen.append((await committed(log), await results(log)))

    if lost != "nothing":
        log._link.call = lossy
    await soon(log.process("in", handler=handle, concurrency=concurrency, **IDLE))
    assert seen == [(4, [0, 1, 2, 3])]
    assert await results(log) == sorted(calls) == ALL  # a worker that waits for a commit can be overtaken


async def test_results_for_too_many_partitions_are_split(log, monkeypatch):
    monkeypatch.setattr("quorumlog.client.transaction.content.TRANSACTION_BATCHES_MAX", 4)
    await log.create_topic("wide", partitions=COUNT)
    await log.process("in", handler=lambda record, out: out.send("wide", partition=record.offset), **IDLE)
    async with log.processor("in", group="loop", idle_ms=20) as processor:
        async for batch in processor:
            for record in batch:
                batch.send("wide", partition=record.offset)
    assert list((await log.end_offsets("wide")).values()) == [2] * COUNT


@pytest.mark.slow
async def test_a_processor_copies_more_bytes_than_a_transaction_holds(log):
    await log.create_topic("large")
    async with log.producer() as producer:
        for _ in range(15):
            await producer.submit("large", bytes(900_000))
    async with log.processor("large", **IDLE) as processor:
        async with asyncio.timeout(20 * UNIT_S):
            while processor._consumer._core.buffered_bytes < 15 * 900_000:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        async for batch in processor:
            for record in batch:
                batch.send("out", record.value)
    assert await log.end_offsets("out") == {0: 15}


# Shutdown and rebalance.


@pytest.mark.usefixtures("short_grace")
@pytest.mark.parametrize(
    ("kind", "ending"),
    [
        ("coroutine", "cancel"),
        ("function", "cancel"),
        pytest.param("function", "close", marks=pytest.mark.slow),
    ],
)
async def test_a_shutdown_commits_the_records_before_a_hanging_one(log, tmp_path, kind, ending):
    last, released = threading.Event(), threading.Event()

    def function(record, out):
        out.send("out", record.value)
        if record.offset == 3 and kind == "function":
            released.wait()
        if record.offset == COUNT - 1:
            last.set()

    async def coroutine(record, out):
        function(record, out)
        if record.offset == 3:
            await asyncio.Event().wait()

    handler = function if kind == "function" else coroutine
    working = asyncio.create_task(log.process("in", group="g", handler=handler, concurrency=2))
    try:
        assert await asyncio.to_thread(last.wait, 20 * UNIT_S)
        if ending == "cancel":
            working.cancel()
        else:
            await soon(log.close())
        with pytest.raises(asyncio.CancelledError if ending == "cancel" else ClientClosed):
            await soon(working)
    finally:
        released.set()
    await log.close()
    async with quorumlog.open_async(tmp_path / "log") as again:
        assert (await committed(again), await results(again)) == (3, [0, 1, 2])
        await again.process("in", handler=copy, **IDLE)
        assert await results(again) == ALL


@pytest.mark.usefixtures("short_grace")
async def test_a_commit_that_is_cancelled_is_not_written_again_at_the_shutdown(log):
    call = log._link.call

    async def unanswered(target, request, timeout_s):
        response = await call(target, request, timeout_s)
        if isinstance(request, service_pb2.TransactRequest):
            log._link.call = call
            working.cancel()
            await asyncio.Event().wait()
        return response

    log._link.call = unanswered
    working = asyncio.create_task(log.process("in", group="g", handler=copy))
    await soon(asyncio.wait([working]))
    assert (await committed(log), await results(log)) == (COUNT, ALL)


@pytest.mark.long
def test_sigterm_commits_and_ends_the_process_although_a_handler_hangs(tmp_path):
    program = """
import os, signal, sys, threading, quorumlog

def handle(record, results):
    results.send("out", record.value)
    if record.offset == 3:
        os.kill(os.getpid(), signal.SIGTERM)
        threading.Event().wait()

signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
log = quorumlog.open(sys.argv[1])
log.create_topic("in"), log.create_topic("out")
log.producer().send_many("in", [b"1"] * 10)
try:
    log.process("in", group="g", handler=handle)
finally:
    print(log.end_offsets("out")[0], log.describe_group("g").lag)
"""
    command = [sys.executable, "-c", program, str(tmp_path / "log")]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=30 * UNIT_S, check=False)
    assert (ended.returncode, ended.stdout) == (7, "3 7\n"), ended.stderr


@pytest.mark.slow
@pytest.mark.usefixtures("short_steps")
async def test_a_partition_is_handed_over_in_the_middle_of_a_batch(log):
    """The first worker reads two topics and the second only one of them, so that one has to move."""
    await fill(log, "many", 900)
    calls, started = [], asyncio.Event()

    async def quick(record, out):
        calls.append(int(record.value))
        await copy(record, out)

    async def slow(record, out):
        started.set()
        await asyncio.sleep(0.05 * UNIT_S)  # the whole batch would outlast the test's patience
        await quick(record, out)

    first = asyncio.create_task(log.process("many", "dead", group="g", handler=slow))
    await soon(started.wait())
    second = asyncio.create_task(log.process("many", group="g", handler=quick))
    try:
        async with asyncio.timeout(20 * UNIT_S):
            while await committed(log) < 900:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
    finally:
        first.cancel(), second.cancel()
        await asyncio.wait([first, second])
    assert await results(log) == calls == list(range(900))


# What handlers raise.


def test_stop_iteration_is_a_failure_like_any_other(sync_log):
    def handle(record, out):
        out.send("out", next(each for each in [record.value] if each != b"5"))

    sync_log.process("in", handler=handle, attempts=1, dead_letters="dead", **IDLE)
    assert [record.value for record in sync_log.consumer("dead", end="latest")] == [b"5"]


@pytest.mark.parametrize(("kind", "concurrency"), [("coroutine", 3), ("function", 1)])
def test_sys_exit_keeps_its_code_and_the_client_alive(sync_log, kind, concurrency):
    def function(record, out):
        if record.offset == 5:
            sys.exit(3)

    async def coroutine(record, out):
        function(record, out)

    handler = function if kind == "function" else coroutine
    with pytest.raises(SystemExit) as raised:
        sync_log.process("in", handler=handler, concurrency=concurrency, dead_letters="dead", **IDLE)
    assert (raised.value.code, sync_log.describe_group("g").lag) == (3, 5)
    assert sync_log.end_offsets("dead") == {0: 0}


# Dead letters.


async def test_a_record_whose_results_are_refused_becomes_a_dead_letter(log):
    refused = {
        0: ({"topic": "out", "value": bytes(2 * MIB)}, b"at most 1048576 bytes"),
        4: ({"topic": "small", "value": bytes(2_000)}, b"at most 1024 bytes"),
        5: ({"topic": "nowhere"}, b"UnknownTopic"),
        9: ({"topic": "out", "partition": 9}, b"UnknownPartition"),
    }

    async def handle(record, out):
        out.send("out", record.value)
        if record.offset in refused:
            out.send(**refused[record.offset][0])

    await log.create_topic("small", max_record_bytes=1_024)
    await log.process("in", handler=handle, dead_letters="dead", **IDLE)
    assert await results(log) == [number for number in ALL if number not in refused]
    for letter, (offset, (_, reason)) in zip(await read(log, "dead"), refused.items(), strict=True):
        headers = dict(letter.headers)
        assert reason in headers["quorumlog-dead-reason"] == headers["dead.reason"]
        assert letter.value == headers["quorumlog-dead-offset"] == headers["dead.offset"] == b"%d" % offset
        about = [headers[f"quorumlog-dead-{name}"] for name in ("group", "topic", "partition", "attempts")]
        assert about == [b"g", b"in", b"0", b"1"]


async def test_a_partition_that_was_added_meanwhile_makes_no_dead_letter(log):
    await log._connection.topics.partitions("out")
    await log.add_partitions("out", 2)
    await log._connection.topics.partitions("out")
    log._connection.topics._partitions["out"] = 1  # as if another client had added it
    await log.process(
        "in",
        handler=lambda record, out: out.send("out", record.value, partition=1),
        dead_letters="dead",
        **IDLE,
    )
    assert await results(log) == ALL


async def test_without_dead_letters_the_error_names_the_record(log):
    async def handle(record, out):
        out.send("nowhere" if record.offset == 5 else "out", record.value)

    with pytest.raises(UnknownTopic, match="in/0 offset 5: its results cannot be written: topic nowhere"):
        await log.process("in", handler=handle, **IDLE)
    assert (await committed(log), await results(log)) == (5, ALL[:5])
    with pytest.raises(ZeroDivisionError, match="while handling in/0 offset 5"):
        await log.process("in", handler=lambda *_: 1 / 0, attempts=1, **IDLE)


async def test_a_record_too_large_for_a_dead_letter_is_named_by_one(log, caplog):
    async with log.producer() as producer:
        await producer.send("in", bytes(MIB - 40))
    await log.process(
        "in", handler=lambda record, _: int(record.value), attempts=1, dead_letters="dead", **IDLE
    )
    (letter,) = await read(log, "dead")
    headers = dict(letter.headers)
    assert (letter.value, headers["quorumlog-dead-offset"]) == (None, b"10")
    assert b"at most 1048576 bytes" in headers["quorumlog-dead-unread"]
    assert "in/0 offset 10: its dead letter cannot be written" in caplog.text


# idle_ms.


async def test_records_that_cannot_be_fetched_now_are_waited_for(log):
    open_fetch, refused = log._link.open_fetch, []

    def refusing(target):
        if len(refused) < 5:
            refused.append(target)
            raise ConnectionFailed("no node answers")
        return open_fetch(target)

    log._link.open_fetch = refusing
    await soon(log.process("in", handler=copy, **IDLE))
    assert await results(log) == ALL


@pytest.mark.slow
async def test_after_a_failover_the_partitions_of_a_dead_member_are_waited_for(log):
    async with log.consumer("in", instance_id="dead", commit="manual", **IMPATIENT) as dead:
        await dead.getone()
    async with log.processor("in", idle_ms=20, **IMPATIENT) as processor:
        processor._consumer._membership._stream.abort()
        batch = await soon(processor.next_batch())
        assert [record.offset for record in batch] == ALL
        await processor.commit()


# A blocked event loop, and stalls. A session lasts at least a second.


def block(seconds: float) -> None:
    time.sleep(seconds)


@pytest.mark.long
@pytest.mark.parametrize("way", ["process", "getmany"])
async def test_a_program_that_blocks_the_event_loop_keeps_its_partitions(log, caplog, way):
    await fill(log, "many", 30)
    calls = []

    async def handle(record, out):
        block(0.05)
        calls.append(record.offset)

    if way == "process":
        await soon(log.process("many", handler=handle, idle_ms=20, **IMPATIENT))
    else:
        async with log.consumer("many", **IMPATIENT) as consumer:
            while len(calls) < 30:
                for record in await consumer.getmany(max_records=2):
                    await handle(record, None)
            await consumer.commit()
    assert (calls, await committed(log)) == (list(range(30)), 30)
    assert "the assignment was lost" not in caplog.text


@pytest.mark.long
async def test_a_processor_whose_step_outlasts_the_session_takes_smaller_ones(log, caplog):
    await fill(log, "many", 30)
    async with asyncio.timeout(20 * UNIT_S), log.processor("many", idle_ms=20, **IMPATIENT) as processor:
        async for batch in processor:
            for record in batch:
                block(0.05)
                batch.send("out", record.value)
            await asyncio.sleep(0.01)  # the node shares this loop: let it notice the silence
    assert await results(log) == list(range(30))
    assert "the event loop was blocked" in caplog.text
    assert "the leader is not responding" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("way", ["records", "processor", "process"])
def test_a_member_that_finishes_records_is_not_stalled(sync_log, way):
    def handle(*_):
        if not others:
            sync_log.configure_group("g", stall_ms=600)
            others.append(sync_log.consumer("in", **IMPATIENT).__enter__())
        time.sleep(0.15)
        assert not others[0].getmany(0)  # it asks, so it could take over
        assert not others[0].assignment()

    others, lost = [], []
    if way == "process":
        sync_log.process("in", handler=handle, attempts=1, idle_ms=20, **IMPATIENT)
    elif way == "processor":
        with sync_log.processor("in", **IMPATIENT) as processor:
            list(map(handle, processor.next_batch()))
            processor.commit()
    else:
        with sync_log.consumer("in", on_lost=lost.extend, **IMPATIENT) as consumer:
            for record in consumer:
                handle()
                if record.offset == COUNT - 1:
                    break
    assert not lost


async def test_a_gap_that_is_fetched_during_the_last_idle_check_is_committed(log, monkeypatch):
    await log.process("in", handler=lambda record, results: None, **IDLE)
    await log.redact("in", 0, (await log.append("in", b"secret")).offset)
    is_idle, start, held = MemberPartitions.is_idle, GroupReading.start, []

    async def fetch_meanwhile(group):
        if not held:
            return False
        start(*held.pop())
        while not await is_idle(group):
            continue
        return True

    monkeypatch.setattr(GroupReading, "start", lambda *arguments: held.append(arguments))
    monkeypatch.setattr(MemberPartitions, "is_idle", fetch_meanwhile)
    await log.process("in", handler=lambda record, results: None, **IDLE)
    assert (await log.describe_group("g")).lag == 0


async def test_a_redacted_record_at_the_end_leaves_no_lag(log: AsyncEmbeddedLog) -> None:
    await log.process("in", handler=lambda record, results: None, **IDLE)
    async with log.producer() as producer:
        await log.redact("in", 0, (await producer.send("in", b"secret")).offset)
    await log.process("in", handler=lambda record, results: None, **IDLE)
    assert (await log.describe_group("g")).lag == 0
