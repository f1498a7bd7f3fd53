"""Lost objects, lost buckets and lost nodes."""

import asyncio
import datetime as dt
from dataclasses import replace

import pytest

from quorumlog.backup import __main__ as jobs
from quorumlog.backup import maker
from quorumlog.backup.catalogue import backup_ids
from quorumlog.backup.directory_reader import read_directory
from quorumlog.backup.object_repairer import repair_from
from quorumlog.backup.pruner import prune
from quorumlog.backup.target import open_target
from quorumlog.client import DataDamaged, InvalidRequest, OffsetOutOfRange, OffsetRange, RecordLost
from quorumlog.client.aio import connection_of
from quorumlog.node.tiering import sweeper
from quorumlog.storage.format.keyring import Keyring
from tests.support.backups import back_up, silent
from tests.support.keys import NEW, OLD, id_of, write_keys
from tests.support.waiting import UNIT_S, until


async def run_job(**job):
    outcome = await asyncio.to_thread(jobs._outcome_of, job)
    return outcome.get("result") or outcome["error"]


async def restore(source, log, **options):
    job = {"id": "", "directory": str(log.path), "node_id": "n1", "cluster": "", "keep_all": False}
    return await run_job(do="restore", target=str(source), **job | options)


@pytest.fixture
async def three(tiered):
    """A topic of one partition, with at least three objects."""
    await tiered.begin(partitions=1, count=60)
    for _ in range(2):
        await tiered.send(60)
        await tiered.uploaded()
    return tiered


async def lose_second(tiered):
    tiered.lose(tiered.key_of(1))
    await tiered.restart()  # empties the cache
    connection = connection_of(tiered.log)
    connection.options = replace(connection.options, request_timeout_ms=int(2000 * UNIT_S))
    (lost,) = (await tiered.log.describe_tiering()).lost
    (offsets,) = lost.ranges
    return lost, range(offsets.first, offsets.end)


async def test_a_lost_object_is_refilled_from_a_backup_without_redacted_records(three, tmp_path, monkeypatch):
    monkeypatch.setattr(maker, "FILE_BYTES", 50_000)
    target = open_target(str(tmp_path / "backups"))
    old = await back_up(three.log, target)
    offset = (
        three.group.log.archive.files_of(old.topics[0].topic_id).summaries[three.archived.files[0]].ends[0]
    )
    await three.log.redact("events", 0, offset)
    await until(lambda: not three.group.machine.redactions.topics and len(three.archived.remote) >= 3)
    await until(lambda: three.archived.files[1] in three.archived.remote)
    new = await back_up(three.log, target)
    lost, offsets = await lose_second(three)
    assert offset in offsets
    with pytest.raises(DataDamaged, match=f"events/0: offsets {offsets[0]} to {offsets[-1]}"):
        await three.read()
    with pytest.raises(InvalidRequest, match="no source has"):
        await three.log.repair_object(lost.name)
    refused = await repair_from(three.log, old, target, accepts_loss=False)
    assert (refused.objects, len(refused.problems)) == (0, 1)
    repaired = await repair_from(three.log, new, target, accepts_loss=False)
    assert (repaired.objects, repaired.gaps, repaired.problems) == (1, [], [])
    assert await three.read() == three.expected(without={offset})
    await until(lambda: not three.alarms and three.archived.files[1] in three.archived.remote)
    assert not three.keys("refill")
    with pytest.raises(InvalidRequest, match="is intact"):
        await three.log.repair_object(three.key_of(0).removeprefix("tiered/"), accept_loss=True)


async def check_gap(tiered, offsets):
    seen, gaps = [], []
    async with tiered.log.consumer("events", end="latest") as consumer:
        with pytest.raises(OffsetOutOfRange) as raised:  # noqa: PT012 - the records before it are checked
            async for each in consumer:
                seen.append(each.offset)
    assert (seen, raised.value.is_lost, raised.value.earliest) == (
        [*range(offsets.start)],
        True,
        offsets.stop,
    )
    if seen:
        page = await tiered.log.read_many("events", 0, offsets.stop + 1)
        assert ([each.offset for each in page], page.next_offset) == (seen, offsets.start)
    with pytest.raises(RecordLost):
        await tiered.log.read_many("events", offsets.start, 1)
    with pytest.raises(RecordLost) as lost:
        await tiered.log.read("events", offsets.stop - 1)
    assert (await tiered.log.read("events", lost.value.earliest)).offset == offsets.stop
    scan = await tiered.log.scan("events")
    with pytest.raises(OffsetOutOfRange):
        await scan.to_table()
    async with tiered.log.consumer("events", group="g", on_gap=lambda _, *gap: gaps.append(gap)) as consumer:
        seen = [(await consumer.getone()).offset for _ in range(offsets.start + 1)]
    assert (seen[-1], gaps) == (offsets.stop, [(offsets.start, offsets.stop)])


