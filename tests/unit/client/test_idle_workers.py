"""A worker with `idle_ms` does not end before the leader has given its group the partitions to read."""

import asyncio

import pytest

import quorumlog
from quorumlog.client.consumer.group import partitions
from quorumlog.node.service.group.coordinator import Coordinator
from tests.support.waiting import UNIT_S

VALUES = [b"0", b"1", b"2"]


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as opened:
        for topic in ("old", "new"):
            await opened.create_topic(topic)
        yield opened


async def write(log, topic):
    async with log.producer() as producer:
        await producer.send_many(topic, VALUES)


async def run_queue(log, topics):
    async with log.queue(*topics, group="g", idle_ms=1) as queue:
        return [job.value async for job in queue if await job.ack()]


async def run_processor(log, topics):
    async with log.processor(*topics, group="g", idle_ms=1) as processor:
        return [record.value async for batch in processor for record in batch]


@pytest.mark.parametrize("run", [run_queue, run_processor])
@pytest.mark.parametrize(("before", "topics"), [([], ["new"]), (["old"], ["old", "new"]), (["new"], ["n*"])])
async def test_a_worker_waits_for_a_leader_that_is_slow_to_assign(log, monkeypatch, run, before, topics):
    if before:
        await write(log, *before)
        assert await run(log, before) == VALUES
    await write(log, "new")
    monkeypatch.setattr(partitions, "_ASSIGNING_S", 0.0)
    with monkeypatch.context() as slow:
        slow.setattr(Coordinator, "_is_gathering", gathering_too_long(Coordinator._is_gathering))
        running = asyncio.create_task(run(log, topics))
        await asyncio.wait([running], timeout=0.3)
    assert await asyncio.wait_for(running, 10 * UNIT_S) == VALUES


@pytest.mark.parametrize("run", [run_queue, run_processor])
async def test_a_worker_does_not_wait_for_a_topic_that_its_group_has_left(log, monkeypatch, run):
    monkeypatch.setattr(partitions, "_ASSIGNING_S", 0.0)
    assert await run(log, ["old"]) == []
    await write(log, "old")
    assert await asyncio.wait_for(run(log, ["new"]), 10 * UNIT_S) == []


def gathering_too_long(is_gathering):
    return lambda *arguments: is_gathering(*arguments) or True
