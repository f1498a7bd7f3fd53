"""Records move to the object store, stay readable, and leave it again."""

import shutil
import time
from contextlib import AsyncExitStack

import pytest

import quorumlog
from quorumlog.backup import maker
from quorumlog.backup.directory_reader import read_directory
from quorumlog.backup.index import BackupError
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import InvalidRequest, Unsupported
from quorumlog.node.cleaner import transfers
from quorumlog.node.cleaner.rewriter import Rewriter
from quorumlog.node.tiering import sweeper
from tests.support.backups import back_up, silent
from tests.support.keys import NEW, OLD, id_of, write_keys
from tests.support.tiered import Tiered
from tests.support.waiting import until

both_buckets = pytest.mark.parametrize("tiered", ["plain", "versioned"], indirect=True)


async def test_old_records_leave_the_disk_and_stay_readable(tiered):
    await tiered.begin()
    await until(lambda: not tiered.is_local(b"<record 0>"))
    assert await tiered.read() == tiered.expected()
    await tiered.log.close()
    await tiered.open()
    assert await tiered.read() == tiered.expected()
    compared = await tiered.log.compare_replicas()
    assert (compared.equal, compared.remote_files > 0, tiered.alarms) == (True, True, "")


@pytest.mark.long(reason="it deletes nothing")
async def test_a_queue_delivers_remote_jobs(tiered):
    await tiered.begin(partitions=1)
    await tiered.log.redact("events", 0, 3)
    done = {}
    async with tiered.log.queue("events", group="work") as queue:
        async for job in queue:
            done[job.record.offset] = job.value
            await job.ack()
            if len(done) == tiered.count - 1:
                break
    assert done == tiered.expected(without={3})


@pytest.mark.long(reason="it deletes nothing")
async def test_records_within_the_local_retention_stay_local(tiered):
    tiered.partitions = 1
    await tiered.log.set_setting("tiering.bucket", tiered.url)
    await tiered.log.create_topic("events", local_retention="1h")
    await tiered.send(60)
    middle_ms = int(time.time() * 1000) + 1
    await until(lambda: time.time() * 1000 > middle_ms)
    await tiered.send(100)
    passes = tiered.log._node.services.cleaner.stats.passes
    await until(lambda: tiered.log._node.services.cleaner.stats.passes > passes + 3)
    assert not tiered.group.machine.archives.topics
    await tiered.log.alter_topic("events", local_retention="1ms")
    await tiered.uploaded()
    assert await tiered.log.offsets_for_time("events", middle_ms) == {0: 60}


@pytest.mark.long(reason="it deletes nothing")
async def test_topics_that_share_the_log_stay_local(tiered):
    await tiered.log.create_topic("kept")
    async with tiered.log.producer() as producer:
        for _ in range(10):
            await producer.send("kept", b"KEPT" * 10_000)
    await tiered.begin()
    await tiered.without_grace()
    await tiered.log.delete_topic("events")
    await until(lambda: not tiered.versions())
    async with tiered.log.consumer("kept", end="latest") as consumer:
        assert [each.value async for each in consumer] == [b"KEPT" * 10_000] * 10


@both_buckets
@pytest.mark.sample(2, reason="its cases differ only in the bucket's versioning")
async def test_retention_deletes_objects_without_reading_them(tiered):
    await tiered.begin()
    objects, versions = tiered.keys(), set(tiered.versions())
    await tiered.log.alter_topic("events", retention="1ms")
    await until(lambda: not tiered.archived.remote)
    await tiered.sweeps()
    status = await tiered.log.describe_tiering()
    assert (tiered.keys(), status.released_objects, status.listed_objects) == (objects, len(objects), 0)
    await tiered.log.set_setting("tiering.grace_period", "0s")
    await until(lambda: not tiered.keys())
    is_versioned = tiered.seaweed.client.get_bucket_versioning(Bucket=tiered.bucket).get("Status")
    assert (versions <= set(tiered.versions())) == bool(is_versioned)
    assert tiered.group.reader.store.downloaded_bytes == 0


@pytest.mark.long(reason="it counts requests")
async def test_a_trim_of_many_files_lists_the_topic_once(tiered, monkeypatch):
    monkeypatch.setattr(transfers, "STEP_BYTES", 70_000)
    await tiered.begin(partitions=1)
    await tiered.without_grace()
    await tiered.sweeps()
    assert len(tiered.archived.remote) > 3
    tiered.relay.requests.clear()
    await tiered.log.trim_topic("events", tiered.count - 1)
    await until(lambda: not tiered.versions())
    topic_id = tiered.group.machine.topics.named("events").topic_id
    assert len([each for each in tiered.relay.requests if f"%2F{topic_id}%2F" in each]) in (1, 2)


