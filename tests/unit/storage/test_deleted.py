"""A log whose directory is deleted under it reports that, and confirms no more entries as durable."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from quorumlog.storage.errors import DirectoryGone, SyncFailed
from quorumlog.storage.log import Log
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.model import GROUP, IDENTITY, OPTIONS, fill, next_frame, open_log


def delete(path: Path) -> None:
    shutil.rmtree(path)


def delete_all_above(path: Path) -> None:
    shutil.rmtree(path.parent)


def move(path: Path) -> None:
    path.rename(path.with_name("moved"))


def move_all_above(path: Path) -> None:
    path.parent.rename(path.parent.with_name("moved"))


def replace(path: Path) -> None:
    """By one that looks the same."""
    shutil.copytree(path, path.with_name("copy"))
    move(path)
    path.with_name("copy").rename(path)


def empty(path: Path) -> None:
    for each in path.iterdir():
        shutil.rmtree(each) if each.is_dir() else each.unlink()


def delete_files(path: Path) -> None:
    for each in (path / "log").iterdir():
        each.unlink()


def delete_last_file(path: Path) -> None:
    max((path / "log").glob("*.log")).unlink()


DEEDS = [
    delete, delete_all_above, move, move_all_above, replace, empty, delete_files, delete_last_file
]  # fmt: skip


@pytest.mark.parametrize("deed", DEEDS)
def test_nothing_is_durable_in_a_directory_that_is_gone(deed: Callable[[Path], None], tmp_path: Path) -> None:
    path = tmp_path / "data" / "group-0"
    log = Log.open(path, IDENTITY, options=OPTIONS)
    fill(log, 2)
    assert log.sync() == 2
    log.append([next_frame(log, b"late")])
    pending = log.begin_sync()
    deed(path)

    def finish() -> None:
        pending.run()
        log.finish_sync(pending)

    with pytest.raises(DirectoryGone):
        finish()
    assert log.durable_index == 2
    with pytest.raises(DirectoryGone):
        log.check_directory()
    with pytest.raises(SyncFailed):
        log.append([next_frame(log, b"more")])
    log.close()


def test_nothing_is_durable_once_a_symbolic_link_leads_to_a_copy(tmp_path):
    (tmp_path / "disk1").mkdir()
    (link := tmp_path / "data").symlink_to("disk1")
    log = Log.open(link / "group-0", IDENTITY, options=OPTIONS)
    fill(log, 1)
    assert log.sync() == 1
    shutil.copytree(tmp_path / "disk1", tmp_path / "disk2")
    link.unlink()
    link.symlink_to("disk2")
    fill(log, 1)
    with pytest.raises(DirectoryGone):
        log.sync()
    assert log.durable_index == 1
    log.close()


def test_a_directory_that_is_there_is_no_reason_to_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Wherever the process goes; and whatever else cannot be asked."""
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path)
    log = Log.open("group-0", IDENTITY, options=OPTIONS)
    (tmp_path / "link").symlink_to(tmp_path / "group-0")
    linked = tmp_path / "linked"
    linked.symlink_to(tmp_path / "elsewhere")
    monkeypatch.chdir(tmp_path / "elsewhere")
    log.check_directory()
    monkeypatch.chdir(tmp_path)
    fill(log, 10)
    log.sync()
    log.truncate_from(3)
    log.check_directory()
    fill(log, 10)
    assert log.sync() == log.last_index
    log.close()


def test_a_sync_of_a_segment_that_was_truncated_meanwhile_is_no_sign_of_it() -> None:
    log = open_log(SimulatedDisk())
    fill(log, 8)
    assert log.bases[-1] == 7
    pending = log.begin_sync()
    log.truncate_from(5)
    pending.run()
    log.finish_sync(pending)
    assert log.sync() == 4


def test_the_simulated_disk_shows_the_same() -> None:
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 2)
    log.sync()
    fill(log, 1)
    disk.delete_directory(GROUP)
    with pytest.raises(DirectoryGone):
        log.sync()
    assert log.durable_index == 2
    log.close()
    again = open_log(disk)
    assert again.last_index == 0
    again.check_directory()
