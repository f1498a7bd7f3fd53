"""A queue worker holds a bounded amount of memory, whatever its jobs look like."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

import quorumlog
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.proto import batch_pb2, service_pb2
from quorumlog.proto.batch import BatchColumns, ParsedBatch, encode_values

pytestmark = pytest.mark.slow


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    async with quorumlog.open_async(tmp_path / "log") as opened, asyncio.timeout(60):
        await opened.create_topic("jobs")
        yield opened


async def fill(
    log: AsyncEmbeddedLog, value: bytes, count: int, codec: batch_pb2.Codec = batch_pb2.CODEC_NONE
) -> None:
    """Append each job as a batch of its own."""
    header, body = encode_values([value], 1, codec)
    batches = [service_pb2.TopicBatch(topic="jobs", header=header, body=body)] * count
    await log._connection.call(service_pb2.ProduceRequest(batches=batches), write=True)


async def test_finished_jobs_leave_no_objects_behind(log: AsyncEmbeddedLog) -> None:
    await fill(log, b"job", 2_000)
    async with log.queue("jobs", group="mail") as queue:
        for _ in range(2_000):
            (await queue.next_job()).ack_nowait()
        gc.collect()
        assert sum(type(each) in (BatchColumns, ParsedBatch) for each in gc.get_objects()) < 100


async def test_large_jobs_are_decompressed_only_while_there_is_buffer_space(log: AsyncEmbeddedLog) -> None:
    await fill(log, bytes(1_000_000), 100, batch_pb2.CODEC_ZSTD)
    async with log.queue("jobs", group="mail", concurrency=50) as queue:
        first = await queue.next_job()
        assert 0 < len(queue._membership.holdings._ready) <= 17
        await first.ack()
        for _ in range(99):
            job = await queue.next_job()
            references = sys.getrefcount(job)
            job.ack_nowait()
            assert sys.getrefcount(job) == references, "it is not kept until the commit"


@pytest.mark.long
async def test_a_busy_worker_gives_back_jobs_that_it_has_not_fetched(log: AsyncEmbeddedLog) -> None:
    await fill(log, bytes(1_000_000), 40, batch_pb2.CODEC_ZSTD)
    async with log.queue("jobs", group="mail", concurrency=20) as busy:
        await busy.next_job()
        async with log.queue("jobs", group="mail") as other:
            for _ in range(39):
                job = await other.next_job()
                assert job.attempt == 1
                await job.ack()
