"""Term and vote survive, or the node does not start."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.raft.base.errors import CorruptHardState
from quorumlog.raft.hard_state import HardState
from quorumlog.storage.disk.files import OsFiles

DIRECTORY = bytes(range(16))


def opened(path: Path, *, is_new: bool = False, directory: bytes = DIRECTORY) -> HardState:
    return HardState(OsFiles(), path, directory, is_new=is_new)


def test_a_new_node_has_neither(tmp_path: Path) -> None:
    state = opened(tmp_path / "term", is_new=True)
    assert (state.term, state.vote) == (0, None)


def test_what_was_saved_is_there_again(tmp_path: Path) -> None:
    path = tmp_path / "term"
    state = opened(path, is_new=True)
    state.become_voter()
    for term, vote in ((1, None), (1, "n2"), (7, "a-node-with-ä")):
        state.change(term, vote)
        state.save()
        again = opened(path)
        assert (again.term, again.vote, again.voter) == (term, vote, True)


def test_a_directory_that_may_not_vote_yet_remembers_that(tmp_path: Path) -> None:
    """Hazard 10: a term that it heard of does not make a wiped node a voter."""
    path = tmp_path / "term"
    state = opened(path, is_new=True)
    state.change(4, None)
    state.save()
    assert not opened(path).voter
    with pytest.raises(AssertionError, match="only a voter may vote"):
        state.change(5, "n1")
    state.become_voter()
    state.become_voter()
    state.save()
    assert (opened(path).term, opened(path).voter) == (4, True)


def test_a_new_directory_has_its_file_from_the_beginning(tmp_path: Path) -> None:
    """That it is missing is damage, also while the log is empty."""
    opened(tmp_path / "term", is_new=True)
    assert opened(tmp_path / "term").term == 0


def test_a_file_of_another_directory_is_no_file_of_this_one(tmp_path: Path) -> None:
    opened(tmp_path / "term", is_new=True)
    with pytest.raises(CorruptHardState, match="belongs to directory 0001"):
        opened(tmp_path / "term", directory=b"another's dir id")


@pytest.mark.parametrize("voter", [True, False])
def test_a_file_of_version_2_is_anybodys_and_becomes_this_directorys(tmp_path: Path, voter: bool) -> None:
    path = tmp_path / "term"
    body = struct.pack("<8sHHQ", b"QLTERM", 2, 2, 9) + b"n3" + bytes([voter])
    path.write_bytes(body + struct.pack("<I", masked(crc32c(body))))
    state = opened(path)
    assert (state.term, state.vote, state.voter) == (9, "n3", voter)
    with pytest.raises(CorruptHardState, match="belongs to directory"):
        opened(path, directory=b"another's dir id")


def test_a_file_of_version_1_is_a_voters(tmp_path: Path) -> None:
    path = tmp_path / "term"
    body = struct.pack("<8sHHQ", b"QLTERM", 1, 2, 9) + b"n3"
    path.write_bytes(body + struct.pack("<I", masked(crc32c(body))))
    state = opened(path)
    assert (state.term, state.vote, state.voter) == (9, "n3", True)
    state.change(10, "n1")
    state.save()
    again = opened(path)
    assert (again.term, again.vote, again.voter) == (10, "n1", True)


def test_a_missing_file_beside_a_log_is_no_new_node(tmp_path: Path) -> None:
    """A forgotten vote is a second vote."""
    with pytest.raises(CorruptHardState, match="missing"):
        opened(tmp_path / "term")


@pytest.mark.slow
def test_every_flipped_bit_and_every_cut_refuses_to_start(tmp_path: Path) -> None:
    """Never term 0 instead."""
    path = tmp_path / "term"
    state = opened(path, is_new=True)
    state.become_voter()
    state.change(1234567, "n3")
    state.save()
    content = path.read_bytes()
    for position in range(len(content) * 8):
        flipped = bytearray(content)
        flipped[position // 8] ^= 1 << position % 8
        path.write_bytes(flipped)
        with pytest.raises(CorruptHardState):
            opened(path, is_new=True)
    for size in range(len(content)):
        path.write_bytes(content[:size])
        with pytest.raises(CorruptHardState):
            opened(path, is_new=True)
    path.write_bytes(content + b"\0")
    with pytest.raises(CorruptHardState):
        opened(path, is_new=True)


def test_the_term_never_falls_and_a_vote_is_given_once(tmp_path: Path) -> None:
    state = opened(tmp_path / "term", is_new=True)
    state.become_voter()
    state.change(5, "n1")
    state.save()
    with pytest.raises(AssertionError, match="must not decrease"):
        state.change(4, None)
    with pytest.raises(AssertionError, match="second vote"):
        state.change(5, "n2")
    state.change(5, "n1")
    state.save()


@pytest.mark.parametrize(
    "change",
    [
        lambda body: b"QLOTHER\0" + body[8:],
        lambda body: body[:8] + struct.pack("<H", 4) + body[10:],
        lambda body: body + b"\1",
    ],
    ids=["magic", "newer version", "size"],
)
def test_a_file_of_another_format_is_refused_despite_its_checksum(tmp_path, change):
    path = tmp_path / "term"
    opened(path, is_new=True)
    body = change(path.read_bytes()[:-4])
    path.write_bytes(body + struct.pack("<I", masked(crc32c(body))))
    with pytest.raises(CorruptHardState):
        opened(path)
