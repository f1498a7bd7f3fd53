"""The data directory names its node, and all others refuse it; it needs all of its parts."""

from __future__ import annotations

import random
import shutil
from pathlib import Path

import pytest

from quorumlog.node.config.data_directory import (
    COMPLETE,
    NEW,
    DirectoryCorrupt,
    DirectoryRefused,
    Identity,
    identity_of,
    open_directory,
)
from quorumlog.raft.base.errors import CorruptHardState
from quorumlog.storage.errors import Corrupt, NoSpace
from quorumlog.storage.log import Log, LogIdentity
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.storage.model import OPTIONS, fill

DATA = Path("/data")
CLUSTER_ID = b"sixteen bytes id"
ID = b"the directory id"


def test_a_new_directory_is_made_and_keeps_its_id(tmp_path: Path) -> None:
    made = open_directory(tmp_path / "a" / "data", "n1", "test")
    again = open_directory(tmp_path / "a" / "data", "n1", "test")
    assert made.identity == again.identity
    assert len(made.directory_id) == 16
    assert made.group == tmp_path / "a" / "data" / "group-0"


def test_two_directories_of_one_node_have_different_ids(tmp_path: Path) -> None:
    first = open_directory(tmp_path / "a", "n1", "test")
    second = open_directory(tmp_path / "b", "n1", "test")
    assert first.directory_id != second.directory_id


def test_a_directory_of_another_node_or_cluster_is_refused(tmp_path: Path) -> None:
    open_directory(tmp_path, "n1", "test")
    with pytest.raises(DirectoryRefused, match="node: configured as n2, but the directory belongs to n1"):
        open_directory(tmp_path, "n2", "test")
    with pytest.raises(
        DirectoryRefused, match="cluster: configured as other, but the directory belongs to test"
    ):
        open_directory(tmp_path, "n1", "other")


@pytest.mark.parametrize("text", [b"", b"n1\n", b"\xff\xfe", b"quorumlog node directory 1\nnode n1\n"])
def test_an_identity_that_cannot_be_read_is_refused(tmp_path: Path, text: bytes) -> None:
    (tmp_path / "node-id").write_bytes(text)
    with pytest.raises(DirectoryRefused, match="node-id"):
        open_directory(tmp_path, "n1", "test")


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    open_directory(tmp_path, "n1", "test")
    file = tmp_path / "node-id"
    file.write_text(file.read_text().replace("directory 2", "directory 3", 1))
    with pytest.raises(DirectoryRefused, match="format version 3; this release reads up to 2"):
        open_directory(tmp_path, "n1", "test")


def test_data_without_an_identity_gets_no_new_one(tmp_path: Path) -> None:
    (tmp_path / "group-0").mkdir()
    with pytest.raises(DirectoryRefused, match="missing identity file, though the directory holds data"):
        open_directory(tmp_path, "n1", "test")


def start(disk: SimulatedDisk | None, path: Path = DATA) -> Log:
    """Do with a directory what a node does before it takes part."""
    found = open_directory(path, "n1", "test", disk, lambda size: ID)
    identity = LogIdentity(CLUSTER_ID, 0, found.directory_id)
    log = Log.open(found.group, identity, found.files, OPTIONS, create=not found.is_complete)
    try:
        found.open_hard_state(log)
    except BaseException:
        log.abandon()
        raise
    return log


def used(disk: SimulatedDisk) -> SimulatedDisk:
    """A directory with some segments, after a kill of its process."""
    log = start(disk)
    fill(log, 30, 3000)
    log.sync()
    assert len(log.bases) > 2
    return disk.copy()


LOST = (DirectoryCorrupt, Corrupt, CorruptHardState)


@pytest.mark.parametrize("name", ["node-id", "group-0/manifest", "group-0/term"])
@pytest.mark.parametrize("entries", [0, 30])
def test_what_says_whose_it_is_may_not_be_missing(name: str, entries: int) -> None:
    """Beside an empty log too: the term may have been heard of, the vote given."""
    disk = SimulatedDisk()
    fill(start(disk), entries, 3000)
    disk = disk.copy()
    del disk.names[DATA / name]
    with pytest.raises(LOST, match=Path(name).name):
        start(disk)


def test_a_directory_that_lost_its_group_is_no_new_one(tmp_path: Path) -> None:
    """Case (a): it would be a voter again by the entry that once bound it, after a handful of entries."""
    start(None, tmp_path).close()
    shutil.rmtree(tmp_path / "group-0")
    for _ in range(2):  # what the first refusal leaves there makes no difference
        with pytest.raises(Corrupt, match="directory was used before"):
            start(None, tmp_path)


