"""Corruption and I/O errors that the sweeps do not produce: each has its class, and names its file."""

import errno
import fcntl
import os
from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorumlog.proto.batch import Record
from quorumlog.storage.catalogue.batch_file import check_body, read_origin, runs
from quorumlog.storage.disk import descriptor_reserve, stamp
from quorumlog.storage.disk.files import OsFiles, read_exactly
from quorumlog.storage.disk.loader import CacheMiss, Loader
from quorumlog.storage.disk.memory_file import MemoryFile
from quorumlog.storage.disk.procedure import Procedure
from quorumlog.storage.errors import Corrupt, NoSpace, OutOfLog, SyncFailed, Unreadable
from quorumlog.storage.format import (
    ARCHIVE_FOOTER_BYTES,
    ARCHIVE_HEADER_BYTES,
    ARCHIVE_MAGIC,
    FRAME_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    STUB_MAGIC,
    SYNCED_SLOT_POSITIONS,
)
from quorumlog.storage.lifecycle.quarantine import Quarantine, SealedFile
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.log import Log
from quorumlog.storage.repair import copy
from quorumlog.storage.repair.check import LogCheck, Neighbours, Source
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.archive import TOPIC, Shelf
from tests.support.storage.model import GROUP, IDENTITY, OPTIONS, Model, open_log, row_of


@pytest.fixture
def disk():
    return SimulatedDisk()


@pytest.fixture
def model(disk):
    """A log with the segments 1, 2 and 3, of one entry each."""
    made = Model(disk)
    for _ in range(3):
        made.append(100, rolls=True)
    made.sync()
    return made


def path_of(base, suffix):
    return GROUP / "log" / SealedFile(base, suffix).name


def test_an_io_error_while_sealing_is_no_lack_of_space(disk, model):
    disk.fail("pwritev", errno.EIO, name=".view")
    with pytest.raises(SyncFailed):
        model.seal()
    assert not model.log.has_offset_index(1)


def test_an_io_error_while_rolling_loses_nothing(disk, model):
    disk.fail("rename", errno.EIO)
    with pytest.raises(SyncFailed):
        model.append(100, rolls=True)
    model.check_recovered(disk.after_kill())


@pytest.mark.parametrize(("error", "raised"), [(errno.ENOSPC, NoSpace), (errno.EIO, SyncFailed)])
def test_a_manifest_that_cannot_be_written_keeps_the_log_and_its_id(disk, model, error, raised):
    model.seal()
    before = bytes(disk.names[GROUP / "manifest"].cached)
    disk.fail("pwritev", error, name="manifest", times=2)
    with pytest.raises(raised):
        model.log.begin_drop(2).record()
    with pytest.raises(raised):
        model.log.adopt(b"i" * 16)
    assert (model.log.first_index, disk.names[GROUP / "manifest"].cached) == (1, before)


def test_a_log_takes_the_first_directory_id_and_refuses_another(disk, model):
    model.log.close()
    Log.open(GROUP, replace(IDENTITY, directory_id=b"a" * 16), disk, OPTIONS).close()
    with pytest.raises(Corrupt) as raised:
        Log.open(GROUP, replace(IDENTITY, directory_id=b"b" * 16), disk, OPTIONS)
    assert raised.value.file == "manifest"


def test_an_offset_index_of_the_last_segment_shows_that_a_segment_is_missing(disk, model):
    model.seal()
    model.log.close()
    disk.lose(path_of(3, suffix) for suffix in ("log", "index", "state"))
    with pytest.raises(Corrupt) as raised:
        open_log(disk)
    assert raised.value.file == path_of(2, "view").name


@pytest.mark.parametrize("position", SYNCED_SLOT_POSITIONS)
def test_one_corrupt_copy_of_the_synced_position_is_only_noted(disk, model, position):
    model.log.close()
    disk.flip(path_of(3, "log"), position + 1, 0)
    model.log = open_log(disk)
    assert [note for note in model.log.recovery.notes if path_of(3, "log").name in note]
    model.check()


def test_a_dropped_or_active_segment_is_out_of_the_log_and_not_corrupt(model):
    model.seal()
    model.drop(1)
    with pytest.raises(OutOfLog):
        model.log.open_offset_index(1)
    with pytest.raises(OutOfLog):
        model.log.neighbours_of(3)
    assert not model.log.corruptions


