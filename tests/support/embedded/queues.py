"""Steps for tests of the queue "q" in an embedded log."""

import asyncio

import quorumlog
from tests.support.virtual_time import in_virtual_time


def with_log(test):
    """Run a test in virtual time, with an embedded log that has the topics "mails", "videos" and "dead"."""

    @in_virtual_time
    async def run(tmp_path):
        async with quorumlog.open_async(tmp_path) as log:
            for name in ("mails", "videos", "dead"):
                await log.create_topic(name)
            await test(log)

    return run


async def send(log, count, value=b"job"):
    async with log.producer() as producer:
        await producer.send_many("mails", [value] * count)


async def work(log, *topics, group="q", idle_ms=100, **options):
    """Acknowledge all jobs that arrive, and return their values."""
    async with log.queue(*(topics or ["mails"]), group=group, idle_ms=idle_ms, **options) as queue:
        return [job.value async for job in queue if await job.ack()]


async def end_session(queue):
    """Do what a worker does when the leader has not answered for the session timeout."""
    membership = queue._membership
    membership._stream.alive_s -= membership._lease_s + 1
    membership.check()
    await asyncio.sleep(0)
