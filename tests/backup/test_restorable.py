"""A backup that succeeds can be restored, whatever happens to the cluster or the target around it."""

import json
import random
import stat
from contextlib import suppress
from dataclasses import asdict

import pytest

import quorumlog
from quorumlog.backup import maker
from quorumlog.backup.catalogue import all_backups, backup_ids, find_backup, index_name
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.index import Backup, BackupError
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import DirectoryTarget, open_target
from tests.backup.test_backup import back_up, content, fill, log, silent, target
from tests.support.simulated_disk import PowerCut, SimulatedDisk

__all__ = ["log", "target"]


@pytest.fixture(autouse=True)
def _every_file_is_reused(monkeypatch):
    monkeypatch.setattr(maker, "SMALL_BYTES", 0)


async def restored(target, backup):
    async with quorumlog.open_async(f"backup:{target._path}@{backup.id}") as copy:
        return await content(copy)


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
    backup = await BackupMaker(Overtaken(log, 1), target, 0, silent).make()
    async with quorumlog.open_async(f"backup:{target._path}") as copy:
        assert (await copy.describe_topic("orders")).records == 15
        assert await content(copy) == await content(log)
    check(backup, target, silent)


async def test_a_backup_that_never_catches_up_with_retention_fails(log, target, monkeypatch):
    monkeypatch.setattr(maker, "ATTEMPTS", 2)
    await fill(log, "orders", 10)
    with pytest.raises(BackupError, match="orders: retention deletes records faster"):
        await BackupMaker(Overtaken(log, 2), target, 0, silent).make()
    assert all_backups(target) == []


@pytest.mark.parametrize(("number", "how"), [(0, "flipped"), (1, "flipped"), (2, "removed")])
async def test_a_damaged_file_is_copied_again(log, target, number, how):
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


@pytest.mark.parametrize(("starts", "kept"), [((2, 2), 2), ((4, 1), 3), ((6, 4), 1), ((6, 6), 0)])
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
    assert not set(backup.files) & set(all_backups(target)[0].files)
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
    with pytest.raises(BackupError, match="names other topics"):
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
    with pytest.raises(BackupError, match=f"give --id {good.id}"):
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


async def test_only_the_owner_can_read_a_backup(log, target):
    await fill(log, "orders", 4)
    await back_up(log, target)
    assert {stat.S_IMODE(path.stat().st_mode) for path in target._path.rglob("*")} == {0o600, 0o700}


@pytest.mark.parametrize("place", ["gs://bucket/orders", "s3a://bucket", "S3://bucket", "file:///backups"])
def test_another_kind_of_address_is_not_taken_for_a_directory(place):
    with pytest.raises(BackupError, match="expected a directory or s3://"):
        open_target(place)
