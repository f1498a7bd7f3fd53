"""A change of leader restarts none of a queue's timers, and shortens none."""

import asyncio

import pytest

from quorumlog.proto import service_pb2
from tests.explore.simulation.program import Program
from tests.explore.simulation.run import TOPIC
from tests.support.raft.play import Play

pytestmark = pytest.mark.slow


def now_s():
    return asyncio.get_running_loop().time()


def play_with_changes_of_leader(script):
    """Run `script(client, queue, job)` on a job's second attempt, while the leader changes every 3 s."""
    play = Play()
    play.send(1)
    client = (program := Program(play.cluster, "worker")).client

    async def change_leaders():
        while True:
            await asyncio.sleep(3)
            await client.transfer_leadership()

    async def run():
        async with client.queue(TOPIC, group="jobs") as queue:
            await client.configure_group("jobs", handler_timeout_ms=10_000)
            await (await queue.next_job()).nack(delay="0.1s")
            job = await queue.next_job()
            changing = asyncio.create_task(change_leaders())
            await script(client, queue, job)
            changing.cancel()

    task = program.loop.spawn(run())
    play.cluster.run_until(task.done)
    task.result()
    play.end()


def test_a_retry_waits_for_its_delay():
    async def script(_client, queue, job):
        await asyncio.sleep(4)
        began_s = now_s()
        assert await job.nack(delay="10s")
        following = await queue.next_job()
        assert 10 <= now_s() - began_s <= 13
        assert following.delivery > job.delivery

    play_with_changes_of_leader(script)


def test_a_handler_times_out():
    async def script(client, queue, job):
        began_s = now_s()
        await asyncio.sleep(8)
        (partition,) = (
            await client._connection.call(service_pb2.InspectQueueRequest(group="jobs"))
        ).partitions
        assert ([round(each.held_ms / 1000) for each in partition.records], job.is_lost) == ([8], False)
        assert (await queue.next_job()).attempt == 3
        assert (job.is_lost, now_s() - began_s <= 19) == (True, True), "with a backoff of about 5 s"

    play_with_changes_of_leader(script)


def test_a_pause_ends():
    async def script(client, queue, job):
        began_s = now_s()
        await client.pause_group("jobs", 10_000)
        await job.nack(delay="0s")
        await queue.next_job()
        assert 10 <= now_s() - began_s <= 13

    play_with_changes_of_leader(script)
