"""A queue's delays, timeouts and limits hold, and a queue that they stop is not taken for empty."""

import asyncio
from unittest.mock import patch

import pytest

import quorumlog
from quorumlog.client import InvalidRequest
from quorumlog.client.queue.outcomes import Failed
from quorumlog.node.machine.group import job_acks
from quorumlog.node.service.group import requests
from quorumlog.node.service.group.queue import circuit_breaker, queue_partition, scheduler
from quorumlog.proto.dead_letters import REASON_HEADER
from quorumlog.storage.errors import StorageError
from tests.support.embedded.queues import end_session, send, with_log, work
from tests.support.keys import NEW, files_with, write_keys
from tests.support.virtual_time import in_virtual_time


def now_s():
    return asyncio.get_running_loop().time()


def stop_reason(log):
    node = log._node
    return node.services.group_manager.queues.stop_reason(
        node._parts.raft_group.machine.groups.named("q").group_id
    )


# Delays and timeouts.


@with_log
async def test_a_rejection_after_a_lost_session_keeps_its_delay(log):
    await send(log, 1)
    async with log.queue("mails", group="q") as queue:
        job = await queue.next_job()
        await log.pause_group("q")
        await end_session(queue)
        began_s = now_s()
        assert await job.nack(delay="100s")
        await log.resume_group("q")
        assert (await queue.next_job()).attempt == 2
        assert now_s() - began_s >= 100


@with_log
async def test_a_second_report_of_a_failure_does_not_shorten_its_delay(log):
    await send(log, 1)
    async with log.queue("mails", group="q") as queue:
        job, began_s = await queue.next_job(), now_s()
        await job.nack(delay="100s")
        await job._jobs.outcomes.report(job._place, 0, Failed(1, 0, "by an older run"))
        await queue.next_job()
        assert now_s() - began_s >= 100


@with_log
async def test_a_reconnect_restarts_no_timeout_and_loses_no_extension(log):
    async with log.queue("mails", group="q", concurrency=2) as queue:
        await log.configure_group("q", handler_timeout_ms=20_000)
        await send(log, 2)
        hung, extended = await queue.next_job(), await queue.next_job()
        for _ in range(8):
            await asyncio.sleep(4)
            queue._membership._stream.abort()
            await asyncio.sleep(0.001)
            await extended.extend()
        assert (hung.is_lost, extended.is_lost) == (True, False)


@pytest.mark.parametrize("by", ["operator", "breaker"])
@in_virtual_time
async def test_a_restart_does_not_restart_a_pause(tmp_path, monkeypatch, by):
    monkeypatch.setattr(circuit_breaker, "DEAD_MAX", 0)
    monkeypatch.setattr(circuit_breaker, "PAUSE_MS", 100_000)
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("mails")
        await log.create_topic("dead")
        await send(log, 1)
        async with log.queue("mails", group="q", max_attempts=1, dead_letters="dead") as queue:
            job, began_s = await queue.next_job(), now_s()
            await (job.nack() if by == "breaker" else log.pause_group("q", 100_000))
        await asyncio.sleep(40)
        await send(log, 1)
        await log.configure_group("q", max_in_flight=5)
        await asyncio.sleep(20)
    async with quorumlog.open_async(tmp_path) as log, log.queue("mails", group="q") as queue:
        await queue.next_job()
        assert 99.9 <= now_s() - began_s <= 105


# The limit on attempts.


@with_log
async def test_max_attempts_needs_dead_letters(log):
    refused = pytest.raises(InvalidRequest, match="max_attempts: needs dead_letters")
    with refused:
        await work(log, max_attempts=2)
    with refused:
        await log.queue("mails", group="q", max_attempts=2).send(b"job", delay="1s")
    assert not await log.list_groups()
    await work(log)
    with refused:
        await work(log, max_attempts=2)
    with refused:
        await log.configure_group("q", max_attempts=2)
    await log.configure_group("q", dead_letters="dead")
    await work(log, max_attempts=2)
    with refused:
        await log.configure_group("q", dead_letters="")
    await log.configure_group("q", dead_letters="", max_attempts=0)


@in_virtual_time
async def test_a_queue_that_has_max_attempts_alone_keeps_working(tmp_path, monkeypatch):
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("mails")
        with monkeypatch.context() as earlier:
            earlier.setattr(requests, "require_dead_letters", lambda _: None)
            await work(log, max_attempts=1)
        await log.pause_group("q")
        await log.resume_group("q")
        await log.configure_group("q", max_in_flight=5)
        await send(log, 1)
        async with log.queue("mails", group="q", max_attempts=1) as queue:
            await (await queue.next_job()).nack()
            assert (await queue.next_job()).attempt == 2


