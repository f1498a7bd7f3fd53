"""The record of a waiting job outlives the start of its partition, and the records around it do not."""

import asyncio
from itertools import count
from random import Random

import pytest

from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import OffsetOutOfRange
from quorumlog.client.aio import AsyncClient
from quorumlog.node.cleaner import cleaner, planner, rewrite_process

pytestmark = pytest.mark.simulated(count=1, settings={"log.segment_bytes": "64KiB"})

DELAY_S = 40
COMPACTED = {"cleanup": "compact", "max_compaction_lag": "1s", "delete_retention": "1s"}


def ignore(*_):
    pass


class Site:
    """A client, and the topic `jobs` with its queue `q`."""

    def __init__(self, cluster, **settings):
        self.client, self.gaps = AsyncClient(cluster.servers), []
        self._cluster, self._settings, self._random = cluster, settings, Random(0)

    async def __aenter__(self):
        await self.client.connect()
        await self.client.create_topic("filler")
        await self.client.set_setting("log.replay_bytes", "1B")
        self.topic_id = (await self.client.create_topic("jobs", **self._settings)).topic_id
        await self.work()
        return self

    async def __aexit__(self, *_):
        await self.client.close()

    async def send(self, value, key=None, delay_s=DELAY_S):
        sender = self.client.queue("jobs", group="q")
        return (await sender.send(value, key, delay=f"{delay_s}s")).offset

    async def fill(self, batches, topic="jobs"):
        for _ in range(batches):
            await self.client.append(topic, b"finished" + self._random.randbytes(20_000))

    async def seal(self, rounds=3):
        for _ in range(rounds):
            await self.fill(8, "filler")
            await asyncio.sleep(1.2)

    async def work(self, after_s=0):
        """Complete the jobs that are ready after this time, and return their values."""
        await asyncio.sleep(after_s)
        values = []
        queue = self.client.queue("jobs", group="q", idle_ms=1_000, on_gap=lambda *gap: self.gaps.append(gap))
        async with queue:
            async for job in queue:
                values.append(job.value)
                await job.ack()
        return values

    async def trim_around(self, *values):
        """Send delayed jobs with finished ones between them, and trim all."""
        await self.fill(2)
        for value in values:
            await self.send(value, value)
            await self.fill(10)
        await self.work()
        await self.client.trim_topic("jobs", "latest", waiting_jobs="keep")

    async def start(self):
        return (await self.client.describe_topic("jobs")).partitions[0].start_offset

    async def values(self, topic="jobs"):
        async with self.client.consumer(topic, end="latest") as consumer:
            return [each.value async for each in consumer]

    @property
    def machine(self):
        return self._cluster.node(self._cluster.node_ids[0]).machine

    @property
    def archived(self):
        return self.machine.archives.topics[self.topic_id]

    async def back_up(self, directory):
        target = open_target(str(directory))
        return await BackupMaker(ClusterReader(self.client), target, 0, ignore).make(), target


async def test_only_its_queue_reads_a_job_that_retention_has_passed(cluster, monkeypatch):
    monkeypatch.setattr(planner, "FREED_BYTES", 1)
    async with Site(cluster, retention="2s") as site:
        await site.client.alter_topic("filler", retention_records=1)
        await site.send(b"late")
        await site.fill(20)
        await site.work()
        await site.seal()
        assert await site.start() == 21
        assert site.archived.size_bytes < 2_000
        with pytest.raises(OffsetOutOfRange):
            async with site.client.consumer("jobs", start=0) as consumer:
                await consumer.getone()
        assert await site.work(DELAY_S) == [b"late"]
        await asyncio.sleep(3)
        assert not site.archived.files


@pytest.mark.simulated(count=1, level=8, settings={"log.segment_bytes": "64KiB"})
@pytest.mark.parametrize("settings", [{"retention_records": 1}, COMPACTED], ids=["count", "compaction"])
async def test_level_8_holds_deletions_back_at_a_waiting_job(cluster, settings):
    async with Site(cluster, **settings) as site:
        for value, delay_s in ((b"first", 0), (b"late", DELAY_S), (b"last", 0)):
            await site.send(value, b"ada", delay_s)
        await site.work()
        await site.seal()
        assert await site.values() == [b"late", b"last"]
        assert await site.work(DELAY_S) == [b"late"]


