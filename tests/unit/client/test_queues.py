"""Queues against a real node: who gets which job, what becomes of it, and what operators can do."""

# ruff: noqa: PT012 - it is the end of a block that raises

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import threading
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import (
    AlreadyDone,
    AsyncJob,
    AsyncQueue,
    InvalidRequest,
    UnknownGroup,
    UnknownOption,
    UnknownTopic,
    WrongType,
)
from quorumlog.client.consumer.group import membership
from quorumlog.client.queue.jobs import QueueJobs
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.node.service.group import coordinator
from quorumlog.node.service.group.queue import manager
from tests.support.waiting import UNIT_S, eventually

IDLE: dict[str, Any] = {"group": "mail", "idle_ms": 300}


@pytest.fixture
async def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AsyncEmbeddedLog]:
    """Topic "jobs" has forty records in two partitions; "dead" and "results" are empty."""
    monkeypatch.setattr(manager, "BACK_OFF_MS", (20, 40))
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("jobs", partitions=2)
        await opened.create_topic("dead")
        await opened.create_topic("results")
        async with opened.producer() as producer:
            for number in range(40):
                await producer.submit("jobs", b"%d" % number, partition=number % 2)
        yield opened


async def done_by(queue: AsyncQueue[Any, Any]) -> list[int]:
    """Do all jobs that come, and return their numbers."""
    async with queue:
        done = []
        async for job in queue:
            done.append(int(job.value))
            assert await job.ack()
        return done


async def values(log: AsyncEmbeddedLog, topic: str) -> list[bytes | None]:
    async with log.consumer(topic, end="latest") as consumer:
        return [record.value async for record in consumer]


@pytest.mark.slow
async def test_consumers_share_a_partition(log: AsyncEmbeddedLog) -> None:
    shares = await asyncio.gather(*(done_by(log.queue("jobs", **IDLE)) for _ in range(4)))
    assert sorted(number for share in shares for number in share) == list(range(40))
    assert all(shares), "there are more consumers than partitions"
    group = await log.describe_group("mail")
    assert (group.kind, group.lag, group.members) == ("queue", 0, ())
    assert [(each.kind, each.lag) for each in await log.list_groups()] == [("queue", 0)]


@pytest.mark.slow
async def test_a_job_that_fails_comes_again_and_ends_as_a_dead_letter(log: AsyncEmbeddedLog) -> None:
    attempts = Counter[int]()

    async def work(job: AsyncJob[bytes, bytes]) -> None:
        number = int(job.value or b"")
        attempts[number] += 1
        assert job.attempt == attempts[number]
        if number == 7 or (number == 8 and job.attempt == 1):
            raise ValueError(f"not {number}")

    queue = log.queue("jobs", concurrency=5, max_attempts=3, dead_letters="dead", **IDLE)
    async with queue:
        await queue.run(work)
    assert attempts.pop(7) == 3
    assert attempts.pop(8) == 2
    assert set(attempts.values()) == {1}
    (dead,) = await log.peek_group("mail", "dead")
    assert (dead.record.value, dead.attempts) == (b"7", 3)
    assert dict(dead.record.headers)["quorumlog-dead-reason"] == b"ValueError('not 7')"
    described = (await log.describe_group("mail")).queue
    assert described is not None
    assert (described.dead, described.dead_letters, described.max_attempts) == (1, "dead", 3)

    assert await log.redrive_group("mail") == 1
    async with queue_of_one(log) as jobs:
        (job,) = [job async for job in jobs]
        assert (job.topic, job.value, job.attempt) == ("jobs", b"7", 1)
        assert "quorumlog-dead-reason" not in dict(job.headers)
        await job.ack()
    assert await log.redrive_group("mail") == 0


def queue_of_one(log: AsyncEmbeddedLog) -> AsyncQueue[bytes, bytes]:
    return log.queue("jobs", **IDLE)


