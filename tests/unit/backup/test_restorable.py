"""A backup that succeeds can be restored, whatever happens to the cluster or the target around it."""

import asyncio
import json
import os
import random
import stat
import time
from contextlib import suppress
from dataclasses import asdict

import pytest

import quorumlog
from quorumlog.backup import cluster_reader, lock, maker
from quorumlog.backup.catalogue import all_backups, backup_ids, find_backup, index_name
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.index import Backup, BackupError
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import DirectoryTarget, open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import ProducerRecord
from quorumlog.node.raft_group import backup_leases
from tests.support.backups import During, back_up, content, fill, log, restored, silent, target
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.waiting import eventually, stays

__all__ = ["log", "target"]


@pytest.fixture(autouse=True)
def _every_file_is_reused(monkeypatch):
    monkeypatch.setattr(maker, "SMALL_BYTES", 0)


class Overtaken(ClusterReader):
    """The first `times` attempts lose the next three records of partition 1 before they read it."""

    def __init__(self, log, times):
        super().__init__(log)
        self._times = times

    async def batches(self, topic, partition, offset, end):
        if partition == 1 and self._times:
            self._times -= 1
            await self._client.trim_topic(topic.name, offset + 3, partition=1)
            await fill(self._client, topic.name, 8)
        async for batch in super().batches(topic, partition, offset, end):
            yield batch


async def test_records_that_expire_during_a_backup_leave_no_hole(log, target):
    await fill(log, "orders", 10)
    warnings = []
    backup = await BackupMaker(Overtaken(log, 1), target, 0, silent, warn=warnings.append).make()
    assert warnings == ["orders: records were deleted during the backup: retrying with a newer snapshot"]
    async with quorumlog.open_async(f"backup:{target._path}") as copy:
        assert (await copy.describe_topic("orders")).records == 15
        assert await content(copy) == await content(log)
    check(backup, target, silent)


async def test_a_backup_holds_and_renews_a_lease_until_it_ends(log, target, monkeypatch):
    monkeypatch.setattr(cluster_reader, "RENEW_S", 0.05)
    leases = log._node._parts.raft_group.backup_leases

    async def lose_it():
        assert leases.is_held
        leases.release(reader._lease_id)
        await asyncio.to_thread(eventually, lambda: leases._expiry_s, "the lease is renewed")

    await fill(log, "orders", 4)
    reader = During(log, lose_it)
    await BackupMaker(reader, target, 0, silent).make()
    assert not leases.is_held


async def test_a_backup_without_a_lease_says_why_it_moves_on(log, target, monkeypatch):
    monkeypatch.setattr(backup_leases, "HOLD_S_MAX", 0)
    await fill(log, "orders", 10)
    warnings = []
    await BackupMaker(Overtaken(log, 1), target, 0, silent, warn=warnings.append).make()
    assert ["the leader did not postpone retention" in each for each in warnings] == [True]


@pytest.mark.slow
@pytest.mark.parametrize("cleanup", ["delete", "compact"])
async def test_redactions_do_not_keep_a_backup_from_ending(log, target, cleanup):
    await log.create_topic("orders", 2, cleanup=cleanup)
    await fill(log, "orders", 10)
    expected, offsets = await content(log), iter(range(2, 5))
    del expected["orders", 1, 2]
    redactions = log._node._parts.raft_group.machine.redactions

    async def redact():
        await log.redact("orders", 1, next(offsets))
        await asyncio.to_thread(eventually, lambda: not redactions.topics, "the topic is rewritten")

    backup = await BackupMaker(During(log, redact), target, 0, silent).make()
    assert await restored(target, backup) == expected


@pytest.mark.slow
@pytest.mark.parametrize("is_leased", [True, False])
async def test_a_compaction_takes_no_record_from_a_backup(log, target, monkeypatch, is_leased):
    """It waits for the lease. Without one, the backup moves to a state that has the newer records."""
    monkeypatch.setattr(backup_leases, "HOLD_S_MAX", 3600 * is_leased)
    machine, warnings = log._node._parts.raft_group.machine, []
    await log.create_topic("orders", 2, cleanup="compact")
    await fill(log, "orders", 10)
    expected = await content(log)

    async def replace_all_keys():
        if not warnings:
            await fill(log, "orders", 42)
            await log.alter_topic("orders", config={"max_compaction_lag_ms": 1})
            topic = machine.topics.named("orders")
            if is_leased:
                await asyncio.to_thread(stays, lambda: not topic.compacted_at, "it is not compacted", 4)
            else:
                await asyncio.to_thread(eventually, lambda: topic.compacted_at, "it is compacted")
                await log.alter_topic("orders", cleanup="delete")

    backup = await BackupMaker(During(log, replace_all_keys), target, 0, silent, warn=warnings.append).make()
    assert len(warnings) == (not is_leased)
    assert await restored(target, backup) == (expected if is_leased else await content(log))


