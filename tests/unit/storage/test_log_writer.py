"""The log writer's preallocated space, its progress reports, and what rolls and truncations leave behind."""

import errno
import random
from contextlib import suppress
from dataclasses import replace

import pytest

from quorumlog.storage.errors import Corrupt, NoSpace, SyncFailed
from quorumlog.storage.format import FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES
from quorumlog.storage.lifecycle.quarantine import SealedFile
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.storage.model import GROUP, OPTIONS, fill, next_frame, open_log


def test_an_entry_fits_up_to_the_last_byte_of_its_segment():
    log = open_log(SimulatedDisk())
    (first,) = fill(log, 1)
    free = OPTIONS.segment_bytes - SEGMENT_HEADER_BYTES - first.size - FRAME_HEADER_BYTES
    assert log.fits(free)
    assert not log.fits(free + 1)


@pytest.mark.parametrize(("entries", "expected"), [(2, 0), (3, 1)], ids=["one segment", "after a roll"])
def test_a_sync_reports_progress_only_between_two_fsyncs(entries, expected):
    log = open_log(SimulatedDisk(), replace(OPTIONS, segment_entries=2))
    fill(log, entries)
    reports = []
    pending = log.begin_sync()
    pending.run(lambda: reports.append(None))
    assert (len(reports), log.finish_sync(pending)) == (expected, entries)


def test_corruption_is_still_reported_after_a_truncation():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 3)
    log.sync()
    log.truncate_from(3)
    disk.flip(GROUP / "log" / SealedFile(1, "log").name, SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES, 0)
    with pytest.raises(Corrupt) as raised:
        log.read(1)
    assert log.corruptions == [raised.value]


def test_no_entry_fits_a_segment_that_has_its_maximum_of_entries():
    log = open_log(SimulatedDisk())
    fill(log, OPTIONS.segment_entries)
    assert not log.fits(1)


def test_truncated_segments_no_longer_count_towards_the_size_of_the_log():
    log = open_log(SimulatedDisk())
    fill(log, 2)
    before = log.size_bytes
    fill(log, 2 * OPTIONS.segment_entries)
    log.truncate_from(3)
    assert log.size_bytes == before


def test_a_segment_is_empty_until_its_first_entry():
    log = open_log(SimulatedDisk())
    assert log.is_segment_empty
    fill(log, 1)
    assert not log.is_segment_empty


def test_an_entry_does_not_fit_a_segment_that_could_not_be_preallocated():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, OPTIONS.segment_entries)
    disk.fail("allocate", errno.ENOSPC)
    log.ensure_space(100, rolls=True)
    fill(log, 1)
    size = OPTIONS.segment_bytes // 2
    assert not log.should_roll(size)
    assert not log.fits(size)


def test_space_is_ensured_for_an_entry_that_is_larger_than_a_segment():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 1)
    size = 2 * OPTIONS.segment_bytes
    log.ensure_space(size, rolls=True)
    disk.capacity = disk.used()
    fill(log, 1, size)
    assert log.last_index == 2


def test_no_roll_begins_after_a_failed_fsync():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 1)
    disk.fail("fdatasync", errno.EIO)
    with pytest.raises(SyncFailed):
        log.sync()
    with pytest.raises(SyncFailed):
        log.make_way(starts_segment=True)
    assert log.change is None


def test_a_write_without_space_leaves_its_truncation_to_the_caller():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 1)
    disk.fail("pwritev", errno.ENOSPC, name=".log")
    with pytest.raises(NoSpace):
        log.write([next_frame(log, b"refused")])
    log.change.finish()
    assert (log.change, log.last_index) == (None, 1)


def test_a_segment_is_preallocated_again_after_a_failed_roll():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 1)
    disk.fail("rename", errno.ENOSPC)
    with pytest.raises(NoSpace):
        log.append([next_frame(log, b"refused", rolls=True)])
    assert log.fits(100)


def test_a_truncation_preallocates_its_segment_and_leaves_no_file_of_later_ones():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, OPTIONS.segment_entries + 1)
    later = [GROUP / "log" / SealedFile(log.last_index, kind).name for kind in ("log", "index")]
    assert all(map(disk.exists, later))
    log.truncate_from(2)
    assert log.fits(100)
    assert not any(map(disk.exists, later))


@pytest.mark.parametrize("step", range(1, 30))
def test_a_power_loss_while_several_segments_are_truncated_is_no_corruption(step):
    for seed in range(8):
        disk, rng = SimulatedDisk(), random.Random(seed)
        log = open_log(disk, replace(OPTIONS, segment_entries=2))
        fill(log, 8)
        log.sync()
        log.sync()  # records how far the first one reached
        disk.kill_at(step, rng)
        with suppress(PowerCut):
            log.truncate_from(2)
        assert open_log(disk.after_power_loss(rng)).last_index >= 1


def test_no_step_of_a_second_roll_without_a_sync_has_two_fsyncs():
    disk = SimulatedDisk()
    log = open_log(disk)
    fill(log, 2 * OPTIONS.segment_entries)
    log.prepare_next()
    assert not log.make_way(starts_segment=True)
    while (change := log.change) is not None:
        before = disk.calls["fsync"] + disk.calls["fdatasync"]
        change.run()
        assert disk.calls["fsync"] + disk.calls["fdatasync"] - before <= 1
        change.advance()
