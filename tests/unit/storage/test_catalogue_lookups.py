"""The catalogue's answers equal those of a scan, on a cold disk and while segments come and go."""

from __future__ import annotations

import random
from functools import partial

import pytest

from quorumlog.proto.batch import encode_values
from quorumlog.storage.archive.archive import no_archive
from quorumlog.storage.catalogue import segments
from quorumlog.storage.catalogue.extents import Extents
from quorumlog.storage.disk.loader import CacheMiss
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.offset_index import ANY_TIMESTAMP, ActiveOffsetIndex, BatchRow, Span
from quorumlog.storage.mapped_index import MappedIndex
from quorumlog.storage.offset_index_set import OffsetIndexSet


class History:
    """A OffsetIndexSource with three partitions, and every batch that was written."""

    def __init__(self, seed, *, has_timestamps=True):
        self.random, self.has_timestamps = random.Random(seed), has_timestamps
        self.archive, self.bases, self.files, self.time_ms = no_archive(), (1,), {}, 100
        self.batches = [[], [], []]  # by partition: base and row
        self.offset_indexes = OffsetIndexSet(self)
        self.offset_indexes.begin(ActiveOffsetIndex(1))
        for partition in range(3):
            self.offset_indexes.active.ensure(1, partition)

    def open_offset_index(self, base):
        return MappedIndex(memoryview(self.files[base]), f"{base}.view")

    def append(self, partition):
        self.time_ms += self.random.randrange(3)
        header, _ = encode_values([b"value"] * self.random.randint(1, 3), self.random.randrange(1, 1_000))
        row = BatchRow.of(
            header, self.bases[-1], self.offset_indexes.next_offset(1, partition), self.time_ms, 0
        )
        self.offset_indexes.active.add(1, partition, row)
        self.batches[partition].append((self.bases[-1], row))

    def roll(self):
        offset_index = self.offset_indexes.active
        offset_index.has_timestamps = self.has_timestamps
        self.files[offset_index.base] = offset_index.to_bytes(offset_index.base + 1)
        self.bases += (offset_index.base + 1,)
        self.offset_indexes.begin(offset_index.following(offset_index.base + 1))
        self.offset_indexes.sealed(offset_index.base)

    def change(self):
        chance = self.random.random()
        if chance < 0.6:
            self.append(self.random.choice([0, 0, 0, 0, 1, 1, 2]))
        elif chance < 0.9:
            self.roll()
        elif chance < 0.95 and len(self.bases) > 1:
            self.bases = self.bases[1:]
            self.offset_indexes.forget_before(self.bases[0])
        else:  # a restart
            active, self.offset_indexes = self.offset_indexes.active, OffsetIndexSet(self)
            self.offset_indexes.begin(active)

    def check(self, partition, share, size, time_ms):
        """Compare each kind of lookup with a scan, from a start that is a share of the retained offsets."""
        offset_indexes = self.offset_indexes
        stored = [(base, row) for base, row in self.batches[partition] if base >= self.bases[0]]
        if not stored:
            return
        start = stored[int(share * len(stored))][1].next_offset - 1
        rest = [(base, row) for base, row in stored if row.next_offset > start]
        assert offset_indexes.rows(1, partition, start, 0, 1) == rest[:1]
        later = ((row.base_offset, row.append_time_ms) for _, row in rest if row.append_time_ms >= time_ms)
        assert offset_indexes.offset_at_time(1, partition, time_ms, start) == next(later, None)

        def size_after(last_base):
            return sum(row.body_size for base, row in stored if base > last_base)

        retained = size_after(rest[0][0] - 1)
        assert offset_indexes.sizes(1, partition, start) == (retained, size_after(0) - retained)
        ends = [row.next_offset for base, row in rest if size_after(base) >= size]
        assert offset_indexes.start_keeping(1, partition, start, size) == max(ends, default=start)
        spans = list(offset_indexes.file_spans(1, partition, start, 900))
        for _, row in rest:
            assert row.last_timestamp_ms < 900 or any(s.first < row.next_offset <= s.end for s in spans)


