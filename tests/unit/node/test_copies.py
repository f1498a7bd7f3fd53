"""A data directory that is a copy: noticed when a node starts on it, accepted on purpose, or another log."""

from __future__ import annotations

import logging
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import quorumlog
from quorumlog.node import accept_directory
from quorumlog.node.config import data_directory as directory
from quorumlog.node.config.data_directory import (
    ADOPTED,
    COMPLETE,
    DirectoryCopied,
    Identity,
    NodeDirectory,
    identity_of,
    open_directory,
    why_copies_go_unnoticed,
)
from quorumlog.raft.maintenance import confirmation_file as recorder
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.disk.procedure import Procedure
from quorumlog.storage.disk.stamp import NO_STAMP, Stamp, stamp_of
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import Log
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.storage.model import OPTIONS, fill

CLUSTER_ID = b"sixteen bytes id"
DATA = Path("/data")


def start(
    path: Path = DATA, disk: SimulatedDisk | None = None, *, refuse_copies: bool = True
) -> tuple[Log, NodeDirectory]:
    """Do with a directory what a node does before it takes part."""
    found = open_directory(path, "n1", "test", disk)
    identity = found.log_identity(CLUSTER_ID)
    log = Log.open(found.group, identity, found.files, OPTIONS, create=not found.is_complete)
    try:
        found.open_hard_state(log, refuse_copies=refuse_copies)
    except BaseException:
        log.abandon()
        raise
    return log, found


def used(path: Path, entries: int = 12) -> Path:
    """A directory whose node has stopped."""
    log, found = start(path)
    fill(log, entries, 3000)
    recorder.restamp(found.files, found.group / recorder.NAME)
    (found.group / recorder.NAME).write_bytes(recorder.encode([]))
    recorder.restamp(found.files, found.group / recorder.NAME)
    log.close()
    return path


def python_copy(source: Path, target: Path) -> None:
    shutil.copytree(source, target)


def cp(source: Path, target: Path) -> None:
    subprocess.run(["cp", "-a", source, target], check=True)


def tar(source: Path, target: Path) -> None:
    target.mkdir()
    packed = subprocess.run(["tar", "-C", source, "-c", "."], check=True, capture_output=True)
    subprocess.run(["tar", "-C", target, "-x"], check=True, input=packed.stdout)


needs_stamps = pytest.mark.skipif(
    bool(why_copies_go_unnoticed(Path.cwd())), reason="this file system is not known to keep inodes"
)


@needs_stamps
@pytest.mark.parametrize("copy", [python_copy, cp, tar])
def test_a_copy_is_noticed_however_it_was_made(tmp_path: Path, copy: Callable[[Path, Path], None]) -> None:
    source = used(tmp_path / "data")
    copy(source, tmp_path / "copy")
    for _ in range(2):
        with pytest.raises(
            DirectoryCopied, match=r"is a copy: .* term changed from inode .* accept-directory"
        ):
            start(tmp_path / "copy")
    start(source)[0].close()


@needs_stamps
def test_one_that_was_renamed_is_no_copy(tmp_path: Path) -> None:
    used(tmp_path / "data").rename(tmp_path / "elsewhere")
    start(tmp_path / "elsewhere")[0].close()


@needs_stamps
@pytest.mark.parametrize("name", ["term", "confirmed", "last segment"])
def test_a_single_file_that_was_put_back_is_noticed(tmp_path: Path, name: str) -> None:
    """As rsync does it: it restores changed files and leaves the others."""
    group = used(tmp_path / "data") / "group-0"
    file = max((group / "log").glob("*.log")) if name == "last segment" else group / name
    shutil.copy2(file, tmp_path / "file")
    file.unlink()
    shutil.copy2(tmp_path / "file", file)
    with pytest.raises(DirectoryCopied, match=file.name):
        start(tmp_path / "data")