async def test_retention_stops_at_a_delayed_job_that_no_queue_knows(cluster):
    async with Site(cluster) as site:
        await site.client.create_topic("unread")
        await site.client.append("unread", b"first")
        await site.client.queue("unread", group="other").send(b"late", delay="1h")
        await site.client.append("unread", b"last")
        await site.client.delete_group("other")
        await site.client.alter_topic("unread", retention_records=1)
        await asyncio.sleep(3)
        assert await site.values("unread") == [b"late", b"last"]


async def test_an_archive_file_is_thinned_down_to_its_spared_jobs(cluster):
    async with Site(cluster) as site:
        await site.send(b"late")
        await site.fill(20)
        await site.work()
        await site.client.redact("jobs", 0, 1)  # it archives the topic
        await site.seal()
        assert site.archived.size_bytes > 300_000
        await site.client.trim_topic("jobs", "latest", waiting_jobs="keep")
        await asyncio.sleep(3)
        thinned = site.archived
        assert thinned.size_bytes < 2_000
        assert await site.work(DELAY_S - 15) == []
        assert site.archived.files == thinned.files
        assert await site.work(15) == [b"late"]


async def test_a_tombstone_outlasts_the_waiting_job_of_its_key(cluster):
    async with Site(cluster, **COMPACTED) as site:
        await site.send(b"late", b"ada")
        await site.client.append("jobs", b"replaced", b"ada")
        await site.client.append("jobs", None, b"ada")
        await site.work()
        await site.seal(8)
        assert await site.values() == [b"late", None]
        assert await site.work(DELAY_S) == [b"late"]
        await site.seal(8)
        assert await site.values() == []


async def test_a_compaction_is_repeated_if_a_job_gets_a_timer_meanwhile(cluster, monkeypatch):
    run_rewrites, has_begun, may_end = rewrite_process.run_rewrites, [], []

    async def slowly(log, orders, bytes_per_s):
        has_begun.extend(each for each in orders if each.newest_only)
        while has_begun and not may_end:  # noqa: ASYNC110 - the test has another loop
            await asyncio.sleep(0.1)
        return await run_rewrites(log, orders, bytes_per_s)

    monkeypatch.setattr(rewrite_process, "run_rewrites", slowly)
    async with Site(cluster, **COMPACTED) as site:
        await site.send(b"fails", b"ada", 0)
        async with site.client.queue("jobs", group="q") as queue:
            job = await queue.next_job()
            await site.client.append("jobs", b"newer", b"ada")
            await site.seal()
            assert has_begun
            await job.nack(delay=f"{DELAY_S}s")
        may_end.append(True)
        await site.seal()
        assert site.archived.records == 2
        assert sorted(await site.work(DELAY_S)) == [b"fails", b"newer"]


async def test_a_redaction_erases_exactly_the_spared_jobs_that_it_names(cluster):
    async with Site(cluster) as site:
        offsets = [await site.send(value, value) for value in (b"by position", b"by key", b"stays")]
        await site.work()
        await site.client.trim_topic("jobs", "latest", waiting_jobs="keep")
        await site.client.redact("jobs", 0, offsets[0])
        assert await site.client.redact_key("jobs", b"by key") == 1
        await site.seal()
        assert not site.machine.redactions.topics
        assert (await site.client.describe_group("q")).queue.delayed == 1
        assert await site.work(DELAY_S) == [b"stays"]


@pytest.mark.parametrize(("offset", "left"), [(1, [b"third", b"readable"]), (4, [])])
async def test_a_redaction_in_a_compacted_topic_erases_the_earlier_spared_jobs_of_its_key(
    cluster, offset, left
):
    async with Site(cluster, cleanup="compact") as site:
        for value, key in (b"first", b"ada"), (b"second", b"ada"), (b"other", b"bob"), (b"third", b"ada"):
            await site.send(value, key)
        await site.work()
        await site.client.trim_topic("jobs", "latest", waiting_jobs="keep")
        await site.client.append("jobs", b"readable", b"ada")
        await site.client.redact("jobs", 0, offset)
        assert sorted(await site.work(DELAY_S)) == sorted([b"other", *left])


@pytest.mark.parametrize("limit", ["log", "topic"])
async def test_only_a_limit_of_its_topic_deletes_a_spared_job_that_no_worker_takes(cluster, limit):
    async with Site(cluster, **{"retention": "2s"} if limit == "topic" else {}) as site:
        await site.client.set_setting("log.retention_age", "2s")
        await site.send(b"late", delay_s=10)
        await site.seal(5)
        assert await site.start() == 1
        assert await site.work(30) == ([b"late"] if limit == "log" else [])