@both_buckets
async def test_a_redaction_ends_when_no_version_has_the_record(tiered):
    await tiered.begin()
    assert await tiered.read() == tiered.expected()
    for key, _ in tiered.versions():  # as a retried upload leaves it
        content = tiered.seaweed.client.get_object(Bucket=tiered.bucket, Key=key)["Body"].read()
        tiered.seaweed.client.put_object(Bucket=tiered.bucket, Key=key, Body=content)
    await tiered.log.redact("events", 1, 3)
    assert await tiered.read() == tiered.expected(without={7})
    await tiered.redacted()
    assert not tiered.is_stored(b"<record 7>")
    await until(lambda: not tiered.is_local(b"<record 5>"))
    assert await tiered.read() == tiered.expected(without={7})


async def test_a_redaction_waits_and_says_why_while_the_bucket_forbids_deleting(tiered):
    await tiered.begin()
    tiered.relay.fault, tiered.relay.methods = "denied", (b"DELETE",)
    await tiered.log.redact("events", 1, 3)
    await until(lambda: "TIERING_FAILED cannot delete obsolete objects" in tiered.alarms)
    assert "AccessDenied" in tiered.alarms
    assert (tiered.group.machine.redactions.count, tiered.is_stored(b"<record 7>")) == (1, True)
    tiered.relay.fault = None
    await until(lambda: not (tiered.group.machine.redactions.topics or tiered.alarms))
    assert not tiered.is_stored(b"<record 7>")


async def test_a_key_rotation_rewrites_remote_files_a_few_at_a_time(tiered, tmp_path, monkeypatch):
    monkeypatch.setattr(transfers, "STEP_BYTES", 150_000)
    await tiered.log.close()
    await tiered.open(**{"encryption.key_file": write_keys(tmp_path / "keys", OLD, NEW)})
    await tiered.begin()
    assert not tiered.is_stored(b"<record 0>")
    old = set(tiered.versions())
    await tiered.log.use_key(id_of(NEW), rewrite=True)
    await tiered.redacted()
    assert old.isdisjoint(tiered.versions())
    await tiered.uploaded()
    await tiered.log.close()
    await tiered.open(**{"encryption.key_file": write_keys(tmp_path / "new", NEW)})
    assert await tiered.read() == tiered.expected()


@pytest.mark.parametrize("step", ["_copy_to_majority", "_publish"])
async def test_an_object_is_deleted_with_a_topic_that_is_deleted_during_its_upload(tiered, monkeypatch, step):
    real, uploaded = getattr(Rewriter, step), []

    async def then_delete(rewriter, written, *arguments):
        result = await real(rewriter, written, *arguments)
        if any(each.uploaded for _, results in written for each in results):
            uploaded.extend(tiered.versions())
            await tiered.log.delete_topic("events")
        return result

    await tiered.log.set_setting("tiering.bucket", tiered.url)
    await tiered.without_grace()
    await tiered.log.create_topic("events", 2)
    await tiered.send(60)
    await until(lambda: tiered.custody and tiered.custody._audit_at_s > time.monotonic() + 60)
    monkeypatch.setattr(Rewriter, step, then_delete)
    await tiered.log.alter_topic("events", local_retention_bytes=20_000)
    await until(lambda: uploaded and not tiered.versions())


async def test_turning_tiering_off_brings_the_files_back(tiered):
    await tiered.begin()
    with pytest.raises(InvalidRequest, match="topic events uses s3://"):
        await tiered.log.set_setting("tiering.bucket", "none")
    await tiered.log.alter_topic(
        "events", local_retention_bytes=0, cleanup="compact", max_compaction_lag="1ms"
    )
    await until(lambda: not tiered.archived.remote)
    await tiered.log.purge_objects()
    assert not tiered.versions()
    await tiered.log.set_setting("tiering.bucket", "none")
    tiered.relay.fault = "down"
    assert await tiered.read() == tiered.expected()
    await until(lambda: tiered.archived.before is not None)


async def test_the_bucket_stays_until_redacted_records_are_erased_from_it(tiered, monkeypatch):
    await tiered.begin()
    monkeypatch.setattr(sweeper, "DELAY_S", 3600)
    await tiered.log.redact("events", 1, 3)
    await tiered.log.delete_topic("events")
    with pytest.raises(InvalidRequest, match="still being deleted"):
        await tiered.log.set_setting("tiering.bucket", "none")