@pytest.mark.parametrize("is_incremental", [False, True])
async def test_a_trimmed_record_is_in_no_new_backup(log, target, is_incremental):
    await log.create_topic("orders")
    async with log.producer() as producer:
        await producer.send_many("orders", [b"SECRET", b"kept"])
    if is_incremental:
        await back_up(log, target)
    await log.trim_topic("orders", 1)
    backup = await back_up(log, target)
    assert not [file for file in backup.files if b"SECRET" in target.read(file.name)]
    assert await restored(target, backup) == await content(log)


async def test_only_files_with_newly_trimmed_records_are_copied_again(log, target, monkeypatch):
    monkeypatch.setattr(maker, "FILE_BYTES", 1)
    await fill(log, "orders", 12)
    first = await back_up(log, target)
    await log.trim_topic("orders", 2, partition=1)
    second = await back_up(log, target)
    await fill(log, "other", 0)
    assert (await back_up(log, target)).topics[0] == second.topics[0]
    assert set(second.topics[0].files) < set(first.topics[0].files)
    assert await restored(target, second) == await content(log)


@pytest.mark.parametrize("seed", range(3))
async def test_backups_that_build_on_each_other_restore(log, target, monkeypatch, seed):
    dice = random.Random(seed)
    monkeypatch.setattr(maker, "FILE_BYTES", 200)
    await log.create_topic("orders", 2)
    for step in range(6):
        if step == 3:
            await log.add_partitions("orders", 3)
        ends = await log.end_offsets("orders")
        async with log.producer() as producer:
            for partition in dice.choices(list(ends), k=dice.randrange(6)):
                await producer.send_records(
                    "orders", [ProducerRecord(os.urandom(30), partition=partition)] * 3
                )
        partition = dice.choice(list(ends))
        await log.trim_topic("orders", dice.randint(0, ends[partition]), partition=partition)
        backup = await back_up(log, target)
        expected = await content(log)
        for file in dice.sample(backup.files, 1) * (step < 5):
            target.delete(file.name)
    assert await restored(target, backup) == expected


async def test_the_index_is_written_once_however_many_topics_there_are(log, tmp_path):
    class Counting(DirectoryTarget):
        def write(self, name, content):
            written.append(name)
            super().write(name, content)

    written = []
    for number in range(5):
        await fill(log, f"t{number}", 1)
    backup = await back_up(log, Counting(tmp_path / "backups"))
    assert [name for name in written if name.endswith(".json")] == [index_name(backup.id)]


async def test_a_backup_and_the_restore_of_a_topic_need_no_temporary_directory(
    log, target, tmp_path, monkeypatch
):
    await fill(log, "orders", 4)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    monkeypatch.setattr(maker, "FILE_BYTES", 1)
    backup = await back_up(log, target)
    assert await TopicRestorer(log, silent).restore(backup, target, "orders", "again", resumes=False) == 4


async def test_backups_that_begin_in_the_same_millisecond_do_not_collide(log, target, monkeypatch):
    id_at, clashes = lock.id_at, [lock.id_at(time.time())] * 3
    monkeypatch.setattr(
        lock, "id_at", lambda at_s: clashes.pop() if clashes and at_s > time.time() - 9 else id_at(at_s)
    )
    monkeypatch.setattr(maker, "WAIT_S", 0.05)
    await fill(log, "orders", 10)
    made = await asyncio.gather(*(back_up(log, target) for _ in range(3)))
    assert backup_ids(target) == sorted(each.id for each in made)
    for each in made:
        check(each, target, silent)


async def test_a_backup_that_never_catches_up_with_retention_fails(log, target, monkeypatch):
    monkeypatch.setattr(maker, "ATTEMPTS", 2)
    await fill(log, "orders", 10)
    with pytest.raises(BackupError, match="orders: retention deletes records faster"):
        await BackupMaker(Overtaken(log, 2), target, 0, silent).make()
    assert all_backups(target) == []


@pytest.mark.parametrize(("number", "how"), [(0, "flipped"), (1, "flipped"), (2, "removed")])
async def test_a_damaged_file_is_copied_again(log, target, monkeypatch, number, how):
    monkeypatch.setattr(maker, "TURNS", 1)
    for _ in range(2):
        await fill(log, "orders", 4)
        earlier = await back_up(log, target)
    path = target._path / earlier.files[number].name
    good = path.read_bytes()
    path.unlink() if how == "removed" else path.write_bytes(good[:-1] + bytes([good[-1] ^ 1]))
    backup = await back_up(log, target)
    check(backup, target, silent)
    assert await restored(target, backup) == await content(log)