async def test_readers_and_backups_are_told_of_a_gap(three, tmp_path):
    target = open_target(str(tmp_path / "backups"))
    whole = await back_up(three.log, target)
    lost, offsets = await lose_second(three)
    partial = await maker.BackupMaker(jobs.ClusterReader(three.log), target, 0, print, is_full=True).make()
    prune(target, keep_last=1, keep_within=dt.timedelta())
    assert backup_ids(target) == [whole.id, partial.id]
    gaps = await three.log.repair_object(lost.name, accept_loss=True)
    assert gaps == (OffsetRange("events", 0, offsets.start, offsets.stop),)
    await three.restart()
    await check_gap(three, offsets)
    with pytest.raises(OffsetOutOfRange):
        await three.read(reverse=True)
    with pytest.raises(OffsetOutOfRange):
        async with three.log.table("events") as table:
            await table.get(b"key")
    await restore(tmp_path / "backups", restored := three.other(tmp_path / "restored"), bucket="none")
    async with restored.running():
        await check_gap(restored, offsets)
        assert not (await restored.log.describe_topic("events")).local_retention_bytes
    assert (await three.log.describe_tiering()).gaps == gaps
    await three.log.trim_topic("events", offsets.stop)
    assert not (await three.log.describe_tiering()).gaps


@pytest.mark.parametrize("lost_count", [1, None], ids=["last object", "all objects"])
async def test_the_bucket_restores_a_gap_at_the_end_of_a_partition(three, tmp_path, lost_count):
    for number in range(len(three.archived.remote))[::-1][:lost_count]:
        three.lose(three.key_of(number))
    await three.restart()
    for lost in (await three.log.describe_tiering()).lost:
        await three.log.repair_object(lost.name, accept_loss=True)
    (gap,) = (await three.log.describe_tiering()).gaps
    await three.log.close()
    found = await restore(three.url, restored := three.other(tmp_path / "restored"), bucket="none")
    assert [(each["first"], each["end"]) for each in found["missing"]] == [(gap.first, gap.end)]
    async with restored.running():
        assert (await restored.log.producer().send("events", b"new")).offset >= gap.end
        await check_gap(restored, range(gap.first, gap.end))
        await back_up(restored.log, open_target(str(tmp_path / "backups")))


