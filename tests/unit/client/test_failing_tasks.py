"""A background task of the client fails, or a framework cancels it. The user's next call says so."""

import asyncio
from contextlib import suppress

import pytest

import quorumlog
from quorumlog.client import QuorumlogError
from quorumlog.proto import tasks
from quorumlog.proto.tasks import ClientDuty
from tests.support.failing_tasks import Injected, failing
from tests.support.waiting import UNIT_S


async def producing(log):
    producer = log.producer()
    while True:
        await producer.send("t", b"value")
        yield


async def consuming(log, **options):
    consumer = log.consumer("t", **options)
    while True:
        await consumer.getmany(timeout_ms=20)
        yield


def reading_in_reverse(log):
    return consuming(log, reverse=True)


def in_a_group(log):
    return consuming(log, group="g")


async def rebalancing(log):
    second = log.consumer("t", group="g")
    async for _ in in_a_group(log):
        await second.getmany(timeout_ms=20)
        yield


async def working(log):
    async for job in log.queue("t", group="q"):
        await job.ack()
        yield


async def following(log):
    table = log.table("t")
    await table.__aenter__()
    while True:
        await table.get(b"key")
        await asyncio.sleep(0.01)
        yield


PROGRAMS = {
    ClientDuty.PRODUCER_WRITER: producing,
    ClientDuty.PRODUCER_READER: producing,
    ClientDuty.FETCH_STREAM: consuming,
    ClientDuty.PARTITION_READER: reading_in_reverse,
    ClientDuty.PARTITION_DISCOVERY: consuming,
    ClientDuty.GROUP_STREAM: in_a_group,
    ClientDuty.GROUP_HEARTBEAT: in_a_group,
    ClientDuty.GROUP_MESSAGES: in_a_group,
    ClientDuty.GROUP_REBALANCE: rebalancing,
    ClientDuty.TOPIC_DISCOVERY: in_a_group,
    ClientDuty.STALL_DETECTOR: in_a_group,
    ClientDuty.JOB_OUTCOMES: working,
    ClientDuty.TABLE_FOLLOWER: following,
}
# These exist only while they have work.
BRIEF = (ClientDuty.PARTITION_READER, ClientDuty.GROUP_REBALANCE, ClientDuty.JOB_OUTCOMES)


@pytest.fixture
async def log(tmp_path):
    opened = quorumlog.open_async(tmp_path)
    await opened.connect()
    await opened.create_topic("t", 2)
    async with opened.producer() as producer:
        await producer.send_many("t", [b"value"] * 20)
    yield opened
    with suppress(QuorumlogError, Injected):
        await opened.close()


@pytest.mark.parametrize("duty", ClientDuty)
async def test_the_next_call_raises_the_failure(log, duty, monkeypatch):
    start, trigger = tasks._start, asyncio.get_running_loop().create_future()
    monkeypatch.setattr(
        tasks, "_start", lambda each, work: start(each, failing(work, trigger) if each is duty else work)
    )
    if duty in BRIEF:
        trigger.set_result(None)

    async def use():
        async for _ in PROGRAMS[duty](log):
            if not trigger.done():
                trigger.set_result(None)

    with pytest.raises((QuorumlogError, Injected)) as raised:
        await asyncio.wait_for(use(), 10 * UNIT_S)
    assert "Injected" in repr(raised.value)


@pytest.mark.parametrize("program", [consuming, in_a_group, working, following])
async def test_the_next_call_raises_after_a_foreign_cancellation(log, program):
    steps = program(log)
    await anext(steps)
    names = {f"quorumlog {duty}" for duty in ClientDuty}
    assert [task.cancel() for task in asyncio.all_tasks() if task.get_name() in names]

    async def use():
        async for _ in steps:
            pass

    with pytest.raises(QuorumlogError):
        await asyncio.wait_for(use(), 10 * UNIT_S)


async def test_an_acknowledgement_does_not_wait_for_a_task_that_has_ended(log):
    job = await anext(aiter(log.queue("t", group="q")))
    (task,) = (each for each in asyncio.all_tasks() if each.get_name().endswith(ClientDuty.GROUP_MESSAGES))
    task.cancel()
    with pytest.raises(QuorumlogError):
        await asyncio.wait_for(job.ack(), 10 * UNIT_S)
