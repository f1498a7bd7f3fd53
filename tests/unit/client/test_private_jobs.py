"""A redrive of a job whose record is gone appends a private job, which no reader but its queue sees."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import NoRecord, Unsupported
from quorumlog.command.main import main
from quorumlog.copying.copier import Copier, CopyPlan
from quorumlog.node.reading.selection import Isolation
from tests.explore.model.kafka import fetch_as_kafka
from tests.support.embedded.cleaning import group_of, is_on_disk, purge
from tests.support.embedded.queues import work
from tests.support.keys import NEW, write_keys
from tests.support.older_level import older_level
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import until

JOB, KEY = b"the job's content", b"ada"


@asynccontextmanager
async def with_letter(path, settings=None, **limits):
    """Yield a log with a dead letter of the queue "q", whose job at offset 0 of "mails" is trimmed."""
    async with quorumlog.open_async(path, settings={"log.segment_entries": 16, **(settings or {})}) as log:
        await log.create_topic("mails", **limits)
        await log.create_topic("dead")
        async with log.queue("mails", group="q", dead_letters="dead") as queue:
            await queue.send(JOB, KEY)
            await (await queue.next_job()).term()
        await log.trim_topic("mails", "latest")
        yield log


async def values(log, topic="mails", **options):
    async with log.consumer(topic, end="latest", **options) as consumer:
        return [each.value async for each in consumer]


async def archive(log):
    """Move all records of "mails" to an archive file."""
    await purge(log)
    machine = group_of(log).machine
    topic = machine.topics.named("mails")
    assert machine.offset_indexes.is_archived(topic.topic_id, 0, topic.partitions[0].next_offset - 1)


@pytest.mark.parametrize("is_last", [True, False])
@pytest.mark.parametrize("form", ["logged", "archived", "encrypted and archived"])
@in_virtual_time
async def test_no_other_reader_sees_it(tmp_path, form, is_last):
    settings = {"encryption.key_file": write_keys(tmp_path / "keys", NEW)} if "encrypted" in form else {}
    async with with_letter(tmp_path / "log", settings) as log:
        newest = await log.append("mails", b"value", key=KEY)
        assert await log.redrive_group("q") == 1
        expected = [b"value", *[b"after"] * 20 * (not is_last)]  # enough to be merged
        for value in expected[1:]:
            await log.append("mails", value)
        if "archived" in form:
            await archive(log)
        assert await values(log) == await values(log, start=-len(expected)) == expected
        assert [each.value for each in await log.read_many("mails", 1, count=100)] == expected
        assert [each.value for each in await log.read_key("mails", KEY)] == [b"value"]
        with pytest.raises(NoRecord):
            await log.read("mails", newest.offset + 1)
        async with log.table("mails") as table:
            assert await table.get(KEY) == b"value"
        for isolation in Isolation.COMMITTED, Isolation.UNCOMMITTED:
            records, end = await fetch_as_kafka(log, "mails", 0, isolation, 1 << 20)
            assert ([each.value for each in records], end) == (expected, len(expected) + 2)
        assert await work(log, group="other") == expected
        billed = []
        await log.process(
            "mails", group="till", handler=lambda each, _: billed.append(each.value), idle_ms=500
        )
        assert (billed, (await log.describe_group("till")).lag) == (expected, 0)
        assert JOB in [each.record.value for each in await log.peek_group("q", "ready")]
        assert await work(log) == [b"value", JOB, *expected[1:]]
        await log.append("mails", b"next", key=KEY, if_unchanged=await log.read("mails", newest.offset))


@in_virtual_time
async def test_compaction_neither_deletes_it_nor_lets_it_replace_a_value(tmp_path):
    async with with_letter(tmp_path, cleanup="compact") as log:
        for value in (b"old", b"value"):
            await log.append("mails", value, key=KEY)
        await log.redrive_group("q")
        await log.alter_topic("mails", max_compaction_lag="1s")
        await archive(log)

        async def is_compacted():
            return await values(log) == [b"value"]

        await until(is_compacted)
        assert await work(log) == [b"value", JOB]
        await log.redact("mails", 0, 3)
        assert await values(log) == [b"value"]


@pytest.mark.parametrize("by", ["key", "position"])
@in_virtual_time
async def test_it_can_be_redacted(tmp_path, by):
    async with with_letter(tmp_path) as log:
        await log.redrive_group("q")
        if by == "key":
            assert await log.redact_key("mails", KEY) == 1
        else:
            (ready,) = await log.peek_group("q", "ready")
            await log.redact("mails", 0, ready.record.offset)
            await log.redact("mails", 0, 0)
        await asyncio.sleep(60)
        assert (await work(log), is_on_disk(tmp_path, JOB)) == ([], False)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["cluster", "directory"])
async def test_it_stays_private_in_a_backup_and_is_in_no_copy(tmp_path, source):
    backups, restored = str(tmp_path / "backups"), str(tmp_path / "restored")
    others = [b"value"] * 20
    async with with_letter(tmp_path / "log") as log:
        await log.redrive_group("q")
        for value in others:
            await log.append("mails", value)
        await Copier(log, log, CopyPlan("mails", "copy"), lambda _: None).run()
        assert await values(log, "copy") == others
        if source == "cluster":
            target = open_target(backups)
            backup = await BackupMaker(ClusterReader(log), target, 0, lambda *_: None).make()
            await TopicRestorer(log, lambda *_: None).restore(backup, target, "mails", "again", resumes=False)
            assert await values(log, "again") == others
    if source == "directory":
        assert await asyncio.to_thread(main, ["backup", "create", backups, "--data", f"{tmp_path}/log"]) == 0
    for arguments in (
        ["restore", backups, "--to", restored],
        ["verify", restored],
        ["verify", f"{tmp_path}/log"],
    ):
        assert await asyncio.to_thread(main, arguments) == 0
    async with quorumlog.open_async(restored) as log:
        assert (await values(log), await work(log)) == (others, [JOB, *others])


@in_virtual_time
async def test_below_level_9_its_letter_stays(tmp_path):
    with older_level(8):
        async with with_letter(tmp_path) as log:
            with pytest.raises(Unsupported, match="requires feature level 9"):
                await log.redrive_group("q")
    async with quorumlog.open_async(tmp_path) as log:
        assert (await log.redrive_group("q"), await work(log)) == (1, [JOB])
