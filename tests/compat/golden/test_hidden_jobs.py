"""The delayed jobs that 0.8.0 has left in hidden topics. make_hidden_jobs.py lists them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorumlog
from quorumlog.command.main import main
from quorumlog.node.service.group import expiry
from quorumlog.node.service.group.queue.hidden_jobs import STRANDED
from tests.compat.golden import unpack
from tests.support.embedded.cleaning import group_of, is_on_disk
from tests.support.embedded.queues import work
from tests.support.virtual_time import in_virtual_time

IDLE_MS = 70_000  # the jobs' delay, in case this machine's date is before the fixture's
DUE = {b"failed": 2, b"outlasts": 1, b"ready": 1, b"redriven": 1, b"soon": 1}  # with their next attempts


@pytest.fixture(params=["data", "backups"])
def data(request, tmp_path):
    stored = unpack("0.8.0/hidden-jobs", tmp_path) / request.param
    if request.param == "data":
        return stored
    assert main(["restore", str(stored), "--to", str(tmp_path / "restored")]) == 0
    return tmp_path / "restored"


@asynccontextmanager
async def opened(data):
    """Open the log, and leave it without workers for much longer than the topic `short` retains a record."""
    async with quorumlog.open_async(data) as log:
        await asyncio.sleep(IDLE_MS / 1000)
        yield log


async def values(log, topic):
    async with log.consumer(topic, end="latest") as consumer:
        return [each.value async for each in consumer]


@in_virtual_time
async def test_each_due_job_runs_once_and_for_its_queue_alone(data):
    async with opened(data) as log:
        async with log.queue("mails", "short", group="mailer", idle_ms=3_000) as queue:
            jobs = [job async for job in queue if await job.ack()]
        assert sorted((job.value, job.attempt) for job in jobs) == sorted(DUE.items())
        assert {job.value for job in jobs if job.topic == "short"} == {b"outlasts"}
        assert {(job.key == job.value, job.headers) for job in jobs} == {(True, ())}
        assert await work(log, group="unjoined") == [b"ordinary", b"first"]
        assert await work(log, group="other") == await values(log, "mails") == [b"ordinary"]
        queue = (await log.describe_group("mailer")).queue
        assert (queue.delayed, queue.expired) == (1, 1)
        (waiting,) = await log.peek_group("mailer", "delayed")
        assert (waiting.record.topic, waiting.record.offset, waiting.record.value) == ("mails", -1, b"waits")
    async with opened(data) as log:
        assert await work(log, "mails", "short", group="mailer") == []


@in_virtual_time
async def test_a_job_reports_its_own_position(data):
    async with opened(data) as log:
        async with log.queue("mails", group="mailer", idle_ms=3_000) as queue:
            jobs = {job.value: job.record async for job in queue if await job.ack()}
        await log.redact("mails", jobs[b"ready"].partition, jobs[b"ready"].offset)
        await log.seek_group("mailer", "earliest", topics=["mails"])
        assert {*await work(log, group="mailer", idle_ms=3_000)} == {b"ordinary", *jobs} - {b"ready"}


@in_virtual_time
async def test_the_job_of_a_deleted_topic_becomes_a_dead_letter_or_stays(data):
    async with opened(data) as log:
        letter = (await log.peek_group("mailer", "dead"))[-1]
        assert (letter.record.value, letter.reason) == (b"orphan", "its topic was deleted before it was due")
        queue = (await log.describe_group("careless")).queue
        assert queue.stop_reason == STRANDED
        await log.create_topic("gone")
        assert await log.redrive_group("mailer") == 1
        assert await work(log, "gone", group="careless", idle_ms=3_000) == [b"stray"]
        assert await work(log, "gone", group="mailer", idle_ms=3_000) == [b"orphan"]
        assert (await log.describe_group("careless")).queue.stop_reason == ""


@in_virtual_time
async def test_the_dead_letter_of_a_hidden_job_can_be_redriven(data):
    async with opened(data) as log:
        assert await log.redrive_group("strict") == 1
        async with log.queue("mails", group="strict", idle_ms=3_000) as queue:
            jobs = [(job.topic, job.value, job.headers) async for job in queue if await job.ack()]
        assert jobs == [("mails", b"terminated", ())]


@in_virtual_time
async def test_a_waiting_job_keeps_its_queue_until_it_is_redacted(data):
    async with opened(data) as log:
        await work(log, "mails", "short", group="mailer", idle_ms=3_000)
        machine = group_of(log).machine
        assert expiry._has_delayed(machine.groups.named("mailer"), machine.topics)
        assert is_on_disk(data, b"waits")
        await log.redact_key("mails", b"waits")
        await asyncio.sleep(60)
        assert await log.peek_group("mailer", "delayed") == []
        assert not is_on_disk(data, b"waits")