async def test_a_full_backup_reuses_nothing(log, target):
    await fill(log, "orders", 4)
    first = await back_up(log, target)
    await fill(log, "orders", 4)
    full = await BackupMaker(ClusterReader(log), target, 0, silent, is_full=True).make()
    assert not set(first.files) & set(full.files)
    assert await restored(target, full) == await content(log)


@pytest.mark.parametrize(("starts", "kept"), [((2, 2), 2), ((4, 1), 2), ((6, 4), 1), ((6, 6), 0)])
@pytest.mark.slow
async def test_files_of_trimmed_records_are_left_out(log, target, starts, kept):
    for _ in range(3):
        await fill(log, "orders", 4)
        await back_up(log, target)
    for partition, start in enumerate(starts):
        await log.trim_topic("orders", start, partition=partition)
    backup = await back_up(log, target)
    assert len(backup.topics[0].files) == kept
    assert await restored(target, backup) == await content(log)


async def test_a_backup_does_not_build_on_one_with_a_later_state(log, target):
    class Slow(ClusterReader):
        async def state(self):
            found = await super().state()
            if not backup_ids(target):
                await fill(log, "orders", 4)
                await back_up(log, target)
            return found

    await fill(log, "orders", 4)
    expected = await content(log)
    backup = await BackupMaker(Slow(log), target, 0, silent).make()
    assert not set(backup.files) & set(all_backups(target)[1].files)
    assert await restored(target, backup) == expected


async def test_no_flipped_bit_changes_what_an_index_says(log, target):
    await fill(log, "orders", 4)
    backup = await back_up(log, target)
    good = backup.to_json()
    for bit in range(8 * len(good)):
        flipped = bytearray(good)
        flipped[bit // 8] ^= 1 << bit % 8
        with suppress(BackupError):
            assert Backup.from_json(bytes(flipped)) == backup


async def test_an_index_without_a_checksum_cannot_hide_records(log, target):
    await fill(log, "orders", 4)
    backup = await back_up(log, target)
    fields = {**asdict(backup), "format": 1}
    fields["topics"][0]["files"][0]["starts"] = [1, 1]
    target.write(index_name(backup.id), json.dumps(fields).encode())
    assert await restored(target, backup) == await content(log)
    fields["topics"][0]["topic_id"] += 1
    target.write(index_name(backup.id), json.dumps(fields).encode())
    with pytest.raises(BackupError, match="topics that its snapshot lacks"):
        check(find_backup(target, ""), target, silent)


async def test_a_corrupt_index_or_a_stray_file_blocks_no_other_backup(log, target):
    await fill(log, "orders", 4)
    good = await back_up(log, target)
    for name in (".DS_Store", "notes.json", "29990101T000000000Z.json"):
        target.write(f"backups/{name}", b"")
    warnings = []
    assert all_backups(target, warnings.append) == [good]
    assert [each.partition(":")[0] for each in warnings] == ["backups/29990101T000000000Z.json"]
    assert find_backup(target, good.id) == good
    with pytest.raises(BackupError, match=f"pass --id {good.id}"):
        find_backup(target, "")
    check(await back_up(log, target), target, silent)


async def test_a_power_cut_leaves_a_whole_backup_or_none(log, tmp_path):
    await fill(log, "orders", 4)
    is_done, step = False, 0
    while not is_done:
        disk, dice, step = SimulatedDisk(), random.Random(step), step + 1
        disk.kill_at(step, dice)
        with suppress(PowerCut):
            is_done = bool(await back_up(log, DirectoryTarget(tmp_path, disk)))
        for _ in range(5):
            after = DirectoryTarget(tmp_path, disk.after_power_loss(dice))
            if is_done or backup_ids(after):
                check(find_backup(after, ""), after, silent)
    assert step > 10


async def test_a_file_that_cannot_be_written_fails_the_backup(log, tmp_path):
    class Full(DirectoryTarget):
        def write(self, name, content):
            if name.endswith(".data"):
                raise OSError("no space")
            super().write(name, content)

    await fill(log, "orders", 4)
    with pytest.raises(OSError, match="no space"):
        await back_up(log, Full(tmp_path / "backups"))
    assert backup_ids(Full(tmp_path / "backups")) == []


async def test_only_the_owner_can_read_a_backup(log, target):
    await fill(log, "orders", 4)
    await back_up(log, target)
    assert {stat.S_IMODE(path.stat().st_mode) for path in target._path.rglob("*")} == {0o600, 0o700}


@pytest.mark.parametrize("place", ["gs://bucket/orders", "s3a://bucket", "S3://bucket", "file:///backups"])
def test_another_kind_of_address_is_not_taken_for_a_directory(place):
    with pytest.raises(BackupError, match="expected a directory or s3://"):
        open_target(place)