@needs_stamps
def test_a_file_that_was_overwritten_by_an_older_one_is_noticed(tmp_path: Path) -> None:
    """As cp over a directory that is there: the inodes stay, the old content speaks of others."""
    source = used(tmp_path / "data")
    old = (source / "group-0" / "term").read_bytes()
    start(source)[0].close()  # each start rewrites the file
    (source / "group-0" / "term").write_bytes(old)
    with pytest.raises(DirectoryCopied, match="term"):
        start(source)


@needs_stamps
def test_an_older_segment_that_is_repaired_by_a_peers_copy_is_this_directorys(tmp_path: Path) -> None:
    log, _ = start(tmp_path / "data")
    fill(log, 30, 3000)
    base = log.bases[0]
    copy = log.begin_copy(SealedFile(base, "log"))
    copy.write((tmp_path / "data" / "group-0" / "log" / f"{base:020}.log").read_bytes())
    copy.sync()
    Procedure(log.installing_copy(copy, None)).finish()
    log.truncate_from(2)  # it is the last one again
    log.close()
    start(tmp_path / "data")[0].close()


@needs_stamps
def test_an_older_segment_of_a_moved_directory_may_become_the_last_one_again(tmp_path: Path) -> None:
    """Accepting stamps the last segment; a truncation leads back to one before, which the copying made."""
    log, _ = start(tmp_path / "data")
    fill(log, 30, 3000)
    log.close()
    shutil.copytree(tmp_path / "data", tmp_path / "moved")
    log, found = start(tmp_path / "moved", refuse_copies=False)
    found.accept(log)
    assert len(log.bases) > 2
    log.truncate_from(log.bases[-2] + 1)
    log.close()
    start(tmp_path / "moved")[0].close()


@pytest.mark.slow
@needs_stamps
def test_one_that_was_moved_on_purpose_is_accepted_by_a_command(tmp_path: Path) -> None:
    shutil.copytree(used(tmp_path / "data"), tmp_path / "moved")
    shutil.rmtree(tmp_path / "data")
    before = identity_of(tmp_path / "moved")
    # The cluster's id is made from its name: the log above has another one.
    quorumlog = [sys.executable, "-m", "quorumlog.command.main", "accept-directory", str(tmp_path / "moved")]
    refused = subprocess.run([*quorumlog, "--because", "x"], capture_output=True, text=True, check=False)
    assert refused.returncode == 1
    assert "expected cluster" in refused.stderr
    without = subprocess.run(quorumlog, capture_output=True, text=True, check=False)
    assert without.returncode == 2
    assert "--because" in without.stderr
    log, found = start(tmp_path / "moved", refuse_copies=False)
    assert "term changed from inode" in found.copied
    found.accept(log)
    log.close()
    start(tmp_path / "moved")[0].close()
    assert identity_of(tmp_path / "moved") == before


@needs_stamps
def test_the_command_says_what_it_risks_and_notes_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(accept_directory, "cluster_id_of", lambda name: CLUSTER_ID)
    source = used(tmp_path / "data")
    assert accept_directory.main([str(source), "--because", "nothing"]) == 0
    assert "is not a copy" in capsys.readouterr().out
    assert not (source / "accepted").exists()
    shutil.copytree(source, tmp_path / "moved")
    assert accept_directory.main([str(tmp_path / "moved"), "--because", "a new\ndisk"]) == 0
    assert "has lost the acknowledgements" in capsys.readouterr().out
    assert " a new disk (the identity of the file term" in (tmp_path / "moved" / "accepted").read_text()
    start(tmp_path / "moved")[0].close()
    log, _ = start(tmp_path / "moved")
    assert accept_directory.main([str(tmp_path / "moved"), "--because", "it runs"]) == 1
    assert "has it open" in capsys.readouterr().err
    log.close()
    assert accept_directory.main([str(tmp_path / "nowhere"), "--because", "it is not there"]) == 1


