"""A log whose states are lost after its beginning was dropped: its limits, and how it gets a state again."""

from __future__ import annotations

import itertools
import random

import pytest

from quorumlog.storage.disk.procedure import Procedure
from quorumlog.storage.errors import SnapshotLost
from quorumlog.storage.format.snapshot import encode_snapshot
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import Log
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.storage.model import Model, contents, open_log, same, snapshot_of


def without_snapshots(*, without_offset_indexes: bool = False) -> SimulatedDisk:
    """The disk of a log of segments 3, 4, 5 and 6; the ones before were dropped."""
    disk = SimulatedDisk()
    model = Model(disk)
    for _ in range(6):
        model.append(5, rolls=True)
    model.sync()
    model.seal()
    model.drop(2)
    model.log.close()
    gone = {".state", ".view"} if without_offset_indexes else {".state"}
    disk.lose([path for path in disk.names if path.suffix in gone])
    return disk.copy()


def missed(log: Log) -> set[SealedFile]:
    with pytest.raises(SnapshotLost, match="no usable snapshot, and the entries before 3 were deleted"):
        log.load_snapshot()
    return set(log.quarantined)


def repair(log: Log, base: int) -> None:
    """Put the state there as a repair does."""
    copy = log.begin_copy(SealedFile(base, "state"))
    copy.write(encode_snapshot(base, snapshot_of(base)))
    copy.sync()
    Procedure(log.installing_copy(copy, None)).finish()


def test_the_newest_snapshot_that_can_be_used_and_the_first_one_are_missed() -> None:
    assert missed(open_log(without_snapshots())) == {SealedFile(3, "state"), SealedFile(6, "state")}
    assert missed(open_log(without_snapshots(without_offset_indexes=True))) == {SealedFile(3, "state")}


@pytest.mark.parametrize("base", [3, 6])
def test_a_snapshot_that_was_missing_is_used_and_lasts_when_a_repair_has_put_it_back(base: int) -> None:
    disk = without_snapshots()
    log = open_log(disk)
    missed(log)
    repair(log, base)
    assert SealedFile(base, "state") not in log.quarantined
    assert log.load_snapshot() == (base, snapshot_of(base))
    log.close()
    assert open_log(disk.copy()).load_snapshot() == (base, snapshot_of(base))


def test_only_a_snapshot_before_a_newer_one_is_lost_and_not_late() -> None:
    log = open_log(without_snapshots())
    missed(log)
    repair(log, 3)
    log.report_missing_snapshot(5)
    assert SealedFile(5, "state") not in log.quarantined
    repair(log, 6)
    log.report_missing_snapshot(5)
    assert SealedFile(5, "state") in log.quarantined


def test_a_snapshot_of_another_log_is_refused() -> None:
    log = open_log(without_snapshots())
    other = SimulatedDisk()
    model = Model(other)
    for _ in range(6):
        model.append(6, rolls=True)
    assert not log.holds_segment(model.log.header_of(5))
    with pytest.raises(AssertionError, match="any segment of this log"):
        Procedure(log.beginning_with(model.log.header_of(5), snapshot_of(5))).finish()


@pytest.mark.slow
@pytest.mark.parametrize("without_offset_indexes", [False, True])
@pytest.mark.parametrize("power_loss", [False, True])
def test_a_crash_while_the_log_takes_a_leaders_snapshot_costs_no_entry(
    without_offset_indexes: bool, power_loss: bool
) -> None:
    """The log begins with that segment, or it misses its state still."""
    firsts = set()
    for step in itertools.count(1):
        disk = without_snapshots(without_offset_indexes=without_offset_indexes)
        log = open_log(disk)
        missed(log)
        kept = same(contents(log))
        rng = random.Random(step)
        disk.kill_at(step, rng)
        try:
            Procedure(log.beginning_with(log.header_of(5), snapshot_of(5))).finish()
        except PowerCut:
            disk = disk.after_power_loss(rng) if power_loss else disk.after_kill()
        else:
            break
        after = open_log(disk)
        assert not after.recovery.quarantined
        assert same(contents(after)) == kept[after.first_index - 3 :]
        firsts.add(after.first_index)
        if after.first_index == 5 or (after.has_snapshot(5) and not without_offset_indexes):
            assert after.load_snapshot() == (5, snapshot_of(5))
        else:
            missed(after)
    assert firsts == {3, 5}
    assert (log.first_index, log.load_snapshot()) == (5, (5, snapshot_of(5)))
    assert same(contents(log)) == kept[2:]
    assert SealedFile(3, "state") not in log.quarantined