def test_a_directory_that_lost_its_log_is_no_new_one() -> None:
    """Case (b): it would start empty, and vote at once."""
    disk = used(SimulatedDisk())
    for path in list(disk.names):
        if path.parent.name == "log" or path.name == "manifest":
            del disk.names[path]
    with pytest.raises(Corrupt, match="manifest"):
        start(disk)


def test_no_file_can_be_lost_without_notice() -> None:
    """All of the log is there, or the node does not start."""
    whole = used(SimulatedDisk())
    last = start(whole.copy()).last_index
    outcomes = {}
    for path in sorted(whole.names):
        disk = whole.copy()
        del disk.names[path]
        try:
            log = start(disk)
            outcomes[path.name] = "damaged" if log.recovery.quarantined else "whole"
            assert log.recovery.quarantined or (log.first_index, log.last_index) == (1, last)
        except LOST:
            outcomes[path.name] = "refused"
    assert set(outcomes.values()) == {"damaged", "whole", "refused"}


@pytest.mark.parametrize("name", ["group-0/manifest", "group-0/term"])
def test_what_is_another_directorys_is_damage(name: str) -> None:
    """As of a backup of another node, or of what stood here before."""
    disk, other = used(SimulatedDisk()), SimulatedDisk()
    found = open_directory(DATA, "n1", "test", other, lambda size: b"another id, 16 b")
    log = Log.open(found.group, LogIdentity(CLUSTER_ID, 0, found.directory_id), other, OPTIONS)
    found.open_hard_state(log)
    disk.names[DATA / name] = other.copy().names[DATA / name]
    with pytest.raises(LOST, match="616e6f74686572"):
        start(disk)


def test_a_kill_at_any_step_of_making_it_leaves_one_that_can_be_used() -> None:
    step, killed = 0, True
    while killed:
        step += 1
        for power in (False, True):
            disk, rng = SimulatedDisk(), random.Random(step)
            disk.kill_at(step, rng)
            try:
                start(disk)
                killed = False
            except PowerCut:
                killed = True
            again = disk.after_power_loss(rng) if power else disk.after_kill()
            log = start(again)
            assert log.last_index == 0
            assert Identity.decode(DATA, bytes(again.names[DATA / "node-id"].cached)).files == COMPLETE
    assert step > 10


def test_the_power_may_go_while_a_directory_is_used_whose_making_was_killed() -> None:
    """The kill may have left a name that is not on the disk yet: what follows is not built on it."""
    step, killed = 0, True
    while killed:
        step += 1
        for seed in range(4):
            disk, rng = SimulatedDisk(), random.Random(seed)
            disk.kill_at(step, rng)
            try:
                start(disk)
                killed = False
            except PowerCut:
                killed = True
            used = disk.after_kill()
            log = start(used)
            fill(log, 2)
            log.sync()
            assert start(used.after_power_loss(rng)).last_index == 2
    assert step > 10


def test_one_that_says_it_is_new_and_is_not_is_an_old_copy() -> None:
    disk = used(SimulatedDisk())
    content = Identity("n1", "test", ID, NEW).encode()
    disk.open(DATA / "node-id", create=True).pwritev([content], 0)
    with pytest.raises(DirectoryCorrupt, match="old copy"):
        start(disk)


@pytest.mark.slow
def test_every_flipped_bit_of_the_identity_is_damage(tmp_path: Path) -> None:
    start(None, tmp_path).close()
    content = (tmp_path / "node-id").read_bytes()
    for position in range(len(content) * 8):
        flipped = bytearray(content)
        flipped[position // 8] ^= 1 << position % 8
        (tmp_path / "node-id").write_bytes(flipped)
        with pytest.raises(DirectoryRefused):
            identity_of(tmp_path)


def test_one_of_format_1_is_taken_over() -> None:
    """It did not say whether it was complete; the log tells, as it did then."""
    disk = used(SimulatedDisk())
    content = f"quorumlog node directory 1\nnode n1\ncluster test\ndirectory {ID.hex()}\n".encode()
    disk.open(DATA / "node-id", create=True).pwritev([content], 0)
    again = disk.copy()
    assert start(disk).last_index == 30
    assert b"files complete" in bytes(disk.names[DATA / "node-id"].cached)
    without_log = again.copy()
    del again.names[DATA / "group-0" / "term"]
    with pytest.raises(CorruptHardState, match="missing"):
        start(again)
    for path in [path for path in without_log.names if path.parent.name == "log" or path.name == "manifest"]:
        del without_log.names[path]
    with pytest.raises(Corrupt, match="directory was used before"):
        start(without_log)


def test_a_full_disk_makes_no_directory_by_halves() -> None:
    disk = SimulatedDisk(capacity=4000)
    with pytest.raises((NoSpace, OSError)):
        start(disk)
    disk = disk.after_kill()
    disk.capacity = 1 << 30
    assert start(disk).last_index == 0
