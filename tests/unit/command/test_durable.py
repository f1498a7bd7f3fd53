"""The small files that commands write survive a power cut: first their bytes are synced, then their names."""

import os

import pytest

from quorumlog.command.dev.cluster import FILE, DevState
from quorumlog.command.shell.profile_file import profile_path, save_profiles
from quorumlog.command.shell.profiles import Profiles
from quorumlog.local import authority
from quorumlog.node import accept_directory


@pytest.fixture
def is_durable(monkeypatch):
    """Say whether a file was synced with all its bytes, and its directory after that."""
    synced, fsync = [], os.fsync
    monkeypatch.setattr(os, "fsync", lambda each: (fsync(each), synced.append(os.fstat(each))))

    def is_durable(path):
        inodes = [each.st_ino for each in synced]
        expected = [path.stat().st_ino, path.parent.stat().st_ino]
        return inodes[-2:] == expected and synced[-2].st_size == path.stat().st_size

    return is_durable


def test_profiles(tmp_path, monkeypatch, is_durable):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    save_profiles(Profiles())
    assert is_durable(profile_path())


def test_the_state_of_a_development_cluster(tmp_path, is_durable):
    DevState(nodes=()).write(tmp_path)
    assert is_durable(tmp_path / FILE)


def test_a_private_key(tmp_path, is_durable):
    authority._write(tmp_path / "ca.key", b"secret")
    assert is_durable(tmp_path / "ca.key")


def test_the_note_of_an_accepted_directory(tmp_path, is_durable):
    accept_directory._note(tmp_path, "moved", "a copy")
    assert is_durable(tmp_path / accept_directory.NOTE_NAME)
