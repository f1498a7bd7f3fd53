"""The calls on an open file, with what Linux has and without: each keeps its promise to storage."""

from __future__ import annotations

import errno
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from quorumlog.storage.disk.files import OsFile, OsFiles
from quorumlog.storage.disk.platform import Linux, PlainPosix, Platform, has_linux_calls, preadv2_of_libc
from tests.support.storage.model import Model

PLAIN = Path(__file__).parents[2] / "support" / "plain_posix"
PLATFORMS = [PlainPosix(), *([Linux()] if has_linux_calls() else [])]


@pytest.fixture(params=PLATFORMS, ids=lambda platform: type(platform).__name__)
def platform(request: pytest.FixtureRequest) -> Platform:
    found: Platform = request.param
    return found


@pytest.fixture
def file(platform: Platform, tmp_path: Path) -> OsFile:
    return OsFile(tmp_path / "file", os.O_RDWR | os.O_CREAT, platform)


def test_buffers_are_written_one_after_another(file: OsFile) -> None:
    assert file.pwritev([b"one", b"", memoryview(b"two")], 5) == 6
    file.fdatasync()
    file.fsync()
    file.forget_cache()
    assert file.pread(100, 0) == bytes(5) + b"onetwo"


def test_a_file_that_is_deleted_or_replaced_is_not_linked(file, tmp_path):
    (tmp_path / "file").rename(tmp_path / "moved (deleted)")
    assert file.is_linked()
    (tmp_path / "other").touch()
    (tmp_path / "other").replace(tmp_path / "moved (deleted)")
    assert not file.is_linked()


def test_a_cached_read_is_whole_or_nothing(file):
    file.pwritev([b"cached"], 0)
    assert file.pread_cached(6, 0) in (b"cached", None)
    assert file.pread_cached(7, 0) is None


def test_the_c_library_stands_in_for_a_python_without_preadv2(tmp_path):
    (path := tmp_path / "file").write_bytes(b"0123456789")
    preadv2, buffer = preadv2_of_libc(), bytearray(4)
    with path.open("rb") as opened:
        expected = (3, b"789\0") if sys.platform == "linux" else (-1, bytes(4))
        assert (preadv2(opened.fileno(), (buffer,), 7, 0), buffer) == expected
        assert preadv2(opened.fileno(), (buffer,), 0, 1 << 30) == -1  # the flags reach the kernel


def test_space_is_allocated_behind_the_existing_bytes(file: OsFile, tmp_path: Path) -> None:
    file.pwritev([b"kept"], 0)
    file.allocate(4, 3 << 20)
    assert file.size() == 4 + (3 << 20)
    assert file.pread(1000, 0) == b"kept" + bytes(996)
    assert os.stat(tmp_path / "file").st_blocks * 512 >= 3 << 20, "a longer file alone has no space"
    file.allocate(0, 100)
    assert file.size() == 4 + (3 << 20), "it is there already"


def test_an_allocation_without_room_leaves_the_file_as_it_was(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = OsFile(tmp_path / "file", os.O_RDWR | os.O_CREAT, PlainPosix())
    file.pwritev([b"kept"], 0)
    pwrite, room = os.pwrite, [100_000]

    def limited(descriptor: int, data: memoryview, position: int) -> int:
        if not room[0]:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        taken = pwrite(descriptor, data[: room[0]], position)
        room[0] -= taken
        return taken

    monkeypatch.setattr(os, "pwrite", limited)
    with pytest.raises(OSError, match="No space"):
        file.allocate(4, 1 << 20)
    assert file.size() == 4


class FullSync:
    """fcntl.fcntl, which knows one command more."""

    def __init__(self, error: int | None) -> None:
        self.error = error
        self.asked = 0

    def __call__(self, descriptor: int, command: int) -> int:
        assert command == 51
        self.asked += 1
        if self.error is not None:
            raise OSError(self.error, os.strerror(self.error))
        return 0


@pytest.mark.parametrize(
    ("error", "syncs", "fails"),
    [(None, 0, False), (errno.ENOTSUP, 2, False), (errno.EINVAL, 2, False), (errno.EIO, 0, True)],
)
def test_a_full_sync_is_used_if_there_is_one(
    error: int | None, syncs: int, fails: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An error of the disk is not smoothed over by an fsync that knows nothing of it."""
    full_sync = FullSync(error)
    plain_syncs: list[int] = []
    monkeypatch.setattr("fcntl.F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr("fcntl.fcntl", full_sync)
    monkeypatch.setattr(os, "fsync", plain_syncs.append)
    file = OsFile(tmp_path / "file", os.O_RDWR | os.O_CREAT, PlainPosix())
    for sync in (file.fsync, file.fdatasync):
        if fails:
            with pytest.raises(OSError, match="Input/output error"):
                sync()
        else:
            sync()
    assert (full_sync.asked, len(plain_syncs)) == (2, syncs)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_log_does_all_that_it_does_on_a_simulated_disk(
    platform: Platform, tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Appends, rolls, syncs, seals, truncations, drops, an install, restarts: on real files."""
    monkeypatch.setattr("tests.support.storage.model.GROUP", tmp_path / "group-0")
    rng = random.Random(seed)
    files = OsFiles(platform)
    model = Model(files)
    for _ in range(150):
        match rng.randrange(8):
            case 0 | 1 | 2:
                model.append(*(rng.randrange(2000) for _ in range(rng.randrange(1, 4))))
            case 3:
                model.sync()
            case 4 if model.log.last_index > model.log.bases[-1]:
                model.truncate(rng.randrange(model.log.bases[-1] + 1, model.log.last_index + 1))
            case 5 if model.log.durable_index == model.log.last_index:
                model.seal()
            case 6 if len(model.log.bases) > 4 and model.sealed_up_to == model.log.bases[-1]:
                model.drop(2)
            case 7:
                model.reopen(files)
        model.check()
    model.sync()
    model.install(model.log.last_index + 100, len(model.log.bases) + 500)
    model.append(100, term=9)
    model.reopen(files)
    model.check()
    model.log.close()


_PROGRAM = """
import sys
import quorumlog, quorumlog.testing.plugin
from quorumlog.storage.disk.platform import PLATFORM, PlainPosix
assert isinstance(PLATFORM, PlainPosix), PLATFORM
for _ in range(2):
    with quorumlog.open(sys.argv[1], settings={"log.segment_entries": 4}) as log:
        log.ensure_topic("orders")
        with log.producer() as producer:
            for number in range(20):
                producer.send("orders", b"%d" % number)
        print([int(record.value) for record in log.consumer("orders", end="latest")])
"""


@pytest.mark.slow
def test_a_log_within_a_program_needs_nothing_that_only_linux_has(tmp_path: Path) -> None:
    arguments = [sys.executable, "-c", _PROGRAM, str(tmp_path / "orders.log")]
    done = subprocess.run(
        arguments,
        env={**os.environ, "PYTHONPATH": str(PLAIN)},
        check=True,
        capture_output=True,
        text=True,
        timeout=120,
    )
    numbers = list(range(20))
    assert done.stdout.splitlines() == [str(numbers), str(numbers * 2)]
