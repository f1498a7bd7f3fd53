"""Copies, rollbacks and restarts: who may delete an object, and when."""

import asyncio
import threading
import time

import pytest

from quorumlog.client import InvalidRequest
from quorumlog.node.cleaner import cleaner
from quorumlog.node.tiering import keeper, sweeper
from quorumlog.storage.tiering import manifest
from tests.support.waiting import UNIT_S, until

DISPUTE = "a second cluster uses the same objects"
WAITING = "a redaction waits until this cluster has adopted its objects"
RECLAIMS = {"log.reclaim_within": "1ms"}


async def test_a_copy_erases_nothing_while_the_original_is_down(tiered, tmp_path, caplog):
    await tiered.begin()
    copy, objects = await tiered.copy(tmp_path / "copy"), tiered.keys()
    async with copy.running(**RECLAIMS):
        await copy.log.redact("events", 1, 3)
        assert "waits until this cluster has adopted" in caplog.text
        await until(lambda: WAITING in copy.alarms)
        await copy.log.delete_topic("events")
        await copy.sweeps()
        with pytest.raises(InvalidRequest, match="tiering adopt"):
            await copy.log.purge_objects()
    await tiered.open()
    assert objects <= tiered.keys()
    assert await tiered.read() == tiered.expected()


@pytest.mark.parametrize("tiered", ["plain", "versioned"], indirect=True)
@pytest.mark.sample(2, reason="its cases differ only in the bucket's versioning")
async def test_two_running_clusters_delete_nothing_even_after_an_adoption(tiered, tmp_path, monkeypatch):
    await tiered.begin()
    copy, objects = await tiered.copy(tmp_path / "copy"), tiered.keys()
    monkeypatch.setattr(sweeper, "DELAY_S", 3 * UNIT_S)
    await tiered.open(**RECLAIMS)
    await tiered.log.adopt_objects()
    async with copy.running(**RECLAIMS):
        await until(lambda: DISPUTE in copy.alarms and DISPUTE in tiered.alarms)
        await copy.log.delete_topic("events")
        await copy.log.adopt_objects()
        await copy.sweeps()
        assert (await copy.log.describe_tiering()).is_disputed
    assert tiered.keys() == objects
    await tiered.restart(**RECLAIMS)
    await tiered.log.adopt_objects()
    await tiered.log.delete_topic("events")
    await until(lambda: not (tiered.keys() or tiered.alarms))


async def test_a_manifest_that_is_replaced_before_it_is_read_is_a_sign(tiered, monkeypatch):
    await tiered.begin()
    read, other = manifest.read_manifest, manifest.new_name(tiered.group.machine.object_folder, 1)

    def read_late(bucket, name):
        if name == other:
            bucket.delete(name)
        return read(bucket, name)

    monkeypatch.setattr(manifest, "read_manifest", read_late)
    tiered.group.reader.store.bucket.write(other, b"of a running copy")
    await until(lambda: DISPUTE in tiered.alarms)


async def test_a_manifest_that_the_cluster_erases_during_a_listing_is_no_sign(tiered, monkeypatch):
    await tiered.begin()
    await tiered.restart()
    await tiered.sweeps()
    earlier = tiered.custody.keeper.earlier  # several if the stop came between a write and its cleanup
    assert earlier
    bucket = tiered.group.reader.store.bucket
    check, erase = keeper.check_bucket, type(bucket).erase

    async def check_slowly(*given, **options):
        names = await check(*given, **options)
        await asyncio.sleep(0.6)
        return names

    monkeypatch.setattr(keeper, "check_bucket", check_slowly)
    monkeypatch.setattr(type(bucket), "erase", lambda *given: time.sleep(0.3) or erase(*given))
    await tiered.log.adopt_objects()
    await until(lambda: not any(map(tiered.keys, earlier)))
    assert (await tiered.log.describe_tiering()).is_owner


@pytest.mark.parametrize("cause", ["failed cleaner", "changed bucket"])
async def test_a_late_manifest_of_the_same_leader_is_no_sign(tiered, monkeypatch, cause):
    await tiered.log.set_setting("tiering.bucket", tiered.url)
    await tiered.sweeps()
    bucket, first = tiered.group.reader.store.bucket, tiered.custody
    write, held, released, arrived = type(bucket).write, [], threading.Event(), threading.Event()

    def write_late(self, name, content):
        if held or not manifest.index_of(name):
            return write(self, name, content)
        held.append(name)
        released.wait(60 * UNIT_S)
        write(self, name, content)
        return arrived.set()

    monkeypatch.setattr(type(bucket), "write", write_late)
    await tiered.log.create_topic("other")
    await first.keeper.flush(tiered.group.machine.applied_index, 0.01)
    await until(lambda: held)
    if cause == "failed cleaner":
        next(each for each in asyncio.all_tasks() if each.get_name() == "quorumlog cleaner").cancel()
    else:
        await tiered.log.set_setting("tiering.bucket", "none", abandon_objects=True)  # the store hangs
        await until(lambda: tiered.custody is None)
        await tiered.log.set_setting("tiering.bucket", tiered.url)
    await until(lambda: tiered.custody is not first)
    await tiered.sweeps()
    released.set()
    await until(arrived.is_set)
    assert (await tiered.log.describe_tiering()).is_owner
    assert not tiered.keys(held[0])


