"""Log.open refuses wrong arguments and a node's directory before it creates anything."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.node.config.data_directory import open_directory
from quorumlog.storage import errors
from quorumlog.storage.format import KIND_COMMANDS, STARTS_SEGMENT
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.log import Log, LogIdentity, LogOptions

ID = b"sixteen bytes id"
IDENTITY = LogIdentity(ID)


def append_and_close(log: Log) -> None:
    log.append([Frame.build(1, 1, KIND_COMMANDS, [b"hello"], STARTS_SEGMENT, log.last_chain)])
    log.close()


def read_and_close(log: Log) -> bytes:
    payload = bytes(log.read(1).payload())
    log.close()
    return payload


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"identity": ID}, TypeError),
        ({"identity": LogIdentity(b"me")}, ValueError),
        ({"identity": LogIdentity(ID + b"!")}, ValueError),
        ({"identity": LogIdentity(ID.decode())}, TypeError),
        ({"identity": LogIdentity(ID, -1)}, ValueError),
        ({"identity": LogIdentity(ID, 1 << 32)}, ValueError),
        ({"identity": LogIdentity(ID, "0")}, TypeError),
        ({"identity": LogIdentity(ID, 0, b"short")}, ValueError),
        ({"identity": LogIdentity(ID, 0, None)}, TypeError),
        ({"files": LogOptions()}, TypeError),
        ({"options": {"segment_bytes": 1 << 20}}, TypeError),
        ({"options": LogOptions(segment_bytes=1e6)}, TypeError),
        ({"options": LogOptions(segment_entries=1e3)}, TypeError),
        ({"options": LogOptions(index_bytes="1MiB")}, TypeError),
        ({"create": False}, errors.Corrupt),
    ],
)
def test_a_refused_call_creates_nothing(
    arguments: dict[str, Any], error: type[Exception], tmp_path: Path
) -> None:
    with pytest.raises(error):
        Log.open(tmp_path / "new", **{"identity": IDENTITY, **arguments})
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("identity", "options"),
    [
        (LogIdentity(bytearray(ID), (1 << 32) - 1), None),
        (LogIdentity(ID, 0, b""), None),
        (IDENTITY, LogOptions(reserve_bytes=1e6, open_segments=1e2, index_bytes=1e6)),
    ],
)
def test_arguments_that_releases_accepted_still_work(
    identity: LogIdentity, options: LogOptions | None, tmp_path: Path
) -> None:
    append_and_close(Log.open(tmp_path, identity, options=options))
    assert read_and_close(Log.open(tmp_path, identity, options=options, create=False)) == b"hello"


@pytest.mark.parametrize("create", [True, False])
def test_the_directory_of_a_node_is_refused_but_its_log_opens(create: bool, tmp_path: Path) -> None:
    directory = open_directory(tmp_path, "n1", "orders")
    append_and_close(Log.open(directory.group, directory.log_identity(ID)))
    before = sorted(tmp_path.rglob("*"))
    with pytest.raises(errors.IsNodeDirectory):
        Log.open(tmp_path, IDENTITY, create=create)
    assert sorted(tmp_path.rglob("*")) == before
    assert read_and_close(Log.open(directory.group, IDENTITY)) == b"hello"


def test_the_directory_of_an_embedded_log_is_refused_while_open_and_afterwards(tmp_path: Path) -> None:
    with quorumlog.open(tmp_path), pytest.raises(errors.IsNodeDirectory):
        Log.open(tmp_path, IDENTITY)
    with pytest.raises(errors.CannotOpen):
        Log.open(tmp_path, IDENTITY)
    assert not any((tmp_path / name).exists() for name in ("log", "lock", "manifest"))


def test_a_log_that_a_release_created_in_the_directory_of_a_node_still_opens(tmp_path: Path) -> None:
    append_and_close(Log.open(tmp_path, IDENTITY))
    open_directory(tmp_path, "n1", "orders")
    assert read_and_close(Log.open(tmp_path, IDENTITY)) == b"hello"


def test_a_file_of_another_program_named_node_id_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "node-id").write_text("7\n")
    append_and_close(Log.open(tmp_path, IDENTITY))
    assert read_and_close(Log.open(tmp_path, IDENTITY)) == b"hello"
