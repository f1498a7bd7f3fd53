"""open() raises only documented errors, for any argument; and a dropped log is closed."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
import threading
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client.base.errors import (
    DirectoryLocked,
    DirectoryRefused,
    LogFailed,
    NoSpace,
    QuorumlogError,
    WrongType,
)
from quorumlog.storage.disk.files import OsFiles
from tests.support.embedded.logs import Open
from tests.support.waiting import eventually


def given(name: str, directory: Path) -> Any:
    """Return the path argument of a case."""
    (directory / "file").write_text("hello")
    (directory / "dangling").symlink_to(directory / "nowhere")
    return {
        "a file": directory / "file",
        "below a file": directory / "file" / "log",
        "a link to nothing": directory / "dangling",
        "without a parent": Path("/proc/nowhere"),
        "too long": directory / ("x" * 300),
        "no name": "",
        "a null": "a\0b",
        "a number": 5,
        "none": None,
        "bytes": os.fsencode(directory),
    }[name]


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        *(
            (name, DirectoryRefused)
            for name in ("a file", "below a file", "a link to nothing", "without a parent")
        ),
        *((name, DirectoryRefused) for name in ("too long", "no name", "a null")),
        *((name, WrongType) for name in ("a number", "none", "bytes")),
    ],
)
async def test_what_is_no_directory(
    open_log: Open, tmp_path: Path, name: str, kind: type[QuorumlogError]
) -> None:
    path = given(name, tmp_path)
    with pytest.raises(
        kind, match="path: expected" if "/" not in str(path) or name == "bytes" else str(path)
    ):
        async with open_log(path):
            pass


@pytest.mark.parametrize(
    ("number", "kind"),
    [
        (errno.EACCES, DirectoryRefused),
        (errno.EROFS, DirectoryRefused),
        (errno.ENOSPC, NoSpace),
        (errno.EIO, LogFailed),
    ],
)
async def test_what_the_system_says(
    open_log: Open, path: Path, monkeypatch: pytest.MonkeyPatch, number: int, kind: type[QuorumlogError]
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(number, os.strerror(number), str(path))

    monkeypatch.setattr(OsFiles, "make_directory", refuse)
    with pytest.raises(kind, match=os.strerror(number)) as refused:
        async with open_log(path):
            pass
    assert isinstance(refused.value.cause, OSError)


@pytest.mark.parametrize("settings", ["a=b", ["a"], {5: 5}])
async def test_settings_that_are_none(open_log: Open, path: Path, settings: Any) -> None:
    with pytest.raises(WrongType, match="settings: expected a mapping of names to values"):
        async with open_log(path, settings=settings):
            pass


def descriptors(directory: Path) -> list[str]:
    """Return the files below a directory that this process has open."""
    found = []
    for name in os.listdir("/dev/fd"):
        try:
            found.append(os.readlink(f"/dev/fd/{name}"))
        except OSError:
            continue  # that of listdir
    return [name for name in found if name.startswith(str(directory))]


@pytest.mark.slow
@pytest.mark.skipif(not Path("/dev/fd").exists(), reason="there is no /proc")
def test_a_closed_log_has_no_descriptors_though_it_is_still_referred_to(path: Path) -> None:
    log = quorumlog.open(path)
    log.ensure_topic("orders")
    assert descriptors(path)
    log.close()

    def are_closed() -> bool:
        gc.collect()
        return not descriptors(path)

    eventually(are_closed, "the client's thread has left the task that closed the log")
    assert "closed" in repr(log)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
def test_a_dropped_log_lets_its_directory_go(path: Path) -> None:
    producer = quorumlog.open(path).producer()
    gc.collect()
    with pytest.raises(quorumlog.UnknownTopic):
        producer.send("orders", b"espresso")  # the log lives as long as its producer
    producer.close()
    del producer

    def opened() -> bool:
        gc.collect()
        try:
            quorumlog.open(path).close()
        except DirectoryLocked:
            return False
        return True

    eventually(opened, "the directory can be opened again")


def test_a_new_directory_is_locked_before_it_gets_an_identity(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise two programs each write one, and the log that the first has made fits no longer."""
    rename, outcomes = OsFiles.rename, []

    def open_again() -> None:
        try:
            asyncio.run(quorumlog.open_async(tmp_path).connect())
        except QuorumlogError as error:
            outcomes.append(type(error))

    def race(files: OsFiles, source: Path, target: Path) -> None:
        monkeypatch.undo()
        other = threading.Thread(target=open_again)
        other.start()
        other.join()
        rename(files, source, target)

    monkeypatch.setattr(OsFiles, "rename", race)
    with quorumlog.open(tmp_path) as log:
        log.create_topic("orders")
    assert outcomes == [DirectoryLocked]