def test_a_body_beyond_the_end_of_its_segment_is_corrupt(model):
    with pytest.raises(Corrupt) as raised:
        model.log.read_body(1, 4096, 1 << 20)
    assert raised.value.file == path_of(1, "log").name


def test_a_short_read_is_corruption(model):
    row = row_of(model.maybe[0], 5000)
    check_body("file", row, bytes(model.maybe[0].payload()))
    with pytest.raises(Corrupt) as raised:
        check_body("file", row, b"short")
    assert (raised.value.position, raised.value.entry) == (5000, 1)
    with pytest.raises(Corrupt):
        read_exactly(MemoryFile(bytearray(b"short")), "file", 1, 5)


def test_the_header_of_an_archive_file_is_verified():
    shelf = Shelf()
    (name,) = shelf.write([[[Record(b"value")]]]).files
    content = bytes(shelf.directory.files.names[shelf.directory.file(name, "data")].cached)
    assert read_origin(MemoryFile(bytearray(content)), "file", ARCHIVE_MAGIC) == (TOPIC, 0)
    for changed, magic in (
        (content[: ARCHIVE_HEADER_BYTES + ARCHIVE_FOOTER_BYTES - 1], ARCHIVE_MAGIC),
        (content[:16] + b"\xff" + content[17:], ARCHIVE_MAGIC),
        (content, STUB_MAGIC),
    ):
        with pytest.raises(Corrupt):
            read_origin(MemoryFile(bytearray(changed)), "file", magic)


def test_a_long_copy_is_synced_on_the_way(disk, model, monkeypatch):
    monkeypatch.setattr(copy, "SYNC_BYTES", 10)
    made, synced = copy.Copy(SegmentDirectory(disk, GROUP / "log"), SealedFile(1, "view")), []
    disk.calls.clear()
    for _ in range(4):
        made.write(bytes(6))
        synced.append(disk.calls["fdatasync"])
    assert synced == [0, 1, 1, 2]


def test_a_file_has_no_stamp_where_the_system_cannot_tell(tmp_path, monkeypatch):
    assert (stamp.file_system_of(-1), stamp.stamp_of(-1)) == (None, stamp.NO_STAMP)
    monkeypatch.setattr(stamp.sys, "platform", "darwin")
    monkeypatch.setattr(stamp, "_libc", stamp._load())
    with (tmp_path / "file").open("w") as file:
        assert (stamp.file_system_of(file.fileno()), stamp.stamp_of(file.fileno())) == (None, stamp.NO_STAMP)
        assert stamp.inode_at(os.fsencode(file.name)) is None


def test_a_log_without_stamps_opens_with_them(tmp_path):
    log = Log.open(tmp_path, IDENTITY, OsFiles(stamps=False), OPTIONS)
    log.restamp()
    log.close()
    log = Log.open(tmp_path, IDENTITY, OsFiles(), OPTIONS)
    assert log.recovery.is_clean
    log.close()


def test_a_used_directory_without_a_manifest_is_not_made_anew(disk):
    with pytest.raises(Corrupt) as raised:
        Log.open(GROUP, IDENTITY, disk, OPTIONS, create=False)
    assert raised.value.file == "manifest"


def test_a_missing_next_segment_leaves_the_end_of_a_segment_unknown(disk, model):
    model.seal()
    model.reopen(disk)
    disk.lose([path_of(2, "log")])
    with pytest.raises(Corrupt) as raised:
        model.log.neighbours_of(1)
    assert raised.value.file == path_of(2, "log").name
    assert model.log.neighbours_of(1, whole=False).end is None


def test_a_released_lock_does_not_miss_its_directory(tmp_path):
    (tmp_path / "group").mkdir()
    lock = OsFiles().lock(tmp_path / "group" / "lock")
    (tmp_path / "group").rename(tmp_path / "moved")
    assert not lock.is_in_place()
    lock.release()
    assert lock.is_in_place()


def test_one_read_covers_only_ascending_batches_of_one_file(model):
    first, second = (row_of(model.maybe[0], position) for position in (1_000, 1_100))
    located = [("a", first), ("a", second), ("a", first), ("b", second)]
    assert list(runs(located)) == [("a", [first, second]), ("a", [first]), ("b", [second])]
    assert list(runs([])) == []


