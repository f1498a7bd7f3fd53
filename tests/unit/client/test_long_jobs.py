"""A long job holds up no other, and its worker learns when it has lost it."""

import asyncio
import threading

import pytest

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.client import JobLost
from quorumlog.client.queue import jobs
from quorumlog.node.service.group.queue import manager
from quorumlog.proto import service_pb2
from tests.support.embedded.queues import end_session, send, with_log
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import UNIT_S, eventually, until


async def in_flight(log):
    return len(await log.peek_group("q", "in_flight", max_records=1_000))


class Crew:
    """Workers whose jobs last until the end of the block, unless their value is b"short"."""

    def __init__(self, log):
        self.begun, self._log, self._may_end, self._runs = [], log, asyncio.Event(), {}

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        self._may_end.set()
        await asyncio.gather(*(queue.close() for queue in self._runs), *self._runs.values())

    async def add(self, concurrency=1):
        async def handle(job):
            if job.value != b"short":
                self.begun.append(job)
                await self._may_end.wait()

        queue = self._log.queue("mails", group="q", concurrency=concurrency)
        self._runs[queue] = asyncio.create_task(queue.run(handle))
        await asyncio.sleep(1)
        return queue

    async def warm_up(self):
        """Let the workers finish so many short jobs that they prefetch."""
        await send(self._log, 300, b"short")
        await asyncio.sleep(2)
        windows = [each._membership.holdings._window for each in self._runs]
        assert any(each.size > each.least for each in windows)


# Sharing jobs.