def test_a_copy_may_become_a_directory_of_its_own_at_any_step(caplog: pytest.LogCaptureFixture) -> None:
    """A kill, or a power loss, at each step: it is another one in the end, or still the copy."""
    disk = SimulatedDisk()
    log, found = start(disk=disk)
    fill(log, 5)
    log.close()
    copy = disk.copied_files()
    step, killed = 0, True
    while killed:
        step += 1
        tried = copy.copy()
        log, other = start(disk=tried, refuse_copies=False)
        assert other.copied
        tried.kill_at(step, random.Random(step))
        try:
            other.adopt(log)
            killed = False
        except PowerCut:
            pass
        again = tried.after_power_loss(random.Random(step)) if step % 2 else tried.after_kill()
        log, after = start(disk=again, refuse_copies=False)
        if after.copied:
            after.adopt(log)
        assert log.last_index == 5
        assert after.directory_id != found.directory_id
        assert after.identity.files == COMPLETE
        log.close()
        start(disk=again.after_kill())
    assert step > 8
    assert "is a copy of directory" in caplog.text


def test_what_is_half_adopted_is_no_other_directorys() -> None:
    disk = SimulatedDisk()
    log, found = start(disk=disk)
    log.close()
    content = Identity("n1", "test", b"another id, 16 b", ADOPTED).encode()
    disk.open(DATA / "node-id", create=True).pwritev([content], 0)
    log, after = start(disk=disk.after_kill())
    assert after.directory_id == b"another id, 16 b" != found.directory_id
    assert after.identity.files == COMPLETE


class TestStamps:
    def test_a_stamp_that_says_nothing_is_never_compared(self) -> None:
        assert not NO_STAMP.differs(Stamp(1, 2))
        assert not Stamp(1, 2).differs(NO_STAMP)
        assert not Stamp(1, 2).differs(Stamp(1, 2))
        assert Stamp(1, 2).differs(Stamp(1, 3))
        assert Stamp.decode(Stamp(1, 2).encode()) == Stamp(1, 2)

    @needs_stamps
    def test_it_is_the_inode_and_the_birth_of_the_file(self, tmp_path: Path) -> None:
        descriptor = os.open(tmp_path / "file", os.O_CREAT | os.O_RDWR)
        found = stamp_of(descriptor)
        os.write(descriptor, b"more")
        os.rename(tmp_path / "file", tmp_path / "other")
        assert found == stamp_of(descriptor)
        assert found.inode == os.fstat(descriptor).st_ino
        assert abs(found.born_ns - os.fstat(descriptor).st_mtime_ns) < 60 * 10**9
        os.close(descriptor)

    def test_a_file_system_that_may_invent_inodes_is_not_asked(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("quorumlog.storage.disk.stamp.FILE_SYSTEMS", {})
        assert "may not preserve inode numbers" in why_copies_go_unnoticed("/")
        descriptor = os.open("/", os.O_RDONLY)
        assert stamp_of(descriptor) == NO_STAMP
        os.close(descriptor)

    def test_without_stamps_nothing_is_a_copy(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(directory, "ReservedFiles", lambda: OsFiles(stamps=False))
        shutil.copytree(used(tmp_path / "data"), tmp_path / "copy")
        start(tmp_path / "copy")[0].close()


def write(log: quorumlog.EmbeddedLog) -> None:
    with log.producer() as producer:
        producer.send("t", b"value")


@pytest.mark.slow
def test_a_log_within_a_program_gives_a_copy_an_id_of_its_own(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        write(log)
    shutil.copytree(tmp_path / "log", tmp_path / "copy")
    original = identity_of(tmp_path / "log").directory_id
    for _ in range(3):
        with caplog.at_level(logging.WARNING), quorumlog.open(tmp_path / "copy") as log:
            write(log)
    copied = identity_of(tmp_path / "copy").directory_id
    if not why_copies_go_unnoticed(tmp_path):
        assert copied != original
        assert caplog.text.count("is a copy of directory") == 1
        with quorumlog.open(tmp_path / "copy") as log:
            while log.status().members[0].directory_id != copied.hex():  # it binds its new id
                write(log)
    with quorumlog.open(tmp_path / "log") as log:
        write(log)
    assert identity_of(tmp_path / "log").directory_id == original
