"""What consumers of a queue meet: slow jobs, jobs that cannot be read, a queue that is closed meanwhile."""

# ruff: noqa: PT012 - it is the end of a block that raises

from __future__ import annotations

import asyncio
import gc
import json
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import AsyncJob, ClientClosed, GroupFenced, MissingExtra, OutcomeUnknown, WrongType
from quorumlog.client.queue import reading
from quorumlog.embedded.log import AsyncEmbeddedLog, EmbeddedLog
from quorumlog.node.service.group.queue import manager
from quorumlog.proto.dead_letters import REASON_HEADER
from tests.support.waiting import UNIT_S, eventually

GROUP: dict[str, Any] = {"group": "mail"}
ONCE: dict[str, Any] = {**GROUP, "max_attempts": 1, "dead_letters": "dead"}


@pytest.fixture
async def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AsyncEmbeddedLog]:
    """Topic "jobs" has ten records; "dead" is empty."""
    monkeypatch.setattr(manager, "BACK_OFF_MS", (20, 40))
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("dead")
        await opened.create_topic("jobs")
        async with opened.producer() as producer:
            for number in range(10):
                await producer.submit("jobs", b"%d" % number)
        yield opened


# Jobs that this consumer cannot read.


async def test_a_job_that_its_deserializer_refuses_is_not_lost(log: AsyncEmbeddedLog) -> None:
    async with log.producer() as producer:
        await producer.send("jobs", b"no JSON")
    queue = log.queue(
        "jobs", value_deserializer=json.loads, max_attempts=2, dead_letters="dead", idle_ms=300, **GROUP
    )
    async with queue:
        values = [job.value async for job in queue if await job.ack()]
    assert sorted(values) == list(range(10))
    (letter,) = await log.peek_group("mail", "dead")
    assert (letter.record.value, letter.attempts) == (b"no JSON", 2)