async def test_backups_hold_remote_records_and_a_restored_log_leaves_the_objects_alone(tiered, tmp_path):
    await tiered.begin()
    target = open_target(str(tmp_path / "backups"))
    online = await back_up(tiered.log, target)
    await tiered.log.close()
    with read_directory(tiered.path) as stopped:
        offline = await BackupMaker(stopped, target, 0, silent).make()
    await tiered.open()
    own = set(tiered.versions())
    for backup in (online, offline):
        copy = Tiered(tmp_path / backup.id, tiered.seaweed, tiered.bucket, tiered.relay)
        copy.partitions, copy.count = tiered.partitions, tiered.count
        restore(backup, target, copy.path, "n1", backup.cluster, silent)
        await copy.open()
        try:
            assert await copy.read() == tiered.expected()
            await copy.log.compare_replicas()
            await copy.send(60)
            await until(lambda: copy.archived.remote)  # noqa: B023 - awaited here
            await copy.without_grace()
            await copy.log.delete_topic("events")
            folder = copy.group.machine.birth_id.hex()
            await until(lambda: not any(folder in key for key, _ in tiered.versions()))  # noqa: B023
        finally:
            await copy.log.close()
    assert own <= set(tiered.versions())
    assert await tiered.read() == tiered.expected()
    async with quorumlog.open_async(tmp_path / "without-bucket") as log:
        await TopicRestorer(log, silent).restore(online, target, "events", "events", resumes=False)
        assert await tiered.read(log) == tiered.expected()


@pytest.mark.long(reason="it guards disk space")
async def test_a_tiered_restore_needs_no_disk_for_the_history(tiered, tmp_path, monkeypatch):
    monkeypatch.setattr(maker, "FILE_BYTES", 50_000)
    await tiered.begin()
    target = open_target(str(tmp_path / "backups"))
    backup, own = await back_up(tiered.log, target), set(tiered.versions())
    copies = [Tiered(tmp_path / name, tiered.seaweed, tiered.bucket, tiered.relay) for name in "ab"]
    for copy in copies:
        copy.partitions, copy.count = tiered.partitions, tiered.count
        tiered.relay.requests.clear()
        restore(backup, target, copy.path, "n1", "new", silent, is_tiered=True)
        assert not copy.is_local(b"<record 0>")
    assert not [each for each in tiered.relay.requests if each.startswith("PUT")]
    restored, (first, second) = set(tiered.versions()) - own, copies
    async with AsyncExitStack() as opened:
        for copy in copies:
            await copy.open(cluster="new")
            opened.push_async_callback(copy.log.close)
            assert await copy.read() == tiered.expected()
            await copy.log.compare_replicas()
        await until(lambda: "a second cluster" in second.alarms)
        with pytest.raises(BackupError, match="already started from this backup"):
            restore(backup, target, tmp_path / "c", "n1", "new", silent, is_tiered=True)
        await first.log.redact("events", 1, 3)
        await until(lambda: "a second cluster uses the same objects" in first.alarms)
        assert await second.read() == tiered.expected()
        await second.log.close()
        await first.sweeps()
        await first.log.adopt_objects()
        await first.redacted()
        assert await first.read() == tiered.expected(without={7})
        await first.log.delete_topic("events")
        await first.log.purge_objects()
        await until(lambda: restored.isdisjoint(tiered.versions()))
    assert own <= set(tiered.versions())


async def test_an_embedded_copy_of_a_directory_deletes_no_object(tiered, tmp_path, monkeypatch):
    monkeypatch.setattr(sweeper, "DELAY_S", 0)
    await tiered.begin()
    await tiered.log.close()
    shutil.copytree(tiered.path, tmp_path / "copy")
    await tiered.open()
    async with quorumlog.open_async(tmp_path / "copy") as copy:
        assert await tiered.read(copy) == tiered.expected()
        await copy.delete_topic("events")
        stats = copy._node.services.cleaner.stats
        passes = stats.passes
        await until(lambda: stats.passes > passes + 20)
        assert copy._node.services.cleaner.custody is None
        with pytest.raises(Unsupported, match="embedded"):
            await copy.set_setting("tiering.bucket", tiered.url)
    assert await tiered.read() == tiered.expected()


async def test_settings_that_cannot_work_are_refused(tiered):
    log = tiered.log
    with pytest.raises(InvalidRequest, match="needs a bucket"):
        await log.create_topic("events", local_retention="1d")
    for url in ("", "/data", "s3://", "s3://key:SECRET@host/bucket", "https://host/b", "s3://bucket/a/../b"):
        with pytest.raises(InvalidRequest, match="expected s3://BUCKET") as refused:
            await log.set_setting("tiering.bucket", url)
        assert "SECRET" not in str(refused.value)
    tiered.relay.fault, tiered.relay.methods = "denied", (b"PUT",)
    with pytest.raises(InvalidRequest, match=f"the leader cannot use {tiered.url}.*AccessDenied"):
        await log.set_setting("tiering.bucket", tiered.url)
    tiered.relay.fault = None
    await log.set_setting("tiering.bucket", tiered.url + "/")
    assert {each.key: each.value for each in await log.settings()}["tiering.bucket"] == tiered.url
    assert not tiered.versions()
    with pytest.raises(InvalidRequest, match="compacted topic cannot be tiered"):
        await log.create_topic("events", cleanup="compact", local_retention="1d")
    await log.create_topic("events", local_retention="1d")
    with pytest.raises(InvalidRequest, match="compacted topic cannot be tiered"):
        await log.alter_topic("events", cleanup="compact")