@pytest.mark.parametrize(("error", "raised"), [(errno.ENOSPC, NoSpace), (errno.EIO, SyncFailed)])
def test_a_backfill_does_not_count_a_snapshot_that_it_cannot_rename(disk, model, error, raised):
    model.seal()
    model.drop(1)
    backfill = model.log.begin_backfill()
    snapshot = backfill.begin_copy(SealedFile(1, "state"))
    disk.fail("rename", error)
    with pytest.raises(raised):
        backfill.add_snapshot(snapshot)
    assert not backfill.snapshots
    assert path_of(1, "state") not in disk.names


def test_a_backfill_is_refused_after_the_log_start_has_moved(disk, model):
    model.seal()
    files = {SealedFile(1, each): bytes(disk.names[path_of(1, each)].cached) for each in ("log", "view")}
    model.log.drop_before(2)
    backfill = model.log.begin_backfill()
    copies = [backfill.begin_copy(file) for file in files]
    for made in copies:
        made.write(files[made.file])
    backfill.add_segment(*copies)
    model.log.drop_before(3)
    with pytest.raises(OutOfLog) as raised:
        Procedure(model.log.joining(backfill)).finish()
    assert (raised.value.index, model.log.first_index) == (2, 3)


def test_a_check_finds_a_segment_start_inside_a_segment(disk, model):
    start = bytes(disk.names[path_of(1, "log")].cached[: SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES + 100])
    second = model.log.read(2)
    content = MemoryFile(bytearray(start + second.header + bytes(second.payload())))
    check = LogCheck(Source(content, "file"), IDENTITY, Neighbours(1, 3, None, None))
    with pytest.raises(Corrupt) as raised:
        list(check.steps())
    assert (raised.value.position, raised.value.entry) == (len(start), 2)


def test_a_file_that_cannot_be_opened_for_now_is_not_quarantined():
    quarantine, file = Quarantine([], lambda _: True), SealedFile(1, "log")
    quarantine.report(Unreadable(file.name, 0, None, "no descriptors"))
    assert (quarantine.corruptions, list(quarantine.quarantined)) == ([], [])
    quarantine.report(Corrupt(file.name, 0, None, "checksum"))
    assert list(quarantine.quarantined) == [file]


def test_a_failed_read_in_a_thread_is_raised_by_the_retried_lookup():
    loader = Loader()

    def lookup():
        return loader.load("key", lambda: read_exactly(MemoryFile(bytearray()), "file", 0, 1))

    with pytest.raises(CacheMiss) as miss:
        loader.attempt(lookup, {})
    results = {miss.value.key: miss.value.run()}
    with pytest.raises(Corrupt) as raised:
        loader.attempt(lookup, results)
    assert raised.value is results["key"]


@pytest.mark.parametrize("result", [-1, 0], ids=["statx fails", "no birth time"])
def test_a_file_has_no_stamp_if_statx_reports_none(monkeypatch, result):
    monkeypatch.setattr(stamp, "file_system_of", lambda _: "ext4")

    def statx(*arguments):
        arguments[-1][:40] = (0x100).to_bytes(32, "little") + (7).to_bytes(8, "little")  # only an inode
        return result

    monkeypatch.setattr(stamp, "_libc", SimpleNamespace(statx=statx))
    assert stamp.stamp_of(-1) == stamp.NO_STAMP


def test_a_file_system_that_cannot_lock_directories_still_locks_the_file(tmp_path, monkeypatch):
    flock = fcntl.flock

    def only_files(descriptor, operation):
        if os.path.isdir(descriptor):
            raise OSError(errno.EBADF, "as on NFS")
        flock(descriptor, operation)

    monkeypatch.setattr(fcntl, "flock", only_files)
    lock = OsFiles().lock(tmp_path / "lock")
    with (tmp_path / "lock").open() as file, pytest.raises(BlockingIOError):
        flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    lock.release()


def test_spare_descriptors_are_given_up_one_by_one_with_one_warning(caplog):
    reserve, attempts = descriptor_reserve._Reserve(), []

    def opening():
        attempts.append(reserve.is_in_use)
        raise OSError(errno.EMFILE, "too many open files")

    with pytest.raises(OSError, check=lambda error: error.errno == errno.EMFILE):
        reserve.run(opening)
    assert attempts == [False] + [True] * descriptor_reserve.SPARES
    assert [each.levelname for each in caplog.records] == ["WARNING"]
    assert (reserve.run(lambda: "opened"), reserve.is_in_use) == ("opened", False)
    reserve.close()