# Encryption.


@in_virtual_time
async def test_an_encrypted_log_stores_no_error_in_plaintext(tmp_path):
    secret = "4111 1111 1111 1111"
    write_keys(tmp_path / "keys", NEW)
    settings = {"encryption.key_file": str(tmp_path / "keys")}
    async with quorumlog.open_async(tmp_path / "log", settings=settings) as log:
        await log.create_topic("mails")
        await log.create_topic("dead")
        await send(log, 1, secret.encode())
        async with log.queue("mails", group="q", max_attempts=1, dead_letters="dead") as queue:
            await (await queue.next_job()).nack(reason=secret)
        async with log.queue("mails", group="without-letters") as queue:
            await (await queue.next_job()).term(secret)
        (letter,) = await log.peek_group("q", "dead")
        assert dict(letter.record.headers)[REASON_HEADER] == secret.encode()
    assert not files_with(tmp_path / "log", secret.encode())


# Stopped queues.


@pytest.mark.parametrize("limit", ["MAX_SETTLED", "MAX_IN_HAND", "max_in_flight"])
@in_virtual_time
async def test_a_worker_waits_for_a_queue_at_its_limit(tmp_path, monkeypatch, limit):
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("mails")
        await send(log, 2)
        async with log.queue("mails", group="q", concurrency=2) as busy:
            slow, quick = await busy.next_job(), await busy.next_job()
            await quick.ack()
            await busy._drain()
            if limit.isupper():
                monkeypatch.setattr(queue_partition, limit, 1)
            else:
                await log.configure_group("q", max_in_flight=1)
            assert (await work(log), stop_reason(log)) == ([], "")
            await send(log, 3)
            waiting = asyncio.create_task(work(log))
            await asyncio.sleep(5)
            assert not waiting.done()
            assert ("the limit of 1 " in stop_reason(log)) == limit.isupper()
            await slow.ack()
            assert (len(await waiting), stop_reason(log)) == (3, "")


@with_log
async def test_the_limit_of_all_queues_is_a_reason_too(log):
    await send(log, 2)
    async with log.queue("mails", group="q", concurrency=2) as queue:
        slow, quick = await queue.next_job(), await queue.next_job()
        await quick.ack()
        with patch.multiple(job_acks, MAX_ALL_SETTLED=1, FAIR_SETTLED=1):
            assert "queue_acks" in (await log.describe_group("q")).queue.stop_reason
            await slow.ack()
            assert stop_reason(log) == ""


@with_log
async def test_a_worker_waits_for_the_rate_limit_but_not_for_an_operators_pause(log):
    await work(log)
    await log.configure_group("q", max_per_second=1)
    await log.pause_group("q")
    await send(log, 4)
    assert await work(log) == []
    await log.resume_group("q")
    assert len(await work(log)) == 4


@in_virtual_time
async def test_a_worker_waits_for_the_circuit_breaker(tmp_path, monkeypatch):
    monkeypatch.setattr(circuit_breaker, "DEAD_MAX", 0)
    monkeypatch.setattr(circuit_breaker, "PAUSE_MS", 20_000)
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("mails")
        await log.create_topic("dead")
        await send(log, 1)
        async with log.queue("mails", group="q", max_attempts=1, dead_letters="dead") as queue:
            await (await queue.next_job()).nack()
        assert await work(log) == []
        assert "circuit breaker" in stop_reason(log)
        await send(log, 3)
        assert (len(await work(log)), stop_reason(log)) == (3, "")


@in_virtual_time
async def test_a_worker_waits_while_the_leader_cannot_read_delayed_jobs(tmp_path, monkeypatch):
    async def fail(*_):
        raise StorageError("the disk is unreadable")

    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("mails")
        await work(log)
        with monkeypatch.context() as broken:
            broken.setattr(scheduler, "read_batches", fail)
            await log.queue("mails", group="q").send(b"job", delay="1s")
            waiting = asyncio.create_task(work(log))
            await asyncio.sleep(5)
            assert stop_reason(log) == "its delayed jobs cannot be scheduled: the disk is unreadable"
        assert (await waiting, stop_reason(log)) == ([b"job"], "")