async def test_the_age_limit_of_the_log_spares_a_job_that_gets_its_timer_during_a_pass(cluster, monkeypatch):
    hold_back, has_begun, may_end = cleaner._Term._hold_back, [], []

    async def slowly(term, plan, facts):
        has_begun.extend(plan.drop.starts if plan.drop else ())
        while has_begun and not may_end:  # noqa: ASYNC110 - the test has another loop
            await asyncio.sleep(0.1)
        return await hold_back(term, plan, facts)

    monkeypatch.setattr(cleaner._Term, "_hold_back", slowly)
    async with Site(cluster) as site:
        await site.client.delete_group("q")
        async with site.client.transaction() as transaction:
            transaction.send("jobs", b"late", delay=f"{DELAY_S}s")
        await site.seal()
        await site.client.set_setting("log.retention_age", "1s")
        await asyncio.sleep(3)
        assert site.topic_id in has_begun
        await site.work()
        may_end.append(True)
        assert await site.work(DELAY_S) == [b"late"]


async def test_the_size_limit_of_the_log_counts_the_delayed_jobs_that_no_queue_knows(cluster):
    async with Site(cluster) as site:
        await site.client.delete_group("q")
        async with site.client.transaction() as transaction:
            for delay in ("1h", None, "1h"):
                transaction.send("jobs", b"", delay=delay)
        await site.client.set_setting("log.retention_bytes", "128KiB")
        await site.seal(6)
        assert await site.start() == 3
        assert cluster.node(cluster.node_ids[0]).process.services.cleaner.stats.deleted_jobs == 2


async def test_the_size_limit_of_the_log_deletes_other_records_first(cluster):
    async with Site(cluster) as site:
        await site.send(b"late")
        await site.fill(20)
        await site.work()
        await site.client.set_setting("log.retention_bytes", "128KiB")
        await site.seal(6)
        assert await site.start() == 21
        assert (await site.work(DELAY_S), site.gaps) == ([b"late"], [])


async def test_the_size_limit_of_the_log_reports_the_waiting_jobs_that_exceed_it(cluster):
    async with Site(cluster) as site:
        await site.client.set_setting("log.retention_bytes", "128KiB")
        random, numbers = Random(0), count()
        for _ in range(6):
            for _ in range(4):
                await site.send(bytes([next(numbers)]) + random.randbytes(20_000))
            await site.seal(2)
        first, *others = sorted(value[0] for value in await site.work(DELAY_S))
        assert 0 < first < 18
        assert others == list(range(first + 1, 24))
        assert [gap[1:] for gap in site.gaps] == [(0, first)]
        assert cluster.node(cluster.node_ids[0]).process.services.cleaner.stats.deleted_jobs == first


async def test_a_backup_has_the_spared_jobs_and_no_other_trimmed_record(cluster, tmp_path):
    async with Site(cluster) as site:
        await site.trim_around(b"one", b"two")
        await site.client.append("jobs", b"readable")
        backup, target = await site.back_up(tmp_path / "backups")
        (topic,) = (each for each in backup.topics if each.name == "jobs")
        assert not any(b"finished" in target.read(file.name) for file in topic.files)
        await TopicRestorer(site.client, ignore).restore(backup, target, "jobs", "copy", resumes=False)
        assert await site.values("copy") == [b"one", b"two", b"readable"]
    cluster.restore(backup, target, tmp_path / "nodes")
    site = Site(cluster)
    async with site.client:
        assert sorted(await site.work(DELAY_S)) == [b"one", b"readable", b"two"]


async def test_a_backup_starts_again_if_a_spared_job_ends_before_it_is_read(cluster, tmp_path):
    class Slow(ClusterReader):
        async def state(self):
            found = await super().state()
            await site.client.cancel_job("q", "jobs", 0, 2)
            return found

    async with Site(cluster) as site:
        await site.trim_around(b"one", b"two")
        warnings = []
        await BackupMaker(
            Slow(site.client), open_target(str(tmp_path)), 0, ignore, warn=warnings.append
        ).make()
        assert len(warnings) == 1
        assert "retrying with a newer snapshot" in warnings[0]


async def test_a_later_backup_lacks_a_spared_job_that_has_ended(cluster, tmp_path):
    async with Site(cluster) as site:
        await site.trim_around(b"the first", b"the second")
        await site.back_up(tmp_path)
        await site.client.cancel_job("q", "jobs", 0, 13)
        backup, target = await site.back_up(tmp_path)
        content = b"".join(target.read(file.name) for file in backup.files)
        assert (b"the first" in content, b"the second" in content) == (True, False)