@pytest.mark.parametrize("is_tiered", [False, True])
async def test_the_bucket_alone_restores_the_uploaded_records(tiered, tmp_path, monkeypatch, is_tiered):
    tiered.settings = {"encryption.key_file": write_keys(tmp_path / "keys", OLD)}
    await tiered.restart()
    await tiered.begin(local_retention_bytes=20_000, retention="30d")
    await tiered.trim(1)
    monkeypatch.setattr(sweeper, "DELAY_S", 3600)
    tiered.log._node.services.cleaner._term._busy = frozenset([0])  # the redaction stays pending
    await tiered.log.redact("events", 1, 3)
    await tiered.log.close()
    objects, restored = tiered.keys(""), tiered.other(tmp_path / "restored")
    found = await restore(tiered.url, restored, tiered=is_tiered)
    ends = {each["partition"]: each["first"] for each in found["not_uploaded"]}
    assert (found["missing"], len(ends), min(ends.values()) > 20) == ([], 2, True)
    monkeypatch.setattr(sweeper, "DELAY_S", 0.2)
    async with restored.running(**tiered.settings):
        expected = {x: value for x, value in tiered.expected(2, without={7}).items() if x // 2 < ends[x % 2]}
        assert await restored.read() == expected
        assert (await restored.log.describe_topic("events")).retention_ms == 30 * 86_400_000
        await restored.log.adopt_objects()
        await restored.redacted()
        assert await restored.read() == expected
    assert objects <= tiered.keys("")
    again = await restore(tiered.url, tiered.other(tmp_path / "again"))
    assert again.startswith("several histories")


async def test_a_restore_from_the_bucket_reports_a_corrupt_object(three, tmp_path):
    key, client = three.key_of(1), three.seaweed.client
    content = client.get_object(Bucket=three.bucket, Key=key)["Body"].read()
    client.put_object(Bucket=three.bucket, Key=key, Body=content.replace(b"<r", b"<R"))
    await three.custody.keeper.sync()
    (gap,) = (await restore(three.url, restored := three.other(tmp_path / "new"), bucket="none"))["missing"]
    async with restored.running():
        await check_gap(restored, range(gap["first"], gap["end"]))


async def test_a_restore_uploads_the_history_to_another_bucket(three, tmp_path, monkeypatch):
    monkeypatch.setattr(maker, "FILE_BYTES", 32 << 10)  # just below the size that is uploaded
    await back_up(three.log, open_target(str(tmp_path / "backups")))
    restored = three.other(tmp_path / "restored")
    assert "expected s3://" in await restore(tmp_path / "backups", restored, bucket="/data")
    restored.bucket, objects = three.seaweed.new_bucket(), three.keys()
    await restore(tmp_path / "backups", restored, bucket=f"s3://{restored.bucket}")
    async with restored.running():
        await restored.uploaded()
        assert await restored.read() == three.expected()
    assert (three.keys(), len(restored.keys()) > 10) == (objects, True)


async def test_a_reset_keeps_the_remote_records_in_the_bucket(tiered, tmp_path):
    await tiered.begin()
    await tiered.trim(1)
    tiered.log._node.services.cleaner._term._busy = frozenset([0])  # the redaction stays pending
    await tiered.log.redact("events", 1, 3)
    await tiered.log.close()
    new, tiered.relay.fault = tiered.other(tmp_path / "new"), "denied"
    job = {"target": str(tmp_path / "temporary"), "directory": str(tiered.path), "to": str(new.path)}
    assert (await run_job(do="reset", **job))["topics"]
    assert not new.is_local(b"<record 2>")
    tiered.relay.fault = None
    async with new.running():
        assert await new.read() == new.expected(2, without={7})
        await new.send(60)
        await new.log.adopt_objects()
        await new.redacted()
        assert not new.is_stored(b"<record 7>")
        assert await new.read() == new.expected(2, without={7})


async def delayed_jobs(tiered):
    return sorted(each.record.value for each in await tiered.log.peek_group("q", "delayed"))


@pytest.fixture
async def spared(tiered, tmp_path):
    """An encrypted topic with two delayed jobs in remote files, which a trim has passed."""
    tiered.settings = {"encryption.key_file": write_keys(tmp_path / "keys", OLD, NEW)}
    await tiered.restart()
    await tiered.begin(partitions=1, count=60)
    async with tiered.log.queue("events", group="q") as queue:
        await queue.next_job()
    for value in b"first", b"second":
        await tiered.log.queue("events", group="q").send(value, delay="1h")
        await tiered.send(60)
    await tiered.uploaded()
    await tiered.log.trim_topic("events", "latest", waiting_jobs="keep")
    await tiered.without_grace()
    await tiered.sweeps()
    return tiered


async def test_spared_jobs_in_remote_files_survive_a_key_rotation(spared, tmp_path):
    old = set(spared.versions())
    await spared.log.use_key(id_of(NEW), rewrite=True)
    await spared.redacted()
    assert old.isdisjoint(spared.versions())
    await spared.restart(**{"encryption.key_file": write_keys(tmp_path / "new", NEW)})
    assert await delayed_jobs(spared) == [b"first", b"second"]
    assert spared.archived.size_bytes < 4000


@pytest.mark.parametrize("source", ["directory", "reset"])
async def test_spared_jobs_in_remote_files_are_restored_from_a_stopped_node(spared, tmp_path, source):
    await spared.log.close()
    new, backups = spared.other(tmp_path / "new"), tmp_path / "backups"
    if source == "reset":
        await run_job(do="reset", target=str(backups), directory=str(spared.path), to=str(new.path))
    else:
        with read_directory(spared.path, Keyring.from_text((tmp_path / "keys").read_text())) as stopped:
            await maker.BackupMaker(stopped, open_target(str(backups)), 0, silent).make()
        await restore(backups, new, bucket="none")
    async with new.running(**spared.settings):
        assert (await delayed_jobs(new), await new.read()) == ([b"first", b"second"], {})


async def test_a_group_passes_a_gap_at_the_end_of_a_partition(tiered):
    await tiered.log.set_setting("tiering.bucket", tiered.url)
    await tiered.log.create_topic("events", 2, local_retention_bytes=1)
    async with tiered.log.producer() as producer:
        await producer.send_many("events", [b"lost"] * 3, partition=1)
    tiered.partitions = 1
    await tiered.send(60)
    await tiered.uploaded()
    tiered.lose(tiered.key_of(0))
    (lost,) = (await tiered.log.describe_tiering()).lost
    await tiered.log.repair_object(lost.name, accept_loss=True)
    gaps = []
    async with tiered.log.consumer("events", group="g") as consumer:

        async def has_no_lag():
            try:
                await consumer.getmany(20)
            except RecordLost as error:
                gaps.extend(partition for (_, partition), _, _ in error.gaps)
            await consumer.commit()
            return not (await tiered.log.describe_group("g")).lag

        await until(has_no_lag, units=20)
    assert gaps.count(1) == 1