async def test_a_consumer_without_a_codec_leaves_the_jobs_to_others(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with log.queue("jobs", **GROUP) as queue:
        with monkeypatch.context() as patch:
            patch.setattr(reading, "ParsedBatch", _without_codec)
            for _ in range(2):
                with pytest.raises(MissingExtra):
                    await queue.next_job()
        async with log.queue("jobs", idle_ms=300, **GROUP) as other:
            assert [job.attempt async for job in other if await job.ack()] == [1] * 10


def _without_codec(*_: object) -> None:
    raise MissingExtra("install quorumlog[zstd]")


# Cancelled calls.


async def test_a_cancelled_wait_loses_no_job(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", idle_ms=300, **GROUP) as queue:
        values = set()
        for _ in range(300):
            task = asyncio.create_task(queue.next_job())
            for _ in range(len(values) % 4):
                await asyncio.sleep(0)
            task.cancel()
            try:
                job = await task
            except asyncio.CancelledError:
                continue
            assert job is not None
            values.add(job.value)
            job.ack_nowait()
        values |= {job.value async for job in queue if await job.ack()}
    assert len(values) == 10


# The end.


async def test_the_outcome_of_a_job_is_unknown_after_the_end(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", **GROUP) as queue:
        job = await anext(queue)
    with pytest.raises(OutcomeUnknown) as raised:
        await job.ack()
    assert not raised.value.outcome_unknown, "nothing was sent"
    with pytest.raises(ClientClosed):
        await queue.next_job()
    assert (await log.describe_group("mail")).members == ()


async def test_close_waits_for_handlers(log: AsyncEmbeddedLog) -> None:
    began, may_end, done = asyncio.Event(), asyncio.Event(), []

    async def handler(job: AsyncJob[Any, Any]) -> None:
        began.set()
        await may_end.wait()
        done.append(job.value)

    queue = log.queue("jobs", **GROUP)
    running = asyncio.create_task(queue.run(handler))
    await began.wait()
    closing = asyncio.create_task(queue.close())
    await asyncio.sleep(0)
    may_end.set()
    await asyncio.gather(running, closing)
    assert done == [b"0"]
    assert (await log.describe_group("mail")).lag == 9


async def test_a_handler_ends_its_queue(log: AsyncEmbeddedLog) -> None:
    queue = log.queue("jobs", **GROUP)

    async def handler(job: AsyncJob[Any, Any]) -> None:
        if job.value == b"2":
            await queue.close()

    await queue.run(handler)
    group = await log.describe_group("mail")
    assert (group.lag, group.members) == (7, ())
    with pytest.raises(ClientClosed):
        await queue.run(handler)


async def test_an_error_elsewhere_is_no_failure_of_a_settled_job(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(ValueError, match="elsewhere"):
        async with log.queue("jobs", max_attempts=1, dead_letters="dead", **GROUP) as queue:
            (await anext(queue)).ack_nowait()
            raise ValueError("elsewhere")
    assert await log.peek_group("mail", "dead") == []


async def test_jobs_of_a_deleted_topic(log: AsyncEmbeddedLog) -> None:
    await log.create_topic("others")
    async with log.producer() as producer:
        await producer.send("others", b"x")
    async with log.queue("jobs", "others", concurrency=20, **GROUP) as queue:
        taken = {}
        while len(taken) < 2:
            job = await anext(queue)
            taken[job.topic] = job
        await log.delete_topic("others")
        assert [await taken[name].ack() for name in ("others", "jobs")] == [False, True]


async def test_a_transaction_with_nothing_but_an_end(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", **GROUP) as queue:
        async with log.transaction() as transaction:
            transaction.ack(await anext(queue))
        job = await anext(queue)
        await log.seek_group("mail", "earliest")
        with pytest.raises(GroupFenced):
            async with log.transaction() as transaction:
                transaction.ack(job)


# Others.


async def test_workers_stay_while_one_of_them_works(log: AsyncEmbeddedLog) -> None:
    together = asyncio.Barrier(3)

    async def handler(job: AsyncJob[Any, Any]) -> None:
        if job.value == b"9":  # the others have nothing to do for a while
            await asyncio.sleep(0.2)
            async with log.producer() as producer:
                for _ in range(2):
                    await producer.send("jobs", b"late")
        if job.value in (b"9", b"late"):
            await together.wait()

    await log.queue("jobs", concurrency=3, idle_ms=50, **GROUP).run(handler)
    assert (await log.describe_group("mail")).lag == 0


async def test_a_look_at_several_topics(log: AsyncEmbeddedLog) -> None:
    await log.create_topic("others")
    async with log.producer() as producer:
        await producer.send("others", b"x")
    async with log.queue("jobs", "others", concurrency=2, **GROUP) as queue:
        job = await anext(queue)
    found = [(each.record.topic, each.record.value) for each in await log.peek_group("mail", max_records=20)]
    assert found == [*(("jobs", b"%d" % number) for number in range(10)), ("others", b"x")]
    assert job.attempt == 1


async def test_all_queues_send_with_one_producer(log: AsyncEmbeddedLog) -> None:
    for _ in range(5):
        await log.queue("jobs", **GROUP).send(b"x")
    assert len(log._connection.producers) == 1


async def test_a_handler_is_a_function(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(WrongType, match="handler"):
        await log.queue("jobs", **GROUP).run(None)  # type: ignore[arg-type]


@pytest.fixture
def sync_log(tmp_path: Path) -> Iterator[EmbeddedLog]:
    """Topic "jobs" has three records; "dead" is empty."""
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("dead")
        opened.create_topic("jobs")
        opened.producer().send_many("jobs", [b"0", b"1", b"2"])
        yield opened


@pytest.mark.parametrize("is_async", [False, True])
def test_a_handler_that_exits_keeps_its_code(sync_log: EmbeddedLog, is_async: bool) -> None:
    async def leave(_job: object) -> None:
        sys.exit(3)

    queue = sync_log.queue("jobs", concurrency=1, idle_ms=300, **ONCE)
    with pytest.raises(WrongType, match="handler"):
        queue.run(None)  # type: ignore[arg-type]
    with pytest.raises(SystemExit, match="3"):
        queue.run(leave if is_async else lambda _: sys.exit(3))
    group = sync_log.describe_group("mail")  # the event loop has survived
    assert (group.lag, group.members) == (2, ()), "its job has failed, and no other one was begun"


def test_stop_iteration_is_a_failure_like_any_other(sync_log: EmbeddedLog) -> None:
    queue = sync_log.queue("jobs", **ONCE)
    queue.run(lambda job: queue.close() if job.value == b"2" else next(iter(())))
    reasons = [dict(each.record.headers)[REASON_HEADER] for each in sync_log.peek_group("mail", "dead")]
    assert reasons == [b"StopIteration()"] * 2


def test_a_job_is_acknowledged_after_close(sync_log: EmbeddedLog) -> None:
    with sync_log.queue("jobs", **GROUP) as queue:
        for job in queue:
            queue.close()  # as a signal handler does
            assert job.ack()
        with pytest.raises(ClientClosed):
            iter(queue)
    group = sync_log.describe_group("mail")
    assert (group.lag, group.members) == (2, ())


async def test_close_leaves_only_the_jobs_in_flight_to_their_worker(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", **GROUP) as queue:
        async for job in queue:
            await queue.close()
            async with log.queue("jobs", idle_ms=100, **GROUP) as other:
                assert len([each async for each in other if await each.ack()]) == 9
            assert await job.ack()
    assert (await log.describe_group("mail")).lag == 0


# Handlers that hang.


@pytest.mark.slow
async def test_a_coroutine_is_cancelled_at_the_handler_timeout(
    log: AsyncEmbeddedLog, caplog: pytest.LogCaptureFixture
) -> None:
    cancelled = asyncio.Event()

    async def handler(job: AsyncJob[Any, Any]) -> None:
        if job.value == b"0":
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.set()

    async with log.queue("jobs", **ONCE):
        await log.configure_group("mail", handler_timeout_ms=200)
    async with log.queue("jobs", idle_ms=100, **GROUP) as queue:
        await asyncio.wait_for(queue.run(handler), 10 * UNIT_S)
    assert cancelled.is_set()
    assert (await log.describe_group("mail")).lag == 0
    assert "offset 0, attempt 1> failed: the handler timed out" in caplog.text


@pytest.mark.long
async def test_a_handler_that_extends_or_settles_its_job_is_not_cancelled(log: AsyncEmbeddedLog) -> None:
    async def handler(job: AsyncJob[Any, Any]) -> None:
        await queue.close()
        for _ in range(30):
            await asyncio.sleep(0.05)
            await job.extend()
        await job.ack()
        await asyncio.sleep(1.4)
        finished.append(job.value)

    finished: list[bytes | None] = []
    async with log.queue("jobs", **GROUP):
        await log.configure_group("mail", handler_timeout_ms=1_000)
    queue = log.queue("jobs", **GROUP)
    await queue.run(handler)
    assert finished == [b"0"]


@pytest.mark.slow
def test_a_thread_that_returns_late_has_done_its_job(
    sync_log: EmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(manager, "BACK_OFF_MS", (600_000,))
    may_return = threading.Event()

    def handler(job: quorumlog.Job[Any, Any]) -> None:
        if job.value == b"0":
            may_return.wait(20 * UNIT_S)
        elif job.value == b"late":
            job.ack()
            may_return.set()
            eventually(lambda: sync_log.describe_group("mail").offsets["jobs", 0], "the first job is done")  # type: ignore[index]
            queue.close()

    def send_after_the_timeout() -> None:
        eventually(
            lambda: any(each.failed for each in sync_log.describe_group("mail").partitions), "it fails"
        )
        sync_log.producer().send("jobs", b"late")

    with sync_log.queue("jobs", **GROUP):
        sync_log.configure_group("mail", handler_timeout_ms=200)
    queue = sync_log.queue("jobs", idle_ms=int(3_000 * UNIT_S), **GROUP)
    sender = threading.Thread(target=send_after_the_timeout)
    sender.start()
    queue.run(handler)
    sender.join()
    assert may_return.is_set(), "the slot was free for another job"
    assert sync_log.describe_group("mail").partitions[0].offset


_HANGS = """
import sys, threading, quorumlog
with quorumlog.open(sys.argv[1]) as log:
    log.create_topic("jobs")
    with log.queue("jobs", group="mail") as queue:
        log.configure_group("mail", handler_timeout_ms=200)
        queue.send(b"x")
        queue.run(lambda job: (threading.Thread(target=queue.close).start(), threading.Event().wait()))
"""


@pytest.mark.long
def test_a_hung_thread_holds_up_neither_close_nor_the_exit(tmp_path: Path) -> None:
    command = [sys.executable, "-c", _HANGS, str(tmp_path / "log")]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=20 * UNIT_S, check=True)
    assert "handler's thread is left running" in ended.stderr


@pytest.mark.slow
def test_a_queue_that_no_one_holds_gives_its_jobs_back(tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("jobs")
        with log.producer() as producer:
            for _ in range(3):
                producer.send("jobs", b"x")
        for job in log.queue("jobs", **GROUP):
            gc.collect()
            assert job.ack(), "who holds a job holds its queue"
            break
        del job
        gc.collect()
        with log.queue("jobs", **GROUP) as queue:
            ended = threading.Timer(20 * UNIT_S, queue.close)
            ended.start()
            assert [next(queue).ack() for _ in range(2)] == [True, True]
            ended.cancel()