def filled(**options):
    history = History(0, **options)
    for _ in range(9):
        history.append(0)
        history.time_ms += 1
        history.roll()
    return history, [row for _, row in history.batches[0]]


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.slow
def test_lookups_equal_a_scan_though_the_log_changes_during_each_read(seed, monkeypatch):
    monkeypatch.setattr(segments, "STEP_FILES", 3)
    history, reads = History(seed), 0
    for _ in range(150):
        history.change()
        dice, offset_indexes, results = history.random, history.offset_indexes, {}
        asked = dice.randrange(3), dice.random(), dice.randint(1, 500), dice.randint(99, history.time_ms + 1)
        while history.offset_indexes is offset_indexes:
            try:
                offset_indexes.loader.attempt(partial(history.check, *asked), results)
                break
            except CacheMiss as cold:
                results[cold.key], reads = cold.run(), reads + 1
                history.change()
    assert reads > 50


def test_a_corrupt_offset_index_fails_only_the_lookups_that_need_it_until_its_repair():
    history, rows = filled()
    offset_indexes, intact, history.files[5] = history.offset_indexes, history.files[5], b"corrupt"
    for row in (rows[3], rows[5]):
        assert offset_indexes.rows(1, 0, row.base_offset, 0, 1)[0][1] == row
    assert offset_indexes.offset_at_time(1, 0, rows[7].append_time_ms)[0] == rows[7].base_offset
    lookups = [
        lambda: offset_indexes.rows(1, 0, rows[4].base_offset, 0, 1),
        lambda: offset_indexes.offset_at_time(1, 0, rows[4].append_time_ms),
        lambda: list(offset_indexes.file_spans(1, 0, 0, 0)),
        lambda: offset_indexes.sizes(1, 0, 0),
    ]
    for lookup in lookups:
        with pytest.raises(Corrupt, match=r"5\.view"):
            lookup()
    size = sum(row.body_size for row in rows[4:])
    assert offset_indexes.start_keeping(1, 0, 0, size) <= rows[4].base_offset
    history.files[5] = intact
    offset_indexes.forget(5)
    assert all(lookup() for lookup in lookups)


def test_offset_indexes_of_older_releases_are_scanned_for_timestamps_once():
    history, rows = filled(has_timestamps=False)
    offset_indexes = history.offset_indexes
    files = list(offset_indexes.file_spans(1, 0, 0, 1_000))
    assert files == [Span(ANY_TIMESTAMP, row.base_offset, row.next_offset) for row in rows]
    for file in files:
        offset_indexes.refine(1, 0, 0, *offset_indexes.block_spans(1, 0, file.first))
    assert list(offset_indexes.file_spans(1, 0, 0, 0)) == list(
        filled()[0].offset_indexes.file_spans(1, 0, 0, 0)
    )
    assert not list(offset_indexes.file_spans(1, 0, 0, 1_000))


def test_a_partition_has_no_spans_after_its_end_and_no_remote_files_without_an_archive():
    history = History(0)
    history.append(0)
    history.roll()
    offset_indexes = history.offset_indexes
    end = offset_indexes.next_offset(1, 0)
    assert [(span.first, span.end) for span in offset_indexes.block_spans(1, 0, 0)] == [(0, end)]
    assert offset_indexes.block_spans(1, 0, end) == []
    assert offset_indexes.remote_end(1, 0) == 0


def test_only_a_scan_of_a_whole_file_lowers_its_largest_timestamp():
    extents = Extents()
    extents.append(1, 10, 100, ANY_TIMESTAMP)
    extents.refine(Span(5, 1, 10), 0)
    assert list(extents.spans(0, 6)) == [Span(ANY_TIMESTAMP, 0, 10)]
    extents.refine(Span(5, 0, 10), 0)
    assert list(extents.spans(0, 6)) == []


def test_the_catalogue_is_complete_when_each_step_reads_one_segment(monkeypatch):
    monkeypatch.setattr(segments, "STEP_EXTENTS", 1)
    history = History(0)
    for _ in range(4):
        history.append(0)
        history.roll()
    restarted = OffsetIndexSet(history)
    restarted.begin(history.offset_indexes.active)
    restarted.load_catalogue()
    extents = restarted.catalogue.extents((1, 0))
    assert list(zip(extents.files, extents.ends, strict=True)) == [
        (base, row.next_offset) for base, row in history.batches[0]
    ]


def test_a_corrupt_offset_index_does_not_hide_earlier_segments():
    history = History(0)
    for _ in range(3):
        history.append(0)
        history.roll()
    history.bases, history.files[3] = history.bases[1:], b""
    restarted = OffsetIndexSet(history)
    restarted.begin(history.offset_indexes.active)
    _, (_, intact), (_, lost) = history.batches[0]
    assert restarted.block_spans(1, 0, 0)[0].first == intact.base_offset
    with pytest.raises(Corrupt):
        restarted.block_spans(1, 0, lost.base_offset)
