"""A backup's work follows what is new: it rereads little, and keeps its progress."""

import os

import pytest

import quorumlog
from quorumlog.backup import maker
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.index import BackupFile
from quorumlog.backup.maker import TURNS, BackupMaker, Rotation
from quorumlog.backup.target import DirectoryTarget
from quorumlog.node.raft_group.backup_leases import HOLD_S_MAX
from quorumlog.node.reading import encoder
from quorumlog.proto.service_pb2 import LEASE_STEP_RENEW
from quorumlog.storage.format import ARCHIVE_FOOTER, ARCHIVE_FOOTER_BYTES, OFFSET_INDEX_WITH_TIMESTAMPS
from quorumlog.storage.mapped_index import OffsetIndexHeader
from tests.support.backups import During, back_up, content, fill, log, restored, silent

__all__ = ["log"]


class Recording(DirectoryTarget):
    def __init__(self, path):
        super().__init__(path)
        self.reread = set()

    def pieces(self, name):
        self.reread.add(name)
        return super().pieces(name)


@pytest.fixture
def target(tmp_path, monkeypatch):
    """Each batch gets a file of its own."""
    monkeypatch.setattr(maker, "SMALL_BYTES", 0)
    monkeypatch.setattr(maker, "FILE_BYTES", 1)
    monkeypatch.setattr(encoder, "allows_merging", lambda *_: False)
    return Recording(tmp_path / "backups")


@pytest.mark.slow
async def test_each_backup_rereads_little_and_a_cycle_rereads_everything(log, target):
    await fill(log, "orders", 70)
    files = (await back_up(log, target)).topics[0].files
    (target._path / files[7].name).write_bytes(bytes(files[7].size))
    unread = {file.name for file in files}
    for _ in range(TURNS):
        target.reread.clear()
        backup = await back_up(log, target)
        assert sum(file.size for file in files if file.name in target.reread) <= 0.05 * backup.size
        unread -= target.reread
    assert not unread
    check(backup, target, silent)


async def test_missing_and_truncated_files_are_replaced_at_once(log, target):
    await fill(log, "orders", 6)
    files, warnings = (await back_up(log, target)).topics[0].files, []
    os.truncate(target._path / files[1].name, files[1].size - 1)
    target.delete(files[4].name)
    backup = await BackupMaker(ClusterReader(log), target, 0, silent, warn=warnings.append).make()
    assert [each.split()[0] for each in warnings] == [files[1].name, files[4].name]
    assert await restored(target, backup) == await content(log)


async def test_a_backup_that_is_always_interrupted_within_a_topic_ends(log, target):
    def interrupt(done, topic):
        batches.append(topic)
        if len(batches) % 7 == 0:
            raise InterruptedError

    batches = []
    for topic in "ab":
        await fill(log, topic, 12)
    for _ in range(7):
        try:
            backup = await BackupMaker(ClusterReader(log), target, 0, interrupt).make()
            break
        except InterruptedError:
            await fill(log, "a", 1)
    else:
        pytest.fail("the backup makes no progress")
    assert await restored(target, backup) == await content(log)
    assert not target.names("unfinished")


async def test_clusters_that_share_a_location_stay_incremental(log, target, tmp_path):
    await fill(log, "orders", 4)
    await back_up(log, target)
    async with quorumlog.open_async(tmp_path / "other") as other:
        await back_up(other, target)
    await BackupMaker(ClusterReader(log), target, 0, lambda *_: pytest.fail("it copies again")).make()


async def test_only_a_backup_that_fetches_keeps_its_lease_beyond_the_hour(log, target):
    async def renew_twice():
        leases._hold_began_s -= HOLD_S_MAX
        assert (await reader._step(LEASE_STEP_RENEW)).is_leased
        leases._progressed_s[reader._lease_id] -= HOLD_S_MAX
        assert not (await reader._step(LEASE_STEP_RENEW)).is_leased

    leases = log._node._parts.raft_group.backup_leases
    await fill(log, "orders", 2)
    reader = During(log, renew_twice)
    await BackupMaker(reader, target, 0, silent).make()


async def test_files_store_their_largest_timestamps(log, target):
    await fill(log, "orders", 1)
    (file,) = (await back_up(log, target)).topics[0].files
    data = target.read(file.name)
    (position,) = ARCHIVE_FOOTER.unpack_from(data, -ARCHIVE_FOOTER_BYTES)
    offset_index = data[position:-ARCHIVE_FOOTER_BYTES]
    assert (
        OffsetIndexHeader.decode(offset_index, len(offset_index), file.name).flags
        & OFFSET_INDEX_WITH_TIMESTAMPS
    )


def test_a_saved_allowance_is_not_spent_at_once(target):
    files, seen = [BackupFile(number, "data", 1000) for number in range(1, 36)], set()
    for _ in files:
        rotation = Rotation(target, "00")
        (name,) = rotation.advance(files)  # two would be 5.7%
        rotation.save()
        seen.add(name)
    assert len(seen) == len(files)