async def test_a_restarted_cluster_remembers_its_releases_and_adopts_by_itself(tiered, monkeypatch):
    await tiered.begin()
    objects = tiered.keys()
    tiered.relay.fault = "down"  # the manifest does not learn of the deletion
    await tiered.log.delete_topic("events")
    await tiered.log.close()
    tiered.relay.fault = None
    read = manifest.read_manifest
    monkeypatch.setattr(cleaner, "MANIFEST_S", 0.3)  # the store is slower than the cleaner's wait for it
    monkeypatch.setattr(manifest, "read_manifest", lambda *given: time.sleep(1) or read(*given))
    for _ in range(2):
        async with tiered.running(**RECLAIMS):
            await tiered.sweeps()
            status = await tiered.log.describe_tiering()
            assert (status.is_owner, status.released_objects, tiered.alarms) == (False, len(objects), "")
    assert tiered.keys() == objects
    await tiered.open(**RECLAIMS, **{"tiering.grace_period": "1s"})
    await until(lambda: not tiered.keys() and len(tiered.keys("manifest-")) == 1)


async def test_a_rolled_back_cluster_finds_successors_and_keeps_newer_objects(tiered, tmp_path):
    await tiered.begin()
    snapshot, objects = await tiered.copy(tmp_path / "snapshot"), tiered.keys()
    async with tiered.running():
        await tiered.log.adopt_objects()
        await tiered.log.redact("events", 1, 3)
        tiered.slack = snapshot.slack = 8000
        await tiered.send(60)
        await tiered.uploaded()
        await tiered.redacted()
    newer = tiered.keys() - objects
    assert objects - tiered.keys()
    async with snapshot.running():
        await until(lambda: snapshot.custody and snapshot.custody.keeper.ownership)
        await until(lambda: all(snapshot.keys(f"{each:020}") for each in snapshot.archived.remote))
        assert await snapshot.read() == snapshot.expected(without={7})
        await snapshot.without_grace()
        await snapshot.send(150)
        await snapshot.uploaded()
        await snapshot.restart()
        await snapshot.sweeps()
        status = await snapshot.log.describe_tiering()
        assert (status.is_owner, status.lost, snapshot.alarms) == (True, (), "")
        assert newer <= tiered.keys()
        assert status.unlisted_objects >= len(newer)
        await snapshot.log.purge_objects()
        assert len(tiered.keys()) == len(snapshot.archived.remote)
        await until(lambda: len(tiered.keys("manifest-")) == 1)  # two exist while one replaces the other
        assert await snapshot.read() == snapshot.expected(without={7})


async def test_a_redaction_spares_released_objects_without_its_record(tiered):
    await tiered.begin(partitions=1)
    await tiered.send(60)
    await tiered.uploaded()
    first = tiered.key_of(0)
    await tiered.log.trim_topic("events", 121)
    await until(lambda: tiered.custody.keeper.ledger.released)
    for offset, is_kept in ((122, True), (0, False)):
        await tiered.log.redact("events", 0, offset)
        await tiered.redacted()
        assert (first in tiered.keys(".data"), tiered.is_stored(b"<record %d>" % offset)) == (is_kept, False)


async def test_a_node_uploads_nothing_to_an_outdated_or_emptied_bucket(tiered):
    await tiered.begin()
    old = tiered.keys("")
    await tiered.send(60)
    await tiered.uploaded()
    await tiered.log.close()
    for key in sorted(tiered.keys("") - old):
        tiered.lose(key)
    await tiered.open()
    await until(lambda: "does not see the cluster's bucket" in tiered.alarms)
    await tiered.send(60)
    await until(lambda: any(each.backlog_bytes for each in tiered.group.tiered_bytes.values()))
    with pytest.raises(InvalidRequest, match="adopt --emptied"):
        await tiered.log.adopt_objects()
    assert tiered.keys("") <= old
    await tiered.log.adopt_objects(emptied=True)
    await tiered.uploaded()
    assert (await tiered.log.describe_tiering()).lost