@pytest.mark.parametrize("together", [1, 3, 6])
@in_virtual_time
async def test_a_job_goes_to_a_free_slot_and_not_into_a_buffer(tmp_path, monkeypatch, together):
    monkeypatch.setattr(jobs.QueueJobs, "_is_busy", lambda _: False)  # so the leader alone must get it right
    async with quorumlog.open_async(tmp_path) as log, Crew(log) as crew:
        await log.create_topic("mails")
        for concurrency in (1, 1, 4):
            await crew.add(concurrency)
        await crew.warm_up()
        for _ in range(6 // together):
            await send(log, together)
            await asyncio.sleep(1)
        assert len(crew.begun) == 6


@with_log
async def test_a_worker_of_slow_jobs_prefetches_none(log):
    await send(log, 20)
    async with log.queue("mails", group="q") as queue:
        for _ in range(10):
            job = await queue.next_job()
            await asyncio.sleep(0.05)
            assert await in_flight(log) == 1
            await asyncio.sleep(1)
            await job.ack()


@with_log
async def test_a_new_worker_gets_what_a_busy_one_has_prefetched(log):
    async with Crew(log) as crew:
        await crew.add()
        await crew.warm_up()
        await send(log, 5)
        await crew.add(4)
        assert [job.attempt for job in crew.begun] == [1] * 5


@with_log
async def test_a_worker_gets_jobs_again_after_it_has_given_some_back(log):
    await send(log, 4)
    async with log.queue("mails", group="q", concurrency=4, idle_ms=100) as queue:
        first = await queue.next_job()
        await asyncio.sleep(1)
        assert await in_flight(log) == 1
        await first.ack()
        assert [(job.record.offset, job.attempt) async for job in queue] == [(1, 1), (2, 1), (3, 1)]


@with_log
async def test_tasks_that_share_a_queue_all_get_jobs(log):
    running, most = set(), 0

    async def take(queue):
        nonlocal most
        async for job in queue:
            running.add(job)
            most = max(most, len(running))
            await asyncio.sleep(1)
            running.remove(job)
            await job.ack()

    await send(log, 40)
    async with log.queue("mails", group="q", idle_ms=10_000) as queue:
        await asyncio.gather(*(take(queue) for _ in range(6)))
    assert most == 6


@with_log
async def test_a_worker_that_is_closing_prefetches_nothing(log):
    async with Crew(log) as crew:
        queue = await crew.add(4)
        await send(log, 1)
        await until(lambda: crew.begun)
        closing = asyncio.create_task(queue.close())
        await asyncio.sleep(1)
        await send(log, 3)
        await asyncio.sleep(0.05)
        assert await in_flight(log) == 1
    await closing


@with_log
async def test_default_names_differ_and_the_leader_knows_how_long_a_job_is_held(log):
    async with Crew(log) as crew:
        for _ in range(2):
            await send(log, 1)
            await crew.add()
        await asyncio.sleep(10)
        assert len({member.name for member in (await log.describe_group("q")).members}) == 2
        request = service_pb2.InspectQueueRequest(group="q")
        (partition,) = (await log._connection.call(request)).partitions
        assert [round(each.held_ms / 1000) for each in partition.records] == [12, 11]


# Lost jobs.

LOSSES = {
    "cancel": lambda log, _: log.cancel_job("q", "mails", 0, 0),
    "timeout": lambda *_: asyncio.sleep(31),
    "session": lambda _, queue: end_session(queue),
    "seek": lambda log, _: log.seek_group("q", "latest"),
    "trim": lambda log, _: log.trim_topic("mails", "latest"),
    "deletion": lambda log, _: log.delete_topic("mails"),
}


async def prepare(log):
    await log.create_topic("mails")
    async with log.queue("mails", group="q"):
        await log.configure_group("q", handler_timeout_ms=30_000)
    await send(log, 1)


@pytest.mark.parametrize("how", LOSSES)
@in_virtual_time
async def test_a_lost_job_says_so_and_cannot_be_extended(tmp_path, how):
    async with quorumlog.open_async(tmp_path) as log:
        await prepare(log)
        async with log.queue("mails", group="q") as queue:
            job = await queue.next_job()
            await job.extend()
            assert not job.is_lost
            await LOSSES[how](log, queue)
            await asyncio.sleep(1)
            assert job.is_lost
            with pytest.raises(JobLost, match="no longer this worker's"):
                await job.extend()


@pytest.mark.parametrize("how", LOSSES)
@in_virtual_time
async def test_the_coroutine_of_a_lost_job_is_cancelled(tmp_path, how):
    began, cancelled = asyncio.Event(), asyncio.Event()

    async def handle(_job):
        if not began.is_set():
            began.set()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.set()

    async with quorumlog.open_async(tmp_path) as log:
        await prepare(log)
        async with log.queue("mails", group="q") as queue:
            running = asyncio.create_task(queue.run(handle))
            await began.wait()
            await LOSSES[how](log, queue)
            await asyncio.sleep(1)
            assert cancelled.is_set()
            await queue.close()
            await running


def test_a_plain_handler_that_stops_at_a_loss_does_not_complete_its_job(tmp_path):
    began, runs = threading.Event(), []

    def handle(job):
        runs.append(job.delivery)
        if began.is_set():
            queue.close()
        else:
            began.set()
            log._thread.run(end_session(queue._queue))
            eventually(lambda: job.is_lost, "the job is lost")
            with pytest.raises(JobLost):
                job.extend()
            runs.append("stopped")

    with quorumlog.open(tmp_path) as log:
        log.create_topic("mails")
        log.append("mails", b"job")
        queue = log.queue("mails", group="q", idle_ms=int(10_000 * UNIT_S))
        queue.run(handle)
    first, stopped, second = runs
    assert (stopped, first < second) == ("stopped", True)


@with_log
async def test_an_older_run_cannot_fail_the_job_of_another_worker(log):
    await send(log, 1)
    async with log.queue("mails", group="q") as first:
        older = await first.next_job()
        async with log.queue("mails", group="q") as second:
            await first._drain()
            await end_session(first)
            newer = await second.next_job()
            assert (newer.attempt, newer.delivery > older.delivery) == (1, True)
            assert not await older.nack(delay="1h")
            await asyncio.sleep(1)
            assert not newer.is_lost
            assert await newer.ack()


@with_log
async def test_a_rejection_after_the_timeout_says_that_it_had_no_effect(log):
    async with log.queue("mails", group="q") as queue:
        await log.configure_group("q", handler_timeout_ms=30_000)
        await send(log, 1)
        first = await queue.next_job()
        await queue._drain()
        async with log.queue("mails", group="q") as other:
            second = await other.next_job()
            assert not await first.nack(delay="1h")
            await asyncio.sleep(1)
            assert (second.attempt, second.is_lost) == (2, False)


# Delivery numbers.


async def delivery(log):
    async with log.queue("mails", group="q") as queue:
        return (await queue.next_job()).delivery


@pytest.mark.slow
async def test_the_delivery_number_rises_through_a_restart_and_a_restore(tmp_path):
    target = open_target(str(tmp_path / "backups"))
    async with quorumlog.open_async(tmp_path / "log") as log:
        await prepare(log)
        backup = await BackupMaker(ClusterReader(log), target, 0, lambda *_: None).make()
        numbers = [await delivery(log), await delivery(log)]
    restore(backup, target, tmp_path / "restored", "n1", backup.cluster, lambda *_: None)
    for name in ("log", "restored"):
        async with quorumlog.open_async(tmp_path / name) as log:
            numbers.append(await delivery(log))
    assert numbers == sorted(set(numbers))


@in_virtual_time
async def test_deliveries_without_an_entry_stay_below_those_of_the_next_leader(tmp_path, monkeypatch):
    monkeypatch.setattr(manager, "_DELIVERY_BITS", 2)
    numbers = []
    async with quorumlog.open_async(tmp_path) as log:
        await prepare(log)
        async with log.queue("mails", group="q") as queue:
            for _ in range(60):
                numbers.append((await queue.next_job()).delivery)
                await end_session(queue)
    async with quorumlog.open_async(tmp_path) as log:
        numbers.append(await delivery(log))
    assert numbers == sorted(set(numbers))