@pytest.mark.slow
async def test_without_dead_letters_a_job_is_tried_on(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", **IDLE) as queue:
        tried = 0
        async for job in queue:
            if job.value != b"7":
                await job.ack()
                continue
            tried += 1
            if tried == 6:
                (partition,) = [each for each in (await log.describe_group("mail")).partitions if each.failed]
                assert (partition.failed, partition.stuck) == (1, 1)
                await job.term("no such customer")
            else:
                await job.nack(reason="later")
    assert tried == 6
    group = await log.describe_group("mail")
    assert group.lag == 0
    assert "no such customer" in next(event for event in group.events if event.kind == "ended").reason


@pytest.mark.slow
async def test_what_is_not_settled_goes_to_others_at_once(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", concurrency=10, **IDLE) as queue:
        first, _ = await anext(queue), await anext(queue)
        await first.ack()
    with pytest.raises(ZeroDivisionError):
        async with log.queue("jobs", **IDLE) as queue:
            failed = await anext(queue)
            raise ZeroDivisionError
    async with log.queue("jobs", **IDLE) as queue:
        attempts = {job.record[:3]: job.attempt async for job in queue if await job.ack()}
    assert attempts.pop(failed.record[:3]) == 2
    assert set(attempts.values()) == {1}, "a consumer that closes its queue has not failed"
    assert len(attempts) == 38


@pytest.mark.sample(2)
@pytest.mark.parametrize("announces", [True, False], ids=["current", "released"])
async def test_only_the_job_that_kills_its_workers_becomes_a_dead_letter(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch, announces: bool
) -> None:
    monkeypatch.setattr(coordinator, "GONE_S", 0.05)
    monkeypatch.setattr(membership.Membership, "_leave", lambda self: asyncio.sleep(0))  # as if it had died
    if not announces:
        fill_join = QueueJobs.fill_join
        monkeypatch.setattr(QueueJobs, "announce", lambda self, job: asyncio.sleep(0))
        monkeypatch.setattr(
            QueueJobs, "fill_join", lambda self, join: (fill_join(self, join), join.ClearField("announces"))
        )
    attempts, deaths = {}, 0
    async with asyncio.timeout(30 * UNIT_S):
        while not attempts or (await log.describe_group("mail")).lag:
            async with log.queue("jobs", concurrency=4, max_attempts=1, dead_letters="dead", **IDLE) as queue:
                async for job in queue:
                    if job.value == b"6":
                        deaths += 1
                        break
                    attempts[job.value] = job.attempt
                    await job.ack()
    assert await values(log, "dead") == [b"6"]
    assert (Counter(attempts.values()), deaths) == ({1: 39}, 3)


async def test_each_job_has_its_results_once(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", concurrency=2, **IDLE) as queue:
        job = await anext(queue)
        async with log.transaction() as transaction:
            transaction.send("results", b"first")
            transaction.ack(job)
        assert job.is_settled
        with pytest.raises(InvalidRequest, match="already acknowledged or rejected"):
            await job.ack()
        other = await anext(queue)
        await other.ack()
        other._is_settled = False  # as if another consumer had done it
        with pytest.raises(AlreadyDone):
            async with log.transaction() as transaction:
                transaction.send("results", b"second")
                transaction.ack(other)
        async with log.transaction() as transaction:  # nothing but the job
            transaction.ack(await anext(queue))
    assert await values(log, "results") == [b"first"]
    assert (await log.describe_group("mail")).lag == 37


@pytest.mark.slow
async def test_a_seek_ends_what_is_in_flight(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", concurrency=2, **IDLE) as queue:
        job = await anext(queue)
        await log.seek_group("mail", "earliest")
        assert not await job.ack(), "the job comes again"
        assert len(await done_by(queue)) == 40


@pytest.mark.long
async def test_delayed_jobs(log: AsyncEmbeddedLog) -> None:
    await log.create_topic("later")
    queue = log.queue("later", **IDLE)
    now = dt.datetime.now(dt.UTC)
    await queue.send(b"at", at=now + dt.timedelta(seconds=0.3))
    await queue.send(b"delay", b"key", {"name": b"value"}, delay="2.1s")
    await queue.send(b"at once")
    await queue.send(b"too late", delay="0.2s", expires="0s")
    await queue.send(b"in a year", delay=dt.timedelta(days=365))
    described = (await log.describe_group("mail")).queue
    assert described is not None
    seen: dict[bytes | None, Any] = {}
    ids = set()
    async with log.queue("later", group="mail", idle_ms=int(6_000 * UNIT_S)) as reading:
        async for job in reading:
            ids.add(job.id)
            seen[job.value] = job.topic, job.key, job.headers, dt.datetime.now(dt.UTC) - now
            await job.ack()
            if len(seen) == 3:
                break
        (waiting,) = await log.peek_group("mail", "delayed")
        assert waiting.record.value == b"in a year"
    assert len(ids) == 3, "also of jobs with the same offset"
    assert list(seen) == [b"at once", b"at", b"delay"]
    assert seen[b"delay"][:3] == ("later", b"key", (("name", b"value"),))
    assert seen[b"at"][3] >= dt.timedelta(seconds=0.3)
    assert seen[b"delay"][3] >= dt.timedelta(seconds=2.1)
    group = await log.describe_group("mail")
    assert group.queue is not None
    assert (group.lag, group.queue.delayed, group.queue.expired) == (0, 1, 1)
    assert "_later" not in " ".join(topic.name for topic in await log.list_topics())
    with pytest.raises(InvalidRequest, match="is reserved"):
        await log.create_topic("_later.1")


@pytest.mark.long
async def test_a_queue_is_paused_and_resumed(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", **IDLE) as queue:
        await (await anext(queue)).ack()
        await log.pause_group("mail", reason="the mail server is down")
        held = [job async for job in queue]
        assert len(held) < 5, "those that were on their way"
        described = (await log.describe_group("mail")).queue
        assert described is not None
        assert (described.paused_for_ms, described.pause_reason) == (None, "the mail server is down")
        await log.resume_group("mail")
        for job in held:
            await job.ack()
        assert len(await done_by(queue)) == 39 - len(held)
    await log.pause_group("mail", for_ms=100)
    await log.seek_group("mail", "earliest")
    assert len(await done_by(log.queue("jobs", group="mail", idle_ms=int(2_000 * UNIT_S)))) == 40


@pytest.mark.long
async def test_limits(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", **IDLE) as queue:
        await (await anext(queue)).ack()
    await log.configure_group("mail", max_in_flight=3)
    async with log.queue("jobs", concurrency=20, **IDLE) as queue:
        held = [job async for job in queue]
        assert len(held) == 3
        (found, *_) = await log.peek_group("mail", "in_flight")
        assert found.consumer.startswith("embedded-")
    await log.configure_group("mail", max_in_flight=0, max_age_ms=1)
    async with asyncio.timeout(10 * UNIT_S):
        while (described := (await log.describe_group("mail")).queue) is None or described.expired < 39:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    assert await done_by(log.queue("jobs", **IDLE)) == []


@pytest.mark.slow
async def test_weights_of_topics(log: AsyncEmbeddedLog) -> None:
    await log.create_topic("urgent")
    async with log.producer() as producer:
        await producer.send_many("urgent", [b"%d" % number for number in range(100, 140)])
    await log.commit_offsets("other", {("jobs", 0): 0})
    async with log.queue("jobs", "urgent", concurrency=1, **IDLE) as queue:
        await log.configure_group("mail", weights={"urgent": 9})
        order = []
        async for job in queue:
            order.append(job.topic)
            await job.ack()
    assert Counter(order) == {"jobs": 40, "urgent": 40}
    assert Counter(order[4:34])["urgent"] > 20


async def test_a_queue_that_exists_gets_the_settings_that_it_lacks(
    log: AsyncEmbeddedLog, caplog: pytest.LogCaptureFixture
) -> None:
    await log.queue("jobs", group="mail").send(b"makes the group", delay="1h")
    async with log.queue("jobs", group="mail", start="latest", max_attempts=2, dead_letters="dead"):
        assert "ignored" not in caplog.text
    async with log.queue("jobs", group="mail", max_attempts=3, dead_letters="results"):
        group = await log.describe_group("mail")
    assert group.queue is not None
    assert (group.start, group.queue.max_attempts, group.queue.dead_letters) == ("latest", 2, "dead")
    assert "quorumlog group set mail --max-attempts 3" in caplog.text
    assert "quorumlog group set mail --dead-letters results" in caplog.text


@pytest.mark.slow
async def test_kinds_are_not_mixed(log: AsyncEmbeddedLog) -> None:
    await done_by(log.queue("jobs", **IDLE))
    with pytest.raises(InvalidRequest, match=r"client\.queue\(\)"):
        async with log.consumer("jobs", group="mail") as consumer:
            await consumer.getone()
    with pytest.raises(InvalidRequest, match="cannot commit offsets to a queue"):
        await log.commit_offsets("mail", {("jobs", 0): 1})
    await log.commit_offsets("billing", {("jobs", 0): 1})
    with pytest.raises(InvalidRequest, match=r"client\.consumer\(\)"):
        await anext(log.queue("jobs", group="billing"))
    with pytest.raises(InvalidRequest, match=r"is not a queue"):
        await log.pause_group("billing")
    with pytest.raises(InvalidRequest, match=r"is not a queue"):
        await log.peek_group("billing")


async def test_bad_arguments(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(UnknownOption, match="requires at least one topic"):
        log.queue(group="mail")
    with pytest.raises(InvalidRequest, match="concurrency"):
        log.queue("jobs", group="mail", concurrency=0)
    with pytest.raises(UnknownTopic):
        await anext(log.queue("jobs", group="mail", dead_letters="none"))
    with pytest.raises(UnknownGroup):
        await log.pause_group("none")
    queue = log.queue("jobs", **IDLE)
    with pytest.raises(WrongType, match="delay"):
        await queue.send(b"x", delay=60)  # type: ignore[arg-type]
    with pytest.raises(InvalidRequest, match="delay"):
        await queue.send(b"x", delay="731d")
    with pytest.raises(UnknownOption, match="not both"):
        await queue.send(b"x", delay="1s", at=dt.datetime.now(dt.UTC))
    with pytest.raises(UnknownOption, match="several topics"):
        await log.queue("jobs", "dead", group="mail").send(b"x")
    with pytest.raises(UnknownOption, match="which"):
        await log.peek_group("mail", "all")  # type: ignore[arg-type]


@pytest.mark.slow
async def test_a_cancelled_run_gives_its_jobs_back(log: AsyncEmbeddedLog) -> None:
    begun = asyncio.Event()

    async def hang(job: AsyncJob[Any, Any]) -> None:
        begun.set()
        await asyncio.Event().wait()

    async with log.queue("jobs", concurrency=3, **IDLE) as queue:
        running = asyncio.create_task(queue.run(hang))
        await begun.wait()
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running
    async with log.queue("jobs", **IDLE) as queue:
        assert {job.attempt async for job in queue if await job.ack()} == {1}


def test_without_asyncio(tmp_path: Path) -> None:
    threads, lock = set(), threading.Lock()
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("jobs")
        log.create_topic("results")
        queue = log.queue("jobs", group="mail", concurrency=2, idle_ms=300)
        for number in range(10):
            queue.send(b"%d" % number)
        with queue:
            first = next(queue)
            assert (first.value, first.attempt, first.record.offset) == (b"0", 1, 0)
            with log.transaction() as transaction:
                transaction.send("results", b"done")
                transaction.ack(first)

            def work(job: quorumlog.Job[bytes, bytes]) -> None:
                with lock:
                    threads.add(threading.get_ident())
                job.extend()
                if job.value == b"5" and job.attempt == 1:
                    job.nack(delay="0.01s")

            queue.run(work)
        eventually(lambda: log.describe_group("mail").lag == 0, "all jobs are done")
        assert threads.isdisjoint({threading.get_ident()})


@pytest.mark.slow
async def test_a_worker_rejoins_after_its_dead_letter_topic_was_deleted(log: AsyncEmbeddedLog) -> None:
    async with log.queue("jobs", dead_letters="dead", **IDLE) as queue:
        await log.delete_topic("dead")
        assert queue._membership is not None
        queue._membership._stream.abort()  # as in a leader change
        await log.resume_group("mail")
        done = 0
        async for job in queue:
            await job.ack()
            done += 1
    assert done >= 40
