"""Queues over offsets that have no record. The leader settles them, because released workers do not."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Any

import pytest

from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.client.queue.jobs import QueueJobs
from quorumlog.client.queue.outcomes import JobPlace
from quorumlog.node.cleaner import cleaner, planner
from tests.support.node.fixtures import StartNode
from tests.support.waiting import UNIT_S


@pytest.fixture
async def client(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AsyncClient]:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)
    node = await start_node(log__segment_entries="7")
    async with AsyncClient(node.address) as opened:
        yield opened


@pytest.fixture
def no_gap_is_given(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Fail if a worker is given an offset without a record."""
    skip, skipped = QueueJobs._skip, []

    def watched(self: QueueJobs, place: JobPlace, offsets: Iterable[int]) -> None:
        skipped.extend(offsets)
        skip(self, place, offsets)

    monkeypatch.setattr(QueueJobs, "_skip", watched)
    yield
    assert not skipped


async def drain(client: AsyncClient) -> list[Any]:
    """Do jobs until none is open, and return their values."""
    done: list[Any] = []
    async with client.queue("jobs", group="q") as queue:
        running = asyncio.create_task(queue.run(lambda job: done.append(job.value)))
        await until_done(client)
        await queue.close()
        await running
    return done


async def until_done(client: AsyncClient) -> None:
    async with asyncio.timeout(10 * UNIT_S):
        while True:
            group = await client.describe_group("q")
            if group.partitions and group.queue is not None and not group.lag + group.queue.delayed:
                return
            await asyncio.sleep(0.02)


@pytest.mark.usefixtures("no_gap_is_given")
async def test_redacted_jobs_block_no_others(client: AsyncClient) -> None:
    await client.create_topic("jobs")
    async with client.producer() as producer:
        for batch in ([0], [1], [2, 3, 4, 5], [6], [7]):
            await producer.send_many("jobs", [b"%d" % number for number in batch])
    for offset in (0, 1, 2, 4, 7):
        await client.redact("jobs", 0, offset)
    assert sorted(await drain(client)) == [b"3", b"5", b"6"]


@pytest.mark.slow
@pytest.mark.usefixtures("no_gap_is_given")
async def test_compacted_jobs_block_no_others(client: AsyncClient) -> None:
    await client.create_topic("jobs", cleanup="compact")
    async with client.producer() as producer, asyncio.timeout(20 * UNIT_S):
        for keys in ("aaa", "a", "abacad", "e", "aa", "fa"):
            await producer.send_records(
                "jobs", [ProducerRecord(key=k.encode(), value=k.encode()) for k in keys]
            )
        while True:
            await producer.send("jobs", b"f", key=b"f")  # enough new data for a compaction
            async with client.consumer("jobs", end="latest") as consumer:
                if [record.key async for record in consumer].count(b"a") == 1:
                    break
    assert b"".join(sorted(set(await drain(client)))) == b"abcdef"


async def test_trimmed_jobs_free_their_worker(client: AsyncClient) -> None:
    await client.create_topic("jobs")
    async with client.producer() as producer:
        await producer.send_many("jobs", [b"0", b"1", b"2"])
    async with client.queue("jobs", group="q") as queue:
        await anext(queue), await anext(queue)
        await client.trim_topic("jobs", 2)
        assert (await asyncio.wait_for(anext(queue), 4 * UNIT_S)).value == b"2"


@pytest.mark.slow
async def test_a_redacted_delayed_job_blocks_no_others(client: AsyncClient) -> None:
    await client.create_topic("jobs")
    queue = client.queue("jobs", group="q")
    first, _, last = [await queue.send(value, delay="0.1s") for value in (b"0", b"1", b"2")]
    for sent in (first, last):
        await client.redact(sent.topic, sent.partition, sent.offset)
    assert await drain(client) == [b"1"]


async def test_peek_skips_a_gap_at_the_end(client: AsyncClient) -> None:
    await client.create_topic("jobs")
    async with client.queue("jobs", group="q") as queue:
        await client.pause_group("q")
        await until_done(client)
        for value in (b"0", b"1"):
            await queue.send(value)
        await client.redact("jobs", 0, 1)
        assert [each.record.value for each in await client.peek_group("q")] == [b"0"]
