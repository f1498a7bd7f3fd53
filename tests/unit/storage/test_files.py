"""The real file system: permissions of new files, symbolic links, and locks."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumlog.storage.disk.files import OsFiles, replace_file, write_all
from quorumlog.storage.errors import Locked, SyncFailed
from quorumlog.storage.log import Log, LogIdentity, LogOptions
from tests.support.storage.model import fill

IDENTITY = LogIdentity(b"sixteen bytes id", 0)
OPTIONS = LogOptions(segment_bytes=16 * 1024, segment_entries=3)


@pytest.fixture
def wide_umask() -> Iterator[None]:
    before = os.umask(0)
    yield
    os.umask(before)


def modes(directory: Path) -> set[int]:
    return {each.stat().st_mode & 0o777 for each in directory.rglob("*") if each.is_file()}


@pytest.mark.usefixtures("wide_umask")
def test_what_is_made_is_for_its_owner_alone(tmp_path: Path) -> None:
    path = tmp_path / "data" / "group-0"
    log = Log.open(path, IDENTITY, options=OPTIONS)
    fill(log, 20)
    log.close()
    assert modes(tmp_path) == {0o600}
    directories = [tmp_path / "data", path, path / "log"]
    assert [each.stat().st_mode & 0o777 for each in directories] == [0o700] * 3


@pytest.mark.usefixtures("wide_umask")
def test_a_directory_that_was_there_keeps_its_permissions_and_is_told_from_a_private_one(
    tmp_path: Path,
) -> None:
    files = OsFiles()
    wide, private = tmp_path / "wide", tmp_path / "private"
    wide.mkdir(0o755)
    files.make_directory(wide)
    files.make_directory(private)
    assert wide.stat().st_mode & 0o777 == 0o755
    assert files.is_open_to_others(wide)
    assert not files.is_open_to_others(private)


def test_a_new_file_takes_the_place_of_a_link_and_not_of_what_it_leads_to(tmp_path: Path) -> None:
    files, victim = OsFiles(), tmp_path / "victim"
    victim.write_bytes(b"not ours")
    for target in (victim, tmp_path / "nowhere"):
        (tmp_path / "file.tmp").symlink_to(target)
        replace_file(files, tmp_path / "file", b"ours")
        assert (tmp_path / "file").read_bytes() == b"ours"
    assert victim.read_bytes() == b"not ours"
    assert not (tmp_path / "nowhere").exists()


def test_links_under_the_names_of_a_log_are_not_followed(tmp_path: Path) -> None:
    """Whatever leads there: unfinished files are replaced, all others are refused."""
    victim = tmp_path / "victim"
    victim.write_bytes(bytes(100_000))
    log = Log.open(tmp_path / "group-0", IDENTITY, options=OPTIONS)
    for name in ("next.log.tmp", "next.index.tmp"):
        path = tmp_path / "group-0" / "log" / name
        path.unlink(missing_ok=True)
        path.symlink_to(victim)
    log._spare._files = None
    fill(log, 10)
    log.close()
    assert victim.read_bytes() == bytes(100_000)
    last = tmp_path / "group-0" / "log" / f"{log.bases[-1]:020}.log"
    last.rename(tmp_path / "moved")
    last.symlink_to(tmp_path / "moved")
    with pytest.raises(SyncFailed) as caught:
        Log.open(tmp_path / "group-0", IDENTITY, options=OPTIONS)
    assert isinstance(caught.value.__cause__, OSError)
    assert caught.value.__cause__.errno == errno.ELOOP


def test_an_open_file_is_not_emptied_by_a_new_one_of_its_name(tmp_path: Path) -> None:
    files = OsFiles()
    old = files.open(tmp_path / "file", create=True)
    write_all(old, b"old", 0)
    files.open(tmp_path / "file", create=True)
    assert old.pread(3, 0) == b"old"
    assert not old.is_linked()


_HOLD = """
import sys
from quorumlog.storage.log import Log, LogIdentity
log = Log.open(sys.argv[1], LogIdentity(b"sixteen bytes id", 0))
print("open", flush=True)
sys.stdin.read()
"""


@pytest.fixture
def holder(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """A process that has the log in tmp_path open until its input ends."""
    arguments = [sys.executable, "-c", _HOLD, str(tmp_path)]
    pipe = subprocess.PIPE
    with subprocess.Popen(arguments, stdin=pipe, stdout=pipe, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "open\n"
        yield process


@pytest.mark.slow
def test_a_log_stays_locked_when_its_lock_file_is_unlinked(
    tmp_path: Path, holder: subprocess.Popen[str]
) -> None:
    (tmp_path / "lock").unlink()
    with pytest.raises(Locked):
        Log.open(tmp_path, IDENTITY)
    holder.communicate()
    Log.open(tmp_path, IDENTITY).close()


def test_a_log_that_is_locked_as_it_was_done_before_stays_locked(tmp_path: Path) -> None:
    """By the file alone, as builds that do not lock the directory do."""
    Log.open(tmp_path, IDENTITY).close()
    hold = "import fcntl, sys; file = open(sys.argv[1]); fcntl.flock(file, fcntl.LOCK_EX)"
    wait = "; print('open', flush=True); sys.stdin.read()"
    arguments = [sys.executable, "-c", hold + wait, str(tmp_path / "lock")]
    pipe = subprocess.PIPE
    with subprocess.Popen(arguments, stdin=pipe, stdout=pipe, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "open\n"
        with pytest.raises(Locked):
            Log.open(tmp_path, IDENTITY)
        process.communicate()
    Log.open(tmp_path, IDENTITY).close()


_FORK = """
import os, sys
from quorumlog.storage.errors import Locked
from quorumlog.storage.log import Log, LogIdentity
identity = LogIdentity(b"sixteen bytes id", 0)

def is_locked():
    try:
        Log.open(sys.argv[1], identity).abandon()
    except Locked:
        return True
    return False

log = Log.open(sys.argv[1], identity)
wait, end = os.pipe()
if (first := os.fork()) == 0:
    sys.exit()  # all that it inherited is taken down
os.waitpid(first, 0)
print(is_locked())
if (second := os.fork()) == 0:
    os.close(end)
    os.read(wait, 1)
    os._exit(0)
log.close()
print(is_locked())
os.close(end)
os.waitpid(second, 0)
"""


def test_a_forked_process_neither_gives_a_lock_back_nor_keeps_it(tmp_path: Path) -> None:
    arguments = [sys.executable, "-c", _FORK, str(tmp_path)]
    done = subprocess.run(arguments, check=True, capture_output=True, text=True, timeout=60)
    assert done.stdout.split() == ["True", "False"], "after a child's end; after close with a child alive"
