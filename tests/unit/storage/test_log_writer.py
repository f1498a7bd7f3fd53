"""The log writer's preallocated space, its progress reports, and reads after a truncation."""

from dataclasses import replace

import pytest

from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES
from quorumlog.storage.lifecycle.quarantine import SealedFile
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.model import GROUP, OPTIONS, fill, open_log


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
