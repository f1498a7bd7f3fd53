"""Files that are gone: a log never opens shorter than it was."""

from __future__ import annotations

import random
import re

import pytest

from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.watermark import encode_slot
from quorumlog.storage.log import Log
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.crashes import SCRIPTS, Script, run
from tests.support.storage.model import GROUP, Model, fill, open_log


def lose_last_segment(disk: SimulatedDisk) -> int:
    """Remove the files of the last segment; return its base."""
    last = max(path.name[:20] for path in disk.names if re.fullmatch(r"\d+\.log", path.name))
    for path in [path for path in disk.names if path.name.startswith(last)]:
        del disk.names[path]
    return int(last)


def opens_whole(disk: SimulatedDisk, floor: int) -> bool:
    """Does the log open with all that was durable? False: it does not open."""
    try:
        log = open_log(disk)
    except Corrupt:
        return False
    assert log.recovery.quarantined or log.last_index >= floor, (
        f"opened with {log.last_index} of {floor} entries"
    )
    return not log.recovery.quarantined


@pytest.mark.slow
@pytest.mark.parametrize("seed", [None, 1])
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_last_segment_that_is_lost_is_missed_at_every_step(script: Script, seed: int | None) -> None:
    """Case (c): as soon as anything in it was durable, the log does not open without it."""
    step, killed, missed = 0, True, 0
    while killed:
        step += 1
        model, disk, killed = run(script, step, step * 1000 + (seed or 0))
        if model is None:
            continue
        rng = random.Random(step)
        crashed = disk.after_power_loss(rng) if seed else disk.after_kill()
        if any(re.fullmatch(r"\d+\.log", path.name) for path in crashed.names):
            lose_last_segment(crashed)
            missed += not opens_whole(crashed, 0 if model.installing else model.floor)
    assert missed > 0


@pytest.mark.parametrize("clean", [True, False])
def test_a_last_segment_that_is_lost_after_a_stop_is_missed(clean: bool) -> None:
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 12, 3000)
    if clean:
        log.close()
    else:
        log.sync()
    crashed = disk.copy()
    lose_last_segment(crashed)
    with pytest.raises(Corrupt, match="the next segment is missing"):
        open_log(crashed)


def test_a_start_makes_up_for_a_mark_that_a_crash_prevented() -> None:
    disk = SimulatedDisk()
    model = Model(disk)
    model.append(9000)
    model.append(9000, rolls=True)  # nothing was synced since
    crashed = disk.after_kill()
    assert open_log(crashed).last_index == 2  # durable from now on
    crashed = crashed.copy()
    lose_last_segment(crashed)
    with pytest.raises(Corrupt, match="the next segment is missing"):
        open_log(crashed)


def test_a_truncation_takes_the_mark_back_before_the_files_go() -> None:
    disk = SimulatedDisk()
    model = Model(disk)
    for _ in range(4):
        model.append(9000, rolls=True)
    model.sync()
    model.truncate(2)
    assert opens_whole(disk.copy(), 1)


@pytest.mark.parametrize("entries", [3, 12])
def test_a_log_of_version_1_gets_its_marks(entries: int) -> None:
    """Sealed segments of older builds do not say that another follows; the last but one does from now on."""
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, entries, 9000)
    log.close()
    unmark(log, disk)
    open_log(disk.copy()).close()
    again = disk.copy()
    open_log(again)
    again = again.copy()
    lose_last_segment(again)
    with pytest.raises(Corrupt, match="is missing"):
        open_log(again)


def unmark(log: Log, disk: SimulatedDisk) -> None:
    """Write the slots as an older build did."""
    for base in log.bases[:-1]:
        inode = disk.names[GROUP / "log" / f"{base:020}.log"]
        for position in (1024, 2048):
            inode.write(encode_slot(base, 1, 4096), position)
